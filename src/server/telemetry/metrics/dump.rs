//! Dumps the metrics to standard error on SIGUSR1, in Consul's format.

use std::fmt::Write as _;
use std::io::Write as _;

use lictor_api::MetricsSnapshot;
use lictor_base::util::terminal::escape_for_terminal;
use tokio::signal::unix::{SignalKind, signal};

use crate::telemetry::metrics::MetricsRecorder;

impl MetricsRecorder {
    /// Dumps the last interval's metrics on every SIGUSR1.
    pub(crate) async fn dump_on_signal(self) {
        let Ok(mut signals) = signal(SignalKind::user_defined1()) else { return };
        while signals.recv().await.is_some() {
            // Ignore write errors, which mean that stderr has no reader.
            let _ = std::io::stderr().write_all(format_dump(&self.interval_snapshot()).as_bytes());
        }
    }
}

fn format_dump(snapshot: &MetricsSnapshot) -> String {
    let at = &snapshot.timestamp;
    let mut text = String::new();
    for gauge in &snapshot.gauges {
        let name = format_name(&gauge.name, &gauge.labels);
        let _ = writeln!(text, "[{at}][G] '{name}': {:.3}", gauge.value);
    }
    for counter in &snapshot.counters {
        let name = format_name(&counter.name, &counter.labels);
        let _ = writeln!(text, "[{at}][C] '{name}': Count: {}", counter.value);
    }
    for sample in &snapshot.samples {
        let name = format_name(&sample.name, &sample.labels);
        let _ = writeln!(
            text,
            "[{at}][S] '{name}': Count: {} Min: {:.3} Mean: {:.3} Max: {:.3} Stddev: {:.3} Sum: {:.3}",
            sample.count, sample.min, sample.mean, sample.max, sample.stddev, sample.sum
        );
    }
    text
}

fn format_name(name: &str, labels: &[(String, String)]) -> String {
    let labels = labels.iter();
    let name =
        labels.fold(name.to_owned(), |name, (label, value)| format!("{name};{label}={value}"));
    escape_for_terminal(name.as_bytes(), &[])
}

#[cfg(test)]
mod tests {
    #[test]
    fn label_cannot_inject_a_line() {
        let labels = [("service".to_owned(), "a\n\u{1b}".to_owned())];
        assert_eq!(super::format_name("t", &labels), r"t;service=a\n\u001b");
    }
}
