//! Applies the effects of the reloads to a copy of the catalog: the agents' commands, then the first
//! results of new checks, and then the deadlines of failovers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use lictor_base::model::address::Address;
use lictor_base::model::health::HealthStatus::{self, Critical, Passing};
use lictor_base::model::limits::PRIMARY_RETURN_TIME;
use lictor_base::model::name::{NodeName, ServiceId, ServiceName};
use lictor_base::model::named_port::{NamedPort, NamedPorts};
use lictor_base::model::number::Revision;
use lictor_base::model::report::plan::{AliasTarget, NodeFiles, PlannedCheck, PlannedService};
use lictor_base::model::service::{Service, parse_tags};
use lictor_base::model::time::Now;
use lictor_base::util::list::abbreviate_list;

use crate::catalog::apply::apply;
use crate::catalog::command::{
    CheckRegistration, Deregistration, DeregistrationTarget, FailoverAction, NodeAttributes,
    Registration,
};
use crate::catalog::plan::{PlanError, Planner};
use crate::catalog::reply::Topic;
use crate::catalog::state::NodeEntry;
use crate::catalog::{Catalog, Command};

pub(super) struct SimulationOutcome {
    /// The catalog before any new check has a result.
    pub(super) interim: Catalog,
    pub(super) settled: Catalog,
    /// The services that may differ from the real catalog.
    pub(super) services: BTreeSet<ServiceName>,
    pub(super) notes: Vec<String>,
}

pub(super) fn simulate(
    planner: &Planner<'_>,
    nodes: &BTreeMap<NodeName, NodeFiles>,
) -> Result<SimulationOutcome, PlanError> {
    let mut simulation = Simulation {
        planner,
        catalog: planner.catalog.clone(),
        now: planner.now,
        services: BTreeSet::new(),
        first_results: Vec::new(),
        templated: BTreeSet::new(),
        overridden: BTreeSet::new(),
        failing: BTreeSet::new(),
    };
    simulation.remove_departing_primaries(nodes);
    for (node, files) in nodes {
        simulation.reload(node, files)?;
    }
    let interim = simulation.catalog.clone();
    for (node, check) in std::mem::take(&mut simulation.first_results) {
        simulation.register(&node, None, vec![check]);
    }
    simulation.update_aliases(nodes);
    simulation.pass_failover_deadlines();
    let notes = simulation.describe_assumptions();
    let Simulation { catalog: settled, services, .. } = simulation;
    Ok(SimulationOutcome { interim, settled, services, notes })
}

struct Simulation<'a> {
    planner: &'a Planner<'a>,
    catalog: Catalog,
    now: Now,
    services: BTreeSet<ServiceName>,
    /// The passing results that follow the reloads.
    first_results: Vec<(NodeName, CheckRegistration)>,
    /// The services whose address is a template.
    templated: BTreeSet<ServiceName>,
    /// The services whose tags in the catalog are assumed to stay.
    overridden: BTreeSet<ServiceName>,
    /// The services with a failing check, which the files may repair.
    failing: BTreeSet<ServiceName>,
}

