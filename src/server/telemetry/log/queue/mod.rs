//! Lines → a thread that writes them: who logs never waits for who reads.
//!
//! A pipe that nobody empties or a disk that hangs would else stop whatever thread logs, and with it DNS. A line
//! that finds no place is dropped; where lines go on, one of them says how many are missing.

use std::io::{self, Write};
use std::sync::{Arc, OnceLock};

use lictor_base::supervise::catch_panic;
use tracing_appender::non_blocking::{ErrorCounter, NonBlocking, NonBlockingBuilder, WorkerGuard};

/// The end of a queue that lines come out of.
pub(in crate::server) struct LogQueue {
    /// How many lines found no place.
    dropped_counter: ErrorCounter,
    /// Has what waits written before the program ends, as far as somebody reads.
    _guard: WorkerGuard,
}

impl LogQueue {
    /// Has a thread write to `writer`; the first half is for who logs.
    pub(in crate::server) fn start(
        writer: impl Write + Send + 'static,
        lines_max: usize,
    ) -> (NonBlocking, Self) {
        let dropped = Arc::new(OnceLock::new());
        let dropped_before = Arc::clone(&dropped);
        let writer =
            LossReportingWriter { writer, dropped: dropped_before, reported: 0, failed: None };
        let builder = NonBlockingBuilder::default().lossy(true).thread_name("log");
        let (queue, guard) = builder.buffered_lines_limit(lines_max).finish(writer);
        let counter = dropped.get_or_init(|| queue.error_counter()).clone();
        (queue, Self { dropped_counter: counter, _guard: guard })
    }

    /// How many lines found no place.
    pub(in crate::server) fn dropped_counter(&self) -> ErrorCounter {
        self.dropped_counter.clone()
    }
}

/// A writer that says how many lines are missing before the one that it writes.
struct LossReportingWriter<W> {
    writer: W,
    /// How many were dropped; known once the queue is there.
    dropped: Arc<OnceLock<ErrorCounter>>,
    /// How many of these were spoken of.
    reported: usize,
    /// How many could not be written since one was, and why.
    failed: Option<(usize, io::Error)>,
}

impl<W: Write> LossReportingWriter<W> {
    /// Writes a line, behind what there is to say of missing ones.
    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        let dropped = self.dropped.get().map_or(0, ErrorCounter::dropped_lines);
        let missing = dropped.saturating_sub(self.reported);
        if 0 < missing {
            self.reported = dropped;
            let notice = format!("==> {missing} lines of the log were dropped: nobody read them\n");
            self.writer.write_all(notice.as_bytes())?;
        }
        if let Some((count, error)) = &self.failed {
            let notice = format!("==> {count} lines of the log could not be written: {error}\n");
            self.writer.write_all(notice.as_bytes())?;
            self.failed = None;
        }
        self.writer.write_all(line)
    }
}

impl<W: Write> Write for LossReportingWriter<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // A panic would end the thread, and the log with it.
        let written = catch_panic(|| self.write_line(line));
        if let Err(error) = written.unwrap_or_else(|panic| Err(io::Error::other(panic.to_string())))
        {
            let count = self.failed.take().map_or(0, |(count, _)| count);
            self.failed = Some((count.saturating_add(1), error));
        }
        // The queue hands over whole lines, and expects them to be written whole.
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }
}

#[cfg(test)]
mod tests;
