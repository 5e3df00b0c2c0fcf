//! Implements the recorder behind the `metrics` facade, and takes snapshots of the recorded
//! metrics.
//!
//! Metrics are aggregated over the process lifetime for Prometheus, and over ten-second intervals
//! for Consul's JSON format. A histogram stores a sum and power-of-two bucket counts instead of the
//! values, so its memory use is bounded.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dashmap::DashMap;
use foldhash::fast::RandomState;
use lictor_api::{Metric, MetricSample, MetricsSnapshot};
use lictor_base::model::config::telemetry::TelemetryConfig;
use lictor_base::model::time::Now;
use metrics::{
    Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::clock;
use crate::telemetry::metrics::naming::MetricNaming;

mod dump;

mod naming;

/// Stores all recorded metrics. Clones share the same state.
#[derive(Clone)]
pub(crate) struct MetricsRecorder {
    registry: Arc<MetricRegistry>,
    /// The ten-second intervals that Consul's JSON format reports.
    intervals: Arc<Mutex<IntervalState>>,
    /// Renames and filters metrics for export.
    naming: Arc<MetricNaming>,
    pub(crate) started_at: Now,
    /// Signalled at the end of each interval.
    pub(crate) interval_ended: watch::Sender<()>,
}

/// The current metrics interval and the last completed one.
#[derive(Default)]
struct IntervalState {
    /// Start time of the current interval.
    started_at: Now,
    /// Counter values at the start of the current interval.
    counters_at_start: HashMap<Key, u64>,
    /// Snapshot of the last completed interval.
    last: Option<MetricsSnapshot>,
}

/// All metrics, keyed by name and labels.
#[derive(Default)]
struct MetricRegistry {
    counters: MetricMap<AtomicU64>,
    /// The gauges. Each stores its `f64` value as bits in an `AtomicU64`.
    gauges: MetricMap<AtomicU64>,
    histograms: MetricMap<SharedHistogram>,
}

#[derive(Default)]
struct MetricMap<T>(DashMap<Key, Arc<T>, RandomState>);

#[derive(Default)]
struct SharedHistogram(Mutex<HistogramWindows>);

/// A histogram's statistics for the process lifetime and for the current interval.
#[derive(Default)]
struct HistogramWindows {
    cumulative: HistogramStats,
    interval: HistogramStats,
}

/// Aggregate statistics of a histogram's values.
#[derive(Clone, Default)]
struct HistogramStats {
    count: u64,
    sum: f64,
    sum_of_squares: f64,
    min: f64,
    max: f64,
    /// Value counts by exponent. Bucket `n` counts the values in (2^(n-1), 2^n].
    buckets: BTreeMap<i32, u64>,
}

impl MetricsRecorder {
    /// Creates a recorder and installs it globally. If one is already installed, the new recorder
    /// receives no metrics.
    pub(crate) fn install(config: TelemetryConfig) -> Self {
        let metrics = Self::new(config);
        if metrics::set_global_recorder(metrics.clone()).is_err() {
            tracing::debug!("another metrics recorder is already installed");
        }
        metrics
    }

    pub(crate) fn new(config: TelemetryConfig) -> Self {
        Self {
            registry: Arc::default(),
            intervals: Arc::default(),
            naming: Arc::new(MetricNaming::new(config)),
            started_at: clock::now(),
            interval_ended: watch::Sender::default(),
        }
    }

    /// Returns a handle to the same metrics whose snapshots have no hostname in their names.
    pub(crate) fn without_hostname(&self) -> Self {
        Self { naming: Arc::new(self.naming.without_hostname()), ..self.clone() }
    }

    pub(crate) fn reload_filters(&self, next: &TelemetryConfig) {
        self.naming.reload_filters(next);
    }

    /// Returns the metrics accumulated since startup.
    pub(crate) fn cumulative_snapshot(&self, now: Now) -> MetricsSnapshot {
        let mut snapshot = MetricsSnapshot { timestamp: now.to_go_time(), ..Default::default() };
        self.registry.counters.for_each(|key, counter| {
            snapshot.counters.push(build_metric(key, to_f64(counter.load(Ordering::Relaxed))));
        });
        self.registry.histograms.for_each(|key, histogram| {
            snapshot.samples.push(histogram.lock().cumulative.to_sample(key));
        });
        snapshot.gauges = self.gauges();
        sort_snapshot(self.naming.apply(snapshot))
    }

    /// Returns the metrics of the last completed interval, or of the current one if none has
    /// completed yet.
    pub(crate) fn interval_snapshot(&self) -> MetricsSnapshot {
        let intervals = self.lock_intervals();
        let mut snapshot =
            intervals.last.clone().unwrap_or_else(|| self.current_interval_snapshot(&intervals));
        snapshot.gauges = self.gauges();
        sort_snapshot(self.naming.apply(snapshot))
    }

    /// Applies the telemetry configuration to gauges that are not stored in the registry.
    pub(crate) fn rename_and_filter(&self, gauges: Vec<Metric>) -> Vec<Metric> {
        sort_snapshot(self.naming.apply(MetricsSnapshot { gauges, ..Default::default() })).gauges
    }

    /// Starts a new metrics interval every `INTERVAL`.
    pub(crate) async fn rotate_intervals_periodically(self) {
        self.lock_intervals().started_at = clock::now();
        let mut clock = tokio::time::interval(INTERVAL);
        clock.tick().await;
        loop {
            clock.tick().await;
            self.rotate_interval(clock::now());
            self.interval_ended.send_replace(());
        }
    }

    /// Completes the current interval and starts the next one.
    fn rotate_interval(&self, now: Now) {
        let mut intervals = self.lock_intervals();
        intervals.last = Some(self.current_interval_snapshot(&intervals));
        intervals.started_at = now;
        let before = &mut intervals.counters_at_start;
        self.registry.counters.for_each(|key, counter| {
            before.insert(key.clone(), counter.load(Ordering::Relaxed));
        });
        self.registry
            .histograms
            .for_each(|_, histogram| histogram.lock().interval = HistogramStats::default());
    }

    /// Returns the metrics of the current interval, omitting those that were not updated in it.
    fn current_interval_snapshot(&self, intervals: &IntervalState) -> MetricsSnapshot {
        let timestamp = intervals.started_at.to_go_time();
        let mut snapshot = MetricsSnapshot { timestamp, ..Default::default() };
        self.registry.counters.for_each(|key, counter| {
            let before = intervals.counters_at_start.get(key).copied().unwrap_or_default();
            let count = counter.load(Ordering::Relaxed).saturating_sub(before);
            if 0 < count {
                snapshot.counters.push(build_metric(key, to_f64(count)));
            }
        });
        self.registry.histograms.for_each(|key, histogram| {
            let histogram = histogram.lock().interval.clone();
            if 0 < histogram.count {
                snapshot.samples.push(histogram.to_sample(key));
            }
        });
        snapshot
    }

    fn gauges(&self) -> Vec<Metric> {
        let mut gauges = Vec::new();
        self.registry.gauges.for_each(|key, gauge| {
            gauges.push(build_metric(key, f64::from_bits(gauge.load(Ordering::Relaxed))));
        });
        gauges
    }

    fn lock_intervals(&self) -> MutexGuard<'_, IntervalState> {
        self.intervals.lock()
    }
}

