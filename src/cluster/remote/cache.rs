//! The catalog of an agent that is no server: the services and nodes that it was asked about, kept up to date by a server.
//!
//! The first question about a service fetches it, and [`CatalogCache::run`] has one call at a server that ends when any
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
use crate::remote::contact::ServerContact;
use crate::remote::file::CacheFile;
use crate::remote::message::{SubscribeRequest, SubscribeResponse, decode_message, encode_message};
use crate::remote::prefetch::{PrefetchScope, PrefetchState, Prefetcher};
use crate::remote::state::{self, CatalogCacheState, RestoredCache, UnwrittenChanges};

/// The catalog that an agent holds. Clones are the same one.
#[derive(Clone)]
pub struct CatalogCache {
    pub(super) shared: Arc<CatalogCacheInner>,
}

/// What an agent holds from its start on.
pub struct CatalogCacheOptions {
    /// Services and nodes that are always followed, be they asked for or not: this agent's own node, the servers.
    pub pinned: Vec<ExcerptKey>,
    /// Where excerpts are kept over a restart, in a folder that exists; nothing to forget them.
    pub file: Option<PathBuf>,
    /// How it is asked for: [`RpcMethod::Subscribe`], or one of those that are about another datacenter.
    pub method: RpcMethod,
    /// The time at the start.
    pub now: Now,
}

/// What a server says of something that nobody asked about before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscribeOutcome {
    /// The [`ViewReader`]'s View has it, and keeps it up to date.
    Cached,
    /// It does not exist. It is not followed: anybody can make up names.
    Absent,
    /// It has too many instances. It is not followed: a server has to answer questions about it.
    TooLarge,
}

/// Why it is not known what a service or node is like.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemoteQueryError {
    /// No server answered in time.
    #[error("no server answers: {0}")]
    Unreachable(String),
    /// Too many are asked about at this moment.
    #[error("too many questions to servers are under way")]
    Overloaded,
}

pub(super) struct CatalogCacheInner {
    pub(super) transport: Arc<dyn RpcTransport>,
    pub(super) route: ServerRoute,
    pub(super) pinned: Vec<ExcerptKey>,
    pub(super) file: Option<Arc<Mutex<CacheFile>>>,
    /// Wakes who writes the file.
    pub(super) needs_save: Notify,
    pub(super) method: RpcMethod,
    reader: ViewReader,
    pub(super) state: Mutex<CatalogCacheState>,
    /// Wakes the call that waits for changes, when it has to be about something else.
    pub(super) resubscribe: Notify,
    /// What is asked about for the first time: all who ask about the same share one call.
    in_flight: Mutex<HashMap<ExcerptKey, Arc<SharedFetch>>>,
    started: (Now, Instant),
}

type SharedFetch = OnceCell<Result<SubscribeOutcome, RemoteQueryError>>;

