//! Authorizes a registration or deregistration by the rows that it names and those that it changes.
//!
//! A node owns its attributes and its own checks. A service name owns its instances and their
//! checks. The IDs that lictor itself uses need write access to the node as well.

use std::collections::BTreeSet;
use std::sync::Arc;

use lictor_base::model::check::{Check, SERVICE_MAINTENANCE_PREFIX, is_reserved_check_id};
use lictor_base::model::name::{CheckId, NodeName, ServiceId, ServiceName};
use lictor_base::model::service::is_reserved_service_id;

use crate::acl::Denial;
use crate::catalog::apply::has_node_attributes;
use crate::catalog::authorize::WriteAuthorizer;
use crate::catalog::authorize::footprint::apply_to_copy;
use crate::catalog::command::{Deregistration, DeregistrationTarget, Registration};
use crate::catalog::row::RowKey;
use crate::catalog::{Catalog, Command};

/// Returns the catalog after `command`, if the token may cause the difference.
pub(super) fn authorize_and_apply(
    writer: &WriteAuthorizer,
    before: &Catalog,
    command: &Command,
) -> Result<Catalog, Denial> {
    // Check the named rows first, so that a caller without access cannot make the leader compute an
    // expensive change.
    let rules = OwnerRules { writer, before, named_node: None };
    let mut named_checks = BTreeSet::new();
    match command {
        Command::Register(registration) | Command::Welcome(registration) => {
            let rules = OwnerRules { named_node: Some(&registration.node), ..rules };
            rules.authorize_registration(registration, matches!(command, Command::Welcome(_)))?;
            named_checks.extend(registration.checks.iter().map(|check| &check.id));
        }
        Command::Deregister(deregistration) => rules.authorize_deregistration(deregistration)?,
        _ => {}
    }
    let (after, changes) = apply_to_copy(before, command);
    let rules = OwnerRules { writer: &writer.clone().without_missing_rule_log(), ..rules };
    for row in &changes.rows {
        rules.authorize_changed_row(row, &after, &named_checks)?;
    }
    Ok(after)
}

/// Decides who may change a row of the catalog `before`.
#[derive(Clone, Copy)]
struct OwnerRules<'a> {
    writer: &'a WriteAuthorizer,
    before: &'a Catalog,
    /// The node that a denial may name, because the caller has named it.
    named_node: Option<&'a NodeName>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CheckOwner<'a> {
    Node,
    Instance(&'a ServiceId, &'a ServiceName),
}

