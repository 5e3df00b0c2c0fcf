//! Messages of the leader → when this server last heard it, and whether the published View is up to date.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lictor_base::model::lock::lock;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::raft::node::consensus::Consensus;
use crate::raft::types::{LogId, Vote};

/// When this server last heard its leader.
///
/// openraft names as the leader whom the last committed vote was for, even if nobody has heard that server for a day.
pub(super) struct ContactTracker {
    started: Instant,
    /// Milliseconds from the start to the last message of a leader.
    last_contact_ms: AtomicU64,
    /// Milliseconds from the start to the last time that a quorum acknowledged this server as its leader.
    acknowledged_ms: AtomicU64,
    /// The entry up to which everything was committed when a leader was first heard.
    committed: watch::Sender<Option<u64>>,
    /// When the stored catalog is published even without a leader; `None` at a new server, which has none.
    publish_deadline: Mutex<Option<Instant>>,
}

impl ContactTracker {
    pub(super) fn new(now: Instant) -> Self {
        let committed = watch::Sender::new(None);
        let (last_contact_ms, acknowledged_ms) = (AtomicU64::new(0), AtomicU64::new(0));
        Self {
            started: now,
            last_contact_ms,
            acknowledged_ms,
            committed,
            publish_deadline: Mutex::default(),
        }
    }

    /// Notes a message that the leader sent, and that arrived at `at`.
    pub(super) fn record_contact(&self, at: Instant, vote: &Vote, committed: Option<LogId>) {
        let ms = at.saturating_duration_since(self.started).as_millis();
        self.last_contact_ms.fetch_max(u64::try_from(ms).unwrap_or(u64::MAX), Ordering::Relaxed);
        // Before a new leader has committed an entry of its own, it does not know how far the log was committed.
        let current_term_commit = committed.filter(|id| id.leader_id.term == vote.leader_id.term);
        if let Some(current_term_commit) = current_term_commit
            && self.committed.borrow().is_none()
        {
            self.committed.send_replace(Some(current_term_commit.index));
        }
    }

    /// Time since the last message of a leader, or since the start.
    pub(super) fn time_since_contact(&self) -> Duration {
        self.started.elapsed().saturating_sub(self.last_contact())
    }

    /// Records that a quorum acknowledged this server as its leader `ago` before now.
    pub(super) fn record_quorum(&self, ago: Duration) {
        let ms = self.uptime().saturating_sub(ago).as_millis();
        self.acknowledged_ms.fetch_max(u64::try_from(ms).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Time since a leader or this server's own quorum last confirmed the log, or since the start.
    pub(super) fn time_since_confirmation(&self) -> Duration {
        let acknowledged = Duration::from_millis(self.acknowledged_ms.load(Ordering::Relaxed));
        self.uptime().saturating_sub(self.last_contact().max(acknowledged))
    }

    /// The moment of the last message, as the time from the start to it.
    pub(super) fn last_contact(&self) -> Duration {
        Duration::from_millis(self.last_contact_ms.load(Ordering::Relaxed))
    }

    /// How long this server runs.
    pub(super) fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Forgets up to where everything was committed: the state begins anew.
    pub(super) fn reset_committed(&self) {
        self.committed.send_replace(None);
    }

    /// Publishes the catalog as soon as it contains all that the cluster had agreed on when its leader was first heard.
    /// Before that, readers could see less than they saw before a restart. Without a leader, what is stored is published
    /// after a while; a new server has nothing to publish.
    pub(super) fn schedule_publishing(&self, consensus: &Consensus, has_state: bool) {
        *lock(&self.publish_deadline) =
            has_state.then(|| Instant::now() + LEADERLESS_PUBLISH_DELAY);
        self.publish_when_current(consensus);
    }

    /// Continues [`ContactTracker::schedule_publishing`] in the current run of the consensus. The deadline stays, because DNS queries
    /// wait for it.
    pub(super) fn publish_when_current(&self, consensus: &Consensus) {
        // Owned by the consensus, which therefore must not be kept alive by it.
        let (raft, metrics_rx) = (consensus.raft.clone(), consensus.metrics_rx.clone());
        let mut committed = self.committed.subscribe();
        let deadline = *lock(&self.publish_deadline);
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
            // An error says that the consensus has ended; the next run opens the machine.
            let _ = start_publishing(&raft).await;
        });
    }
}

impl Consensus {
    /// Publishes what was applied, and from now on everything that will be.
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

/// How long a restarted server waits for a leader before it publishes what it has stored.
const LEADERLESS_PUBLISH_DELAY: Duration = Duration::from_secs(3);

/// How often to look whether the catalog is up to date.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::LeaderId;

    #[tokio::test(start_paused = true)]
    async fn log_age_counts_from_last_confirmation() {
        let (contact, secs) = (ContactTracker::new(Instant::now()), Duration::from_secs);
        tokio::time::advance(secs(10)).await;
        contact.record_contact(Instant::now(), &Vote::new_committed(2, 1), None);
        tokio::time::advance(secs(1)).await;
        // A new leader that no quorum has acknowledged yet.
        contact.record_quorum(Duration::MAX);
        assert_eq!(contact.time_since_confirmation(), secs(1));
        tokio::time::advance(secs(3_600)).await;
        contact.record_quorum(secs(1));
        // It has stepped down, and has not heard its successor.
        tokio::time::advance(secs(1)).await;
        assert_eq!(
            (contact.time_since_confirmation(), contact.time_since_contact()),
            (secs(2), secs(3_602))
        );
    }

    #[test]
    fn commit_index_of_earlier_term_is_ignored() {
        let contact = ContactTracker::new(Instant::now());
        let entry = |term, index| Some(LogId { leader_id: LeaderId { term, node_id: 1 }, index });
        let vote = Vote::new_committed(2, 1);
        contact.record_contact(Instant::now(), &vote, entry(1, 7));
        assert_eq!(*contact.committed.borrow(), None);
        contact.record_contact(Instant::now(), &vote, entry(2, 9));
        contact.record_contact(Instant::now(), &vote, entry(2, 11));
        assert_eq!(*contact.committed.borrow(), Some(9), "the first word counts");
    }
}
