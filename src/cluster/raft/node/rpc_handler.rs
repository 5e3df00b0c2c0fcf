//! Handles Raft RPCs from other servers.

use std::fmt::Display;

use bytes::Bytes;
use lictor_state::cluster::{RpcError, RpcFuture, RpcHandler, RpcMethod};
use openraft::raft::{SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{Snapshot, SnapshotMeta};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::raft::network::message::{
    AppendMessage, AppendReply, RaftEnvelope, SnapshotChunk, VoteMessage, VoteReply, decode, encode,
};
use crate::raft::node::RaftNode;
use crate::raft::node::leader_request::{BarrierRequest, RenewSessionRequest};
use crate::raft::node::monitor::ReportRequest;
use crate::raft::node::peers::PeerChangeRequest;
use crate::raft::node::propose::CommandRequest;
use crate::raft::stall::disk_hung_message;
use crate::raft::telemetry::record_append_entries_time;
use crate::raft::types::{Raft, TypeConfig};

type OpenraftError = openraft::errors::RaftError<TypeConfig>;

impl RpcHandler for RaftNode {
    fn handle(&self, method: RpcMethod, body: Bytes) -> RpcFuture<'_> {
        Box::pin(async move {
            self.inner.network.ensure_permitted(method)?;
            if matches!(method, RpcMethod::Propose | RpcMethod::Barrier | RpcMethod::RenewSession) {
                self.inner.network.coalescer.record_forwarded_request();
            }
            let consensus = self.inner.consensus.load_full();
            let raft = &consensus.raft;
            match method {
                // Reject replication while the disk hangs, because the requests would pile up in
                // memory.
                RpcMethod::Heartbeat | RpcMethod::Append | RpcMethod::InstallSnapshot
                    if self.inner.health.stalls.is_hung() =>
                {
                    Err(refused_error(disk_hung_message()))
                }
                RpcMethod::PreVote => {
                    let message = self.decode_request(&body).await?;
                    self.handle_vote(message, async |request| raft.pre_vote(request).await).await
                }
                RpcMethod::Vote => {
                    let message = self.decode_request(&body).await?;
                    self.handle_vote(message, async |request| raft.vote(request).await).await
                }
                RpcMethod::Heartbeat | RpcMethod::Append => {
                    self.handle_append(raft, self.decode_request(&body).await?).await
                }
                RpcMethod::InstallSnapshot => {
                    let message = self.decode_request(&body).await?;
                    Ok(encode(&self.handle_snapshot_chunk(raft, message).await?))
                }
                RpcMethod::TransferLeadership => {
                    let request = self.decode_request(&body).await?;
                    Ok(encode(&raft.handle_transfer_leader(request).await.map_err(refused_error)?))
                }
                RpcMethod::Bootstrap => {
                    let RaftEnvelope { from, body, .. } = self.decode_envelope(&body)?;
                    let bootstrapper = &self.inner.bootstrapper;
                    let current = &self.inner.consensus;
                    Ok(encode(&bootstrapper.handle_message(current, from, body).await?))
                }
                RpcMethod::Propose => self.handle_forwarded::<CommandRequest>(&body).await,
                RpcMethod::RenewSession => {
                    self.handle_forwarded::<RenewSessionRequest>(&body).await
                }
                RpcMethod::ChangePeers => self.handle_forwarded::<PeerChangeRequest>(&body).await,
                RpcMethod::Barrier => self.handle_forwarded::<BarrierRequest>(&body).await,
                RpcMethod::Progress => {
                    let ReportRequest {} = self.decode_request(&body).await?;
                    Ok(encode(&self.local_status_report(&self.collect_cluster_status())))
                }
                RpcMethod::ClientRequest
                | RpcMethod::Subscribe
                | RpcMethod::Resolve
                | RpcMethod::SubscribePrimary
                | RpcMethod::Diagnostics
                | RpcMethod::Contacts
                | RpcMethod::SecondOpinion
                | RpcMethod::SaveUndoFile
                | RpcMethod::SubscribeCrossDc => {
                    Err(refused_error("Raft does not handle requests from client agents"))
                }
            }
        })
    }
}

