//! Limits the connections to a server's RPC port, and reports a problem while agents are refused.

use std::sync::Arc;
use std::time::Duration;

use lictor_base::accept::ConnectionLimiter;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_base::supervise::TaskGroup;
use lictor_cluster::rpc::RPC_CONNECTION_METRICS;
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep;

use crate::cluster::ClusterContext;
use crate::process::open_files::OpenFileBudget;

pub(super) fn start(
    ClusterContext { config, catalog, .. }: ClusterContext<'_>,
    files: &OpenFileBudget,
    shared: &Arc<Semaphore>,
    tasks: &mut TaskGroup<'_>,
) -> Arc<ConnectionLimiter> {
    let max = files.rpc_connections;
    let per_client_max = config.limits.rpc_max_conns_per_client;
    let limiter = ConnectionLimiter::new(RPC_CONNECTION_METRICS, max, per_client_max)
        .sharing(max - files.shared_connections, shared);
    let refusals = limiter.watch_refusals();
    let problems = catalog.problems.clone();
    tasks.spawn("refused agents", || report_refusals(refusals, problems));
    Arc::new(limiter)
}

async fn report_refusals(mut refusals: watch::Receiver<(usize, &str)>, problems: ProblemList) {
    while refusals.changed().await.is_ok() {
        let (limit, hint) = *refusals.borrow_and_update();
        let cause = format!("This server refuses agents at its limit of {limit} RPC connections");
        problems
            .set(ProblemSource::Connections, [AgentProblem::warning("connections", &cause, hint)]);
        sleep(REPORT_TIME).await;
        if !refusals.has_changed().unwrap_or(false) {
            problems.set(ProblemSource::Connections, []);
        }
    }
}

/// A refused agent may find another server, so the problem must outlast a monitor's interval.
const REPORT_TIME: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use lictor_base::accept::PeerAddress;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn refusal_is_a_problem_until_a_shared_connection_is_free() {
        let shared = Arc::new(Semaphore::new(1));
        let problems = ProblemList::default();
        let limiter =
            || Arc::new(ConnectionLimiter::new(RPC_CONNECTION_METRICS, 2, 0).sharing(1, &shared));
        let rpc = limiter();
        let http = limiter();
        let mut reporting = Box::pin(report_refusals(rpc.watch_refusals(), problems.clone()));
        let connect =
            |limiter: &Arc<ConnectionLimiter>| limiter.try_acquire(PeerAddress::UnixSocket);
        let mut open = [&http, &http, &rpc, &rpc].map(connect);
        assert_eq!(open.each_ref().map(Option::is_some), [true, true, true, false]);
        timeout(REPORT_TIME / 2, &mut reporting).await.unwrap_err();
        assert_eq!(problems.all().len(), 1);
        open[0].take();
        assert!(connect(&rpc).is_some());
        timeout(REPORT_TIME, &mut reporting).await.unwrap_err();
        assert_eq!(problems.all(), []);
    }
}
