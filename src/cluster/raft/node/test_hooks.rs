//! Lets simulator tests inspect a Raft node's internal state and inject faults.

use std::sync::atomic::Ordering;
use std::time::Duration;

use lictor_state::cluster::Proposer as _;

use crate::raft::node::RaftNode;
use crate::raft::node::failover::election_delay;

/// Test access to the internal state of a Raft node.
pub struct RaftTestHooks<'a>(pub(super) &'a RaftNode);

impl RaftTestHooks<'_> {
    /// Returns the index of the last purged log entry.
    #[must_use]
    pub fn purged_index(&self) -> Option<u64> {
        self.0.metrics().purged.map(|last| last.index)
    }

    /// Returns the index of the last log entry.
    #[must_use]
    pub fn last_index(&self) -> Option<u64> {
        self.0.metrics().last_log_index
    }

    /// Returns how long this server waits for other candidates before it campaigns.
    #[must_use]
    pub fn election_delay(&self) -> Duration {
        election_delay(&self.0.consensus(), self.0.id())
    }

    /// Returns whether this server can serve lease reads without contacting its peers.
    #[must_use]
    pub fn holds_lease(&self) -> bool {
        self.0.inner.holds_lease()
    }

    /// Returns whether this server is sending a snapshot to a peer.
    #[must_use]
    pub fn is_sending_snapshot(&self) -> bool {
        !self.0.inner.network.transfers.lock().is_empty()
    }

    /// Returns whether a membership change is in progress, so that both the old and the new voters
    /// must agree.
    #[must_use]
    pub fn is_joint_consensus(&self) -> bool {
        self.0.metrics().membership_config.get_joint_config().len() != 1
    }

    /// Waits until this server learns that it was removed from the cluster.
    pub async fn wait_until_removed(&self) {
        let mut is_removed = self.0.inner.network.is_removed.subscribe();
        // This cannot fail, because the node owns the sender.
        let _ = is_removed.wait_for(|is_removed| *is_removed).await;
    }

    /// Marks a leadership transfer as started in the current term, without performing one.
    pub fn begin_leadership_transfer(&self) {
        self.0.inner.transfer_term.store(self.0.cluster_status().term, Ordering::Release);
    }

    /// Triggers a panic in openraft's core task.
    pub async fn panic_in_core(&self) {
        let raft = self.0.consensus().raft.clone();
        assert!(raft.with_raft_state(|_| panic!("injected openraft core panic")).await.is_err());
    }

    /// Records a simulated disk failure.
    pub fn fail_disk(&self, reason: &str) {
        self.0.inner.health.record_failure_requiring_restart(reason.to_owned());
    }
}
