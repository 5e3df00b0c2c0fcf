//! Decides whether an API caller may change the agent's own services and checks.
//!
//! The agent task checks each request against the view to which it applies it. The caller needs
//! write access to the old and the new owner of each definition. A container's definition needs
//! none to be replaced, because the API takes precedence over labels.

use lictor_base::model::check::is_reserved_check_id;
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::name::{CheckId, NodeName, ServiceId, ServiceName};
use lictor_base::model::service::is_reserved_service_id;
use lictor_state::acl::{Authorizer, Denial};

use crate::task::AgentAction;
use crate::{DefinitionSource, LocalView};

/// A caller's permissions on the definitions of one node.
pub(super) struct LocalAuthorizer<'a> {
    pub(super) acl: &'a Authorizer,
    pub(super) node: &'a NodeName,
    pub(super) local: &'a LocalView,
}

impl LocalAuthorizer<'_> {
    pub(super) fn authorize(&self, action: &AgentAction) -> Result<(), Denial> {
        if self.acl.allows_all() {
            return Ok(());
        }
        match action {
            AgentAction::RegisterService(definition, _) => self.authorize_service(definition),
            AgentAction::RegisterCheck(definition) => {
                match self.service_name(definition) {
                    Some(service) => self.require_service(service)?,
                    None => self.require_node()?,
                }
                self.authorize_check_id(definition)
            }
            AgentAction::DeregisterService(id) => {
                self.authorize_service_change(id)?;
                Denial::unless(!is_reserved_service_id(id) || self.acl.can_write_node(self.node))
            }
            AgentAction::ServiceMaintenance(id, _) => self.authorize_service_change(id),
            AgentAction::DeregisterCheck(id) | AgentAction::UpdateTtl { id, .. } => {
                self.authorize_check_change(id)
            }
            AgentAction::NodeMaintenance(_) => self.require_node(),
            AgentAction::Reload(_)
            | AgentAction::Move(..)
            | AgentAction::SetServiceToken(_)
            | AgentAction::AdoptTags(_)
            | AgentAction::RunChecks(_) => Err(Denial::Undisclosed),
        }
    }

    fn authorize_service(&self, definition: &ServiceDefinition) -> Result<(), Denial> {
        self.require_service(&definition.name)?;
        if is_reserved_service_id(&definition.id) {
            self.require_node()?;
        }
        let replaced = self.local.services.get(&definition.id);
        let replaced = replaced.filter(|it| it.origin != DefinitionSource::Container);
        Denial::unless(replaced.is_none_or(|it| self.acl.can_write_service(&it.definition.name)))?;
        definition.checks.iter().try_for_each(|check| self.authorize_check_id(check))
    }

    /// Checks that the caller may use the ID of a check that it registers.
    fn authorize_check_id(&self, definition: &CheckDefinition) -> Result<(), Denial> {
        if has_reserved_id(definition) {
            self.require_node()?;
        }
        let replaced = self.local.checks.get(&definition.id);
        let replaced = replaced.filter(|it| it.origin != DefinitionSource::Container);
        Denial::unless(replaced.is_none_or(|it| self.can_write_check(&it.definition)))
    }

    fn authorize_service_change(&self, id: &ServiceId) -> Result<(), Denial> {
        let unknown = || Denial::UnknownTarget(format!("Unknown service {:?}", id.as_str()));
        let service = self.local.services.get(id).ok_or_else(unknown)?;
        Denial::unless(self.acl.can_write_service(&service.definition.name))
    }

    fn authorize_check_change(&self, id: &CheckId) -> Result<(), Denial> {
        let unknown = || Denial::UnknownTarget(format!("Unknown check {:?}", id.as_str()));
        Denial::unless(
            self.can_write_check(&self.local.checks.get(id).ok_or_else(unknown)?.definition),
        )
    }

    fn can_write_check(&self, check: &CheckDefinition) -> bool {
        match self.service_name(check) {
            Some(service) if !has_reserved_id(check) => self.acl.can_write_service(service),
            _ => self.acl.can_write_node(self.node),
        }
    }

    fn service_name(&self, check: &CheckDefinition) -> Option<&ServiceName> {
        Some(&self.local.services.get(check.service_id.as_ref()?)?.definition.name)
    }

    fn require_service(&self, name: &ServiceName) -> Result<(), Denial> {
        Denial::require(self.acl.can_write_service(name), "service:write", name.as_str())
    }

    fn require_node(&self) -> Result<(), Denial> {
        Denial::require(self.acl.can_write_node(self.node), "node:write", self.node.as_str())
    }
}

fn has_reserved_id(check: &CheckDefinition) -> bool {
    check.service_id.as_ref().is_some_and(|service| is_reserved_check_id(&check.id, service))
}
