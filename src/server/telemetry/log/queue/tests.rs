use std::sync::mpsc::{Receiver, Sender, channel};

use super::*;

/// Says that a line came, and waits until it is let through.
struct Gate {
    came: Sender<String>,
    open: Receiver<()>,
}

impl Write for Gate {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let _ = self.came.send(String::from_utf8_lossy(line).into_owned());
        // Once the other end is gone, everything may pass.
        let _ = self.open.recv();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn logging_waits_for_nobody_and_what_is_dropped_is_counted() {
    let (came, lines) = channel();
    let (opener, open) = channel();
    let (mut queue, ends) = LogQueue::start(Gate { came, open }, 10);
    queue.write_all(b"first\n").unwrap();
    // The thread holds it now, and ten more find a place.
    assert_eq!(lines.recv().unwrap(), "first\n");
    for number in 0..100 {
        queue.write_all(format!("{number}\n").as_bytes()).unwrap();
    }
    let dropped = ends.dropped().dropped_lines();
    assert_eq!(dropped, 90);
    drop(opener);
    assert_eq!(lines.recv().unwrap(), "==> 90 lines of the log were dropped: nobody read them\n");
    let rest: Vec<String> = (0..10).map(|_| lines.recv().unwrap()).collect();
    assert_eq!(rest, (0..10).map(|number| format!("{number}\n")).collect::<Vec<_>>());
    queue.write_all(b"last\n").unwrap();
    assert_eq!(lines.recv().unwrap(), "last\n");
}

/// Fails in ever other ways, then hands on what it is given.
struct Failing(Vec<fn() -> io::Result<()>>, Sender<String>);

impl Write for Failing {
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
fn lines_that_could_not_be_written_are_counted_and_the_log_goes_on() {
    let (came, lines) = channel();
    let fails: Vec<fn() -> io::Result<()>> =
        vec![|| Err(io::Error::other("disk full")), || panic!("a bug of the writer")];
    let (mut queue, _ends) = LogQueue::start(Failing(fails, came), 10);
    for line in ["first\n", "second\n", "third\n"] {
        queue.write_all(line.as_bytes()).unwrap();
    }
    let found = [lines.recv().unwrap(), lines.recv().unwrap()];
    assert_eq!(found, ["==> 2 lines of the log could not be written: disk full\n", "third\n"]);
}
