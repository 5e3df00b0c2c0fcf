//! Selects the token for each command of a sync. A command is proposed once, with one token.
//!
//! | command | token |
//! |---|---|
//! | a definition with a token | that token |
//! | a service's maintenance check | the service's token if it suffices, else as below |
//! | any other definition, or a removal | the default token if it suffices, else the agent's rights |
//! | the node | the agent's rights |
//!
//! The agent's rights are safe for these commands, because the agent task has already authorized
//! every local change that an API caller requested.

use std::sync::Arc;

use lictor_base::model::check::Check;
use lictor_base::model::principal::Principal;
use lictor_state::acl::TokenResolver;
use lictor_state::acl::stored::ANONYMOUS_SECRET;
use lictor_state::catalog::authorize::WriteAuthorizer;
use lictor_state::catalog::command::{Deregistration, DeregistrationTarget, Registration};
use lictor_state::catalog::{Command, View};

use crate::LocalView;
use crate::maintenance::is_service_maintenance_check;

/// The state from which the tokens of a sync are selected.
pub(super) struct PrincipalSelector<'a> {
    pub(super) tokens: &'a dyn TokenResolver,
    pub(super) local: Arc<LocalView>,
    pub(super) view: Arc<View>,
}

impl PrincipalSelector<'_> {
    pub(super) async fn select(&self, command: &Command) -> Principal {
        let is_node = matches!(command, Command::Register(it) if it.node_info.is_some());
        if is_node || !self.tokens.is_acl_enabled() {
            return Principal::Agent;
        }
        if let Some(own) = self.definition_token(command)
            && (!self.is_maintenance(command) || self.is_allowed(&own, command).await)
        {
            return own;
        }
        // A server's own rights are unlimited, so it never needs the default token.
        let default = self.tokens.token_secret_for_principal(&Principal::Anonymous);
        let has_default = default.is_some_and(|secret| secret.as_str() != ANONYMOUS_SECRET);
        let is_usable = has_default && !self.view.has_entire_catalog();
        if is_usable && self.is_allowed(&Principal::Anonymous, command).await {
            Principal::Anonymous
        } else {
            Principal::Agent
        }
    }

    /// Returns the removals that must precede `command`, because the catalog still has one of its
    /// IDs under a previous owner that its token cannot write.
    ///
    /// What the leader maintains is never removed. A definition needs its own rights to replace it.
    pub(super) async fn plan_displacements(&self, command: &Command) -> Vec<Command> {
        let Command::Register(registration) = command else { return Vec::new() };
        let Registration { node, service, checks, .. } = &**registration;
        let Some(entry) = self.view.node(node.folded()) else { return Vec::new() };
        let services = service.iter().filter_map(|service| {
            let stored = entry.services.get(&service.id)?;
            (stored.name != service.name && !stored.is_leader_managed())
                .then(|| DeregistrationTarget::Service(stored.id.clone()))
        });
        let checks = checks.iter().filter_map(|check| {
            let stored = entry.checks.get(&check.id)?;
            (stored.service.as_ref().map(|it| &it.id) != check.service_id.as_ref()
                && !stored.is_leader_managed())
            .then(|| DeregistrationTarget::Check(stored.id.clone()))
        });
        let remove = |target| Command::Deregister(Deregistration { node: node.clone(), target });
        let removals: Vec<Command> = services.chain(checks).map(remove).collect();
        if removals.is_empty() || self.is_allowed(&self.select(command).await, command).await {
            return Vec::new();
        }
        removals
    }

    /// Returns the token of the service that a command concerns, or else that of its checks.
    fn definition_token(&self, command: &Command) -> Option<Principal> {
        let (service, check) = match command {
            Command::Register(registration) => {
                let check = registration.checks.first();
                let service = registration.service.as_ref().map(|service| &service.id);
                (service.or_else(|| check?.service_id.as_ref()), check.map(|check| &check.id))
            }
            _ => (Some(&self.removed_maintenance_check(command)?.service.as_ref()?.id), None),
        };
        let service = service.and_then(|id| Some(&self.local.services.get(id)?.definition.token));
        let check = check.and_then(|id| Some(&self.local.checks.get(id)?.definition.token));
        let secret = [service, check].into_iter().flatten().find(|token| !token.is_empty())?;
        Some(Principal::from_secret(Some(secret)))
    }

    /// Returns whether a command only starts or ends the maintenance of a service.
    fn is_maintenance(&self, command: &Command) -> bool {
        let Command::Register(registration) = command else {
            return self.removed_maintenance_check(command).is_some();
        };
        registration.service.is_none()
            && registration
                .checks
                .iter()
                .all(|check| is_service_maintenance_check(&self.local, &check.id))
    }

    fn removed_maintenance_check(&self, command: &Command) -> Option<&Arc<Check>> {
        let Command::Deregister(Deregistration { node, target: DeregistrationTarget::Check(id) }) =
            command
        else {
            return None;
        };
        self.view.node(node.folded())?.checks.get(id).filter(|check| check.is_maintenance())
    }

    /// Returns whether the servers would authorize `command`, as far as this agent can tell.
    async fn is_allowed(&self, principal: &Principal, command: &Command) -> bool {
        if let Some(lookup) = self.tokens.fetch_token(principal)
            && lookup.await.is_err()
        {
            return false;
        }
        WriteAuthorizer::resolve(self.tokens, principal).is_ok_and(|writer| {
            writer.without_missing_rule_log().authorize(&self.view, command).is_ok()
        })
    }
}
