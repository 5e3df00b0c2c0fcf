//! Counted events → snapshots: the recorder behind the `metrics` facade.
//!
//! Numbers are kept for the whole life of the program, which is what Prometheus reads, and for intervals of ten
//! seconds, which is what Consul's JSON shows. A distribution keeps its sum and how many values
//! fell between the powers of two, not the values, so its memory does not grow.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use dashmap::DashMap;
use foldhash::fast::RandomState;
use lictor_api::{Metric, MetricSample, MetricsSnapshot};
use lictor_base::model::lock::lock;
use lictor_base::model::telemetry_config::TelemetryConfig;
use lictor_base::model::time::Now;
use metrics::{
    Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::server::clock;
use crate::server::telemetry::metrics::naming::MetricNaming;

mod dump;

mod naming;

/// All that was counted; clones are the same one.
#[derive(Clone)]
pub(in crate::server) struct Metrics {
    registry: Arc<Registry>,
    /// The intervals that Consul's JSON speaks of.
    intervals: Arc<Mutex<Intervals>>,
    /// What numbers are called outside.
    naming: Arc<MetricNaming>,
    pub(in crate::server) begun: Now,
    /// Announces the end of each interval.
    pub(in crate::server) turned: watch::Sender<()>,
}

/// The interval that runs, and the last whole one.
#[derive(Default)]
struct Intervals {
    /// When the running one began.
    begun: Now,
    /// What counters stood at then.
    before: HashMap<Key, u64>,
    /// The last whole one.
    last: Option<MetricsSnapshot>,
}

/// Every number by name and labels.
#[derive(Default)]
struct Registry {
    counters: Numbers<AtomicU64>,
    /// Each holds the bits of an `f64`.
    gauges: Numbers<AtomicU64>,
    histograms: Numbers<Distribution>,
}

/// The numbers of one kind.
#[derive(Default)]
struct Numbers<T>(DashMap<Key, Arc<T>, RandomState>);

/// The values of one distribution.
#[derive(Default)]
struct Distribution(Mutex<Spans>);

/// The same values over two spans of time.
#[derive(Default)]
struct Spans {
    whole: Values,
    /// Since the interval began.
    interval: Values,
}

/// What is kept of the values.
#[derive(Clone, Default)]
struct Values {
    count: u64,
    sum: f64,
    /// The sum of their squares.
    squares: f64,
    min: f64,
    max: f64,
    /// How many by the power of two that they do not exceed.
    buckets: BTreeMap<i32, u64>,
}

impl Metrics {
    /// Becomes the program's recorder; the first one does, later ones count nothing.
    pub(in crate::server) fn install(names: TelemetryConfig) -> Self {
        let (registry, naming) = (Arc::default(), Arc::new(MetricNaming::new(names)));
        let metrics = Self {
            registry,
            intervals: Arc::default(),
            naming,
            begun: clock::now(),
            turned: watch::Sender::default(),
        };
        if metrics::set_global_recorder(metrics.clone()).is_err() {
            tracing::debug!("metrics are recorded elsewhere");
        }
        metrics
    }

    /// What was counted since the start.
    pub(in crate::server) fn whole(&self, now: Now) -> MetricsSnapshot {
        let mut snapshot = MetricsSnapshot { timestamp: clock::show(now), ..Default::default() };
        self.registry.counters.visit(|key, counter| {
            snapshot.counters.push(metric(key, number(counter.load(Ordering::Relaxed))));
        });
        self.registry.histograms.visit(|key, values| {
            snapshot.samples.push(values.lock().whole.sample(key));
        });
        snapshot.gauges = self.gauges();
        in_order(self.naming.name(snapshot))
    }

    /// What was counted in the last whole interval; in the one that runs, where there is none yet.
    pub(in crate::server) fn of_interval(&self) -> MetricsSnapshot {
        let intervals = self.lock();
        let mut snapshot = intervals.last.clone().unwrap_or_else(|| self.running(&intervals));
        snapshot.gauges = self.gauges();
        in_order(self.naming.name(snapshot))
    }

    /// Ends an interval whenever it is time, until `stop`.
    pub(in crate::server) async fn keep_intervals(self, stop: CancellationToken) {
        self.lock().begun = clock::now();
        let mut clock = tokio::time::interval(INTERVAL);
        clock.tick().await;
        while stop.run_until_cancelled(clock.tick()).await.is_some() {
            self.turn(clock::now());
            self.turned.send_replace(());
        }
    }

    /// Ends an interval and begins the next one.
    fn turn(&self, now: Now) {
        let mut intervals = self.lock();
        intervals.last = Some(self.running(&intervals));
        intervals.begun = now;
        let before = &mut intervals.before;
        self.registry.counters.visit(|key, counter| {
            before.insert(key.clone(), counter.load(Ordering::Relaxed));
        });
        self.registry.histograms.visit(|_, values| values.lock().interval = Values::default());
    }

    /// What was counted since the interval began; what was not touched is not named.
    fn running(&self, intervals: &Intervals) -> MetricsSnapshot {
        let timestamp = clock::show(intervals.begun);
        let mut snapshot = MetricsSnapshot { timestamp, ..Default::default() };
        self.registry.counters.visit(|key, counter| {
            let before = intervals.before.get(key).copied().unwrap_or_default();
            let count = counter.load(Ordering::Relaxed).saturating_sub(before);
            if 0 < count {
                snapshot.counters.push(metric(key, number(count)));
            }
        });
        self.registry.histograms.visit(|key, values| {
            let values = values.lock().interval.clone();
            if 0 < values.count {
                snapshot.samples.push(values.sample(key));
            }
        });
        snapshot
    }

    fn gauges(&self) -> Vec<Metric> {
        let mut gauges = Vec::new();
        self.registry.gauges.visit(|key, gauge| {
            gauges.push(metric(key, f64::from_bits(gauge.load(Ordering::Relaxed))));
        });
        gauges
    }

    fn lock(&self) -> MutexGuard<'_, Intervals> {
        lock(&self.intervals)
    }
}

