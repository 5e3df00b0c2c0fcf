//! Evaluates alias checks, which mirror the health of another service or node.
//!
//! Nested aliases are resolved to the underlying checks, and each check is visited once. A cycle
//! (two aliases that point at each other, or an alias check that is attached to the service it
//! mirrors) therefore cannot stay critical forever, as it does in Consul 1.8.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::ALIASED_NODES_MAX;
use lictor_base::model::name::{CheckId, NodeName, ServiceId};
use lictor_state::catalog::View;

use crate::{LocalCheck, LocalView};

/// The status and output of an alias check.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AliasState {
    /// The worst status among the aliased checks.
    pub(crate) status: HealthStatus,
    pub(crate) output: String,
}

/// Indexes the local alias checks and the checks that they may mirror, so that re-evaluating the
/// aliases after a TTL update need not scan every local check.
#[derive(Debug, Default)]
pub(crate) struct AliasIndex {
    /// The local checks as of the last `reindex_changed_checks`. The next call compares against
    /// them to find the checks that changed.
    indexed: OrdMap<CheckId, Arc<LocalCheck>>,
    aliases: BTreeSet<CheckId>,
    /// The aliased nodes beyond `ALIASED_NODES_MAX`, to which a client agent does not subscribe.
    excess_nodes: BTreeSet<NodeName>,
    /// Check IDs grouped by service. The key `None` holds node-level checks.
    checks_by_service: BTreeMap<Option<ServiceId>, BTreeSet<CheckId>>,
}

impl AliasIndex {
    /// Updates the index with the checks that changed since the previous call.
    pub(crate) fn reindex_changed_checks(&mut self, local: &LocalView) {
        let before = std::mem::replace(&mut self.indexed, local.checks.clone());
        for difference in before.diff(&local.checks) {
            let (old, new) = match difference {
                DiffItem::Add(_, new) => (None, Some(new)),
                DiffItem::Update { old: (_, old), new: (_, new) } => (Some(old), Some(new)),
                DiffItem::Remove(_, old) => (Some(old), None),
            };
            old.inspect(|check| self.remove(check));
            new.inspect(|check| self.insert(check));
        }
    }

    fn insert(&mut self, check: &LocalCheck) {
        let definition = &check.definition;
        if definition.probe.alias_target().is_some() {
            self.aliases.insert(definition.id.clone());
        }
        self.checks_by_service
            .entry(definition.service_id.clone())
            .or_default()
            .insert(definition.id.clone());
    }

    fn remove(&mut self, check: &LocalCheck) {
        let definition = &check.definition;
        self.aliases.remove(&definition.id);
        if let Some(checks) = self.checks_by_service.get_mut(&definition.service_id) {
            checks.remove(&definition.id);
            if checks.is_empty() {
                self.checks_by_service.remove(&definition.service_id);
            }
        }
    }
}

/// Re-evaluates every alias check, and returns whether any changed. `node` is the local node's
/// name.
pub(crate) fn reevaluate_alias_checks(
    local: &mut LocalView,
    index: &mut AliasIndex,
    view: &View,
    node: &NodeName,
) -> bool {
    index.reindex_changed_checks(local);
    let evaluate = |id: &CheckId| (id.clone(), evaluate_alias(local, index, view, node, id));
    let states: Vec<(CheckId, AliasState)> = index.aliases.iter().map(evaluate).collect();
    let mut is_changed = false;
    for (id, state) in states {
        let Some(check) = local.checks.get_mut(&id) else { continue };
        if check.status != state.status || check.output != state.output {
            let check = Arc::make_mut(check);
            check.set_status(state.status);
            check.output = state.output;
            is_changed = true;
        }
    }
    is_changed
}

/// Returns the remote nodes that local alias checks refer to.
pub(crate) fn collect_aliased_remote_nodes(
    local: &LocalView,
    index: &mut AliasIndex,
    node: &NodeName,
) -> BTreeSet<NodeName> {
    index.reindex_changed_checks(local);
    let checks = index.aliases.iter().filter_map(|id| local.checks.get(id));
    let nodes = checks.filter_map(|check| check.definition.probe.alias_target()?.0.cloned());
    let nodes: BTreeSet<NodeName> = nodes.filter(|aliased| aliased != node).collect();
    index.excess_nodes = nodes.iter().skip(ALIASED_NODES_MAX).cloned().collect();
    nodes
}

