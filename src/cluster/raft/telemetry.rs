//! Records Raft metrics under Consul's names. Durations are in milliseconds.

use std::time::Duration;

use lictor_state::catalog::apply::CommandMetricNames;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{RaftMetrics, ServerState};

use crate::raft::types::TypeConfig;

/// Records the duration of a proposal, whether or not it succeeded.
pub(in crate::raft) fn record_propose_time(names: CommandMetricNames, elapsed: Duration) {
    if let Some(name) = names.propose_timer {
        metrics::histogram!(name).record(to_millis(elapsed));
    }
}

/// Records the time taken to apply a command to the catalog.
pub(in crate::raft) fn record_apply_time(names: CommandMetricNames, elapsed: Duration) {
    metrics::histogram!("consul.raft.fsm.apply").record(to_millis(elapsed));
    let applied = match names.operation {
        "" => metrics::histogram!(names.apply_timer),
        operation => metrics::histogram!(names.apply_timer, "op" => operation),
    };
    applied.record(to_millis(elapsed));
}

/// Records the time taken to write log entries to disk, and their number.
pub(in crate::raft) fn record_append_time(elapsed: Duration, count: usize) {
    metrics::histogram!("consul.raft.leader.dispatchLog").record(to_millis(elapsed));
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    metrics::gauge!("consul.raft.leader.dispatchNumLogs").set(f64::from(count));
}

/// Records the duration of a linearizable read's leadership check.
pub(in crate::raft) fn record_consistent_read(elapsed: Duration) {
    metrics::counter!("consul.raft.verify_leader").increment(1);
    metrics::histogram!("consul.rpc.consistentRead").record(to_millis(elapsed));
}

/// Counts this server's transitions to leader, candidate and follower until openraft stops.
pub(in crate::raft) async fn run_role_transition_counter(
    mut metrics_rx: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
) {
    let mut last = None;
    loop {
        let state = metrics_rx.borrow_watched().state;
        if last != Some(state) {
            // Count the transition to candidate even if this task missed it, which happens when an
            // election in a small cluster finishes quickly.
            if state == ServerState::Leader && last != Some(ServerState::Candidate) {
                count_role_transition(ServerState::Candidate);
            }
            count_role_transition(state);
            last = Some(state);
        }
        if metrics_rx.changed().await.is_err() {
            return;
        }
    }
}

fn count_role_transition(state: ServerState) {
    match state {
        ServerState::Leader => metrics::counter!("consul.raft.state.leader").increment(1),
        ServerState::Candidate => {
            metrics::counter!("consul.raft.transition.heartbeat_timeout").increment(1);
            metrics::counter!("consul.raft.state.candidate").increment(1);
        }
        ServerState::Follower => metrics::counter!("consul.raft.state.follower").increment(1),
        ServerState::Learner | ServerState::Shutdown => {}
    }
}

fn to_millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1_000.0
}
