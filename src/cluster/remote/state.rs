//! What servers said → what an agent holds and shows, and what its file does not have yet.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::limits::{EXCERPTS_MAX, PRIMARY_TOKENS_MAX};
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::catalog::excerpt::NodeExcerpt;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Excerpt, ExcerptKey};
use lictor_state::cluster::{ClusterIdentity, RpcMethod};
use lictor_state::publish::ViewPublisher;

use crate::remote::cache::{CatalogCacheInner, SubscribeOutcome};
use crate::remote::contact::ServerContact;
use crate::remote::excerpts::ExcerptStore;
use crate::remote::file::{CacheLogEntry, CacheSnapshot, CacheWrite, ExcerptChange};
use crate::remote::prefetch::{PrefetchChange, PrefetchPage, PrefetchStore, Prefetcher};

/// What an agent holds.
pub(super) struct CatalogCacheState {
    pub(super) excerpts: ExcerptStore,
    pub(super) publisher: ViewPublisher,
    pub(super) contact: ServerContact,
    pub(super) prefetcher: Prefetcher,
    pub(super) cluster: Option<ClusterIdentity>,
    /// See [`super::switch`].
    pub(super) is_switching: bool,
    /// What changed since the file was written.
    pub(super) unwritten: UnwrittenChanges,
}

#[derive(Default)]
pub(super) struct UnwrittenChanges {
    excerpts: Vec<ExcerptChange>,
    pages: Vec<PrefetchPage>,
    /// Whether appending them is not enough.
    pub(super) needs_rewrite: bool,
}

/// The content of the file at a start.
pub(super) struct RestoredCache {
    pub(super) excerpts: ExcerptStore,
    pub(super) prefetched: PrefetchStore,
    /// How long ago a server last confirmed both.
    pub(super) age: Duration,
    pub(super) servers: Vec<SocketAddr>,
    pub(super) cluster: Option<ClusterIdentity>,
}

impl CatalogCacheState {
    /// Holds an excerpt, or does without it, and publishes what changes by it.
    pub(super) fn apply_excerpt(
        &mut self,
        key: &ExcerptKey,
        known: Revision,
        excerpt: Excerpt,
        now: Now,
        shared: &CatalogCacheInner,
    ) -> Option<SubscribeOutcome> {
        let CatalogCacheInner { pinned, method, .. } = shared;
        let is_new = self.excerpts.revision(key) == Revision(0);
        let is_absent =
            excerpt.nodes.is_empty() && excerpt.unchanged.is_empty() && excerpt.grants.is_none();
        if excerpt.is_too_large {
            if !is_new {
                self.evict(key, shared);
            }
            return Some(SubscribeOutcome::TooLarge);
        }
        if is_new && is_absent && !pinned.contains(key) {
            return Some(SubscribeOutcome::Absent);
        }
        let change = ExcerptChange { key: key.clone(), known, excerpt: Some(excerpt.clone()) };
        let was_provisional = self.excerpts.is_provisional(key);
        let changes = self.excerpts.put(key, known, excerpt, now)?;
        self.record_change(change, shared);
        self.publisher.publish_changes(self.excerpts.view(), &changes);
        if was_provisional && pinned.contains(key) {
            // The agent has compared its services with a node that the servers may not have.
            self.publisher.publish(self.excerpts.view(), [&Topic::Restore]);
        }
        let can_evict = |other: &ExcerptKey| other != key && !pinned.contains(other);
        let is_local_dc = *method == RpcMethod::Subscribe;
        let capacity = if is_local_dc { EXCERPTS_MAX } else { PRIMARY_TOKENS_MAX };
        while self.excerpts.is_over_capacity(capacity)
            && let Some((other, _)) = self.excerpts.least_recently_used(can_evict)
        {
            self.evict(&other, shared);
        }
        Some(SubscribeOutcome::Cached)
    }

