//! Records metrics for DNS answers, under Consul's metric names and lictor's own.
//!
//! Metric handles are looked up once, because the `metrics` macros would hash the name and labels
//! for every query.

use std::time::Instant;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use lictor_base::model::name::NodeName;
use lictor_dns::responder::{AnswerStats, DnsTransport};
use metrics::{Counter, Histogram};

use crate::clock;

pub(crate) struct QueryMetrics {
    queries: Counter,
    /// Queries that were dropped without a reply.
    ignored: Counter,
    /// Answers served from the answer cache.
    hits: Counter,
    /// Answers that were not in the answer cache.
    misses: Counter,
    /// Answers with the TC bit set.
    truncated: Counter,
    /// Answers from a catalog that may be out of date.
    stale: Counter,
    /// Answers that may contain failing instances.
    failing_open: Counter,
    /// Answer counters by qtype and rcode, each created on first use.
    answers: [[Option<Counter>; RCODE_COUNT]; QTYPE_COUNT],
    /// Answer latency in milliseconds, excluding PTR queries.
    latency: Histogram,
    /// Answer latency of PTR queries, in milliseconds.
    latency_ptr: Histogram,
    /// Number of answers since the last `start_batch_timer`.
    answered: usize,
    /// Number of PTR answers since the last `start_batch_timer`.
    answered_ptr: usize,
    /// The value of the `transport` label.
    transport: &'static str,
}

impl QueryMetrics {
    /// Creates the metrics for queries that a listener answers immediately.
    pub(crate) fn new(transport: DnsTransport, node: &NodeName) -> Self {
        Self::with_transport_label(transport.as_str(), node)
    }

    /// Creates the metrics for queries that are answered after upstream lookups.
    pub(crate) fn for_upstream_lookups(node: &NodeName) -> Self {
        Self::with_transport_label("forwarded", node)
    }

    fn with_transport_label(transport: &'static str, node: &NodeName) -> Self {
        let node = || node.as_str().to_owned();
        Self {
            queries: metrics::counter!("consul.dns.queries", "transport" => transport),
            ignored: metrics::counter!("lictor.dns.ignored", "transport" => transport),
            hits: metrics::counter!("lictor.dns.cache", "result" => "hit"),
            misses: metrics::counter!("lictor.dns.cache", "result" => "miss"),
            truncated: metrics::counter!("lictor.dns.truncated", "transport" => transport),
            stale: metrics::counter!("consul.dns.stale_queries"),
            failing_open: metrics::counter!("lictor.dns.failing_open"),
            answers: [const { [const { None }; RCODE_COUNT] }; QTYPE_COUNT],
            latency: metrics::histogram!("consul.dns.domain_query", "node" => node()),
            latency_ptr: metrics::histogram!("consul.dns.ptr_query", "node" => node()),
            answered: 0,
            answered_ptr: 0,
            transport,
        }
    }

    /// Starts timing a batch of queries.
    pub(crate) fn start_batch_timer(&mut self) -> Instant {
        self.answered = 0;
        self.answered_ptr = 0;
        clock::monotonic()
    }

    /// Records the latency of a batch, dividing the elapsed time equally among its answers.
    pub(crate) fn record_batch_latency(&mut self, started: Instant) {
        let Ok(count) = u32::try_from(self.answered) else { return };
        if count == 0 {
            return;
        }
        let each_ms = ((clock::monotonic() - started) / count).as_secs_f64() * 1_000.0;
        let others = self.answered - self.answered_ptr;
        for (latency, count) in [(&self.latency, others), (&self.latency_ptr, self.answered_ptr)] {
            if 0 < count {
                latency.record_many(each_ms, count);
            }
        }
    }

    pub(crate) fn record_answer(&mut self, stats: &AnswerStats) {
        self.answered += 1;
        self.answered_ptr += usize::from(stats.qtype == Some(RecordType::PTR));
        self.queries.increment(1);
        if stats.is_cached { &self.hits } else { &self.misses }.increment(1);
        if stats.is_truncated {
            self.truncated.increment(1);
        }
        if stats.is_stale {
            self.stale.increment(1);
        }
        if stats.is_failing_open {
            self.failing_open.increment(1);
        }
        let (qtype, qtype_name) = qtype_index_and_label(stats.qtype);
        let (rcode, rcode_name) = rcode_index_and_label(stats.rcode);
        if let Some(counter) = self.answers.get_mut(qtype).and_then(|row| row.get_mut(rcode)) {
            let transport = self.transport;
            let counter = counter.get_or_insert_with(|| {
                metrics::counter!(
                    "lictor.dns.answers",
                    "type" => qtype_name, "rcode" => rcode_name, "transport" => transport
                )
            });
            counter.increment(1);
        }
    }

    /// Counts a query that was dropped without a reply.
    pub(crate) fn record_dropped_query(&mut self) {
        self.queries.increment(1);
        self.ignored.increment(1);
    }
}

/// Returns a qtype's row in `answers` and its label. Uncommon types share one label, so that
/// clients cannot create new time series.
fn qtype_index_and_label(qtype: Option<RecordType>) -> (usize, &'static str) {
    match qtype {
        Some(RecordType::A) => (0, "A"),
        Some(RecordType::AAAA) => (1, "AAAA"),
        Some(RecordType::SRV) => (2, "SRV"),
        Some(RecordType::ANY) => (3, "ANY"),
        Some(RecordType::TXT) => (4, "TXT"),
        Some(RecordType::PTR) => (5, "PTR"),
        Some(RecordType::SOA) => (6, "SOA"),
        Some(RecordType::NS) => (7, "NS"),
        Some(RecordType::HTTPS) => (8, "HTTPS"),
        Some(_) => (9, "other"),
        None => (10, "none"),
    }
}

/// Returns an rcode's column in `answers` and its label.
fn rcode_index_and_label(rcode: ResponseCode) -> (usize, &'static str) {
    match rcode {
        ResponseCode::NoError => (0, "NOERROR"),
        ResponseCode::FormErr => (1, "FORMERR"),
        ResponseCode::ServFail => (2, "SERVFAIL"),
        ResponseCode::NXDomain => (3, "NXDOMAIN"),
        ResponseCode::NotImp => (4, "NOTIMP"),
        ResponseCode::Refused => (5, "REFUSED"),
        _ => (6, "other"),
    }
}

const QTYPE_COUNT: usize = 11;

const RCODE_COUNT: usize = 7;
