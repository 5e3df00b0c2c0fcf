//! Raft's last metrics → whether a read may be answered at once, and when this server last heard the leader.
//!
//! openraft answers such questions in its core, one after the other: two changes of tasks for every read. What it
//! says of itself after each of its steps is enough to answer most of them here.

use std::time::Duration;

use lictor_state::cluster::LeaderContact;
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::metrics::SerdeInstant;
use openraft::{RaftMetrics, ServerState};

use crate::raft::config::LEADER_LEASE;
use crate::raft::node::RaftNodeInner;
use crate::raft::node::consensus::Consensus;
use crate::raft::types::{LogId, TypeConfig};

impl RaftNodeInner {
    /// Whether this peer leads, has a lease, and shows all that was agreed on before it led. What it acknowledged
    /// since then is published first, so what is published is then as fresh as the lease promises. Says no where it
    /// is not sure: then the consensus itself has to be asked.
    pub(super) fn holds_lease(&self) -> bool {
        let consensus = self.consensus.load();
        self.holds_lease_with(&consensus, &consensus.metrics_rx.borrow_watched())
    }

    fn holds_lease_with(&self, consensus: &Consensus, metrics: &RaftMetrics<TypeConfig>) -> bool {
        if metrics.running_state.is_err() || metrics.state != ServerState::Leader {
            return false;
        }
        if !has_published_current_term(metrics, *consensus.published_index.borrow()) {
            return false;
        }
        match VoterRole::from_metrics(metrics, self.id) {
            VoterRole::SoleVoter => true,
            // The moment is that of sending what a quorum answered to, so nobody else was elected since, unless this
            // server hands over the leadership: its successor need not wait for the end of the lease.
            VoterRole::OneOfSeveral => {
                !self.is_transferring_leadership(metrics.current_term)
                    && time_since_quorum_ack(metrics) < LEADER_LEASE
            }
            // A removed leader hands over by itself.
            VoterRole::NonVoter => false,
        }
    }

    /// Whether there is a leader, and whether this server may answer for it: part of every answer to a read.
    pub(super) fn leader_contact(&self) -> LeaderContact {
        let consensus = self.consensus.load();
        let metrics = consensus.metrics_rx.borrow_watched();
        let last_contact = self.last_contact(&metrics);
        let is_running = self.is_running(&metrics);
        let contact_timeout = consensus.timing.election_timeout_max();
        let has_leader =
            is_running && metrics.current_leader.is_some() && last_contact < contact_timeout;
        let has_lease = is_running && self.holds_lease_with(&consensus, &metrics);
        if metrics.state == ServerState::Leader {
            self.contact.record_quorum(last_contact);
        }
        let last_contact = if has_lease { Duration::ZERO } else { self.catalog_age(&metrics) };
        LeaderContact { has_leader, last_contact, has_lease }
    }

    /// Whether the consensus and the disk work.
    pub(super) fn is_running(&self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        metrics.running_state.is_ok() && !self.health.has_failed() && !self.is_stopping()
    }

    /// How long ago the catalog was last known to be current. Unlike [`RaftNodeInner::last_contact`], it does not jump when this
    /// server changes its role: a new leader has no acknowledgement yet, and a deposed one has heard no other leader.
    fn catalog_age(&self, metrics: &RaftMetrics<TypeConfig>) -> Duration {
        let last_contact = self.last_contact(metrics);
        if self.health.has_failed() {
            return last_contact;
        }
        let age = last_contact.min(self.contact.time_since_confirmation());
        if self.shedding.is_active() {
            // Heartbeats still arrive, but the other servers commit entries that this one cannot store.
            return age.max(self.health.stalls.longest_stall().unwrap_or_default());
        }
        age
    }

    /// Time since the leader was heard; on the leader, since a quorum of the others was.
    pub(super) fn last_contact(&self, metrics: &RaftMetrics<TypeConfig>) -> Duration {
        if let Some(since) = self.health.time_since_failure() {
            return since;
        }
        match (metrics.state, VoterRole::from_metrics(metrics, self.id)) {
            (ServerState::Leader, VoterRole::SoleVoter) => Duration::ZERO,
            (ServerState::Leader, _) => time_since_quorum_ack(metrics),
            _ => self.contact.time_since_contact(),
        }
    }
}

/// Whether a leader that publishes everything up to `shown` shows all that was agreed on before it led. One that has just
/// started may have applied more than it publishes yet.
fn has_published_current_term(metrics: &RaftMetrics<TypeConfig>, published_index: u64) -> bool {
    let is_published =
        |id: LogId| id.leader_id.term == metrics.current_term && id.index <= published_index;
    metrics.last_applied.is_some_and(is_published)
}

/// Time since a leader sent what a quorum answered.
fn time_since_quorum_ack(metrics: &RaftMetrics<TypeConfig>) -> Duration {
    let acked = metrics.last_quorum_acked.map(SerdeInstant::into_inner);
    acked.map_or(Duration::MAX, |acked| acked.elapsed())
}

/// Who votes, seen from one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VoterRole {
    /// Nobody else.
    SoleVoter,
    /// This server and others.
    OneOfSeveral,
    /// Only others, or nobody.
    NonVoter,
}

impl VoterRole {
    /// Asked for every read: openraft's own list of voters is made anew each time.
    pub(super) fn from_metrics(metrics: &RaftMetrics<TypeConfig>, id: u64) -> Self {
        let voters = || metrics.membership_config.get_joint_config().iter().flatten();
        match (voters().any(|voter| *voter == id), voters().all(|voter| *voter == id)) {
            (true, true) => Self::SoleVoter,
            (true, false) => Self::OneOfSeveral,
            (false, _) => Self::NonVoter,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::LeaderId;

    #[test]
    fn lease_requires_published_entry_of_current_term() {
        let mut metrics = RaftMetrics::new_initial(1);
        metrics.current_term = 3;
        assert!(!has_published_current_term(&metrics, 9));
        for (term, published_index, expected) in [(2, 5, false), (3, 4, false), (3, 5, true)] {
            metrics.last_applied =
                Some(LogId { leader_id: LeaderId { term, node_id: 1 }, index: 5 });
            assert_eq!(
                has_published_current_term(&metrics, published_index),
                expected,
                "term {term}, {published_index} is shown"
            );
        }
    }
}
