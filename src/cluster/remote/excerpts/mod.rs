//! Merges excerpts into a client agent's partial catalog. An excerpt is a server's data about one
//! service, node or ACL token. Performs no I/O.
//!
//! Excerpts overlap: a node can appear in its own excerpt and in those of several services. They
//! may be from different revisions, and the newer one wins in a conflict.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::check::Check;
use lictor_base::model::name::{NodeName, ServiceId};
use lictor_base::model::number::Revision;
use lictor_base::model::service::Service;
use lictor_base::model::time::Now;
use lictor_state::acl::TokenGrants;
use lictor_state::catalog::apply::InstanceChange;
use lictor_state::catalog::delta::InstanceDelta;
use lictor_state::catalog::digest::Digest;
use lictor_state::catalog::excerpt::NodeExcerpt;
use lictor_state::catalog::reply::Changes;
use lictor_state::catalog::view::{AccessFlag, ExcerptSet};
use lictor_state::catalog::{Catalog, Excerpt, ExcerptKey, View, apply};

use crate::remote::message::encode_message;
use crate::remote::prefetch::PrefetchStore;

/// The cached data (excerpt) of each subscribed service, node and token, and the partial catalog
/// merged from it.
#[derive(Default)]
pub struct ExcerptStore {
    catalog: Catalog,
    names: ExcerptSet,
    entries: BTreeMap<ExcerptKey, CachedExcerpt>,
    /// The keys of the entries that contain each node.
    keys_by_node: BTreeMap<NodeName, BTreeSet<ExcerptKey>>,
    /// The nodes that the entries contain, but the catalog omits because their ID has another name
    /// there. Each has that ID.
    hidden_nodes: BTreeMap<NodeName, String>,
    /// The estimated memory of the nodes in all entries.
    bytes: usize,
}

struct CachedExcerpt {
    /// The catalog revision at which this service, node or token last changed on the servers.
    revision: Revision,
    /// Set while the data must be downloaded in full, because it may not be the current servers'.
    is_outdated: bool,
    nodes: BTreeMap<NodeName, NodeExcerpt>,
    /// The estimated memory of `nodes`.
    bytes: usize,
    /// The digest of `nodes`.
    digest: Digest,
    /// Whether the latest update has left other data than its server has.
    has_mismatch: bool,
    /// The token's permissions, if this cache entry is for an ACL token.
    grants: Option<Arc<TokenGrants>>,
    /// Set if this cache entry was read since `accessed_at`.
    accessed: AccessFlag,
    accessed_at: Now,
}

/// The nodes that an update has changed, before and after it.
type ChangedNodes = [BTreeMap<NodeName, NodeExcerpt>; 2];

impl CachedExcerpt {
    fn apply_delta(&mut self, delta: InstanceDelta) -> ChangedNodes {
        let [mut before, mut after] = ChangedNodes::default();
        for (name, old) in delta.apply(&mut self.nodes) {
            after.extend(self.nodes.get(&name).map(|new| (name.clone(), new.clone())));
            before.extend(old.map(|old| (name, old)));
        }
        [before, after]
    }

    fn replace_nodes(&mut self, changed: Vec<NodeExcerpt>, unchanged: &[NodeName]) -> ChangedNodes {
        let mut before = std::mem::take(&mut self.nodes);
        self.nodes.extend(unchanged.iter().filter_map(|name| before.remove_entry(name)));
        let after: BTreeMap<_, _> =
            changed.into_iter().map(|it| (it.node.name.clone(), it)).collect();
        self.nodes.extend(after.clone());
        [before, after]
    }

