//! Calls of other servers → answers of the consensus.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use lictor_state::cluster::{RpcError, RpcFuture, RpcHandler, RpcMethod};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{Snapshot, SnapshotMeta};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::raft::network::message::{
    AppendMessage, Ballot, Envelope, StateMessage, decode, encode,
};
use crate::raft::node::RaftNode;
use crate::raft::node::monitor::LogProgress;
use crate::raft::node::order::{Barrier, Renewal};
use crate::raft::node::peers::Change;
use crate::raft::node::write::Write;
use crate::raft::stall::hang_reason;
use crate::raft::types::{Raft, TypeConfig};

type RaftFailure = openraft::errors::RaftError<TypeConfig>;

impl RpcHandler for RaftNode {
    fn handle(&self, method: RpcMethod, body: Bytes) -> RpcFuture<'_> {
        Box::pin(async move {
            let consensus = self.inner.consensus.load_full();
            let raft = &consensus.raft;
            match method {
                // They would queue up in memory for as long as the disk hangs.
                RpcMethod::Heartbeat | RpcMethod::Append | RpcMethod::InstallSnapshot
                    if self.inner.health.stalls.is_hung() =>
                {
                    Err(refuse(hang_reason()))
                }
                RpcMethod::PreVote => {
                    let request = self.open(&body).await?;
                    self.vote(request, async |request| raft.pre_vote(request).await).await
                }
                RpcMethod::Vote => {
                    let request = self.open(&body).await?;
                    self.vote(request, async |request| raft.vote(request).await).await
                }
                RpcMethod::Heartbeat => {
                    let message: AppendMessage = self.open(&body).await?;
                    self.follow_leader(message, |request| answer_heartbeat(raft, request)).await
                }
                RpcMethod::Append => {
                    let message: AppendMessage = self.open(&body).await?;
                    let append = async |request| raft.append_entries(request).await.map_err(refuse);
                    self.follow_leader(message, append).await
                }
                RpcMethod::InstallSnapshot => {
                    let message = self.open(&body).await?;
                    Ok(encode(&self.take_state(raft, message).await?))
                }
                RpcMethod::TransferLeadership => {
                    let request = self.open(&body).await?;
                    Ok(encode(&raft.handle_transfer_leader(request).await.map_err(refuse)?))
                }
                RpcMethod::Bootstrap => {
                    let Envelope { from, body, .. } = self.check(&body)?;
                    let (formation, current) = (&self.inner.formation, &self.inner.consensus);
                    Ok(encode(&formation.answer_founder(current, from, body).await?))
                }
                RpcMethod::Propose => self.obey::<Write>(&body).await,
                RpcMethod::RenewSession => self.obey::<Renewal>(&body).await,
                RpcMethod::ChangePeers => self.obey::<Change>(&body).await,
                RpcMethod::Barrier => self.obey::<Barrier>(&body).await,
                RpcMethod::Progress => {
                    let LogProgress {} = self.open(&body).await?;
                    Ok(encode(&self.report()))
                }
                RpcMethod::ClientRequest
                | RpcMethod::Subscribe
                | RpcMethod::Resolve
                | RpcMethod::SubscribePrimary
                | RpcMethod::Recall
                | RpcMethod::SubscribeCrossDc => {
                    Err(refuse("the consensus does not answer agents that are no servers"))
                }
            }
        })
    }
}

impl RaftNode {
    /// Reads a message that is for this server.
    fn check<T: DeserializeOwned>(&self, body: &[u8]) -> Result<Envelope<T>, RpcError> {
        let envelope: Envelope<T> = decode(body).map_err(refuse)?;
        let (name, id) = (&self.inner.own.name, self.inner.id);
        if envelope.to != id {
            let text = "has another data dir now, and is another server of Raft";
            return Err(refuse(format!("{name} {text}: {id}, not {}", envelope.to)));
        }
        Ok(envelope)
    }

    /// Reads a message that is for this server and from its cluster.
    pub(super) async fn open<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, RpcError> {
        let envelope = self.check(body)?;
        // A server that lost the file with its cluster learns it again from the leader.
        let Some(theirs) = envelope.cluster else { return Ok(envelope.body) };
        self.inner.formation.admit(theirs, envelope.from).await?;
        Ok(envelope.body)
    }

