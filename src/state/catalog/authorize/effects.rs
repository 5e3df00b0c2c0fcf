//! Authorizes a registration or deregistration by the rows that it changes.
//!
//! A node owns its attributes and its own checks. A service name owns its instances and their
//! checks. The IDs that lictor itself uses need write access to the node as well.

use std::sync::Arc;

use lictor_base::model::check::{Check, is_reserved_check_id};
use lictor_base::model::name::{CheckId, NodeName, ServiceId};
use lictor_base::model::service::{Service, is_reserved_service_id};

use crate::acl::Denial;
use crate::catalog::authorize::WriteAuthorizer;
use crate::catalog::authorize::footprint::apply_to_copy;
use crate::catalog::command::{Deregistration, DeregistrationTarget, Registration};
use crate::catalog::row::RowKey;
use crate::catalog::{Catalog, Command, Rejection, Reply};

/// Applies `command` to a copy of `before`. Returns the copy, and whether the token may cause the
/// difference.
pub(super) fn apply_and_authorize(
    writer: &WriteAuthorizer,
    before: &Catalog,
    command: &Command,
) -> (Catalog, Result<(), Denial>) {
    let (after, reply, changes) = apply_to_copy(before, command);
    let registration = match command {
        Command::Register(registration) | Command::Welcome(registration) => Some(&**registration),
        _ => None,
    };
    let effects = RowEffects { writer, before, after: &after, registration };
    let mut rows = changes.rows;
    let result = match (command, registration, reply) {
        (_, Some(registration), Reply::Rejected(rejection)) => {
            effects.authorize_rejected(registration, &rejection)
        }
        (_, Some(Registration { node, service, checks, .. }), _) => {
            rows.extend(service.iter().map(|it| RowKey::Service(node.clone(), it.id.clone())));
            rows.extend(checks.iter().map(|it| RowKey::Check(node.clone(), it.id.clone())));
            Ok(())
        }
        (Command::Deregister(deregistration), None, _) => effects.require_target(deregistration),
        (_, None, _) => Ok(()),
    };
    let result = result.and_then(|()| rows.iter().try_for_each(|row| effects.authorize_row(row)));
    (after, result)
}

/// The catalog before and after one command.
struct RowEffects<'a> {
    writer: &'a WriteAuthorizer,
    before: &'a Catalog,
    after: &'a Catalog,
    /// The command, if it is a registration.
    registration: Option<&'a Registration>,
}

