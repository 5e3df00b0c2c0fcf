//! Queues log lines for a writer thread, so that logging never blocks.
//!
//! Otherwise a full pipe or a hung disk would block every thread that logs, including DNS workers.
//! If the queue is full, the line is dropped, and the number of dropped lines is logged when
//! writing resumes.

use std::io::{self, Write};
use std::sync::{Arc, OnceLock};

use lictor_base::supervise::catch_panic;
use tracing_appender::non_blocking::{ErrorCounter, NonBlocking, NonBlockingBuilder, WorkerGuard};

/// Handle to a log queue and its writer thread.
pub(crate) struct LogQueue {
    dropped_counter: ErrorCounter,
    /// Flushes the queued lines on drop, unless the destination is blocked.
    _guard: WorkerGuard,
}

impl LogQueue {
    /// Spawns a thread that writes to `writer`. Returns the queue's non-blocking sender and its
    /// handle.
    pub(crate) fn start(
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

    /// Returns the counter of lines dropped because the queue was full.
    pub(crate) fn dropped_counter(&self) -> ErrorCounter {
        self.dropped_counter.clone()
    }
}

/// A writer that reports the number of lost lines before it writes the next line.
struct LossReportingWriter<W> {
    writer: W,
    /// Counter of dropped lines, set once the queue has been created.
    dropped: Arc<OnceLock<ErrorCounter>>,
    /// Number of dropped lines that have already been reported.
    reported: usize,
    /// Number of failed writes since the last successful one, and the latest error.
    failed: Option<(usize, io::Error)>,
}

impl<W: Write> LossReportingWriter<W> {
    /// Writes a line. If earlier lines were dropped or could not be written, first writes a message
    /// with their number.
    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        let dropped = self.dropped.get().map_or(0, ErrorCounter::dropped_lines);
        let missing = dropped.saturating_sub(self.reported);
        if 0 < missing {
            self.reported = dropped;
            let notice = format!("==> {missing} log lines were dropped: the output was blocked\n");
            self.writer.write_all(notice.as_bytes())?;
        }
        if let Some((count, error)) = &self.failed {
            let notice = format!("==> {count} log lines could not be written: {error}\n");
            self.writer.write_all(notice.as_bytes())?;
            self.failed = None;
        }
        self.writer.write_all(line)
    }
}

impl<W: Write> Write for LossReportingWriter<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // An uncaught panic would kill the writer thread and end all logging to this destination.
        let written = catch_panic(|| self.write_line(line));
        if let Err(error) = written.unwrap_or_else(|panic| Err(io::Error::other(panic.to_string())))
        {
            let count = self.failed.take().map_or(0, |(count, _)| count);
            self.failed = Some((count.saturating_add(1), error));
        }
        // Report the whole line as written even after a failure. The failure has been counted, and
        // is reported before the next line that can be written.
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }
}

#[cfg(test)]
mod tests;
