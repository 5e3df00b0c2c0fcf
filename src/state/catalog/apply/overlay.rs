//! Corrects a private copy of the catalog with what an agent knows better during and after an
//! outage. Only the agent's DNS reads the result, which is neither stored nor replicated.
//!
//! An overlay never makes a decision that belongs to the cluster: it ends no stored maintenance,
//! and neither replaces nor restores a primary with `failback = false`.

use std::collections::BTreeSet;
use std::sync::Arc;

use lictor_base::model::check::Check;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::number::{Priority, Revision};
use lictor_base::model::time::Now;

use crate::catalog::apply::{apply_own_effects, maintenance};
use crate::catalog::command::{Deregistration, DeregistrationTarget};
use crate::catalog::edit::{put_instance, remove_instance};
use crate::catalog::reply::{Changes, Topic};
use crate::catalog::state::{ServiceEntry, ServiceIndex};
use crate::catalog::{Catalog, Command, CommandLevel, Instance, View};

/// What a client agent knew when it lost contact with the servers.
#[derive(Debug)]
pub struct OutageBaseline {
    pub view: View,
    /// The highest revision that the agent had received, including that of prefetched services.
    pub revision: Revision,
}

impl OutageBaseline {
    /// Returns whether a critical node check of `instance` existed before the outage, and has failed
    /// only since.
    fn is_new_failure(&self, instance: &Instance, check: &Check) -> bool {
        let key = (instance.node.name.clone(), instance.service.id.clone());
        let service = self.view.service(instance.service.name.folded());
        let before = service.and_then(|service| service.instances.get(&key));
        let had_failed =
            before.is_some_and(|it| find_failed_serf_health(&it.node_checks).is_some());
        check.create_revision <= self.revision
            && self.revision < check.modify_revision
            && !had_failed
    }
}

/// Resets the `serfHealth` failures that the outage may have caused, and that of `own_node`.
pub fn overlay_node_health(view: &mut View, baseline: &OutageBaseline, own_node: &NodeName) {
    let before = view.catalog.services.clone();
    let mut changed = BTreeSet::new();
    for instance in before.values().flat_map(|service| service.instances.values()) {
        if let Some(check) = find_failed_serf_health(&instance.node_checks)
            && (check.node == *own_node || baseline.is_new_failure(instance, check))
        {
            let checks = instance.node_checks.iter();
            let checks =
                checks.map(|it| if it.id == check.id { to_passing(it) } else { Arc::clone(it) });
            let reset =
                Instance { node_checks: Arc::new(checks.collect()), ..Instance::clone(instance) };
            put_instance(&mut view.catalog.services, Arc::new(reset), Revision(0));
            changed.insert(instance.service.name.clone());
        }
    }
    revert_services_if(view, &before, changed, is_primary_replaced);
    // `overlay_own_commands` takes the agent's instances from its node.
    let mut nodes = view.catalog_of_nodes();
    let own = view.node(own_node.folded());
    if let Some(check) = own.and_then(|entry| find_failed_serf_health(&entry.node_checks)) {
        nodes.put_check(&to_passing(check), Revision(0));
        view.catalog.nodes = nodes.nodes;
        view.instances_of_nodes = nodes.services;
    }
}

/// Applies the commands with which the agent will sync `own_node`.
pub fn overlay_own_commands(view: &mut View, own_node: &NodeName, commands: &[Command], now: Now) {
    let before = view.catalog.clone();
    let revision = view.revision();
    let mut after = view.catalog_of_nodes();
    let mut changes = Changes::default();
    for command in commands {
        if view.has_entire_catalog() || !may_bypass_cluster_maintenance(&before, command) {
            let (_, effects) =
                apply_own_effects(&mut after, revision, now, command, CommandLevel::CURRENT);
            changes.merge(effects);
        }
    }
    maintenance::update_checks_of_changed_rows(&mut after, revision, None, &mut changes);
    let mut changed = BTreeSet::new();
    for topic in changes.topics {
        if let Topic::Service(name) = topic {
            changed.insert(name);
        }
    }
    // The SOA serial must remain the cluster's.
    view.catalog = Catalog { tables: before.tables, ..after };
    if !view.has_entire_catalog() {
        let mut services = before.services.clone();
        for name in &changed {
            copy_instances_on_node(&view.catalog.services, &mut services, name, own_node);
        }
        view.instances_of_nodes = std::mem::replace(&mut view.catalog.services, services);
    }
    revert_services_if(view, &before.services, changed, |before, after| {
        is_primary_replaced(before, after) || is_primary_added(before, after)
    });
}

fn find_failed_serf_health(node_checks: &[Arc<Check>]) -> Option<&Arc<Check>> {
    node_checks.iter().find(|it| it.status == HealthStatus::Critical && it.is_leader_managed())
}

fn to_passing(check: &Check) -> Arc<Check> {
    Arc::new(Check { status: HealthStatus::Passing, has_passed_before: false, ..check.clone() })
}

/// Gives a service in `to` the instances that it has on `node` in `from`.
fn copy_instances_on_node(
    from: &ServiceIndex,
    to: &mut ServiceIndex,
    name: &ServiceName,
    node: &NodeName,
) {
    let list = |index: &ServiceIndex| -> Vec<Arc<Instance>> {
        let instances = index.get(name).into_iter().flat_map(|it| it.instances.values());
        instances.filter(|it| it.node.name == *node).cloned().collect()
    };
    for old in list(to) {
        remove_instance(to, name, (node.clone(), old.service.id.clone()), Revision(0));
    }
    for new in list(from) {
        put_instance(to, new, Revision(0));
    }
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
    before: &ServiceIndex,
    changed: BTreeSet<ServiceName>,
    must_revert: impl Fn(Option<&ServiceEntry>, &ServiceEntry) -> bool,
) {
    for name in changed {
        let before = before.get(&name);
        let services = &mut view.catalog.services;
        if !services.get(&name).is_some_and(|after| must_revert(before.map(Arc::as_ref), after)) {
            view.overlaid_services.insert(name);
        } else if let Some(before) = before {
            services.insert(name, Arc::clone(before));
        } else {
            services.remove(&name);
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