impl OwnerRules<'_> {
    fn authorize_registration(
        &self,
        Registration { node, node_info, service, checks }: &Registration,
        skips_node_update: bool,
    ) -> Result<(), Denial> {
        let entry = self.before.node(node.folded());
        let attributes = if skips_node_update { None } else { node_info.as_ref() };
        if !entry
            .is_some_and(|it| attributes.is_none_or(|new| has_node_attributes(&it.node, node, new)))
        {
            self.require_node(node)?;
        }
        if let Some(service) = service {
            self.authorize_service(node, &service.id, Some(&service.name))?;
        }
        for check in checks {
            let Some(id) = &check.service_id else {
                self.authorize_check(node, &check.id, Some(CheckOwner::Node))?;
                continue;
            };
            let new = service.as_ref().filter(|service| service.id == *id).map(|it| &it.name);
            let name = new.or_else(|| service_name(self.before, node, id)).ok_or_else(|| {
                Denial::UnknownTarget(format!("Unknown service '{id}' for check '{}'", check.id))
            })?;
            self.authorize_check(node, &check.id, Some(CheckOwner::Instance(id, name)))?;
        }
        Ok(())
    }

    fn authorize_deregistration(
        &self,
        Deregistration { node, target }: &Deregistration,
    ) -> Result<(), Denial> {
        if self.writer.acl.can_write_node(node) {
            return Ok(());
        }
        match target {
            DeregistrationTarget::Node => Err(Denial::Undisclosed),
            DeregistrationTarget::Service(id) if service_name(self.before, node, id).is_none() => {
                Err(Denial::UnknownTarget(format!("Unknown service '{id}'")))
            }
            DeregistrationTarget::Check(id) if find_check(self.before, node, id).is_none() => {
                Err(Denial::UnknownTarget(format!("Unknown check '{id}'")))
            }
            DeregistrationTarget::Service(id) => self.authorize_service(node, id, None),
            DeregistrationTarget::Check(id) => self.authorize_check(node, id, None),
        }
    }

    fn authorize_changed_row(
        &self,
        row: &RowKey,
        after: &Catalog,
        named_checks: &BTreeSet<&CheckId>,
    ) -> Result<(), Denial> {
        match row {
            RowKey::Node(node) => self.authorize_node(node, after),
            RowKey::Service(node, id) => {
                self.authorize_service(node, id, service_name(after, node, id))
            }
            RowKey::Check(node, id) => match find_check(after, node, id) {
                // A session check that follows its session.
                Some(check) if check.session_name().is_some() && !named_checks.contains(id) => {
                    Ok(())
                }
                check => self.authorize_check(node, id, check.map(CheckOwner::from_check)),
            },
            // Indexes, and the other cascades that the module's documentation lists.
            RowKey::Tables
            | RowKey::ServiceRevision(_)
            | RowKey::Failover(_)
            | RowKey::Coordinates(_)
            | RowKey::Session(_)
            | RowKey::Key(_)
            | RowKey::Tombstone(_)
            | RowKey::LockDelay(_)
            | RowKey::PreparedQuery(_) => Ok(()),
            _ => Err(Denial::Undisclosed),
        }
    }

    fn authorize_node(&self, name: &NodeName, after: &Catalog) -> Result<(), Denial> {
        let [before, after] = [self.before, after].map(|it| Some(&it.node(name.folded())?.node));
        // The row also changes with the node's services and checks. `apply` replaces the node's
        // attributes exactly if a byte of them differs.
        if before.zip(after).is_some_and(|(before, after)| Arc::ptr_eq(before, after)) {
            return Ok(());
        }
        self.require_node(name)?;
        // A machine's node keeps its enrolled ID.
        let machine = self.before.pki().machine(name);
        Denial::unless(machine.zip(after).is_none_or(|(it, node)| it.may_use_node_id(&node.id)))
    }

    /// Authorizes giving an instance the service name `after`, or deleting it.
    fn authorize_service(
        &self,
        node: &NodeName,
        id: &ServiceId,
        after: Option<&ServiceName>,
    ) -> Result<(), Denial> {
        if let Some(name) = after {
            Denial::require(self.can_register(node, name), "service:write", name.as_str())?;
        }
        if let Some(name) = service_name(self.before, node, id).filter(|name| after != Some(name)) {
            let is_owner = self.can_register(node, name);
            Denial::unless(is_owner || (after.is_none() && self.writer.acl.can_write_node(node)))?;
        }
        if is_reserved_service_id(id) { self.require_node(node) } else { Ok(()) }
    }

    /// Authorizes giving a check the owner `after`, or deleting it.
    fn authorize_check(
        &self,
        node: &NodeName,
        id: &CheckId,
        after: Option<CheckOwner<'_>>,
    ) -> Result<(), Denial> {
        let can_write_node = || self.writer.acl.can_write_node(node);
        match after {
            Some(CheckOwner::Instance(service, name)) if is_reserved_check_id(id, service) => {
                self.require_node(node)?;
                Denial::unless(self.can_register(node, name))?;
            }
            // An agent must be able to put an instance into maintenance without its token.
            Some(CheckOwner::Instance(_, name)) => {
                let is_maintenance = id.folded().starts_with(SERVICE_MAINTENANCE_PREFIX);
                Denial::unless(
                    self.can_register(node, name) || (is_maintenance && can_write_node()),
                )?;
            }
            Some(CheckOwner::Node) => self.require_node(node)?,
            None => {}
        }
        let before = find_check(self.before, node, id).map(CheckOwner::from_check);
        Denial::unless(match before.filter(|before| after != Some(*before)) {
            Some(CheckOwner::Instance(service, name)) if !is_reserved_check_id(id, service) => {
                self.can_register(node, name) || can_write_node()
            }
            Some(_) => can_write_node(),
            None => true,
        })
    }

    fn require_node(&self, node: &NodeName) -> Result<(), Denial> {
        let is_allowed = self.writer.acl.can_write_node(node);
        match self.named_node {
            Some(named) => Denial::require(is_allowed, "node:write", named.as_str()),
            None => Denial::unless(is_allowed),
        }
    }

    fn can_register(&self, node: &NodeName, service: &ServiceName) -> bool {
        self.writer.can_register(self.before, node, service)
    }
}

impl<'a> CheckOwner<'a> {
    fn from_check(check: &'a Check) -> Self {
        check.service.as_ref().map_or(Self::Node, |it| Self::Instance(&it.id, &it.name))
    }
}

fn service_name<'a>(
    catalog: &'a Catalog,
    node: &NodeName,
    id: &ServiceId,
) -> Option<&'a ServiceName> {
    Some(&catalog.node(node.folded())?.services.get(id)?.name)
}

fn find_check<'a>(catalog: &'a Catalog, node: &NodeName, id: &CheckId) -> Option<&'a Check> {
    Some(catalog.node(node.folded())?.checks.get(id)?)
}
