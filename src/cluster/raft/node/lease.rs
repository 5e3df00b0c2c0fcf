//! Derives the leader's read lease and the time of last contact from openraft's metrics.
//!
//! Querying openraft's core would serialize reads and cost two task switches each. The metrics that
//! it publishes after every step are enough for most reads.

use std::sync::atomic::Ordering;
use std::time::Duration;

use lictor_base::model::config::dns::STALE_AGE_MIN;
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
    /// Returns whether this server can serve a read under its leader lease, without contacting a
    /// quorum.
    ///
    /// It must be the leader, hold a valid lease, and have made all entries visible to readers that
    /// another server may have served. If in doubt, this returns `false` and the caller must query
    /// openraft.
    pub(super) fn holds_lease(&self) -> bool {
        self.lease_read_index().is_some()
    }

    /// Returns the entry that a follower must apply before a read, if this server holds the lease. No
    /// reader of any server has seen a later one.
    pub(super) fn lease_read_index(&self) -> Option<u64> {
        let consensus = self.consensus.load();
        let metrics = consensus.metrics_rx.borrow_watched();
        let holds_lease = self.metrics_show_valid_leader_lease(&consensus, &metrics)
            && !self.is_behind_followers(&consensus);
        let applying = consensus.applying_index.load(Ordering::Acquire);
        holds_lease.then(|| applying.max(*consensus.published_index.borrow()))
    }

    /// Returns whether a follower may already serve an entry that this leader's readers cannot see.
    /// Followers apply a committed entry even while the leader's disk is still storing it.
    fn is_behind_followers(&self, consensus: &Consensus) -> bool {
        *consensus.published_index.borrow() < self.network.announced_commit_index()
    }

    fn metrics_show_valid_leader_lease(
        &self,
        consensus: &Consensus,
        metrics: &RaftMetrics<TypeConfig>,
    ) -> bool {
        if metrics.running_state.is_err()
            || metrics.state != ServerState::Leader
            || self.lineage().is_superseded()
        {
            return false;
        }
        if !is_current_term_entry_visible(metrics, *consensus.published_index.borrow()) {
            return false;
        }
        match VoterRole::from_metrics(metrics, self.id) {
            VoterRole::SoleVoter => true,
            // The lease starts when the acknowledged request was sent, so no other leader can be
            // elected before it expires. The exception is a leadership transfer, whose target does
            // not wait for the lease.
            VoterRole::OneOfSeveral => {
                !self.is_transferring_leadership(metrics.current_term)
                    && time_since_quorum_ack(metrics) < LEADER_LEASE
            }
            // A leader that was removed from the voters has no valid lease, because it is about to
            // hand over its leadership.
            VoterRole::NonVoter => false,
        }
    }

    /// Returns the leader and lease status that is attached to every read response.
    pub(super) fn leader_contact_status(&self) -> LeaderContact {
        let consensus = self.consensus.load();
        let metrics = consensus.metrics_rx.borrow_watched();
        let last_contact = self.time_since_last_contact(&metrics);
        let is_running = self.is_running(&metrics);
        let contact_timeout = consensus.timing.election_timeout_max();
        let has_leader =
            is_running && metrics.current_leader.is_some() && last_contact < contact_timeout;
        let has_lease = is_running && self.metrics_show_valid_leader_lease(&consensus, &metrics);
        if metrics.state == ServerState::Leader {
            self.contact.record_quorum_ack(last_contact);
        }
        let last_contact =
            if has_lease { Duration::ZERO } else { self.time_without_leader(&metrics) };
        let has_lease = has_lease && !self.is_behind_followers(&consensus);
        LeaderContact { has_leader, last_contact, has_lease }
    }

    /// Returns whether readers see all entries that were committed before this server started.
    pub(super) fn has_caught_up(&self) -> bool {
        let consensus = self.consensus.load();
        let published = *consensus.published_index.borrow();
        if self.contact.first_leader_commit_index().is_some_and(|index| index <= published) {
            return true;
        }
        let metrics = consensus.metrics_rx.borrow_watched();
        metrics.state == ServerState::Leader && is_current_term_entry_visible(&metrics, published)
    }

    /// Returns whether openraft is running, the disk has not failed, shutdown has not begun, and
    /// this server is not superseded.
    pub(super) fn is_running(&self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        metrics.running_state.is_ok()
            && !self.health.has_failed()
            && !self.is_stopping()
            && !self.lineage().is_superseded()
    }

    /// Returns the time since this server last had contact with a working leader, or was one.
    ///
    /// `time_since_last_contact` jumps when the role changes, because a new leader has no quorum
    /// acknowledgement yet and a deposed leader has not heard from its successor. This value does
    /// not, since it uses the most recent contact in either role.
    fn time_without_leader(&self, metrics: &RaftMetrics<TypeConfig>) -> Duration {
        let last_contact = self.time_since_last_contact(metrics);
        if self.lineage().is_superseded() {
            return self.contact.uptime() + STALE_AGE_MIN;
        }
        if self.health.has_failed() {
            // A catalog that has not caught up since it was loaded from disk has an unknown age,
            // so it is stale from the start.
            let has_caught_up = *self.consensus.load().published_index.borrow() != 0;
            return if has_caught_up { last_contact } else { last_contact + STALE_AGE_MIN };
        }
        let age = last_contact.min(self.contact.time_since_leadership_confirmed());
        let age = age.max(self.monitor.time_since_leader_lost_quorum(metrics.current_term));
        if self.shedding.is_active() {
            // Count the disk stall as staleness: heartbeats still arrive, but the other servers
            // commit entries that this one cannot store.
            return age.max(self.health.stalls.longest_current_stall().unwrap_or_default());
        }
        age
    }

    /// Returns the time since the last contact with the leader or, on the leader, with a quorum.
    pub(super) fn time_since_last_contact(&self, metrics: &RaftMetrics<TypeConfig>) -> Duration {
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

/// Returns whether the last applied entry is from the current term and visible to readers, which
/// implies that all entries of earlier terms are visible too. Right after startup, a leader may
/// have applied entries that readers cannot see yet.
fn is_current_term_entry_visible(metrics: &RaftMetrics<TypeConfig>, published_index: u64) -> bool {
    let is_published =
        |id: LogId| id.leader_id.term == metrics.current_term && id.index <= published_index;
    metrics.last_applied.is_some_and(is_published)
}

/// Returns the time since the leader sent the last request that a quorum acknowledged.
pub(in crate::raft) fn time_since_quorum_ack(metrics: &RaftMetrics<TypeConfig>) -> Duration {
    let acked = metrics.last_quorum_acked.map(SerdeInstant::into_inner);
    acked.map_or(Duration::MAX, |acked| acked.elapsed())
}

/// Whether a server is the only voter, one of several voters, or a non-voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::raft) enum VoterRole {
    SoleVoter,
    OneOfSeveral,
    NonVoter,
}

impl VoterRole {
    /// Determines the role of server `id`. This runs on every read, so it avoids openraft's
    /// `voter_ids`, which builds a new list each time.
    pub(in crate::raft) fn from_metrics(metrics: &RaftMetrics<TypeConfig>, id: u64) -> Self {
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
        assert!(!is_current_term_entry_visible(&metrics, 9));
        for (term, published_index, expected) in [(2, 5, false), (3, 4, false), (3, 5, true)] {
            metrics.last_applied =
                Some(LogId { leader_id: LeaderId { term, node_id: 1 }, index: 5 });
            assert_eq!(
                is_current_term_entry_visible(&metrics, published_index),
                expected,
                "term {term}, published index {published_index}"
            );
        }
    }
}
