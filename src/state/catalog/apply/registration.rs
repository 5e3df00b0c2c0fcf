//! Applies registrations and deregistrations of nodes, services and checks.

use std::sync::Arc;

use lictor_base::model::check::{Check, CheckedService, SERF_HEALTH, maintenance_check_ids};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{CheckId, NodeName, ServiceId, ServiceName};
use lictor_base::model::node::Node;
use lictor_base::model::number::Revision;
use lictor_base::model::service::Service;

use crate::catalog::apply::{coordinates, session};
use crate::catalog::command::{
    CheckRegistration, Deregistration, DeregistrationTarget, NodeAttributes, Registration,
};
use crate::catalog::reply::{Changes, Rejection, Reply, Topic};
use crate::catalog::row::RowKey;
use crate::catalog::state::{Catalog, Instance, NodeEntry};

/// Atomically creates or updates a node, a service and checks.
pub(super) fn register(
    catalog: &mut Catalog,
    revision: Revision,
    registration: &Registration,
    changes: &mut Changes,
) -> Reply {
    if let Err(reject) = validate_registration(catalog, registration) {
        return Reply::Rejected(reject);
    }
    if let Some(node_info) = &registration.node_info {
        upsert_node(catalog, revision, &registration.node, node_info, changes);
    }
    if let Some(service) = &registration.service {
        upsert_service(catalog, revision, &registration.node, service, changes);
    }
    for check in &registration.checks {
        register_check(catalog, revision, &registration.node, check, changes);
    }
    Reply::Done(revision)
}

/// Like `register`, but leaves the attributes of an existing node unchanged.
pub(super) fn register_without_node_update(
    catalog: &mut Catalog,
    revision: Revision,
    registration: &Registration,
    changes: &mut Changes,
) -> Reply {
    if catalog.nodes.contains_key(&registration.node) {
        let rest = Registration { node_info: None, ..registration.clone() };
        return register(catalog, revision, &rest, changes);
    }
    register(catalog, revision, registration, changes)
}

/// Deletes a node, a service or a check. Succeeds if the target does not exist.
pub(super) fn deregister(
    catalog: &mut Catalog,
    revision: Revision,
    deregistration: &Deregistration,
    changes: &mut Changes,
) -> Reply {
    let node = &deregistration.node;
    match &deregistration.target {
        DeregistrationTarget::Node => remove_node(catalog, revision, node, changes),
        DeregistrationTarget::Service(id) => remove_service(catalog, revision, node, id, changes),
        // The check follows its record, and would be registered again at once.
        DeregistrationTarget::Check(id) if catalog.is_required_maintenance_check(node, id) => {}
        DeregistrationTarget::Check(id) => remove_check(catalog, revision, node, id, changes),
    }
    Reply::Done(revision)
}

/// Validates a registration up front, so that a rejected one changes nothing.
fn validate_registration(catalog: &Catalog, registration: &Registration) -> Result<(), Rejection> {
    let name = &registration.node;
    let entry = catalog.nodes.get(name);
    match &registration.node_info {
        None if entry.is_none() => return Err(Rejection::NodeUnknown(name.clone())),
        Some(node_info) => reject_node_name_conflict(catalog, name, node_info)?,
        None => {}
    }
    for check in &registration.checks {
        let Some(id) = &check.service_id else { continue };
        let is_new = registration.service.as_ref().is_some_and(|service| service.id == *id);
        let is_registered = entry.is_some_and(|entry| entry.services.contains_key(id));
        if !is_new && !is_registered {
            return Err(Rejection::ServiceUnknown { node: name.clone(), service_id: id.clone() });
        }
    }
    Ok(())
}

