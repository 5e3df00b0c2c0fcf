//! Applies server responses to a client agent's catalog cache, makes the resulting `View` visible
//! to readers, and tracks the changes that are not yet in the cache file.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::catalog::apply::OutageBaseline;
use lictor_state::catalog::delta::InstanceDelta;
use lictor_state::catalog::digest::Digest;
use lictor_state::catalog::excerpt::NodeExcerpt;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{CommandLevel, Excerpt, ExcerptKey};
use lictor_state::cluster::ClusterIdentity;
use lictor_state::publish::ViewPublisher;

use crate::remote::cache::{CatalogCacheInner, SubscribeOutcome};
use crate::remote::cluster_switch::ClusterSwitch;
use crate::remote::contact::ServerContact;
use crate::remote::excerpts::{ExcerptStore, PROVISIONAL};
use crate::remote::file::{CacheLogEntry, CacheSnapshot, CacheWrite, ExcerptChange};
use crate::remote::forwarding::ForwardedServices;
use crate::remote::message::{SubscribeRequest, SubscribeResponse};
use crate::remote::outage::OutageTracker;
use crate::remote::outdated::ExcerptAge;
use crate::remote::prefetch::{PrefetchChange, PrefetchPage, PrefetchStore, Prefetcher};

pub(super) struct CatalogCacheState {
    pub(super) excerpts: ExcerptStore,
    /// Keys that are subscribed to even if they do not exist, and are never evicted.
    pub(super) pinned: BTreeSet<ExcerptKey>,
    pub(super) bytes_max: usize,
    pub(super) forwarded: ForwardedServices,
    pub(super) publisher: ViewPublisher,
    pub(super) contact: ServerContact,
    /// The highest revision of a server whose data the agent has cached. The entries' own revisions
    /// do not suffice, because that of a token decreases when it is revoked.
    pub(super) revision_min: Revision,
    /// Counts the switches to another cluster. Revisions are comparable only within one epoch.
    pub(super) epoch: u64,
    /// The latest digest of the whole cache that a server has rejected.
    pub(super) rejected_digest: Option<Digest>,
    pub(super) mismatch_count: u64,
    pub(super) outage: OutageTracker,
    pub(super) prefetcher: Prefetcher,
    pub(super) cluster: Option<ClusterIdentity>,
    /// The progress of a switch to a new cluster, during which the cache serves the old data.
    pub(super) switch: ClusterSwitch,
    /// Changes since the cache file was last written.
    pub(super) unwritten: UnwrittenChanges,
}

/// The reason for a call to the servers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CallKind {
    /// The call covers all cached entries.
    Subscription,
    /// The call fetches single entries for a caller that waits.
    Fetch,
}

#[derive(Default)]
pub(super) struct UnwrittenChanges {
    excerpts: Vec<ExcerptChange>,
    pages: Vec<PrefetchPage>,
    /// Whether the next write must be a full snapshot instead of a log entry.
    pub(super) needs_rewrite: bool,
}

/// The state loaded from the cache file at startup.
pub(super) struct RestoredCache {
    pub(super) excerpts: ExcerptStore,
    pub(super) prefetched: PrefetchStore,
    /// The time since a server last confirmed the restored data, if there is any.
    pub(super) age: Option<Duration>,
    pub(super) revision_min: Revision,
    pub(super) is_outage: bool,
    pub(super) servers: Vec<SocketAddr>,
    pub(super) cluster: Option<ClusterIdentity>,
    pub(super) unwritten: UnwrittenChanges,
}

impl CatalogCacheState {
    /// Passes a change of `contact` on to `outage`. Call it before a response changes the cache.
    pub(super) fn track_outage(&mut self) {
        if self.contact.is_connected() {
            self.outage.record_contact();
            return;
        }
        self.outage.record_loss(|| {
            let revisions = self.excerpts.revisions().map(|(_, revision)| revision);
            let revision = revisions.fold(self.prefetcher.store.known, Revision::max);
            OutageBaseline { view: self.excerpts.view(), revision }
        });
    }

