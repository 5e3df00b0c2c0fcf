//! Authorizes each command on the leader, against the state in which it will be applied.
//!
//! That state is the published catalog plus the commands that are still being replicated. The gate
//! admits commands one at a time, in the order of the log, and tracks the unapplied ones by their
//! [`Footprint`]. It predicts their effects on the catalog, so that writes stay pipelined. A command
//! waits only for a change to its token's permissions, or for effects that were not predicted.
//!
//! The log contains only authorized commands, so followers and other versions need no ACL logic to
//! apply it.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Weak};

use lictor_base::model::principal::Principal;
use lictor_base::model::uuid_text::UuidText;
use lictor_state::acl::stored::SecretHash;
use lictor_state::acl::{Denial, TokenError};
use lictor_state::catalog::authorize::{Footprint, WriteAuthorizer, predict};
use lictor_state::catalog::{Catalog, Command};
use lictor_state::cluster::ProposeError;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use crate::raft::node::RaftNode;
use crate::raft::node::consensus::Consensus;
use crate::raft::node::leader_request::{BarrierRequest, LeaderResponse};
use crate::raft::responder::UnappliedCommand;
use crate::raft::types::LeaderId;

/// Tracks the commands that this leader has admitted but not yet applied. The lock is fair, so a
/// waiting command cannot be starved by later ones.
#[derive(Default)]
pub(super) struct WriteGate(Mutex<AdmittedCommands>);

/// The caller of a command.
#[derive(Clone, Copy)]
pub(super) struct GateCaller<'a> {
    /// A token, or `Principal::Agent` for a command that a server has issued itself.
    pub(super) principal: &'a Principal,
    /// Whether another server has authorized the command against its own, possibly older, catalog.
    pub(super) is_forwarded: bool,
    /// Whether that server has resolved the token in the primary datacenter.
    pub(super) is_primary_token: bool,
}

/// The permission to append one command to the log.
pub(super) struct Admission {
    /// The only leader that may append it. Another term may have a different log.
    pub(super) leader: Option<LeaderId>,
    pub(super) unapplied: UnappliedCommand,
}

/// The unapplied commands of one term, counted by footprint.
#[derive(Default)]
struct AdmittedCommands {
    term: u64,
    /// Whether the published catalog includes all entries of earlier terms.
    is_caught_up: bool,
    /// The commands that may change the permissions of any token.
    permissions: TaskTracker,
    /// The changes to each token, by accessor ID.
    tokens: BTreeMap<UuidText, TaskTracker>,
    /// The commands that may change nodes, services, checks, sessions or prepared queries.
    catalog: TaskTracker,
    /// The catalog after the last of those, if it was predicted and is still unapplied.
    predicted: Weak<Catalog>,
    /// The number of commands since the prediction started from the published catalog.
    prediction_length: usize,
}

impl RaftNode {
    /// Authorizes `command`, and calls `submit` before it admits any other command. Returns `false`
    /// if this server is not the leader.
    pub(super) async fn admit_command(
        &self,
        consensus: &Consensus,
        caller: GateCaller<'_>,
        command: &Command,
        submit: impl FnOnce(Admission) + Send,
    ) -> Result<bool, ProposeError> {
        if !self.inner.tokens.is_acl_enabled() {
            submit(Admission { leader: None, unapplied: UnappliedCommand::default() });
            return Ok(true);
        }
        self.fetch_primary_token(caller.principal).await;
        let result = {
            let mut admission = pin!(self.admit_in_order(consensus, caller, command, submit));
            loop {
                match timeout(self.inner.leader_timeout, &mut admission).await {
                    Ok(result) => break result,
                    // With a quorum, the delay is caused by a slow disk, which has its own timeout.
                    Err(_elapsed) if self.has_quorum(consensus) => {}
                    Err(_elapsed) => return Ok(false),
                }
            }
        };
        match result {
            Ok(is_admitted) => Ok(is_admitted),
            // A deposed leader may not know the token or its latest permissions.
            Err(denial) if self.catch_up_as_leader().await => Err(denial.into()),
            Err(_) => Ok(false),
        }
    }

    /// Authorizes a command before this server forwards it. While the primary datacenter is
    /// unreachable, the leader relies on this check for a token that only this server has cached.
    pub(super) async fn authorize_before_forwarding(
        &self,
        principal: &Principal,
        command: &Command,
    ) -> Result<(), ProposeError> {
        let check = |writer: &WriteAuthorizer, catalog: &Catalog| {
            writer.authorize(catalog, command).map(drop)
        };
        match self.authorize_locally(principal, check) {
            Ok(()) => Ok(()),
            // The leader may have granted more than this server knows.
            Err(_) => self.authorize_after_barrier(principal, check).await,
        }
    }

    /// Authorizes a request against a catalog that has every acknowledged write. This suffices for
    /// requests that add no command to the log.
    pub(super) async fn authorize_after_barrier(
        &self,
        principal: &Principal,
        check: impl Fn(&WriteAuthorizer, &Catalog) -> Result<(), Denial> + Send,
    ) -> Result<(), ProposeError> {
        if self.inner.tokens.token_secret_for_principal(principal).is_some() {
            self.wait_for_read_barrier(false).await?;
            self.fetch_primary_token(principal).await;
        }
        Ok(self.authorize_locally(principal, check)?)
    }

    fn authorize_locally(
        &self,
        principal: &Principal,
        check: impl Fn(&WriteAuthorizer, &Catalog) -> Result<(), Denial>,
    ) -> Result<(), Denial> {
        let writer = WriteAuthorizer::resolve(&*self.inner.tokens, principal)?;
        check(&writer, &self.inner.publisher.load())
    }