impl Recorder for MetricsRecorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.registry.counters.get_or_insert(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.registry.gauges.get_or_insert(key))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(self.registry.histograms.get_or_insert(key))
    }
}

impl<T: Default> MetricMap<T> {
    fn get_or_insert(&self, key: &Key) -> Arc<T> {
        // Fast path: an existing key needs neither a clone nor the write lock.
        let existing = self.0.get(key).map(|number| Arc::clone(&number));
        existing.unwrap_or_else(|| Arc::clone(&self.0.entry(key.clone()).or_default()))
    }

    fn for_each(&self, mut visit: impl FnMut(&Key, &T)) {
        self.0.iter().for_each(|entry| visit(entry.key(), entry.value()));
    }
}

impl HistogramFn for SharedHistogram {
    fn record(&self, value: f64) {
        self.record_many(value, 1);
    }

    fn record_many(&self, value: f64, count: usize) {
        let mut windows = self.lock();
        let exponent = bucket_exponent(value);
        let count = u64::try_from(count).unwrap_or(u64::MAX);
        windows.cumulative.add(value, exponent, count);
        windows.interval.add(value, exponent, count);
    }
}

impl SharedHistogram {
    fn lock(&self) -> MutexGuard<'_, HistogramWindows> {
        self.0.lock()
    }
}