impl Recorder for Metrics {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.registry.counters.find_or_add(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.registry.gauges.find_or_add(key))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(self.registry.histograms.find_or_add(key))
    }
}

impl<T: Default> Numbers<T> {
    fn find_or_add(&self, key: &Key) -> Arc<T> {
        // Nearly every key is known, and needs neither a copy nor the lock for writers.
        let known = self.0.get(key).map(|number| Arc::clone(&number));
        known.unwrap_or_else(|| Arc::clone(&self.0.entry(key.clone()).or_default()))
    }

    fn visit(&self, mut visit: impl FnMut(&Key, &T)) {
        self.0.iter().for_each(|entry| visit(entry.key(), entry.value()));
    }
}

impl HistogramFn for Distribution {
    fn record(&self, value: f64) {
        self.record_many(value, 1);
    }

    fn record_many(&self, value: f64, count: usize) {
        let mut spans = self.lock();
        let (exponent, count) = (exponent(value), u64::try_from(count).unwrap_or(u64::MAX));
        spans.whole.add(value, exponent, count);
        spans.interval.add(value, exponent, count);
    }
}

impl Distribution {
    fn lock(&self) -> MutexGuard<'_, Spans> {
        lock(&self.0)
    }
}

impl Values {
    fn add(&mut self, value: f64, exponent: i32, count: u64) {
        self.min = if self.count == 0 { value } else { self.min.min(value) };
        self.max = if self.count == 0 { value } else { self.max.max(value) };
        self.count += count;
        self.sum += value * number(count);
        self.squares += value * value * number(count);
        *self.buckets.entry(exponent).or_default() += count;
    }

    fn sample(&self, key: &Key) -> MetricSample {
        let count = number(self.count.max(1));
        let mean = self.sum / count;
        let quantiles = QUANTILES.map(|quantile| (quantile, self.quantile(quantile))).to_vec();
        let Metric { name, labels, .. } = metric(key, 0.0);
        MetricSample {
            name,
            labels,
            count: self.count,
            sum: self.sum,
            min: self.min,
            max: self.max,
            mean,
            stddev: (self.squares / count - mean * mean).max(0.0).sqrt(),
            quantiles,
        }
    }

    /// The upper bound of the bucket that a share of the values reaches.
    fn quantile(&self, share: f64) -> f64 {
        #[expect(clippy::cast_precision_loss, reason = "statistics")]
        let wanted = self.count as f64 * share;
        let mut seen = 0;
        for (exponent, count) in &self.buckets {
            seen += count;
            #[expect(clippy::cast_precision_loss, reason = "statistics")]
            if wanted <= seen as f64 {
                return 2f64.powi(*exponent).min(self.max);
            }
        }
        self.max
    }
}

/// The least power of two that a value does not exceed.
fn exponent(value: f64) -> i32 {
    if value.is_finite() && 0.0 < value {
        #[expect(clippy::cast_possible_truncation, reason = "a float's exponent has 11 bits")]
        let exponent = value.log2().ceil() as i32;
        exponent
    } else {
        i32::MIN
    }
}

/// A count as the JSON's kind of number.
#[expect(clippy::cast_precision_loss, reason = "the JSON has only floating numbers")]
fn number(count: u64) -> f64 {
    count as f64
}

fn in_order(mut snapshot: MetricsSnapshot) -> MetricsSnapshot {
    snapshot.counters.sort_by(|a, b| (&a.name, &a.labels).cmp(&(&b.name, &b.labels)));
    snapshot.gauges.sort_by(|a, b| (&a.name, &a.labels).cmp(&(&b.name, &b.labels)));
    snapshot.samples.sort_by(|a, b| (&a.name, &a.labels).cmp(&(&b.name, &b.labels)));
    snapshot
}

fn metric(key: &Key, value: f64) -> Metric {
    let label = |label: &metrics::Label| (label.key().to_owned(), label.value().to_owned());
    Metric { name: key.name().to_owned(), labels: key.labels().map(label).collect(), value }
}

/// How long an interval is: Consul's.
const INTERVAL: Duration = Duration::from_secs(10);

/// The shares that Consul's Prometheus text shows.
const QUANTILES: [f64; 3] = [0.5, 0.9, 0.99];

#[cfg(test)]
mod tests;
