//! openraft's messages to other servers → calls of the [`RpcTransport`].

pub(in crate::raft) mod message;

use std::collections::BTreeMap;
use std::io::Read;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};

use lictor_base::model::lock::lock;
use lictor_state::cluster::{RpcCall, RpcError, RpcLane, RpcMethod, RpcTransport};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{RaftNetworkFactory, RaftNetworkV2, Snapshot};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::raft::cluster_id::ClusterId;
use crate::raft::config::Pace;
use crate::raft::log::LogStore;
use crate::raft::machine::Saved;
use crate::raft::network::message::{
    AppendMessage, Ballot, Envelope, StateMessage, decode, encode,
};
use crate::raft::node::retention::Transfers;
use crate::raft::types::{PeerNode, TypeConfig, Vote};

/// The way to the other servers.
#[derive(Clone)]
pub(in crate::raft) struct Network {
    /// The number of this server.
    pub(in crate::raft) own: u64,
    pub(in crate::raft) cluster: Arc<ClusterId>,
    transport: Arc<dyn RpcTransport>,
    pace: Pace,
    /// The log of the current run of the consensus, which has this server's latest vote.
    log: Option<LogStore>,
    /// Set by a server that refuses to vote, because this one was removed from the cluster.
    pub(in crate::raft) is_removed: Arc<watch::Sender<bool>>,
    /// Where servers are now, by their numbers. The others are where the log says.
    pub(in crate::raft) addresses: Arc<watch::Sender<BTreeMap<u64, SocketAddr>>>,
    /// The states that are being sent.
    pub(in crate::raft) transfers: Arc<Transfers>,
}

impl Network {
    pub(in crate::raft) fn new(
        own: u64,
        cluster: Arc<ClusterId>,
        transport: Arc<dyn RpcTransport>,
    ) -> Self {
        let is_removed = Arc::new(watch::Sender::new(false));
        Self {
            own,
            cluster,
            transport,
            pace: Pace::new(1),
            log: None,
            is_removed,
            addresses: Arc::default(),
            transfers: Arc::default(),
        }
    }

    /// The same for a run of the consensus at this pace.
    pub(in crate::raft) fn at(self, pace: Pace, log: LogStore) -> Self {
        Self { pace, log: Some(log), ..self }
    }

    /// Asks a server and waits for its answer, or until the server is somewhere else.
    ///
    /// # Errors
    /// [`RpcError`]. An answer that cannot be read counts as none.
    pub(in crate::raft) async fn ask<Q: Serialize, A: DeserializeOwned>(
        &self,
        (to, address): (u64, SocketAddr),
        (method, timeout): (RpcMethod, Duration),
        body: Q,
    ) -> Result<A, RpcError> {
        let is_for_leader = method.lane() == RpcLane::Requests;
        let now = |known: &BTreeMap<u64, SocketAddr>| known.get(&to).copied().unwrap_or(address);
        let mut known = self.addresses.subscribe();
        let address = now(&known.borrow_and_update());
        let envelope = Envelope { cluster: self.cluster.known(), from: self.own, to, body };
        // Only what the leader is asked for may as well go to its successor.
        let connect_timeout = if is_for_leader { timeout.min(CONNECT_MAX) } else { timeout };
        let call = RpcCall { method, body: encode(&envelope), timeout, connect_timeout };
        // The message may be large, and is encoded now.
        drop(envelope);
        let answer = tokio::select! {
            biased;
            answer = self.transport.call(address, call) => answer?,
            // What the leader works on ends with its connection; all else begins anew at the new address.
            Ok(_) = known.wait_for(|known| now(known) != address), if !is_for_leader => {
                let reason = "the server is reached elsewhere now".to_owned();
                return Err(RpcError::Unanswered { to: address, reason });
            }
        };
        decode(&answer).map_err(|fault| RpcError::Unanswered {
            to: address,
            reason: format!("its answer cannot be read: {fault}"),
        })
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerConnection;

    async fn new_client(&mut self, target: u64, node: &PeerNode) -> PeerConnection {
        let network = self.clone();
        let append = (RpcMethod::Append, APPEND_MAX.max(self.pace.election_max()));
        PeerConnection { network, target: (target, node.address), append }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &PeerNode) -> PeerConnection {
        let append = (RpcMethod::Heartbeat, self.pace.heartbeat());
        PeerConnection { append, ..self.new_client(target, node).await }
    }
}

/// The way to one server.
pub(in crate::raft) struct PeerConnection {
    network: Network,
    /// The server's number and address.
    target: (u64, SocketAddr),
    /// How entries are sent, and how long an answer may take.
    append: (RpcMethod, Duration),
}

impl RaftNetworkV2<TypeConfig> for PeerConnection {
    type SnapshotData = Saved;

    // openraft would wait for 100 ms only, which a follower's disk may need alone.
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        // openraft#2245: a replication stream of an earlier term can pair its uncommitted entries with the commit index
        // of a later term. The later vote is stored before that index exists.
        let own = self.network.log.as_ref().and_then(LogStore::vote);
        if own.is_some_and(|own| request.vote.leader_id < own.leader_id) {
            return Err(RPCError::Unreachable(Unreachable::from_string("this term has ended")));
        }
        let message = AppendMessage::encode(&request);
        self.network.ask(self.target, self.append, message).await.map_err(|fault| explain(&fault))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_vote((RpcMethod::Vote, option.hard_ttl()), request).await
    }