    /// Applies the `changed` entries of a response in order, and returns the outcome for the last one.
    pub(super) fn apply_response(
        &mut self,
        kind: CallKind,
        request: &SubscribeRequest,
        mut answer: SubscribeResponse,
        changed: Vec<(ExcerptKey, Excerpt)>,
        shared: &CatalogCacheInner,
    ) -> Option<SubscribeOutcome> {
        let now = shared.now();
        // A fetch confirms only its own keys. It may be small enough to pass a link that loses the
        // subscription's responses.
        if self.switch == ClusterSwitch::None && kind == CallKind::Subscription {
            self.contact.record_response(answer.age);
            self.track_outage();
        }
        if !changed.is_empty() || answer.prefetch.is_some() {
            self.revision_min = self.revision_min.max(answer.revision);
        }
        self.apply_prefetch_page(request, &mut answer, shared);
        if answer.has_other_digest {
            self.handle_rejected_digest(request);
        }
        let mut last = Some(SubscribeOutcome::Cached);
        // A response has the order of its request.
        let mut requested = request.known.iter();
        for (key, excerpt) in changed {
            let in_flight = requested.find(|(in_flight, _)| *in_flight == key);
            let known = in_flight.map_or(Revision(0), |(_, known)| *known);
            // After a write, the subscription and the writer's own fetch both deliver the change.
            if known != Revision(0)
                && self.excerpts.base_revision_for_request(&key) == excerpt.revision
            {
                last = Some(SubscribeOutcome::Cached);
                continue;
            }
            if known == Revision(0) {
                match self.compare_with_known_data(&key, &answer) {
                    ExcerptAge::Usable => {}
                    ExcerptAge::Outdated => return None,
                    ExcerptAge::Deleted => {
                        last = Some(SubscribeOutcome::Absent);
                        continue;
                    }
                }
            }
            if self.admit(&key, &excerpt, now, shared) {
                last = Some(self.apply_excerpt_to_cache(&key, known, excerpt, now, shared)?);
            } else {
                if self.excerpts.revision(&key) != Revision(0) {
                    self.evict(&key, shared);
                }
                last = Some(SubscribeOutcome::TooLarge);
            }
        }
        last
    }

    /// Stores a server's data for the service, node or token `key` in the cache, and notifies
    /// readers. A new key that does not exist is not cached.
    /// `excerpt` is a delta against revision `known`; returns `None` if the cache entry is no
    /// longer at that revision.
    fn apply_excerpt_to_cache(
        &mut self,
        key: &ExcerptKey,
        known: Revision,
        excerpt: Excerpt,
        now: Now,
        shared: &CatalogCacheInner,
    ) -> Option<SubscribeOutcome> {
        let is_new = self.excerpts.revision(key) == Revision(0);
        let is_absent = excerpt.nodes.is_empty()
            && excerpt.unchanged.is_empty()
            && excerpt.delta.is_none()
            && excerpt.grants.is_none();
        if is_new && is_absent && !self.pinned.contains(key) {
            return Some(SubscribeOutcome::Absent);
        }
        let is_same = excerpt.delta.as_ref().is_some_and(InstanceDelta::is_empty);
        let change = ExcerptChange::new(key.clone(), known, Some(excerpt.clone()));
        let was_replaced = excerpt.follows_restore || self.excerpts.is_entry_outdated(key);
        let had_mismatch = self.excerpts.has_mismatch(key);
        let mut changes = self.excerpts.apply_update(key, known, excerpt, now)?;
        if !had_mismatch && self.excerpts.has_mismatch(key) {
            self.record_mismatch("a cached service or node");
        }
        self.excerpts.update_completeness(key, &self.prefetcher.store);
        if is_new && let ExcerptKey::Node(name) = key {
            // The view can now answer for the node, even if its data has not changed.
            changes.topics.insert(Topic::Node(name.clone()));
        }
        if is_same && shared.file.is_some() {
            // A newer revision alone can wait for the next write.
            self.unwritten.excerpts.push(change);
        } else {
            self.queue_change_for_cache_file(change, shared);
        }
        self.publisher.publish_changes(self.excerpts.view(), &changes);
        if was_replaced && shared.own_keys.contains(key) {
            // Anti-entropy last compared the local services with this agent's node in a previous
            // cluster or before a snapshot restore, so it must run a full sync.
            self.publisher.publish_and_wake_topics(self.excerpts.view(), [&Topic::Restore]);
        }
        self.evict_excess_entries(key, shared);
        Some(SubscribeOutcome::Cached)
    }

