//! Starts an election as soon as the leader's lease has expired, if the connection to the leader is
//! lost or no leader makes contact after a restart.

use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::{Instant, sleep};

use crate::raft::network::PeerNetwork;
use crate::raft::node::consensus::Consensus;
use crate::raft::node::contact::ContactTracker;
use crate::raft::node::monitor::request_status_report;
use crate::raft::node::peers::finish_joint_consensus;
use crate::raft::node::{RaftNode, RaftNodeInner};
use crate::raft::types::Vote;

impl RaftNode {
    /// Enables elections in a new openraft instance, and spawns the task that completes interrupted
    /// membership changes.
    pub(super) fn enable_elections(&self) {
        let consensus = self.consensus();
        consensus.raft.runtime_config().elect(true);
        let membership_lock = Arc::clone(&self.inner.membership_lock);
        consensus.spawn(finish_joint_consensus(consensus.raft.clone(), membership_lock));
        if 1 < consensus.initial_voters.len() {
            consensus.spawn(campaign_after_restart(Arc::clone(&self.inner)));
        }
    }
}

/// Starts an election unless a leader makes contact within one lease.
///
/// A restarted server assumes that it has just confirmed its leader's lease. openraft would wait
/// for an election timeout on top of that lease, which delays the restart of a whole cluster.
async fn campaign_after_restart(inner: Arc<RaftNodeInner>) {
    let consensus = inner.consensus.load_full();
    let Some(vote) = consensus.log.vote() else { return };
    let last_contact = inner.contact.uptime_at_last_contact();
    sleep(consensus.timing.election_timeout_max()).await;
    sleep(election_delay(&consensus, inner.id)).await;
    campaign(&consensus, &inner.contact, vote, last_contact).await;
}

/// Attempts a failover each time the connection to the leader is lost.
pub(super) async fn fail_over_on_leader_disconnect(inner: Weak<RaftNodeInner>) {
    loop {
        let Some(lost) = inner.upgrade().map(|inner| Arc::clone(&inner.lost_leader)) else {
            return;
        };
        lost.notified().await;
        let Some(inner) = inner.upgrade() else { return };
        campaign_if_leader_unreachable(&inner.consensus, &inner.contact, &inner.network).await;
    }
}

/// Probes the leader, and starts an election if it does not respond.
async fn campaign_if_leader_unreachable(
    consensus: &ArcSwap<Consensus>,
    contact: &ContactTracker,
    network: &PeerNetwork,
) {
    let Some((leader, node)) = consensus.load().remote_leader(network.local_id) else { return };
    let timing = consensus.load().timing;
    let vote = consensus.load().metrics().vote;
    let last_contact = contact.uptime_at_last_contact();
    if request_status_report(network, (leader, node.address), timing.heartbeat_interval())
        .await
        .is_ok()
    {
        return;
    }
    let lease = timing.election_timeout_max().saturating_sub(contact.time_since_contact());
    let delay = election_delay(&consensus.load(), network.local_id);
    sleep(lease + delay).await;
    campaign(&consensus.load_full(), contact, vote, last_contact).await;
}

/// Repeatedly triggers an election until a leader makes contact, the vote changes or the election
/// timeout passes.
///
/// Retries are needed because other servers may have heard from the leader more recently, and
/// refuse to vote until its lease has expired for them too.
async fn campaign(
    consensus: &Consensus,
    contact: &ContactTracker,
    vote: Vote,
    last_contact: Duration,
) {
    let timing = consensus.timing;
    let deadline = Instant::now() + timing.election_timeout_max();
    while Instant::now() < deadline && contact.uptime_at_last_contact() == last_contact {
        // If this server's stored vote has changed, an election is already under way, and starting
        // another would disrupt it.
        if consensus.metrics_rx.borrow_watched().vote != vote
            || consensus.raft.trigger().elect(true).await.is_err()
        {
            return;
        }
        sleep(PRE_VOTE_RETRY_INTERVAL * timing.multiplier()).await;
    }
}

/// Returns how long this server waits before it starts an election, so that voters do not all start
/// at once. Voters with higher Raft IDs start first, because openraft prefers them in a tie.
pub(super) fn election_delay(consensus: &Consensus, local_id: u64) -> Duration {
    let members = consensus.metrics().membership_config;
    let rank = members.voter_ids().filter(|voter| local_id < *voter).count();
    let timing = consensus.timing;
    // On a slow network, allow for the two round trips of an election (pre-vote and vote).
    let stagger =
        if 1 < timing.multiplier() { timing.heartbeat_interval() * 2 } else { CANDIDATE_STAGGER };
    stagger * u32::try_from(rank).unwrap_or(u32::MAX)
}

/// The delay between the elections that successive voters start after losing the leader. It should
/// be long enough for the earlier candidate to win.
const CANDIDATE_STAGGER: Duration = Duration::from_millis(15);

const PRE_VOTE_RETRY_INTERVAL: Duration = Duration::from_millis(25);