/// Computes the status and output of the alias check `root`.
fn evaluate_alias(
    local: &LocalView,
    index: &AliasIndex,
    view: &View,
    node: &NodeName,
    root: &CheckId,
) -> AliasState {
    let mut resolver =
        AliasResolver { local, index, view, node, visited: BTreeSet::new(), targets: Vec::new() };
    let mut pending = vec![root.clone()];
    // Each check is expanded at most once, so the loop terminates even if aliases form a cycle.
    while let Some(id) = pending.pop() {
        if !resolver.visited.insert(id.clone()) {
            continue;
        }
        let Some(check) = local.checks.get(&id) else { continue };
        let target = check.definition.probe.alias_target();
        let Some((node, service)) = target.filter(|(node, _)| resolver.has_data_for(*node)) else {
            if let Some(node) =
                target.and_then(|it| it.0).filter(|it| index.excess_nodes.contains(*it))
            {
                let output = format!(
                    "Node {node} is not watched: a client agent can mirror at most {ALIASED_NODES_MAX} nodes"
                );
                return AliasState { status: HealthStatus::Critical, output };
            }
            // An alias whose node is not in the view yet keeps its last status.
            if id == *root {
                return AliasState { status: check.status, output: check.output.clone() };
            }
            let name = &check.definition.name;
            resolver.targets.push((check.status, name.clone(), check.output.clone()));
            continue;
        };
        match resolver.find_mirrored_checks(node, service) {
            Ok(ids) => pending.extend(ids),
            Err(output) => return AliasState { status: HealthStatus::Critical, output },
        }
    }
    combine_into_worst_status(resolver.targets)
}

/// The state of a traversal from one alias check to the underlying checks.
struct AliasResolver<'a> {
    local: &'a LocalView,
    index: &'a AliasIndex,
    /// The catalog, which supplies the checks of other nodes that an alias check mirrors.
    view: &'a View,
    node: &'a NodeName,
    visited: BTreeSet<CheckId>,
    /// Status, name and output of each non-alias check found so far.
    targets: Vec<(HealthStatus, String, String)>,
}

impl AliasResolver<'_> {
    /// Returns whether all checks of `node` are known. A client agent's view lacks some or all of
    /// them until its subscription to the node has been answered.
    fn has_data_for(&self, node: Option<&NodeName>) -> bool {
        node.is_none_or(|node| node == self.node || self.view.can_answer_for_node(node.folded()))
    }

    /// Returns the IDs of the local checks that an alias of `node` and `service` mirrors. If `node`
    /// is a remote node, its checks are instead read from the catalog and added to `self.targets`.
    fn find_mirrored_checks(
        &mut self,
        node: Option<&NodeName>,
        service: Option<&ServiceId>,
    ) -> Result<Vec<CheckId>, String> {
        let is_target = |checks_of: Option<&ServiceId>| checks_of.is_none() || checks_of == service;
        match node.filter(|node| *node != self.node) {
            None => {
                if let Some(id) = service.filter(|id| !self.local.services.contains_key(*id)) {
                    return Err(format!("Service {id} could not be found on node {}", self.node));
                }
                let checks_of = |service: &Option<ServiceId>| {
                    self.index.checks_by_service.get(service).into_iter().flatten().cloned()
                };
                let service_checks = service.map(|service| checks_of(&Some(service.clone())));
                Ok(checks_of(&None).chain(service_checks.into_iter().flatten()).collect())
            }
            Some(node) => {
                let Some(entry) = self.view.node(node.folded()) else {
                    return Err(format!("Node {node} could not be found"));
                };
                if let Some(id) = service.filter(|id| !entry.services.contains_key(*id)) {
                    return Err(format!("Service {id} could not be found on node {node}"));
                }
                let checks = entry.checks.values();
                let checks =
                    checks.filter(|check| is_target(check.service.as_ref().map(|s| &s.id)));
                self.targets.extend(checks.map(|c| (c.status, c.name.clone(), c.output.clone())));
                Ok(Vec::new())
            }
        }
    }
}

/// Returns the worst status among `targets`, with the output that Consul would report.
fn combine_into_worst_status(targets: Vec<(HealthStatus, String, String)>) -> AliasState {
    let is_empty = targets.is_empty();
    let worst = targets.into_iter().max_by(|(one, ..), (other, ..)| one.cmp(other));
    match worst {
        Some((status @ (HealthStatus::Warning | HealthStatus::Critical), name, output)) => {
            AliasState { status, output: format!("Aliased check {name:?} failing: {output}") }
        }
        Some((HealthStatus::Passing, ..)) | None => AliasState {
            status: HealthStatus::Passing,
            output: if is_empty { "No checks found." } else { "All checks passing." }.to_owned(),
        },
    }
}

#[cfg(test)]
mod tests;
