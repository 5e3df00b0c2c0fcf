//! Sends openraft's messages to other servers over an [`RpcTransport`].

mod coalesce;
pub(in crate::raft) mod message;
mod quorum_loss;

use std::collections::BTreeMap;
use std::io::Read;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, Stream};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, stream_append_sequential};

use lictor_state::catalog::Catalog;
use lictor_state::cluster::{RpcCall, RpcError, RpcLane, RpcMethod, RpcTransport};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{RaftNetworkFactory, RaftNetworkV2, Snapshot};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::raft::cluster_id::ClusterIdStore;
use crate::raft::config::RaftTiming;
use crate::raft::log::LogStore;
use crate::raft::network::coalesce::CommitCoalescer;
use crate::raft::network::message::{
    AppendMessage, AppendReply, RaftEnvelope, SnapshotChunk, VoteMessage, VoteReply, decode, encode,
};
use crate::raft::network::quorum_loss::{DeferredMetrics, HeartbeatPauses};
use crate::raft::node::monitor::request_status_report;
use crate::raft::node::retention::SnapshotTransfers;
use crate::raft::state_machine::CatalogSnapshot;
use crate::raft::types::{LogId, PeerNode, TypeConfig, Vote};

type PeerResult<T> = Result<T, RPCError<TypeConfig>>;

/// The RPC client for calls to other servers.
#[derive(Clone)]
pub(in crate::raft) struct PeerNetwork {
    /// This server's Raft ID.
    pub(in crate::raft) local_id: u64,
    pub(in crate::raft) cluster: Arc<ClusterIdStore>,
    transport: Arc<dyn RpcTransport>,
    timing: RaftTiming,
    pub(in crate::raft) metrics: DeferredMetrics,
    /// Set when a peer rejects a vote request because this server was removed from the cluster.
    pub(in crate::raft) is_removed: Arc<watch::Sender<bool>>,
    /// The current server addresses by Raft ID. They override the addresses in the Raft membership.
    pub(in crate::raft) addresses: Arc<watch::Sender<BTreeMap<u64, SocketAddr>>>,
    /// The snapshots that are being sent to other servers.
    pub(in crate::raft) transfers: Arc<SnapshotTransfers>,
    pub(in crate::raft) coalescer: CommitCoalescer,
    announced_commit_index: Arc<AtomicU64>,
    /// This server's log. Only the client of an openraft instance has it.
    log: Option<LogStore>,
}

impl PeerNetwork {
    pub(in crate::raft) fn new(
        local_id: u64,
        cluster: Arc<ClusterIdStore>,
        transport: Arc<dyn RpcTransport>,
    ) -> Self {
        let is_removed = Arc::new(watch::Sender::new(false));
        Self {
            local_id,
            cluster,
            transport,
            timing: RaftTiming::new(1),
            metrics: Arc::default(),
            is_removed,
            addresses: Arc::default(),
            transfers: Arc::default(),
            coalescer: CommitCoalescer::default(),
            announced_commit_index: Arc::default(),
            log: None,
        }
    }

    /// Returns this RPC client for a new openraft instance.
    pub(in crate::raft) fn for_new_instance(self, timing: RaftTiming, log: LogStore) -> Self {
        Self { timing, metrics: Arc::default(), log: Some(log), ..self }
    }

    /// Returns an RPC client whose calls carry no cluster ID, so that any cluster accepts them.
    pub(in crate::raft) fn for_other_cluster(&self) -> Self {
        Self::new(self.local_id, Arc::default(), Arc::clone(&self.transport))
    }

    /// Refuses every call from or to a superseded server, except for status reports.
    pub(in crate::raft) fn ensure_permitted(&self, method: RpcMethod) -> Result<(), RpcError> {
        if method != RpcMethod::Progress && self.cluster.lineage.is_superseded() {
            return Err(RpcError::Refused(SUPERSEDED_REASON.to_owned()));
        }
        Ok(())
    }

    /// Returns the highest commit index that this server has sent to a follower. openraft's metrics
    /// can lag behind it while its core waits for the disk.
    pub(in crate::raft) fn announced_commit_index(&self) -> u64 {
        self.announced_commit_index.load(Ordering::Acquire)
    }

