//! What only the leader can do → done here, or by the server that leads.
//!
//! An [`LeaderRequest`] is repeated while it certainly was not taken ([`AttemptOutcome`]): no leader was known, the leader could not be
//! reached, or the server that was asked did not lead. Its caller waits for an election as long as `leader_hold`.
//!
//! Read barriers and session renewals are defined here; writes are in `write.rs`, and membership changes in `peers.rs`.

use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::session::SessionId;
use lictor_state::cluster::{AttemptOutcome, ProposeError, RpcError, RpcMethod, retry_until_final};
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

/// Something that only the leader can do.
pub(super) trait LeaderRequest: Serialize + DeserializeOwned + Send + Sync {
    /// The call that carries it to another server.
    const METHOD: RpcMethod;
    /// Whether it does no harm to do it twice.
    const IS_IDEMPOTENT: bool;
    type Result: Serialize + DeserializeOwned + Send;

    /// Does it, where this server leads.
    fn execute(
        &self,
        node: &RaftNode,
    ) -> impl Future<Output = Result<LeaderResponse<Self::Result>, ProposeError>> + Send;
}

/// What became of an order.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum LeaderResponse<T> {
    Done {
        /// The last log entry that a View must contain to show it.
        index: u64,
        result: T,
    },
    /// Nothing was done: the server that was asked does not lead.
    NotLeader,
}

/// A question for the last log entry that a fresh read must show.
#[derive(Serialize, Deserialize)]
pub(super) struct BarrierRequest {
    /// Whether a majority has to confirm the leader first; its lease is enough otherwise.
    is_linearizable: bool,
}

impl LeaderRequest for BarrierRequest {
    const METHOD: RpcMethod = RpcMethod::Barrier;
    const IS_IDEMPOTENT: bool = true;
    type Result = ();

    async fn execute(&self, node: &RaftNode) -> Result<LeaderResponse<()>, ProposeError> {
        let consensus = node.inner.consensus.load_full();
        if node.inner.is_restarting() {
            return Ok(LeaderResponse::NotLeader);
        }
        let role = VoterRole::from_metrics(&consensus.metrics_rx.borrow_watched(), node.inner.id);
        // The lease of a leader that was removed binds nobody: the last voter elects itself at once.
        let has_lease = !self.is_linearizable && role != VoterRole::NonVoter;
        // On a slow network a lease is over before it is known: then a quorum is asked, as without one.
        let age_max = if has_lease { LEADER_LEASE } else { Duration::ZERO };
        let confirmed = LinearizerOption::new(Some(age_max), true);
        match consensus.raft.get_read_linearizer(confirmed).await {
            Ok(read) => Ok(LeaderResponse::Done { index: read.read_log_id().index(), result: () }),
            Err(RaftError::APIError(
                LinearizableReadError::ForwardToLeader(_)
                | LinearizableReadError::QuorumNotEnough(_),
            )) => Ok(LeaderResponse::NotLeader),
            Err(RaftError::Fatal(_)) if node.inner.is_restarting() => Ok(LeaderResponse::NotLeader),
            Err(RaftError::Fatal(fatal)) => Err(node.fatal_to_error(&fatal)),
        }
    }
}

/// A session that a client renewed. Its timer is in the leader's memory.
#[derive(Serialize, Deserialize)]
pub(super) struct RenewSessionRequest {
    pub(super) session: SessionId,
}

impl LeaderRequest for RenewSessionRequest {
    const METHOD: RpcMethod = RpcMethod::RenewSession;
    const IS_IDEMPOTENT: bool = true;
    type Result = ();

    async fn execute(&self, node: &RaftNode) -> Result<LeaderResponse<()>, ProposeError> {
        // A server that only believes that it leads must not say that the session lives on.
        let outcome = BarrierRequest { is_linearizable: false }.execute(node).await?;
        if let LeaderResponse::Done { .. } = outcome {
            node.inner.renewals.record(self.session);
        }
        Ok(outcome)
    }
}

impl RaftNode {
    /// Has the leader do something. The local View shows it when this returns.
    pub(super) async fn send_to_leader<O: LeaderRequest>(
        &self,
        request: &O,
    ) -> Result<O::Result, ProposeError> {
        let deadline = Instant::now() + self.inner.leader_timeout;
        let attempt = || self.try_send_to_leader(request);
        let (shedding, health) = (&self.inner.shedding, &self.inner.health);
        let (index, result) = tokio::select! {
            biased;
            done = retry_until_final(attempt, |_| self.wait_for_leader(deadline)) => done?,
            error = shedding.wait_for_disk_timeout(health) => return Err(to_unconfirmed_error::<O>(error)),
        };
        if self.wait_until_published(index).await {
            return Ok(result);
        }
        self.inner.health.ensure_writable().map_err(to_unconfirmed_error::<O>)?;
        tracing::warn!(index, "this server is too far behind to show what the leader did");
        // What was written stays written.
        if O::IS_IDEMPOTENT { Err(ProposeError::NoLeader) } else { Ok(result) }
    }

