//! Executes requests that only the leader can handle, either locally or by forwarding them.
//!
//! A [`LeaderRequest`] is retried as long as it certainly was not accepted (see
//! [`AttemptOutcome`]): no leader was known, the leader was unreachable, or the recipient was not
//! the leader. The caller waits up to `leader_timeout` for an election.
//!
//! Read barriers and session renewals are defined here. Writes are in `propose.rs`, and membership
//! changes in `peers.rs`.

use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::session::SessionId;
use lictor_state::cluster::{
    AttemptOutcome, ProposeError, RpcError, RpcMethod, retry_write_while_safe,
};
use openraft::LinearizerOption;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{LinearizableReadError, RaftError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout, timeout_at};

use crate::raft::config::LEADER_LEASE;
use crate::raft::network::message::encode;
use crate::raft::node::RaftNode;
use crate::raft::node::lease::VoterRole;
use crate::raft::types::PeerNode;

/// A request that only the leader can execute.
pub(super) trait LeaderRequest: Serialize + DeserializeOwned + Send + Sync {
    /// The RPC method used to forward the request to the leader.
    const METHOD: RpcMethod;
    /// Whether the request can safely be executed twice.
    const IS_IDEMPOTENT: bool;
    type Result: Serialize + DeserializeOwned + Send;

    /// Runs on a server that is about to forward the request to the leader.
    fn prepare_forwarding(
        &self,
        _node: &RaftNode,
    ) -> impl Future<Output = Result<(), ProposeError>> + Send {
        std::future::ready(Ok(()))
    }

    /// Executes the request on this server, which is expected to be the leader.
    fn execute(
        &self,
        node: &RaftNode,
    ) -> impl Future<Output = Result<LeaderResponse<Self::Result>, ProposeError>> + Send;
}

/// The outcome of a [`LeaderRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum LeaderResponse<T> {
    Done {
        /// The log index that the requesting server must apply before its reads reflect the
        /// request.
        index: u64,
        result: T,
    },
    /// The request was not executed, because the recipient is not the leader.
    NotLeader,
}

/// Asks the leader for the log index that a consistent read must wait for.
#[derive(Serialize, Deserialize)]
pub(super) struct BarrierRequest {
    /// Whether a quorum must confirm the leadership first. If `false`, the leader's lease is
    /// enough.
    is_linearizable: bool,
}

impl BarrierRequest {
    pub(super) const LEASE: Self = Self { is_linearizable: false };

    /// Asks openraft's core, which runs on another thread. The index covers all committed entries.
    pub(super) async fn confirm(
        &self,
        node: &RaftNode,
    ) -> Result<LeaderResponse<()>, ProposeError> {
        let consensus = node.inner.consensus.load_full();
        if node.inner.is_restarting() {
            return Ok(LeaderResponse::NotLeader);
        }
        let role = VoterRole::from_metrics(&consensus.metrics_rx.borrow_watched(), node.inner.id);
        // A leader that is no longer a voter cannot rely on its lease, because a sole remaining
        // voter elects itself without waiting for the lease to expire.
        let has_lease = !self.is_linearizable && role != VoterRole::NonVoter;
        // Accept a quorum acknowledgement up to `age_max` old as proof of leadership. If the last
        // one is older, as is common on a slow network, openraft contacts a quorum again.
        let age_max = if has_lease { LEADER_LEASE } else { Duration::ZERO };
        let confirmed = LinearizerOption::new(Some(age_max), true);
        match consensus.raft.get_read_linearizer(confirmed).await {
            Ok(read) => Ok(LeaderResponse::Done { index: read.read_log_id().index(), result: () }),
            Err(RaftError::APIError(
                LinearizableReadError::ForwardToLeader(_)
                | LinearizableReadError::QuorumNotEnough(_),
            )) => Ok(LeaderResponse::NotLeader),
            Err(RaftError::Fatal(_)) if node.inner.is_restarting() => Ok(LeaderResponse::NotLeader),
            Err(RaftError::Fatal(fatal)) => Err(node.fatal_to_propose_error(&fatal)),
        }
    }
}

impl LeaderRequest for BarrierRequest {
    const METHOD: RpcMethod = RpcMethod::Barrier;
    const IS_IDEMPOTENT: bool = true;
    type Result = ();

    async fn execute(&self, node: &RaftNode) -> Result<LeaderResponse<()>, ProposeError> {
        let may_use_lease = !self.is_linearizable && !node.inner.is_restarting();
        if may_use_lease && let Some(index) = node.inner.lease_read_index() {
            return Ok(LeaderResponse::Done { index, result: () });
        }
        self.confirm(node).await
    }
}

