//! A lost connection to the leader → an election, as soon as the leader's lease allows it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::{Instant, sleep};

use crate::raft::network::Network;
use crate::raft::node::Inner;
use crate::raft::node::consensus::Consensus;
use crate::raft::node::contact::Contact;
use crate::raft::node::monitor::request_report;
use crate::raft::types::Vote;

/// Replaces each leader whose connection breaks.
pub(super) async fn replace_lost_leaders(inner: Weak<Inner>) {
    loop {
        let Some(lost) = inner.upgrade().map(|inner| Arc::clone(&inner.lost_leader)) else {
            return;
        };
        lost.notified().await;
        let Some(inner) = inner.upgrade() else { return };
        replace_leader(&inner.consensus, &inner.contact, &inner.network).await;
    }
}

/// Probes the leader, and asks for an election if it does not respond.
async fn replace_leader(consensus: &ArcSwap<Consensus>, contact: &Contact, network: &Network) {
    let Some((leader, node)) = consensus.load().other_leader(network.own) else { return };
    let pace = consensus.load().pace;
    let (vote, heard) = (consensus.load().metrics().vote, contact.heard());
    if request_report(network, (leader, node.address), pace.heartbeat()).await.is_ok() {
        return;
    }
    let lease = pace.election_max().saturating_sub(contact.silence());
    let delay = election_delay(&consensus.load(), network.own);
    sleep(lease + delay).await;
    stand_for_election(&consensus.load_full(), contact, vote, heard).await;
}

/// Asks for an election, unless a leader is heard or an election is under way since `vote` and `heard`. Others may have
/// heard the leader later than this server, and refuse until its lease is over for them too.
pub(super) async fn stand_for_election(
    consensus: &Consensus,
    contact: &Contact,
    vote: Vote,
    heard: Duration,
) {
    let pace = consensus.pace;
    let give_up = Instant::now() + pace.election_max();
    while Instant::now() < give_up && contact.heard() == heard {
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
pub(super) fn election_delay(consensus: &Consensus, own: u64) -> Duration {
    let members = consensus.metrics().membership_config;
    let before = members.voter_ids().filter(|voter| own < *voter).count();
    let pace = consensus.pace;
    // On a slow network, the two questions that an election is.
    let turn = if 1 < pace.factor() { pace.heartbeat() * 2 } else { TURN };
    turn * u32::try_from(before).unwrap_or(u32::MAX)
}

/// The time between two candidates, in which the first one should win.
const TURN: Duration = Duration::from_millis(15);

/// The time between two questions whether the others would vote.
const ELECT_AGAIN: Duration = Duration::from_millis(25);