impl CatalogCache {
    /// A catalog of what the file has. It changes once somebody runs [`CatalogCache::run`].
    #[must_use]
    pub fn new(
        transport: Arc<dyn RpcTransport>,
        route: ServerRoute,
        options: CatalogCacheOptions,
    ) -> Self {
        let CatalogCacheOptions { pinned, file, method, now } = options;
        let opened = file.map(CacheFile::open);
        let (file, snapshot, log) = opened
            .map_or_else(Default::default, |(file, snapshot, log)| {
                (Some(Arc::new(Mutex::new(file))), snapshot, log)
            });
        let RestoredCache { excerpts, prefetched, age, servers, cluster } =
            state::restore_cache(snapshot, log, now);
        if route.current().is_none() {
            // They may still be there, and the pool has to be found first.
            route.set_servers(&servers);
        }
        let (publisher, reader) = view_channel();
        publisher.replace(excerpts.view());
        let contact = ServerContact::disconnected(age);
        let (prefetcher, unwritten) = (Prefetcher::new(prefetched), UnwrittenChanges::default());
        let state = CatalogCacheState {
            excerpts,
            publisher,
            contact,
            prefetcher,
            cluster,
            is_switching: false,
            unwritten,
        };
        let shared = CatalogCacheInner {
            transport,
            route,
            pinned,
            file,
            needs_save: Notify::new(),
            method,
            reader,
            state: Mutex::new(state),
            resubscribe: Notify::new(),
            in_flight: Mutex::default(),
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
    pub fn is_cached(&self, key: &ExcerptKey) -> bool {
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
        self.shared.route.has_lost_all_servers()
    }

    /// Sets which services are prefetched. Until the first call, the copy from the file stays as it is.
    pub fn set_prefetch_scope(&self, scope: PrefetchScope) {
        let mut state = lock(&self.shared.state);
        if let Some(change) = state.prefetcher.set_scope(scope) {
            state.record_prefetch_change(change, &self.shared);
            self.shared.resubscribe.notify_one();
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
    /// [`RemoteQueryError`], where there is no copy and no server answers within [`FIRST_EXCERPT_TIMEOUT`].
    pub async fn subscribe(&self, key: &ExcerptKey) -> Result<SubscribeOutcome, RemoteQueryError> {
        if self.is_cached(key) {
            return Ok(SubscribeOutcome::Cached);
        }
        let answer = {
            let mut in_flight = lock(&self.shared.in_flight);
            if EXCERPTS_PENDING_MAX <= in_flight.len() && !in_flight.contains_key(key) {
                return Err(RemoteQueryError::Overloaded);
            }
            Arc::clone(in_flight.entry(key.clone()).or_default())
        };
        let guard = InFlightFetchGuard { cache: self, key, answer };
        // Whoever gives up hands the question on to the next one who waits.
        let first = guard.answer.get_or_init(|| self.fetch_initial(key));
        first.await.clone()
    }

    async fn fetch_initial(&self, key: &ExcerptKey) -> Result<SubscribeOutcome, RemoteQueryError> {
        {
            // The new cluster may not have it yet.
            let mut state = lock(&self.shared.state);
            if state.is_switching
                && let Some(copied) = state.load_prefetched(key, self.now(), &self.shared)
            {
                return Ok(copied);
            }
        }
        // A server that is older than the copy might deny the service.
        let at_least = match key {
            ExcerptKey::Service(name) => {
                lock(&self.shared.state).prefetcher.store.service_revision(name)
            }
            ExcerptKey::Node(_) | ExcerptKey::Token(_) => None,
        };
        let mut fetching = pin!(self.refresh(key, at_least.unwrap_or_default()));
        let fallback_after = self.shared.route.effective_timeout(PREFETCH_FALLBACK_AFTER);
        let early = timeout(fallback_after, &mut fetching).await;
        if let Ok(Ok(outcome)) = early {
            return Ok(outcome);
        }
        let copied = lock(&self.shared.state).load_prefetched(key, self.now(), &self.shared);
        if let Some(outcome) = copied {
            self.shared.resubscribe.notify_one();
            return Ok(outcome);
        }
        match early {
            Ok(failed) => failed,
            Err(_elapsed) => fetching.await,
        }
    }

    /// Has the View show something as it was at a revision or later, so that a caller sees what it wrote itself.
    ///
    /// # Errors
    /// [`RemoteQueryError`], where no server answers within [`FIRST_EXCERPT_TIMEOUT`].
    pub async fn refresh(
        &self,
        key: &ExcerptKey,
        at_least: Revision,
    ) -> Result<SubscribeOutcome, RemoteQueryError> {
        // Who wrote something was heard a moment ago, and is to see it.
        let fail_fast = at_least == Revision(0);
        self.shared
            .route
            .retry((FIRST_EXCERPT_TIMEOUT, fail_fast), || async {
                let known = self.revisions_to_refresh(key);
                let request = SubscribeRequest { known, at_least, ..SubscribeRequest::default() };
                let answer =
                    self.fetch_changes(&request).await.map_err(|error| error.to_string())?;
                if answer.is_behind {
                    return Err("they are behind".to_owned());
                }
                let changed = &answer.changed;
                let is_included =
                    changed.is_empty() || changed.iter().any(|(changed_key, _)| changed_key == key);
                let outcome = self.apply_response(&request, answer);
                if outcome == Some(SubscribeOutcome::Cached) {
                    // The call that waits for changes does not know of it.
                    self.shared.resubscribe.notify_one();
                }
                // Where there was no room for it, or something came in between, it comes with the next answer.
                outcome
                    .filter(|_| is_included)
                    .ok_or_else(|| "their answers cannot be used".to_owned())
            })
            .await
    }

    /// What is known of something; before a node, of all services on it that are held. An instance there may have gone
    /// because another node has one now: whoever learns only the first of this finds no instance at all.
    fn revisions_to_refresh(&self, key: &ExcerptKey) -> Vec<(ExcerptKey, Revision)> {
        let view = self.shared.reader.load();
        let node = match key {
            ExcerptKey::Node(name) => view.node(name.folded()),
            ExcerptKey::Service(_) | ExcerptKey::Token(_) => None,
        };
        let services = node.into_iter().flat_map(|node| node.services.values());
        let services: BTreeSet<_> = services.map(|service| service.name.clone()).collect();
        let state = lock(&self.shared.state);
        let with_revision = |key: ExcerptKey| {
            let known = state.excerpts.confirmed_revision(&key);
            (key, known)
        };
        let services = services.into_iter().map(ExcerptKey::Service).map(with_revision);
        let cached = services.filter(|(_, known)| *known != Revision(0));
        cached.chain([with_revision(key.clone())]).collect()
    }

    /// Asks a server what changed. One that is behind or cut off loses its place.
    pub(super) async fn fetch_changes(
        &self,
        request: &SubscribeRequest,
    ) -> Result<SubscribeResponse, RpcError> {
        let server = self.wait_for_server().await;
        let call_timeout = request.wait + CATCH_UP_TIMEOUT + RESPONSE_TIMEOUT;
        let body =
            self.call(server, self.shared.method, encode_message(request), call_timeout).await?;
        let answer = decode_message::<SubscribeResponse>(&body)?;
        if answer.is_behind || answer.age.is_some() {
            self.shared.route.fail_over(server);
        }
        Ok(answer)
    }

    /// The server that calls go to, as soon as one is known.
    pub(super) async fn wait_for_server(&self) -> SocketAddr {
        if let Some(server) = self.shared.route.current() {
            return server;
        }
        self.record_disconnect();
        self.shared.route.wait_for_server().await
    }

    /// Notes that no server confirms what is held any more.
    pub(super) fn record_disconnect(&self) {
        let mut state = lock(&self.shared.state);
        if state.contact.is_connected() {
            state.contact.record_disconnect();
            // So that the next start knows how old all of it is.
            self.shared.needs_save.notify_one();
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
        let CatalogCacheInner { transport, route, .. } = &*self.shared;
        route.call(&**transport, server, method, body, timeout).await
    }

    /// Takes what a server answered, in its order. Says what that means for the last thing that was asked about; nothing
    /// where the server has to be asked again, since another answer came in between.
    pub(super) fn apply_response(
        &self,
        request: &SubscribeRequest,
        answer: SubscribeResponse,
    ) -> Option<SubscribeOutcome> {
        let now = self.now();
        let mut state = lock(&self.shared.state);
        if !state.is_switching {
            state.contact.record_response(answer.age);
        }
        if let Some(prefetch) = &request.prefetch {
            let change = state.prefetcher.apply_page(prefetch, answer.prefetch);
            state.record_prefetch_change(change, &self.shared);
        }
        let mut last = Some(SubscribeOutcome::Cached);
        for (key, excerpt) in answer.changed {
            let Ok(excerpt) = decode_message::<Excerpt>(&excerpt) else { return None };
            let in_flight = request.known.iter().find(|(in_flight, _)| *in_flight == key);
            let known = in_flight.map_or(Revision(0), |(_, known)| *known);
            // A server that is behind may say that instances are where they were, though this agent knows that they have
            // left.
            if known == Revision(0) && state.excerpts.has_newer_than(&excerpt, answer.revision) {
                return None;
            }
            last = Some(state.apply_excerpt(&key, known, excerpt, now, &self.shared)?);
        }
        last
    }

    /// How many are asked about for the first time.
    #[cfg(test)]
    pub(super) fn in_flight_count(&self) -> usize {
        lock(&self.shared.in_flight).len()
    }

    /// The time, by the clock of the start: what is kept in the file has to be compared with that of another start.
    pub(super) fn now(&self) -> Now {
        let (now, at) = self.shared.started;
        now.after(at.elapsed())
    }
}

/// Somebody who asks about something for the first time. The answer is for those who asked before it came: whoever asks
/// later wants a newer one.
struct InFlightFetchGuard<'a> {
    cache: &'a CatalogCache,
    key: &'a ExcerptKey,
    answer: Arc<SharedFetch>,
}

impl Drop for InFlightFetchGuard<'_> {
    fn drop(&mut self) {
        let mut in_flight = lock(&self.cache.shared.in_flight);
        // Dropped before the lock is released, so that of two who give up the second one is the last.
        let answer = std::mem::take(&mut self.answer);
        let is_current =
            in_flight.get(self.key).is_some_and(|current| Arc::ptr_eq(current, &answer));
        // This one, and the map's.
        let is_last = Arc::strong_count(&answer) <= 2;
        if is_current && (answer.initialized() || is_last) {
            in_flight.remove(self.key);
        }
    }
}

/// How long a server may take for an answer that need not wait for anything.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