    async fn admit_in_order(
        &self,
        consensus: &Consensus,
        caller: GateCaller<'_>,
        command: &Command,
        submit: impl FnOnce(Admission),
    ) -> Result<bool, Denial> {
        let mut admitted = consensus.gate.0.lock().await;
        let (state, term) = {
            let metrics = consensus.metrics_rx.borrow_watched();
            (metrics.state, metrics.current_term)
        };
        if state != ServerState::Leader {
            return Ok(false);
        }
        if admitted.term != term {
            *admitted = AdmittedCommands { term, ..AdmittedCommands::default() };
        }
        let mut after = None;
        if let Some(secret) = caller.principal.secret() {
            admitted.is_caught_up = admitted.is_caught_up || self.catch_up_as_leader().await;
            if !admitted.is_caught_up {
                return Ok(false);
            }
            self.wait_for_permission_changes(&mut admitted, secret).await;
            after = self.authorize_in_order(&mut admitted, caller, command).await?;
        }
        let leader = Some(LeaderId { term, node_id: self.inner.id });
        let unapplied = admitted.record(command, after, || self.is_append_certain(consensus));
        submit(Admission { leader, unapplied });
        Ok(true)
    }

    async fn wait_for_permission_changes(&self, admitted: &mut AdmittedCommands, secret: &str) {
        wait_until_applied(&admitted.permissions).await;
        admitted.tokens.retain(|_, unapplied| !unapplied.is_empty());
        if admitted.tokens.is_empty() {
            return;
        }
        let token =
            self.inner.publisher.load().acl_token_by_secret(SecretHash::from_secret(secret));
        if let Some(unapplied) = token.and_then(|token| admitted.tokens.get(&token.accessor)) {
            wait_until_applied(unapplied).await;
        }
    }

    /// Authorizes the next command of the log. Returns the catalog after it, if that is needed to
    /// authorize later commands.
    async fn authorize_in_order(
        &self,
        admitted: &mut AdmittedCommands,
        caller: GateCaller<'_>,
        command: &Command,
    ) -> Result<Option<Catalog>, Denial> {
        let writer = match WriteAuthorizer::resolve(&*self.inner.tokens, caller.principal) {
            Ok(writer) if caller.is_forwarded => writer.without_missing_rule_log(),
            // The primary datacenter is unreachable, and only the forwarding server has the token
            // in its cache.
            Err(Denial::Token(TokenError::Denied))
                if caller.is_forwarded && caller.is_primary_token =>
            {
                return Ok(None);
            }
            resolved => resolved?,
        };
        let footprint = command.footprint();
        if !writer.depends_on_catalog(&footprint) {
            return writer.authorize(&self.inner.publisher.load(), command);
        }
        let predicted = admitted.predicted.upgrade();
        if predicted.is_none() {
            wait_until_applied(&admitted.catalog).await;
            admitted.prediction_length = 0;
        }
        let view = self.inner.publisher.load();
        let before = predicted.as_deref().unwrap_or(&view);
        let after = writer.authorize(before, command)?;
        Ok(after.or_else(|| (footprint == Footprint::Catalog).then(|| predict(before, command))))
    }

    /// Returns whether openraft will append a command that is submitted now. It rejects commands, in
    /// the same term, while no quorum has responded for `election_timeout_max`.
    fn is_append_certain(&self, consensus: &Consensus) -> bool {
        let metrics = consensus.metrics_rx.borrow_watched();
        self.inner.time_since_last_contact(&metrics) < consensus.timing.election_timeout_min()
    }

    /// Confirms the leadership, and waits until the published catalog has all committed entries.
    async fn catch_up_as_leader(&self) -> bool {
        match BarrierRequest::LEASE.confirm(self).await {
            Ok(LeaderResponse::Done { index, .. }) => self.wait_until_entry_visible(index).await,
            Ok(LeaderResponse::NotLeader) | Err(_) => false,
        }
    }

    /// Loads a token of the primary datacenter into the cache.
    pub(super) async fn fetch_primary_token(&self, principal: &Principal) {
        if let Some(lookup) = self.inner.tokens.fetch_token(principal) {
            // Resolving the token reports a failure.
            let _ = lookup.await;
        }
    }
}

impl AdmittedCommands {
    /// Records an admitted command. `after` is the catalog after it, if that is already known.
    fn record(
        &mut self,
        command: &Command,
        after: Option<Catalog>,
        is_append_certain: impl FnOnce() -> bool,
    ) -> UnappliedCommand {
        let mut predicted = None;
        let mut permissions = None;
        match command.footprint() {
            Footprint::Nothing => return UnappliedCommand::default(),
            Footprint::Token(accessor) => {
                self.tokens.retain(|_, unapplied| !unapplied.is_empty());
                let token = self.tokens.entry(accessor.clone()).or_default().token();
                return UnappliedCommand { _predicted: None, _counts: [Some(token), None] };
            }
            Footprint::Everything => permissions = Some(self.permissions.token()),
            Footprint::Catalog
                if self.prediction_length < PREDICTION_LENGTH_MAX && is_append_certain() =>
            {
                let after = after.or_else(|| Some(predict(&*self.predicted.upgrade()?, command)));
                predicted = after.map(Arc::new);
                self.prediction_length += 1;
            }
            Footprint::Catalog | Footprint::Transaction => {}
        }
        self.predicted = predicted.as_ref().map_or_default(Arc::downgrade);
        UnappliedCommand {
            _predicted: predicted,
            _counts: [Some(self.catalog.token()), permissions],
        }
    }
}

async fn wait_until_applied(commands: &TaskTracker) {
    if !commands.is_empty() {
        // A closed tracker still accepts tokens.
        commands.close();
        commands.wait().await;
    }
}

/// The number of commands after which the prediction restarts from the published catalog. The two
/// share less memory with every command.
const PREDICTION_LENGTH_MAX: usize = 4096;
