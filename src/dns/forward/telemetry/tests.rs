use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use expect_test::expect;
use hickory_proto::op::ResponseCode;
use metrics::{
    Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};
use parking_lot::Mutex;

use super::{
    count_cache_hit, count_cache_miss, count_case_mismatch, count_mismatched_reply,
    count_sent_query, record_fetch_time,
};
use crate::forward::wire::QueryTransport;
use crate::responder::upstream::{UpstreamAnswer, UpstreamError, UpstreamResult};

/// A metrics recorder that stores values in memory.
#[derive(Default)]
struct TestRecorder {
    counters: Mutex<BTreeMap<Key, Arc<AtomicU64>>>,
    histograms: Mutex<BTreeMap<Key, Arc<HistogramSamples>>>,
}

#[derive(Default)]
struct HistogramSamples(Mutex<Vec<f64>>);

impl HistogramFn for HistogramSamples {
    fn record(&self, value: f64) {
        self.0.lock().push(value);
    }
}

impl Recorder for TestRecorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        let counter = Arc::clone(self.counters.lock().entry(key.clone()).or_default());
        Counter::from_arc(counter)
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        let histogram = Arc::clone(self.histograms.lock().entry(key.clone()).or_default());
        Histogram::from_arc(histogram)
    }
}

/// Runs `action` and returns the metrics that it recorded, one per line.
fn capture_metrics(action: impl FnOnce()) -> String {
    let recorder = TestRecorder::default();
    metrics::with_local_recorder(&recorder, action);
    let mut lines = Vec::new();
    for (key, counter) in recorder.counters.into_inner() {
        let labels: Vec<_> =
            key.labels().map(|label| format!(" {}={}", label.key(), label.value())).collect();
        let count = counter.load(Ordering::Relaxed);
        lines.push(format!("{}{} {count}\n", key.name(), labels.concat()));
    }
    for (key, values) in recorder.histograms.into_inner() {
        lines.push(format!("{} {:?}\n", key.name(), values.0.lock()));
    }
    lines.sort();
    lines.concat()
}

#[test]
fn every_outcome_has_a_metric() {
    let answer = |rcode, stale| {
        UpstreamResult::Answered(Arc::new(UpstreamAnswer {
            stale_for: stale,
            ..UpstreamAnswer::empty(rcode)
        }))
    };
    let yes = ResponseCode::NoError;
    let no = ResponseCode::NXDomain;
    let formatted = capture_metrics(|| {
        count_cache_miss(&answer(yes, None));
        count_cache_miss(&answer(no, None));
        count_cache_miss(&answer(no, Some(Duration::ZERO)));
        count_cache_hit(&answer(yes, None));
        count_cache_hit(&answer(no, None));
        count_cache_hit(&answer(yes, Some(Duration::ZERO)));
        let failures = [
            UpstreamError::Unreachable,
            UpstreamError::Useless,
            UpstreamError::Loop,
            UpstreamError::Overloaded,
        ];
        for failure in failures {
            count_cache_hit(&UpstreamResult::Failed(failure));
            count_cache_miss(&UpstreamResult::Failed(failure));
        }
        count_sent_query(QueryTransport::Udp);
        count_sent_query(QueryTransport::Tcp);
        count_case_mismatch();
        count_mismatched_reply();
        record_fetch_time(Duration::from_micros(1_500));
    });
    expect![[r#"
        lictor.forward.asked transport=tcp 1
        lictor.forward.asked transport=udp 1
        lictor.forward.case_mismatch 1
        lictor.forward.queries outcome=cached 2
        lictor.forward.queries outcome=loop 2
        lictor.forward.queries outcome=nxdomain 1
        lictor.forward.queries outcome=overloaded 2
        lictor.forward.queries outcome=stale 2
        lictor.forward.queries outcome=told 1
        lictor.forward.queries outcome=unreachable 2
        lictor.forward.queries outcome=useless 2
        lictor.forward.time [1.5]
        lictor.forward.wrong_replies 1
    "#]]
    .assert_eq(&formatted);
}