impl Simulation<'_> {
    /// Removes the instances with `failback = false` that leave their service without a successor on
    /// their node. The order of the reloads is unknown, and in the worst one these leave first.
    fn remove_departing_primaries(&mut self, nodes: &BTreeMap<NodeName, NodeFiles>) {
        let mut departing = Vec::new();
        for (node, files) in nodes {
            let Some(entry) = self.planner.catalog.node(node.folded()) else { continue };
            let new = files.services.iter().filter(|it| !entry.services.contains_key(&it.id));
            let succeeded: BTreeSet<_> = new.map(|it| &it.name).collect();
            let by_id: BTreeMap<_, _> = files.services.iter().map(|it| (&it.id, it)).collect();
            let stored = entry.services.values().filter(|it| {
                !it.failback.0
                    && !succeeded.contains(&it.name)
                    && by_id.get(&it.id).is_none_or(|new| new.name != it.name)
            });
            departing.extend(stored.map(|it| (node, it, by_id.get(&it.id).map(|new| &new.name))));
        }
        departing.sort_by_key(|(_, service, _)| service.priority);
        for (node, service, new_name) in departing {
            if let Some(name) = new_name {
                let renamed = Service { name: name.clone(), ..Service::clone(service) };
                self.register(node, Some(renamed), Vec::new());
            } else if service.is_from_file == Some(true) {
                self.deregister(node, DeregistrationTarget::Service(service.id.clone()));
            }
        }
    }

    /// Applies the commands of one agent, in the order of its sync.
    fn reload(&mut self, node: &NodeName, files: &NodeFiles) -> Result<(), PlanError> {
        if self.catalog.node(node.folded()).is_none() {
            self.register_new_node(node);
        }
        let Some(entry) = self.catalog.node(node.folded()).cloned() else { return Ok(()) };
        for old in list_removed_services(&entry, files).filter(|it| !it.failback.0) {
            let is_new_id = |new: &PlannedService| {
                (&new.name, new.priority) == (&old.name, old.priority)
                    && !entry.services.contains_key(&new.id)
            };
            if files.services.iter().any(is_new_id) {
                self.apply(&FailoverAction::AwaitStartup(node.clone(), old.id.clone()).into());
            }
        }
        let mut checks: BTreeMap<Option<&ServiceId>, Vec<&PlannedCheck>> = BTreeMap::new();
        for check in &files.checks {
            checks.entry(check.service_id.as_ref()).or_default().push(check);
        }
        for planned in &files.services {
            let stored = entry.services.get(&planned.id).map(|it| &**it);
            let service = self.build_service(planned, stored)?;
            let own = checks.remove(&Some(&planned.id)).unwrap_or_default();
            let own = self.plan_checks(&entry, &own, Some(&service));
            self.register(node, Some(service).filter(|it| Some(it) != stored), own);
        }
        let defined: BTreeSet<_> = files.checks.iter().map(|it| &it.id).collect();
        let removed_checks = entry.checks.values();
        let removed_checks =
            removed_checks.filter(|it| it.is_from_file && !defined.contains(&it.id));
        for service in list_removed_services(&entry, files) {
            self.deregister(node, DeregistrationTarget::Service(service.id.clone()));
        }
        // The catalog rejects the checks of a missing service, which the agent would skip.
        for (owner, checks) in checks {
            let service = owner.and_then(|id| entry.services.get(id)).map(|it| &**it);
            let checks = self.plan_checks(&entry, &checks, service);
            self.register(node, None, checks);
        }
        for check in removed_checks {
            self.deregister(node, DeregistrationTarget::Check(check.id.clone()));
        }
        Ok(())
    }

    fn register_new_node(&mut self, node: &NodeName) {
        let node_info = Some(NodeAttributes {
            id: String::new(),
            address: Address::Ip(NEW_NODE_ADDRESS.into()),
            tagged_addresses: BTreeMap::new(),
            meta: BTreeMap::new(),
            locality: None,
        });
        let registration =
            Registration { node: node.clone(), node_info, service: None, checks: Vec::new() };
        self.apply(&Command::Register(Box::new(registration)));
    }

    fn build_service(
        &mut self,
        planned: &PlannedService,
        stored: Option<&Service>,
    ) -> Result<Service, PlanError> {
        let PlannedService { id, name, port, priority, failback, .. } = planned;
        let invalid = |reason: String| PlanError::InvalidService(id.clone(), reason);
        let tags: Vec<_> = planned.tags.iter().map(String::as_str).collect();
        let default_name = planned.ports.iter().find(|(_, it)| *it == port).map(|(name, _)| name);
        let ports = planned.ports.iter().map(|(name, port)| NamedPort {
            name: name.clone(),
            port: *port,
            is_default: Some(name) == default_name,
        });
        let mut service = Service {
            name: name.clone(),
            tags: parse_tags(&tags).map_err(|error| invalid(error.to_string()))?,
            address: planned.address.clone(),
            port: *port,
            ports: NamedPorts::new(ports.collect(), *port).map_err(|it| invalid(it.to_string()))?,
            priority: *priority,
            failback: *failback,
            enable_tag_override: planned.enable_tag_override,
            ..stored.cloned().unwrap_or_else(|| Service::new(id.clone(), name.clone()))
        };
        if planned.has_address_template {
            service.address = stored.and_then(|it| it.address.clone());
            self.templated.insert(name.clone());
        }
        // The catalog does not show whether the file's tags have changed, or a client has replaced them.
        if let Some(stored) = stored.filter(|it| it.enable_tag_override && it.tags != service.tags)
            && service.enable_tag_override
            && (&stored.name, &stored.address, stored.port) == (name, &service.address, *port)
        {
            service.tags.clone_from(&stored.tags);
            self.overridden.insert(name.clone());
        }
        Ok(service)
    }

    /// Returns the checks of `service`, or of the node, that the reload writes at once. Schedules the
    /// first results of the new ones.
    fn plan_checks(
        &mut self,
        entry: &NodeEntry,
        checks: &[&PlannedCheck],
        service: Option<&Service>,
    ) -> Vec<CheckRegistration> {
        let node = &entry.node.name;
        let before = service.and_then(|new| {
            self.planner.catalog.instance(node, &new.id).filter(|it| it.service.name == new.name)
        });
        let has_moved = before.zip(service).is_some_and(|(old, new)| {
            (&old.service.address, old.service.port) != (&new.address, new.port)
        });
        let is_established = service.is_none() || before.is_some_and(|it| !it.has_failed());
        let mut written = Vec::new();
        for check in checks {
            let stored = entry.checks.get(&check.id);
            let owner = stored.and_then(|it| it.service.as_ref()).map(|it| &it.id);
            match (stored.map(|it| it.status), check.status) {
                // The move may be the repair of a failing check.
                (Some(Critical), _) if has_moved && !check.is_ttl => {}
                (Some(status), _) if owner == check.service_id.as_ref() => {
                    let failing = service.filter(|_| status == Critical && !check.is_ttl);
                    self.failing.extend(failing.map(|it| it.name.clone()));
                    continue;
                }
                (Some(status), _) | (None, Some(status @ (Passing | HealthStatus::Warning))) => {
                    written.push(to_registration(check, status));
                    continue;
                }
                // The agent withholds such a check until it has a result.
                (None, None) if is_established && !check.is_ttl => {}
                (None, _) => written.push(CheckRegistration {
                    grace: Some(PRIMARY_RETURN_TIME),
                    ..to_registration(check, Critical)
                }),
            }
            self.first_results.push((node.clone(), to_registration(check, Passing)));
        }
        written
    }

    /// Updates the alias checks in the files that are new, or whose target's health changes.
    fn update_aliases(&mut self, nodes: &BTreeMap<NodeName, NodeFiles>) {
        let checks =
            nodes.iter().flat_map(|(node, files)| files.checks.iter().map(move |it| (node, it)));
        let aliases: Vec<_> =
            checks.filter_map(|(node, it)| Some((node, it, it.alias.as_ref()?))).collect();
        let original = self.planner.catalog;
        for _ in 0..ALIAS_DEPTH_MAX {
            for &(node, check, target) in &aliases {
                let stored_status = |catalog: &Catalog| {
                    Some(catalog.node(node.folded())?.checks.get(&check.id)?.status)
                };
                let Some(status) = self.status_of_target(&self.catalog, node, target) else {
                    continue;
                };
                let is_affected = stored_status(original).is_none()
                    || self.status_of_target(original, node, target) != Some(status);
                if is_affected && stored_status(&self.catalog).is_some_and(|it| it != status) {
                    self.register(node, None, vec![to_registration(check, status)]);
                }
            }
        }
    }

    /// Returns `None` if the caller may not read the target.
    fn status_of_target(
        &self,
        catalog: &Catalog,
        own_node: &NodeName,
        target: &AliasTarget,
    ) -> Option<HealthStatus> {
        let acl = self.planner.criteria.acl;
        let node =
            Some(target.node.as_ref().unwrap_or(own_node)).filter(|it| acl.can_read_node(it))?;
        let status = match &target.service_id {
            Some(id) => match catalog.instance(node, id) {
                Some(instance) if !instance.is_visible_to(acl) => return None,
                instance => instance.map(|it| it.status()),
            },
            None => catalog
                .node(node.folded())
                .map(|entry| HealthStatus::worst(entry.node_checks.iter().map(|it| it.status))),
        };
        Some(status.unwrap_or(Critical))
    }

    /// Ends the waits for primaries that the reloads have begun.
    fn pass_failover_deadlines(&mut self) {
        self.now = self.now.after(PRIMARY_RETURN_TIME);
        for name in self.services.clone() {
            if self.catalog.failovers.get(&name) != self.planner.catalog.failovers.get(&name) {
                self.apply(&FailoverAction::Review(name).into());
            }
        }
    }

    fn describe_assumptions(&self) -> Vec<String> {
        let assumptions = [
            (
                &self.templated,
                "Only a node can render an address template, so the plan omits changed addresses of",
            ),
            (
                &self.overridden,
                "Because of `enable_tag_override`, the plan assumes that the catalog keeps its tags for",
            ),
            (&self.failing, "The plan assumes that the failing checks keep failing for"),
        ];
        let assumptions = assumptions.into_iter().filter(|(names, _)| !names.is_empty());
        assumptions
            .map(|(names, text)| format!("{text} {}.", abbreviate_list(names, NAMES_LISTED_MAX)))
            .collect()
    }

    fn register(
        &mut self,
        node: &NodeName,
        service: Option<Service>,
        checks: Vec<CheckRegistration>,
    ) {
        if service.is_some() || !checks.is_empty() {
            let registration =
                Registration { node: node.clone(), node_info: None, service, checks };
            self.apply(&Command::Register(Box::new(registration)));
        }
    }

    fn deregister(&mut self, node: &NodeName, target: DeregistrationTarget) {
        self.apply(&Command::Deregister(Deregistration { node: node.clone(), target }));
    }

    fn apply(&mut self, command: &Command) {
        let revision = Revision(self.catalog.tables.applied.0.saturating_add(1));
        let (_, changes) = apply(&mut self.catalog, revision, self.now, command);
        for topic in changes.topics {
            if let Topic::Service(name) = topic {
                self.services.insert(name);
            }
        }
    }
}

fn list_removed_services<'a>(
    entry: &'a NodeEntry,
    files: &'a NodeFiles,
) -> impl Iterator<Item = &'a Service> {
    let defined: BTreeSet<_> = files.services.iter().map(|it| &it.id).collect();
    let services = entry.services.values().map(|it| &**it);
    services.filter(move |it| it.is_from_file == Some(true) && !defined.contains(&it.id))
}

fn to_registration(check: &PlannedCheck, status: HealthStatus) -> CheckRegistration {
    CheckRegistration {
        service_id: check.service_id.clone(),
        ..CheckRegistration::new(check.id.clone(), status)
    }
}

/// The placeholder for the unknown address of a new node (RFC 7600 §4.8). DNS can serve it.
pub(super) const NEW_NODE_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 8);

/// The length of the chains of alias checks that a plan follows.
const ALIAS_DEPTH_MAX: usize = 4;

pub(super) const NAMES_LISTED_MAX: usize = 10;
