//! Tracks contact with the leader. After a restart, hides the catalog from readers until it has
//! caught up with the leader.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::raft::node::age::AnnouncedCommits;
use crate::raft::node::consensus::Consensus;
use crate::raft::types::{LogId, Vote};

/// Tracks when this server last heard from its leader.
///
/// openraft's `current_leader` is not enough: it names the server of the last committed vote, even
/// if that server has been unreachable for a day.
pub(super) struct ContactTracker {
    started: Instant,
    /// The time of the last message from a leader, in milliseconds since `started`.
    last_contact_ms: AtomicU64,
    /// The time at which a quorum last acknowledged this server as leader, in milliseconds since
    /// `started`.
    acknowledged_ms: AtomicU64,
    /// The leader's commit index when it first contacted this server. The catalog becomes visible
    /// to readers once it has caught up to this index.
    committed: watch::Sender<Option<u64>>,
    announced: Mutex<AnnouncedCommits>,
    /// The time at which the catalog loaded from disk becomes visible to readers even without a
    /// leader. `None` on a new server, which has no stored catalog.
    publish_deadline: Mutex<Option<Instant>>,
}

impl ContactTracker {
    pub(super) fn new(now: Instant) -> Self {
        let committed = watch::Sender::new(None);
        let last_contact_ms = AtomicU64::new(0);
        let acknowledged_ms = AtomicU64::new(0);
        Self {
            started: now,
            last_contact_ms,
            acknowledged_ms,
            committed,
            announced: Mutex::default(),
            publish_deadline: Mutex::default(),
        }
    }

    /// Records a message from the leader that arrived at `at`.
    pub(super) fn record_leader_contact(&self, at: Instant, vote: &Vote, committed: Option<LogId>) {
        let uptime = at.saturating_duration_since(self.started);
        let ms = uptime.as_millis();
        self.last_contact_ms.fetch_max(u64::try_from(ms).unwrap_or(u64::MAX), Ordering::Relaxed);
        // Ignore a commit index from an earlier term: a new leader does not know the true commit
        // index until it has committed an entry of its own term.
        let Some(commit) = committed.filter(|id| id.leader_id.term == vote.leader_id.term) else {
            return;
        };
        self.announced.lock().record(commit, uptime);
        if self.committed.borrow().is_none() {
            self.committed.send_replace(Some(commit.index));
        }
    }

    /// Returns for how long the catalog at the index `published` has lacked committed entries.
    pub(super) fn time_behind_leader(&self, published: u64) -> Duration {
        let Some(since) = self.announced.lock().outdated_since(published) else {
            return Duration::ZERO;
        };
        // A former leader was current for as long as it had a quorum.
        let acknowledged = Duration::from_millis(self.acknowledged_ms.load(Ordering::Relaxed));
        self.uptime().saturating_sub(since.max(acknowledged))
    }

    /// Returns the time since the last message from a leader, or since startup if there was none.
    pub(super) fn time_since_contact(&self) -> Duration {
        self.started.elapsed().saturating_sub(self.uptime_at_last_contact())
    }