    /// Starts to follow a service or node from a local copy, because no server answers. `None` if there is no copy.
    pub(super) fn load_prefetched(
        &mut self,
        key: &ExcerptKey,
        now: Now,
        shared: &CatalogCacheInner,
    ) -> Option<SubscribeOutcome> {
        if self.excerpts.revision(key) != Revision(0) {
            return Some(SubscribeOutcome::Cached);
        }
        let (view, store) = (self.excerpts.view(), &self.prefetcher.store);
        let excerpt = match key {
            ExcerptKey::Service(name) => {
                let excerpt = store.service_excerpt(name)?;
                let is_superseded = |it: &NodeExcerpt| {
                    excerpt.revision
                        < self.excerpts.revision(&ExcerptKey::Node(it.node.name.clone()))
                };
                // All its instances are known to have left, and it is not known where to.
                if view.service(name.folded()).is_none() && excerpt.nodes.iter().all(is_superseded)
                {
                    return None;
                }
                excerpt
            }
            // Clients resolve the targets of SRV records. With the lowest revision, the node's missing services
            // contradict no other excerpt.
            ExcerptKey::Node(name) => {
                let node = view.node(name.folded()).map(|entry| Arc::clone(&entry.node));
                let node = node.or_else(|| Some(store.node_excerpt(name)?.node))?;
                let nodes = vec![NodeExcerpt { node, services: Vec::new(), checks: Vec::new() }];
                Excerpt { revision: Revision(1), nodes, ..Excerpt::default() }
            }
            ExcerptKey::Token(_) => return None,
        };
        self.apply_excerpt(key, Revision(0), excerpt, now, shared)
    }

    /// Schedules a change of the prefetched services to be written.
    pub(super) fn record_prefetch_change(
        &mut self,
        change: PrefetchChange,
        shared: &CatalogCacheInner,
    ) {
        match change {
            _ if shared.file.is_none() => return,
            PrefetchChange::None => return,
            PrefetchChange::Page(page) => self.unwritten.pages.push(page),
            PrefetchChange::Reset => self.unwritten.needs_rewrite = true,
        }
        shared.needs_save.notify_one();
    }

    /// Follows something no more.
    pub(super) fn evict(&mut self, key: &ExcerptKey, shared: &CatalogCacheInner) {
        let changes = self.excerpts.remove(key);
        self.record_change(
            ExcerptChange { key: key.clone(), known: Revision(0), excerpt: None },
            shared,
        );
        self.publisher.publish_changes(self.excerpts.view(), &changes);
    }

    /// Publishes what is held anew, without a change.
    pub(super) fn publish(&self) {
        self.publisher.publish(self.excerpts.view(), []);
    }

    fn record_change(&mut self, change: ExcerptChange, shared: &CatalogCacheInner) {
        if shared.file.is_some() {
            self.unwritten.excerpts.push(change);
            shared.needs_save.notify_one();
        }
    }

    /// What is to be written now, which is all that is held if `is_whole`. It counts as written from now on.
    pub(super) fn take_unwritten(
        &mut self,
        needs_snapshot: bool,
        now: Now,
        servers: Vec<SocketAddr>,
    ) -> CacheWrite {
        let age = u64::try_from(self.contact.age().as_millis()).unwrap_or(u64::MAX);
        let confirmed = Now(now.0.saturating_sub(age));
        let UnwrittenChanges { excerpts: changes, pages, needs_rewrite } =
            std::mem::take(&mut self.unwritten);
        if needs_snapshot || needs_rewrite {
            let excerpts = self.excerpts.iter().map(|(key, excerpt)| (key.clone(), excerpt));
            let (excerpts, prefetched) = (excerpts.collect(), self.prefetcher.store.clone());
            let cluster = self.cluster.clone();
            CacheWrite::Snapshot(CacheSnapshot {
                confirmed,
                excerpts,
                servers,
                prefetched,
                cluster,
            })
        } else {
            CacheWrite::Append(CacheLogEntry { confirmed, changes, servers, pages })
        }
    }
}

/// Files → the state of the start, and where servers were.
pub(super) fn restore_cache(
    snapshot: CacheSnapshot,
    log: Vec<CacheLogEntry>,
    now: Now,
) -> RestoredCache {
    let CacheSnapshot { mut confirmed, excerpts: stored, mut servers, mut prefetched, cluster } =
        snapshot;
    let mut excerpts = ExcerptStore::default();
    for (key, excerpt) in stored {
        excerpts.put(&key, Revision(0), excerpt, now);
    }
    for log in log {
        (confirmed, servers) = (log.confirmed, log.servers);
        for page in log.pages {
            // The checksum was compared when the page arrived.
            prefetched.apply_page(page);
        }
        for ExcerptChange { key, known, excerpt } in log.changes {
            match excerpt {
                Some(excerpt) => drop(excerpts.put(&key, known, excerpt, now)),
                None => drop(excerpts.remove(&key)),
            }
        }
    }
    // An agent that holds nothing cannot hold anything old.
    let is_new = excerpts.revisions().next().is_none();
    let age = if is_new { Duration::ZERO } else { now.since(confirmed) };
    RestoredCache { excerpts, prefetched, age, servers, cluster }
}
