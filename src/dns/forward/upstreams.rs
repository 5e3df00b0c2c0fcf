//! Fetches answers from the servers of a route, sharing one fetch among identical concurrent queries.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use foldhash::fast::RandomState;
use lictor_base::model::time::Now;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::forward::cache::{CacheLookup, ForwardCache, clamp_ttls};
use crate::forward::failover::Failover;
use crate::forward::forwarder::ForwarderInner;
use crate::forward::quota::QuotaPermit;
use crate::forward::routes::{Route, RouteConfig};
use crate::forward::selector::RecursorSelector;
use crate::forward::system::RecursorAddresses;
use crate::forward::telemetry;
use crate::responder::upstream::{UpstreamError, UpstreamQuery, UpstreamResult};

/// The servers of a route in one configuration, with their health, cache and in-flight queries.
pub(in crate::forward) struct Upstreams {
    pub(in crate::forward) route: Arc<Route>,
    pub(in crate::forward) config: RouteConfig,
    pub(in crate::forward) resolved: RecursorAddresses,
    pub(in crate::forward) selector: Mutex<RecursorSelector>,
    pub(in crate::forward) cache: Arc<ForwardCache>,
    in_flight: Mutex<HashMap<UpstreamQuery, PendingFetch, RandomState>>,
}

/// A handle for awaiting the recursors' answer to a query. All clients that send the same query at
/// the same time get a clone of it.
#[derive(Clone)]
pub(in crate::forward) struct PendingFetch(watch::Receiver<Option<UpstreamResult>>);

/// Removes a query from `Upstreams::in_flight` when dropped, so that this also happens if the task
/// that queries the recursors is cancelled or panics.
struct InFlightGuard {
    upstreams: Arc<Upstreams>,
    query: UpstreamQuery,
    _permit: QuotaPermit,
}

impl Upstreams {
    pub(in crate::forward) fn new(
        route: Arc<Route>,
        config: RouteConfig,
        resolved: RecursorAddresses,
        cache: Arc<ForwardCache>,
    ) -> Self {
        let selector = Mutex::new(RecursorSelector::new(&resolved.all, config.strategy));
        Self { route, config, resolved, selector, cache, in_flight: Mutex::default() }
    }

    /// Returns the route's next servers, with what is known about those that remain.
    pub(in crate::forward) fn successor(
        &self,
        config: RouteConfig,
        resolved: RecursorAddresses,
        cache: Arc<ForwardCache>,
    ) -> Self {
        let next = Self::new(Arc::clone(&self.route), config, resolved, cache);
        next.selector.lock().inherit_probe_results(&self.selector.lock());
        next
    }

    /// Returns the addresses of the servers in configured order.
    pub(in crate::forward) fn addresses(&self) -> &[SocketAddr] {
        &self.resolved.all
    }

    /// Returns the cache for the next list of recursors.
    pub(in crate::forward) fn expired_cache_for(
        &self,
        next: &[SocketAddr],
        now: Now,
    ) -> Arc<ForwardCache> {
        Arc::new(self.cache.to_expired(self.addresses().iter().all(|it| next.contains(it)), now))
    }

    /// Returns whether any server is failing or unresolved, in which case probes should run more
    /// often.
    pub(in crate::forward) fn is_any_server_unhealthy(&self, now: Now) -> bool {
        self.resolved.hosts.values().any(Vec::is_empty)
            || self.selector.lock().is_any_recursor_unhealthy(now)
    }

    /// Returns whether a query with the same name and type is in flight, ignoring its flags.
    pub(in crate::forward) fn is_in_flight(&self, query: &UpstreamQuery) -> bool {
        let in_flight = self.in_flight.lock();
        let mut query = query.clone();
        [(false, false), (false, true), (true, false), (true, true)].into_iter().any(|flags| {
            (query.dnssec_ok, query.checking_disabled) = flags;
            in_flight.contains_key(&query)
        })
    }
}

impl PendingFetch {
    /// Waits for the result of the fetch.
    pub(in crate::forward) async fn wait_for_result(mut self) -> UpstreamResult {
        let completed = self.0.wait_for(Option::is_some).await;
        // The sender is dropped without a result only during shutdown.
        let fetched = completed.ok().and_then(|fetched| fetched.clone());
        fetched.unwrap_or(UpstreamResult::Failed(UpstreamError::Unreachable))
    }
}

/// Joins the in-flight fetch for an identical query, or starts a new one.
///
/// # Errors
/// Returns [`UpstreamError::Overloaded`] if too many fetches are in flight.
pub(in crate::forward) fn join_or_start_fetch(
    shared: &Arc<ForwarderInner>,
    upstreams: &Arc<Upstreams>,
    query: &UpstreamQuery,
) -> Result<PendingFetch, UpstreamError> {
    let mut in_flight = upstreams.in_flight.lock();
    if let Some(pending) = in_flight.get(query) {
        return Ok(pending.clone());
    }
    // Check the cache again, since an identical fetch may have finished after the caller's lookup.
    // A fetch caches its result before it leaves `in_flight`.
    if let CacheLookup::Fresh(answer) = upstreams.cache.lookup(query, shared.clock.now()) {
        return Ok(PendingFetch(watch::channel(Some(UpstreamResult::Answered(answer))).1));
    }
    let permit =
        upstreams.route.fetches.try_acquire(shared.has_zones()).ok_or(UpstreamError::Overloaded)?;
    let (result_sender, pending) = watch::channel(None);
    in_flight.insert(query.clone(), PendingFetch(pending.clone()));
    // Release the `in_flight` lock before spawning, to avoid a deadlock: a runtime that is shutting
    // down drops the new task at once, and dropping its `InFlightGuard` takes the same lock.
    drop(in_flight);
    let guard =
        InFlightGuard { upstreams: Arc::clone(upstreams), query: query.clone(), _permit: permit };
    shared.spawn(fetch_and_cache_answer(Arc::clone(shared), guard, result_sender));
    Ok(PendingFetch(pending))
}

async fn fetch_and_cache_answer(
    shared: Arc<ForwarderInner>,
    guard: InFlightGuard,
    result_sender: watch::Sender<Option<UpstreamResult>>,
) {
    let upstreams = &guard.upstreams;
    let query = &guard.query;
    let started = Instant::now();
    let fetched = match (Failover { shared: &shared, upstreams, query }).run().await {
        Ok((answer, trust)) => {
            let answer = Arc::new(clamp_ttls(answer));
            upstreams.cache.insert(query.clone(), &answer, trust, shared.clock.now());
            UpstreamResult::Answered(answer)
        }
        Err(failure) => {
            upstreams.cache.insert_failure(query.clone(), failure, shared.clock.now());
            UpstreamResult::Failed(failure)
        }
    };
    telemetry::record_fetch_time(started.elapsed());
    // The query leaves `in_flight` before the waiting clients get the result. An identical query
    // that arrives in between is answered from the cache, which was updated above.
    drop(guard);
    result_sender.send_replace(Some(fetched));
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.upstreams.in_flight.lock().remove(&self.query);
    }
}
