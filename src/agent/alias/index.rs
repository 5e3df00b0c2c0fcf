//! Finds the alias checks that a change can affect, so that the others need no evaluation.

use std::collections::BTreeSet;
use std::sync::Arc;

use lictor_base::model::limits::ALIASED_NODES_MAX;
use lictor_base::model::name::{CheckId, NodeName, ServiceId};
use lictor_state::catalog::diff::diff_maps;
use lictor_state::catalog::multi_map::MultiMap;

use crate::alias::{AliasTokens, token_secret};
use crate::lifecycle::{CheckOwners, find_primary_guards};
use crate::{LocalCheck, LocalView};

#[derive(Debug, Default)]
pub(crate) struct AliasIndex {
    /// The view of the last update, with which the next one is compared.
    indexed: LocalView,
    /// The aliases of this node's services. Those of the node itself have the key `None`.
    by_local_target: MultiMap<Option<ServiceId>, CheckId>,
    by_remote_node: MultiMap<NodeName, CheckId>,
    by_secret: MultiMap<String, CheckId>,
    /// The keys of `by_remote_node`.
    pub(crate) remote_nodes: BTreeSet<NodeName>,
    /// The nodes that the last update has added to `remote_nodes`, or removed from it.
    pub(crate) added_or_removed_nodes: Vec<NodeName>,
    /// The result of [`find_primary_guards`]. It is empty while there is no alias.
    pub(super) guards: CheckOwners,
}

impl AliasIndex {
    /// Returns the aliases that the changes since the previous call affect. Afterwards, `tokens`
    /// watches exactly the tokens of the current aliases.
    pub(crate) fn update(
        &mut self,
        local: &LocalView,
        node: &NodeName,
        tokens: &mut AliasTokens,
    ) -> BTreeSet<CheckId> {
        let before = std::mem::replace(&mut self.indexed, local.clone());
        let mut targets = Vec::new();
        let mut affected = BTreeSet::new();
        // The aliases that may have another target or token.
        let mut redefined = BTreeSet::new();
        if before.service_token != local.service_token {
            redefined.extend(self.by_secret.iter().map(|(_, id)| id.clone()));
        }
        for (id, ..) in diff_maps(&before.services, &local.services) {
            targets.push(Some(id.clone()));
            redefined.extend(list_aliases_of(local, Some(id)));
        }
        for (id, old, new) in diff_maps(&before.checks, &local.checks) {
            let versions = || old.into_iter().chain(new);
            targets.extend(versions().map(|check| check.definition.service_id.clone()));
            if versions().any(is_alias) {
                let is_same =
                    old.zip(new).is_some_and(|(old, new)| old.definition == new.definition);
                if is_same { &mut affected } else { &mut redefined }.insert(id.clone());
            }
        }
        self.reindex(&redefined, (&before, local), node, tokens);
        // Only the alias of a guard tells maintenance from a failure.
        let mut owners = CheckOwners::new();
        if !redefined.is_empty() || before.index.primaries != local.index.primaries {
            let has_aliases = self.by_secret.iter().next().is_some();
            let guards = if has_aliases { find_primary_guards(local) } else { CheckOwners::new() };
            owners.extend(guards.symmetric_difference(&self.guards).cloned());
            self.guards = guards;
        }
        if before.cluster_maintenance != local.cluster_maintenance {
            owners.extend(self.guards.iter().cloned());
        }
        affected.extend(owners.iter().flat_map(|owner| list_aliases_of(local, owner.as_ref())));
        affected.extend(redefined);
        // Each added or removed node can move one other node across the limit of subscriptions.
        if let shift @ 1.. = self.added_or_removed_nodes.len() {
            let nodes = self.remote_nodes.iter().take(ALIASED_NODES_MAX + shift);
            let moved = nodes.skip(ALIASED_NODES_MAX.saturating_sub(shift));
            affected.extend(moved.flat_map(|node| self.by_remote_node.get(node.clone())).cloned());
        }
        self.add_dependents(&affected, targets)
    }

