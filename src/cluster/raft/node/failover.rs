//! A lost connection to the leader → an election, as soon as the leader's lease allows it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::{Instant, sleep};

use crate::raft::node::{Inner, RaftNode};
use crate::raft::types::Vote;

impl RaftNode {
    /// Says that the connection to a server broke. If that server led and cannot be reached again, this one asks for an
    /// election when the leader's lease is over, without waiting for the silence that starts one otherwise.
    pub fn lost_contact(&self, id: u64) {
        if self.other_leader().is_some_and(|(leader, _)| leader == id) {
            self.inner.lost_leader.notify_one();
        }
    }

    /// Looks for the leader, and asks for an election where it is gone.
    async fn replace_leader(&self) {
        let Some((leader, node)) = self.other_leader() else { return };
        let (inner, pace) = (&self.inner, self.consensus().pace);
        let (vote, heard) = (self.metrics().vote, inner.contact.heard());
        if self.ask_report((leader, node.address), pace.heartbeat()).await.is_ok() {
            return;
        }
        let lease = pace.election_max().saturating_sub(inner.contact.silence());
        sleep(lease + self.turn()).await;
        self.stand_for_election(vote, heard).await;
    }

    /// Asks for an election, unless a leader is heard or an election is under way since `vote` and `heard`. Others may have
    /// heard the leader later than this server, and refuse until its lease is over for them too.
    pub(super) async fn stand_for_election(&self, vote: Vote, heard: Duration) {
        let (inner, consensus) = (&self.inner, self.consensus());
        let pace = consensus.pace;
        let give_up = Instant::now() + pace.election_max();
        while Instant::now() < give_up && inner.contact.heard() == heard {
            // Once an election is under way, another one would only disturb it.
            if consensus.watched.borrow_watched().vote != vote
                || consensus.raft.trigger().elect(true).await.is_err()
            {
                return;
            }
            sleep(ELECT_AGAIN * pace.factor()).await;
        }
    }

    /// How long to let other servers go first. Of two candidates openraft prefers the one with the higher number.
    pub(super) fn turn(&self) -> Duration {
        let members = self.metrics().membership_config;
        let before = members.voter_ids().filter(|voter| self.inner.id < *voter).count();
        let pace = self.consensus().pace;
        // On a slow network, the two questions that an election is.
        let turn = if 1 < pace.factor() { pace.heartbeat() * 2 } else { TURN };
        turn * u32::try_from(before).unwrap_or(u32::MAX)
    }
}

/// Replaces each leader whose connection breaks.
pub(super) async fn replace_lost_leaders(inner: Weak<Inner>) {
    loop {
        let Some(lost) = inner.upgrade().map(|inner| Arc::clone(&inner.lost_leader)) else {
            return;
        };
        lost.notified().await;
        let Some(inner) = inner.upgrade() else { return };
        RaftNode { inner }.replace_leader().await;
    }
}

/// The time between two candidates, in which the first one should win.
const TURN: Duration = Duration::from_millis(15);

/// The time between two questions whether the others would vote.
const ELECT_AGAIN: Duration = Duration::from_millis(25);
