//! Notices that this server's requests to another datacenter keep failing.
//!
//! Only the leader probes the other datacenters, but a firewall may block only the followers.

use std::sync::Arc;
use std::time::Duration;

use axum::http::Request;
use lictor_api::relay::{Relay, RelayBody, RelayError, RelayFuture};
use lictor_base::model::name::Datacenter;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::report::condition::Condition;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The first and the last failed request since the last successful one. Clones share the state.
#[derive(Clone, Default)]
pub(super) struct RequestFailures(Arc<Mutex<Option<(Instant, Instant)>>>);

impl RequestFailures {
    pub(super) fn record_success(&self) {
        *self.0.lock() = None;
    }

    pub(super) fn record_failure(&self) {
        let now = Instant::now();
        let mut failures = self.0.lock();
        let continued = failures.filter(|(_, last)| now - *last < FAILURE_VALIDITY);
        *failures = Some((continued.map_or(now, |(first, _)| first), now));
    }

    pub(super) fn to_problem(&self, name: &Datacenter) -> Option<AgentProblem> {
        let (first, last) = (*self.0.lock())?;
        if last - first < FAILURE_DURATION_MIN || last.elapsed() >= FAILURE_VALIDITY {
            return None;
        }
        let cause = format!("this server's requests to the datacenter {name} keep failing");
        let next_step = "check that it can reach the RPC port of that datacenter's servers";
        let problem = AgentProblem::warning(&format!("datacenter {name}"), &cause, next_step);
        Some(problem.caused_by(Condition::DatacenterRequestsFail))
    }
}

/// Records the outcome of each HTTP request that `relay` forwards.
pub(super) struct ObservedRelay<R> {
    pub(super) relay: R,
    pub(super) failures: RequestFailures,
}

impl<R: Relay> Relay for ObservedRelay<R> {
    fn relay(&self, request: Request<RelayBody>) -> RelayFuture {
        let response = self.relay.relay(request);
        let failures = self.failures.clone();
        Box::pin(async move {
            let result = response.await;
            match result {
                Ok(_) => failures.record_success(),
                Err(RelayError::NoServers | RelayError::ConnectionLost) => {
                    failures.record_failure();
                }
                Err(RelayError::IncompleteBody | RelayError::Busy) => {}
            }
            result
        })
    }
}

/// This exceeds an election or a restart in the other datacenter.
const FAILURE_DURATION_MIN: Duration = Duration::from_secs(20);

const FAILURE_VALIDITY: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_lasting_and_recent_failures_are_a_problem() {
        let failures = RequestFailures::default();
        let name = Datacenter::new("dc2").unwrap();
        for (step, (seconds, has_failed, is_problem)) in [
            (0, Some(true), false),
            (19, Some(true), false),
            (60, None, false),
            (1, Some(true), true),
            (1, Some(false), false),
            (1, Some(true), false),
            (20, Some(true), true),
            (120, None, false),
            (1, Some(true), false),
        ]
        .into_iter()
        .enumerate()
        {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            match has_failed {
                Some(true) => failures.record_failure(),
                Some(false) => failures.record_success(),
                None => {}
            }
            assert_eq!(failures.to_problem(&name).is_some(), is_problem, "step {step}");
        }
    }
}
