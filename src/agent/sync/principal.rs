//! Selects the token with which a command of a sync is proposed.
//!
//! | command | token |
//! |---|---|
//! | a check from the API | the token of its request if that suffices, else as below |
//! | a service with a token, or its check | that token |
//! | a check from a file | its token |
//! | a maintenance check, or a withdrawal | its service's token if that suffices, else as below |
//! | an alias check, or a service that has a token only in a check | that token if it suffices, else as below |
//! | any other definition, or a removal | the default token if it suffices, else the agent's rights |
//! | the node | the agent's rights |
//!
//! The agent's rights are safe for these commands, because the agent task has already authorized
//! every local change that an API caller requested. A client agent that has adopted the ACLs of its
//! servers may have accepted a definition before that, so it never lends its rights to one.

use std::sync::Arc;

use lictor_base::model::check::Check;
use lictor_base::model::definition::Probe;
use lictor_base::model::principal::Principal;
use lictor_state::acl::TokenResolver;
use lictor_state::acl::stored::ANONYMOUS_SECRET;
use lictor_state::catalog::authorize::WriteAuthorizer;
use lictor_state::catalog::command::{
    Deregistration, DeregistrationTarget, FailoverAction, FailoverUpdate, Registration,
};
use lictor_state::catalog::{Command, View};

use crate::sync::removed::RemovedTokens;
use crate::{DefinitionSource, LocalCheck, LocalService, LocalView};

/// The state from which the tokens of a sync are selected.
pub(super) struct PrincipalSelector<'a> {
    pub(super) tokens: &'a dyn TokenResolver,
    pub(super) removed: &'a RemovedTokens,
    pub(super) local: Arc<LocalView>,
    pub(super) view: Arc<View>,
}

enum TokenUse {
    Required,
    /// The token is used only if it allows the command.
    Preferred,
}

