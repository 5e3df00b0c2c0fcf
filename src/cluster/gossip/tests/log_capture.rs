//! Captures log output, so that tests can wait for specific lines.

use std::io::{self, Write};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;
use tracing::subscriber::{DefaultGuard, set_default};

/// Captures this thread's log at level `info` and above, one event per line.
pub(super) struct LogCapture {
    text: watch::Sender<String>,
    _guard: DefaultGuard,
}

struct CaptureWriter(watch::Sender<String>);

impl Write for CaptureWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send_modify(|text| text.push_str(std::str::from_utf8(bytes).unwrap()));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl LogCapture {
    pub(super) fn start() -> Self {
        let text = watch::Sender::new(String::new());
        let sender = text.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_writer(move || CaptureWriter(sender.clone()))
            .without_time()
            .with_ansi(false)
            .with_target(false)
            .finish();
        Self { text, _guard: set_default(subscriber) }
    }

    /// Waits for a log line that ends with `line`.
    pub(super) async fn expect_line(&self, line: &str) {
        let mut text = self.text.subscribe();
        let has_line = |text: &String| text.lines().any(|other| other.trim().ends_with(line));
        let seen = timeout(Duration::from_secs(20), text.wait_for(has_line)).await.is_ok();
        assert!(seen, "no line\n{line}\nin\n{}", *self.text.borrow());
    }

    /// Returns the output captured so far.
    pub(super) fn contents(&self) -> String {
        self.text.borrow().clone()
    }
}
