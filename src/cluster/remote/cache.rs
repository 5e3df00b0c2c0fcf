//! Caches the services and nodes that a client agent was queried for, and keeps them up to date.
//!
//! The first query for a service fetches it from a server. After that, [`CatalogCache::run`] keeps
//! one blocking call open, which returns when any cached entry changes. Later queries are therefore
//! answered locally, without polling.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::limits::{
    ALIASED_NODES_MAX, CATCH_UP_TIMEOUT, EXCERPT_CACHE_BYTES_MAX, EXCERPTS_PENDING_MAX,
    FIRST_EXCERPT_TIMEOUT, PREFETCH_FALLBACK_AFTER,
};
use lictor_base::model::name::ServiceName;
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::acl::stored::SecretHash;
use lictor_state::catalog::ExcerptKey;
use lictor_state::catalog::apply::OutageBaseline;
use lictor_state::cluster::{RpcError, RpcMethod, RpcTransport};
use lictor_state::publish::{ViewReader, view_channel};
use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell, SetOnce};
use tokio::time::{Instant, timeout, timeout_at};

use crate::remote::ServerRoute;
use crate::remote::cluster_switch::ClusterSwitch;
use crate::remote::contact::ServerContact;
use crate::remote::file::CacheFile;
use crate::remote::forwarding::{ForwardedServices, Forwarding};
use crate::remote::message::{SubscribeRequest, SubscribeResponse, encode_message};
use crate::remote::outage::OutageTracker;
use crate::remote::pack::decode_excerpt;
use crate::remote::prefetch::{PrefetchScope, PrefetchState, Prefetcher};
use crate::remote::state::{self, CallKind, CatalogCacheState, RestoredCache};

/// A client agent's cache of the catalog. Clones share the same state.
#[derive(Clone)]
pub struct CatalogCache {
    pub(super) shared: Arc<CatalogCacheInner>,
}

pub struct CatalogCacheOptions {
    /// Keys that are always subscribed to, even if they are never queried: the local node.
    pub pinned: Vec<ExcerptKey>,
    /// The file that persists the cache across restarts, or `None` to disable persistence. Its
    /// directory must exist.
    pub file: Option<PathBuf>,
    /// The RPC method for subscriptions: [`RpcMethod::Subscribe`], or one of its cross-datacenter
    /// variants.
    pub method: RpcMethod,
    /// The wall-clock time at startup.
    pub now: Now,
}

/// The tokens with which an agent registers and answers DNS.
pub struct OwnTokens {
    pub list: Box<dyn Fn() -> Vec<SecretHash> + Send + Sync>,
    /// Whether the servers must know them all. Those of a secondary datacenter lack global tokens.
    pub are_required: bool,
}

/// The result of subscribing to a service, node or token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscribeOutcome {
    /// The entry is in the [`ViewReader`]'s view and is kept up to date.
    Cached,
    /// The entry does not exist. This is not cached, because clients can query arbitrary names.
    Absent,
    /// The service has too many instances, or does not fit into the cache. Queries for it must be
    /// forwarded to a server, through [`CatalogCache::call_or_use_prefetched`].
    TooLarge,
}

/// An error from querying the servers.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemoteQueryError {
    /// No server responded in time.
    #[error("no server answers: {0}")]
    Unreachable(String),
    /// Too many fetches are in flight.
    #[error("too many queries to the servers are in flight")]
    Overloaded,
}