    fn base_revision(&self) -> Revision {
        if self.is_outdated { Revision(0) } else { self.revision }
    }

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
                bytes: 0,
                digest: Digest::default(),
                has_mismatch: false,
                grants: None,
                accessed,
                accessed_at: now,
            }
        });
        cached.revision = excerpt.revision;
        cached.is_outdated = false;
        cached.grants = excerpt.grants;
        let [before, after] = match excerpt.delta {
            Some(delta) => cached.apply_delta(delta),
            None => cached.replace_nodes(excerpt.nodes, &excerpt.unchanged),
        };
        let [removed, added] =
            [&before, &after].map(|nodes| nodes.values().map(|it| it.digest(key)).sum::<Digest>());
        cached.digest = cached.digest - removed + added;
        let [freed, taken] =
            [&before, &after].map(|nodes| nodes.values().map(estimate_bytes).sum::<usize>());
        cached.bytes = cached.bytes + taken - freed;
        self.bytes = self.bytes + taken - freed;
        let has_mismatch = excerpt.digest.is_some_and(|expected| cached.digest != expected);
        // If the complete data has not matched, another download would not match either.
        cached.is_outdated |= has_mismatch && base != Revision(0) && !cached.has_mismatch;
        cached.has_mismatch = has_mismatch;
        Some(self.replace_nodes(key, [&before, &after], excerpt.revision))
    }

    pub(super) fn remove(&mut self, key: &ExcerptKey) -> Changes {
        let Some(removed) = self.entries.remove(key) else { return Changes::default() };
        self.names.remove(key);
        self.bytes -= removed.bytes;
        self.replace_nodes(key, [&removed.nodes, &BTreeMap::new()], Revision(0))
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

    /// Makes the subscription download the selected entries in full. They keep their revisions, so
    /// that no server with older data can replace them.
    pub(super) fn download_again(&mut self, is_selected: impl Fn(&ExcerptKey) -> bool) {
        for (key, cached) in &mut self.entries {
            cached.is_outdated |= is_selected(key);
        }
    }

    pub(super) fn has_mismatch(&self, key: &ExcerptKey) -> bool {
        self.entries.get(key).is_some_and(|cached| cached.has_mismatch)
    }

    /// Returns the sum of the entries' digests, unless one is already known to differ.
    pub(super) fn digest(&self) -> Option<Digest> {
        self.entries.values().map(|it| (!it.has_mismatch).then_some(it.digest)).sum()
    }

    /// Marks an entry that was filled from local data as outdated, if it has the lowest revision. The
    /// cache file stores the state only in that form.
    pub(super) fn mark_outdated_if_provisional(&mut self, key: &ExcerptKey) {
        if let Some(cached) = self.entries.get_mut(key).filter(|it| it.revision == PROVISIONAL) {
            cached.mark_outdated();
        }
    }

    /// Records whether `key` is a service that was filled from the cached nodes, because it is newer
    /// than the prefetch. The cache file does not store this, so it is derived from the entry.
    pub(super) fn update_completeness(&mut self, key: &ExcerptKey, prefetched: &PrefetchStore) {
        let (ExcerptKey::Service(name), Some(cached)) = (key, self.entries.get(key)) else {
            return;
        };
        let is_provisional = cached.revision == PROVISIONAL && !cached.nodes.is_empty();
        self.names.set_incomplete(name, is_provisional && prefetched.is_known_absent(name));
    }

    pub(super) fn is_entry_outdated(&self, key: &ExcerptKey) -> bool {
        self.entries.get(key).is_some_and(|cached| cached.is_outdated)
    }

    /// Returns the revision of `key` to send in a subscription request. For an entry that the
    /// servers have not confirmed it is zero, which requests the complete data instead of a delta.
    pub(super) fn base_revision_for_request(&self, key: &ExcerptKey) -> Revision {
        self.entries.get(key).map_or(Revision(0), CachedExcerpt::base_revision)
    }

    pub(super) fn base_revisions(&self) -> Vec<(ExcerptKey, Revision)> {
        self.entries.iter().map(|(key, cached)| (key.clone(), cached.base_revision())).collect()
    }

    /// Returns whether an entry that describes the node has changed after `revision`.
    pub(super) fn has_node_newer_than(&self, name: &NodeName, revision: Revision) -> bool {
        revision < self.revision(&ExcerptKey::Node(name.clone()))
            || self.versions_of_node(name).any(|(_, changed, _)| revision < changed)
    }

    /// Returns whether an outage would need an entry, because the prefetch cannot replace it.
    pub(super) fn is_needed_in_outage(&self, key: &ExcerptKey, prefetched: &PrefetchStore) -> bool {
        let Some(cached) = self.entries.get(key) else { return false };
        let is_prefetched = |node: &NodeExcerpt| {
            node.services.iter().any(|it| prefetched.last_change_of(&it.name).is_some())
        };
        cached.grants.is_some() || cached.nodes.values().next().is_some_and(|it| !is_prefetched(it))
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
        self.advance_revision(Revision(0));
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn estimated_bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn bytes_if_unused_for(&self, key: &ExcerptKey, time: Duration, now: Now) -> usize {
        let is_unused =
            |it: &&CachedExcerpt| !it.accessed.is_set() && time <= now.since(it.accessed_at);
        self.entries.get(key).filter(is_unused).map_or(0, |it| it.bytes)
    }

    /// Returns the keys whose last access was at `until` or earlier, least recently used first.
    pub(super) fn least_recently_used(&self, until: Now) -> Vec<ExcerptKey> {
        let mut entries: Vec<_> =
            self.entries.iter().filter(|(_, it)| it.accessed_at <= until).collect();
        // Readers set the flag concurrently, so it must be read only once.
        entries.sort_by_cached_key(|(_, it)| (it.accessed.is_set(), it.accessed_at));
        entries.into_iter().map(|(key, _)| key.clone()).collect()
    }

    /// Updates the index and the partial catalog for the nodes that have changed in the entry `key`.
    fn replace_nodes(
        &mut self,
        key: &ExcerptKey,
        [before, after]: [&BTreeMap<NodeName, NodeExcerpt>; 2],
        reported: Revision,
    ) -> Changes {
        let revision = self.advance_revision(reported);
        let mut changes = Changes::default();
        for name in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
            let change = InstanceChange { before: before.get(name), after: after.get(name) };
            self.update_index(key, name, change);
            // A node can have thousands of services, as for a Kubernetes cluster. Merging them all
            // for each one would take quadratic time.
            if let ExcerptKey::Service(service) = key
                && self.keys_by_node.contains_key(name)
                && !self.entries.contains_key(&ExcerptKey::Node(name.clone()))
                && change.affects_only(service, &self.catalog)
            {
                changes.merge(change.apply(&mut self.catalog, revision));
                continue;
            }
            changes.merge(self.rebuild_node(name, revision));
        }
        // A restore or a rollback can undo a rename, and then the name with the older row remains.
        let free = self.hidden_nodes.iter().filter(|(_, id)| self.catalog.node_by_id(id).is_none());
        for name in free.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            changes.merge(self.rebuild_node(&name, revision));
        }
        changes.merge(self.rebuild_token_permissions(key));
        changes
    }

    /// Replaces a node in the catalog with its data from all entries.
    fn rebuild_node(&mut self, name: &NodeName, revision: Revision) -> Changes {
        self.hidden_nodes.remove(name);
        let merged = self.merge_node_from_cache_entries(name);
        let owner = merged.as_ref().and_then(|it| self.catalog.node_by_id(&it.node.id));
        let other = owner.map(|it| Arc::clone(&it.node)).filter(|it| it.name != *name);
        let changes = apply::update_cached_node(&mut self.catalog, revision, name, merged.as_ref());
        if let Some(other) = other {
            let hidden =
                if self.catalog.node(name.folded()).is_some() { &other.name } else { name };
            self.hidden_nodes.insert(hidden.clone(), other.id.clone());
        }
        changes
    }

    fn update_index(&mut self, key: &ExcerptKey, name: &NodeName, change: InstanceChange<'_>) {
        let keys = self.keys_by_node.entry(name.clone()).or_default();
        if change.after.is_some() {
            keys.insert(key.clone());
        } else if keys.remove(key) && keys.is_empty() {
            self.keys_by_node.remove(name);
        }
    }

    /// Cached DNS answers are invalidated only when the local revision changes. Copying the server's
    /// revision is not enough, because the updates of two entries may carry the same one.
    fn advance_revision(&mut self, reported: Revision) -> Revision {
        let revision = reported.max(Revision(self.catalog.table_revisions().applied.0 + 1));
        apply::advance_cache_revision(&mut self.catalog, revision);
        revision
    }

    /// Returns a node's data from each entry that contains it.
    fn versions_of_node(
        &self,
        name: &NodeName,
    ) -> impl Iterator<Item = (&ExcerptKey, Revision, &NodeExcerpt)> {
        self.keys_by_node.get(name).into_iter().flatten().filter_map(move |key| {
            let cached = self.entries.get(key)?;
            Some((key, cached.revision, cached.nodes.get(name)?))
        })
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
        let reported = || self.versions_of_node(name);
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
        let mut checks = BTreeMap::new();
        for (_, revision, node) in reported() {
            let is_current = |check: &&Arc<Check>| {
                let source =
                    check.service.as_ref().map_or(Some(newest), |it| Some(services.get(&it.id)?.1));
                source.is_some_and(|source| std::ptr::eq(source, node))
            };
            for check in node.checks.iter().filter(is_current) {
                // A check that has moved to another service is in two entries.
                if checks.get(&check.id).is_none_or(|(base, _)| *base <= revision) {
                    checks.insert(&check.id, (revision, check));
                }
            }
        }
        let full: BTreeMap<_, _> =
            node_excerpt.iter().flat_map(|it| &it.checks).map(|it| (&it.id, it)).collect();
        let checks = checks
            .into_iter()
            .map(|(id, (_, check))| restore_check_notes_and_output(check, full.get(id).copied()));
        Some(NodeExcerpt {
            node: Arc::clone(&newest.node),
            checks: checks.collect(),
            services: services.values().map(|(_, _, service)| Arc::clone(service)).collect(),
        })
    }
}

/// Fills in a check's notes, output, definition and settings from the cached data of its node. The
/// cached data of a service omits these fields.
fn restore_check_notes_and_output(check: &Arc<Check>, full: Option<&Arc<Check>>) -> Arc<Check> {
    let Some(full) = full else { return Arc::clone(check) };
    if full.modify_revision == check.modify_revision {
        return Arc::clone(full);
    }
    let Check { notes, output, definition, settings, .. } = (**full).clone();
    // New output advances the revision only in the data of the node.
    let modify_revision = full.modify_revision.max(check.modify_revision);
    Arc::new(Check { notes, output, definition, settings, modify_revision, ..(**check).clone() })
}

pub(super) fn estimate_bytes(node: &NodeExcerpt) -> usize {
    (1 + node.services.len()) * OBJECT_OVERHEAD_BYTES + encode_message(node).len()
}

/// The memory that the indexes need for a node or an instance, beside its data.
const OBJECT_OVERHEAD_BYTES: usize = 2_048;

/// The lowest revision, with which outdated data loses every conflict. It does not identify such data:
/// the servers also report it for what has never been written, such as the anonymous token.
pub(super) const PROVISIONAL: Revision = Revision(1);

#[cfg(test)]
mod tests;
