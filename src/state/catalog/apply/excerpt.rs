//! Updates a client agent's catalog cache with the node, service and token data ("excerpts")
//! received from the servers. Client agents do not apply commands.

use std::collections::BTreeSet;
use std::sync::Arc;

use lictor_base::model::check::Check;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::node::Node;
use lictor_base::model::number::Revision;
use lictor_base::model::service::Service;

use crate::acl::TokenGrants;
use crate::acl::stored::SecretHash;
use crate::catalog::apply::registration::{
    record_node_change, record_service_changes, remove_check, remove_node, remove_service,
    store_check,
};
use crate::catalog::excerpt::NodeExcerpt;
use crate::catalog::reply::{Changes, Topic};
use crate::catalog::state::Catalog;

/// Replaces a node in a client agent's cache, including its services and checks, or removes it if
/// `after` is `None`.
///
/// `revision` is a counter local to the agent and must increase with every call. The servers'
/// revision would not always increase, because one change can arrive in several responses, from
/// different servers. The cached nodes, services and checks still keep the create and modify
/// revisions that the servers assigned.
pub fn update_cached_node(
    catalog: &mut Catalog,
    revision: Revision,
    name: &NodeName,
    after: Option<&NodeExcerpt>,
) -> Changes {
    let mut changes = Changes::default();
    match after.filter(|after| !is_superseded_by_node_rename(catalog, &after.node)) {
        Some(after) => {
            remove_stale_services_and_checks(catalog, revision, after, &mut changes);
            upsert_cached_node(catalog, revision, after, &mut changes);
        }
        None => remove_node(catalog, revision, name, &mut changes),
    }
    catalog.tables.applied = catalog.tables.applied.max(revision);
    changes
}

/// The instances of one service on one node, before and after an update of a client agent's cache.
#[derive(Clone, Copy)]
pub struct InstanceChange<'a> {
    pub before: Option<&'a NodeExcerpt>,
    pub after: Option<&'a NodeExcerpt>,
}

impl InstanceChange<'_> {
    /// Returns whether the node and its own checks are unchanged, and no other service uses one of
    /// the IDs.
    #[must_use]
    pub fn affects_only(self, service: &ServiceName, catalog: &Catalog) -> bool {
        let entry = self.before.or(self.after).and_then(|it| catalog.nodes.get(&it.node.name));
        let Some(entry) = entry else { return false };
        let is_own = |id| entry.services.get(id).is_none_or(|it| it.name == *service);
        let is_own_check = |check: &Arc<Check>| {
            let owner = entry.checks.get(&check.id).map(|it| it.service.as_ref());
            owner.is_none_or(|owner| owner.is_some_and(|it| is_own(&it.id)))
        };
        let has_same_node = self.after.is_none_or(|after| {
            let checks = after.checks.iter().filter(|it| it.service.is_none());
            after.node == entry.node && checks.eq(entry.node_checks.iter())
        });
        has_same_node
            && self.before.into_iter().chain(self.after).all(|node| {
                node.services.iter().all(|it| is_own(&it.id))
                    && service_checks(node).all(is_own_check)
            })
    }

    /// Like [`update_cached_node`], but visits no other service. [`Self::affects_only`] must hold.
    pub fn apply(self, catalog: &mut Catalog, revision: Revision) -> Changes {
        let mut changes = Changes::default();
        if let Some(before) = self.before {
            let name = &before.node.name;
            let after = self.after.iter();
            let checks: BTreeSet<_> =
                after.clone().flat_map(|it| &it.checks).map(|it| &it.id).collect();
            for check in service_checks(before).filter(|it| !checks.contains(&it.id)) {
                remove_check(catalog, revision, name, &check.id, &mut changes);
            }
            let services: BTreeSet<_> =
                after.flat_map(|it| &it.services).map(|it| &it.id).collect();
            for service in before.services.iter().filter(|it| !services.contains(&it.id)) {
                remove_service(catalog, revision, name, &service.id, &mut changes);
            }
        }
        if let Some(after) = self.after {
            upsert_cached_node(catalog, revision, after, &mut changes);
        }
        changes
    }
}

fn service_checks(node: &NodeExcerpt) -> impl Iterator<Item = &Arc<Check>> {
    node.checks.iter().filter(|it| it.service.is_some())
}