impl RowEffects<'_> {
    fn authorize_row(&self, row: &RowKey) -> Result<(), Denial> {
        match row {
            RowKey::Node(node) => self.authorize_node(node),
            RowKey::Service(node, id) => self.authorize_service(node, id),
            RowKey::Check(node, id) => self.authorize_check(node, id),
            // Indexes, and the cascades that the module's documentation lists.
            RowKey::Tables
            | RowKey::ServiceRevision(_)
            | RowKey::Coordinates(_)
            | RowKey::Session(_)
            | RowKey::Key(_)
            | RowKey::Tombstone(_)
            | RowKey::LockDelay(_)
            | RowKey::PreparedQuery(_) => Ok(()),
            _ => Err(Denial::Undisclosed),
        }
    }

    fn authorize_node(&self, name: &NodeName) -> Result<(), Denial> {
        let [before, after] =
            [self.before, self.after].map(|it| it.node(name.folded()).map(|entry| &entry.node));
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

    fn authorize_service(&self, node: &NodeName, id: &ServiceId) -> Result<(), Denial> {
        let [before, after] =
            [self.before, self.after].map(|it| it.node(node.folded())?.services.get(id));
        if let Some(after) = after {
            self.require_service(node, after)?;
        }
        if let Some(before) = before.filter(|it| after.is_none_or(|after| after.name != it.name)) {
            let is_owner = self.writer.can_register(self.before, node, &before.name);
            Denial::unless(is_owner || (after.is_none() && self.writer.acl.can_write_node(node)))?;
        }
        if is_reserved_service_id(id) { self.require_node(node) } else { Ok(()) }
    }

    fn authorize_check(&self, node: &NodeName, id: &CheckId) -> Result<(), Denial> {
        let [before, after] =
            [self.before, self.after].map(|it| it.node(node.folded())?.checks.get(id));
        let is_named =
            || self.registration.is_some_and(|it| it.checks.iter().any(|it| it.id == *id));
        if before.is_some() && after.is_some_and(|it| it.session_name().is_some()) && !is_named() {
            return Ok(());
        }
        let owner =
            |check: &Check| check.service.as_ref().map(|it| (it.id.clone(), it.name.clone()));
        if let Some(after) = after {
            match owner(after) {
                Some((_, name)) => {
                    Denial::unless(self.writer.can_register(self.before, node, &name))?;
                }
                None => self.require_node(node)?,
            }
        }
        if let Some(before) =
            before.filter(|it| after.is_none_or(|after| owner(after) != owner(it)))
        {
            let is_owner = owner(before)
                .is_some_and(|(_, name)| self.writer.can_register(self.before, node, &name));
            Denial::unless(is_owner || self.writer.acl.can_write_node(node))?;
        }
        let is_reserved = before.into_iter().chain(after).any(|check| {
            check.service.as_ref().is_some_and(|service| is_reserved_check_id(id, &service.id))
        });
        if is_reserved { self.require_node(node) } else { Ok(()) }
    }

    /// Checks that the caller may learn why the catalog rejects a registration.
    fn authorize_rejected(
        &self,
        Registration { node, service, checks, .. }: &Registration,
        rejection: &Rejection,
    ) -> Result<(), Denial> {
        let unknown = match rejection {
            Rejection::ServiceUnknown { service_id, .. } => Some(service_id),
            _ => None,
        };
        if unknown.is_none() || self.before.node(node.folded()).is_none() {
            self.require_node(node)?;
        }
        service.iter().try_for_each(|service| self.require_service(node, service))?;
        let Some(id) = unknown else { return Ok(()) };
        let check = checks.iter().find(|check| check.service_id.as_ref() == Some(id));
        let check = check.map_or("", |check| check.id.as_str());
        Err(Denial::UnknownTarget(format!("Unknown service '{id}' for check '{check}'")))
    }

    /// Deregistering an absent target changes no row, and needs write access to the node.
    fn require_target(
        &self,
        Deregistration { node, target }: &Deregistration,
    ) -> Result<(), Denial> {
        let entry = self.before.node(node.folded());
        let denial = match target {
            DeregistrationTarget::Node if entry.is_none() => Denial::Undisclosed,
            DeregistrationTarget::Service(id)
                if entry.is_none_or(|it| !it.services.contains_key(id)) =>
            {
                Denial::UnknownTarget(format!("Unknown service '{id}'"))
            }
            DeregistrationTarget::Check(id)
                if entry.is_none_or(|it| !it.checks.contains_key(id)) =>
            {
                Denial::UnknownTarget(format!("Unknown check '{id}'"))
            }
            _ => return Ok(()),
        };
        if self.writer.acl.can_write_node(node) { Ok(()) } else { Err(denial) }
    }

    /// Names the node in a denial only if the caller has: a rename also deletes another node.
    fn require_node(&self, node: &NodeName) -> Result<(), Denial> {
        let is_allowed = self.writer.acl.can_write_node(node);
        match self.registration.filter(|it| it.node == *node) {
            Some(registration) => {
                Denial::require(is_allowed, "node:write", registration.node.as_str())
            }
            None => Denial::unless(is_allowed),
        }
    }

    fn require_service(&self, node: &NodeName, service: &Service) -> Result<(), Denial> {
        let is_allowed = self.writer.can_register(self.before, node, &service.name);
        Denial::require(is_allowed, "service:write", service.name.as_str())
    }
}
