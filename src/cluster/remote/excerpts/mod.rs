//! Merges excerpts into a client agent's partial catalog. An excerpt is a server's data about one
//! service, node or ACL token. Performs no I/O.
//!
//! Excerpts overlap: a node can appear in its own excerpt and in those of several services. They
//! may be from different revisions, and the newer one wins in a conflict.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lictor_base::model::check::Check;
use lictor_base::model::limits::EXCERPT_NODES_MAX;
use lictor_base::model::name::{NodeName, ServiceId};
use lictor_base::model::number::Revision;
use lictor_base::model::service::Service;
use lictor_base::model::time::Now;
use lictor_state::acl::TokenGrants;
use lictor_state::catalog::excerpt::NodeExcerpt;
use lictor_state::catalog::reply::Changes;
use lictor_state::catalog::view::{AccessFlag, ExcerptSet};
use lictor_state::catalog::{Catalog, Excerpt, ExcerptKey, View, apply};

/// The cached data (excerpt) of each subscribed service, node and token, and the partial catalog
/// merged from it.
#[derive(Default)]
pub struct ExcerptStore {
    catalog: Catalog,
    names: ExcerptSet,
    entries: BTreeMap<ExcerptKey, CachedExcerpt>,
}

struct CachedExcerpt {
    /// The catalog revision at which this service, node or token last changed on the servers.
    revision: Revision,
    /// Set while the data did not come from the current servers.
    is_outdated: bool,
    nodes: BTreeMap<NodeName, NodeExcerpt>,
    /// The token's permissions, if this cache entry is for an ACL token.
    grants: Option<Arc<TokenGrants>>,
    /// Set if this cache entry was read since `accessed_at`.
    accessed: AccessFlag,
    accessed_at: Now,
}

impl CachedExcerpt {
    fn mark_outdated(&mut self) {
        self.revision = PROVISIONAL;
        // Without data, the entry is the same as one that the servers have never had.
        self.is_outdated = !self.nodes.is_empty() || self.grants.is_some();
    }
}

impl ExcerptStore {
    /// Stores a server's data for the service, node or token `key`. The data is a delta against
    /// revision `base`, or complete if `base` is zero.
    ///
    /// Returns `None` if the cache entry is no longer at `base`, because the delta cannot be
    /// applied then.
    pub fn apply_update(
        &mut self,
        key: &ExcerptKey,
        base: Revision,
        excerpt: Excerpt,
        now: Now,
    ) -> Option<Changes> {
        if base != Revision(0) && self.revision(key) != base {
            return None;
        }
        let cached = self.entries.entry(key.clone()).or_insert_with(|| {
            let accessed = AccessFlag::default();
            self.names.insert(key, &accessed);
            CachedExcerpt {
                revision: Revision(0),
                is_outdated: false,
                nodes: BTreeMap::new(),
                grants: None,
                accessed,
                accessed_at: now,
            }
        });
        let mut before = std::mem::take(&mut cached.nodes);
        cached.revision = excerpt.revision;
        cached.is_outdated = false;
        cached.grants = excerpt.grants;
        cached.nodes.extend(excerpt.unchanged.iter().filter_map(|name| before.remove_entry(name)));
        let mut touched: BTreeSet<NodeName> = before.into_keys().collect();
        for node in excerpt.nodes {
            touched.insert(node.node.name.clone());
            cached.nodes.insert(node.node.name.clone(), node);
        }
        let mut changes = self.rebuild_nodes(&touched, excerpt.revision);
        changes.merge(self.rebuild_token_permissions(key));
        Some(changes)
    }

    pub(super) fn remove(&mut self, key: &ExcerptKey) -> Changes {
        let Some(removed) = self.entries.remove(key) else { return Changes::default() };
        self.names.remove(key);
        let mut changes = self.rebuild_nodes(&removed.nodes.into_keys().collect(), Revision(0));
        changes.merge(self.rebuild_token_permissions(key));
        changes
    }

    /// Returns the revision of the cache entry for `key`, or zero if `key` is not cached.
    pub(super) fn revision(&self, key: &ExcerptKey) -> Revision {
        self.entries.get(key).map_or(Revision(0), |cached| cached.revision)
    }

    /// Lowers the revision of every cache entry to `PROVISIONAL`, so that any server response
    /// replaces it. Used when the cluster was replaced, because revisions of different clusters are
    /// not comparable, and for data that an older version stored.
    pub(super) fn mark_all_entries_outdated(&mut self) {
        self.entries.values_mut().for_each(CachedExcerpt::mark_outdated);
    }

