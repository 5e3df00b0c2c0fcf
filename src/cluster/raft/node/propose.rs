//! Proposes a command, and returns its reply once it is committed, applied and visible to readers.

use std::sync::Arc;

use lictor_base::model::principal::{Principal, RemotePrincipal};
use lictor_base::model::report::recent_changes::{Attribution, Author};
use lictor_state::audit::Auditor;
use lictor_state::catalog::{Command, Reply};
use lictor_state::cluster::{ProposeError, RpcMethod};
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ClientWriteError, Fatal};
use openraft::raft::ClientWriteResult;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use crate::raft::health::restart_required_error;
use crate::raft::node::RaftNode;
use crate::raft::node::command_queue::PendingCommand;
use crate::raft::node::consensus::Consensus;
use crate::raft::node::gate::{Admission, GateCaller};
use crate::raft::node::leader_request::{LeaderRequest, LeaderResponse};
use crate::raft::responder::{CommandResponder, ResponseReceiver};
use crate::raft::telemetry::record_propose_time;
use crate::raft::types::{EncodedCommand, TypeConfig};

/// A request to commit a command on behalf of a principal.
#[derive(Serialize, Deserialize)]
pub(super) struct CommandRequest {
    principal: RemotePrincipal,
    /// Whether the leader must authorize the token in `principal`. It is `false` for a server's own
    /// commands.
    needs_authorization: bool,
    /// Whether the sender has resolved the token in the primary datacenter.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_primary_token: bool,
    /// Whether an API client's request caused the command.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_rate_limited: bool,
    /// Whether this server created the request.
    #[serde(skip)]
    is_local: bool,
    #[serde(rename = "proposal")]
    command: EncodedCommand,
}

impl CommandRequest {
    fn principal(&self) -> Principal {
        if self.needs_authorization { Principal::from(&self.principal) } else { Principal::Agent }
    }
}

impl LeaderRequest for CommandRequest {
    const METHOD: RpcMethod = RpcMethod::Propose;
    // Repeating a write could overwrite a value that another client has written in the meantime.
    const IS_IDEMPOTENT: bool = false;
    type Result = Reply;

    async fn prepare_forwarding(&self, node: &RaftNode) -> Result<(), ProposeError> {
        if self.needs_authorization {
            // Boxed, because the read barrier of a denial would enlarge the future of every write.
            Box::pin(node.authorize_before_forwarding(&self.principal(), self.command.command()))
                .await?;
        }
        Ok(())
    }

    async fn execute(&self, node: &RaftNode) -> Result<LeaderResponse<Reply>, ProposeError> {
        // The API has already counted a local request.
        if self.is_rate_limited
            && !self.is_local
            && node.inner.admit_forwarded_write.get().is_some_and(|admit| !admit())
        {
            return Err(ProposeError::RateLimited);
        }
        let monitor = &node.inner.monitor;
        let consensus = &node.inner.consensus;
        monitor.ensure_all_servers_support(consensus, &self.command).await?;
        let caller = GateCaller {
            principal: &self.principal(),
            is_forwarded: !self.is_local,
            is_primary_token: self.is_primary_token,
        };
        let write = node.inner.writes.begin();
        let result = node.reserve_capacity_and_commit(caller, &self.command).await;
        write.finish(&result);
        result
    }
}

impl RaftNode {
    /// Sets the function that counts an API write from another server, and returns whether to accept it.
    pub fn limit_forwarded_writes(&self, admit: impl Fn() -> bool + Send + Sync + 'static) {
        self.inner.admit_forwarded_write.get_or_init(|| Box::new(admit));
    }

    /// Records the commands that are proposed at this server. Those that another server forwards
    /// are recorded there.
    pub fn audit_commands(&self, auditor: &Arc<Auditor>) {
        self.inner.auditor.get_or_init(|| Arc::clone(auditor));
    }

    pub(super) async fn propose_command(
        &self,
        author: Author,
        principal: &Principal,
        command: Command,
        is_rate_limited: bool,
    ) -> Result<Reply, ProposeError> {
        let names = command.metrics();
        let started = Instant::now();
        metrics::counter!("consul.client.rpc").increment(1);
        let audit = self.inner.auditor.get().and_then(|it| it.begin(&author, principal, &command));
        let result = self.encode_and_propose(author, principal, command, is_rate_limited).await;
        if let Some(audit) = audit {
            audit.finish(&result);
        }
        if let Some(names) = names {
            record_propose_time(names, started.elapsed());
        }
        result
    }

    async fn encode_and_propose(
        &self,
        author: Author,
        principal: &Principal,
        mut command: Command,
        is_rate_limited: bool,
    ) -> Result<Reply, ProposeError> {
        if self.inner.is_stopping() {
            return Err(ProposeError::Stopping);
        }
        self.inner.ensure_not_superseded()?;
        // Reject the write if this server's disk has failed, because the server could not apply the
        // write and the client's later reads would miss it.
        self.inner.health.ensure_writable()?;
        command.track_check_history();
        self.fetch_primary_token(principal).await;
        let needs_author = command.can_change_services()
            || (command.is_key_change() && self.inner.tokens.is_acl_enabled());
        let by = needs_author.then(|| Attribution {
            source: author.source,
            accessor: author.caller.and_then(|it| self.inner.tokens.token_accessor(&(&it).into())),
            description: String::new(),
        });
        let mut level = command.preferred_level(&self.inner.publisher.load());
        if !self.inner.monitor.is_supported_by_all(&self.inner.consensus, level).await {
            level = command.required_level();
        }
        let encoded = EncodedCommand::new(command, level, by, (self.inner.clock)())?;
        // Resolve the default token here, because the leader's may differ.
        let secret = self.inner.tokens.token_secret_for_principal(principal);
        let request = CommandRequest {
            needs_authorization: secret.is_some(),
            principal: secret.map_or(RemotePrincipal::Anonymous, RemotePrincipal::Token),
            is_primary_token: self.inner.tokens.is_primary_token(principal),
            is_rate_limited,
            is_local: true,
            command: encoded,
        };
        self.send_to_leader(&request).await
    }

