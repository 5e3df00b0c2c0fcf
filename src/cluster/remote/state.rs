//! Applies server responses to a client agent's catalog cache, makes the resulting `View` visible
//! to readers, and tracks the changes that are not yet in the cache file.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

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
use crate::remote::eviction::RejectedDownload;
use crate::remote::excerpts::{ExcerptStore, PROVISIONAL};
use crate::remote::file::{CacheLogEntry, CacheSnapshot, CacheWrite, ExcerptChange};
use crate::remote::message::{SubscribeRequest, SubscribeResponse};
use crate::remote::outage::OutageTracker;
use crate::remote::prefetch::{PrefetchChange, PrefetchPage, PrefetchStore, Prefetcher};

pub(super) struct CatalogCacheState {
    pub(super) excerpts: ExcerptStore,
    /// Keys that are subscribed to even if they do not exist, and are never evicted.
    pub(super) pinned: BTreeSet<ExcerptKey>,
    pub(super) bytes_max: usize,
    /// The services that were too large when they were last fetched. With `None`, the next query
    /// fetches the service again.
    pub(super) forwarded: BTreeMap<ExcerptKey, Option<RejectedDownload>>,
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

    /// Stores a server's data for the service, node or token `key` in the cache, and notifies
    /// readers. Data that is too large is not cached, and neither is a new key that does not exist.
    /// `excerpt` is a delta against revision `known`; returns `None` if the cache entry is no
    /// longer at that revision.
    pub(super) fn apply_excerpt_to_cache(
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
        if excerpt.is_too_large {
            if !is_new {
                self.evict(key, shared);
            }
            if matches!(key, ExcerptKey::Service(_)) {
                self.forwarded.insert(key.clone(), None);
            }
            return Some(SubscribeOutcome::TooLarge);
        }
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
        let view = self.excerpts.view();
        let store = &self.prefetcher.store;
        let excerpt = match key {
            // The prefetch lags behind the cached nodes, such as the agent's own. If they have a
            // service that is newer than the prefetch, no other instance is known.
            ExcerptKey::Service(name) if store.is_known_absent(name) => {
                let service = view.service(name.folded())?;
                if service.instances.values().any(|it| it.service.create_revision <= store.known) {
                    // The DNS token cannot read the service, so it may have other instances.
                    return None;
                }
                if service.may_have_standby() {
                    // Its primary may be among the instances that are not known.
                    return None;
                }
                let nodes = service.instances_by_node(|_| true).collect();
                Excerpt { revision: PROVISIONAL, nodes, ..Excerpt::default() }
            }
            ExcerptKey::Service(name) => {
                let mut excerpt = store.decode_service(name)?;
                let is_superseded = |it: &NodeExcerpt| {
                    excerpt.revision
                        < self.excerpts.revision(&ExcerptKey::Node(it.node.name.clone()))
                };
                // Do not use the prefetched service if every node that it lists has newer cached
                // data without that service. The instances may have moved, and an empty answer
                // could be wrong.
                if view.service(name.folded()).is_none() && excerpt.nodes.iter().all(is_superseded)
                {
                    return None;
                }
                // A pack lacks some fields. It must therefore change no cached node, and is replaced
                // as soon as a server responds.
                for packed in &mut excerpt.nodes {
                    if let Some(cached) = view.node(packed.node.name.folded()) {
                        packed.node = Arc::clone(&cached.node);
                    }
                }
                Excerpt { revision: PROVISIONAL, ..excerpt }
            }
            // DNS clients look up the node names in SRV answers, so nodes must be available during
            // an outage too. The entry built here lists no services, so give it the lowest
            // revision, or it would override the instances of cached services.
            ExcerptKey::Node(name) => {
                let (node, mut checks) = match view.node(name.folded()) {
                    Some(entry) => (Arc::clone(&entry.node), entry.node_checks.to_vec()),
                    None => store.decode_node(name).map(|it| (it.node, it.checks))?,
                };
                checks.retain(|it| it.service.is_none());
                let nodes = vec![NodeExcerpt { node, services: Vec::new(), checks }];
                Excerpt { revision: PROVISIONAL, nodes, ..Excerpt::default() }
            }
            ExcerptKey::Token(_) => return None,
        };
        let outcome = self.apply_excerpt_to_cache(key, Revision(0), excerpt, now, shared);
        self.excerpts.mark_outdated_if_provisional(key);
        outcome
    }

    /// Moves the prefetched services from `response` into their store.
    pub(super) fn apply_prefetch_page(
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
    let current = Some(CommandLevel::CURRENT);
    let is_from_older_version = level < current || log.iter().any(|entry| entry.level < current);
    let mut excerpts = ExcerptStore::default();
    for (key, excerpt) in stored {
        excerpts.apply_update(&key, Revision(0), excerpt, now);
        excerpts.mark_outdated_if_provisional(&key);
    }
    for log in log {
        (confirmed, is_outage, servers) = (log.confirmed, log.is_outage, log.servers);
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
