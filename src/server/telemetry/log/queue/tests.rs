use std::sync::mpsc::{Receiver, Sender, channel};

use super::*;

/// A writer that sends each line to `written` and then blocks on `gate`.
struct GatedWriter {
    written: Sender<String>,
    gate: Receiver<()>,
}

impl Write for GatedWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let _ = self.written.send(String::from_utf8_lossy(line).into_owned());
        // Once the sender is dropped, writes no longer block.
        let _ = self.gate.recv();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn full_queue_drops_and_counts_without_blocking() {
    let (written, lines) = channel();
    let (gate_sender, gate) = channel();
    let (mut queue, handle) = LogQueue::start(GatedWriter { written, gate }, 10);
    queue.write_all(b"first\n").unwrap();
    // The writer thread now blocks on the first line, and the queue has room for ten more.
    assert_eq!(lines.recv().unwrap(), "first\n");
    for number in 0..100 {
        queue.write_all(format!("{number}\n").as_bytes()).unwrap();
    }
    let dropped = handle.dropped_counter().dropped_lines();
    assert_eq!(dropped, 90);
    drop(gate_sender);
    assert_eq!(lines.recv().unwrap(), "==> 90 log lines were dropped: the output was blocked\n");
    let rest: Vec<String> = (0..10).map(|_| lines.recv().unwrap()).collect();
    assert_eq!(rest, (0..10).map(|number| format!("{number}\n")).collect::<Vec<_>>());
    queue.write_all(b"last\n").unwrap();
    assert_eq!(lines.recv().unwrap(), "last\n");
}

/// A writer that runs the given failures in turn, then sends all further lines to the channel.
struct FailingWriter(Vec<fn() -> io::Result<()>>, Sender<String>);

impl Write for FailingWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.pop().map_or(Ok(()), |fail| fail())?;
        let _ = self.1.send(String::from_utf8_lossy(line).into_owned());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn write_errors_are_counted_and_logging_continues() {
    let (written, lines) = channel();
    let fails: Vec<fn() -> io::Result<()>> =
        vec![|| Err(io::Error::other("disk full")), || panic!("a bug of the writer")];
    let (mut queue, _handle) = LogQueue::start(FailingWriter(fails, written), 10);
    for line in ["first\n", "second\n", "third\n"] {
        queue.write_all(line.as_bytes()).unwrap();
    }
    let actual = [lines.recv().unwrap(), lines.recv().unwrap()];
    assert_eq!(actual, ["==> 2 log lines could not be written: disk full\n", "third\n"]);
}