impl PrincipalSelector<'_> {
    async fn select(&self, command: &Command) -> Principal {
        let is_node = matches!(command, Command::Register(it) if it.node_info.is_some());
        if is_node || !self.tokens.is_acl_enabled() {
            return Principal::Agent;
        }
        if let Some(own) = self.check_request_token(command)
            && self.is_allowed(&own, command).await
        {
            return own;
        }
        match self.definition_token(command) {
            Some((own, TokenUse::Required)) => return own,
            Some((own, TokenUse::Preferred)) if self.is_allowed(&own, command).await => return own,
            Some(_) | None => {}
        }
        if self.tokens.depends_on_server_acls() && self.registers_api_definition(command) {
            return Principal::Anonymous;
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

    /// Returns the token for `command`. For a deregistration, the token of the removed definition or
    /// of the check's service follows, because the agent's own tokens may be unable to write that.
    pub(super) async fn list_candidates(&self, command: &Command) -> Vec<Principal> {
        let mut candidates = vec![self.select(command).await];
        if self.tokens.is_acl_enabled() && matches!(command, Command::Deregister(_)) {
            let (service, _) = self.find_definitions(command);
            let service_token = || to_principal(self.local.token_of(service?));
            candidates.extend(self.removed.find(command).or_else(service_token));
        }
        candidates
    }

    /// Returns whether a command registers a service, or else a check, that came from the API.
    fn registers_api_definition(&self, command: &Command) -> bool {
        let (service, check) = self.find_definitions(command);
        let origin = if command.registrations().any(|it| it.service.is_some()) {
            service.map(|it| it.origin)
        } else {
            check.filter(|it| it.definition.probe != Probe::Maintenance).map(|it| it.origin)
        };
        origin == Some(DefinitionSource::Http)
    }

    /// Returns the service that a command concerns, and the first check that it registers.
    fn find_definitions(&self, command: &Command) -> (Option<&LocalService>, Option<&LocalCheck>) {
        let (service, check) = match command {
            Command::Register(registration) => {
                let check = registration.checks.first();
                let service = registration.service.as_ref().map(|it| &it.id);
                (service.or_else(|| check?.service_id.as_ref()), check)
            }
            Command::Failover(FailoverUpdate { action: FailoverAction::AwaitStartup(_, id) }) => {
                (Some(id), None)
            }
            _ => {
                let service = self.find_removed_check(command).and_then(|it| it.service.as_ref());
                (service.map(|it| &it.id), None)
            }
        };
        (
            service.and_then(|id| self.local.services.get(id)),
            check.and_then(|it| self.local.checks.get(&it.id)).map(|it| &**it),
        )
    }

    fn find_removed_check(&self, command: &Command) -> Option<&Check> {
        let Command::Deregister(Deregistration { node, target }) = command else { return None };
        let DeregistrationTarget::Check(id) = target else { return None };
        Some(self.view.node(node.folded())?.checks.get(id)?)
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

    /// Returns the token with which an API client registered the checks of `command`. It may be newer
    /// than that of their service, or may have expired since.
    fn check_request_token(&self, command: &Command) -> Option<Principal> {
        let Command::Register(registration) = command else { return None };
        let check = self.local.checks.get(&registration.checks.first()?.id)?;
        let secret = check.definition.token.as_str();
        (registration.service.is_none()
            && check.origin == DefinitionSource::Http
            && !secret.is_empty())
        .then(|| Principal::from_secret(Some(secret)))
    }

    /// Returns the token of the service that a command concerns, or else that of its checks.
    fn definition_token(&self, command: &Command) -> Option<(Principal, TokenUse)> {
        let (service, check) = self.find_definitions(command);
        let service_token = service.and_then(|it| to_principal(self.local.token_of(it)));
        let maintenance_token = || {
            let id = &service?.definition.id;
            let mut checks = self.local.checks_of(Some(id)).map(|check| &check.definition);
            let token =
                service_token.clone().or_else(|| checks.find_map(|it| to_principal(&it.token)));
            Some((token?, TokenUse::Preferred))
        };
        let registration = match command {
            Command::Register(registration) => registration,
            Command::Failover(_) => return maintenance_token(),
            _ if self.find_removed_check(command)?.is_maintenance() => return maintenance_token(),
            _ => return None,
        };
        if registration.service.is_some()
            && let Some(token) = service_token
        {
            return Some((token, TokenUse::Required));
        }
        let Some(check) = check.map(|check| &check.definition) else {
            // Only a withdrawal and the check of an ending maintenance have no local definition.
            return registration.checks.first().and_then(|_| maintenance_token());
        };
        let check_token = || to_principal(&check.token);
        let probe = &check.probe;
        if registration.service.is_some() {
            // Any caller may have replaced the service, while its checks kept their owner's token.
            if self.tokens.depends_on_server_acls() && self.registers_api_definition(command) {
                return None;
            }
            return Some((check_token()?, TokenUse::Preferred));
        }
        let (token, is_optional) = match service_token {
            Some(token) => (token, *probe == Probe::Maintenance),
            None if self.check_request_token(command).is_some() => return None,
            // The token of an alias check may be meant only for reading its target.
            None => (check_token()?, probe.alias_target().is_some()),
        };
        Some((token, if is_optional { TokenUse::Preferred } else { TokenUse::Required }))
    }

    /// Returns whether the servers would authorize `command`, according to this agent's view.
    async fn is_allowed(&self, principal: &Principal, command: &Command) -> bool {
        if let Some(lookup) = self.tokens.fetch_token(principal)
            && lookup.await.is_err()
        {
            return false;
        }
        WriteAuthorizer::resolve(self.tokens, principal).is_ok_and(|writer| {
            writer
                .without_missing_rule_log()
                .authorize(&self.view.catalog_of_nodes(), command)
                .is_ok()
        })
    }
}

pub(super) fn to_principal(secret: &str) -> Option<Principal> {
    (!secret.is_empty()).then(|| Principal::from_secret(Some(secret)))
}