/// Rejects the registration if the node name belongs to a live node with a different UUID.
fn reject_node_name_conflict(
    catalog: &Catalog,
    name: &NodeName,
    node_info: &NodeAttributes,
) -> Result<(), Rejection> {
    let Some(entry) = catalog.nodes.get(name) else { return Ok(()) };
    let owner = &entry.node;
    let is_same = node_info.id.is_empty() || owner.id.is_empty() || owner.id == node_info.id;
    let is_alive =
        find_serf_health_check(entry).is_some_and(|check| check.status != HealthStatus::Critical);
    if is_same || !is_alive {
        return Ok(());
    }
    Err(Rejection::NodeNameReserved {
        node: owner.name.clone(),
        owner_id: owner.id.clone(),
        owner_address: owner.address.to_string(),
    })
}

/// Returns the node's gossip health check, which exists only if the node runs an agent.
fn find_serf_health_check(entry: &NodeEntry) -> Option<&Arc<Check>> {
    // The map is keyed by case-folded IDs.
    entry.checks.get(SERF_HEALTH.to_ascii_lowercase().as_str())
}

fn upsert_node(
    catalog: &mut Catalog,
    revision: Revision,
    name: &NodeName,
    node_info: &NodeAttributes,
    changes: &mut Changes,
) {
    // A known node ID under a new name is a rename, so delete the old entry.
    if let Some(old) = catalog.node_ids.get(&node_info.id).filter(|old| *old != name).cloned() {
        super::failover::await_renamed_node(catalog, &old, changes);
        remove_node(catalog, revision, &old, changes);
    }
    let before = catalog.nodes.get(name).map(|entry| Arc::clone(&entry.node));
    if before.as_ref().is_some_and(|before| has_node_attributes(before, name, node_info)) {
        return;
    }
    let mut after = Node {
        name: name.clone(),
        id: node_info.id.clone(),
        address: node_info.address.clone(),
        tagged_addresses: node_info.tagged_addresses.clone(),
        meta: node_info.meta.clone(),
        locality: node_info.locality.clone(),
        create_revision: revision,
        modify_revision: revision,
    };
    if let Some(before) = before {
        after.create_revision = before.create_revision;
        if after.id.is_empty() {
            after.id.clone_from(&before.id);
        }
    }
    catalog.put_node(&Arc::new(after), revision);
    catalog.tables.nodes = revision;
    changes.topics.insert(Topic::Nodes);
    record_node_change(catalog, name, changes);
    record_service_changes(catalog, name, None, changes);
}

/// Returns whether registering `name` with `attributes` leaves every byte of `node` unchanged.
pub(crate) fn has_node_attributes(
    node: &Node,
    name: &NodeName,
    attributes: &NodeAttributes,
) -> bool {
    let NodeAttributes { id, address, tagged_addresses, meta, locality } = attributes;
    node.name.is_equal_including_case(name)
        && (id.is_empty() || node.id == *id)
        && node.address == *address
        && node.tagged_addresses == *tagged_addresses
        && node.meta == *meta
        && node.locality == *locality
}

fn upsert_service(
    catalog: &mut Catalog,
    revision: Revision,
    node: &NodeName,
    service: &Service,
    changes: &mut Changes,
) {
    let before = catalog.nodes.get(node).and_then(|entry| entry.services.get(&service.id)).cloned();
    let mut after =
        Service { create_revision: revision, modify_revision: revision, ..service.clone() };
    catalog.intern_service_strings(&mut after);
    let has_moved =
        before.as_ref().is_some_and(|it| (&it.address, it.port) != (&after.address, after.port));
    if let Some(before) = before {
        after.create_revision = before.create_revision;
        after.modify_revision = before.modify_revision;
        // The mark never changes `modify_revision`, so that a CAS has the same result on a server that
        // ignores it. Only an agent sends one.
        let mark = std::mem::replace(&mut after.is_from_file, before.is_from_file);
        if !after.eq_case_sensitive(&before) {
            after.modify_revision = revision;
        } else if mark.is_none() || mark == before.is_from_file {
            return;
        }
        after.is_from_file = mark.or(before.is_from_file);
        if before.name != after.name {
            changes.rows.insert(RowKey::ServiceRevision(before.name.clone()));
            changes.topics.insert(Topic::Service(before.name.clone()));
        }
    }
    let id = after.id.clone();
    let name_before = current_service_name(catalog, node, &id);
    catalog.put_service(node, &Arc::new(after), revision);
    catalog.tables.services = revision;
    // If the instance was re-registered under another service name, the old service may have lost
    // its last instance.
    if name_before.is_some_and(|name| !catalog.services.contains_key(&name)) {
        catalog.tables.service_extinction = revision;
    }
    changes.rows.insert(RowKey::Service(node.clone(), id.clone()));
    changes.topics.insert(Topic::Services);
    record_node_change(catalog, node, changes);
    record_service_changes(catalog, node, Some(&id), changes);
    if let Some(instance) = catalog.instance(node, &id).cloned() {
        record_failing_checks(&instance.service_checks, changes);
        copy_service_fields_to_checks(catalog, revision, &instance, changes);
    }
    if has_moved {
        finish_move(catalog, revision, node, &id, changes);
    }
}

