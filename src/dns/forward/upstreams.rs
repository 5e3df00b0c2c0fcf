//! Fetches answers from the recursors, sharing one fetch among identical concurrent queries.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::RandomState;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use lictor_base::model::config::forward::ForwardConfig;
use lictor_base::model::limits::FORWARD_TIME_MAX;
use lictor_base::model::time::Now;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::forward::cache::{CacheLookup, ForwardCache, cap_ttls, clamp_ttls, is_negative_answer};
use crate::forward::exchange::exchange_with_recursor;
use crate::forward::forwarder::ForwarderInner;
use crate::forward::health::RecursorHealth;
use crate::forward::hosts::HostAddresses;
use crate::forward::prober::confirm_failure;
use crate::forward::selector::{RecursorCandidate, RecursorSelector};
use crate::forward::sockets::SocketPool;
use crate::forward::system::RecursorAddresses;
use crate::forward::telemetry;
use crate::forward::wire::{
    self, CaseEcho, EdnsMode, QnameCase, QueryEntropy, QueryFormat, ReplyVerdict,
};
use crate::responder::upstream::{UpstreamAnswer, UpstreamError, UpstreamQuery, UpstreamResult};

/// The recursors of one configuration, with their health, cache and in-flight queries.
pub(in crate::forward) struct Upstreams {
    pub(in crate::forward) config: ForwardConfig,
    /// Resolved addresses of the recursors that are configured by host name.
    pub(in crate::forward) hosts: HostAddresses,
    /// The name servers that `system` stands for, if it is configured.
    pub(in crate::forward) system: Vec<SocketAddr>,
    /// All recursor addresses, in configured order.
    addresses: Vec<SocketAddr>,
    pub(in crate::forward) selector: Mutex<RecursorSelector>,
    pub(in crate::forward) cache: Arc<ForwardCache>,
    pub(in crate::forward) sockets: SocketPool,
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
}

impl Upstreams {
    pub(in crate::forward) fn new(
        config: ForwardConfig,
        hosts: HostAddresses,
        RecursorAddresses { system, addresses }: RecursorAddresses,
        cache: Arc<ForwardCache>,
    ) -> Self {
        let selector = Mutex::new(RecursorSelector::new(&addresses, config.strategy));
        Self {
            config,
            hosts,
            system,
            addresses,
            selector,
            cache,
            sockets: SocketPool::default(),
            in_flight: Mutex::default(),
        }
    }

    /// Returns the recursor addresses in configured order.
    pub(in crate::forward) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    pub(in crate::forward) fn configured_format(&self, format: QueryFormat) -> QueryFormat {
        if self.config.randomizes_case {
            format
        } else {
            QueryFormat { case: QnameCase::Lowercase, ..format }
        }
    }

    /// Returns the cache for the next list of recursors.
    pub(in crate::forward) fn expired_cache_for(
        &self,
        next: &[SocketAddr],
        now: Now,
    ) -> Arc<ForwardCache> {
        let current = self.selector.lock().statuses(now);
        Arc::new(self.cache.to_expired(current.iter().all(|(it, _)| next.contains(it)), now))
    }

    /// Copies what probes have found out about the recursors that `previous` also has.
    pub(in crate::forward) fn with_probe_results_of(self, previous: &Self) -> Self {
        self.selector.lock().inherit_probe_results(&previous.selector.lock());
        self
    }