    /// Caches a service or node from the data that was prefetched for outages, for use when no
    /// server responds. Returns `None` if there is no usable data for `key`.
    pub(super) fn cache_from_prefetched_data(
        &mut self,
        key: &ExcerptKey,
        now: Now,
        shared: &CatalogCacheInner,
    ) -> Option<SubscribeOutcome> {
        if self.excerpts.revision(key) != Revision(0) {
            return Some(SubscribeOutcome::Cached);
        }
        let nodes = match key {
            ExcerptKey::Service(name) => self.unpack_prefetched_service(name)?,
            // DNS clients look up the node names in SRV answers, so nodes must be available during
            // an outage too.
            ExcerptKey::Node(name) => {
                let cached = self.excerpts.find_node_in_services(name).cloned();
                let mut node = cached.or_else(|| self.prefetcher.store.decode_node(name))?;
                node.services.clear();
                node.checks.retain(|it| it.service.is_none());
                vec![node]
            }
            ExcerptKey::Token(_) => return None,
        };
        // A pack lacks some fields, so the first response of a server replaces the entry.
        let excerpt = Excerpt { revision: PROVISIONAL, nodes, ..Excerpt::default() };
        let outcome = self.apply_excerpt_to_cache(key, Revision(0), excerpt, now, shared);
        self.excerpts.mark_outdated_if_provisional(key);
        outcome
    }

    /// Returns the prefetched copy of a service, corrected by the cached nodes that are newer, such as
    /// the agent's own. Returns `None` if an answer from the result could be wrong.
    fn unpack_prefetched_service(&self, name: &ServiceName) -> Option<Vec<NodeExcerpt>> {
        let store = &self.prefetcher.store;
        let cached_nodes = self.excerpts.view().catalog_of_nodes();
        let local = cached_nodes.service(name.folded());
        if store.is_known_absent(name) {
            let local = local?;
            // If the service is older than the prefetch, the DNS token cannot read it. If it may have
            // a standby, its primary may be among the instances that are not known.
            let is_new =
                local.instances.values().all(|it| store.known < it.service.create_revision);
            return (is_new && !local.may_have_standby())
                .then(|| local.instances_by_node(|_| true).collect());
        }
        let Excerpt { revision, mut nodes, .. } = store.decode_service(name)?;
        let is_newer =
            |node: &NodeName| revision < self.excerpts.revision(&ExcerptKey::Node(node.clone()));
        nodes.retain(|it| !is_newer(&it.node.name));
        nodes.extend(local.into_iter().flat_map(|it| it.instances_by_node(is_newer)));
        // If no instance is left, they may all have moved.
        (!nodes.is_empty()).then_some(nodes)
    }

    /// Moves the prefetched services from `response` into their store.
    fn apply_prefetch_page(
        &mut self,
        request: &SubscribeRequest,
        response: &mut SubscribeResponse,
        shared: &CatalogCacheInner,
    ) {
        let Some((prefetch, page)) = request.prefetch.as_ref().zip(response.prefetch.take()) else {
            return;
        };
        let pause = response.prefetch_pause;
        let change = self.prefetcher.apply_prefetch_response(prefetch, page, pause);
        if matches!(change, PrefetchChange::Mismatch) {
            self.record_mismatch("the copy of the prefetched services");
        }
        self.queue_prefetch_change_for_file(change, shared);
    }

    /// Queues a change to the prefetched services for the next write of the cache file.
    pub(super) fn queue_prefetch_change_for_file(
        &mut self,
        change: PrefetchChange,
        shared: &CatalogCacheInner,
    ) {
        match change {
            _ if shared.file.is_none() => return,
            PrefetchChange::None => return,
            PrefetchChange::Page(page) => self.unwritten.pages.push(page),
            PrefetchChange::Reset | PrefetchChange::Mismatch => self.unwritten.needs_rewrite = true,
        }
        shared.needs_save.notify_one();
    }

    /// Removes `key` from the cache, which also ends its subscription.
    pub(super) fn evict(&mut self, key: &ExcerptKey, shared: &CatalogCacheInner) {
        let changes = self.excerpts.remove(key);
        self.queue_change_for_cache_file(
            ExcerptChange::new(key.clone(), Revision(0), None),
            shared,
        );
        self.publisher.publish_changes(self.excerpts.view(), &changes);
    }

    /// Makes the current cache contents visible to readers, without waking blocking queries.
    pub(super) fn publish_view_without_waking(&self) {
        self.publisher.publish_and_wake_topics(self.excerpts.view(), []);
    }

