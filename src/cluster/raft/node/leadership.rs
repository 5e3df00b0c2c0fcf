//! Publishes the current leader, and detects that this server is cut off from a quorum. One task
//! checks on behalf of all leader tasks and blocking queries.

use std::sync::Weak;
use std::time::Duration;

use lictor_state::cluster::Leadership;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::sleep;

use crate::raft::node::{RaftNode, RaftNodeInner};

/// Runs until the node is dropped.
pub(super) async fn track_leadership(inner: Weak<RaftNodeInner>) {
    let mut is_settled = false;
    loop {
        let Some(node) = inner.upgrade().map(|inner| RaftNode { inner }) else { return };
        let election = node.consensus().watch_election();
        let current = node.leadership();
        node.inner.leadership.send_if_modified(|it| std::mem::replace(it, current) != current);
        let mut remaining = node.report_leader_loss();
        if current.is_some_and(|it| it.is_own) {
            remaining = remaining.min(QUORUM_CHECK_INTERVAL);
            let age =
                node.inner.time_since_last_contact(&node.consensus().metrics_rx.borrow_watched());
            metrics::histogram!("consul.raft.leader.lastContact").record(age.as_secs_f64() * 1e3);
        }
        drop(node);
        // No event reports the first contact with a leader, which follows the election.
        let delay = if is_settled && current.is_some() { remaining } else { Duration::ZERO };
        is_settled = tokio::select! {
            biased;
            is_running = election => {
                if !is_running {
                    // openraft has stopped, and may restart.
                    sleep(CHECK_INTERVAL_MIN).await;
                }
                false
            }
            () = sleep(delay.clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX)) => true,
        };
    }
}

impl RaftNode {
    /// Returns the leader at this instant, without the delay of `watch_leadership`.
    #[must_use]
    pub fn leadership(&self) -> Option<Leadership> {
        let has_leader = self.inner.leader_contact_status().has_leader;
        let consensus = self.consensus();
        let metrics = consensus.metrics_rx.borrow_watched();
        if !has_leader {
            return None;
        }
        let leader = metrics.current_leader?;
        Some(Leadership { leader, term: metrics.current_term, is_own: leader == self.id() })
    }

    /// Wakes the callers of `wait_for_leader_loss` if the catalog is older than
    /// `LEADER_LOST_AFTER`. Returns the time until it can be.
    fn report_leader_loss(&self) -> Duration {
        let age = self.inner.leader_contact_status().last_contact;
        // Followers campaign after the lease and an election timeout, which a high multiplier stretches.
        let election = self.consensus().timing.election_timeout_max() * 2 + VOTE_ALLOWANCE;
        let remaining = LEADER_LOST_AFTER.max(election).saturating_sub(age);
        // A sole voter's catalog is current even after its disk has failed.
        if remaining.is_zero() && !self.is_sole_voter_with_unwritable_disk() {
            self.inner.cut_off.notify_waiters();
        }
        remaining
    }
}

/// Longer than an ordinary election, and short enough for a blocking query to fail within 10 seconds.
const LEADER_LOST_AFTER: Duration = Duration::from_secs(8);

/// The time that a candidate needs to win and to contact its followers.
const VOTE_ALLOWANCE: Duration = Duration::from_secs(1);

/// Also the longest time for which a caller waits if the leader is already lost.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// Even a short loss of the quorum must restart the session timers.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The age can jump, for example when the leader reports that it has lost its quorum.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);
