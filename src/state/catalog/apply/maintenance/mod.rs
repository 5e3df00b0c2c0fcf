//! Starts and ends the maintenance that the cluster stores, and shows it as checks.
//!
//! After every command, each registered node and instance with a record or a failover hold has a
//! critical check with Consul's ID for maintenance. Every reader treats it like an agent's
//! maintenance. While both kinds apply, the check is the agent's.

use std::collections::BTreeSet;
use std::sync::Arc;

use lictor_base::model::check::SERVICE_MAINTENANCE_PREFIX;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::MAINTENANCE_RECORDS_MAX;
use lictor_base::model::maintenance::{Maintenance, MaintenanceKind, MaintenanceTarget};
use lictor_base::model::marker::{CLUSTER_MAINTENANCE_NAME, ENDING_MAINTENANCE_NAME};
use lictor_base::model::name::{NodeName, ServiceId};
use lictor_base::model::number::Revision;

use crate::catalog::apply::failover;
use crate::catalog::apply::registration::{register_check, remove_check};
use crate::catalog::command::{CheckRegistration, Command, MaintenanceEnd, MaintenanceStart};
use crate::catalog::reply::{Changes, Rejection, Reply, Topic};
use crate::catalog::row::RowKey;
use crate::catalog::state::Catalog;

/// A node, or one of its instances.
type CheckSubject = (NodeName, Option<ServiceId>);

pub(super) fn start(
    catalog: &mut Catalog,
    revision: Revision,
    start: &MaintenanceStart,
    changes: &mut Changes,
) -> Reply {
    let MaintenanceStart { target, reason, accessor, duration, keeps_later_end, .. } = start;
    let awaiting = start.accepts_departed.then(|| catalog.service_awaiting(target)).flatten();
    let now = catalog.tables.clock;
    let stored = catalog.maintenance(target);
    if stored.is_none()
        && !catalog.is_registered(target)
        && catalog.service_holding(target).or(awaiting).is_none()
    {
        return Reply::Rejected(Rejection::MaintenanceTargetUnknown(target.clone()));
    }
    if stored.is_none() && MAINTENANCE_RECORDS_MAX <= catalog.maintenance.len() {
        return Reply::Rejected(Rejection::MaintenanceLimit);
    }
    let instance_of =
        catalog.registered_service_of(target).or_else(|| catalog.stored_service_of(target));
    let instance_of = instance_of.or(awaiting).filter(|_| target.node().is_some()).cloned();
    let before = stored.filter(|it| it.instance_of == instance_of);
    let is_failover = before.is_some_and(|it| it.is_failover);
    let shared = before.filter(|it| *keeps_later_end && (it.is_shared || it.accessor != *accessor));
    let mut record = Maintenance {
        target: target.clone(),
        instance_of,
        reason: reason.clone(),
        accessor: accessor.clone(),
        since: before.map_or(now, |it| it.since),
        until: if is_failover { None } else { duration.map(|duration| now.after(duration)) },
        is_failover,
        is_shared: shared.is_some(),
    };
    if let Some((before, until)) = shared.zip(record.until)
        && before.until.is_none_or(|later| until < later)
    {
        record = Maintenance { is_shared: true, ..Maintenance::clone(before) };
    }
    store(catalog, revision, record, changes);
    Reply::Done(revision)
}

pub(super) fn store(
    catalog: &mut Catalog,
    revision: Revision,
    record: Maintenance,
    changes: &mut Changes,
) {
    let target = record.target.clone();
    catalog.put_maintenance(Arc::new(record));
    changes.rows.insert(RowKey::Maintenance(target.clone()));
    update_checks(catalog, revision, &target, changes);
}

/// Ends the target's maintenance or its hold. Replies `CasMismatch` if there is none to end.
pub(super) fn end(
    catalog: &mut Catalog,
    revision: Revision,
    end: &MaintenanceEnd,
    changes: &mut Changes,
) -> Reply {
    let MaintenanceEnd { target, only_if_expired, awaits_checks, deletes_unused_record, kind } =
        end;
    let until = catalog.maintenance(target).and_then(|record| record.until);
    if *only_if_expired && until.is_none_or(|until| catalog.tables.clock < until) {
        return Reply::CasMismatch;
    }
    let is_selected = |found: MaintenanceKind| kind.is_none_or(|kind| kind == found);
    if catalog.maintenance(target).is_some_and(|record| is_selected(record.kind())) {
        catalog.maintenance.remove(target);
        changes.rows.insert(RowKey::Maintenance(target.clone()));
    } else if !is_selected(MaintenanceKind::Failover)
        || !failover::release(catalog, target, *deletes_unused_record, changes)
    {
        return Reply::CasMismatch;
    }
    if *awaits_checks {
        hand_over_to_agents(catalog, revision, target, changes);
    }
    update_checks(catalog, revision, target, changes);
    Reply::Done(revision)
}

