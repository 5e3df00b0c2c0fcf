//! Questions that are under way: Ask → one fetch, however many wait for it.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use lictor_base::model::forward_config::ForwardConfig;
use lictor_base::model::limits::FORWARD_TIME_MAX;
use lictor_base::model::lock::lock;
use lictor_base::model::time::Now;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::forward::cache::{CacheLookup, ForwardCache, clamp_ttls, shorten_ttls};
use crate::forward::exchange::exchange;
use crate::forward::forwarder::ForwarderInner;
use crate::forward::hosts::HostAddresses;
use crate::forward::selector::{RecursorCandidate, RecursorSelector};
use crate::forward::telemetry;
use crate::forward::wire::{self, CaseEcho, EdnsMode, QueryEntropy, QueryFormat, ReplyVerdict};
use crate::responder::upstream::{UpstreamAnswer, UpstreamError, UpstreamQuery, UpstreamResult};

/// The recursors of one configuration, and all that is known and under way of them.
pub(in crate::forward) struct Upstreams {
    /// As they are configured.
    pub(in crate::forward) config: ForwardConfig,
    /// Where those are that are stated by name.
    pub(in crate::forward) hosts: HostAddresses,
    /// Who they are, in the order stated.
    addresses: Vec<SocketAddr>,
    /// Whom to ask next.
    pub(in crate::forward) selector: Mutex<RecursorSelector>,
    pub(in crate::forward) cache: Arc<ForwardCache>,
    /// What they are asked now.
    in_flight: Mutex<HashMap<UpstreamQuery, PendingFetch>>,
}

/// A place among those who wait for one fetch.
#[derive(Clone)]
pub(in crate::forward) struct PendingFetch(watch::Receiver<Option<UpstreamResult>>);

/// Takes a fetch off the list, however it ended.
struct InFlightGuard {
    /// Where it is listed.
    upstreams: Arc<Upstreams>,
    query: UpstreamQuery,
}

impl Upstreams {
    pub(in crate::forward) fn new(
        config: ForwardConfig,
        hosts: HostAddresses,
        addresses: Vec<SocketAddr>,
        cache: Arc<ForwardCache>,
    ) -> Self {
        let selector = Mutex::new(RecursorSelector::new(&addresses, config.strategy));
        Self { config, hosts, addresses, selector, cache, in_flight: Mutex::default() }
    }

    /// The recursors, in the order stated.
    pub(in crate::forward) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Whether there is anybody to ask, now or later.
    pub(in crate::forward) fn has_recursors(&self) -> bool {
        !self.addresses.is_empty() || !self.hosts.is_empty()
    }

    /// Whether one of them fails or cannot be found, so that it should be seen soon when that is over.
    pub(in crate::forward) fn is_any_unhealthy(&self) -> bool {
        self.hosts.values().any(Vec::is_empty) || lock(&self.selector).is_any_unhealthy()
    }

    /// Whether a question is under way, whatever is wanted beside its answer.
    pub(in crate::forward) fn is_in_flight(&self, query: &UpstreamQuery) -> bool {
        lock(&self.in_flight)
            .keys()
            .any(|other| other.qtype == query.qtype && other.name == query.name)
    }

    pub(in crate::forward) fn in_flight_count(&self) -> usize {
        lock(&self.in_flight).len()
    }
}

impl PendingFetch {
    /// Waits for what the fetch brings.
    pub(in crate::forward) async fn completion(mut self) -> UpstreamResult {
        let completed = self.0.wait_for(Option::is_some).await;
        // A fetch that ends without a word was stopped together with the program.
        let fetched = completed.ok().and_then(|fetched| fetched.clone());
        fetched.unwrap_or(UpstreamResult::Failed(UpstreamError::Unreachable))
    }
}

/// Joins the fetch of an equal question, or begins one.
///
/// # Errors
/// [`UpstreamError::Overloaded`] where too many are under way.
pub(in crate::forward) fn join_or_start_fetch(
    shared: &Arc<ForwarderInner>,
    upstreams: &Arc<Upstreams>,
    query: &UpstreamQuery,
) -> Result<PendingFetch, UpstreamError> {
    let mut in_flight = lock(&upstreams.in_flight);
    if let Some(pending) = in_flight.get(query) {
        return Ok(pending.clone());
    }
    // An equal one may have landed since the caller looked: it takes itself off the list after keeping what it
    // brought.
    if let CacheLookup::Fresh(answer) = upstreams.cache.lookup(query, shared.clock.now()) {
        return Ok(PendingFetch(watch::channel(Some(UpstreamResult::Answered(answer))).1));
    }
    if shared.options.in_flight_max <= in_flight.len() {
        return Err(UpstreamError::Overloaded);
    }
    let (result_sender, pending) = watch::channel(None);
    in_flight.insert(query.clone(), PendingFetch(pending.clone()));
    // A runtime that is shutting down drops the task at once, which takes it off the list.
    drop(in_flight);
    let guard = InFlightGuard { upstreams: Arc::clone(upstreams), query: query.clone() };
    shared.spawn(run_fetch(Arc::clone(shared), guard, result_sender));
    Ok(PendingFetch(pending))
}

