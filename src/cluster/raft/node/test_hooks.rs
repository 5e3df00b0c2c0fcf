//! Lets the simulator's tests see and disturb what a server keeps to itself.

use std::sync::atomic::Ordering;
use std::time::Duration;

use lictor_base::model::lock::lock;
use lictor_state::cluster::Proposer as _;

use crate::raft::node::RaftNode;
use crate::raft::node::failover::election_delay;

/// The private state of a server.
pub struct RaftTestHooks<'a>(pub(super) &'a RaftNode);

impl RaftTestHooks<'_> {
    /// The index of the last entry that the log has forgotten.
    #[must_use]
    pub fn purged_index(&self) -> Option<u64> {
        self.0.metrics().purged.map(|last| last.index)
    }

    /// The index of the newest entry of the log.
    #[must_use]
    pub fn last_index(&self) -> Option<u64> {
        self.0.metrics().last_log_index
    }

    /// How long the server lets others ask for votes first.
    #[must_use]
    pub fn election_delay(&self) -> Duration {
        election_delay(&self.0.consensus(), self.0.id())
    }

    /// Whether the server answers reads without asking the others.
    #[must_use]
    pub fn holds_lease(&self) -> bool {
        self.0.inner.holds_lease()
    }

    /// Whether the server is sending its whole state to another one.
    #[must_use]
    pub fn is_sending_snapshot(&self) -> bool {
        !lock(&self.0.inner.network.transfers).is_empty()
    }

    /// Whether a change of the voters is half done, so that the old and the new ones both decide.
    #[must_use]
    pub fn is_joint_consensus(&self) -> bool {
        self.0.metrics().membership_config.get_joint_config().len() != 1
    }

    /// Waits until the server knows that the cluster has removed it.
    pub async fn wait_until_removed(&self) {
        let mut is_removed = self.0.inner.network.is_removed.subscribe();
        // The server keeps the sender alive.
        let _ = is_removed.wait_for(|is_removed| *is_removed).await;
    }

    /// Marks the current term as one whose leader is handing over.
    pub fn begin_leadership_transfer(&self) {
        self.0.inner.transfer_term.store(self.0.cluster_status().term, Ordering::Release);
    }

    /// Gives the core of the consensus something that panics there.
    pub async fn panic_in_core(&self) {
        let raft = self.0.consensus().raft.clone();
        assert!(raft.with_raft_state(|_| panic!("a bug of the core")).await.is_err());
    }

    /// Has the server believe that its disk has failed.
    pub fn fail_disk(&self, reason: &str) {
        self.0.inner.health.record_failure(reason.to_owned());
    }
}
