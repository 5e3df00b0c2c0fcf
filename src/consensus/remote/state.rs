//! What servers said → what an agent holds and shows, and what its file does not have yet.

use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::limits::{EXCERPTS_MAX, PRIMARY_TOKENS_MAX};
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::catalog::{Excerpt, ExcerptKey};
use lictor_state::cluster::Method;
use lictor_state::publish::Publisher;

use crate::remote::contact::Contact;
use crate::remote::excerpts::Excerpts;
use crate::remote::file::{KeptChange, KeptExcerpts, KeptNews, Unwritten};
use crate::remote::held::{Followed, HeldInner};

/// What an agent holds.
pub(super) struct HeldState {
    pub(super) excerpts: Excerpts,
    pub(super) publisher: Publisher,
    pub(super) contact: Contact,
    /// What changed since the file was written.
    pub(super) unwritten: Vec<KeptChange>,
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
        let changes = self.excerpts.put(key, known, excerpt, now)?;
        self.note(change, shared);
        self.publisher.publish_changes(self.excerpts.view(), &changes);
        let may_go = |other: &ExcerptKey| other != key && !always.contains(other);
        let is_own = *method == Method::Follow;
        let most = if is_own { EXCERPTS_MAX } else { PRIMARY_TOKENS_MAX };
        while self.excerpts.are_too_many(most)
            && let Some((other, _)) = self.excerpts.least_asked(may_go)
        {
            self.let_go(&other, shared);
        }
        Some(Followed::Held)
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
            self.unwritten.push(change);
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
        let changes = std::mem::take(&mut self.unwritten);
        if is_whole {
            let excerpts = self.excerpts.all().map(|(key, excerpt)| (key.clone(), excerpt));
            let excerpts = excerpts.collect();
            Unwritten::Everything(KeptExcerpts { confirmed, excerpts, servers })
        } else {
            Unwritten::News(KeptNews { confirmed, changes, servers })
        }
    }
}

/// Files → the state of the start, and where servers were.
pub(super) fn restore(
    kept: KeptExcerpts,
    news: Vec<KeptNews>,
    now: Now,
) -> (Excerpts, Duration, Vec<SocketAddr>) {
    let KeptExcerpts { mut confirmed, excerpts: whole, mut servers } = kept;
    let mut excerpts = Excerpts::default();
    for (key, excerpt) in whole {
        excerpts.put(&key, Revision(0), excerpt, now);
    }
    for news in news {
        (confirmed, servers) = (news.confirmed, news.servers);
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
    (excerpts, age, servers)
}
