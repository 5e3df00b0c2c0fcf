//! Checks ACLs for registrations, deregistrations and transactions.
//!
//! The rules are Consul's. `node:write` allows deregistering anything on that node. Renaming a
//! service or node requires write access to both names, and replacing a check requires the right to
//! deregister it. A registration that leaves the node unchanged needs no node permission.

use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::name::{CheckId, NodeName, ServiceId, ServiceName};
use lictor_base::model::principal::Principal;
use lictor_base::model::service::Service;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::command::{
    Deregistration, DeregistrationTarget, NodeAttributes, Registration,
};
use lictor_state::catalog::operation::TxnOperation;
use lictor_state::catalog::state::NodeEntry;
use lictor_state::catalog::{Command, View};

use crate::error::ApiError;
use crate::request::guard::{PermissionExt as _, deny_unless};
use crate::request::machine::{is_node_id_allowed, is_own_registration};
use lictor_agent::LocalView;

/// Checks that the caller may make this change to nodes, services or checks.
///
/// # Errors
/// Returns an error if a permission is missing or the target does not exist.
pub(crate) fn authorize_catalog_write(
    acl: &Authorizer,
    view: &View,
    command: &Command,
) -> Result<(), ApiError> {
    match command {
        Command::Register(registration) => authorize_registration(acl, view, registration, false),
        Command::Welcome(registration) => authorize_registration(acl, view, registration, true),
        Command::Deregister(deregistration) => authorize_deregistration(acl, view, deregistration),
        // All other commands have their own endpoints, which do their own ACL checks.
        _ => Err(ApiError::Denied),
    }
}

/// Returns whether `principal`, whose permissions are `acl`, may make a write that a client agent
/// has sent to a server as a Raft command.
#[must_use]
pub fn is_command_allowed(
    acl: &Authorizer,
    view: &View,
    principal: &Principal,
    command: &Command,
) -> bool {
    // This applies even without ACLs: a client agent could otherwise replace the cluster CA and
    // issue itself a server certificate.
    if command.is_pki_command() {
        return false;
    }
    acl.allows_all()
        || match command {
            Command::Register(registration) | Command::Welcome(registration) => {
                is_own_registration(acl, view, principal, registration)
                    || authorize_catalog_write(acl, view, command).is_ok()
            }
            Command::KvSet(set) => acl.can_write_key(set.key.as_bytes()),
            Command::KvAcquire(lock) | Command::KvRelease(lock) => {
                acl.can_write_key(lock.key.as_bytes())
            }
            Command::KvDelete(delete) => acl.can_write_key(delete.key.as_bytes()),
            Command::KvDeleteTree(tree) => acl.can_write_key_prefix(&tree.prefix),
            Command::UpdateCoordinate(update) => acl.can_write_node(&update.node),
            Command::SessionCreate(session) => acl.can_write_session(&session.node),
            Command::SessionDestroy(destroy) => {
                let session = view.session(destroy.id);
                session.is_none_or(|session| acl.can_write_session(&session.node))
            }
            Command::Transact(transaction) => {
                find_denied_operations(acl, view, &transaction.operations).is_empty()
            }
            // Of the remaining commands, allow only catalog writes. A client agent never sends the
            // others as commands: it forwards the HTTP request to a server instead.
            _ => authorize_catalog_write(acl, view, command).is_ok(),
        }
}

/// Checks that the caller may make this catalog registration.
///
/// # Errors
/// Returns an error if a permission is missing or a check refers to an unknown service.
pub(crate) fn authorize_registration(
    acl: &Authorizer,
    view: &View,
    registration: &Registration,
    skip_node_update: bool,
) -> Result<(), ApiError> {
    if acl.allows_all() {
        return Ok(());
    }
    deny_unless(is_node_id_allowed(acl, view, registration))?;
    let node = &registration.node;
    let entry = view.node(node.folded());
    if registration_modifies_node(entry.map(|entry| &**entry), registration, skip_node_update) {
        acl.can_write_node(node).or_deny("node:write", node.as_str())?;
        // The ID of another node makes the registration a rename, which deletes that node.
        let id = registration.node_info.as_ref().map(|attributes| attributes.id.as_str());
        let renamed = id.and_then(|id| view.node_by_id(id));
        deny_unless(renamed.is_none_or(|renamed| acl.can_write_node(&renamed.node.name)))?;
    }
    if let Some(service) = &registration.service {
        acl.can_write_service(&service.name).or_deny("service:write", service.name.as_str())?;
        if let Some(before) = entry.and_then(|entry| entry.services.get(&service.id)) {
            deny_unless(acl.can_write_service(&before.name))?;
        }
    }
    for check in &registration.checks {
        if let Some(before) = entry.and_then(|entry| entry.checks.get(&check.id)) {
            let owner = before.service.as_ref();
            let can_write_owner = owner.is_some_and(|owner| acl.can_write_service(&owner.name));
            // Moving the check to another service or to the node removes it from its owner.
            let is_moved = owner.map(|owner| &owner.id) != check.service_id.as_ref();
            deny_unless(!is_moved || can_write_owner || acl.can_write_node(node))?;
        }
        let Some(id) = &check.service_id else {
            acl.can_write_node(node).or_deny("node:write", node.as_str())?;
            continue;
        };
        if registration.service.as_ref().is_some_and(|service| service.id == *id) {
            continue;
        }
        let Some(service) = entry.and_then(|entry| entry.services.get(id)) else {
            let message = format!("Unknown service '{id}' for check '{}'", check.id);
            return Err(ApiError::Refused(message));
        };
        deny_unless(acl.can_write_service(&service.name))?;
    }
    Ok(())
}