/// Stores a token's permissions in a client agent's cache. `None` removes them, because no token
/// has this secret.
pub fn update_cached_token_grants(
    catalog: &mut Catalog,
    revision: Revision,
    secret: SecretHash,
    grants: Option<&Arc<TokenGrants>>,
) -> Changes {
    match grants {
        Some(grants) => catalog.acl.cached_grants.insert(secret, Arc::clone(grants)),
        None => catalog.acl.cached_grants.remove(&secret),
    };
    catalog.tables.acl = revision;
    catalog.tables.applied = catalog.tables.applied.max(revision);
    Changes { topics: [Topic::Acl].into(), ..Changes::default() }
}

/// Advances the last applied revision of a client agent's cache without changing any data. Readers
/// then discard the results that they derived from the previous revision.
pub fn advance_cache_revision(catalog: &mut Catalog, revision: Revision) {
    catalog.tables.applied = catalog.tables.applied.max(revision);
}

fn upsert_cached_node(
    catalog: &mut Catalog,
    revision: Revision,
    after: &NodeExcerpt,
    changes: &mut Changes,
) {
    let name = &after.node.name;
    upsert_node_attributes(catalog, revision, &after.node, changes);
    for service in &after.services {
        upsert_cached_service(catalog, revision, name, service, changes);
    }
    for check in &after.checks {
        let entry = catalog.nodes.get(name);
        let before = entry.and_then(|entry| entry.checks.get(&check.id)).cloned();
        if before.as_ref() == Some(check) {
            continue;
        }
        if before.is_some_and(|before| before.service != check.service) {
            remove_check(catalog, revision, name, &check.id, changes);
        }
        store_check(catalog, revision, check, changes);
    }
}

/// Removes the services and checks that the node no longer has, and the services that were renamed.
fn remove_stale_services_and_checks(
    catalog: &mut Catalog,
    revision: Revision,
    after: &NodeExcerpt,
    changes: &mut Changes,
) {
    let name = &after.node.name;
    let Some(before) = catalog.nodes.get(name).cloned() else { return };
    let services: BTreeSet<_> =
        after.services.iter().map(|service| (&service.id, &service.name)).collect();
    for service in before.services.values() {
        if !services.contains(&(&service.id, &service.name)) {
            remove_service(catalog, revision, name, &service.id, changes);
        }
    }
    let checks: BTreeSet<_> = after.checks.iter().map(|check| &check.id).collect();
    for id in before.checks.keys().filter(|id| !checks.contains(id)) {
        remove_check(catalog, revision, name, id, changes);
    }
}

fn upsert_node_attributes(
    catalog: &mut Catalog,
    revision: Revision,
    node: &Arc<Node>,
    changes: &mut Changes,
) {
    if catalog.nodes.get(&node.name).is_some_and(|entry| entry.node == *node) {
        return;
    }
    // If the node was renamed, remove the entry under its old name.
    if let Some(old) = other_node_with_id(catalog, node).map(|old| old.name.clone()) {
        remove_node(catalog, revision, &old, changes);
    }
    catalog.put_node(node, revision);
    catalog.tables.nodes = revision;
    changes.topics.insert(Topic::Nodes);
    record_node_change(catalog, &node.name, changes);
    record_service_changes(catalog, &node.name, None, changes);
}

/// Returns whether the cache has a newer entry for the same node ID under another name. If so, the
/// node was renamed, and `node` comes from a server response that predates the rename.
fn is_superseded_by_node_rename(catalog: &Catalog, node: &Node) -> bool {
    other_node_with_id(catalog, node)
        .is_some_and(|other| node.modify_revision < other.modify_revision)
}

/// Returns the node that has the same ID but a different name.
fn other_node_with_id<'c>(catalog: &'c Catalog, node: &Node) -> Option<&'c Arc<Node>> {
    let name = catalog.node_ids.get(&node.id).filter(|name| **name != node.name)?;
    catalog.nodes.get(name).map(|entry| &entry.node)
}

fn upsert_cached_service(
    catalog: &mut Catalog,
    revision: Revision,
    node: &NodeName,
    service: &Arc<Service>,
    changes: &mut Changes,
) {
    let entry = catalog.nodes.get(node);
    if entry.and_then(|entry| entry.services.get(&service.id)) == Some(service) {
        return;
    }
    catalog.put_service(node, service, revision);
    catalog.tables.services = revision;
    changes.topics.insert(Topic::Services);
    record_node_change(catalog, node, changes);
    record_service_changes(catalog, node, Some(&service.id), changes);
}