impl RaftNode {
    /// Decodes a message and checks that it is addressed to this server's Raft ID.
    fn decode_envelope<T: DeserializeOwned>(
        &self,
        body: &[u8],
    ) -> Result<RaftEnvelope<T>, RpcError> {
        let envelope: RaftEnvelope<T> = decode(body).map_err(refused_error)?;
        let name = &self.inner.local_node.name;
        let id = self.inner.id;
        if envelope.to != id {
            let message = "has a new data dir, and therefore a different Raft ID";
            return Err(refused_error(format!("{name} {message}: {id}, not {}", envelope.to)));
        }
        Ok(envelope)
    }

    /// Decodes a message, checks its recipient and cluster ID, and returns its body.
    pub(super) async fn decode_request<T: DeserializeOwned>(
        &self,
        body: &[u8],
    ) -> Result<T, RpcError> {
        let envelope = self.decode_envelope(body)?;
        // Accept a message without a cluster ID: the sender may have lost its `cluster` file, and
        // will learn the ID from the leader.
        let Some(remote_cluster) = envelope.cluster else { return Ok(envelope.body) };
        self.inner.bootstrapper.verify_or_join_cluster(remote_cluster, envelope.from).await?;
        Ok(envelope.body)
    }

    /// Handles a vote or pre-vote request. A candidate that was removed from the cluster gets
    /// `Removed`, since it would otherwise campaign forever.
    async fn handle_vote(
        &self,
        message: VoteMessage,
        vote: impl AsyncFnOnce(
            VoteRequest<TypeConfig>,
        ) -> Result<VoteResponse<TypeConfig>, OpenraftError>,
    ) -> Result<Bytes, RpcError> {
        let metrics = self.metrics();
        let request = message.into_request(metrics.vote);
        let members = metrics.committed_membership_config;
        let is_member = members.get_node(&request.vote.leader_id.node_id).is_some();
        if !is_member && request.last_log_id < *members.log_id() {
            return Ok(encode(&VoteReply::Removed));
        }
        Ok(encode(&VoteReply::Counted(vote(request).await.map_err(refused_error)?)))
    }

    /// Handles appended entries or a heartbeat, and records the contact with the leader.
    async fn handle_append(&self, raft: &Raft, message: AppendMessage) -> Result<Bytes, RpcError> {
        let received = Instant::now();
        let previous_time = message.previous_time;
        let request = message.into_request().map_err(refused_error)?;
        self.detect_reused_log_ids(&request, previous_time).await;
        let vote = request.vote;
        let committed = request.leader_commit;
        let entries = request.entries.iter().map(|entry| entry.log_id);
        self.ensure_log_agrees(&vote, entries.chain(request.prev_log_id).chain(committed))?;
        let result = raft.append_entries(request).await;
        record_append_entries_time(received.elapsed());
        let reply = AppendReply::from_result(&result.map_err(refused_error)?);
        if !matches!(reply, AppendReply::HigherVote(_)) {
            self.inner.contact.record_leader_contact(received, &vote, committed);
            self.inner.network.is_removed.send_if_modified(std::mem::take);
        }
        Ok(encode(&reply))
    }

    /// Handles a snapshot chunk, and installs the snapshot after the last one.
    async fn handle_snapshot_chunk(
        &self,
        raft: &Raft,
        message: SnapshotChunk,
    ) -> Result<SnapshotResponse<TypeConfig>, RpcError> {
        let local_vote = self.metrics().vote;
        if message.vote < local_vote {
            // The sender is no longer the leader.
            return Ok(SnapshotResponse::new(local_vote));
        }
        self.ensure_log_agrees(&message.vote, message.last.into_iter())?;
        self.inner.contact.record_leader_contact(Instant::now(), &message.vote, None);
        let Some(received) = self.inner.snapshots.receive_chunk(&message)? else {
            return Ok(SnapshotResponse::new(local_vote));
        };
        let meta = SnapshotMeta { last_log_id: message.last, last_membership: message.membership };
        let snapshot = Snapshot { meta, snapshot: received };
        raft.install_full_snapshot(message.vote, snapshot).await.map_err(refused_error)
    }
}

pub(super) fn refused_error(reason: impl Display) -> RpcError {
    RpcError::Refused(reason.to_string())
}
