//! Records Raft metrics under Consul's names. Durations are in milliseconds.

use std::future::poll_fn;
use std::time::Duration;

use futures_util::future::BoxFuture;
use lictor_state::catalog::apply::CommandMetricNames;
use metrics::Histogram;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{RaftMetrics, ServerState};
use tokio::time::Instant;

use crate::raft::types::TypeConfig;

/// Measures the share of time that a task is busy, from 0 to 1. As in Consul, a sample covers at
/// least one second and is rounded to 0.01, and an idle task records none.
pub(in crate::raft) struct SaturationMeter {
    histogram: Histogram,
    sample_start: Instant,
    busy: Duration,
}

impl SaturationMeter {
    pub(in crate::raft) fn new(name: &'static str) -> Self {
        let histogram = metrics::histogram!(name);
        Self { histogram, sample_start: Instant::now(), busy: Duration::ZERO }
    }

    /// Records that the task was busy from `started` until now.
    pub(in crate::raft) fn record_busy_since(&mut self, started: Instant) {
        if let Some(saturation) = self.add_busy_period(started, Instant::now()) {
            self.histogram.record(saturation);
        }
    }

    /// Returns the saturation if the period completes a sample.
    fn add_busy_period(&mut self, start: Instant, end: Instant) -> Option<f64> {
        self.busy += end.duration_since(start);
        let elapsed = end.duration_since(self.sample_start);
        if elapsed < SATURATION_SAMPLE_MIN {
            return None;
        }
        self.sample_start = end;
        let busy = std::mem::take(&mut self.busy);
        Some((busy.div_duration_f64(elapsed) * 100.0).round() / 100.0)
    }
}

/// Runs openraft's core task, and records the share of time that is spent polling it.
pub(in crate::raft) fn measure_core_saturation<T: 'static>(
    mut task: BoxFuture<'static, T>,
) -> BoxFuture<'static, T> {
    let mut meter = SaturationMeter::new("consul.raft.thread.main.saturation");
    Box::pin(poll_fn(move |context| {
        let started = Instant::now();
        let poll = task.as_mut().poll(context);
        meter.record_busy_since(started);
        poll
    }))
}

/// Records the time that a follower takes to handle an `AppendEntries` request or a heartbeat.
pub(in crate::raft) fn record_append_entries_time(elapsed: Duration) {
    metrics::histogram!("consul.raft.rpc.appendEntries").record(to_millis(elapsed));
}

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

/// The shortest period that a saturation sample covers.
const SATURATION_SAMPLE_MIN: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saturation_is_the_busy_share_of_at_least_one_second() {
        let mut meter = SaturationMeter::new("saturation");
        let origin = meter.sample_start;
        let at = |ms| origin + Duration::from_millis(ms);
        let samples = [(0, 150), (900, 1_000), (1_000, 1_500), (3_500, 4_000), (4_000, 6_000)]
            .map(|(start, end)| meter.add_busy_period(at(start), at(end)));
        assert_eq!(format!("{samples:?}"), "[None, Some(0.25), None, Some(0.33), Some(1.0)]");
    }
}
