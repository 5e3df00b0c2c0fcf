//! Compares the instances that DNS selects for each name before and after the reloads.

use std::collections::{BTreeMap, BTreeSet};

use lictor_base::model::name::ServiceName;
use lictor_base::model::report::plan::{
    Endpoint, EndpointMove, InstanceDifference, NameChange, PlanReport,
};
use lictor_base::util::list::abbreviate_list;

use crate::catalog::failover::InstanceKey;
use crate::catalog::plan::Planner;
use crate::catalog::plan::simulation::{NAMES_LISTED_MAX, NEW_NODE_ADDRESS, SimulationOutcome};
use crate::catalog::selection::{InstanceCriteria, NameFilters, Selection, Verdict};
use crate::catalog::{Catalog, Instance};

pub(super) fn compare(planner: &Planner<'_>, outcome: &SimulationOutcome) -> PlanReport {
    let acl = planner.criteria.acl;
    let mut report = PlanReport::default();
    let mut partly_hidden = Vec::new();
    let mut already_down = Vec::new();
    for service in outcome.services.iter().filter(|it| acl.can_read_service(it)) {
        let changes = compare_service(planner, outcome, service);
        let whole = changes.first().filter(|it| it.is_of_whole_service()).map(|it| &it.instances);
        if whole.is_some_and(|it| it.before > 0 && it.after == 0) {
            report.lost_services.push(service.folded().to_owned());
        } else if changes.is_empty() && outcome.settled.service(service.folded()).is_none() {
            already_down.push(service);
        }
        if planner.catalog.instances_by_key(service).any(|(_, it)| !it.is_visible_to(acl)) {
            partly_hidden.push(service);
        }
        report.changes.extend(changes);
    }
    let lost: BTreeSet<_> = report.lost_services.iter().collect();
    report.changes.sort_by_cached_key(|it| {
        (!lost.contains(&it.service), planner.catalog.service(&it.service).is_none())
    });
    report.notes.clone_from(&outcome.notes);
    for (services, text) in [
        (partly_hidden, "The plan omits the instances that the token may not read, of"),
        (already_down, "These services are not in DNS now, and would have no instance left:"),
    ] {
        if !services.is_empty() {
            report.notes.push(format!("{text} {}.", abbreviate_list(services, NAMES_LISTED_MAX)));
        }
    }
    report
}

fn compare_service(
    planner: &Planner<'_>,
    outcome: &SimulationOutcome,
    service: &ServiceName,
) -> Vec<NameChange> {
    let [before, interim, after] = [planner.catalog, &outcome.interim, &outcome.settled]
        .map(|catalog| select_instances(catalog, service, planner.criteria));
    let whole_service = NameFilters::default();
    let names: BTreeSet<_> = before.keys().chain(after.keys()).chain([&whole_service]).collect();
    let none = SelectedInstances::default();
    let changes = names.into_iter().map(|filters| {
        let [before, interim, after] =
            [&before, &interim, &after].map(|names| names.get(filters).unwrap_or(&none));
        let was_standby = |it: &&Endpoint| before.standbys.binary_search(it).is_ok();
        let is_move =
            |old: &Endpoint, new: &Endpoint| !after.contains(old) && !before.contains(new);
        let instances = diff_endpoints(&before.serving, &after.serving, is_move);
        let is_whole_service = *filters == whole_service;
        NameChange {
            name: format_name(service, filters, planner.domain),
            service: service.folded().to_owned(),
            tag: filters.tag.map(str::to_owned),
            port_name: filters.port_name.clone(),
            takeover: instances
                .added
                .iter()
                .filter(was_standby)
                .map(|it| it.node.clone())
                .collect(),
            instances,
            standbys: diff_endpoints(&before.standbys, &after.standbys, is_move),
            awaiting_checks: subtract(&after.serving, &interim.serving).len(),
            has_gap: interim.serving.is_empty()
                && !before.serving.is_empty()
                && !after.serving.is_empty(),
            held_primaries: if is_whole_service {
                list_new_holds(planner, &outcome.settled, service)
            } else {
                Vec::new()
            },
            ..NameChange::default()
        }
    });
    let is_change = |it: &NameChange| {
        !it.instances.is_empty()
            || !it.standbys.is_empty()
            || it.awaiting_checks > 0
            || !it.held_primaries.is_empty()
    };
    changes.filter(is_change).collect()
}