    /// Calls a server and waits for its response. The call is aborted if the server's address
    /// changes, unless it is a request forwarded to the leader.
    ///
    /// # Errors
    /// Returns an error if the call fails. An undecodable response is reported as unanswered.
    pub(in crate::raft) async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        (to, address): (u64, SocketAddr),
        (method, timeout): (RpcMethod, Duration),
        body: Q,
    ) -> Result<A, RpcError> {
        self.ensure_permitted(method)?;
        let is_for_leader = method.traffic_class() == RpcLane::Requests;
        let current_address =
            |addresses: &BTreeMap<u64, SocketAddr>| addresses.get(&to).copied().unwrap_or(address);
        let mut addresses = self.addresses.subscribe();
        let address = current_address(&addresses.borrow_and_update());
        let envelope = RaftEnvelope { cluster: self.cluster.id(), from: self.local_id, to, body };
        // Only requests forwarded to the leader get a short connect timeout: if the leader is down,
        // they should be retried on its successor.
        let connect_timeout = if is_for_leader { timeout.min(CONNECT_TIMEOUT) } else { timeout };
        let mut call = RpcCall { method, body: encode(&envelope), timeout, connect_timeout };
        if method == RpcMethod::Append {
            call.timeout +=
                APPEND_TIME_PER_BYTE * u32::try_from(call.body.len()).unwrap_or(u32::MAX);
        }
        // Free the potentially large message now that it is encoded.
        drop(envelope);
        let response = tokio::select! {
            biased;
            response = self.transport.call(address, call) => response?,
            // Abort if the server's address changes, so that the call is retried at the new
            // address. A request forwarded to the leader is not aborted, and waits until its
            // connection closes.
            Ok(_) = addresses.wait_for(|addresses| current_address(addresses) != address), if !is_for_leader => {
                let reason = "the server's address has changed".to_owned();
                return Err(RpcError::Unanswered { to: address, reason });
            }
        };
        decode(&response).map_err(|error| RpcError::Unanswered {
            to: address,
            reason: format!("cannot decode its response: {error}"),
        })
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = PeerConnection;

    async fn new_client(&mut self, target: u64, node: &PeerNode) -> PeerConnection {
        let network = self.clone();
        let append_call =
            (RpcMethod::Append, APPEND_TIMEOUT.max(self.timing.election_timeout_max()));
        PeerConnection { network, target: (target, node.address), append_call, pauses: None }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &PeerNode) -> PeerConnection {
        let append_call = (RpcMethod::Heartbeat, self.timing.heartbeat_interval());
        let pauses = Some(HeartbeatPauses::new(Arc::clone(&self.metrics)));
        PeerConnection { append_call, pauses, ..self.new_client(target, node).await }
    }
}

/// The Raft RPC client for one peer.
pub(in crate::raft) struct PeerConnection {
    network: PeerNetwork,
    /// The peer's Raft ID and address.
    target: (u64, SocketAddr),
    /// The RPC method and the timeout for `append_entries`.
    append_call: (RpcMethod, Duration),
    /// Set only in a client for heartbeats.
    pauses: Option<HeartbeatPauses>,
}

impl RaftNetworkV2<TypeConfig> for PeerConnection {
    type SnapshotData = CatalogSnapshot;

    // Ignores openraft's 100 ms timeout, which a follower's disk write alone can exceed.
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> PeerResult<AppendResult<TypeConfig>> {
        let committed = request.leader_commit.map_or(0, |id| id.index);
        if let Some(pauses) = &mut self.pauses
            && !pauses.should_send(committed, self.network.timing)
        {
            let message = "heartbeats are paused, because this leader has no quorum";
            return Err(RPCError::Unreachable(Unreachable::from_string(message)));
        }
        self.network.announced_commit_index.fetch_max(committed, Ordering::Release);
        let mut message = AppendMessage::from_request(&request);
        // A heartbeat must not wait for the disk.
        if self.append_call.0 == RpcMethod::Append
            && let Some(log) = &self.network.log
            && let Some(previous) = request.prev_log_id
        {
            message.previous_time = log.read_proposal_time(previous).await;
        }
        let reply = self.network.call(self.target, self.append_call, message).await;
        let reply: AppendReply = reply.map_err(|error| to_rpc_error(&error))?;
        if matches!(reply, AppendReply::Conflict) {
            self.log_if_rolled_back(request.prev_log_id);
        }
        reply.into_result(&request).ok_or_else(|| {
            let message = "the server reported a conflict before the first log entry";
            RPCError::Unreachable(Unreachable::from_string(message))
        })
    }

    fn stream_append<S>(
        &mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'_, PeerResult<BoxStream<'_, PeerResult<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let requests = Box::pin(self.network.coalescer.clone().coalesce(input));
        stream_append_sequential(self, requests, option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> PeerResult<VoteResponse<TypeConfig>> {
        self.request_vote((RpcMethod::Vote, option.hard_ttl()), request).await
    }

    // Overrides openraft's default implementation, which grants every pre-vote without contacting
    // the peer.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> PeerResult<VoteResponse<TypeConfig>> {
        self.request_vote((RpcMethod::PreVote, option.hard_ttl()), request).await
    }

    // Ignores openraft's timeout, which allows only 200 ms for the whole snapshot.
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<TypeConfig, CatalogSnapshot>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, snapshot) => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> PeerResult<TransferLeaderResponse<TypeConfig>> {
        let call = (RpcMethod::TransferLeadership, option.hard_ttl());
        self.network.call(self.target, call, request).await.map_err(|error| to_rpc_error(&error))
    }

