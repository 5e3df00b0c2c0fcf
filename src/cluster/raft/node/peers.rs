//! Who belongs to the cluster and who leads it, changed by an operator or by autopilot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use lictor_state::cluster::{PeerChange, ProposeError, RaftPeer, RpcError, RpcMethod};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, ServerState};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::{MissedTickBehavior, timeout};

use crate::raft::health::refusal;
use crate::raft::node::RaftNode;
use crate::raft::node::monitor::request_report;
use crate::raft::node::order::{LeaderOrder, Performed};
use crate::raft::node::shedding::successor;
use crate::raft::types::{PeerNode, Raft, TypeConfig};

/// A change of the servers.
#[derive(Serialize, Deserialize)]
pub(super) struct Change(pub(super) PeerChange);

impl LeaderOrder for Change {
    const METHOD: RpcMethod = RpcMethod::ChangePeers;
    const IS_REPEATABLE: bool = false;
    type Result = ();

    async fn perform(&self, node: &RaftNode) -> Result<Performed<()>, ProposeError> {
        if !node.inner.consensus.load().leader().0 {
            return Ok(Performed::NotLeader);
        }
        match &self.0 {
            PeerChange::Add(peer) => node.add_peer(peer).await,
            PeerChange::Promote(id) => {
                node.change_members(ChangeMembers::AddVoterIds(BTreeSet::from([*id])), true).await
            }
            PeerChange::Demote(id) => node.remove_voter(*id, true).await,
            PeerChange::Remove(id) => node.remove_peer(*id).await,
            PeerChange::Lead(id) => node.hand_over(*id).await,
        }
    }
}

type Members = ChangeMembers<u64, PeerNode>;

impl RaftNode {
    /// Asks a server that is about to be added whether it can belong to this cluster. One that cannot be reached can.
    ///
    /// # Errors
    /// Why it cannot, for people: it belongs to another cluster, or has another number now.
    pub async fn invite(&self, peer: &RaftPeer) -> Result<(), String> {
        match request_report(&self.inner.network, (peer.id, peer.address), INVITE_MAX).await {
            Err(RpcError::Refused(reason)) if peer.id != self.inner.id => Err(reason),
            _ => Ok(()),
        }
    }

    /// Adds a server that does not vote, or notes a new name or address of one that is there.
    async fn add_peer(&self, peer: &RaftPeer) -> Result<Performed<()>, ProposeError> {
        let node = PeerNode { name: peer.node.clone(), address: peer.address };
        let known = self.metrics().membership_config.get_node(&peer.id).cloned();
        let nodes = BTreeMap::from([(peer.id, node)]);
        let change = match known {
            None => Members::AddNodes(nodes),
            Some(_) => Members::SetNodes(nodes),
        };
        self.change_members(change, true).await
    }

    async fn remove_peer(&self, id: u64) -> Result<Performed<()>, ProposeError> {
        if self.metrics().membership_config.voter_ids().any(|voter| voter == id) {
            return self.remove_voter(id, false).await;
        }
        self.change_members(Members::RemoveNodes(BTreeSet::from([id])), false).await
    }

    /// Takes the vote from a server, which stays in the cluster or leaves it.
    async fn remove_voter(&self, id: u64, stays: bool) -> Result<Performed<()>, ProposeError> {
        if self.metrics().membership_config.voter_ids().all(|voter| voter == id) {
            let text = "Need at least one voter in configuration: this is the only one, and what it keeps is kept \
                        nowhere else";
            return Err(ProposeError::Peers(text.to_owned()));
        }
        self.change_members(Members::RemoveVoters(BTreeSet::from([id])), stays).await
    }