    /// Returns the aliases that a change of this token affects.
    pub(crate) fn find_affected_by_token(&self, secret: String) -> BTreeSet<CheckId> {
        self.add_dependents(self.by_secret.get(secret), Vec::new())
    }

    /// Returns the aliases that a change of these remote nodes affects.
    pub(crate) fn find_affected_by_nodes(&self, nodes: Vec<NodeName>) -> BTreeSet<CheckId> {
        let aliases = nodes.into_iter().flat_map(|node| self.by_remote_node.get(node));
        self.add_dependents(aliases, Vec::new())
    }

    /// Returns whether `node` is beyond the number to which a client agent subscribes.
    pub(super) fn is_excess_node(&self, node: &NodeName) -> bool {
        let nodes = &self.remote_nodes;
        ALIASED_NODES_MAX < nodes.len() && nodes.iter().nth(ALIASED_NODES_MAX) <= Some(node)
    }

    /// Replaces the entries that the aliases had in `before` with those in `after`.
    fn reindex(
        &mut self,
        aliases: &BTreeSet<CheckId>,
        (before, after): (&LocalView, &LocalView),
        node: &NodeName,
        tokens: &mut AliasTokens,
    ) {
        let mut secrets = BTreeSet::new();
        let mut nodes = BTreeSet::new();
        for (view, is_current) in [(before, false), (after, true)] {
            for (id, check) in aliases.iter().filter_map(|id| view.checks.get_key_value(id)) {
                let Some((aliased, service)) = check.definition.probe.alias_target() else {
                    continue;
                };
                let secret = token_secret(view, check);
                self.by_secret.set(secret.to_owned(), id.clone(), is_current);
                secrets.insert(secret);
                if let Some(remote) = aliased.filter(|it| *it != node) {
                    self.by_remote_node.set(remote.clone(), id.clone(), is_current);
                    nodes.insert(remote);
                } else {
                    self.by_local_target.set(service.cloned(), id.clone(), is_current);
                }
            }
        }
        for secret in secrets {
            if self.by_secret.contains_key(secret.to_owned()) {
                tokens.watch(secret);
            } else {
                tokens.forget(secret);
            }
        }
        nodes.retain(|&remote| {
            if self.by_remote_node.contains_key(remote.clone()) {
                self.remote_nodes.insert(remote.clone())
            } else {
                self.remote_nodes.remove(remote)
            }
        });
        self.added_or_removed_nodes = nodes.into_iter().cloned().collect();
    }

    /// Returns the existing `aliases`, and those that mirror one of them or of the `targets`.
    fn add_dependents<'a>(
        &'a self,
        aliases: impl IntoIterator<Item = &'a CheckId>,
        mut targets: Vec<Option<ServiceId>>,
    ) -> BTreeSet<CheckId> {
        let mut affected = BTreeSet::new();
        let mut pending = Vec::from_iter(aliases);
        let mut visited = CheckOwners::new();
        loop {
            // An alias is itself a check of a target, which further aliases may mirror.
            let checks = pending.drain(..).filter_map(|id| self.indexed.checks.get(id));
            for check in checks.filter(|check| is_alias(check)) {
                affected.insert(check.definition.id.clone());
                targets.push(check.definition.service_id.clone());
            }
            match targets.pop() {
                None => return affected,
                Some(target) if !visited.insert(target.clone()) => {}
                // The checks of the node count for each of its services.
                Some(None) => pending.extend(self.by_local_target.iter().map(|(_, id)| id)),
                Some(service) => pending.extend(self.by_local_target.get(service)),
            }
        }
    }
}

fn list_aliases_of(local: &LocalView, owner: Option<&ServiceId>) -> impl Iterator<Item = CheckId> {
    local.checks_of(owner).filter(|check| is_alias(check)).map(|check| check.definition.id.clone())
}

fn is_alias(check: &Arc<LocalCheck>) -> bool {
    check.definition.probe.alias_target().is_some()
}