/// Renews a session. The leader must handle it, because session TTL timers exist only in the
/// leader's memory.
#[derive(Serialize, Deserialize)]
pub(super) struct RenewSessionRequest {
    pub(super) session: SessionId,
}

impl LeaderRequest for RenewSessionRequest {
    const METHOD: RpcMethod = RpcMethod::RenewSession;
    const IS_IDEMPOTENT: bool = true;
    type Result = ();

    async fn execute(&self, node: &RaftNode) -> Result<LeaderResponse<()>, ProposeError> {
        // Confirm the leadership first, so that a deposed leader cannot report the session as
        // renewed.
        let outcome = BarrierRequest::LEASE.confirm(node).await?;
        if let LeaderResponse::Done { .. } = outcome {
            node.inner.renewals.record_renewal(self.session);
        }
        Ok(outcome)
    }
}

impl RaftNode {
    /// Executes `request` on the leader, and waits until the local `View` reflects the result.
    pub(super) async fn send_to_leader<O: LeaderRequest>(
        &self,
        request: &O,
    ) -> Result<O::Result, ProposeError> {
        let deadline = Instant::now() + self.inner.leader_timeout;
        let attempt = || self.try_send_to_leader(request);
        let shedding = &self.inner.shedding;
        let health = &self.inner.health;
        let (index, result) = tokio::select! {
            biased;
            done = retry_write_while_safe(attempt, |_| self.wait_for_leader(deadline)) => done?,
            error = shedding.wait_for_disk_stall_error(health) => return Err(unconfirmed_unless_idempotent::<O>(error)),
        };
        if self.wait_until_entry_visible(index).await {
            return Ok(result);
        }
        self.inner.health.ensure_writable().map_err(unconfirmed_unless_idempotent::<O>)?;
        tracing::warn!(
            index,
            "this server is too far behind the leader to reflect a completed request"
        );
        // The write has been committed, so it is reported as successful even though the local
        // `View` lags behind.
        if O::IS_IDEMPOTENT { Err(ProposeError::NoLeader) } else { Ok(result) }
    }

    /// Waits until the local catalog is recent enough for a linearizable read or, if
    /// `is_linearizable` is `false`, for a read that relies on the leader's lease.
    pub(super) async fn wait_for_read_barrier(
        &self,
        is_linearizable: bool,
    ) -> Result<(), ProposeError> {
        let inner = &self.inner;
        if inner.is_stopping() {
            return Err(ProposeError::Stopping);
        }
        // If this server is the only voter, no other server can commit entries, so its published
        // catalog is current even after its disk has failed.
        if self.is_sole_voter_with_unwritable_disk() || (!is_linearizable && inner.holds_lease()) {
            return Ok(());
        }
        match self.send_to_leader(&BarrierRequest { is_linearizable }).await {
            // The disk may have failed while the request was running.
            Err(_) if self.is_sole_voter_with_unwritable_disk() => Ok(()),
            confirmed => confirmed.inspect(|()| inner.monitor.clear_leader_quorum_loss()),
        }
    }

    pub(super) fn is_sole_voter_with_unwritable_disk(&self) -> bool {
        let inner = &self.inner;
        let is_sole = || {
            let consensus = inner.consensus.load();
            let metrics = consensus.metrics_rx.borrow_watched();
            VoterRole::from_metrics(&metrics, inner.id) == VoterRole::SoleVoter
        };
        inner.health.ensure_writable().is_err() && is_sole()
    }

    /// Makes one attempt to execute `request` on the current leader. Returns the log index to wait
    /// for, and the result.
    async fn try_send_to_leader<O: LeaderRequest>(
        &self,
        request: &O,
    ) -> AttemptOutcome<(u64, O::Result)> {
        if self.inner.is_stopping() {
            return AttemptOutcome::Final(Err(ProposeError::Stopping));
        }
        if self.inner.lineage().is_superseded() {
            return AttemptOutcome::Final(Err(ProposeError::NoLeader));
        }
        let leader = self.inner.consensus.load().remote_leader(self.inner.id);
        let attempt = match leader {
            Some(leader) => match request.prepare_forwarding(self).await {
                Ok(()) => self.forward_to_leader(&leader, request).await,
                Err(error) => AttemptOutcome::from_server_result(Err(error)),
            },
            None => AttemptOutcome::from_server_result(request.execute(self).await),
        };
        match attempt {
            AttemptOutcome::Final(Ok(LeaderResponse::Done { index, result })) => {
                AttemptOutcome::Final(Ok((index, result)))
            }
            AttemptOutcome::Final(Ok(LeaderResponse::NotLeader)) => {
                AttemptOutcome::Retryable(ProposeError::NoLeader)
            }
            AttemptOutcome::Final(Err(error)) => AttemptOutcome::Final(Err(error)),
            AttemptOutcome::Retryable(error) => AttemptOutcome::Retryable(error),
        }
    }