    /// Records that a quorum acknowledged this server as leader at the time `now - ago`.
    pub(super) fn record_quorum_ack(&self, ago: Duration) {
        let ms = self.uptime().saturating_sub(ago).as_millis();
        self.acknowledged_ms.fetch_max(u64::try_from(ms).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Returns the time since the last leader contact or quorum acknowledgement, or since startup
    /// if there was neither.
    pub(super) fn time_since_leadership_confirmed(&self) -> Duration {
        let acknowledged = Duration::from_millis(self.acknowledged_ms.load(Ordering::Relaxed));
        self.uptime().saturating_sub(self.uptime_at_last_contact().max(acknowledged))
    }

    /// Returns the time of the last message from a leader, relative to startup.
    pub(super) fn uptime_at_last_contact(&self) -> Duration {
        Duration::from_millis(self.last_contact_ms.load(Ordering::Relaxed))
    }

    pub(super) fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns the leader's commit index when it first contacted this server.
    pub(super) fn first_leader_commit_index(&self) -> Option<u64> {
        *self.committed.borrow()
    }

    /// Forgets the leader's commit index, so that a catalog reloaded from disk must catch up with
    /// the leader again before readers see it.
    pub(super) fn reset_leader_commit_index(&self) {
        self.committed.send_replace(None);
    }

    /// Schedules the catalog to be published once it has caught up to the leader's commit index at
    /// first contact.
    ///
    /// Publishing earlier could show readers older data than before a restart. If no leader
    /// appears, a server with stored state publishes it after `LEADERLESS_PUBLISH_DELAY`.
    pub(super) fn schedule_catalog_publication(&self, consensus: &Consensus, has_state: bool) {
        *self.publish_deadline.lock() =
            has_state.then(|| Instant::now() + LEADERLESS_PUBLISH_DELAY);
        self.publish_catalog_when_caught_up(consensus);
    }

    /// Spawns a task that makes the catalog visible to readers once it has caught up with the
    /// leader, or at `publish_deadline`. A restart of openraft does not extend that deadline,
    /// because DNS queries are waiting for the catalog.
    pub(super) fn publish_catalog_when_caught_up(&self, consensus: &Consensus) {
        // `consensus` owns the task, so the task must not hold a reference to it.
        let raft = consensus.raft.clone();
        let metrics_rx = consensus.metrics_rx.clone();
        let mut committed = self.committed.subscribe();
        let deadline = *self.publish_deadline.lock();
        consensus.spawn(async move {
            let mut ticks = tokio::time::interval(CATCH_UP_POLL_INTERVAL);
            loop {
                ticks.tick().await;
                let committed = *committed.borrow_and_update();
                let metrics = metrics_rx.borrow_watched().clone();
                let applied = metrics.last_applied;
                let is_current_leader = metrics.state == ServerState::Leader
                    && applied.is_some_and(|id| id.leader_id.term == metrics.current_term);
                let is_caught_up =
                    committed.is_some_and(|index| applied.is_some_and(|id| index <= id.index));
                if is_current_leader
                    || is_caught_up
                    || deadline.is_some_and(|it| it <= Instant::now())
                {
                    break;
                }
            }
            // An error means that openraft has stopped. The task that restarts it then makes the
            // catalog visible to readers.
            let _ = start_publishing(&raft).await;
        });
    }
}

impl Consensus {
    /// Makes the current catalog, and every later change to it, visible to readers.
    pub(super) async fn start_publishing(
        &self,
    ) -> Result<(), openraft::errors::Fatal<crate::raft::types::TypeConfig>> {
        start_publishing(&self.raft).await
    }
}

async fn start_publishing(
    raft: &crate::raft::types::Raft,
) -> Result<(), openraft::errors::Fatal<crate::raft::types::TypeConfig>> {
    let started = raft.with_state_machine(|machine| {
        machine.start_publishing();
        Box::pin(async {})
    });
    started.await
}

/// How long a restarted server waits for a leader before it serves reads from the catalog that it
/// loaded from disk.
const LEADERLESS_PUBLISH_DELAY: Duration = Duration::from_secs(3);

/// How often to check whether the catalog has caught up with the leader.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::LeaderId;

    #[tokio::test(start_paused = true)]
    async fn log_age_counts_from_last_confirmation() {
        let contact = ContactTracker::new(Instant::now());
        let secs = Duration::from_secs;
        tokio::time::advance(secs(10)).await;
        contact.record_leader_contact(Instant::now(), &Vote::new_committed(2, 1), None);
        tokio::time::advance(secs(1)).await;
        // Simulate a new leader that no quorum has acknowledged yet.
        contact.record_quorum_ack(Duration::MAX);
        assert_eq!(contact.time_since_leadership_confirmed(), secs(1));
        tokio::time::advance(secs(3_600)).await;
        contact.record_quorum_ack(secs(1));
        // The server has stepped down, and has had no contact with the new leader.
        tokio::time::advance(secs(1)).await;
        assert_eq!(
            (contact.time_since_leadership_confirmed(), contact.time_since_contact()),
            (secs(2), secs(3_602))
        );
    }

    #[test]
    fn commit_index_of_earlier_term_is_ignored() {
        let contact = ContactTracker::new(Instant::now());
        let entry = |term, index| Some(LogId { leader_id: LeaderId { term, node_id: 1 }, index });
        let vote = Vote::new_committed(2, 1);
        contact.record_leader_contact(Instant::now(), &vote, entry(1, 7));
        assert_eq!(*contact.committed.borrow(), None);
        contact.record_leader_contact(Instant::now(), &vote, entry(2, 9));
        contact.record_leader_contact(Instant::now(), &vote, entry(2, 11));
        assert_eq!(*contact.committed.borrow(), Some(9), "the first commit index is kept");
    }
}