/// Clears `awaits_new_address` in the instance's checks. An agent does not rewrite a check whose
/// result is unchanged if the agent, or the server from which it reads, ignores that field.
fn finish_move(
    catalog: &mut Catalog,
    revision: Revision,
    node: &NodeName,
    id: &ServiceId,
    changes: &mut Changes,
) {
    let Some(instance) = catalog.instance(node, id).cloned() else { return };
    for check in instance.service_checks.iter().filter(|it| it.awaits_new_address) {
        let after = Check { awaits_new_address: false, ..Check::clone(check) };
        store_check_without_invalidation(catalog, revision, &Arc::new(after), changes);
    }
}

fn current_service_name(catalog: &Catalog, node: &NodeName, id: &ServiceId) -> Option<ServiceName> {
    Some(catalog.nodes.get(node)?.services.get(id)?.name.clone())
}

/// Each check stores the name and tags of its service. Updates them in all checks of `instance`.
fn copy_service_fields_to_checks(
    catalog: &mut Catalog,
    revision: Revision,
    instance: &Instance,
    changes: &mut Changes,
) {
    let Service { id, name, tags, .. } = &*instance.service;
    let checked = CheckedService { id: id.clone(), name: name.clone(), tags: tags.clone() };
    for check in &instance.service_checks {
        if check.service.as_ref().is_some_and(|before| *before != checked) {
            let mut after = (**check).clone();
            after.service = Some(checked.clone());
            after.modify_revision = revision;
            store_check_without_invalidation(catalog, revision, &Arc::new(after), changes);
        }
    }
}