pub(super) struct CatalogCacheInner {
    pub(super) transport: Arc<dyn RpcTransport>,
    pub(super) route: ServerRoute,
    /// The keys of this agent's own data, which are always pinned.
    pub(super) own_keys: Vec<ExcerptKey>,
    pub(super) own_tokens: OnceLock<OwnTokens>,
    pub(super) file: Option<Arc<Mutex<CacheFile>>>,
    /// Wakes the task that writes the cache file.
    pub(super) needs_save: Notify,
    pub(super) method: RpcMethod,
    pub(super) reader: ViewReader,
    pub(super) state: Mutex<CatalogCacheState>,
    /// The result of `age_and_outage_baseline` from before the update that currently locks `state`, so
    /// that DNS need not wait for that lock.
    pub(super) before_update: Mutex<Option<(Duration, Option<Arc<OutageBaseline>>)>>,
    /// Notified to cancel and restart the long-polling subscription call, for example because a
    /// newly cached service must be added to it.
    pub(super) resubscribe: Notify,
    /// Initial fetches in progress. Concurrent callers for the same key share one RPC call.
    in_flight: Mutex<HashMap<ExcerptKey, Arc<SharedFetch>>>,
    /// Set once a server has brought the data from the cache file up to date, or if there was none.
    pub(super) first_refresh: SetOnce<()>,
    started: (Now, Instant),
}

/// The result of a fetch, and the time at which the fetch began.
type SharedFetch = OnceCell<Result<(SubscribeOutcome, Instant), RemoteQueryError>>;

impl CatalogCache {
    /// Creates a cache with the contents of the cache file. The caller must run
    /// [`CatalogCache::run`] to keep it up to date.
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
        let RestoredCache {
            excerpts,
            prefetched,
            age,
            revision_min,
            is_outage,
            servers,
            cluster,
            unwritten,
        } = state::restore_cache(snapshot, log, now);
        if route.current().is_none() {
            // Try the persisted server addresses until the agent has joined the gossip pool.
            route.set_servers(&servers);
        }
        let is_empty = age.is_none();
        let (publisher, reader) = view_channel();
        publisher.publish_and_wake_all(excerpts.view());
        let contact = ServerContact::disconnected(age);
        let prefetcher = Prefetcher::new(prefetched);
        let mut state = CatalogCacheState {
            excerpts,
            pinned: pinned.iter().cloned().collect(),
            bytes_max: EXCERPT_CACHE_BYTES_MAX,
            forwarded: ForwardedServices::default(),
            publisher,
            contact,
            revision_min,
            epoch: 0,
            rejected_digest: None,
            mismatch_count: 0,
            outage: OutageTracker::default(),
            prefetcher,
            cluster,
            switch: ClusterSwitch::None,
            unwritten,
        };
        if !is_outage {
            // Nodes may have failed while this agent was down, so no failure counts as new.
            let view = state.excerpts.view();
            state.outage.record_loss(|| OutageBaseline { view, revision: Revision(0) });
        }
        state.track_outage();
        let shared = CatalogCacheInner {
            transport,
            route,
            own_keys: pinned,
            own_tokens: OnceLock::new(),
            file,
            needs_save: Notify::new(),
            method,
            reader,
            state: Mutex::new(state),
            before_update: Mutex::default(),
            resubscribe: Notify::new(),
            in_flight: Mutex::default(),
            first_refresh: SetOnce::new_with(is_empty.then_some(())),
            started: (now, Instant::now()),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Returns a reader for the cached catalog. Its `View` is available immediately, but contains
    /// only the cached services, nodes and tokens. A missing entry therefore does not prove that it
    /// does not exist on the servers.
    #[must_use]
    pub fn reader(&self) -> ViewReader {
        self.shared.reader.clone()
    }

    #[must_use]
    pub fn is_cached(&self, key: &ExcerptKey) -> bool {
        let view = self.shared.reader.load();
        match key {
            ExcerptKey::Service(name) => view.can_answer_for_service(name.folded()),
            ExcerptKey::Node(name) => view.can_answer_for_node(name.folded()),
            ExcerptKey::Token(secret) => view.can_resolve_token_locally(*secret),
        }
    }

    /// Returns whether the agent has just started, and a server may still update the data from the
    /// cache file in time. That data can name a primary that was replaced while the agent was down.
    #[must_use]
    pub fn is_awaiting_first_refresh(&self) -> bool {
        !self.shared.first_refresh.initialized()
            && self.shared.started.1.elapsed() < FIRST_REFRESH_WAIT_MAX
    }

    /// Waits until [`Self::is_awaiting_first_refresh`] is false.
    pub async fn wait_for_first_refresh(&self) {
        if self.is_awaiting_first_refresh() {
            let deadline = self.shared.started.1 + FIRST_REFRESH_WAIT_MAX;
            let _ = timeout_at(deadline, self.shared.first_refresh.wait()).await;
        }
    }

    /// Returns the time since a server last confirmed that the cache is current.
    #[must_use]
    pub fn time_since_last_confirmation(&self) -> Duration {
        self.shared.state.lock().contact.age()
    }

    /// Returns the time since the last confirmation and, during and shortly after an outage, the
    /// state before it. DNS needs both for each batch of queries.
    #[must_use]
    pub fn age_and_outage_baseline(&self) -> (Duration, Option<Arc<OutageBaseline>>) {
        let before_update = self.shared.before_update.lock().clone();
        before_update.unwrap_or_else(|| {
            let mut state = self.shared.state.lock();
            (state.contact.age(), state.outage.baseline())
        })
    }

    pub fn set_node_failure_timeout(&self, timeout: Duration) {
        self.shared.state.lock().outage.failure_timeout = timeout;
    }

    /// Returns whether all services have been prefetched, and `name` is not among them.
    #[must_use]
    pub fn is_service_known_absent(&self, name: &ServiceName) -> bool {
        self.shared.state.lock().prefetcher.store.is_known_absent(name)
    }

    /// Returns whether a server that has a leader is keeping the cache current.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.shared.state.lock().contact.is_connected()
    }

