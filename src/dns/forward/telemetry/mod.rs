//! Records the forwarder's metrics.

use std::time::Duration;

use hickory_proto::op::ResponseCode;

use crate::forward::wire::QueryTransport;
use crate::responder::upstream::{UpstreamError, UpstreamResult};

/// Counts a query that was answered from the cache.
pub(in crate::forward) fn count_cache_hit(fetched: &UpstreamResult) {
    let outcome = match fetched {
        UpstreamResult::Answered(answer) if answer.stale_for.is_some() => "stale",
        UpstreamResult::Answered(_) => return count_cached_answer(),
        UpstreamResult::Failed(failure) => upstream_error_metric_label(*failure),
    };
    count_outcome(outcome);
}

/// Counts a fresh answer from the cache. The literal label saves an allocation.
pub fn count_cached_answer() {
    metrics::counter!("lictor.forward.queries", "outcome" => "cached").increment(1);
}

/// Counts a client query that the cache could not answer, labeled with the result of querying the
/// recursors.
pub(in crate::forward) fn count_cache_miss(fetched: &UpstreamResult) {
    let outcome = match fetched {
        UpstreamResult::Answered(answer) if answer.stale_for.is_some() => "stale",
        UpstreamResult::Answered(answer) if answer.rcode == ResponseCode::NXDomain => "nxdomain",
        UpstreamResult::Answered(_) => "told",
        UpstreamResult::Failed(failure) => upstream_error_metric_label(*failure),
    };
    count_outcome(outcome);
}

/// Counts a query sent to a recursor.
pub(in crate::forward) fn count_sent_query(transport: QueryTransport) {
    match transport {
        QueryTransport::Udp => metrics::counter!("lictor.forward.asked", "transport" => "udp"),
        QueryTransport::Tcp => metrics::counter!("lictor.forward.asked", "transport" => "tcp"),
    }
    .increment(1);
}

/// Counts a reply that does not echo the case of the query name.
pub(in crate::forward) fn count_case_mismatch() {
    metrics::counter!("lictor.forward.case_mismatch").increment(1);
}

/// Counts a reply that does not match its query.
pub(in crate::forward) fn count_mismatched_reply() {
    metrics::counter!("lictor.forward.wrong_replies").increment(1);
}

/// Records the duration of a fetch, in milliseconds.
pub(in crate::forward) fn record_fetch_time(elapsed: Duration) {
    metrics::histogram!("lictor.forward.time").record(elapsed.as_secs_f64() * 1_000.0);
}

fn count_outcome(outcome: &'static str) {
    metrics::counter!("lictor.forward.queries", "outcome" => outcome).increment(1);
}

fn upstream_error_metric_label(failure: UpstreamError) -> &'static str {
    match failure {
        UpstreamError::Unreachable => "unreachable",
        UpstreamError::Useless => "useless",
        UpstreamError::Loop => "loop",
        UpstreamError::Overloaded => "overloaded",
    }
}

#[cfg(test)]
mod tests;