    /// Marks an entry that was filled from local data as outdated, if it has the lowest revision. The
    /// cache file stores the state only in that form.
    pub(super) fn mark_outdated_if_provisional(&mut self, key: &ExcerptKey) {
        if let Some(cached) = self.entries.get_mut(key).filter(|it| it.revision == PROVISIONAL) {
            cached.mark_outdated();
        }
    }

    pub(super) fn is_entry_outdated(&self, key: &ExcerptKey) -> bool {
        self.entries.get(key).is_some_and(|cached| cached.is_outdated)
    }

    /// Returns the revision of `key` to send in a subscription request. For an entry that the
    /// servers have not confirmed it is zero, which requests the complete data instead of a delta.
    pub(super) fn base_revision_for_request(&self, key: &ExcerptKey) -> Revision {
        if self.is_entry_outdated(key) { Revision(0) } else { self.revision(key) }
    }

    /// Returns whether the cache has newer data about any node in `excerpt` than the server that
    /// sent it, which means that the server is lagging. `catalog` is the revision of that server's
    /// catalog.
    pub(super) fn has_newer_nodes_than_server(&self, excerpt: &Excerpt, catalog: Revision) -> bool {
        let is_newer = |node: &NodeExcerpt| {
            let name = &node.node.name;
            let node_excerpt = self.revision(&ExcerptKey::Node(name.clone()));
            let reported = self.entries.values().filter(|cached| cached.nodes.contains_key(name));
            catalog
                < reported.map(|cached| cached.revision).max().unwrap_or_default().max(node_excerpt)
        };
        // A revision of zero means that the server does not report one, so accept its data.
        catalog != Revision(0) && excerpt.nodes.iter().any(is_newer)
    }

    pub(super) fn revisions(&self) -> impl Iterator<Item = (&ExcerptKey, Revision)> {
        self.entries.iter().map(|(key, cached)| (key, cached.revision))
    }