/// Gives the instances a maintenance check that their agents will remove, so that none returns to
/// DNS on a result from before the end of the maintenance.
fn hand_over_to_agents(
    catalog: &mut Catalog,
    revision: Revision,
    target: &MaintenanceTarget,
    changes: &mut Changes,
) {
    let instances: Vec<_> = catalog.instances_to_recheck(target).into_iter().cloned().collect();
    for instance in instances {
        let node = &instance.node.name;
        let service = &instance.service.id;
        let notes = "waiting for the agent to rerun the checks".to_owned();
        let check =
            CheckRegistration::for_maintenance(Some(service), ENDING_MAINTENANCE_NAME, notes);
        let Some(check) = check else { continue };
        let has_other_maintenance =
            catalog.required_maintenance_notes(node, Some(service)).is_some()
                || instance.checks().any(|it| it.id == check.id && !it.is_cluster_maintenance());
        if !has_other_maintenance {
            register_check(catalog, revision, node, &check, changes);
        }
    }
}

/// Updates the checks of a target whose maintenance or failover record has changed.
pub(super) fn update_checks(
    catalog: &mut Catalog,
    revision: Revision,
    target: &MaintenanceTarget,
    changes: &mut Changes,
) {
    // The list of both kinds of maintenance uses the index of the checks.
    catalog.tables.checks = revision;
    changes.topics.extend([Topic::Maintenance, Topic::Checks]);
    let subjects = match target {
        MaintenanceTarget::Node(node) => vec![(node.clone(), None)],
        MaintenanceTarget::Instance(..) | MaintenanceTarget::Service(_) => {
            let instances = catalog.instances_of(target).into_iter();
            instances.map(|it| (it.node.name.clone(), Some(it.service.id.clone()))).collect()
        }
    };
    // The instances of a node repeat most rows and topics, which are cheaper to find in small sets.
    for on_node in subjects.chunk_by(|one, next| one.0 == next.0) {
        let mut of_node = Changes::default();
        for subject in on_node {
            update_check(catalog, revision, subject, &mut of_node);
        }
        changes.merge(of_node);
    }
}

/// Restores the invariant for the nodes, instances and checks that a command has written.
pub(super) fn update_checks_of_changed_rows(
    catalog: &mut Catalog,
    revision: Revision,
    only_command: Option<&Command>,
    changes: &mut Changes,
) {
    if catalog.maintenance.is_empty() && catalog.failovers.is_empty() {
        return;
    }
    // This command has just updated each check that it has written, and there may be very many.
    let has_current_checks = matches!(only_command, Some(Command::MaintenanceStart(_)));
    let subjects = changes.rows.iter().filter_map(|row| match row {
        // A node's row also changes with each of its checks.
        RowKey::Node(node) => Some((node.clone(), None)),
        RowKey::Service(node, id) => Some((node.clone(), Some(id.clone()))),
        RowKey::Check(node, id) if !has_current_checks => {
            let id = ServiceId::new(id.folded().strip_prefix(SERVICE_MAINTENANCE_PREFIX)?).ok()?;
            Some((node.clone(), Some(id)))
        }
        _ => None,
    });
    for subject in &subjects.collect::<BTreeSet<_>>() {
        update_check(catalog, revision, subject, changes);
    }
}

fn update_check(
    catalog: &mut Catalog,
    revision: Revision,
    (node, id): &CheckSubject,
    changes: &mut Changes,
) {
    let Some(entry) = catalog.nodes.get(node) else { return };
    let id = match id.as_ref().map(|id| entry.services.get(id)) {
        Some(None) => return,
        service => service.flatten().map(|service| &service.id),
    };
    let notes = catalog.required_maintenance_notes(node, id);
    let is_required = notes.is_some();
    let check =
        CheckRegistration::for_maintenance(id, CLUSTER_MAINTENANCE_NAME, notes.unwrap_or_default());
    let Some(check) = check else { return };
    let stored = entry.checks.get(&check.id);
    let is_shown = stored.is_some_and(|stored| {
        stored.is_maintenance()
            && stored.status == HealthStatus::Critical
            && stored.service.as_ref().map(|it| &it.id) == id
            && (!stored.is_cluster_maintenance() || stored.notes == check.notes)
    });
    if is_required && !is_shown {
        register_check(catalog, revision, node, &check, changes);
    } else if !is_required && stored.is_some_and(|stored| stored.is_cluster_maintenance()) {
        remove_check(catalog, revision, node, &check.id, changes);
    }
}

#[cfg(test)]
pub(super) mod tests;
