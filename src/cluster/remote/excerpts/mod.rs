//! Stores the excerpts of a client agent's cache, each with its revision, its digest and its last use.
//! An excerpt is a server's data about one service, node or ACL token. Performs no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::acl::TokenGrants;
use lictor_state::catalog::apply::CachedCatalog;
use lictor_state::catalog::delta::InstanceDelta;
use lictor_state::catalog::digest::Digest;
use lictor_state::catalog::excerpt::NodeExcerpt;
use lictor_state::catalog::reply::Changes;
use lictor_state::catalog::view::{AccessFlag, ExcerptSet};
use lictor_state::catalog::{Excerpt, ExcerptKey, View};

use crate::remote::message::encode_message;
use crate::remote::prefetch::PrefetchStore;

/// The cached data (excerpt) of each subscribed service, node and token, and the catalog that readers see.
#[derive(Default)]
pub struct ExcerptStore {
    catalog: CachedCatalog,
    names: ExcerptSet,
    entries: BTreeMap<ExcerptKey, CachedExcerpt>,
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
        let [freed, taken] = [&before, &after]
            .map(|nodes| nodes.values().map(|it| estimate_bytes(key, it)).sum::<usize>());
        cached.bytes = cached.bytes + taken - freed;
        self.bytes = self.bytes + taken - freed;
        let has_mismatch = excerpt.digest.is_some_and(|expected| cached.digest != expected);
        // If the complete data has not matched, another download would not match either.
        cached.is_outdated |= has_mismatch && base != Revision(0) && !cached.has_mismatch;
        cached.has_mismatch = has_mismatch;
        Some(self.update_catalog(key, [&before, &after], excerpt.revision))
    }

    pub(super) fn remove(&mut self, key: &ExcerptKey) -> Changes {
        let Some(removed) = self.entries.remove(key) else { return Changes::default() };
        self.names.remove(key);
        self.bytes -= removed.bytes;
        self.update_catalog(key, [&removed.nodes, &BTreeMap::new()], Revision(0))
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

    /// Returns a node's data from the newest cached service that runs on it.
    pub(super) fn find_node_in_services(&self, name: &NodeName) -> Option<&NodeExcerpt> {
        let entries = self.entries.values().filter(|cached| cached.nodes.contains_key(name));
        entries.max_by_key(|cached| cached.revision)?.nodes.get(name)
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
        self.catalog.view(self.names.clone())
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
        self.catalog.advance_revision(Revision(0));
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

    /// Updates the readers' catalog for the nodes that have changed in the entry `key`.
    fn update_catalog(
        &mut self,
        key: &ExcerptKey,
        [before, after]: [&BTreeMap<NodeName, NodeExcerpt>; 2],
        reported: Revision,
    ) -> Changes {
        self.catalog.advance_revision(reported);
        match key {
            ExcerptKey::Service(name) => {
                self.catalog.replace_instances(name, before.values(), after.values())
            }
            ExcerptKey::Node(name) => self.catalog.replace_node(name, after.get(name)),
            ExcerptKey::Token(secret) => {
                let grants = self.entries.get(key).and_then(|cached| cached.grants.clone());
                self.catalog.replace_grants(*secret, grants)
            }
        }
    }
}

/// Only a node's own entry adds it to the tables of nodes, so no service is charged for that.
pub(super) fn estimate_bytes(key: &ExcerptKey, node: &NodeExcerpt) -> usize {
    let objects = node.services.len() + usize::from(matches!(key, ExcerptKey::Node(_)));
    objects * OBJECT_OVERHEAD_BYTES + encode_message(node).len()
}

/// The memory that the rows and indexes of a node or an instance need, beside its data.
const OBJECT_OVERHEAD_BYTES: usize = 2_048;

/// The lowest revision, which every server can replace. It does not identify outdated data:
/// the servers also report it for what has never been written, such as the anonymous token.
pub(super) const PROVISIONAL: Revision = Revision(1);

#[cfg(test)]
mod tests;