    /// Returns whether a call to every known server has failed since the last response.
    #[must_use]
    pub fn has_lost_all_servers(&self) -> bool {
        self.shared.route.has_lost_all_servers()
    }

    /// Sets which services the agent downloads in advance, so that it can answer queries for them
    /// while no server is reachable. Until the first call, the services restored from the cache
    /// file are left unchanged.
    pub fn configure_prefetch(&self, scope: PrefetchScope) {
        let mut state = self.shared.state.lock();
        if let Some(change) = state.prefetcher.set_acl_rules_and_limits(scope) {
            state.queue_prefetch_change_for_file(change, &self.shared);
            self.shared.resubscribe.notify_one();
        }
    }

    #[must_use]
    pub fn prefetch_state(&self) -> PrefetchState {
        self.shared.state.lock().prefetcher.state
    }

    /// Returns how often the cached data has differed from a server's since the agent started.
    #[must_use]
    pub fn mismatch_count(&self) -> u64 {
        self.shared.state.lock().mismatch_count
    }

    /// Returns the highest revision of the servers that has changed the cache. The revision of the
    /// cache's view can be higher, because it also counts local changes.
    #[must_use]
    pub fn required_revision(&self) -> Revision {
        self.shared.state.lock().revision_min
    }

    /// Pins `keys` in place of those of the previous call. The subscription fetches them in the
    /// background.
    pub(super) fn pin(&self, keys: impl Iterator<Item = ExcerptKey>) {
        let own_keys = self.shared.own_keys.iter().cloned();
        self.shared.state.lock().pinned = own_keys.chain(keys.take(ALIASED_NODES_MAX)).collect();
        self.shared.resubscribe.notify_one();
    }

    /// Subscribes to the service, node or token `key`, if it exists.
    ///
    /// Returns immediately if the key is already cached. Otherwise waits for a server's response.
    /// If none arrives within `PREFETCH_FALLBACK_AFTER`, uses the data that was prefetched for
    /// outages.
    ///
    /// # Errors
    /// Returns an error if `key` was not prefetched and no server responds within
    /// `FIRST_EXCERPT_TIMEOUT`, or if too many fetches are in flight.
    pub async fn subscribe(&self, key: &ExcerptKey) -> Result<SubscribeOutcome, RemoteQueryError> {
        let called_at = Instant::now();
        while !self.is_cached(key) {
            let (outcome, asked_at) = self.start_or_join_fetch(key).await?;
            // The key may have been created between the start of that fetch and this call.
            if outcome != SubscribeOutcome::Absent || called_at <= asked_at {
                return Ok(outcome);
            }
        }
        Ok(SubscribeOutcome::Cached)
    }