impl HistogramStats {
    fn add(&mut self, value: f64, exponent: i32, count: u64) {
        self.min = if self.count == 0 { value } else { self.min.min(value) };
        self.max = if self.count == 0 { value } else { self.max.max(value) };
        self.count += count;
        self.sum += value * to_f64(count);
        self.sum_of_squares += value * value * to_f64(count);
        *self.buckets.entry(exponent).or_default() += count;
    }

    fn to_sample(&self, key: &Key) -> MetricSample {
        let count = to_f64(self.count.max(1));
        let mean = self.sum / count;
        let quantiles = QUANTILES.map(|quantile| (quantile, self.quantile(quantile))).to_vec();
        let Metric { name, labels, .. } = build_metric(key, 0.0);
        MetricSample {
            name,
            labels,
            count: self.count,
            sum: self.sum,
            min: self.min,
            max: self.max,
            mean,
            stddev: (self.sum_of_squares / count - mean * mean).max(0.0).sqrt(),
            quantiles,
        }
    }

    /// Estimates a quantile as the upper bound of the bucket that contains it.
    fn quantile(&self, fraction: f64) -> f64 {
        #[expect(clippy::cast_precision_loss, reason = "statistics")]
        let rank = self.count as f64 * fraction;
        let mut seen = 0;
        for (exponent, count) in &self.buckets {
            seen += count;
            #[expect(clippy::cast_precision_loss, reason = "statistics")]
            if rank <= seen as f64 {
                return 2f64.powi(*exponent).min(self.max);
            }
        }
        self.max
    }
}

/// Returns the exponent of the smallest power of two that is at least `value`.
fn bucket_exponent(value: f64) -> i32 {
    if value.is_finite() && 0.0 < value {
        #[expect(clippy::cast_possible_truncation, reason = "a float's exponent has 11 bits")]
        let exponent = value.log2().ceil() as i32;
        exponent
    } else {
        i32::MIN
    }
}

#[expect(clippy::cast_precision_loss, reason = "metric values are floats")]
fn to_f64(count: u64) -> f64 {
    count as f64
}

fn sort_snapshot(mut snapshot: MetricsSnapshot) -> MetricsSnapshot {
    snapshot.counters.sort_by(|a, b| (&a.name, &a.labels).cmp(&(&b.name, &b.labels)));
    snapshot.gauges.sort_by(|a, b| (&a.name, &a.labels).cmp(&(&b.name, &b.labels)));
    snapshot.samples.sort_by(|a, b| (&a.name, &a.labels).cmp(&(&b.name, &b.labels)));
    snapshot
}

fn build_metric(key: &Key, value: f64) -> Metric {
    let label = |label: &metrics::Label| (label.key().to_owned(), label.value().to_owned());
    Metric { name: key.name().to_owned(), labels: key.labels().map(label).collect(), value }
}

/// Length of a metrics interval, the same as in Consul.
const INTERVAL: Duration = Duration::from_secs(10);

/// The quantiles that Consul's Prometheus output includes.
const QUANTILES: [f64; 3] = [0.5, 0.9, 0.99];

#[cfg(test)]
mod tests;
