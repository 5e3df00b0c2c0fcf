//! Command → Reply, once it is agreed on, applied and published.

use std::sync::Arc;

use lictor_base::model::principal::Principal;
use lictor_state::catalog::{Command, Reply};
use lictor_state::cluster::{ProposeError, RpcMethod};
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ClientWriteError, Fatal};
use openraft::raft::ClientWriteResult;
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};

use crate::raft::health::restart_required_error;
use crate::raft::node::RaftNode;
use crate::raft::node::consensus::Consensus;
use crate::raft::node::leader_request::{LeaderRequest, LeaderResponse};
use crate::raft::responder::{CommandResponder, ResponseReceiver};
use crate::raft::telemetry::record_propose_time;
use crate::raft::types::{EncodedCommand, TypeConfig};

/// A command, and who asks for it.
#[derive(Serialize, Deserialize)]
pub(super) struct CommandRequest {
    /// So that the leader can decide whether to allow it. Today the server that a client asks has vetted the command with
    /// the same tokens.
    principal: Principal,
    #[serde(rename = "proposal")]
    command: EncodedCommand,
}

impl LeaderRequest for CommandRequest {
    const METHOD: RpcMethod = RpcMethod::Propose;
    // Another client may have overwritten the value meanwhile.
    const IS_IDEMPOTENT: bool = false;
    type Result = Reply;

    async fn execute(&self, node: &RaftNode) -> Result<LeaderResponse<Reply>, ProposeError> {
        let (monitor, consensus) = (&node.inner.monitor, &node.inner.consensus);
        node.admit_command(&monitor.downgrade_for_peers(consensus, self.command.clone()).await?)
            .await
    }
}

impl RaftNode {
    pub(super) async fn propose_command(
        &self,
        principal: &Principal,
        command: Command,
    ) -> Result<Reply, ProposeError> {
        let (names, started) = (command.metrics(), Instant::now());
        metrics::counter!("consul.client.rpc").increment(1);
        let result = self.encode_and_propose(principal, command).await;
        if let Some(names) = names {
            record_propose_time(names, started.elapsed());
        }
        result
    }

    async fn encode_and_propose(
        &self,
        principal: &Principal,
        command: Command,
    ) -> Result<Reply, ProposeError> {
        if self.inner.is_stopping() {
            return Err(ProposeError::Stopping);
        }
        // Without its disk this server could not show what it has written.
        self.inner.health.ensure_writable()?;
        let encoded = EncodedCommand::new(command, (self.inner.clock)())?;
        let encoded =
            self.inner.monitor.downgrade_for_peers(&self.inner.consensus, encoded).await?;
        self.send_to_leader(&CommandRequest { principal: principal.clone(), command: encoded })
            .await
    }

    /// Has a command agreed on once there is room for it.
    async fn admit_command(
        &self,
        encoded: &EncodedCommand,
    ) -> Result<LeaderResponse<Reply>, ProposeError> {
        let inner = &self.inner;
        let consensus = inner.consensus.load_full();
        inner.health.ensure_writable()?;
        if inner.is_restarting() {
            return Ok(LeaderResponse::NotLeader);
        }
        if let Command::Restore(_) = encoded.command() {
            // What was set aside is written once more, beside what it replaces.
            let state = consensus.mirror_writer.latest_replica();
            inner.health.ensure_free_space(
                state.catalog.staged_restore().map_or(0, |staged| staged.size_bytes()),
            )?;
        }
        // COMMAND_BYTES_MAX is below the budget, so one command always fits.
        let size = u32::try_from(encoded.bytes().len()).unwrap_or(u32::MAX);
        let permits = Arc::clone(&inner.command_permits);
        let permit =
            permits.acquire_many_owned(size).await.map_err(|_closed| ProposeError::Stopping)?;
        // After the wait for the budget: who waited long must find room now.
        inner.health.reserve_space(encoded.bytes().len())?;
        self.commit_command(&consensus, encoded.with_timestamp((inner.clock)()), permit).await
    }