    async fn start_or_join_fetch(
        &self,
        key: &ExcerptKey,
    ) -> Result<(SubscribeOutcome, Instant), RemoteQueryError> {
        let answer = {
            let mut in_flight = self.shared.in_flight.lock();
            if EXCERPTS_PENDING_MAX <= in_flight.len() && !in_flight.contains_key(key) {
                return Err(RemoteQueryError::Overloaded);
            }
            Arc::clone(in_flight.entry(key.clone()).or_default())
        };
        let guard = InFlightFetchGuard { cache: self, key, answer };
        // If the caller that runs the fetch is cancelled, the next waiting caller takes over.
        let first = guard.answer.get_or_init(|| async {
            let asked_at = Instant::now();
            let outcome = self.fetch_or_use_prefetched(key).await?;
            Ok((outcome, asked_at))
        });
        first.await.clone()
    }

    async fn fetch_or_use_prefetched(
        &self,
        key: &ExcerptKey,
    ) -> Result<SubscribeOutcome, RemoteQueryError> {
        let (forwarding, at_least) = {
            // The cluster has just been replaced by a new one, in which the service or node may not
            // be registered again yet. Prefer the data that was prefetched from the old cluster.
            let mut state = self.shared.state.lock();
            if state.switch != ClusterSwitch::None
                && let Some(copied) =
                    state.cache_from_prefetched_data(key, self.now(), &self.shared)
            {
                return Ok(copied);
            }
            // A server that lags behind the prefetched copy might report the service as absent.
            (state.forwarded.get(key), state.prefetched_revision(key))
        };
        if let Some(Forwarding::Refused { .. } | Forwarding::NoRoom { .. }) = forwarding {
            return Ok(SubscribeOutcome::TooLarge);
        }
        let download = self.fetch_at_least_revision(key, at_least);
        match self.call_or_use_prefetched(key, download, Result::is_ok).await {
            None => Ok(SubscribeOutcome::Cached),
            // The caller may still have the last answer that a server gave.
            Some(Err(_)) if forwarding.is_some() => Ok(SubscribeOutcome::TooLarge),
            Some(result) => result,
        }
    }

    /// Returns the result of a `call` to the servers that concerns `key`. If the call fails or is slow,
    /// and the prefetch has `key`, caches that copy instead and returns `None`.
    pub async fn call_or_use_prefetched<T>(
        &self,
        key: &ExcerptKey,
        call: impl Future<Output = T>,
        is_success: fn(&T) -> bool,
    ) -> Option<T> {
        let mut call = pin!(call);
        let fallback_after = self.shared.route.timeout_adjusted_for_outage(PREFETCH_FALLBACK_AFTER);
        let early = timeout(fallback_after, &mut call).await.ok();
        if early.as_ref().is_some_and(is_success) {
            return early;
        }
        let copied =
            self.update(|state| state.cache_from_prefetched_data(key, self.now(), &self.shared));
        if copied.is_some() {
            self.shared.resubscribe.notify_one();
            return None;
        }
        match early {
            Some(failure) => Some(failure),
            None => Some(call.await),
        }
    }

    /// Fetches `key` at revision `at_least` or later, so that a caller can read its own writes.
    ///
    /// # Errors
    /// Returns an error if no server responds within [`FIRST_EXCERPT_TIMEOUT`].
    pub async fn fetch_at_least_revision(
        &self,
        key: &ExcerptKey,
        at_least: Revision,
    ) -> Result<SubscribeOutcome, RemoteQueryError> {
        self.fetch_with_services(key, &BTreeSet::new(), at_least).await
    }

