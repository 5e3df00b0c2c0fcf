//! The catalog of an agent that is no server: the services and nodes that it was asked about, kept up to date by a server.
//!
//! The first question about a service fetches it, and [`HeldCatalog::run`] has one call at a server that ends when any
//! of all that is held changes. So later questions never leave the machine, and nobody polls.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::limits::{
    CATCH_UP_TIMEOUT, EXCERPTS_PENDING_MAX, FIRST_EXCERPT_TIMEOUT, PREFETCH_FALLBACK_AFTER,
};
use lictor_base::model::lock::lock;
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::catalog::{Excerpt, ExcerptKey};
use lictor_state::cluster::{RpcError, RpcMethod, RpcTransport};
use lictor_state::publish::{ViewReader, view_channel};
use tokio::sync::{Notify, OnceCell};
use tokio::time::{Instant, timeout};

use crate::remote::ServerRoute;
use crate::remote::contact::Contact;
use crate::remote::file::ExcerptFile;
use crate::remote::message::{FollowAnswer, FollowRequest, decode, encode};
use crate::remote::prefetch::{PrefetchScope, PrefetchState, Prefetcher};
use crate::remote::state::{self, HeldState, Restored, UnwrittenChanges};

/// The catalog that an agent holds. Clones are the same one.
#[derive(Clone)]
pub struct HeldCatalog {
    pub(super) shared: Arc<HeldInner>,
}

/// What an agent holds from its start on.
pub struct HeldOptions {
    /// Services and nodes that are always followed, be they asked for or not: this agent's own node, the servers.
    pub always: Vec<ExcerptKey>,
    /// Where excerpts are kept over a restart, in a folder that exists; nothing to forget them.
    pub file: Option<PathBuf>,
    /// How it is asked for: [`RpcMethod::Subscribe`], or one of those that are about another datacenter.
    pub method: RpcMethod,
    /// The time at the start.
    pub now: Now,
}

/// What a server says of something that nobody asked about before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Followed {
    /// The [`ViewReader`]'s View has it, and keeps it up to date.
    Held,
    /// It does not exist. It is not followed: anybody can make up names.
    Absent,
    /// It has too many instances. It is not followed: a server has to answer questions about it.
    TooLarge,
}

/// Why it is not known what a service or node is like.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FollowFault {
    /// No server answered in time.
    #[error("no server answers: {0}")]
    Unreachable(String),
    /// Too many are asked about at this moment.
    #[error("too many questions to servers are under way")]
    Overloaded,
}

pub(super) struct HeldInner {
    pub(super) transport: Arc<dyn RpcTransport>,
    pub(super) route: ServerRoute,
    pub(super) always: Vec<ExcerptKey>,
    pub(super) file: Option<Arc<Mutex<ExcerptFile>>>,
    /// Wakes who writes the file.
    pub(super) unsaved: Notify,
    pub(super) method: RpcMethod,
    reader: ViewReader,
    pub(super) state: Mutex<HeldState>,
    /// Wakes the call that waits for changes, when it has to be about something else.
    pub(super) renewed: Notify,
    /// What is asked about for the first time: all who ask about the same share one call.
    asked: Mutex<HashMap<ExcerptKey, Arc<FirstAnswer>>>,
    started: (Now, Instant),
}

type FirstAnswer = OnceCell<Result<Followed, FollowFault>>;