    /// Changes the servers, after the change before has ended.
    async fn change_members(
        &self,
        change: Members,
        keeps_removed: bool,
    ) -> Result<Performed<()>, ProposeError> {
        let consensus = self.inner.consensus.load_full();
        let _turn = self.inner.changing.lock().await;
        // A leader that was removed stays in office for a moment. The change is left to its successor.
        if self.metrics().membership_config.get_node(&self.inner.id).is_none() {
            return Ok(Performed::NotLeader);
        }
        let changed = consensus.raft.change_membership(change, keeps_removed);
        tokio::pin!(changed);
        let changed = loop {
            match timeout(self.inner.leader_hold, &mut changed).await {
                Ok(changed) => break changed,
                Err(_elapsed) if self.has_quorum(&consensus) => {}
                Err(_elapsed) => return Err(ProposeError::Unknown),
            }
        };
        match changed {
            Ok(written) => Ok(Performed::Done { index: written.log_id.index, result: () }),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
                Ok(Performed::NotLeader)
            }
            Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => {
                Err(ProposeError::Unknown)
            }
            Err(fault) => Err(ProposeError::Peers(fault.to_string())),
        }
    }

    /// Transfers the leadership, if this server has it and the others can do without it. Returns whether it tried.
    pub(super) async fn shed_leadership(&self, time_max: Duration) -> bool {
        let Some(successor) = successor(&self.describe()) else { return false };
        tracing::warn!(successor, "transferring the leadership, because the disk is stalled");
        // openraft may be blocked on the disk. Then its heartbeats stop, and the others hold an election.
        let _ = timeout(time_max, self.hand_over(Some(successor))).await;
        true
    }

    pub(super) async fn hand_over(&self, to: Option<u64>) -> Result<Performed<()>, ProposeError> {
        let inner = &self.inner;
        let cluster = self.describe();
        let others = cluster.peers.iter().filter(|peer| peer.is_voter && peer.id != inner.id);
        // The one that has most of the log takes over first.
        let last_log = |peer: &&RaftPeer| {
            let report = cluster.reports.iter().find(|report| report.id == peer.id);
            report.map(|report| report.last_log)
        };
        let found = match to {
            None => others.max_by_key(last_log),
            Some(to) => others.into_iter().find(|peer| peer.id == to),
        };
        let Some(found) = found else {
            let text = match to {
                Some(to) if to == inner.id => "this server leads already",
                Some(_) => "that server does not vote, so it cannot lead",
                None => "there is no other server that votes, so none that could lead",
            };
            return Err(ProposeError::Peers(format!("failed to transfer leadership: {text}")));
        };
        let consensus = inner.consensus.load_full();
        // From now on the other one may lead before this one's lease is over.
        inner.handing_over.store(cluster.term, Ordering::Release);
        let told = consensus.raft.trigger().transfer_leader(found.id).await;
        told.map_err(|fault| refusal(&fault.to_string()))?;
        let mut metrics = consensus.watched.clone();
        let handed_over =
            async { while consensus.leader().0 && metrics.changed().await.is_ok() {} };
        match timeout(HAND_OVER_MAX + consensus.pace.election_min(), handed_over).await {
            Ok(()) => Ok(Performed::Done { index: 0, result: () }),
            Err(_elapsed) => {
                let text =
                    format!("failed to transfer leadership: {} did not take over", found.node);
                Err(ProposeError::Peers(text))
            }
        }
    }
}

/// Ends a change of the servers that an earlier leader did not end: until then, two majorities have to agree on every
/// write.
pub(super) async fn finish_changes(raft: Raft, changing: Arc<Mutex<()>>) {
    let mut ticks = tokio::time::interval(FINISH_INTERVAL);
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
        // Held while this leader makes a change of its own.
        let Ok(_turn) = changing.try_lock() else { continue };
        let nothing = ChangeMembers::<u64, PeerNode>::AddVoterIds(BTreeSet::new());
        match raft.change_membership(nothing, false).await {
            Ok(_) => {
                tracing::info!("finished a change of the servers that an earlier leader began");
            }
            Err(RaftError::<TypeConfig, _>::APIError(fault)) => {
                tracing::debug!(%fault, "cannot finish a change of the servers yet");
            }
            Err(RaftError::Fatal(_)) => return,
        }
    }
}

/// How long a server may take to say whether it can belong to this cluster.
const INVITE_MAX: Duration = Duration::from_secs(2);

/// How long a successor may take. openraft lets this server lead no more in any case: later, silence starts an election.
const HAND_OVER_MAX: Duration = Duration::from_secs(2);

/// How often to look for a change that was not ended.
const FINISH_INTERVAL: Duration = Duration::from_secs(1);