    /// Fetches `key`, and updates those of `services` that are cached.
    pub(super) async fn fetch_with_services(
        &self,
        key: &ExcerptKey,
        services: &BTreeSet<ServiceName>,
        at_least: Revision,
    ) -> Result<SubscribeOutcome, RemoteQueryError> {
        // A non-zero `at_least` follows a write. Then wait for the full timeout even if the servers
        // seem unreachable: one has just responded, and the caller must see its write.
        let fail_fast = at_least == Revision(0);
        self.shared
            .route
            .retry_with_backoff((FIRST_EXCERPT_TIMEOUT, fail_fast), || async {
                let known = self.keys_and_revisions_to_request(key, services);
                let request = SubscribeRequest {
                    known,
                    at_least,
                    is_compact: true,
                    ..SubscribeRequest::default()
                };
                let answer =
                    self.fetch_changes(&request).await.map_err(|error| error.to_string())?;
                if answer.is_behind {
                    return Err("the servers are lagging behind".to_owned());
                }
                let changed = &answer.changed;
                let is_included =
                    changed.is_empty() || changed.iter().any(|(changed_key, _)| changed_key == key);
                let outcome = self.apply_response(CallKind::Fetch, &request, answer);
                let is_new = request.known.last().is_some_and(|(_, known)| *known == Revision(0));
                if is_new && outcome == Some(SubscribeOutcome::Cached) {
                    // The blocking subscription call does not include this key yet, so restart it.
                    self.shared.resubscribe.notify_one();
                }
                // Retry if the data for `key` did not fit into the response, or if a concurrent
                // update invalidated it.
                match outcome {
                    Some(outcome) if is_included => Ok(outcome),
                    _ => Err("the servers' responses cannot be used".to_owned()),
                }
            })
            .await
    }

    /// Returns the cached ones of `services` and then `key`, each with its cached revision.
    fn keys_and_revisions_to_request(
        &self,
        key: &ExcerptKey,
        services: &BTreeSet<ServiceName>,
    ) -> Vec<(ExcerptKey, Revision)> {
        let state = self.shared.state.lock();
        let with_revision = |key: ExcerptKey| {
            let known = state.excerpts.base_revision_for_request(&key);
            (key, known)
        };
        let services = services.iter().cloned().map(ExcerptKey::Service).map(with_revision);
        let cached = services.filter(|(_, known)| *known != Revision(0));
        cached.chain([with_revision(key.clone())]).collect()
    }

    /// Requests changes from the current server. Fails over to the next server if this one is
    /// behind or has lost contact with the leader.
    pub(super) async fn fetch_changes(
        &self,
        request: &SubscribeRequest,
    ) -> Result<SubscribeResponse, RpcError> {
        let server = self.wait_for_server().await;
        let wait = request.delta.as_ref().map_or(request.wait, |it| it.wait);
        let call_timeout = wait + CATCH_UP_TIMEOUT + RESPONSE_TIMEOUT;
        let body = self
            .call_server_with_failover(
                server,
                self.shared.method,
                encode_message(request),
                call_timeout,
            )
            .await?;
        let answer = SubscribeResponse::decode(&body)?;
        if answer.is_behind || answer.age.is_some() {
            self.shared.route.fail_over(server);
        }
        Ok(answer)
    }

    /// Applies the changed services, nodes and tokens of a response in order, and returns the
    /// outcome for the last one.
    ///
    /// Returns `None` if the request must be retried, for example because another response was
    /// applied in the meantime.
    pub(super) fn apply_response(
        &self,
        kind: CallKind,
        request: &SubscribeRequest,
        mut answer: SubscribeResponse,
    ) -> Option<SubscribeOutcome> {
        let changed = std::mem::take(&mut answer.changed).into_iter();
        let changed = changed.map(|(key, bytes)| Some((key, decode_excerpt(&bytes)?)));
        let changed = changed.collect::<Option<_>>()?;
        self.update(|state| state.apply_response(kind, request, answer, changed, &self.shared))
    }