    // The default grants without asking, which would defeat the pre-vote.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_vote((RpcMethod::PreVote, option.hard_ttl()), request).await
    }

    // openraft would give all of the state 200 ms.
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<TypeConfig, Saved>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_state(vote, snapshot) => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let call = (RpcMethod::TransferLeadership, option.hard_ttl());
        self.network.ask(self.target, call, request).await.map_err(|fault| explain(&fault))
    }

    // A server that is back should have the log soon: its lost messages cost less than its absence.
    fn backoff(&self) -> Option<Backoff> {
        let pauses = [20, 40, 80].into_iter().chain(std::iter::repeat(100));
        Some(Backoff::new(pauses.map(Duration::from_millis)))
    }
}

impl PeerConnection {
    async fn ask_vote(
        &self,
        call: (RpcMethod, Duration),
        request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self.network.ask(self.target, call, request).await {
            Ok(Ballot::Counted(answer)) => Ok(answer),
            Ok(Ballot::Removed) => {
                self.network.is_removed.send_replace(true);
                let text = "this server was removed from the cluster";
                Err(RPCError::Unreachable(Unreachable::from_string(text)))
            }
            Err(fault) => Err(explain(&fault)),
        }
    }

    /// Sends a state part by part; only one part is encoded at a time.
    async fn send_state(
        &self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<TypeConfig, Saved>,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let Snapshot { meta, snapshot: saved } = snapshot;
        let last = meta.last_log_id.map_or(0, |last| last.index);
        lock(&self.network.transfers).insert(self.target.0, last);
        let mut state = saved.reader();
        let mut number = 0;
        loop {
            let bytes = next_part(&mut state);
            let is_last = bytes.len() < STATE_PART_BYTES;
            let (last, membership) = (meta.last_log_id, meta.last_membership.clone());
            let message = StateMessage { vote, last, membership, number, is_last, bytes };
            // After the last part the other server writes all of them to its disk, one in a second at worst.
            let written = Duration::from_secs(if is_last { number } else { 0 });
            let call = (RpcMethod::InstallSnapshot, STATE_PART_MAX + written);
            let answer: SnapshotResponse<TypeConfig> = self
                .network
                .ask(self.target, call, message)
                .await
                .map_err(|fault| explain(&fault))?;
            if is_last || vote < answer.vote {
                return Ok(answer);
            }
            number += 1;
        }
    }
}

/// Reads [`STATE_PART_BYTES`], or what is left.
fn next_part(state: &mut impl Read) -> Bytes {
    let mut bytes = Vec::with_capacity(STATE_PART_BYTES);
    if let Err(fault) = state.take(STATE_PART_BYTES as u64).read_to_end(&mut bytes) {
        unreachable!("a state is in memory and a Vec takes every write: {fault}");
    }
    Bytes::from(bytes)
}

/// What openraft should make of a failed call: whether to pause before the next one.
fn explain(fault: &RpcError) -> RPCError<TypeConfig> {
    match fault {
        RpcError::Unsent { .. } | RpcError::Refused(_) => {
            RPCError::Unreachable(Unreachable::new(fault))
        }
        RpcError::Unanswered { .. } => RPCError::Network(NetworkError::new(fault)),
    }
}

/// How long a leader waits for an answer to entries. A follower makes them durable first, and a slow disk takes long; but
/// an answer that was lost is not to stop the log for longer.
const APPEND_MAX: Duration = Duration::from_secs(2);

/// How long an order waits for a connection to the leader, before it looks whether another one leads. The connection is
/// opened all the same, so that a later try finds it.
const CONNECT_MAX: Duration = Duration::from_millis(25);

/// How long another server may take to read a part of a state.
const STATE_PART_MAX: Duration = Duration::from_secs(30);

/// How much of a state is encoded and sent at a time.
const STATE_PART_BYTES: usize = 1024 * 1024;

#[cfg(test)]
mod tests {
    use lictor_state::cluster::NullTransport;
    use openraft::storage::RaftLogStorage as _;

    use super::*;

    #[tokio::test]
    async fn entries_of_an_earlier_term_are_not_sent() {
        let mut log = LogStore::in_memory();
        log.save_vote(&Vote::new_committed(5, 1)).await.unwrap();
        let mut network =
            Network::new(1, Arc::default(), Arc::new(NullTransport)).at(Pace::new(1), log);
        let mut follower = network.new_client(2, &PeerNode::default()).await;
        for (term, is_held_back) in [(3, true), (5, false)] {
            let vote = Vote::new_committed(term, 1);
            let request = AppendEntriesRequest {
                vote,
                prev_log_id: None,
                entries: Vec::new(),
                leader_commit: None,
            };
            let error =
                follower.append_entries(request, RPCOption::new(APPEND_MAX)).await.unwrap_err();
            assert_eq!(error.to_string().contains("this term has ended"), is_held_back, "{error}");
        }
    }
}