    /// Waits until the published View is fresh enough for a lease read or a linearizable read.
    pub(super) async fn confirm_read(&self, is_linearizable: bool) -> Result<(), ProposeError> {
        let inner = &self.inner;
        if inner.is_stopping() {
            return Err(ProposeError::Stopping);
        }
        // A sole voter is its own majority: without it nothing can have been agreed on, so what it published
        // is the newest there is, even when its disk failed.
        if self.is_stopped_sole_voter() || (!is_linearizable && inner.holds_lease()) {
            return Ok(());
        }
        match self.send_to_leader(&BarrierRequest { is_linearizable }).await {
            // The disk may have failed meanwhile.
            Err(_) if self.is_stopped_sole_voter() => Ok(()),
            confirmed => confirmed,
        }
    }

    fn is_stopped_sole_voter(&self) -> bool {
        let inner = &self.inner;
        let is_sole = || {
            let consensus = inner.consensus.load();
            let metrics = consensus.metrics_rx.borrow_watched();
            VoterRole::from_metrics(&metrics, inner.id) == VoterRole::SoleVoter
        };
        inner.health.ensure_writable().is_err() && is_sole()
    }

    /// Has the server do it that leads now. Returns the last log entry that a View must contain to show it, and the result.
    async fn try_send_to_leader<O: LeaderRequest>(
        &self,
        request: &O,
    ) -> AttemptOutcome<(u64, O::Result)> {
        if self.inner.is_stopping() {
            return AttemptOutcome::Final(Err(ProposeError::Stopping));
        }
        let leader = self.inner.consensus.load().remote_leader(self.inner.id);
        let attempt = match leader {
            Some(leader) => self.forward(&leader, request).await,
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

    /// Does what another server asks the leader for.
    pub(super) async fn handle_forwarded<O: LeaderRequest>(
        &self,
        body: &[u8],
    ) -> Result<Bytes, RpcError> {
        let request: O = self.decode_request(body).await?;
        if self.inner.health.has_failed() {
            // Its caller waits for the next leader.
            let not_leader: Result<_, ProposeError> = Ok(LeaderResponse::<O::Result>::NotLeader);
            return Ok(encode(&not_leader));
        }
        Ok(encode(&request.execute(self).await))
    }

    /// Has another server do something.
    async fn forward<O: LeaderRequest>(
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
                // A large command on a slow disk takes long, and the leader is still there.
                Err(_elapsed) if self.is_in_contact_with(*leader) => {}
                Err(_elapsed) => {
                    let (to, reason) = (node.address, "it does not lead any more".to_owned());
                    break Err(RpcError::Unanswered { to, reason });
                }
            }
        };
        AttemptOutcome::from_rpc_result(response, O::IS_IDEMPOTENT)
    }

    /// Whether this server follows that leader and has heard it lately.
    fn is_in_contact_with(&self, leader: u64) -> bool {
        let (_, current_leader) = self.inner.consensus.load().leadership();
        current_leader == Some(leader)
            && self.inner.contact.time_since_contact() < self.inner.leader_timeout
    }

    /// Waits until the published View contains a log entry, and says whether it does.
    async fn wait_until_published(&self, index: u64) -> bool {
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
                // This run of the consensus has ended. The next one shows it.
                tokio::time::sleep(LEADER_RETRY_INTERVAL).await;
            }
            false
        };
        timeout(self.inner.leader_timeout, reached).await.unwrap_or(false)
    }

    /// Waits for a moment in which there may be a leader again: an election takes less than a second, and who
    /// is told "no leader" would only come back.
    pub(super) async fn wait_for_leader(&self, deadline: Instant) -> Result<(), ProposeError> {
        // These change with the leader only. All others change with each question, so that two waits would wake each
        // other.
        let mut metrics = self.inner.consensus.load().raft.server_metrics();
        // A new receiver takes everything for new.
        drop(metrics.borrow_and_update());
        let retry = Instant::now() + LEADER_RETRY_INTERVAL;
        // A leader whose lease ran out while the process was suspended tells nobody when it holds it again, so
        // the wait ends by itself too.
        let changed = timeout_at(retry.min(deadline), metrics.changed()).await;
        if self.inner.is_stopping() {
            return Err(ProposeError::Stopping);
        }
        if matches!(changed, Ok(Err(_))) {
            // The consensus has ended; the next run of it begins soon.
            tokio::time::sleep_until(retry.min(deadline)).await;
        }
        if deadline <= Instant::now() { Err(ProposeError::NoLeader) } else { Ok(()) }
    }
}

/// What to say of an order that the leader carried out, and that this server cannot show.
fn to_unconfirmed_error<O: LeaderRequest>(error: ProposeError) -> ProposeError {
    if O::IS_IDEMPOTENT { error } else { ProposeError::Unconfirmed(error.to_string()) }
}

/// How long to wait before another try while nobody is known to lead.
const LEADER_RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// How often to look whether the leader that works on an order still leads.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How long another server may work on an order, as long as it leads and is heard.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(120);
