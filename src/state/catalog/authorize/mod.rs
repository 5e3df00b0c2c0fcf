//! Decides whether a token may submit a command. This is the only place that does so.
//!
//! A command that changes nodes, services or checks is applied to a copy of the catalog, and is
//! judged by the rows that it changed (see `effects.rs`). Any other command changes only the row
//! that it names. The caller needs write access to the old and the new owner of each row, except in
//! these cascades:
//!
//! - Write access to a node allows deleting its services and checks, and putting its services into
//!   maintenance. Deleting the node also deletes its coordinates.
//! - A session ends if its node is deleted, or if one of its checks fails or is deleted.
//! - The end of a session releases or deletes its keys, and deletes its prepared queries.
//! - A session check follows the sessions that have its session name.
//! - Maintenance checks follow the cluster's records, and a failed primary is held back.
//!
//! The rows that a command names need the same access even if nothing changes, or the result would
//! reveal their content.

mod effects;

mod footprint;

use lictor_base::model::cluster::enrolment::Machine;
use lictor_base::model::maintenance::MaintenanceTarget;
use lictor_base::model::name::{KvKey, NodeName, ServiceName};
use lictor_base::model::prepared_query::{PreparedQuery, PreparedQueryId};
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_base::model::session::SessionId;
use lictor_base::model::uuid_text::UuidText;

pub use self::footprint::{Footprint, predict};
use crate::acl::stored::SecretHash;
use crate::acl::{Authorizer, Denial, NamedResource, TokenResolver};
use crate::catalog::command::{Deregistration, FailoverAction, KvDeleteTree, MaintenanceEnd};
use crate::catalog::operation::TxnOperation;
use crate::catalog::{Catalog, Command};

/// The token on whose behalf a command is proposed, and its permissions.
#[derive(Clone, Debug)]
pub struct WriteAuthorizer {
    acl: Authorizer,
    secret: Option<TokenSecret>,
}

impl WriteAuthorizer {
    /// Resolves the token of `principal`.
    ///
    /// # Errors
    /// Returns [`Denial::Token`] if the token is unknown or cannot be looked up.
    pub fn resolve(tokens: &dyn TokenResolver, principal: &Principal) -> Result<Self, Denial> {
        let secret = tokens.token_secret_for_principal(principal);
        Ok(Self { acl: tokens.authorizer(principal)?, secret })
    }

    /// Disables `log_missing_rules`, for a command that is also authorized elsewhere.
    #[must_use]
    pub fn without_missing_rule_log(self) -> Self {
        Self { acl: self.acl.without_missing_rule_log(), ..self }
    }

    /// Returns whether [`WriteAuthorizer::authorize`] reads nodes, services, checks, sessions or
    /// prepared queries for a command with this footprint.
    #[must_use]
    pub fn depends_on_catalog(&self, footprint: &Footprint<'_>) -> bool {
        !self.acl.allows_all() && matches!(footprint, Footprint::Catalog | Footprint::Transaction)
    }

