//! Implements `failback = false`: once a standby has replaced a failed instance, the better
//! instances stay out of DNS until an operator releases them.
//!
//! The hold is part of the command after which DNS first returns the standby, so it depends on no
//! leader. A grace therefore delays the switch, and never the hold. A deregistration counts as a
//! failure, because a crashed container and an agent that leaves both deregister their instances.
//!
//! When a primary's node fails, the leader delays the change of its `serfHealth` check. If only DNS
//! ignored that check instead, HTTP clients would switch to the standby before the
//! hold exists.

mod review;

use std::collections::BTreeSet;
use std::sync::Arc;

use lictor_base::model::maintenance::MaintenanceTarget;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::service::Service;

use crate::catalog::CommandLevel;
use crate::catalog::apply::{maintenance, registration, replay};
use crate::catalog::command::{Deregistration, FailoverAction, FailoverUpdate};
use crate::catalog::failover::{FailoverRecord, Grace};
use crate::catalog::reply::{Changes, Reply};
use crate::catalog::row::RowKey;
use crate::catalog::state::Catalog;

/// Reviews the services with `failback = false` that a log entry of `level` has changed.
pub(super) fn review_changed_services(
    catalog: &mut Catalog,
    revision: Revision,
    level: CommandLevel,
    changes: &mut Changes,
) {
    let names = list_changed_services(catalog, changes);
    if replay::has_old_failover_rules(catalog, level) {
        for name in &names {
            replay::hold_failed_primaries(catalog, revision, name, changes);
        }
    } else {
        review_services(catalog, revision, &names, level, changes);
    }
}

fn list_changed_services(catalog: &Catalog, changes: &Changes) -> BTreeSet<ServiceName> {
    let services = changes.rows.iter().filter_map(|row| match row {
        RowKey::Service(node, id) => {
            let service = catalog.nodes.get(node)?.services.get(id)?;
            (!service.failback.0).then(|| service.name.clone())
        }
        RowKey::ServiceRevision(name) | RowKey::Failover(name) => {
            (catalog.failovers.contains_key(name) || catalog.primaries.contains_key(name))
                .then(|| name.clone())
        }
        _ => None,
    });
    services.collect()
}

fn review_services(
    catalog: &mut Catalog,
    revision: Revision,
    names: &BTreeSet<ServiceName>,
    level: CommandLevel,
    changes: &mut Changes,
) {
    if !names.is_empty() {
        replay::migrate_failovers(catalog, revision, changes);
    }
    for name in names {
        let record = load(catalog, name).unwrap_or_default();
        let record = review::review_service(catalog, name, record, level);
        store(catalog, revision, name, record, changes);
    }
}

/// Replies `CasMismatch` if the action concerns a service without a record.
pub(super) fn update(
    catalog: &mut Catalog,
    revision: Revision,
    FailoverUpdate { action }: &FailoverUpdate,
    level: CommandLevel,
    changes: &mut Changes,
) -> Reply {
    replay::migrate_failovers(catalog, revision, changes);
    let now = catalog.tables.clock;
    let names: Vec<ServiceName> = match action {
        FailoverAction::Migrate => Vec::new(),
        FailoverAction::MarkUnconfirmed => catalog.failovers.keys().cloned().collect(),
        FailoverAction::Leave(node) => return leave(catalog, revision, node, level, changes),
        FailoverAction::TakeOver(name, _)
        | FailoverAction::Review(name)
        | FailoverAction::Confirm(name) => vec![name.clone()],
        FailoverAction::AwaitStartup(node, id) => {
            Vec::from_iter(catalog.instance(node, id).map(|it| it.service.name.clone()))
        }
    };
    for name in &names {
        let Some(mut record) = load(catalog, name) else { return Reply::CasMismatch };
        match action {
            FailoverAction::Migrate | FailoverAction::Review(_) | FailoverAction::Leave(_) => {}
            FailoverAction::TakeOver(_, began) => {
                record
                    .grace
                    .take_if(|it| matches!(it, Grace::Departed { since, .. } if since == began));
            }
            FailoverAction::MarkUnconfirmed => record.is_unconfirmed = true,
            FailoverAction::Confirm(_) => record.is_unconfirmed = false,
            FailoverAction::AwaitStartup(node, id) => {
                record.await_startup(&(node.clone(), id.clone()), now);
            }
        }
        store(catalog, revision, name, Some(record), changes);
        // The row causes a review.
        changes.rows.insert(RowKey::Failover(name.clone()));
    }
    Reply::Done(revision)
}