    // Retries quickly, because a few wasted messages cost less than delaying a server that has come
    // back.
    fn backoff(&self) -> Option<Backoff> {
        let pauses = [20, 40, 80].into_iter().chain(std::iter::repeat(100));
        Some(Backoff::new(pauses.map(Duration::from_millis)))
    }
}

impl PeerConnection {
    /// Logs a warning if the follower has acknowledged the entry `missing`, which it now lacks.
    fn log_if_rolled_back(&self, missing: Option<LogId>) {
        let acknowledged = self.network.metrics.get().and_then(|metrics| {
            let metrics = metrics.borrow_watched();
            let last = (*metrics.replication.as_ref()?.get(&self.target.0)?)?;
            let node = metrics.membership_config.get_node(&self.target.0)?;
            (missing?.index <= last.index).then(|| (node.name.clone(), last.index))
        });
        if let Some((name, acknowledged_index)) = acknowledged {
            tracing::warn!(
                acknowledged_index,
                "server `{name}` has lost log entries that it had acknowledged, probably because \
                 its data directory was replaced with an older copy; the leader sends them again"
            );
        }
    }

    async fn request_vote(
        &self,
        call: (RpcMethod, Duration),
        request: VoteRequest<TypeConfig>,
    ) -> PeerResult<VoteResponse<TypeConfig>> {
        match self.network.call(self.target, call, VoteMessage::from_request(&request)).await {
            Ok(VoteReply::Counted(response)) => Ok(response),
            Ok(VoteReply::Removed) => {
                self.network.is_removed.send_replace(true);
                let message = "this server was removed from the cluster";
                Err(RPCError::Unreachable(Unreachable::from_string(message)))
            }
            Err(error) => Err(to_rpc_error(&error)),
        }
    }

    /// Fails if the server is too old for `catalog`. It would install the snapshot without the
    /// fields that it does not know, and diverge.
    async fn check_can_store(&self, catalog: &Catalog) -> Result<(), RpcError> {
        let report = request_status_report(&self.network, self.target, self.append_call.1).await?;
        if report.level >= catalog.required_level() {
            return Ok(());
        }
        let reason =
            "the server is too old for the catalog: upgrade it, or remove it from the cluster";
        tracing::error!(server = %self.target.1, "cannot send a snapshot, because {reason}");
        tokio::time::sleep(OUTDATED_SERVER_RETRY_DELAY).await;
        Err(RpcError::Refused(reason.to_owned()))
    }

    /// Sends a snapshot in chunks, encoding only one chunk at a time.
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<TypeConfig, CatalogSnapshot>,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let Snapshot { meta, snapshot: data } = snapshot;
        self.check_can_store(&data.catalog).await.map_err(|error| to_rpc_error(&error))?;
        let last = meta.last_log_id.map_or(0, |last| last.index);
        self.network.transfers.lock().insert(self.target.0, last);
        let mut reader = data.reader();
        let mut number = 0;
        loop {
            let bytes = read_chunk(&mut reader);
            let is_last = bytes.len() < SNAPSHOT_CHUNK_BYTES;
            let last = meta.last_log_id;
            let membership = meta.last_membership.clone();
            let message = SnapshotChunk { vote, last, membership, number, is_last, bytes };
            // After the last chunk, the receiver writes the whole snapshot to disk. Allow one
            // second per chunk for that.
            let write_allowance = Duration::from_secs(if is_last { number } else { 0 });
            let call = (RpcMethod::InstallSnapshot, SNAPSHOT_CHUNK_TIMEOUT + write_allowance);
            let response: SnapshotResponse<TypeConfig> = self
                .network
                .call(self.target, call, message)
                .await
                .map_err(|error| to_rpc_error(&error))?;
            if is_last || vote < response.vote {
                return Ok(response);
            }
            number += 1;
        }
    }
}

/// Reads [`SNAPSHOT_CHUNK_BYTES`] bytes, or fewer at the end of the input.
fn read_chunk(reader: &mut impl Read) -> Bytes {
    let mut bytes = Vec::with_capacity(SNAPSHOT_CHUNK_BYTES);
    if let Err(error) = reader.take(SNAPSHOT_CHUNK_BYTES as u64).read_to_end(&mut bytes) {
        unreachable!("reading an in-memory snapshot into a Vec cannot fail: {error}");
    }
    Bytes::from(bytes)
}

