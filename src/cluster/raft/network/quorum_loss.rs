//! Pauses the heartbeats of a leader that has lost its quorum.
//!
//! A voter that still receives them refuses to help elect a new leader (openraft#2080). The leader
//! therefore alternates between a pause that is long enough for an election, and an equally long
//! attempt to regain its quorum.
//!
//! openraft's `quorum_loss_probe_interval` also pauses replication. A pending write would then wait
//! for the end of the pause after the followers have returned, or fail in a needless election.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::Instant;

use crate::raft::config::RaftTiming;
use crate::raft::node::lease::{VoterRole, time_since_quorum_ack};
use crate::raft::types::MetricsReceiver;

/// The metrics of one openraft instance, which exist only after it has been built with its network.
pub(super) type DeferredMetrics = Arc<OnceLock<MetricsReceiver>>;

/// Decides when the heartbeats to one follower pause.
pub(super) struct HeartbeatPauses {
    metrics: DeferredMetrics,
    commit_index: u64,
    /// When the commit index last advanced, or when the heartbeats began.
    last_progress: Instant,
}

impl HeartbeatPauses {
    pub(super) fn new(metrics: DeferredMetrics) -> Self {
        Self { metrics, commit_index: 0, last_progress: Instant::now() }
    }

    /// Returns whether to send a heartbeat that announces `commit_index`.
    pub(super) fn should_send(&mut self, commit_index: u64, timing: RaftTiming) -> bool {
        // A commit shows that the quorum is back, even if its replies were too late to renew the lease.
        if self.commit_index < commit_index {
            self.commit_index = commit_index;
            self.last_progress = Instant::now();
        }
        let Some(metrics) = self.metrics.get() else { return true };
        let metrics = metrics.borrow_watched();
        let silence = time_since_quorum_ack(&metrics).min(self.last_progress.elapsed());
        !is_paused_after(silence, timing)
            || VoterRole::from_metrics(&metrics, metrics.id) == VoterRole::SoleVoter
    }
}

/// The first pause begins when the lease expires. It covers a follower's lease and election timeout.
fn is_paused_after(silence: Duration, timing: RaftTiming) -> bool {
    let leases = silence.as_millis() / timing.election_timeout_max().as_millis();
    matches!(leases % 4, 1 | 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_alternate_with_attempts_after_the_lease() {
        let is_paused = |ms| is_paused_after(Duration::from_millis(ms), RaftTiming::new(1));
        assert_eq!([0, 499, 1_500, 2_499, 3_500].map(is_paused), [false; 5]);
        assert_eq!([500, 1_499, 2_500, 3_499].map(is_paused), [true; 4]);
    }
}