impl HeldCatalog {
    /// A catalog of what the file has. It changes once somebody runs [`HeldCatalog::run`].
    #[must_use]
    pub fn new(transport: Arc<dyn RpcTransport>, route: ServerRoute, options: HeldOptions) -> Self {
        let HeldOptions { always, file, method, now } = options;
        let opened = file.map(ExcerptFile::open);
        let (file, kept, news) = opened.map_or_else(Default::default, |(file, kept, news)| {
            (Some(Arc::new(Mutex::new(file))), kept, news)
        });
        let Restored { excerpts, prefetched, age, servers, cluster } =
            state::restore(kept, news, now);
        if route.current().is_none() {
            // They may still be there, and the pool has to be found first.
            route.set_servers(&servers);
        }
        let (publisher, reader) = view_channel();
        publisher.replace(excerpts.view());
        let contact = Contact::lost(age);
        let (prefetcher, unwritten) = (Prefetcher::new(prefetched), UnwrittenChanges::default());
        let state = HeldState {
            excerpts,
            publisher,
            contact,
            prefetcher,
            cluster,
            is_switching: false,
            unwritten,
        };
        let shared = HeldInner {
            transport,
            route,
            always,
            file,
            unsaved: Notify::new(),
            method,
            reader,
            state: Mutex::new(state),
            renewed: Notify::new(),
            asked: Mutex::default(),
            started: (now, Instant::now()),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Reads what is held. The View is ready from the start on; ask it what it covers.
    #[must_use]
    pub fn reader(&self) -> ViewReader {
        self.shared.reader.clone()
    }

    /// Whether something is held.
    #[must_use]
    pub fn is_held(&self, key: &ExcerptKey) -> bool {
        let view = self.shared.reader.load();
        match key {
            ExcerptKey::Service(name) => view.covers_service(name.folded()),
            ExcerptKey::Node(name) => view.covers_node(name.folded()),
            ExcerptKey::Token(secret) => view.covers_token(*secret),
        }
    }

    /// How long ago a server last confirmed what is held.
    #[must_use]
    pub fn age(&self) -> Duration {
        lock(&self.shared.state).contact.age()
    }

    /// Whether the last call to each known server has failed.
    #[must_use]
    pub fn has_lost_all_servers(&self) -> bool {
        self.shared.route.are_all_lost()
    }

    /// Sets which services are prefetched. Until the first call, the copy from the file stays as it is.
    pub fn prefetch(&self, scope: PrefetchScope) {
        let mut state = lock(&self.shared.state);
        if let Some(change) = state.prefetcher.set_scope(scope) {
            state.note_prefetched(change, &self.shared);
            self.shared.renewed.notify_one();
        }
    }

    #[must_use]
    pub fn prefetch_state(&self) -> PrefetchState {
        lock(&self.shared.state).prefetcher.state
    }

    /// Has something followed from now on, if it exists. Returns at once where it is held, and else with the first answer
    /// of a server, or with the prefetched copy if that answer takes longer than [`PREFETCH_FALLBACK_AFTER`].
    ///
    /// # Errors
    /// [`FollowFault`], where there is no copy and no server answers within [`FIRST_EXCERPT_TIMEOUT`].
    pub async fn follow(&self, key: &ExcerptKey) -> Result<Followed, FollowFault> {
        if self.is_held(key) {
            return Ok(Followed::Held);
        }
        let answer = {
            let mut asked = lock(&self.shared.asked);
            if EXCERPTS_PENDING_MAX <= asked.len() && !asked.contains_key(key) {
                return Err(FollowFault::Overloaded);
            }
            Arc::clone(asked.entry(key.clone()).or_default())
        };
        let asking = Asking { held: self, key, answer };
        // Whoever gives up hands the question on to the next one who waits.
        let first = asking.answer.get_or_init(|| self.fetch_first(key));
        first.await.clone()
    }

    async fn fetch_first(&self, key: &ExcerptKey) -> Result<Followed, FollowFault> {
        {
            // The new cluster may not have it yet.
            let mut state = lock(&self.shared.state);
            if state.is_switching
                && let Some(copied) = state.take_prefetched(key, self.now(), &self.shared)
            {
                return Ok(copied);
            }
        }
        // A server that is older than the copy might deny the service.
        let at_least = match key {
            ExcerptKey::Service(name) => lock(&self.shared.state).prefetcher.store.revision(name),
            ExcerptKey::Node(_) | ExcerptKey::Token(_) => None,
        };
        let mut fetching = pin!(self.refresh(key, at_least.unwrap_or_default()));
        let patience = self.shared.route.patience(PREFETCH_FALLBACK_AFTER);
        let early = timeout(patience, &mut fetching).await;
        if let Ok(Ok(followed)) = early {
            return Ok(followed);
        }
        let copied = lock(&self.shared.state).take_prefetched(key, self.now(), &self.shared);
        if let Some(followed) = copied {
            self.shared.renewed.notify_one();
            return Ok(followed);
        }
        match early {
            Ok(failed) => failed,
            Err(_elapsed) => fetching.await,
        }
    }

    /// Has the View show something as it was at a revision or later, so that a caller sees what it wrote itself.
    ///
    /// # Errors
    /// [`FollowFault`], where no server answers within [`FIRST_EXCERPT_TIMEOUT`].
    pub async fn refresh(
        &self,
        key: &ExcerptKey,
        at_least: Revision,
    ) -> Result<Followed, FollowFault> {
        // Who wrote something was heard a moment ago, and is to see it.
        let is_hasty = at_least == Revision(0);
        self.shared
            .route
            .retry((FIRST_EXCERPT_TIMEOUT, is_hasty), || async {
                let known = self.with_services(key);
                let request = FollowRequest { known, at_least, ..FollowRequest::default() };
                let answer = self.ask(&request).await.map_err(|fault| fault.to_string())?;
                if answer.is_behind {
                    return Err("they are behind".to_owned());
                }
                let changed = &answer.changed;
                let is_told = changed.is_empty() || changed.iter().any(|(told, _)| told == key);
                let followed = self.take(&request, answer);
                if followed == Some(Followed::Held) {
                    // The call that waits for changes does not know of it.
                    self.shared.renewed.notify_one();
                }
                // Where there was no room for it, or something came in between, it comes with the next answer.
                followed
                    .filter(|_| is_told)
                    .ok_or_else(|| "their answers cannot be used".to_owned())
            })
            .await
    }

    /// What is known of something; before a node, of all services on it that are held. An instance there may have gone
    /// because another node has one now: whoever learns only the first of this finds no instance at all.
    fn with_services(&self, key: &ExcerptKey) -> Vec<(ExcerptKey, Revision)> {
        let view = self.shared.reader.load();
        let node = match key {
            ExcerptKey::Node(name) => view.node(name.folded()),
            ExcerptKey::Service(_) | ExcerptKey::Token(_) => None,
        };
        let services = node.into_iter().flat_map(|node| node.services.values());
        let services: BTreeSet<_> = services.map(|service| service.name.clone()).collect();
        let state = lock(&self.shared.state);
        let known_of = |key: ExcerptKey| {
            let known = state.excerpts.confirmed_revision(&key);
            (key, known)
        };
        let services = services.into_iter().map(ExcerptKey::Service).map(known_of);
        let held = services.filter(|(_, known)| *known != Revision(0));
        held.chain([known_of(key.clone())]).collect()
    }

    /// Asks a server what changed. One that is behind or cut off loses its place.
    pub(super) async fn ask(&self, request: &FollowRequest) -> Result<FollowAnswer, RpcError> {
        let server = self.server().await;
        let time = request.patience + CATCH_UP_TIMEOUT + ANSWER_TIMEOUT;
        let body = self.call(server, self.shared.method, encode(request), time).await?;
        let answer = decode::<FollowAnswer>(&body)?;
        if answer.is_behind || answer.age.is_some() {
            self.shared.route.fail(server);
        }
        Ok(answer)
    }

    /// The server that calls go to, as soon as one is known.
    pub(super) async fn server(&self) -> SocketAddr {
        if let Some(server) = self.shared.route.current() {
            return server;
        }
        self.lose_contact();
        self.shared.route.known().await
    }

    /// Notes that no server confirms what is held any more.
    pub(super) fn lose_contact(&self) {
        let mut state = lock(&self.shared.state);
        if state.contact.is_open() {
            state.contact.lose();
            // So that the next start knows how old all of it is.
            self.shared.unsaved.notify_one();
        }
    }

    /// Calls a server. One that does not answer loses its place.
    pub(super) async fn call(
        &self,
        server: SocketAddr,
        method: RpcMethod,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, RpcError> {
        let HeldInner { transport, route, .. } = &*self.shared;
        route.call(&**transport, server, method, body, timeout).await
    }

    /// Takes what a server answered, in its order. Says what that means for the last thing that was asked about; nothing
    /// where the server has to be asked again, since another answer came in between.
    pub(super) fn take(&self, request: &FollowRequest, answer: FollowAnswer) -> Option<Followed> {
        let now = self.now();
        let mut state = lock(&self.shared.state);
        if !state.is_switching {
            state.contact.hear(answer.age);
        }
        if let Some(prefetch) = &request.prefetch {
            let change = state.prefetcher.apply(prefetch, answer.prefetch);
            state.note_prefetched(change, &self.shared);
        }
        let mut last = Some(Followed::Held);
        for (key, excerpt) in answer.changed {
            let Ok(excerpt) = decode::<Excerpt>(&excerpt) else { return None };
            let asked = request.known.iter().find(|(asked, _)| *asked == key);
            let known = asked.map_or(Revision(0), |(_, known)| *known);
            // A server that is behind may say that instances are where they were, though this agent knows that they have
            // left.
            if known == Revision(0) && state.excerpts.know_more(&excerpt, answer.revision) {
                return None;
            }
            last = Some(state.take(&key, known, excerpt, now, &self.shared)?);
        }
        last
    }

    /// How many are asked about for the first time.
    #[cfg(test)]
    pub(super) fn asked_count(&self) -> usize {
        lock(&self.shared.asked).len()
    }

    /// The time, by the clock of the start: what is kept in the file has to be compared with that of another start.
    pub(super) fn now(&self) -> Now {
        let (now, at) = self.shared.started;
        now.after(at.elapsed())
    }
}

/// Somebody who asks about something for the first time. The answer is for those who asked before it came: whoever asks
/// later wants a newer one.
struct Asking<'a> {
    held: &'a HeldCatalog,
    key: &'a ExcerptKey,
    answer: Arc<FirstAnswer>,
}

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        let mut asked = lock(&self.held.shared.asked);
        // Dropped before the lock is released, so that of two who give up the second one is the last.
        let answer = std::mem::take(&mut self.answer);
        let is_current = asked.get(self.key).is_some_and(|current| Arc::ptr_eq(current, &answer));
        // This one, and the map's.
        let is_last = Arc::strong_count(&answer) <= 2;
        if is_current && (answer.initialized() || is_last) {
            asked.remove(self.key);
        }
    }
}

/// How long a server may take for an answer that need not wait for anything.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