    /// Checks that the token may apply `command` to `catalog`. Returns the resulting catalog if the
    /// check has computed it.
    ///
    /// # Errors
    /// Returns the first missing permission or, for a transaction, that of each operation.
    pub fn authorize(
        &self,
        catalog: &Catalog,
        command: &Command,
    ) -> Result<Option<Catalog>, Denial> {
        let acl = &self.acl;
        if acl.allows_all() {
            return Ok(None);
        }
        match command {
            Command::Register(_) | Command::Welcome(_) | Command::Deregister(_) => {
                return effects::authorize_and_apply(self, catalog, command).map(Some);
            }
            Command::Transact(transaction) => {
                let denied = self.find_denied_operations(catalog, &transaction.operations);
                if denied.is_empty() { Ok(()) } else { Err(Denial::Operations(denied)) }
            }
            Command::KvSet(set) => self.require_key(&set.key),
            Command::KvAcquire(lock) | Command::KvRelease(lock) => self.require_key(&lock.key),
            Command::KvDelete(delete) => self.require_key(&delete.key),
            Command::KvDeleteTree(tree) => self.require_tree(tree),
            Command::SessionCreate(session) => Denial::unless(acl.can_write_session(&session.node)),
            Command::SessionDestroy(destroy) if catalog.session(destroy.id).is_none() => {
                Err(Denial::UnknownTarget(format!("Unknown session \"{}\"", destroy.id)))
            }
            Command::SessionDestroy(destroy) => self.require_session(catalog, destroy.id),
            Command::UpdateCoordinate(update) => Denial::require(
                acl.can_write_node(&update.node),
                "node:write",
                update.node.as_str(),
            ),
            Command::PreparedQueryCreate(query) | Command::PreparedQueryUpdate(query) => {
                self.require_query(query).and(self.require_stored_query(catalog, &query.id))
            }
            Command::PreparedQueryDelete(delete) => self.require_stored_query(catalog, &delete.id),
            Command::MaintenanceStart(start) => {
                self.require_maintenance_start(catalog, &start.target)
            }
            Command::MaintenanceEnd(MaintenanceEnd { target, .. }) => {
                let stored = catalog.stored_service_of(target);
                acl.require_maintenance(target, stored.or(catalog.registered_service_of(target)))
            }
            Command::Failover(update) => self.require_failover(catalog, &update.action),
            Command::AutopilotSet(_) | Command::AuthoritySet(_) => self.require_operator(),
            Command::AclTokenDelete(delete) if self.is_own_login(catalog, &delete.id) => Ok(()),
            Command::AclTokenSet(_)
            | Command::AclTokenDelete(_)
            | Command::AclPolicySet(_)
            | Command::AclPolicyDelete(_)
            | Command::AclRoleSet(_)
            | Command::AclRoleDelete(_)
            | Command::AuthMethodSet(_)
            | Command::AuthMethodDelete(_)
            | Command::BindingRuleSet(_)
            | Command::BindingRuleDelete(_)
            | Command::KvForget(_)
            | Command::StagePart(_)
            | Command::Restore(_)
            | Command::DropStaged(_)
            | Command::JoinTokenCreate(_)
            | Command::JoinTokenRevoke(_)
            | Command::MachineRemove(_) => Denial::require(acl.can_write_acl(), "acl:write", ""),
            // A server proposes these itself, if necessary after it has verified a credential other
            // than a token.
            Command::AclBootstrap(_)
            | Command::AclLogin(_)
            | Command::AclRevocationsRecord(_)
            | Command::Enrol(_)
            | Command::ZoneUpdate(_)
            | Command::DnsSettingsChanged(_)
            | Command::KvLossRecord(_)
            | Command::ReapTombstones(_)
            | Command::Unknown => Err(Denial::Undisclosed),
        }?;
        Ok(None)
    }

    /// Returns the position and the denial of each operation that the token may not perform.
    ///
    /// Each operation sees the effects of the earlier allowed ones, as if all conditions held. A transaction
    /// is atomic, so it has either those effects or none.
    #[must_use]
    pub fn find_denied_operations(
        &self,
        catalog: &Catalog,
        operations: &[TxnOperation],
    ) -> Vec<(usize, Denial)> {
        if self.acl.allows_all() {
            return Vec::new();
        }
        let mut draft = catalog.clone();
        let results = operations.iter().map(|operation| self.authorize_step(&mut draft, operation));
        results.enumerate().filter_map(|(index, result)| Some((index, result.err()?))).collect()
    }

    /// Checks access to `operator`, which changes to the Raft membership need.
    ///
    /// # Errors
    /// Returns the missing permission.
    pub fn require_operator(&self) -> Result<(), Denial> {
        Denial::require(self.acl.can_write_operator(), "operator:write", "")
    }

    /// Checks access to a session, if it exists.
    ///
    /// # Errors
    /// Returns [`Denial::Undisclosed`] without `session:write` on the session's node.
    pub fn require_session(&self, catalog: &Catalog, id: SessionId) -> Result<(), Denial> {
        Denial::unless(catalog.session(id).is_none_or(|it| self.acl.can_write_session(&it.node)))
    }

    /// Another service may have reused the instance's ID, so the record can change its owner.
    fn require_maintenance_start(
        &self,
        catalog: &Catalog,
        target: &MaintenanceTarget,
    ) -> Result<(), Denial> {
        let new = catalog
            .registered_service_of(target)
            .or_else(|| catalog.stored_service_of(target))
            .or_else(|| catalog.service_awaiting(target));
        let old = catalog.maintenance(target).and_then(|it| it.service());
        self.acl.require_maintenance(target, new)?;
        self.acl.require_maintenance(target, old.or(new))
    }

    fn require_failover(&self, catalog: &Catalog, action: &FailoverAction) -> Result<(), Denial> {
        let target = match action {
            FailoverAction::AwaitStartup(node, id) => {
                MaintenanceTarget::Instance(node.clone(), id.clone())
            }
            FailoverAction::Confirm(name) => MaintenanceTarget::Service(name.clone()),
            FailoverAction::Leave(node) => {
                let command = Command::Deregister(Deregistration::of_node(node.clone()));
                return self.authorize(catalog, &command).map(drop);
            }
            FailoverAction::Migrate
            | FailoverAction::TakeOver(..)
            | FailoverAction::Review(_)
            | FailoverAction::MarkUnconfirmed => {
                return Err(Denial::Undisclosed);
            }
        };
        self.acl.require_maintenance(&target, catalog.registered_service_of(&target))
    }