async fn run_fetch(
    shared: Arc<ForwarderInner>,
    guard: InFlightGuard,
    result_sender: watch::Sender<Option<UpstreamResult>>,
) {
    let (upstreams, query) = (&guard.upstreams, &guard.query);
    let started = Instant::now();
    let fetched = match query_upstreams(&shared, upstreams, query).await {
        Ok(answer) => {
            let answer = Arc::new(clamp_ttls(answer));
            upstreams.cache.insert(query.clone(), &answer, shared.clock.now());
            UpstreamResult::Answered(answer)
        }
        Err(failure) => {
            upstreams.cache.insert_failure(query.clone(), failure, shared.clock.now());
            UpstreamResult::Failed(failure)
        }
    };
    telemetry::record_fetch_time(started.elapsed());
    // What came is in the cache, so nobody begins a second fetch between these lines.
    drop(guard);
    result_sender.send_replace(Some(fetched));
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        lock(&self.upstreams.in_flight).remove(&self.query);
    }
}

/// Asks one recursor after the other until one answers.
async fn query_upstreams(
    shared: &ForwarderInner,
    upstreams: &Upstreams,
    query: &UpstreamQuery,
) -> Result<UpstreamAnswer, UpstreamError> {
    let deadline = Instant::now() + FORWARD_TIME_MAX;
    let now = || shared.clock.now();
    let candidates = lock(&upstreams.selector).candidates(now(), &mut lock(&shared.rng));
    let mut failure = UpstreamError::Unreachable;
    for candidate in candidates {
        if deadline <= Instant::now() {
            break;
        }
        match query_recursor(shared, upstreams, candidate, query, deadline).await {
            Ok(answer) if candidate.is_fallback && is_negative(&answer) => {
                return handle_fallback_negative(upstreams, query, answer, now());
            }
            Ok(answer) => return Ok(answer),
            // Somebody who answers with an error is worth more to a reader than somebody who is silent.
            Err(UpstreamError::Unreachable) => {}
            Err(other) => failure = other,
        }
    }
    if lock(&upstreams.selector).is_all_looping() { Err(UpstreamError::Loop) } else { Err(failure) }
}

/// Whether an answer has nothing of what was asked for.
fn is_negative(answer: &UpstreamAnswer) -> bool {
    answer.answers.is_empty()
}

/// What a "no" is worth that does not come from the first recursor. That one may know the name, and be back in a moment:
/// what is known of the name already counts for more, and the "no" is not kept.
fn handle_fallback_negative(
    upstreams: &Upstreams,
    query: &UpstreamQuery,
    negative: UpstreamAnswer,
    now: Now,
) -> Result<UpstreamAnswer, UpstreamError> {
    match upstreams.cache.lookup(query, now) {
        CacheLookup::Stale(..) => Err(UpstreamError::Useless),
        CacheLookup::Fresh(_) | CacheLookup::Failed(_) | CacheLookup::Missing => {
            Ok(shorten_ttls(negative))
        }
    }
}

/// Asks one recursor, in as many forms as it takes, and notes how it did.
async fn query_recursor(
    shared: &ForwarderInner,
    upstreams: &Upstreams,
    candidate: RecursorCandidate,
    query: &UpstreamQuery,
    deadline: Instant,
) -> Result<UpstreamAnswer, UpstreamError> {
    let now = || shared.clock.now();
    let (format, verdict) =
        match exchange_with_fallback(upstreams, candidate, query, deadline).await {
            Ok(outcome) => outcome,
            Err(error) => {
                tracing::debug!(recursor = %candidate.address, %error, "a recursor did not answer");
                shared.probe_trigger.notify_one();
                lock(&upstreams.selector).record_failure(candidate.address, now());
                return Err(UpstreamError::Unreachable);
            }
        };
    let mut selector = lock(&upstreams.selector);
    match verdict {
        ReplyVerdict::Answer(answer, echo) => {
            if selector.record_success(candidate.address) {
                upstreams.cache.record_recovery(now());
            }
            if echo == CaseEcho::Folded {
                selector.disable_case_randomization(candidate.address);
            }
            if format.edns == EdnsMode::None {
                selector.disable_edns(candidate.address);
            }
            Ok(answer)
        }
        // It is about this name or this moment: the next question may be answered.
        ReplyVerdict::Error(..) | ReplyVerdict::Nonsense => Err(UpstreamError::Useless),
        ReplyVerdict::Wrong(_) | ReplyVerdict::OtherCase | ReplyVerdict::Truncated => {
            tracing::debug!(recursor = %candidate.address, ?verdict, "a recursor said nothing useful");
            selector.record_failure(candidate.address, now());
            shared.probe_trigger.notify_one();
            Err(UpstreamError::Useless)
        }
    }
}

/// Asks one recursor until it has said its last word; that, and the form in which it was asked.
async fn exchange_with_fallback(
    upstreams: &Upstreams,
    candidate: RecursorCandidate,
    query: &UpstreamQuery,
    deadline: Instant,
) -> io::Result<(QueryFormat, ReplyVerdict)> {
    let mut format = candidate.format;
    loop {
        let sent_query =
            wire::encode_query(query, format, random_entropy()).map_err(io::Error::other)?;
        let time_limit =
            upstreams.config.timeout.min(deadline.saturating_duration_since(Instant::now()));
        telemetry::count_sent_query(format.transport);
        let verdict =
            exchange(candidate.address, &sent_query, format.transport, time_limit).await?;
        if verdict == ReplyVerdict::OtherCase {
            telemetry::count_case_mismatch();
        }
        match wire::retry_format(format, &verdict) {
            Some(next) => format = next,
            None => return Ok((format, verdict)),
        }
    }
}

/// What a forger would have to guess: from the generator that keys are made with.
pub(in crate::forward) fn random_entropy() -> QueryEntropy {
    QueryEntropy { id: rand::random(), case_bits: rand::random() }
}