    /// Answers a candidate, which may not know yet that it was removed: it would ask for votes for ever.
    async fn vote(
        &self,
        request: VoteRequest<TypeConfig>,
        vote: impl AsyncFnOnce(VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, RaftFailure>,
    ) -> Result<Bytes, RpcError> {
        let members = self.metrics().committed_membership_config;
        let is_member = members.get_node(&request.vote.leader_id.node_id).is_some();
        if !is_member && request.last_log_id < *members.log_id() {
            return Ok(encode(&Ballot::Removed));
        }
        Ok(encode(&Ballot::Counted(vote(request).await.map_err(refuse)?)))
    }

    /// Answers entries or a heartbeat, and notes that the leader was heard.
    async fn follow_leader(
        &self,
        message: AppendMessage,
        append: impl AsyncFnOnce(
            AppendEntriesRequest<TypeConfig>,
        ) -> Result<AppendEntriesResponse<TypeConfig>, RpcError>,
    ) -> Result<Bytes, RpcError> {
        let arrived = Instant::now();
        let request = message.decode().map_err(refuse)?;
        let (vote, committed) = (request.vote, request.leader_commit);
        let answer = append(request).await?;
        if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
            self.inner.contact.hear(arrived, &vote, committed);
            self.inner.network.is_removed.send_if_modified(std::mem::take);
        }
        Ok(encode(&answer))
    }

    /// Takes a part of a whole state; the last one has the state replace everything here.
    async fn take_state(
        &self,
        raft: &Raft,
        message: StateMessage,
    ) -> Result<SnapshotResponse<TypeConfig>, RpcError> {
        let own = self.metrics().vote;
        if message.vote < own {
            // The sender does not lead any more.
            return Ok(SnapshotResponse::new(own));
        }
        self.inner.contact.hear(Instant::now(), &message.vote, None);
        let (vote, last) = (message.vote, message.last);
        let membership = message.membership.clone();
        let Some(arrived) = self.inner.snapshots.receive(&message)? else {
            return Ok(SnapshotResponse::new(own));
        };
        // openraft mishandles a snapshot that ends inside the log: it stalls, or acknowledges entries that are not durable
        // yet. Committing the entries instead has the same result.
        let commit = AppendEntriesRequest {
            vote,
            prev_log_id: last,
            entries: Vec::new(),
            leader_commit: last,
        };
        match raft.append_entries(commit).await.map_err(refuse)? {
            AppendEntriesResponse::Success => return Ok(SnapshotResponse::new(vote)),
            AppendEntriesResponse::HigherVote(higher) => return Ok(SnapshotResponse::new(higher)),
            AppendEntriesResponse::Conflict | AppendEntriesResponse::PartialSuccess(_) => {}
        }
        let meta = SnapshotMeta { last_log_id: last, last_membership: membership };
        let snapshot = Snapshot { meta, snapshot: arrived };
        raft.install_full_snapshot(vote, snapshot).await.map_err(refuse)
    }
}

/// Answers a heartbeat. openraft does so when the entries before it are durable; the leader only wants to know whether it
/// still leads, and must not lose its lease to a slow disk.
async fn answer_heartbeat(
    raft: &Raft,
    request: AppendEntriesRequest<TypeConfig>,
) -> Result<AppendEntriesResponse<TypeConfig>, RpcError> {
    let vote = request.vote;
    let answered = raft.append_entries(request);
    let follows = async {
        // A log that lacks entries of the leader is answered at once, and that answer must win.
        tokio::time::sleep(DISK_IS_SLOW).await;
        raft.with_raft_state(move |state| *state.vote_ref() == vote).await
    };
    tokio::pin!(answered);
    tokio::select! {
        biased;
        answer = &mut answered => answer.map_err(refuse),
        Ok(true) = follows => Ok(AppendEntriesResponse::Success),
        else => Err(refuse("the consensus has ended")),
    }
}

pub(super) fn refuse(reason: impl Display) -> RpcError {
    RpcError::Refused(reason.to_string())
}

/// How long a heartbeat waits for the disk.
const DISK_IS_SLOW: Duration = Duration::from_millis(30);
