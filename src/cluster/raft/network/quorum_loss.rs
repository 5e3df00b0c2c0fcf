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

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::Instant;

use crate::raft::config::RaftTiming;
use crate::raft::types::MetricsReceiver;

/// Decides when the heartbeats of one openraft instance pause. Clones share the same state.
#[derive(Clone, Default)]
pub(in crate::raft) struct HeartbeatPauses(Arc<OnceLock<MetricsReceiver>>);

impl HeartbeatPauses {
    /// Supplies the metrics, which exist only after openraft has been built with its network.
    pub(in crate::raft) fn observe(&self, metrics: MetricsReceiver) {
        self.0.get_or_init(|| metrics);
    }

    /// `leading_since` applies until a quorum has acknowledged the leader for the first time.
    pub(super) fn is_paused(&self, timing: RaftTiming, leading_since: Instant) -> bool {
        let Some(metrics) = self.0.get() else { return false };
        let metrics = metrics.borrow_watched();
        let silence = match metrics.last_quorum_acked {
            Some(acked) => acked.into_inner().elapsed(),
            None => leading_since.elapsed(),
        };
        is_paused_after(silence, timing)
            && metrics.membership_config.voter_ids().any(|voter| voter != metrics.id)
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