    /// Has a command agreed on and applied. Who asked may go away meanwhile.
    async fn commit_command(
        &self,
        consensus: &Consensus,
        encoded: EncodedCommand,
        permits: OwnedSemaphorePermit,
    ) -> Result<LeaderResponse<Reply>, ProposeError> {
        metrics::counter!("consul.raft.apply").increment(1);
        let started = Instant::now();
        let (responder, response) = CommandResponder::new(permits);
        consensus.command_queue.push(encoded, responder);
        let Some(written) = self.wait_for_commit(consensus, response).await? else {
            return Err(self.dropped_command_error(consensus).await);
        };
        match written {
            Ok(written) => {
                let time_ms = started.elapsed().as_secs_f64() * 1_000.0;
                metrics::histogram!("consul.raft.commitTime").record(time_ms);
                Ok(LeaderResponse::Done { index: written.log_id.index, result: written.data })
            }
            Err(ClientWriteError::ForwardToLeader(_)) => Ok(LeaderResponse::NotLeader),
            // The next leader may have it in its log.
            Err(ClientWriteError::LogEntryDiscarded(_)) => Err(ProposeError::Unknown),
            // These concern changes of the servers only.
            Err(
                ClientWriteError::PreconditionFailed(_)
                | ClientWriteError::ChangeMembershipError(_),
            ) => Err(ProposeError::NoLeader),
        }
    }

    /// Waits for a result, which openraft keeps back for as long as too few servers answer. Nothing, where the consensus
    /// ended meanwhile.
    async fn wait_for_commit(
        &self,
        consensus: &Consensus,
        mut response: ResponseReceiver<ClientWriteResult<TypeConfig>>,
    ) -> Result<Option<ClientWriteResult<TypeConfig>>, ProposeError> {
        loop {
            match timeout(self.inner.leader_timeout, &mut response).await {
                Ok(Ok((written, _permit))) => return Ok(Some(written)),
                Ok(Err(_dropped)) => return Ok(None),
                // The disk is slow, and has a time limit of its own.
                Err(_elapsed) if self.has_quorum(consensus) => {}
                Err(_elapsed) => return Err(ProposeError::Unknown),
            }
        }
    }

    /// Whether this server leads, and a quorum answered it lately.
    pub(super) fn has_quorum(&self, consensus: &Consensus) -> bool {
        let metrics = consensus.metrics_rx.borrow_watched();
        metrics.state == ServerState::Leader
            && self.inner.last_contact(&metrics) < self.inner.leader_timeout
    }

    /// Why nobody said what became of a command. Other servers may have got it, and the disk may have kept it.
    async fn dropped_command_error(&self, consensus: &Consensus) -> ProposeError {
        let error = match consensus.raft.with_raft_state(|_| ()).await {
            Err(fatal) => self.fatal_to_error(&fatal),
            Ok(()) if self.inner.is_stopping() => ProposeError::Stopping,
            Ok(()) => {
                let storage_error = self.inner.health.write_error();
                storage_error
                    .unwrap_or_else(|| restart_required_error("the consensus forgot a write"))
            }
        };
        match error {
            ProposeError::Unknown => error,
            _ => ProposeError::Unconfirmed(error.to_string()),
        }
    }

    /// Why the consensus stopped, for a caller whose request it never got.
    pub(super) fn fatal_to_error(&self, fatal: &Fatal<TypeConfig>) -> ProposeError {
        if self.inner.is_stopping() {
            return ProposeError::Stopping;
        }
        match self.inner.health.write_error() {
            Some(storage_error) => storage_error,
            // It starts again, and only then knows what it had written.
            None if self.inner.can_restart() => ProposeError::Unknown,
            None => restart_required_error(&format!("the consensus stopped ({fatal})")),
        }
    }
}
