//! Stores the data that a client agent receives from the servers. Client agents apply no commands.
//!
//! The excerpts have different ages, and are never merged. Those of services fill the index from which
//! DNS selects instances, and those of nodes form a catalog of their own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::node::Node;
use lictor_base::model::number::Revision;
use lictor_base::model::service::Service;

use crate::acl::TokenGrants;
use crate::acl::stored::SecretHash;
use crate::catalog::apply::registration::{
    record_node_change, remove_check, remove_node, remove_service, store_check,
};
use crate::catalog::edit::{put_instance, remove_instance};
use crate::catalog::excerpt::NodeExcerpt;
use crate::catalog::reply::{Changes, Topic};
use crate::catalog::state::{Catalog, Instance, ServiceIndex};
use crate::catalog::view::{ExcerptSet, View};

/// The cached services, nodes and tokens of a client agent.
///
/// Its revision is a local counter, because one change can arrive in several responses, from
/// different servers. The rows keep the revisions that the servers have assigned.
#[derive(Default)]
pub struct CachedCatalog {
    /// The cached nodes with their own instances, and the tokens.
    nodes: Catalog,
    services: ServiceIndex,
}

impl CachedCatalog {
    #[must_use]
    pub fn view(&self, coverage: ExcerptSet) -> View {
        View::from_client_cache(self.nodes.clone(), self.services.clone(), coverage)
    }

    /// Begins an update, with a revision of at least `reported`. Readers then discard the results that
    /// they have derived from the previous revision.
    pub fn advance_revision(&mut self, reported: Revision) {
        self.nodes.tables.applied = reported.max(Revision(self.revision().0 + 1));
    }

    /// Replaces the instances of a service on the nodes in `before` with those in `after`.
    pub fn replace_instances<'a>(
        &mut self,
        name: &ServiceName,
        before: impl Iterator<Item = &'a NodeExcerpt>,
        after: impl Iterator<Item = &'a NodeExcerpt>,
    ) -> Changes {
        let revision = self.revision();
        for NodeExcerpt { node, services, .. } in before {
            for service in services {
                let key = (node.name.clone(), service.id.clone());
                remove_instance(&mut self.services, name, key, revision);
            }
        }
        for instance in after.flat_map(join_instances) {
            put_instance(&mut self.services, Arc::new(instance), revision);
        }
        Changes { topics: [Topic::Service(name.clone())].into(), ..Changes::default() }
    }

    /// Replaces a node with its services and checks, or removes it.
    pub fn replace_node(&mut self, name: &NodeName, after: Option<&NodeExcerpt>) -> Changes {
        let revision = self.revision();
        let mut changes = Changes::default();
        if let Some(after) = after {
            remove_stale_services_and_checks(&mut self.nodes, revision, after, &mut changes);
            upsert_cached_node(&mut self.nodes, revision, after, &mut changes);
        } else {
            remove_node(&mut self.nodes, revision, name, &mut changes);
        }
        changes
    }

    /// Replaces a token's permissions. `None` means that no token has this secret.
    pub fn replace_grants(
        &mut self,
        secret: SecretHash,
        grants: Option<Arc<TokenGrants>>,
    ) -> Changes {
        match grants {
            Some(grants) => self.nodes.acl.cached_grants.insert(secret, grants),
            None => self.nodes.acl.cached_grants.remove(&secret),
        };
        self.nodes.tables.acl = self.revision();
        Changes { topics: [Topic::Acl, Topic::Token(secret)].into(), ..Changes::default() }
    }

    fn revision(&self) -> Revision {
        self.nodes.tables.applied
    }
}

/// Joins each service of an excerpt with the node and its checks.
fn join_instances(excerpt: &NodeExcerpt) -> impl Iterator<Item = Instance> {
    let mut checks: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for check in &excerpt.checks {
        let owner = check.service.as_ref().map(|service| &service.id);
        checks.entry(owner).or_default().push(Arc::clone(check));
    }
    let node_checks = Arc::new(checks.remove(&None).unwrap_or_default());
    excerpt.services.iter().map(move |service| Instance {
        node: Arc::clone(&excerpt.node),
        service: Arc::clone(service),
        node_checks: Arc::clone(&node_checks),
        service_checks: checks.remove(&Some(&service.id)).unwrap_or_default(),
    })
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
    catalog.put_node(node, revision);
    record_node_change(catalog, &node.name, changes);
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
    record_node_change(catalog, node, changes);
}
