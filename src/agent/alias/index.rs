//! Finds the alias checks that a change of the local services and checks can affect.

use std::collections::BTreeSet;
use std::sync::Arc;

use lictor_base::model::limits::ALIASED_NODES_MAX;
use lictor_base::model::name::{CheckId, NodeName, ServiceId};
use lictor_state::catalog::diff::diff_maps;
use lictor_state::catalog::multi_map::MultiMap;

use crate::{LocalCheck, LocalView};

#[derive(Debug, Default)]
pub(crate) struct AliasIndex {
    /// The view of the last update, with which the next one is compared.
    indexed: LocalView,
    pub(super) aliases: BTreeSet<CheckId>,
    /// The aliases of this node's services. Those of the node itself have the key `None`.
    by_local_target: MultiMap<Option<ServiceId>, CheckId>,
    /// The other nodes that aliases refer to.
    pub(crate) remote_nodes: BTreeSet<NodeName>,
    /// Those beyond `ALIASED_NODES_MAX`, to which a client agent does not subscribe.
    pub(super) excess_nodes: BTreeSet<NodeName>,
}

/// The aliases to evaluate.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum AffectedAliases {
    /// The aliases themselves, their tokens or other nodes have changed.
    All,
    Only(BTreeSet<CheckId>),
}

impl AliasIndex {
    /// Returns the aliases that the changes since the previous call affect.
    pub(crate) fn update(&mut self, local: &LocalView, node: &NodeName) -> AffectedAliases {
        let before = std::mem::replace(&mut self.indexed, local.clone());
        let mut is_all = before.service_token != local.service_token
            || before.cluster_maintenance != local.cluster_maintenance;
        let mut targets = Vec::new();
        let mut affected = BTreeSet::new();
        for (id, old, new) in diff_maps(&before.services, &local.services) {
            let [was_primary, is_primary] =
                [old, new].map(|it| it.is_some_and(|it| !it.definition.failback.0));
            // An alias may use the token of its own service.
            is_all |= was_primary != is_primary || local.checks_of(Some(id)).any(is_alias);
            targets.push(Some(id.clone()));
        }
        for (id, old, new) in diff_maps(&before.checks, &local.checks) {
            let versions = || old.into_iter().chain(new);
            targets.extend(versions().map(|check| check.definition.service_id.clone()));
            if !versions().any(is_alias) {
                continue;
            }
            affected.insert(id.clone());
            if old.zip(new).is_none_or(|(old, new)| !Arc::ptr_eq(&old.definition, &new.definition))
            {
                is_all = true;
                self.replace_alias(id, (old, new), node);
            }
        }
        if is_all {
            self.collect_remote_nodes(node);
            return AffectedAliases::All;
        }
        // An alias is itself a check of a target, which further aliases may mirror.
        let mut visited = BTreeSet::new();
        while let Some(target) = targets.pop() {
            if !visited.insert(target.clone()) {
                continue;
            }
            // The checks of the node count for each of its services.
            let aliases: Vec<_> = match target {
                Some(_) => self.by_local_target.get(target).collect(),
                None => self.by_local_target.iter().map(|(_, id)| id).collect(),
            };
            let checks = aliases.iter().filter_map(|id| local.checks.get(*id));
            targets.extend(checks.map(|check| check.definition.service_id.clone()));
            affected.extend(aliases.into_iter().cloned());
        }
        AffectedAliases::Only(affected)
    }

    fn replace_alias(
        &mut self,
        id: &CheckId,
        (old, new): (Option<&Arc<LocalCheck>>, Option<&Arc<LocalCheck>>),
        node: &NodeName,
    ) {
        let local_target = |check: &Arc<LocalCheck>| {
            let (aliased, service) = check.definition.probe.alias_target()?;
            aliased.is_none_or(|it| it == node).then(|| service.cloned())
        };
        self.aliases.remove(id);
        self.aliases.extend(new.is_some_and(is_alias).then(|| id.clone()));
        if let Some(target) = old.and_then(local_target) {
            self.by_local_target.remove(target, id.clone());
        }
        if let Some(target) = new.and_then(local_target) {
            self.by_local_target.insert(target, id.clone());
        }
    }

    fn collect_remote_nodes(&mut self, node: &NodeName) {
        let checks = self.aliases.iter().filter_map(|id| self.indexed.checks.get(id));
        let nodes = checks.filter_map(|check| check.definition.probe.alias_target()?.0);
        self.remote_nodes = nodes.filter(|aliased| *aliased != node).cloned().collect();
        self.excess_nodes = self.remote_nodes.iter().skip(ALIASED_NODES_MAX).cloned().collect();
    }
}

fn is_alias(check: &Arc<LocalCheck>) -> bool {
    check.definition.probe.alias_target().is_some()
}
