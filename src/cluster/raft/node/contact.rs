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
pub(super) struct Contact {
    started: Instant,
    /// Milliseconds from the start to the last message of a leader.
    heard_ms: AtomicU64,
    /// Milliseconds from the start to the last time that a quorum acknowledged this server as its leader.
    acknowledged_ms: AtomicU64,
    /// The entry up to which everything was committed when a leader was first heard.
    committed: watch::Sender<Option<u64>>,
    /// When the stored catalog is published even without a leader; `None` at a new server, which has none.
    open_deadline: Mutex<Option<Instant>>,
}

impl Contact {
    pub(super) fn new(now: Instant) -> Self {
        let committed = watch::Sender::new(None);
        let (heard_ms, acknowledged_ms) = (AtomicU64::new(0), AtomicU64::new(0));
        Self { started: now, heard_ms, acknowledged_ms, committed, open_deadline: Mutex::default() }
    }

    /// Notes a message that the leader sent, and that arrived at `at`.
    pub(super) fn hear(&self, at: Instant, vote: &Vote, committed: Option<LogId>) {
        let ms = at.saturating_duration_since(self.started).as_millis();
        self.heard_ms.fetch_max(u64::try_from(ms).unwrap_or(u64::MAX), Ordering::Relaxed);
        // Before a new leader has committed an entry of its own, it does not know how far the log was committed.
        let known = committed.filter(|id| id.leader_id.term == vote.leader_id.term);
        if let Some(known) = known
            && self.committed.borrow().is_none()
        {
            self.committed.send_replace(Some(known.index));
        }
    }

    /// Time since the last message of a leader, or since the start.
    pub(super) fn silence(&self) -> Duration {
        self.started.elapsed().saturating_sub(self.heard())
    }

    /// Records that a quorum acknowledged this server as its leader `ago` before now.
    pub(super) fn record_quorum(&self, ago: Duration) {
        let ms = self.uptime().saturating_sub(ago).as_millis();
        self.acknowledged_ms.fetch_max(u64::try_from(ms).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Time since a leader or this server's own quorum last confirmed the log, or since the start.
    pub(super) fn unconfirmed_for(&self) -> Duration {
        let acknowledged = Duration::from_millis(self.acknowledged_ms.load(Ordering::Relaxed));
        self.uptime().saturating_sub(self.heard().max(acknowledged))
    }

    /// The moment of the last message, as the time from the start to it.
    pub(super) fn heard(&self) -> Duration {
        Duration::from_millis(self.heard_ms.load(Ordering::Relaxed))
    }

    /// How long this server runs.
    pub(super) fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Forgets up to where everything was committed: the state begins anew.
    pub(super) fn forget_committed(&self) {
        self.committed.send_replace(None);
    }

    /// Publishes the catalog as soon as it contains all that the cluster had agreed on when its leader was first heard.
    /// Before that, readers could see less than they saw before a restart. Without a leader, what is stored is published
    /// after a while; a new server has nothing to publish.
    pub(super) fn open_later(&self, consensus: &Consensus, has_state: bool) {
        *lock(&self.open_deadline) = has_state.then(|| Instant::now() + OPEN_WITHOUT_LEADER);
        self.open_when_current(consensus);
    }

    /// Continues [`Contact::open_later`] in the current run of the consensus. The deadline stays, because DNS queries
    /// wait for it.
    pub(super) fn open_when_current(&self, consensus: &Consensus) {
        // Owned by the consensus, which therefore must not be kept alive by it.
        let (raft, watched) = (consensus.raft.clone(), consensus.watched.clone());
        let mut committed = self.committed.subscribe();
        let deadline = *lock(&self.open_deadline);
        consensus.spawn(async move {
            let mut ticks = tokio::time::interval(OPEN_INTERVAL);
            loop {
                ticks.tick().await;
                let committed = *committed.borrow_and_update();
                let metrics = watched.borrow_watched().clone();
                let applied = metrics.last_applied;
                let leads = metrics.state == ServerState::Leader
                    && applied.is_some_and(|id| id.leader_id.term == metrics.current_term);
                let follows =
                    committed.is_some_and(|index| applied.is_some_and(|id| index <= id.index));
                if leads || follows || deadline.is_some_and(|it| it <= Instant::now()) {
                    break;
                }
            }
            // An error says that the consensus has ended; the next run opens the machine.
            let _ = open(&raft).await;
        });
    }
}

impl Consensus {
    /// Publishes what was applied, and from now on everything that will be.
    pub(super) async fn open(
        &self,
    ) -> Result<(), openraft::errors::Fatal<crate::raft::types::TypeConfig>> {
        open(&self.raft).await
    }
}

async fn open(
    raft: &crate::raft::types::Raft,
) -> Result<(), openraft::errors::Fatal<crate::raft::types::TypeConfig>> {
    let opened = raft.with_state_machine(|machine| {
        machine.open();
        Box::pin(async {})
    });
    opened.await
}

/// How long a restarted server waits for a leader before it publishes what it has stored.
const OPEN_WITHOUT_LEADER: Duration = Duration::from_secs(3);

/// How often to look whether the catalog is up to date.
const OPEN_INTERVAL: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::LeaderId;

    #[tokio::test(start_paused = true)]
    async fn the_log_ages_from_its_last_confirmation_in_either_role() {
        let (contact, secs) = (Contact::new(Instant::now()), Duration::from_secs);
        tokio::time::advance(secs(10)).await;
        contact.hear(Instant::now(), &Vote::new_committed(2, 1), None);
        tokio::time::advance(secs(1)).await;
        // A new leader that no quorum has acknowledged yet.
        contact.record_quorum(Duration::MAX);
        assert_eq!(contact.unconfirmed_for(), secs(1));
        tokio::time::advance(secs(3_600)).await;
        contact.record_quorum(secs(1));
        // It has stepped down, and has not heard its successor.
        tokio::time::advance(secs(1)).await;
        assert_eq!((contact.unconfirmed_for(), contact.silence()), (secs(2), secs(3_602)));
    }

    #[test]
    fn a_leader_that_committed_nothing_yet_does_not_know_how_far_the_log_was() {
        let contact = Contact::new(Instant::now());
        let entry = |term, index| Some(LogId { leader_id: LeaderId { term, node_id: 1 }, index });
        let vote = Vote::new_committed(2, 1);
        contact.hear(Instant::now(), &vote, entry(1, 7));
        assert_eq!(*contact.committed.borrow(), None);
        contact.hear(Instant::now(), &vote, entry(2, 9));
        contact.hear(Instant::now(), &vote, entry(2, 11));
        assert_eq!(*contact.committed.borrow(), Some(9), "the first word counts");
    }
}