    /// Returns whether any recursor is failing or unresolved, in which case probes should run more
    /// often.
    pub(in crate::forward) fn is_any_recursor_unhealthy(&self) -> bool {
        self.hosts.values().any(Vec::is_empty) || self.selector.lock().is_any_recursor_unhealthy()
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

    pub(in crate::forward) fn in_flight_count(&self) -> usize {
        self.in_flight.lock().len()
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
    if shared.options.in_flight_max <= in_flight.len() {
        return Err(UpstreamError::Overloaded);
    }
    let (result_sender, pending) = watch::channel(None);
    in_flight.insert(query.clone(), PendingFetch(pending.clone()));
    // Release the `in_flight` lock before spawning, to avoid a deadlock: a runtime that is shutting
    // down drops the new task at once, and dropping its `InFlightGuard` takes the same lock.
    drop(in_flight);
    let guard = InFlightGuard { upstreams: Arc::clone(upstreams), query: query.clone() };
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
    let fetched = match query_recursors_in_order(&shared, upstreams, query).await {
        Ok((answer, fallback)) => {
            let answer = Arc::new(clamp_ttls(answer));
            upstreams.cache.insert(query.clone(), &answer, fallback, shared.clock.now());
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

/// Queries the recursors in order until one answers. Also returns its address if it is a fallback.
async fn query_recursors_in_order(
    shared: &Arc<ForwarderInner>,
    upstreams: &Arc<Upstreams>,
    query: &UpstreamQuery,
) -> Result<(UpstreamAnswer, Option<SocketAddr>), UpstreamError> {
    let deadline = Instant::now() + FORWARD_TIME_MAX;
    let now = || shared.clock.now();
    let candidates =
        upstreams.selector.lock().candidates_in_query_order(now(), &mut shared.rng.lock());
    let mut failure = UpstreamError::Unreachable;
    let mut negative = None;
    // A recursor without a working upstream gets only a head start, which suffices for its own names.
    // Its answer is still awaited if no later recursor has a positive one.
    let mut untried = candidates.into_iter();
    let mut pending = FuturesUnordered::new();
    loop {
        let next = untried.next().filter(|_| negative.is_none() && Instant::now() < deadline);
        pending.extend(next.map(|it| async move {
            (it, query_recursor(shared, upstreams, it, query, deadline).await)
        }));
        let finished = match next.filter(|it| it.has_missed_probe) {
            Some(impaired) => {
                let Ok(finished) = timeout(HEAD_START, pending.next()).await else {
                    confirm_failure(shared, upstreams, impaired.address);
                    continue;
                };
                finished
            }
            None => pending.next().await,
        };
        let Some((candidate, result)) = finished else { break };
        match result {
            Ok(answer) if !candidate.is_fallback => return Ok((answer, None)),
            Ok(answer) if is_negative_answer(&answer, query.qtype) => {
                negative = Some((answer, candidate.address));
            }
            Ok(answer) => {
                return Ok((cap_ttls(answer, FALLBACK_TTL_SECS), Some(candidate.address)));
            }
            // Do not overwrite the error of an earlier recursor: an error response is more
            // informative than a timeout.
            Err(UpstreamError::Unreachable) => {}
            Err(other) => failure = other,
        }
    }
    if let Some((negative, fallback)) = negative {
        // Only the failing recursor may know the name. The error makes the caller use its old answer.
        if upstreams.cache.contradicts_denial(query, fallback, now()) {
            return Err(UpstreamError::Useless);
        }
        return Ok((cap_ttls(negative, FALLBACK_NEGATIVE_TTL_SECS), Some(fallback)));
    }
    if upstreams.selector.lock().are_all_recursors_looping() {
        Err(UpstreamError::Loop)
    } else {
        Err(failure)
    }
}

/// Queries one recursor, retrying over TCP or without EDNS if needed, and updates the recursor's
/// health and supported query format.
async fn query_recursor(
    shared: &Arc<ForwarderInner>,
    upstreams: &Arc<Upstreams>,
    candidate: RecursorCandidate,
    query: &UpstreamQuery,
    deadline: Instant,
) -> Result<UpstreamAnswer, UpstreamError> {
    let now = || shared.clock.now();
    let (format, verdict) =
        match exchange_with_tcp_edns_fallback(upstreams, candidate, query, deadline).await {
            Ok(outcome) => outcome,
            Err(error) => {
                tracing::debug!(recursor = %candidate.address, %error, "a recursor did not answer");
                confirm_failure(shared, upstreams, candidate.address);
                return Err(UpstreamError::Unreachable);
            }
        };
    let mut selector = upstreams.selector.lock();
    match verdict {
        ReplyVerdict::Answer(answer, echo) => {
            if selector.record_success(candidate.address) {
                upstreams.cache.record_recursor_recovery(now());
            }
            if echo == CaseEcho::Folded {
                selector.disable_case_randomization(candidate.address);
            }
            if format.edns == EdnsMode::None {
                selector.disable_edns(candidate.address);
            }
            if selector.update_health(candidate.address, RecursorHealth::record_answer) {
                drop(selector);
                shared.update_problem();
            }
            Ok(answer)
        }
        // The error may be specific to this name or transient, so do not demote the recursor.
        ReplyVerdict::Error(..) | ReplyVerdict::Nonsense => {
            selector.update_health(candidate.address, RecursorHealth::record_error_reply);
            shared.probe_trigger.notify_one();
            Err(UpstreamError::Useless)
        }
        ReplyVerdict::Wrong(_) | ReplyVerdict::OtherCase | ReplyVerdict::Truncated => {
            tracing::debug!(recursor = %candidate.address, ?verdict, "a recursor sent an unusable reply");
            drop(selector);
            confirm_failure(shared, upstreams, candidate.address);
            Err(UpstreamError::Useless)
        }
    }
}

/// Queries one recursor, falling back to TCP or dropping EDNS as needed. Returns the final format
/// and verdict.
async fn exchange_with_tcp_edns_fallback(
    upstreams: &Upstreams,
    candidate: RecursorCandidate,
    query: &UpstreamQuery,
    deadline: Instant,
) -> io::Result<(QueryFormat, ReplyVerdict)> {
    let mut format = upstreams.configured_format(candidate.format);
    loop {
        let sent_query = wire::encode_query(query, format, random_id_and_case_bits())
            .map_err(io::Error::other)?;
        let time_limit =
            upstreams.config.timeout.min(deadline.saturating_duration_since(Instant::now()));
        telemetry::count_sent_query(format.transport);
        let verdict = exchange_with_recursor(
            &upstreams.sockets,
            candidate.address,
            &sent_query,
            format.transport,
            time_limit,
        )
        .await?;
        if verdict == ReplyVerdict::OtherCase {
            telemetry::count_case_mismatch();
        }
        match wire::query_format_for_retry(format, &verdict) {
            Some(next) => format = next,
            None => return Ok((format, verdict)),
        }
    }
}

/// Generates a query's ID and case bits with a cryptographic generator, so that attackers cannot
/// guess them.
pub(in crate::forward) fn random_id_and_case_bits() -> QueryEntropy {
    QueryEntropy { id: rand::random(), case_bits: rand::random() }
}

// The TTLs for a fallback's answers. They are short, because the preferred recursor may have other
// data for the name. They are not zero, so that the cache absorbs client retries.
const FALLBACK_TTL_SECS: u32 = 5;
const FALLBACK_NEGATIVE_TTL_SECS: u32 = 1;

/// How long a recursor that does not resolve outside names is queried alone.
const HEAD_START: Duration = Duration::from_millis(200);