    /// Iterates over the cached services, nodes and tokens, in the form in which a server sends
    /// them.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&ExcerptKey, Excerpt)> {
        self.entries.iter().map(|(key, cached)| {
            let nodes = cached.nodes.values().cloned().collect();
            let grants = cached.grants.clone();
            (key, Excerpt { revision: cached.revision, nodes, grants, ..Excerpt::default() })
        })
    }

    #[must_use]
    pub fn view(&self) -> View {
        View::from_client_cache(self.catalog.clone(), self.names.clone())
    }

    /// Sets `accessed_at` to `now` for the cache entries that were read since the last call.
    ///
    /// Also advances the catalog's revision, which invalidates cached DNS answers. Serving a cached
    /// answer does not read the entries that it was built from, so entries that are still in use
    /// would otherwise be evicted as idle.
    pub(super) fn update_last_access_times(&mut self, now: Now) {
        for cached in self.entries.values_mut().filter(|cached| cached.accessed.take()) {
            cached.accessed_at = now;
        }
        self.rebuild_nodes(&BTreeSet::new(), Revision(0));
    }

    /// Returns whether more than `capacity` services, nodes and tokens are cached, or their entries
    /// contain more than `EXCERPT_NODES_MAX` nodes in total.
    pub(super) fn is_over_capacity(&self, capacity: usize) -> bool {
        let nodes = self.entries.values().map(|cached| cached.nodes.len()).sum::<usize>();
        capacity < self.entries.len() || EXCERPT_NODES_MAX < nodes
    }

    /// Returns the least recently used key that `can_evict` accepts, and the time of its last
    /// access.
    pub(super) fn least_recently_used(
        &self,
        can_evict: impl Fn(&ExcerptKey) -> bool,
    ) -> Option<(ExcerptKey, Now)> {
        let (key, cached) = self
            .entries
            .iter()
            .filter(|(key, _)| can_evict(key))
            .min_by_key(|(_, cached)| (cached.accessed.is_set(), cached.accessed_at))?;
        Some((key.clone(), cached.accessed_at))
    }

    /// Rebuilds the `touched` nodes in the partial catalog from all cache entries that contain
    /// them.
    fn rebuild_nodes(&mut self, touched: &BTreeSet<NodeName>, reported: Revision) -> Changes {
        // Always advance the local catalog's revision, because cached DNS answers are invalidated
        // only when it changes. Copying the server's revision is not enough: updates to two cache
        // entries may carry the same revision and be applied one after the other.
        let last = self.catalog.table_revisions().applied;
        let revision = reported.max(Revision(last.0 + 1));
        let mut changes = Changes::default();
        for name in touched {
            let after = self.merge_node_from_cache_entries(name);
            changes.merge(apply::update_cached_node(
                &mut self.catalog,
                revision,
                name,
                after.as_ref(),
            ));
        }
        if touched.is_empty() {
            apply::advance_cache_revision(&mut self.catalog, revision);
        }
        changes
    }

    /// Updates a token's permissions in the catalog. Does nothing if `key` is not a token.
    fn rebuild_token_permissions(&mut self, key: &ExcerptKey) -> Changes {
        let ExcerptKey::Token(secret) = key else { return Changes::default() };
        let grants = self.entries.get(key).and_then(|cached| cached.grants.as_ref());
        let revision = self.catalog.table_revisions().applied;
        apply::update_cached_token_grants(&mut self.catalog, revision, *secret, grants)
    }

    /// Merges a node's data from its own cache entry and from those of its services. Returns `None`
    /// if the node no longer exists.
    fn merge_node_from_cache_entries(&self, name: &NodeName) -> Option<NodeExcerpt> {
        let reported = || {
            let reported = self.entries.iter();
            reported
                .filter_map(|(key, cached)| Some((key, cached.revision, cached.nodes.get(name)?)))
        };
        let node_key = ExcerptKey::Node(name.clone());
        let node_excerpt = self.entries.get(&node_key).and_then(|cached| cached.nodes.get(name));
        let (_, newest_revision, newest) = reported().max_by_key(|(_, revision, _)| *revision)?;
        if node_excerpt.is_none() && newest_revision < self.revision(&node_key) {
            return None;
        }
        let mut services: BTreeMap<&ServiceId, (Revision, &NodeExcerpt, &Arc<Service>)> =
            BTreeMap::new();
        for (key, revision, node) in reported() {
            for service in &node.services {
                // A service instance can be listed in two cache entries: its node's and its
                // service's. `other` is the revision of the entry that this loop iteration is not
                // reading. If that entry is newer, it decides whether the instance exists.
                let other = match key {
                    ExcerptKey::Service(_) | ExcerptKey::Token(_) => self.revision(&node_key),
                    ExcerptKey::Node(_) => {
                        self.revision(&ExcerptKey::Service(service.name.clone()))
                    }
                };
                let base = services.get(&service.id).map_or(Revision(0), |(base, ..)| *base);
                if other <= revision && base <= revision {
                    services.insert(&service.id, (revision, node, service));
                }
            }
        }
        let node_checks = newest.checks.iter().filter(|check| check.service.is_none());
        let service_checks = services.iter().flat_map(|(id, (_, node, _))| {
            let belongs_to_service = |check: &&Arc<Check>| {
                check.service.as_ref().is_some_and(|service| service.id == **id)
            };
            node.checks.iter().filter(belongs_to_service)
        });
        Some(NodeExcerpt {
            node: Arc::clone(&newest.node),
            checks: node_checks
                .chain(service_checks)
                .map(|check| restore_check_notes_and_output(check, node_excerpt))
                .collect(),
            services: services.values().map(|(_, _, service)| Arc::clone(service)).collect(),
        })
    }
}

/// Fills in a check's notes, output, definition and settings from the cached data of its node. The
/// cached data of a service omits these fields.
fn restore_check_notes_and_output(
    check: &Arc<Check>,
    node_excerpt: Option<&NodeExcerpt>,
) -> Arc<Check> {
    let full = node_excerpt
        .and_then(|node_excerpt| node_excerpt.checks.iter().find(|full| full.id == check.id));
    let Some(full) = full else { return Arc::clone(check) };
    if full.modify_revision == check.modify_revision {
        return Arc::clone(full);
    }
    let Check { notes, output, definition, settings, .. } = (**full).clone();
    Arc::new(Check { notes, output, definition, settings, ..(**check).clone() })
}

/// The lowest revision, with which outdated data loses every conflict. It does not identify such data:
/// the servers also report it for what has never been written, such as the anonymous token.
pub(super) const PROVISIONAL: Revision = Revision(1);

#[cfg(test)]
mod tests;
