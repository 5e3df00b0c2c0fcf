//! Implements membership changes and leadership transfers, as requested by an operator or by
//! autopilot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use lictor_state::cluster::{PeerChange, ProposeError, RaftPeer, RpcError, RpcMethod};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, ServerState};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::{MissedTickBehavior, timeout};

use crate::raft::health::restart_required_error;
use crate::raft::node::RaftNode;
use crate::raft::node::leader_request::{LeaderRequest, LeaderResponse};
use crate::raft::node::monitor::request_status_report;
use crate::raft::node::shedding::choose_next_leader;
use crate::raft::types::{PeerNode, Raft, TypeConfig};

/// A request to change the cluster membership or to transfer the leadership.
#[derive(Serialize, Deserialize)]
pub(super) struct PeerChangeRequest(pub(super) PeerChange);

impl LeaderRequest for PeerChangeRequest {
    const METHOD: RpcMethod = RpcMethod::ChangePeers;
    const IS_IDEMPOTENT: bool = false;
    type Result = ();

    async fn execute(&self, node: &RaftNode) -> Result<LeaderResponse<()>, ProposeError> {
        if !node.inner.consensus.load().is_leader_and_leader_id().0 {
            return Ok(LeaderResponse::NotLeader);
        }
        match &self.0 {
            PeerChange::Add(peer) => node.add_peer(peer).await,
            PeerChange::Promote(id) => {
                node.change_membership(ChangeMembers::AddVoterIds(BTreeSet::from([*id])), true)
                    .await
            }
            PeerChange::Demote(id) => node.remove_voter(*id, true).await,
            PeerChange::Remove(id) => node.remove_peer(*id).await,
            PeerChange::Lead(id) => node.transfer_leadership(*id).await,
        }
    }
}

type MembershipChange = ChangeMembers<u64, PeerNode>;

impl RaftNode {
    /// Checks whether a server may be added to this cluster. An unreachable server passes the
    /// check.
    ///
    /// # Errors
    /// Returns a human-readable reason if the server belongs to another cluster or its Raft ID has
    /// changed.
    pub async fn check_can_join(&self, peer: &RaftPeer) -> Result<(), String> {
        match request_status_report(
            &self.inner.network,
            (peer.id, peer.address),
            JOIN_CHECK_TIMEOUT,
        )
        .await
        {
            Err(RpcError::Refused(reason)) if peer.id != self.inner.id => Err(reason),
            _ => Ok(()),
        }
    }

    /// Adds a server as a non-voter, or updates the name and address of an existing member.
    async fn add_peer(&self, peer: &RaftPeer) -> Result<LeaderResponse<()>, ProposeError> {
        let node = PeerNode { name: peer.node.clone(), address: peer.address };
        let existing = self.metrics().membership_config.get_node(&peer.id).cloned();
        let nodes = BTreeMap::from([(peer.id, node)]);
        let change = match existing {
            None => MembershipChange::AddNodes(nodes),
            Some(_) => MembershipChange::SetNodes(nodes),
        };
        self.change_membership(change, true).await
    }

    async fn remove_peer(&self, id: u64) -> Result<LeaderResponse<()>, ProposeError> {
        if self.metrics().membership_config.voter_ids().any(|voter| voter == id) {
            return self.remove_voter(id, false).await;
        }
        self.change_membership(MembershipChange::RemoveNodes(BTreeSet::from([id])), false).await
    }

    /// Removes a server from the voters. It stays in the cluster as a non-voter if
    /// `retain_as_learner` is set.
    async fn remove_voter(
        &self,
        id: u64,
        retain_as_learner: bool,
    ) -> Result<LeaderResponse<()>, ProposeError> {
        if self.metrics().membership_config.voter_ids().all(|voter| voter == id) {
            let message = "Need at least one voter in configuration: this is the only one, and no other \
                 server has its data";
            return Err(ProposeError::Peers(message.to_owned()));
        }
        self.change_membership(
            MembershipChange::RemoveVoters(BTreeSet::from([id])),
            retain_as_learner,
        )
        .await
    }