    /// Runs a change that takes long for a large service. Until it ends, DNS gets the age and the
    /// baseline from before it, instead of waiting for the lock.
    fn update<T>(&self, change: impl FnOnce(&mut CatalogCacheState) -> T) -> T {
        let mut state = self.shared.state.lock();
        *self.shared.before_update.lock() = Some((state.contact.age(), state.outage.baseline()));
        let _reset = UpdateGuard(self);
        change(&mut state)
    }

    /// Returns the current server, waiting until one is known.
    pub(super) async fn wait_for_server(&self) -> SocketAddr {
        if let Some(server) = self.shared.route.current() {
            return server;
        }
        self.record_disconnect();
        self.shared.route.wait_for_server().await
    }

    /// Records that contact with the servers was lost. From now on, the cached data is reported as
    /// increasingly stale.
    pub(super) fn record_disconnect(&self) {
        let mut state = self.shared.state.lock();
        if state.contact.is_connected() {
            state.contact.record_disconnect();
            state.track_outage();
            // Persist the time of the last contact, so that the cache's age is known after a
            // restart.
            self.shared.needs_save.notify_one();
        }
    }

    /// Calls a server, and fails over to the next one on error.
    pub(super) async fn call_server_with_failover(
        &self,
        server: SocketAddr,
        method: RpcMethod,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, RpcError> {
        let CatalogCacheInner { transport, route, .. } = &*self.shared;
        route.call_and_track_reachability(&**transport, server, method, body, timeout).await
    }

    #[cfg(test)]
    pub(super) fn in_flight_count(&self) -> usize {
        self.shared.in_flight.lock().len()
    }

    pub(super) fn now(&self) -> Now {
        self.shared.now()
    }
}

impl CatalogCacheInner {
    /// Returns the wall-clock time at startup plus the elapsed time. Persisted timestamps must be
    /// comparable across restarts.
    pub(super) fn now(&self) -> Now {
        let (now, at) = self.started;
        now.after(at.elapsed())
    }
}

/// Removes the first fetch of a service, node or token from the `in_flight` map when the fetch
/// completes or its last caller is cancelled. Later callers then start a new fetch instead of
/// reusing its result.
struct InFlightFetchGuard<'a> {
    cache: &'a CatalogCache,
    key: &'a ExcerptKey,
    answer: Arc<SharedFetch>,
}

impl Drop for InFlightFetchGuard<'_> {
    fn drop(&mut self) {
        let mut in_flight = self.cache.shared.in_flight.lock();
        // Take this caller's `Arc` so that it is dropped while the lock is held. Otherwise two
        // callers that are cancelled concurrently could each see the other's reference, and neither
        // would remove the entry.
        let answer = std::mem::take(&mut self.answer);
        let is_current =
            in_flight.get(self.key).is_some_and(|current| Arc::ptr_eq(current, &answer));
        // If at most two references remain, they are this guard's and the `in_flight` map's, so no
        // other caller is waiting for the fetch.
        let is_last = Arc::strong_count(&answer) <= 2;
        if is_current && (answer.initialized() || is_last) {
            in_flight.remove(self.key);
        }
    }
}

/// Ends an update, also after a panic.
struct UpdateGuard<'a>(&'a CatalogCache);

impl Drop for UpdateGuard<'_> {
    fn drop(&mut self) {
        *self.0.shared.before_update.lock() = None;
    }
}

/// Timeout for a server's response to a non-blocking request.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long after startup DNS waits for a server before it uses the cache file. It allows for the
/// connect timeouts of two dead servers. Resolvers retry after 2.5 s (musl) or 5 s (glibc).
const FIRST_REFRESH_WAIT_MAX: Duration = Duration::from_millis(1_500);
