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

use crate::remote::contact::Contact;
use crate::remote::excerpts::Excerpts;
use crate::remote::file::{KeptChange, KeptExcerpts, KeptNews, Unwritten};
use crate::remote::held::{Followed, HeldInner};
use crate::remote::prefetch::{PrefetchPage, PrefetchStore, Prefetcher, StoreChange};

/// What an agent holds.
pub(super) struct HeldState {
    pub(super) excerpts: Excerpts,
    pub(super) publisher: ViewPublisher,
    pub(super) contact: Contact,
    pub(super) prefetcher: Prefetcher,
    pub(super) cluster: Option<ClusterIdentity>,
    /// See [`super::switch`].
    pub(super) is_switching: bool,
    /// What changed since the file was written.
    pub(super) unwritten: UnwrittenChanges,
}

#[derive(Default)]
pub(super) struct UnwrittenChanges {
    excerpts: Vec<KeptChange>,
    pages: Vec<PrefetchPage>,
    /// Whether appending them is not enough.
    pub(super) needs_rewrite: bool,
}

/// The content of the file at a start.
pub(super) struct Restored {
    pub(super) excerpts: Excerpts,
    pub(super) prefetched: PrefetchStore,
    /// How long ago a server last confirmed both.
    pub(super) age: Duration,
    pub(super) servers: Vec<SocketAddr>,
    pub(super) cluster: Option<ClusterIdentity>,
}

impl HeldState {
    /// Holds an excerpt, or does without it, and publishes what changes by it.
    pub(super) fn take(
        &mut self,
        key: &ExcerptKey,
        known: Revision,
        excerpt: Excerpt,
        now: Now,
        shared: &HeldInner,
    ) -> Option<Followed> {
        let HeldInner { always, method, .. } = shared;
        let is_new = self.excerpts.revision(key) == Revision(0);
        let is_absent =
            excerpt.nodes.is_empty() && excerpt.unchanged.is_empty() && excerpt.grants.is_none();
        if excerpt.is_too_large {
            if !is_new {
                self.let_go(key, shared);
            }
            return Some(Followed::TooLarge);
        }
        if is_new && is_absent && !always.contains(key) {
            return Some(Followed::Absent);
        }
        let change = KeptChange { key: key.clone(), known, excerpt: Some(excerpt.clone()) };
        let was_provisional = self.excerpts.is_provisional(key);
        let changes = self.excerpts.put(key, known, excerpt, now)?;
        self.note(change, shared);
        self.publisher.publish_changes(self.excerpts.view(), &changes);
        if was_provisional && always.contains(key) {
            // The agent has compared its services with a node that the servers may not have.
            self.publisher.publish(self.excerpts.view(), [&Topic::Restore]);
        }
        let may_go = |other: &ExcerptKey| other != key && !always.contains(other);
        let is_own = *method == RpcMethod::Subscribe;
        let most = if is_own { EXCERPTS_MAX } else { PRIMARY_TOKENS_MAX };
        while self.excerpts.are_too_many(most)
            && let Some((other, _)) = self.excerpts.least_asked(may_go)
        {
            self.let_go(&other, shared);
        }
        Some(Followed::Held)
    }

    /// Starts to follow a service or node from a local copy, because no server answers. `None` if there is no copy.
    pub(super) fn take_prefetched(
        &mut self,
        key: &ExcerptKey,
        now: Now,
        shared: &HeldInner,
    ) -> Option<Followed> {
        if self.excerpts.revision(key) != Revision(0) {
            return Some(Followed::Held);
        }
        let (view, store) = (self.excerpts.view(), &self.prefetcher.store);
        let excerpt = match key {
            ExcerptKey::Service(name) => {
                let excerpt = store.excerpt(name)?;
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
                let node = node.or_else(|| Some(store.node(name)?.node))?;
                let nodes = vec![NodeExcerpt { node, services: Vec::new(), checks: Vec::new() }];
                Excerpt { revision: Revision(1), nodes, ..Excerpt::default() }
            }
            ExcerptKey::Token(_) => return None,
        };
        self.take(key, Revision(0), excerpt, now, shared)
    }

    /// Schedules a change of the prefetched services to be written.
    pub(super) fn note_prefetched(&mut self, change: StoreChange, shared: &HeldInner) {
        match change {
            _ if shared.file.is_none() => return,
            StoreChange::None => return,
            StoreChange::Page(page) => self.unwritten.pages.push(page),
            StoreChange::Reset => self.unwritten.needs_rewrite = true,
        }
        shared.unsaved.notify_one();
    }

    /// Follows something no more.
    pub(super) fn let_go(&mut self, key: &ExcerptKey, shared: &HeldInner) {
        let changes = self.excerpts.remove(key);
        self.note(KeptChange { key: key.clone(), known: Revision(0), excerpt: None }, shared);
        self.publisher.publish_changes(self.excerpts.view(), &changes);
    }

    /// Publishes what is held anew, without a change.
    pub(super) fn publish(&self) {
        self.publisher.publish(self.excerpts.view(), []);
    }

    fn note(&mut self, change: KeptChange, shared: &HeldInner) {
        if shared.file.is_some() {
            self.unwritten.excerpts.push(change);
            shared.unsaved.notify_one();
        }
    }

    /// What is to be written now, which is all that is held if `is_whole`. It counts as written from now on.
    pub(super) fn take_unwritten(
        &mut self,
        is_whole: bool,
        now: Now,
        servers: Vec<SocketAddr>,
    ) -> Unwritten {
        let age = u64::try_from(self.contact.age().as_millis()).unwrap_or(u64::MAX);
        let confirmed = Now(now.0.saturating_sub(age));
        let UnwrittenChanges { excerpts: changes, pages, needs_rewrite } =
            std::mem::take(&mut self.unwritten);
        if is_whole || needs_rewrite {
            let excerpts = self.excerpts.all().map(|(key, excerpt)| (key.clone(), excerpt));
            let (excerpts, prefetched) = (excerpts.collect(), self.prefetcher.store.clone());
            let cluster = self.cluster.clone();
            Unwritten::Everything(KeptExcerpts {
                confirmed,
                excerpts,
                servers,
                prefetched,
                cluster,
            })
        } else {
            Unwritten::News(KeptNews { confirmed, changes, servers, pages })
        }
    }
}

/// Files → the state of the start, and where servers were.
pub(super) fn restore(kept: KeptExcerpts, news: Vec<KeptNews>, now: Now) -> Restored {
    let KeptExcerpts { mut confirmed, excerpts: whole, mut servers, mut prefetched, cluster } =
        kept;
    let mut excerpts = Excerpts::default();
    for (key, excerpt) in whole {
        excerpts.put(&key, Revision(0), excerpt, now);
    }
    for news in news {
        (confirmed, servers) = (news.confirmed, news.servers);
        for page in news.pages {
            // The checksum was compared when the page arrived.
            prefetched.apply(page);
        }
        for KeptChange { key, known, excerpt } in news.changes {
            match excerpt {
                Some(excerpt) => drop(excerpts.put(&key, known, excerpt, now)),
                None => drop(excerpts.remove(&key)),
            }
        }
    }
    // An agent that holds nothing cannot hold anything old.
    let is_new = excerpts.revisions().next().is_none();
    let age = if is_new { Duration::ZERO } else { now.since(confirmed) };
    Restored { excerpts, prefetched, age, servers, cluster }
}