/// Converts an RPC error for openraft, which backs off after `Unreachable` but not after `Network`.
fn to_rpc_error(error: &RpcError) -> RPCError<TypeConfig> {
    match error {
        RpcError::Unsent { .. } | RpcError::Refused(_) => {
            RPCError::Unreachable(Unreachable::new(error))
        }
        RpcError::Unanswered { .. } => RPCError::Network(NetworkError::new(error)),
    }
}

pub(in crate::raft) const SUPERSEDED_REASON: &str = "a recovered cluster has superseded it";

/// How long a leader waits for the response to appended entries. It allows for a sync on a slow
/// follower disk, but limits how long a lost response stalls replication.
const APPEND_TIMEOUT: Duration = Duration::from_secs(2);

/// Extends that timeout for a link of 270 kbit/s, because sending a batch again would only add to the
/// link's queue. The RPC client detects a dead server without this timeout.
const APPEND_TIME_PER_BYTE: Duration = Duration::from_micros(30);

/// How long a request forwarded to the leader waits for a connection before it checks for a new
/// leader. The connection attempt continues in the background, so that a retry can use it.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(25);

/// Limits the scans of the catalog and the log messages that an outdated server causes.
const OUTDATED_SERVER_RETRY_DELAY: Duration = Duration::from_secs(10);

const SNAPSHOT_CHUNK_TIMEOUT: Duration = Duration::from_secs(30);

const SNAPSHOT_CHUNK_BYTES: usize = 1024 * 1024;

#[cfg(test)]
mod tests {
    use lictor_base::model::limits::RAFT_APPEND_BYTES_MAX;
    use lictor_base::model::number::Revision;
    use lictor_base::model::time::Now;
    use lictor_state::acl::stored::SecretHash;
    use lictor_state::catalog::CommandLevel;
    use lictor_state::catalog::apply::apply;
    use lictor_state::cluster::RpcFuture;
    use serde_json::json;

    use super::*;

    /// A server that reports this level and accepts every snapshot.
    struct FakeServer(CommandLevel);

    impl RpcTransport for FakeServer {
        fn call(&self, _: SocketAddr, call: RpcCall) -> RpcFuture<'_> {
            let response = if call.method == RpcMethod::Progress {
                encode(&json!({
                    "id": 2, "last_contact": Duration::ZERO, "last_log": 0, "last_log_term": 0,
                    "is_sound": true, "level": self.0, "applied": 0,
                }))
            } else {
                encode(&SnapshotResponse::<TypeConfig>::new(Vote::new_committed(1, 1)))
            };
            Box::pin(std::future::ready(Ok(response)))
        }
    }

    /// A server behind a link of 1 Mbit/s, which reports whether a call arrives in time.
    struct DistantServer;

    impl RpcTransport for DistantServer {
        fn call(&self, _: SocketAddr, call: RpcCall) -> RpcFuture<'_> {
            let is_in_time = Duration::from_micros(8 * call.body.len() as u64) < call.timeout;
            Box::pin(std::future::ready(Ok(encode(&is_in_time))))
        }
    }

    #[tokio::test]
    async fn largest_batch_crosses_a_slow_link_in_time() {
        let mut network = PeerNetwork::new(1, Arc::default(), Arc::new(DistantServer));
        let follower = network.new_client(2, &PeerNode::default()).await;
        let batch = Bytes::from(vec![0; RAFT_APPEND_BYTES_MAX]);
        assert_eq!(network.call(follower.target, follower.append_call, batch).await, Ok(true));
    }

    #[tokio::test(start_paused = true)]
    async fn snapshot_is_sent_only_to_a_server_that_can_store_it() {
        let record =
            json!({"op": "acl_revocations_record", "initial_secret": SecretHash::from_secret("a")});
        let write = json!({"op": "kv_set", "key": "a", "value": [49]});
        for (command, level, is_sent) in [
            (&write, CommandLevel::FLOOR, true),
            (&record, CommandLevel::FLOOR, false),
            (&record, CommandLevel::CURRENT, true),
        ] {
            let mut catalog = Catalog::default();
            let command = serde_json::from_value(command.clone()).unwrap();
            let _ = apply(&mut catalog, Revision(1), Now(0), &command);
            let snapshot = CatalogSnapshot { catalog, index_base: 0 };
            let snapshot = Snapshot { meta: openraft::SnapshotMeta::default(), snapshot };
            let mut network = PeerNetwork::new(1, Arc::default(), Arc::new(FakeServer(level)));
            let follower = network.new_client(2, &PeerNode::default()).await;
            let result = follower.send_snapshot(Vote::new_committed(1, 1), snapshot).await;
            assert_eq!(result.is_ok(), is_sent, "{command:?} at {level:?}: {result:?}");
        }
    }
}