/// Returns whether a registration creates or modifies the node. With `skip_node_update`, an
/// existing node is never modified.
fn registration_modifies_node(
    entry: Option<&NodeEntry>,
    registration: &Registration,
    skip_node_update: bool,
) -> bool {
    let Some(entry) = entry else { return true };
    let Some(attributes) = &registration.node_info else { return false };
    let NodeAttributes { id, address, tagged_addresses, meta, locality } = attributes;
    let node = &entry.node;
    let is_unchanged = node.id == *id
        && node.address == *address
        && node.tagged_addresses == *tagged_addresses
        && node.meta == *meta
        && node.locality == *locality;
    !skip_node_update && !is_unchanged
}

/// Checks that the caller may make this catalog deregistration.
///
/// # Errors
/// Returns an error if a permission is missing or the target does not exist.
pub(crate) fn authorize_deregistration(
    acl: &Authorizer,
    view: &View,
    deregistration: &Deregistration,
) -> Result<(), ApiError> {
    let node = &deregistration.node;
    if acl.can_write_node(node) {
        return Ok(());
    }
    let entry = view.node(node.folded());
    match &deregistration.target {
        DeregistrationTarget::Node => Err(ApiError::Denied),
        DeregistrationTarget::Service(id) => {
            let unknown = || ApiError::Refused(format!("Unknown service '{id}'"));
            let service = entry.and_then(|entry| entry.services.get(id)).ok_or_else(unknown)?;
            deny_unless(acl.can_write_service(&service.name))
        }
        DeregistrationTarget::Check(id) => {
            let unknown = || ApiError::Refused(format!("Unknown check '{id}'"));
            let check = entry.and_then(|entry| entry.checks.get(id)).ok_or_else(unknown)?;
            deny_unless(
                check.service.as_ref().is_some_and(|checked| acl.can_write_service(&checked.name)),
            )
        }
    }
}

/// Returns the index and error of each transaction operation that the caller may not perform.
pub(crate) fn find_denied_operations(
    acl: &Authorizer,
    view: &View,
    operations: &[TxnOperation],
) -> Vec<(usize, ApiError)> {
    if acl.allows_all() {
        return Vec::new();
    }
    let authorize = |(index, operation)| {
        let before = operations.get(..index).unwrap_or_default();
        authorize_txn_operation(acl, view, before, operation).err().map(|error| (index, error))
    };
    operations.iter().enumerate().filter_map(authorize).collect()
}

/// Checks the caller's permissions for one transaction operation. `before` holds the preceding
/// operations, which may register a service that this one refers to. Reads of a single item always
/// pass, because ACLs filter their results later.
fn authorize_txn_operation(
    acl: &Authorizer,
    view: &View,
    before: &[TxnOperation],
    operation: &TxnOperation,
) -> Result<(), ApiError> {
    match operation {
        TxnOperation::KvGet { .. }
        | TxnOperation::KvGetOrEmpty { .. }
        | TxnOperation::Get { .. }
        | TxnOperation::GetNodeById { .. }
        | TxnOperation::Impossible { .. } => Ok(()),
        TxnOperation::KvGetTree { prefix } => acl.can_list_keys(prefix).or_deny("key:list", prefix),
        TxnOperation::KvCheckIndex { key, .. }
        | TxnOperation::KvCheckSession { key, .. }
        | TxnOperation::KvCheckNotExists { key } => acl.can_read_key(key).or_deny("key:read", key),
        TxnOperation::KvSet(set) => {
            acl.can_write_key(set.key.as_bytes()).or_deny("key:write", set.key.as_bytes())
        }
        TxnOperation::KvAcquire(lock) | TxnOperation::KvRelease(lock) => {
            acl.can_write_key(lock.key.as_bytes()).or_deny("key:write", lock.key.as_bytes())
        }
        TxnOperation::KvDelete(delete) => {
            acl.can_write_key(delete.key.as_bytes()).or_deny("key:write", delete.key.as_bytes())
        }
        TxnOperation::KvDeleteTree(tree) => {
            acl.can_write_key_prefix(&tree.prefix).or_deny("key:write", &tree.prefix)
        }
        TxnOperation::Register { registration, .. } => {
            let mut registration = (**registration).clone();
            // The check may belong to a service that is registered earlier in this transaction.
            let id = registration.checks.first().and_then(|check| check.service_id.as_ref());
            if registration.service.is_none()
                && let Some(service) =
                    id.and_then(|id| find_service_registered_in_txn(before, &registration.node, id))
            {
                registration.service = Some(service.clone());
            }
            authorize_registration(acl, view, &registration, false)
        }
        TxnOperation::Deregister { subject, .. } => {
            authorize_deregistration(acl, view, &subject.to_deregistration())
        }
        TxnOperation::SessionDestroy(destroy) => {
            let session = view.session(destroy.id);
            deny_unless(session.is_none_or(|session| acl.can_write_session(&session.node)))
        }
        TxnOperation::Unknown => Err(ApiError::Denied),
    }
}

