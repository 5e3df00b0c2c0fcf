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

use crate::raft::health::refusal;
use crate::raft::meter::time_proposal;
use crate::raft::node::RaftNode;
use crate::raft::node::consensus::Consensus;
use crate::raft::node::order::{LeaderOrder, Performed};
use crate::raft::responder::{Responder, Response};
use crate::raft::types::{Proposal, TypeConfig};

/// A command, and who asks for it.
#[derive(Serialize, Deserialize)]
pub(super) struct Write {
    /// So that the leader can decide whether to allow it. Today the server that a client asks has vetted the command with
    /// the same tokens.
    principal: Principal,
    proposal: Proposal,
}

impl LeaderOrder for Write {
    const METHOD: RpcMethod = RpcMethod::Propose;
    // Another client may have overwritten the value meanwhile.
    const IS_REPEATABLE: bool = false;
    type Result = Reply;

    async fn perform(&self, node: &RaftNode) -> Result<Performed<Reply>, ProposeError> {
        let (monitor, consensus) = (&node.inner.monitor, &node.inner.consensus);
        node.admit(&monitor.fit_to_servers(consensus, self.proposal.clone()).await?).await
    }
}

impl RaftNode {
    pub(super) async fn propose_command(
        &self,
        principal: &Principal,
        command: Command,
    ) -> Result<Reply, ProposeError> {
        let (names, begun) = (command.metrics(), Instant::now());
        metrics::counter!("consul.client.rpc").increment(1);
        let result = self.agree_on(principal, command).await;
        if let Some(names) = names {
            time_proposal(names, begun.elapsed());
        }
        result
    }

    async fn agree_on(
        &self,
        principal: &Principal,
        command: Command,
    ) -> Result<Reply, ProposeError> {
        if self.inner.is_stopping() {
            return Err(ProposeError::Stopping);
        }
        // Without its disk this server could not show what it has written.
        self.inner.health.check()?;
        let proposal = Proposal::new(command, (self.inner.clock)())?;
        let proposal = self.inner.monitor.fit_to_servers(&self.inner.consensus, proposal).await?;
        self.order(&Write { principal: principal.clone(), proposal }).await
    }

    /// Has a command agreed on once there is room for it.
    async fn admit(&self, proposal: &Proposal) -> Result<Performed<Reply>, ProposeError> {
        let inner = &self.inner;
        let consensus = inner.consensus.load_full();
        inner.health.check()?;
        if inner.is_between_runs() {
            return Ok(Performed::NotLeader);
        }
        if let Command::Restore(_) = proposal.command() {
            // What was set aside is written once more, beside what it replaces.
            let state = consensus.keeper.state();
            inner.health.find_room(
                state.catalog.staged_restore().map_or(0, |staged| staged.size_bytes()),
            )?;
        }
        // COMMAND_BYTES_MAX is below the budget, so one command always fits.
        let share = u32::try_from(proposal.bytes().len()).unwrap_or(u32::MAX);
        let room = Arc::clone(&inner.room);
        let permit =
            room.acquire_many_owned(share).await.map_err(|_closed| ProposeError::Stopping)?;
        // After the wait for the budget: who waited long must find room now.
        inner.health.admit(proposal.bytes().len())?;
        self.write(&consensus, proposal.proposed_at((inner.clock)()), permit).await
    }

    /// Has a command agreed on and applied. Who asked may go away meanwhile.
    async fn write(
        &self,
        consensus: &Consensus,
        proposal: Proposal,
        room: OwnedSemaphorePermit,
    ) -> Result<Performed<Reply>, ProposeError> {
        metrics::counter!("consul.raft.apply").increment(1);
        let begun = Instant::now();
        let (responder, response) = Responder::new(room);
        consensus.offers.offer(proposal, responder);
        let Some(written) = self.await_quorum(consensus, response).await? else {
            return Err(self.explain_silence(consensus).await);
        };
        match written {
            Ok(written) => {
                let time_ms = begun.elapsed().as_secs_f64() * 1_000.0;
                metrics::histogram!("consul.raft.commitTime").record(time_ms);
                Ok(Performed::Done { index: written.log_id.index, result: written.data })
            }
            Err(ClientWriteError::ForwardToLeader(_)) => Ok(Performed::NotLeader),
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
    async fn await_quorum(
        &self,
        consensus: &Consensus,
        mut response: Response<ClientWriteResult<TypeConfig>>,
    ) -> Result<Option<ClientWriteResult<TypeConfig>>, ProposeError> {
        loop {
            match timeout(self.inner.leader_hold, &mut response).await {
                Ok(Ok((written, _room))) => return Ok(Some(written)),
                Ok(Err(_dropped)) => return Ok(None),
                // The disk is slow, and has a time limit of its own.
                Err(_elapsed) if self.has_quorum(consensus) => {}
                Err(_elapsed) => return Err(ProposeError::Unknown),
            }
        }
    }

    /// Whether this server leads, and a quorum answered it lately.
    pub(super) fn has_quorum(&self, consensus: &Consensus) -> bool {
        let metrics = consensus.watched.borrow_watched();
        metrics.state == ServerState::Leader
            && self.inner.last_contact(&metrics) < self.inner.leader_hold
    }

    /// Why nobody said what became of a command. Other servers may have got it, and the disk may have kept it.
    async fn explain_silence(&self, consensus: &Consensus) -> ProposeError {
        let fault = match consensus.raft.with_raft_state(|_| ()).await {
            Err(fatal) => self.explain(&fatal),
            Ok(()) if self.inner.is_stopping() => ProposeError::Stopping,
            Ok(()) => {
                let known = self.inner.health.refusal();
                known.unwrap_or_else(|| refusal("the consensus forgot a write"))
            }
        };
        match fault {
            ProposeError::Unknown => fault,
            _ => ProposeError::Unconfirmed(fault.to_string()),
        }
    }

    /// Why the consensus stopped, for a caller whose request it never got.
    pub(super) fn explain(&self, fatal: &Fatal<TypeConfig>) -> ProposeError {
        if self.inner.is_stopping() {
            return ProposeError::Stopping;
        }
        match self.inner.health.refusal() {
            Some(known) => known,
            // It starts again, and only then knows what it had written.
            None if self.inner.can_restart() => ProposeError::Unknown,
            None => refusal(&format!("the consensus stopped ({fatal})")),
        }
    }
}