pub(super) fn register_check(
    catalog: &mut Catalog,
    revision: Revision,
    node: &NodeName,
    state: &CheckRegistration,
    changes: &mut Changes,
) {
    let Some(entry) = catalog.nodes.get(node) else { return };
    let service = state.service_id.as_ref().and_then(|id| entry.services.get(id));
    let before = entry.checks.get(&state.id).cloned();
    let has_passed_before = has_passed_before(before.as_deref(), state);
    let now = catalog.tables.clock;
    let is_starting = state.grace.is_some() || state.is_retrying;
    let continued = is_starting.then(|| find_continued_failure(entry, state)).flatten();
    let grace_end = continued.and_then(|it| it.grace_end);
    let mut after = Check {
        node: entry.node.name.clone(),
        id: state.id.clone(),
        name: state.name.clone(),
        status: state.status,
        notes: state.notes.clone(),
        output: state.output.clone(),
        service: service.map(|service| CheckedService {
            id: service.id.clone(),
            name: service.name.clone(),
            tags: service.tags.clone(),
        }),
        kind: state.kind.clone(),
        definition: state.definition.clone(),
        settings: before.as_ref().and_then(|before| before.settings.clone()),
        has_passed_before: before.as_ref().is_some_and(|before| before.has_passed_before),
        has_result: before.as_ref().and_then(|before| before.has_result),
        retrying_since: before.as_ref().and_then(|before| before.retrying_since),
        awaits_new_address: before.as_ref().is_some_and(|before| before.awaits_new_address),
        grace_end: state.grace.map(|grace| grace_end.unwrap_or(now.after(grace))),
        mirrors_maintenance: state.mirrors_maintenance,
        is_from_file: before.as_ref().is_some_and(|before| before.is_from_file),
        status_since: now,
        create_revision: revision,
        modify_revision: revision,
    };
    let retrying_since = state
        .is_retrying
        .then(|| continued.map_or(now, |it| it.retrying_since.unwrap_or(it.status_since)));
    if let Some(before) = before {
        after.create_revision = before.create_revision;
        after.modify_revision = before.modify_revision;
        if after.status == before.status {
            after.status_since = before.status_since;
        }
        // On a node with an agent, re-registering an identical check is a no-op. On a node without
        // one, it still advances the revision: such nodes are monitored by programs like
        // consul-esm, which wait for the index to rise after each update.
        if after != *before || find_serf_health_check(entry).is_none() {
            after.modify_revision = revision;
        } else if has_passed_before == before.has_passed_before
            && state.has_result == before.has_result
            && retrying_since == before.retrying_since
            && state.awaits_new_address == before.awaits_new_address
            && state.is_from_file == before.is_from_file
            && state.settings == before.settings
        {
            return;
        }
        record_services_affected_by_check(catalog, node, &before, changes);
    }
    // Set these fields only after the comparison, so that they never change `modify_revision`. A
    // CAS then has the same result on a server that was rolled back and ignores them. The write
    // still advances the revisions of the node and its services, which caches depend on.
    after.has_passed_before = has_passed_before;
    after.has_result = state.has_result;
    after.retrying_since = retrying_since;
    after.awaits_new_address = state.awaits_new_address;
    after.is_from_file = state.is_from_file;
    after.settings.clone_from(&state.settings);
    catalog.intern_check_settings(&mut after);
    store_check(catalog, revision, &Arc::new(after), changes);
}

/// Returns the stored critical check whose time to start still applies. Only maintenance resets
/// that time, so that a program which keeps restarting counts as failed.
fn find_continued_failure<'a>(
    entry: &'a NodeEntry,
    state: &CheckRegistration,
) -> Option<&'a Check> {
    let before = entry.checks.get(&state.id).filter(|it| it.status == HealthStatus::Critical)?;
    let is_in_maintenance =
        maintenance_check_ids(state.service_id.as_ref()).any(|id| entry.checks.contains_key(&*id));
    (!is_in_maintenance).then_some(before)
}

/// Returns whether `state` registers a critical check that was passing or warning earlier.
fn has_passed_before(before: Option<&Check>, state: &CheckRegistration) -> bool {
    state.status == HealthStatus::Critical
        && match state.has_passed {
            Some(is_known) => is_known || before.is_some_and(Check::has_passed),
            None => before.is_some_and(|before| before.has_passed_before),
        }
}

pub(super) fn store_check(
    catalog: &mut Catalog,
    revision: Revision,
    check: &Arc<Check>,
    changes: &mut Changes,
) {
    store_check_without_invalidation(catalog, revision, check, changes);
    if check.status == HealthStatus::Critical {
        session::invalidate_sessions_using_check(
            catalog,
            revision,
            &check.node,
            &check.id,
            changes,
        );
    }
}

/// Stores a check. If it is critical, the caller must invalidate the sessions that depend on it.
pub(super) fn store_check_without_invalidation(
    catalog: &mut Catalog,
    revision: Revision,
    check: &Arc<Check>,
    changes: &mut Changes,
) {
    let before = catalog.put_check(check, revision);
    catalog.tables.checks = revision;
    changes.rows.insert(RowKey::Check(check.node.clone(), check.id.clone()));
    changes.topics.insert(Topic::Checks);
    record_failing_checks(before.iter().chain([check]), changes);
    record_node_change(catalog, &check.node, changes);
    record_services_affected_by_check(catalog, &check.node, check, changes);
}

