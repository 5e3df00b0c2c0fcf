//! Lets the simulator's tests see and disturb what a server keeps to itself.

use std::sync::atomic::Ordering;
use std::time::Duration;

use lictor_base::model::lock::lock;
use lictor_state::cluster::Proposer as _;

use crate::raft::node::RaftNode;
use crate::raft::node::failover::election_delay;

/// The private state of a server.
pub struct NodeInside<'a>(pub(super) &'a RaftNode);

impl NodeInside<'_> {
    /// The index of the last entry that the log has forgotten.
    #[must_use]
    pub fn purged(&self) -> Option<u64> {
        self.0.metrics().purged.map(|last| last.index)
    }

    /// The index of the newest entry of the log.
    #[must_use]
    pub fn last_index(&self) -> Option<u64> {
        self.0.metrics().last_log_index
    }

    /// How long the server lets others ask for votes first.
    #[must_use]
    pub fn turn(&self) -> Duration {
        election_delay(&self.0.consensus(), self.0.id())
    }

    /// Whether the server answers reads without asking the others.
    #[must_use]
    pub fn holds_lease(&self) -> bool {
        self.0.inner.holds_lease()
    }

    /// Whether the server is sending its whole state to another one.
    #[must_use]
    pub fn is_transferring(&self) -> bool {
        !lock(&self.0.inner.network.transfers).is_empty()
    }

    /// Whether a change of the voters is half done, so that the old and the new ones both decide.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        self.0.metrics().membership_config.get_joint_config().len() != 1
    }

    /// Waits until the server knows that the cluster has removed it.
    pub async fn removed(&self) {
        let mut is_removed = self.0.inner.network.is_removed.subscribe();
        // The server keeps the sender alive.
        let _ = is_removed.wait_for(|is_removed| *is_removed).await;
    }

    /// Marks the current term as one whose leader is handing over.
    pub fn begin_handover(&self) {
        self.0.inner.handing_over.store(self.0.cluster_status().term, Ordering::Release);
    }

    /// Gives the core of the consensus something that panics there.
    pub async fn panic_in_core(&self) {
        let raft = self.0.consensus().raft.clone();
        assert!(raft.with_raft_state(|_| panic!("a bug of the core")).await.is_err());
    }

    /// Has the server believe that its disk has failed.
    pub fn fail_disk(&self, reason: &str) {
        self.0.inner.health.fail(reason.to_owned());
    }
}
