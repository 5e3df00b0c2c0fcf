//! A lost connection to the leader → an election, as soon as the leader's lease allows it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::{Instant, sleep};

use crate::raft::network::PeerNetwork;
use crate::raft::node::RaftNodeInner;
use crate::raft::node::consensus::Consensus;
use crate::raft::node::contact::ContactTracker;
use crate::raft::node::monitor::request_report;
use crate::raft::types::Vote;

/// Replaces each leader whose connection breaks.
pub(super) async fn run_failover(inner: Weak<RaftNodeInner>) {
    loop {
        let Some(lost) = inner.upgrade().map(|inner| Arc::clone(&inner.lost_leader)) else {
            return;
        };
        lost.notified().await;
        let Some(inner) = inner.upgrade() else { return };
        fail_over_if_unreachable(&inner.consensus, &inner.contact, &inner.network).await;
    }
}

/// Probes the leader, and asks for an election if it does not respond.
async fn fail_over_if_unreachable(
    consensus: &ArcSwap<Consensus>,
    contact: &ContactTracker,
    network: &PeerNetwork,
) {
    let Some((leader, node)) = consensus.load().remote_leader(network.local_id) else { return };
    let timing = consensus.load().timing;
    let (vote, last_contact) = (consensus.load().metrics().vote, contact.last_contact());
    if request_report(network, (leader, node.address), timing.heartbeat_interval()).await.is_ok() {
        return;
    }
    let lease = timing.election_timeout_max().saturating_sub(contact.time_since_contact());
    let delay = election_delay(&consensus.load(), network.local_id);
    sleep(lease + delay).await;
    campaign(&consensus.load_full(), contact, vote, last_contact).await;
}

/// Asks for an election, unless a leader is heard or an election is under way since `vote` and `heard`. Others may have
/// heard the leader later than this server, and refuse until its lease is over for them too.
pub(super) async fn campaign(
    consensus: &Consensus,
    contact: &ContactTracker,
    vote: Vote,
    last_contact: Duration,
) {
    let timing = consensus.timing;
    let deadline = Instant::now() + timing.election_timeout_max();
    while Instant::now() < deadline && contact.last_contact() == last_contact {
        // Once an election is under way, another one would only disturb it.
        if consensus.metrics_rx.borrow_watched().vote != vote
            || consensus.raft.trigger().elect(true).await.is_err()
        {
            return;
        }
        sleep(PRE_VOTE_RETRY_INTERVAL * timing.multiplier()).await;
    }
}

/// How long to let other servers go first. Of two candidates openraft prefers the one with the higher number.
pub(super) fn election_delay(consensus: &Consensus, local_id: u64) -> Duration {
    let members = consensus.metrics().membership_config;
    let rank = members.voter_ids().filter(|voter| local_id < *voter).count();
    let timing = consensus.timing;
    // On a slow network, the two questions that an election is.
    let stagger =
        if 1 < timing.multiplier() { timing.heartbeat_interval() * 2 } else { CANDIDATE_STAGGER };
    stagger * u32::try_from(rank).unwrap_or(u32::MAX)
}

/// The time between two candidates, in which the first one should win.
const CANDIDATE_STAGGER: Duration = Duration::from_millis(15);

/// The time between two questions whether the others would vote.
const PRE_VOTE_RETRY_INTERVAL: Duration = Duration::from_millis(25);