/// Finds the latest registration of this service among the earlier operations.
fn find_service_registered_in_txn<'a>(
    before: &'a [TxnOperation],
    node: &NodeName,
    id: &ServiceId,
) -> Option<&'a Service> {
    let services = before.iter().rev().filter_map(|operation| match operation {
        TxnOperation::Register { registration, .. } if registration.node == *node => {
            registration.service.as_ref()
        }
        _ => None,
    });
    services.into_iter().find(|service| service.id == *id)
}

/// Checks that the caller may register this service on the local agent, whose node is `node`.
///
/// # Errors
/// Returns an error if a permission is missing.
pub(crate) fn authorize_service_registration(
    acl: &Authorizer,
    local: &LocalView,
    node: &NodeName,
    definition: &ServiceDefinition,
) -> Result<(), ApiError> {
    acl.can_write_service(&definition.name).or_deny("service:write", definition.name.as_str())?;
    let before = local.services.get(&definition.id);
    deny_unless(before.is_none_or(|before| acl.can_write_service(&before.definition.name)))?;
    let mut replaced = definition.checks.iter().filter_map(|check| local.checks.get(&check.id));
    deny_unless(replaced.all(|before| can_write_check(acl, local, node, &before.definition)))
}

/// Checks that the caller may modify a service of the local agent.
///
/// # Errors
/// Returns an error if a permission is missing or the service does not exist.
pub(crate) fn authorize_service_change(
    acl: &Authorizer,
    local: &LocalView,
    id: &ServiceId,
) -> Result<(), ApiError> {
    if acl.allows_all() {
        return Ok(());
    }
    let unknown = || ApiError::Refused(format!("Unknown service {:?}", id.as_str()));
    let service = local.services.get(id).ok_or_else(unknown)?;
    deny_unless(acl.can_write_service(&service.definition.name))
}

/// Checks that the caller may register this health check on the local agent, whose node is `node`.
///
/// # Errors
/// Returns an error if a permission is missing.
pub(crate) fn authorize_check_registration(
    acl: &Authorizer,
    local: &LocalView,
    node: &NodeName,
    definition: &CheckDefinition,
) -> Result<(), ApiError> {
    match service_name_of_check(local, definition) {
        Some(service) => {
            acl.can_write_service(service).or_deny("service:write", service.as_str())?;
        }
        None => acl.can_write_node(node).or_deny("node:write", node.as_str())?,
    }
    let before = local.checks.get(&definition.id);
    deny_unless(before.is_none_or(|before| can_write_check(acl, local, node, &before.definition)))
}

/// Checks that the caller may modify a health check of the local agent, whose node is `node`.
///
/// # Errors
/// Returns an error if a permission is missing or the check does not exist.
pub(crate) fn authorize_check_change(
    acl: &Authorizer,
    local: &LocalView,
    node: &NodeName,
    id: &CheckId,
) -> Result<(), ApiError> {
    if acl.allows_all() {
        return Ok(());
    }
    let unknown = || ApiError::Refused(format!("Unknown check {:?}", id.as_str()));
    let check = local.checks.get(id).ok_or_else(unknown)?;
    deny_unless(can_write_check(acl, local, node, &check.definition))
}

/// Requires `service:write` for a service check, and `node:write` for a node check.
fn can_write_check(
    acl: &Authorizer,
    local: &LocalView,
    node: &NodeName,
    definition: &CheckDefinition,
) -> bool {
    service_name_of_check(local, definition)
        .map_or_else(|| acl.can_write_node(node), |service| acl.can_write_service(service))
}

/// Returns the name of the service that a check belongs to, if any.
fn service_name_of_check<'a>(
    local: &'a LocalView,
    check: &CheckDefinition,
) -> Option<&'a ServiceName> {
    let id = check.service_id.as_ref()?;
    local.services.get(id).map(|service| &service.definition.name)
}