fn leave(
    catalog: &mut Catalog,
    revision: Revision,
    node: &NodeName,
    level: CommandLevel,
    changes: &mut Changes,
) -> Reply {
    let services = catalog.nodes.get(node).into_iter().flat_map(|entry| entry.services.values());
    let names: BTreeSet<ServiceName> = services.map(|it| it.name.clone()).collect();
    let deregistration = Deregistration::of_node(node.clone());
    let reply = registration::deregister(catalog, revision, &deregistration, changes);
    for name in &names {
        let Some(mut record) = load(catalog, name) else { continue };
        record.await_return(node, catalog.tables.clock);
        // Review before storing, so that no standby gets a check if another primary still serves.
        let record = review::review_service(catalog, name, record, level);
        store(catalog, revision, name, record, changes);
    }
    reply
}

/// Gives the primaries on a node that is about to be renamed time to register under its new name.
pub(super) fn await_renamed_node(catalog: &mut Catalog, node: &NodeName, changes: &mut Changes) {
    let Some(entry) = catalog.nodes.get(node) else { return };
    for service in entry.services.values() {
        if let Some(record) = catalog.failovers.get_mut(&service.name).map(Arc::make_mut) {
            record.await_startup(&(node.clone(), service.id.clone()), catalog.tables.clock);
            changes.rows.insert(RowKey::Failover(service.name.clone()));
        }
    }
}

/// Ends the hold of one instance, and returns whether it had one. The caller updates its check.
pub(super) fn release(
    catalog: &mut Catalog,
    target: &MaintenanceTarget,
    deletes_unused_record: bool,
    changes: &mut Changes,
) -> bool {
    let MaintenanceTarget::Instance(node, id) = target else { return false };
    let Some(name) = catalog.service_holding(target).cloned() else { return false };
    if deletes_unused_record && catalog.is_last_hold_of_unused_service(target) {
        catalog.failovers.remove(&name);
    } else if let Some(record) = catalog.failovers.get_mut(&name).map(Arc::make_mut) {
        let key = (node.clone(), id.clone());
        record.replaced.remove(&key);
        record.released.insert(key);
        record.decided_at = Some(catalog.tables.clock);
    }
    changes.rows.insert(RowKey::Failover(name));
    true
}

/// Gives a restored catalog the newer decisions of the `live` one, and marks all as unconfirmed.
pub(super) fn merge_after_restore(
    catalog: &mut Catalog,
    revision: Revision,
    live: &Catalog,
    level: CommandLevel,
) {
    // A restore replaces every row anyway.
    let changes = &mut Changes::default();
    replay::migrate_failovers(catalog, revision, changes);
    let mut records = catalog.failovers.clone();
    for (name, mut record) in live.failover_records() {
        if record.decided_at.is_some()
            && records.get(&name).is_none_or(|it| it.decided_at <= record.decided_at)
        {
            // The snapshot may revive a released instance that has since been removed.
            Arc::make_mut(&mut record).released.clear();
            copy_priorities(catalog, revision, live, &name);
            records.insert(name, record);
        }
    }
    for (name, record) in &records {
        // The restored health is outdated, so the agent of a primary gets time to correct it.
        let grace = Some(Grace::Outage);
        let record = FailoverRecord {
            is_unconfirmed: true,
            grace,
            unused_since: None,
            ..FailoverRecord::clone(record)
        };
        store(catalog, revision, name, Some(record), changes);
    }
    let names = list_changed_services(catalog, changes);
    review_services(catalog, revision, &names, level, changes);
}

/// A record is valid only with its priorities, because an old primary is rebuilt as a standby.
fn copy_priorities(catalog: &mut Catalog, revision: Revision, live: &Catalog, name: &ServiceName) {
    for ((node, id), instance) in live.instances_by_key(name) {
        if let Some(restored) = catalog.instance(node, id).filter(|it| it.service.name == *name) {
            let Service { priority, failback, .. } = *instance.service;
            let service = Service { priority, failback, ..Service::clone(&restored.service) };
            catalog.put_service(node, &Arc::new(service), revision);
        }
    }
}

fn load(catalog: &Catalog, name: &ServiceName) -> Option<FailoverRecord> {
    catalog.failovers.get(name).map(|record| FailoverRecord::clone(record))
}

/// Replaces or deletes a service's record, and updates the checks that show it.
pub(super) fn store(
    catalog: &mut Catalog,
    revision: Revision,
    name: &ServiceName,
    record: Option<FailoverRecord>,
    changes: &mut Changes,
) {
    if catalog.failovers.get(name).map(Arc::as_ref) == record.as_ref() {
        return;
    }
    match record {
        Some(record) => catalog.failovers.insert(name.clone(), Arc::new(record)),
        None => catalog.failovers.remove(name),
    };
    changes.rows.insert(RowKey::Failover(name.clone()));
    maintenance::update_checks(
        catalog,
        revision,
        &MaintenanceTarget::Service(name.clone()),
        changes,
    );
}

#[cfg(test)]
mod tests;