    fn queue_change_for_cache_file(&mut self, change: ExcerptChange, shared: &CatalogCacheInner) {
        if shared.file.is_some() {
            self.unwritten.excerpts.push(change);
            shared.needs_save.notify_one();
        }
    }

    /// Takes the changes that are not yet in the cache file, as a full snapshot if one is needed
    /// and as a log entry otherwise.
    pub(super) fn take_pending_file_write(
        &mut self,
        needs_snapshot: bool,
        now: Now,
        servers: Vec<SocketAddr>,
    ) -> CacheWrite {
        let age = u64::try_from(self.contact.age().as_millis()).unwrap_or(u64::MAX);
        let confirmed = Now(now.0.saturating_sub(age));
        let UnwrittenChanges { excerpts: changes, pages, needs_rewrite } =
            std::mem::take(&mut self.unwritten);
        let is_outage = !self.contact.is_connected()
            && self.outage.baseline().is_some_and(|it| it.revision != Revision(0));
        let level = Some(CommandLevel::CURRENT);
        if needs_snapshot || needs_rewrite {
            let excerpts = self.excerpts.iter().map(|(key, excerpt)| (key.clone(), excerpt));
            let excerpts = excerpts.collect();
            let prefetched = self.prefetcher.store.clone();
            let cluster = self.cluster.clone();
            CacheWrite::Snapshot(CacheSnapshot {
                confirmed,
                is_outage,
                revision_min: self.revision_min,
                excerpts,
                servers,
                prefetched,
                cluster,
                level,
            })
        } else {
            CacheWrite::Append(CacheLogEntry {
                confirmed,
                is_outage,
                revision_min: self.revision_min,
                changes,
                servers,
                pages,
                level,
            })
        }
    }
}

/// Rebuilds the cache state by replaying the log on top of the snapshot.
///
/// An older version stores the servers' revisions, but not the fields that it does not know. Its
/// data is therefore kept only for outages, and is fetched again in full.
pub(super) fn restore_cache(
    snapshot: CacheSnapshot,
    log: Vec<CacheLogEntry>,
    now: Now,
) -> RestoredCache {
    let CacheSnapshot {
        mut confirmed,
        mut is_outage,
        mut revision_min,
        excerpts: stored,
        mut servers,
        mut prefetched,
        cluster,
        level,
    } = snapshot;
    let needed = Some(CommandLevel::CACHED_FIELDS);
    let is_from_older_version = level < needed || log.iter().any(|entry| entry.level < needed);
    let mut excerpts = ExcerptStore::default();
    for (key, excerpt) in stored {
        excerpts.apply_update(&key, Revision(0), excerpt, now);
        excerpts.mark_outdated_if_provisional(&key);
    }
    for log in log {
        confirmed = log.confirmed;
        is_outage = log.is_outage;
        servers = log.servers;
        revision_min = revision_min.max(log.revision_min);
        for page in log.pages {
            // The page was valid when it arrived.
            let _ = prefetched.apply_page(page);
        }
        for ExcerptChange { key, known, excerpt, delta } in log.changes {
            match excerpt.or(delta) {
                Some(excerpt) => drop(excerpts.apply_update(&key, known, excerpt, now)),
                None => drop(excerpts.remove(&key)),
            }
            excerpts.mark_outdated_if_provisional(&key);
        }
    }
    for (key, _) in excerpts.base_revisions() {
        excerpts.update_completeness(&key, &prefetched);
    }
    let stored =
        excerpts.revisions().map(|(_, it)| it).chain([prefetched.required_server_revision()]);
    let revision_min = stored.fold(revision_min, Revision::max);
    // Tokens have no digest that would reveal a rollback of the servers, but they are small.
    excerpts.download_again(|key| matches!(key, ExcerptKey::Token(_)));
    if is_from_older_version {
        excerpts.mark_all_entries_outdated();
        prefetched.reset_fetch_progress();
    }
    // Only a snapshot persists the reset revisions, and it does so atomically with the new level.
    let unwritten =
        UnwrittenChanges { needs_rewrite: is_from_older_version, ..UnwrittenChanges::default() };
    let age = (0 < excerpts.len()).then(|| now.since(confirmed));
    RestoredCache {
        excerpts,
        prefetched,
        age,
        revision_min,
        is_outage,
        servers,
        cluster,
        unwritten,
    }
}