    /// Applies a membership change, after waiting for any earlier change to finish.
    async fn change_membership(
        &self,
        change: MembershipChange,
        retain_as_learner: bool,
    ) -> Result<LeaderResponse<()>, ProposeError> {
        let consensus = self.inner.consensus.load_full();
        let _guard = self.inner.membership_lock.lock().await;
        // A removed leader keeps its role briefly. Leave the membership change to its successor.
        if self.metrics().membership_config.get_node(&self.inner.id).is_none() {
            return Ok(LeaderResponse::NotLeader);
        }
        let changed = consensus.raft.change_membership(change, retain_as_learner);
        tokio::pin!(changed);
        let changed = loop {
            match timeout(self.inner.leader_timeout, &mut changed).await {
                Ok(changed) => break changed,
                Err(_elapsed) if self.has_quorum(&consensus) => {}
                Err(_elapsed) => return Err(ProposeError::Unknown),
            }
        };
        match changed {
            Ok(written) => Ok(LeaderResponse::Done { index: written.log_id.index, result: () }),
            // The caller retries. A new leader accepts the change once its first entry is committed.
            Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(_)
                | ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::UncommittedLeaderLog(_),
                ),
            )) => Ok(LeaderResponse::NotLeader),
            Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => {
                Err(ProposeError::Unknown)
            }
            Err(error) => Err(ProposeError::Peers(error.to_string())),
        }
    }

    /// Transfers the leadership if this server is the leader and the other voters form a healthy
    /// quorum. Returns whether a transfer was attempted.
    pub(super) async fn transfer_leadership_to_healthy_voter(&self, time_limit: Duration) -> bool {
        let Some(successor) = choose_next_leader(&self.collect_cluster_status()) else {
            return false;
        };
        tracing::warn!(successor, "transferring the leadership, because the disk is stalled");
        // If openraft is blocked on the disk, the leadership transfer times out. That is
        // acceptable: its heartbeats have stopped too, so the other servers hold an election.
        let _ = timeout(time_limit, self.transfer_leadership(Some(successor))).await;
        true
    }

    pub(super) async fn transfer_leadership(
        &self,
        to: Option<u64>,
    ) -> Result<LeaderResponse<()>, ProposeError> {
        let inner = &self.inner;
        let cluster = self.collect_cluster_status();
        let others = cluster.peers.iter().filter(|peer| peer.is_voter && peer.id != inner.id);
        // Prefer the voter with the longest log as the new leader.
        let last_log = |peer: &&RaftPeer| {
            let report = cluster.reports.iter().find(|report| report.id == peer.id);
            report.map(|report| report.last_log)
        };
        let target = match to {
            None => others.max_by_key(last_log),
            Some(to) => others.into_iter().find(|peer| peer.id == to),
        };
        let Some(target) = target else {
            let message = match to {
                Some(to) if to == inner.id => "this server is already the leader",
                Some(_) => "that server is not a voter, so it cannot become the leader",
                None => "there is no other voter that could become the leader",
            };
            return Err(ProposeError::Peers(format!("failed to transfer leadership: {message}")));
        };
        let consensus = inner.consensus.load_full();
        // Stop serving reads under the leader lease, because the target of the transfer may become
        // leader before the lease expires.
        inner.transfer_term.store(cluster.term, Ordering::Release);
        let triggered = consensus.raft.trigger().transfer_leader(target.id).await;
        triggered.map_err(|error| restart_required_error(&error.to_string()))?;
        let mut metrics = consensus.metrics_rx.clone();
        // If the target does not campaign in time, this server does, and may be elected again.
        let ended = metrics.wait_until(|it| match it.state {
            ServerState::Leader => cluster.term < it.current_term,
            state => state != ServerState::Candidate,
        });
        let time_limit = LEADERSHIP_TRANSFER_TIMEOUT + consensus.timing.election_timeout_min();
        match timeout(time_limit, ended).await {
            Ok(Ok(now)) if now.state != ServerState::Leader => {
                Ok(LeaderResponse::Done { index: 0, result: () })
            }
            _ => {
                let message =
                    format!("failed to transfer leadership: {} did not take over", target.node);
                Err(ProposeError::Peers(message))
            }
        }
    }
}

/// Completes membership changes that an earlier leader left in joint consensus, in which every
/// write needs two quorums.
pub(super) async fn finish_joint_consensus(raft: Raft, membership_lock: Arc<Mutex<()>>) {
    let mut ticks = tokio::time::interval(JOINT_CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let is_unfinished = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.state == ServerState::Leader
                && 1 < metrics.membership_config.get_joint_config().len()
        };
        if !is_unfinished {
            continue;
        }
        // If the lock is held, this leader's own membership change is still in progress.
        let Ok(_guard) = membership_lock.try_lock() else { continue };
        let no_change = ChangeMembers::<u64, PeerNode>::AddVoterIds(BTreeSet::new());
        match raft.change_membership(no_change, false).await {
            Ok(_) => {
                tracing::info!("completed a membership change that an earlier leader started");
            }
            Err(RaftError::<TypeConfig, _>::APIError(error)) => {
                tracing::debug!(fault = %error, "cannot complete the membership change yet");
            }
            Err(RaftError::Fatal(_)) => return,
        }
    }
}

/// The timeout for asking a server whether it can join this cluster.
const JOIN_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait for the target of a leadership transfer to take over. openraft stops leading in
/// any case, so a failed transfer ends in a regular election.
const LEADERSHIP_TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// How often to check for a membership change that was left in joint consensus.
const JOINT_CHECK_INTERVAL: Duration = Duration::from_secs(1);
