//! Alias checks: each says what the checks of another service or node say.
//!
//! An alias of an alias follows through to the checks behind it, each seen once. So two aliases that
//! follow each other, or one that is a check of what it follows, cannot keep each other critical for ever,
//! as Consul 1.8's do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{CheckId, NodeName, ServiceId};
use lictor_state::catalog::View;

use crate::{LocalCheck, LocalView};

/// The status and output of an alias check.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AliasState {
    /// The worst of what it follows.
    pub(crate) status: HealthStatus,
    pub(crate) output: String,
}

/// Which checks are aliases, and which ones they could follow: kept up to date, so that a heartbeat does not
/// have to look at every check of the machine.
#[derive(Debug, Default)]
pub(crate) struct AliasIndex {
    /// The checks that this was brought in line with.
    indexed: OrdMap<CheckId, Arc<LocalCheck>>,
    aliases: BTreeSet<CheckId>,
    /// Every check by what it is about.
    checks_by_service: BTreeMap<Option<ServiceId>, BTreeSet<CheckId>>,
}

impl AliasIndex {
    /// Takes notice of what changed since the last time.
    pub(crate) fn update(&mut self, local: &LocalView) {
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

/// Brings every alias check up to date; whether any of them changed. `node` is this agent's.
pub(crate) fn update_aliases(
    local: &mut LocalView,
    index: &mut AliasIndex,
    view: &View,
    node: &NodeName,
) -> bool {
    index.update(local);
    let evaluate = |id: &CheckId| (id.clone(), evaluate_alias(local, index, view, node, id));
    let states: Vec<(CheckId, AliasState)> = index.aliases.iter().map(evaluate).collect();
    let mut is_changed = false;
    for (id, state) in states {
        let Some(check) = local.checks.get_mut(&id) else { continue };
        if check.status != state.status || check.output != state.output {
            let check = Arc::make_mut(check);
            check.status = state.status;
            check.output = state.output;
            is_changed = true;
        }
    }
    is_changed
}

/// The other nodes that this agent's aliases follow.
pub(crate) fn aliased_nodes(
    local: &LocalView,
    index: &mut AliasIndex,
    node: &NodeName,
) -> BTreeSet<NodeName> {
    index.update(local);
    let checks = index.aliases.iter().filter_map(|id| local.checks.get(id));
    let nodes = checks.filter_map(|check| check.definition.probe.alias_target()?.0.cloned());
    nodes.filter(|aliased| aliased != node).collect()
}

/// What one alias check says.
fn evaluate_alias(
    local: &LocalView,
    index: &AliasIndex,
    view: &View,
    node: &NodeName,
    id: &CheckId,
) -> AliasState {
    let mut resolver =
        AliasResolver { local, index, view, node, visited: BTreeSet::new(), targets: Vec::new() };
    let mut pending = vec![id.clone()];
    // Each check is expanded once, so this ends after at most as many steps as there are checks.
    while let Some(id) = pending.pop() {
        if !resolver.visited.insert(id.clone()) {
            continue;
        }
        let Some(check) = local.checks.get(&id) else { continue };
        let Some((node, service)) = check.definition.probe.alias_target() else {
            let name = &check.definition.name;
            resolver.targets.push((check.status, name.clone(), check.output.clone()));
            continue;
        };
        match resolver.expand_alias(node, service) {
            Ok(ids) => pending.extend(ids),
            Err(output) => return AliasState { status: HealthStatus::Critical, output },
        }
    }
    worst_state(resolver.targets)
}

/// A walk from one alias to the checks behind it.
struct AliasResolver<'a> {
    /// What this agent states.
    local: &'a LocalView,
    /// The same by what it is about.
    index: &'a AliasIndex,
    /// What the catalog knows of other nodes.
    view: &'a View,
    node: &'a NodeName,
    /// Checks of this agent that were looked at.
    visited: BTreeSet<CheckId>,
    /// What was found: status, name and output of checks that are no aliases.
    targets: Vec<(HealthStatus, String, String)>,
}

impl AliasResolver<'_> {
    /// This agent's checks that an alias follows; those of another node go right into `found`.
    fn expand_alias(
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

/// The worst of what was found, in Consul's words.
fn worst_state(targets: Vec<(HealthStatus, String, String)>) -> AliasState {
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
