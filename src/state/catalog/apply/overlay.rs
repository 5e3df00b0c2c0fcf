//! Corrects a private copy of the catalog with what an agent knows better during and after an
//! outage. Only the agent's DNS reads the result, which is neither stored nor replicated.
//!
//! An overlay never makes a decision that belongs to the cluster: it ends no stored maintenance,
//! and neither replaces nor restores a primary with `failback = false`.

use std::sync::Arc;

use lictor_base::model::check::Check;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::number::{Priority, Revision};
use lictor_base::model::time::Now;

use crate::catalog::apply::{apply_own_effects, maintenance, registration};
use crate::catalog::command::{Deregistration, DeregistrationTarget};
use crate::catalog::reply::{Changes, Topic};
use crate::catalog::state::ServiceEntry;
use crate::catalog::{Catalog, Command, Instance, View};

/// What a client agent knew when it lost contact with the servers.
#[derive(Debug)]
pub struct OutageBaseline {
    pub view: View,
    /// The highest revision that the agent had received, including that of prefetched services.
    pub revision: Revision,
}

impl OutageBaseline {
    /// Returns whether a critical check existed before the outage, and has failed only since.
    fn is_new_failure(&self, check: &Check) -> bool {
        let before = self.view.node(check.node.folded()).and_then(|it| it.checks.get(&check.id));
        let is_newer =
            check.create_revision <= self.revision && self.revision < check.modify_revision;
        is_newer && before.is_none_or(|before| before.status != HealthStatus::Critical)
    }
}

/// Resets the `serfHealth` failures that the outage may have caused, and that of `own_node`.
pub fn overlay_node_health(view: &mut View, baseline: &OutageBaseline, own_node: &NodeName) {
    let before = view.catalog.clone();
    let mut changes = Changes::default();
    for check in before.nodes.values().flat_map(|entry| entry.node_checks.iter()) {
        if check.status == HealthStatus::Critical
            && check.is_leader_managed()
            && (check.node == *own_node || baseline.is_new_failure(check))
        {
            let status = HealthStatus::Passing;
            let check = Arc::new(Check { status, has_passed_before: false, ..(**check).clone() });
            registration::store_check(&mut view.catalog, Revision(0), &check, &mut changes);
        }
    }
    revert_services_if(view, &before, &changes, is_primary_replaced);
}

/// Applies the commands with which the agent will sync its own node.
pub fn overlay_own_commands(view: &mut View, commands: &[Command], now: Now) {
    let before = view.catalog.clone();
    let revision = view.revision();
    let mut changes = Changes::default();
    for command in commands {
        if view.has_entire_catalog() || !may_bypass_cluster_maintenance(&before, command) {
            changes.merge(apply_own_effects(&mut view.catalog, revision, now, command).1);
        }
    }
    maintenance::update_checks_of_changed_rows(&mut view.catalog, revision, None, &mut changes);
    // The SOA serial must remain the cluster's.
    view.catalog.tables = before.tables;
    revert_services_if(view, &before, &changes, |before, after| {
        is_primary_replaced(before, after) || is_primary_added(before, after)
    });
}

/// A client agent has no maintenance records, only the checks that show them.
fn may_bypass_cluster_maintenance(catalog: &Catalog, command: &Command) -> bool {
    match command {
        // While both kinds of maintenance apply, the catalog has only the agent's check.
        Command::Deregister(Deregistration { node, target: DeregistrationTarget::Check(id) }) => {
            let check = catalog.nodes.get(node).and_then(|entry| entry.checks.get(id));
            check.is_some_and(|check| check.is_maintenance())
        }
        // The maintenance of a whole service also applies to its new instances.
        Command::Register(registration) => {
            let service = registration.service.as_ref();
            let Some(entry) = service.and_then(|it| catalog.services.get(&it.name)) else {
                return false;
            };
            let checks = || entry.instances.values().map(|it| &it.service_checks);
            checks().all(|checks| checks.iter().any(|check| check.is_maintenance()))
                && checks().flatten().any(|check| check.is_cluster_maintenance())
        }
        _ => false,
    }
}

/// Restores the instances of each changed service for which `must_revert(before, after)` is true,
/// and records the other services as overlaid. DNS selects instances from this index alone.
fn revert_services_if(
    view: &mut View,
    before: &Catalog,
    changes: &Changes,
    must_revert: impl Fn(Option<&ServiceEntry>, &ServiceEntry) -> bool,
) {
    let names = changes.topics.iter().filter_map(|topic| -> Option<&ServiceName> {
        let Topic::Service(name) = topic else { return None };
        Some(name)
    });
    for name in names {
        let before = before.services.get(name);
        let services = &mut view.catalog.services;
        if !services.get(name).is_some_and(|after| must_revert(before.map(Arc::as_ref), after)) {
            view.overlaid_services.insert(name.clone());
        } else if let Some(before) = before {
            services.insert(name.clone(), Arc::clone(before));
        } else {
            services.remove(name);
        }
    }
}

/// Returns whether a standby would take over from a primary that the cluster does not hold back.
fn is_primary_replaced(before: Option<&ServiceEntry>, after: &ServiceEntry) -> bool {
    let Some((before, best)) = before.zip(best_priority(after)) else { return false };
    let is_replaced = |it: &Arc<Instance>| {
        !it.service.failback.0
            && it.service.priority < best
            && !it.checks().any(|check| check.is_maintenance())
    };
    best_priority(before) != Some(best) && before.instances.values().any(is_replaced)
}

/// Returns whether an instance with `failback = false` would enter DNS or change its priority. The
/// cluster may have replaced it in the meantime.
fn is_primary_added(before: Option<&ServiceEntry>, after: &ServiceEntry) -> bool {
    after.instances.iter().filter(|(_, it)| !it.service.failback.0 && it.is_healthy()).any(
        |(key, new)| {
            let old = before.and_then(|before| before.instances.get(key));
            old.is_none_or(|old| !old.is_healthy() || old.service.priority != new.service.priority)
        },
    )
}

fn best_priority(service: &ServiceEntry) -> Option<Priority> {
    service.instances.values().filter(|it| it.is_healthy()).map(|it| it.service.priority).min()
}