    /// Waits until the command fits within the size limit for all uncommitted commands, reserves
    /// disk space for it, authorizes it and commits it.
    async fn reserve_capacity_and_commit(
        &self,
        caller: GateCaller<'_>,
        encoded: &EncodedCommand,
    ) -> Result<LeaderResponse<Reply>, ProposeError> {
        let inner = &self.inner;
        let consensus = inner.consensus.load_full();
        inner.health.ensure_writable()?;
        if inner.is_restarting() {
            return Ok(LeaderResponse::NotLeader);
        }
        if let Command::Restore(_) = encoded.command() {
            // A restore needs disk space for a second copy of the uploaded backup, alongside the
            // catalog that it replaces.
            let state = consensus.mirror_writer.latest_applied_state();
            inner.health.ensure_free_space(
                state.catalog.restore_in_progress().map_or(0, |staged| staged.size_bytes()),
            )?;
        }
        // `COMMAND_BYTES_MAX` is below the semaphore's capacity, so a single command always fits.
        let size = u32::try_from(encoded.bytes().len()).unwrap_or(u32::MAX);
        let permits = Arc::clone(&inner.command_permits);
        let permit =
            permits.acquire_many_owned(size).await.map_err(|_closed| ProposeError::Stopping)?;
        // Check the disk space after acquiring the permits, because it may have run out during a
        // long wait.
        inner.health.reserve_space(encoded.bytes().len())?;
        let (responder, response) = CommandResponder::new(permit);
        let submit = |Admission { leader, unapplied }| {
            consensus.command_queue.push(PendingCommand {
                encoded: encoded.with_timestamp((inner.clock)()),
                responder: responder.with_unapplied_command(unapplied),
                leader,
            });
        };
        if !self.admit_command(&consensus, caller, encoded.command(), submit).await? {
            return Ok(LeaderResponse::NotLeader);
        }
        self.complete_command(&consensus, response).await
    }

    /// Waits until a submitted command is committed and applied. Cancelling the caller does not
    /// cancel the command.
    async fn complete_command(
        &self,
        consensus: &Consensus,
        response: ResponseReceiver<ClientWriteResult<TypeConfig>>,
    ) -> Result<LeaderResponse<Reply>, ProposeError> {
        metrics::counter!("consul.raft.apply").increment(1);
        let started = Instant::now();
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
            // The outcome is unknown, because the next leader may still have the entry in its log.
            Err(ClientWriteError::LogEntryDiscarded(_)) => Err(ProposeError::Unknown),
            // These errors occur only for membership changes.
            Err(
                ClientWriteError::PreconditionFailed(_)
                | ClientWriteError::ChangeMembershipError(_),
            ) => Err(ProposeError::NoLeader),
        }
    }

    /// Waits for a command's result, which openraft withholds for as long as there is no quorum.
    /// Returns `None` if openraft stopped in the meantime.
    async fn wait_for_commit(
        &self,
        consensus: &Consensus,
        mut response: ResponseReceiver<ClientWriteResult<TypeConfig>>,
    ) -> Result<Option<ClientWriteResult<TypeConfig>>, ProposeError> {
        loop {
            match timeout(self.inner.leader_timeout, &mut response).await {
                Ok(Ok((written, _permit))) => return Ok(Some(written)),
                Ok(Err(_dropped)) => return Ok(None),
                // With a quorum, the delay is caused by a slow disk, which has its own timeout.
                Err(_elapsed) if self.has_quorum(consensus) => {}
                Err(_elapsed) => return Err(ProposeError::Unknown),
            }
        }
    }

    /// Returns whether this server is the leader and a quorum has responded recently.
    pub(super) fn has_quorum(&self, consensus: &Consensus) -> bool {
        let metrics = consensus.metrics_rx.borrow_watched();
        metrics.state == ServerState::Leader
            && self.inner.time_since_last_contact(&metrics) < self.inner.leader_timeout
    }

    /// Builds the error for a command that openraft dropped without a result. The outcome is
    /// uncertain, because the command may have been replicated or persisted.
    async fn dropped_command_error(&self, consensus: &Consensus) -> ProposeError {
        let error = match consensus.raft.with_raft_state(|_| ()).await {
            Err(fatal) => self.fatal_to_propose_error(&fatal),
            Ok(()) if self.inner.is_stopping() => ProposeError::Stopping,
            Ok(()) => match self.inner.health.write_rejection_error() {
                Some(storage_error) => storage_error,
                // A restart with new timeouts stops the command queue before openraft.
                None if consensus.stopped.is_cancelled() => ProposeError::Unknown,
                None => restart_required_error("Raft dropped a write without a result"),
            },
        };
        match error {
            ProposeError::Unknown => error,
            _ => ProposeError::Unconfirmed(error.to_string()),
        }
    }

    /// Converts a fatal openraft error into the error for a request that openraft never received.
    pub(super) fn fatal_to_propose_error(&self, fatal: &Fatal<TypeConfig>) -> ProposeError {
        if self.inner.is_stopping() {
            return ProposeError::Stopping;
        }
        match self.inner.health.write_rejection_error() {
            Some(storage_error) => storage_error,
            // openraft will restart, and the outcome of its last writes is unknown until then.
            None if self.inner.can_restart() => ProposeError::Unknown,
            None => restart_required_error(&format!("Raft stopped ({fatal})")),
        }
    }
}