    /// Executes a leader request that another server forwarded.
    pub(super) async fn handle_forwarded<O: LeaderRequest>(
        &self,
        body: &[u8],
    ) -> Result<Bytes, RpcError> {
        let request: O = self.decode_request(body).await?;
        if self.inner.health.has_failed() {
            // Responding with `NotLeader` makes the caller wait for the next leader.
            let not_leader: Result<_, ProposeError> = Ok(LeaderResponse::<O::Result>::NotLeader);
            return Ok(encode(&not_leader));
        }
        Ok(encode(&request.execute(self).await))
    }

    /// Forwards `request` to the leader, and waits for the response for as long as that leader
    /// stays in contact.
    async fn forward_to_leader<O: LeaderRequest>(
        &self,
        (leader, node): &(u64, PeerNode),
        request: &O,
    ) -> AttemptOutcome<LeaderResponse<O::Result>> {
        let target = (*leader, node.address);
        let call = self.inner.network.call(target, (O::METHOD, FORWARD_TIMEOUT), request);
        tokio::pin!(call);
        let response = loop {
            match timeout(LEADER_CHECK_INTERVAL, &mut call).await {
                Ok(response) => break response,
                // Keep waiting while the leader is in contact, because a large command can take
                // long on a slow disk.
                Err(_elapsed) if self.is_in_contact_with(*leader) => {}
                Err(_elapsed) => {
                    let to = node.address;
                    let reason = "it is no longer the leader".to_owned();
                    break Err(RpcError::Unanswered { to, reason });
                }
            }
        };
        AttemptOutcome::from_rpc_result(response, O::IS_IDEMPOTENT)
    }

    /// Returns whether `leader` is still the leader and has recently contacted this server.
    fn is_in_contact_with(&self, leader: u64) -> bool {
        let (_, current_leader) = self.inner.consensus.load().is_leader_and_leader_id();
        current_leader == Some(leader)
            && self.inner.contact.time_since_contact() < self.inner.leader_timeout
    }

    /// Waits until readers of the local catalog can see the log entry at `index`. Returns `false`
    /// on timeout or failure.
    pub(super) async fn wait_until_entry_visible(&self, index: u64) -> bool {
        if index <= *self.inner.consensus.load().published_index.borrow() {
            return true;
        }
        let reached = async {
            while !self.inner.health.has_failed() && !self.inner.terminated.is_cancelled() {
                let mut published_index = self.inner.consensus.load().published_index.clone();
                if published_index
                    .wait_for(|published_index| index <= *published_index)
                    .await
                    .is_ok()
                {
                    return true;
                }
                // This openraft instance has stopped. Wait for its replacement to apply the entry.
                tokio::time::sleep(LEADER_RETRY_INTERVAL).await;
            }
            false
        };
        timeout(self.inner.leader_timeout, reached).await.unwrap_or(false)
    }

    /// Waits for a leader change or for the retry interval, and fails once `deadline` has passed.
    ///
    /// Waiting is better than failing immediately: an election takes less than a second, and the
    /// client would retry anyway.
    pub(super) async fn wait_for_leader(&self, deadline: Instant) -> Result<(), ProposeError> {
        let election = self.inner.consensus.load().watch_election();
        let retry = Instant::now() + LEADER_RETRY_INTERVAL;
        // Wake up periodically too. A leader whose lease expired while its process was suspended
        // regains the lease without an election.
        let is_running = timeout_at(retry.min(deadline), election).await.unwrap_or(true);
        if self.inner.is_stopping() {
            return Err(ProposeError::Stopping);
        }
        if !is_running {
            // openraft has stopped. Sleep until the next retry, since it will restart shortly.
            tokio::time::sleep_until(retry.min(deadline)).await;
        }
        if deadline <= Instant::now() { Err(ProposeError::NoLeader) } else { Ok(()) }
    }
}

/// Converts `error` to `ProposeError::Unconfirmed` (outcome unknown) if the request is not
/// idempotent, because the leader may already have executed it.
fn unconfirmed_unless_idempotent<O: LeaderRequest>(error: ProposeError) -> ProposeError {
    if O::IS_IDEMPOTENT { error } else { ProposeError::Unconfirmed(error.to_string()) }
}

/// How long to wait before retrying while no leader is known.
const LEADER_RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// How often a forwarded request checks that its recipient is still the leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The timeout for a forwarded request whose recipient remains the leader and stays in contact.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(120);
