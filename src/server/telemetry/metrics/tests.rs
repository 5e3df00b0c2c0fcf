use metrics::Level;

use super::*;

/// Creates a recorder without installing it globally.
fn test_recorder() -> MetricsRecorder {
    let registry = Arc::default();
    let naming = Arc::new(MetricNaming::new(TelemetryConfig::default()));
    MetricsRecorder {
        interval_ended: watch::Sender::default(),
        registry,
        intervals: Arc::default(),
        naming,
        started_at: Now(0),
    }
}

fn increment_counter(metrics: &MetricsRecorder, name: &'static str, times: u64) {
    let metadata = Metadata::new("", Level::INFO, None);
    metrics.register_counter(&Key::from_static_name(name), &metadata).increment(times);
}

fn record_sample(metrics: &MetricsRecorder, name: &'static str, value: f64) {
    let metadata = Metadata::new("", Level::INFO, None);
    metrics.register_histogram(&Key::from_static_name(name), &metadata).record(value);
}

/// Formats each counter with its value, and each sample with its count and maximum.
fn format_snapshot(snapshot: &MetricsSnapshot) -> String {
    let counters = snapshot.counters.iter().map(|c| format!("{} {}", c.name, c.value));
    let samples = snapshot.samples.iter().map(|s| format!("{} {}x{}", s.name, s.count, s.max));
    counters.chain(samples).collect::<Vec<_>>().join(", ")
}

#[test]
fn interval_snapshot_resets_but_cumulative_does_not() {
    let metrics = test_recorder();
    increment_counter(&metrics, "a", 2);
    record_sample(&metrics, "t", 5.0);
    assert_eq!(
        format_snapshot(&metrics.interval_snapshot()),
        "a 2, t 1x5",
        "the first interval is still running"
    );
    metrics.rotate_interval(Now(10_000));
    increment_counter(&metrics, "a", 3);
    increment_counter(&metrics, "b", 1);
    record_sample(&metrics, "t", 1.0);
    assert_eq!(
        format_snapshot(&metrics.interval_snapshot()),
        "a 2, t 1x5",
        "the last completed interval"
    );
    metrics.rotate_interval(Now(20_000));
    assert_eq!(format_snapshot(&metrics.interval_snapshot()), "a 3, b 1, t 1x1");
    assert_eq!(metrics.interval_snapshot().timestamp, "1970-01-01 00:00:10 +0000 UTC");
    metrics.rotate_interval(Now(30_000));
    assert_eq!(format_snapshot(&metrics.interval_snapshot()), "", "nothing happened");
    assert_eq!(format_snapshot(&metrics.cumulative_snapshot(Now(0))), "a 5, b 1, t 2x5");
}