pub(super) fn remove_node(
    catalog: &mut Catalog,
    revision: Revision,
    node: &NodeName,
    changes: &mut Changes,
) {
    let Some(entry) = catalog.nodes.get(node).cloned() else { return };
    session::invalidate_sessions_on_node(catalog, revision, node, changes);
    for id in entry.services.keys() {
        remove_service(catalog, revision, node, id, changes);
    }
    for id in entry.checks.keys() {
        remove_check(catalog, revision, node, id, changes);
    }
    coordinates::remove_coordinates(catalog, revision, node, changes);
    catalog.remove_empty_node(node);
    catalog.tables.nodes = revision;
    catalog.tables.node_extinction = revision;
    changes.topics.insert(Topic::Nodes);
    record_node_change(catalog, node, changes);
}

pub(super) fn remove_service(
    catalog: &mut Catalog,
    revision: Revision,
    node: &NodeName,
    id: &ServiceId,
    changes: &mut Changes,
) {
    let Some(instance) = catalog.instance(node, id).cloned() else { return };
    let service = &instance.service;
    for check in &instance.service_checks {
        remove_check(catalog, revision, node, &check.id, changes);
    }
    catalog.remove_service(node, id, revision);
    catalog.tables.services = revision;
    if !catalog.services.contains_key(&service.name) {
        catalog.tables.service_extinction = revision;
    }
    changes.rows.insert(RowKey::Service(node.clone(), id.clone()));
    changes.rows.insert(RowKey::ServiceRevision(service.name.clone()));
    changes.topics.insert(Topic::Services);
    changes.topics.insert(Topic::Service(service.name.clone()));
    record_node_change(catalog, node, changes);
}

pub(super) fn remove_check(
    catalog: &mut Catalog,
    revision: Revision,
    node: &NodeName,
    id: &CheckId,
    changes: &mut Changes,
) {
    let Some(check) = catalog.nodes.get(node).and_then(|entry| entry.checks.get(id)).cloned()
    else {
        return;
    };
    catalog.remove_check(node, id, revision);
    catalog.tables.checks = revision;
    changes.rows.insert(RowKey::Check(node.clone(), id.clone()));
    changes.topics.insert(Topic::Checks);
    record_failing_checks([&check], changes);
    record_node_change(catalog, node, changes);
    record_services_affected_by_check(catalog, node, &check, changes);
    session::invalidate_sessions_using_check(catalog, revision, node, id, changes);
}

/// Wakes the watchers of failing checks if any of the `affected` checks is one of them.
fn record_failing_checks<'a>(
    affected: impl IntoIterator<Item = &'a Arc<Check>>,
    changes: &mut Changes,
) {
    if affected.into_iter().any(|check| check.is_reported_as_failing()) {
        changes.topics.insert(Topic::FailingChecks);
    }
}

pub(super) fn record_node_change(catalog: &Catalog, node: &NodeName, changes: &mut Changes) {
    let name = catalog.nodes.get(node).map_or(node, |entry| &entry.node.name).clone();
    changes.rows.insert(RowKey::Node(name.clone()));
    changes.topics.insert(Topic::Node(name));
}

/// Adds the services whose health depends on `check` to `changes`, so that their watchers are
/// woken.
fn record_services_affected_by_check(
    catalog: &Catalog,
    node: &NodeName,
    check: &Check,
    changes: &mut Changes,
) {
    record_service_changes(
        catalog,
        node,
        check.service.as_ref().map(|service| &service.id),
        changes,
    );
}

/// Adds one service of a node to `changes`, or all of the node's services if `id` is `None`.
pub(super) fn record_service_changes(
    catalog: &Catalog,
    node: &NodeName,
    id: Option<&ServiceId>,
    changes: &mut Changes,
) {
    let Some(entry) = catalog.nodes.get(node) else { return };
    let mut record = |service: &Service| {
        changes.rows.insert(RowKey::ServiceRevision(service.name.clone()));
        changes.topics.insert(Topic::Service(service.name.clone()));
    };
    match id {
        Some(id) => entry.services.get(id).into_iter().for_each(|service| record(service)),
        None => entry.services.values().for_each(|service| record(service)),
    }
}
