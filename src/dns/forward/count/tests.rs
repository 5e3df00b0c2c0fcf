use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use expect_test::expect;
use hickory_proto::op::ResponseCode;
use metrics::{
    Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};

use super::{asked, fetched, found, other_case, time, wrong_reply};
use crate::forward::question::By;
use crate::responder::outside::{Failure, Fetched, Told};

/// Keeps what is counted.
#[derive(Default)]
struct Counts {
    counters: Mutex<BTreeMap<Key, Arc<AtomicU64>>>,
    histograms: Mutex<BTreeMap<Key, Arc<Values>>>,
}

#[derive(Default)]
struct Values(Mutex<Vec<f64>>);

impl HistogramFn for Values {
    fn record(&self, value: f64) {
        self.0.lock().unwrap().push(value);
    }
}

impl Recorder for Counts {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(Arc::clone(self.counters.lock().unwrap().entry(key.clone()).or_default()))
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(Arc::clone(
            self.histograms.lock().unwrap().entry(key.clone()).or_default(),
        ))
    }
}

/// Every number that something left behind.
fn counted(act: impl FnOnce()) -> String {
    let counts = Counts::default();
    metrics::with_local_recorder(&counts, act);
    let mut lines = Vec::new();
    for (key, counter) in counts.counters.into_inner().unwrap() {
        let labels: Vec<_> =
            key.labels().map(|label| format!(" {}={}", label.key(), label.value())).collect();
        let count = counter.load(Ordering::Relaxed);
        lines.push(format!("{}{} {count}\n", key.name(), labels.concat()));
    }
    for (key, values) in counts.histograms.into_inner().unwrap() {
        lines.push(format!("{} {:?}\n", key.name(), values.0.lock().unwrap()));
    }
    lines.sort();
    lines.concat()
}

#[test]
fn every_outcome_has_a_name() {
    let told = |rcode, stale| {
        let (answers, authorities, additionals) = (vec![], vec![], vec![]);
        Fetched::Told(Arc::new(Told { rcode, answers, authorities, additionals, stale }))
    };
    let (yes, no) = (ResponseCode::NoError, ResponseCode::NXDomain);
    let shown = counted(|| {
        fetched(&told(yes, None));
        fetched(&told(no, None));
        fetched(&told(no, Some(Duration::ZERO)));
        found(&told(yes, None));
        found(&told(no, None));
        found(&told(yes, Some(Duration::ZERO)));
        let failures = [Failure::Unreachable, Failure::Useless, Failure::Loop, Failure::Overloaded];
        for failure in failures {
            found(&Fetched::Failed(failure));
            fetched(&Fetched::Failed(failure));
        }
        asked(By::Udp);
        asked(By::Tcp);
        other_case();
        wrong_reply();
        time(Duration::from_micros(1_500));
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
    .assert_eq(&shown);
}