/// The sorted instances of one name.
#[derive(Default)]
struct SelectedInstances {
    serving: Vec<Endpoint>,
    standbys: Vec<Endpoint>,
}

impl SelectedInstances {
    fn contains(&self, endpoint: &Endpoint) -> bool {
        [&self.serving, &self.standbys].iter().any(|it| it.binary_search(endpoint).is_ok())
    }
}

fn select_instances<'a>(
    catalog: &'a Catalog,
    service: &ServiceName,
    criteria: InstanceCriteria<'_>,
) -> BTreeMap<NameFilters<'a>, SelectedInstances> {
    let names = catalog.service(service.folded()).map_or_default(|it| it.instances_by_name());
    let select = |(filters, instances): (NameFilters<'a>, Vec<_>)| {
        let selection = Selection::among(service, instances.iter().copied(), criteria);
        let mut selected = SelectedInstances::default();
        for instance in instances {
            let list = match selection.verdict(instance) {
                Verdict::Standby => &mut selected.standbys,
                // A distant instance is in the answers of the agents near it.
                verdict if verdict.is_available() => &mut selected.serving,
                _ => continue,
            };
            list.push(to_endpoint(instance, filters.port_name.as_deref()));
        }
        selected.serving.sort();
        selected.standbys.sort();
        (filters, selected)
    };
    names.into_iter().map(select).collect()
}

fn to_endpoint(instance: &Instance, port_name: Option<&str>) -> Endpoint {
    let address = Some(instance.address()).filter(|it| it.ip() != Some(NEW_NODE_ADDRESS.into()));
    let service = &instance.service;
    Endpoint {
        node: instance.node.name.to_string(),
        address: address.map_or_default(ToString::to_string),
        port: port_name.and_then(|name| service.ports.find(name)).unwrap_or(service.port),
    }
}

/// DNS does not show IDs, so a removed and an added instance on one node count as a move if `is_move`
/// agrees.
fn diff_endpoints(
    before: &[Endpoint],
    after: &[Endpoint],
    is_move: impl Fn(&Endpoint, &Endpoint) -> bool,
) -> InstanceDifference {
    let mut difference =
        InstanceDifference { before: before.len(), after: after.len(), ..Default::default() };
    let mut added = subtract(after, before).into_iter().peekable();
    for old in subtract(before, after) {
        difference.added.extend(std::iter::from_fn(|| added.next_if(|new| new.node < old.node)));
        match added.next_if(|new| new.node == old.node && is_move(&old, new)) {
            Some(new) => difference.moved.push(EndpointMove { before: old, after: new }),
            None => difference.removed.push(old),
        }
    }
    difference.added.extend(added);
    difference
}

/// Returns the difference of two sorted lists, in which an endpoint may occur more than once.
fn subtract(all: &[Endpoint], excluded: &[Endpoint]) -> Vec<Endpoint> {
    let mut excluded = excluded.iter().peekable();
    let rest = all.iter().filter(|endpoint| {
        while excluded.next_if(|it| it < endpoint).is_some() {}
        excluded.next_if_eq(endpoint).is_none()
    });
    rest.cloned().collect()
}

fn list_new_holds(planner: &Planner<'_>, after: &Catalog, service: &ServiceName) -> Vec<String> {
    let holds = |catalog: &Catalog| -> BTreeMap<InstanceKey, _> {
        catalog.failovers.get(service).map_or_default(|it| catalog.list_holds(service, it))
    };
    let before = holds(planner.catalog);
    let nodes = holds(after).into_keys().filter(|key| !before.contains_key(key)).map(|it| it.0);
    let describe = |node| {
        let is_visible = planner.criteria.acl.can_read_node(&node);
        if is_visible { node.to_string() } else { "(hidden)".to_owned() }
    };
    nodes.map(describe).collect()
}

fn format_name(service: &ServiceName, filters: &NameFilters<'_>, domain: &str) -> String {
    let tag = filters.tag.map_or_default(|tag| format!("{tag}."));
    let port = filters.port_name.as_ref().map_or_default(|name| format!("{name}.port."));
    format!("{tag}{}.service.{port}{}", service.folded(), domain.trim_end_matches('.'))
}