    fn authorize_step(&self, draft: &mut Catalog, operation: &TxnOperation) -> Result<(), Denial> {
        let command = match operation {
            // The results of these reads are filtered.
            TxnOperation::KvGet { .. }
            | TxnOperation::KvGetOrEmpty { .. }
            | TxnOperation::Get { .. }
            | TxnOperation::GetNodeById { .. }
            | TxnOperation::Impossible { .. } => return Ok(()),
            TxnOperation::KvGetTree { prefix } => {
                return Denial::require(self.acl.can_list_keys(prefix), "key:list", prefix);
            }
            TxnOperation::KvCheckIndex { key, .. }
            | TxnOperation::KvCheckSession { key, .. }
            | TxnOperation::KvCheckNotExists { key } => {
                return Denial::require(self.acl.can_read_key(key), "key:read", key);
            }
            TxnOperation::KvSet(set) => return self.require_key(&set.key),
            TxnOperation::KvAcquire(lock) | TxnOperation::KvRelease(lock) => {
                return self.require_key(&lock.key);
            }
            TxnOperation::KvDelete(delete) => return self.require_key(&delete.key),
            TxnOperation::KvDeleteTree(tree) => return self.require_tree(tree),
            TxnOperation::SessionDestroy(destroy) => {
                return self.require_session(draft, destroy.id);
            }
            TxnOperation::Unknown => return Err(Denial::Undisclosed),
            TxnOperation::Register { registration, .. } => Command::Register(registration.clone()),
            TxnOperation::Deregister { subject, .. } => {
                Command::Deregister(subject.to_deregistration())
            }
        };
        match effects::authorize_and_apply(self, draft, &command) {
            // As in Consul, a transaction may delete what is already gone. Its owner is unknown.
            Err(Denial::UnknownTarget(_))
                if matches!(command, Command::Deregister(_))
                    && self.acl.can_write_any(NamedResource::Service) => {}
            result => *draft = result?,
        }
        Ok(())
    }

    fn require_key(&self, key: &KvKey) -> Result<(), Denial> {
        Denial::require(self.acl.can_write_key(key), "key:write", key)
    }

    fn require_tree(&self, KvDeleteTree { prefix }: &KvDeleteTree) -> Result<(), Denial> {
        Denial::require(self.acl.can_write_key_prefix(prefix), "key:write", prefix)
    }

    /// As in Consul, knowing the ID of an unnamed query is enough to modify it.
    fn require_query(&self, query: &PreparedQuery) -> Result<(), Denial> {
        Denial::unless(query.name_for_acl_rules().is_none_or(|name| self.acl.can_write_query(name)))
    }

    fn require_stored_query(&self, catalog: &Catalog, id: &PreparedQueryId) -> Result<(), Denial> {
        catalog.prepared_query(id).map_or(Ok(()), |stored| self.require_query(stored))
    }

    /// Returns whether `accessor` identifies this token, and a login created it.
    fn is_own_login(&self, catalog: &Catalog, accessor: &UuidText) -> bool {
        let token = self.secret_hash().and_then(|secret| catalog.acl_token_by_secret(secret));
        token.is_some_and(|token| token.accessor == *accessor && token.method.is_some())
    }

    /// Returns whether the token may register `service` on `node`.
    ///
    /// A machine's agent token has only a node identity, because `service:write` would apply to
    /// every node. It may also register its join token's services on its own node.
    fn can_register(&self, catalog: &Catalog, node: &NodeName, service: &ServiceName) -> bool {
        self.machine(catalog).is_some_and(|it| it.node == *node && it.may_register(service))
            || self.acl.can_write_service(service)
    }

    fn machine<'a>(&self, catalog: &'a Catalog) -> Option<&'a Machine> {
        if !catalog.pki().has_machines() {
            return None;
        }
        Some(catalog.machine_by_agent_token(self.secret_hash()?)?)
    }

    fn secret_hash(&self) -> Option<SecretHash> {
        self.secret.as_ref().map(|secret| SecretHash::from_secret(secret.as_str()))
    }
}

impl Authorizer {
    /// Checks access to the maintenance of `target`. `service` is that of an instance, if known.
    ///
    /// # Errors
    /// Returns the missing permission.
    pub fn require_maintenance(
        &self,
        target: &MaintenanceTarget,
        service: Option<&ServiceName>,
    ) -> Result<(), Denial> {
        match target {
            MaintenanceTarget::Node(node) => {
                Denial::require(self.can_write_node(node), "node:write", node.as_str())
            }
            MaintenanceTarget::Instance(node, _) => Denial::unless(
                service.is_some_and(|it| self.can_write_service(it)) || self.can_write_node(node),
            ),
            MaintenanceTarget::Service(name) => {
                Denial::require(self.can_write_service(name), "service:write", name.as_str())
            }
        }
    }
}

#[cfg(test)]
mod tests;
