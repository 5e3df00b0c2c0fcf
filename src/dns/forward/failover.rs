//! Queries the servers of a route in order until one answers, and records how each of them did.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use lictor_base::model::limits::FORWARD_TIME_MAX;
use tokio::time::{Instant, timeout};

use crate::forward::attempt::{Attempt, AttemptOutcome, Retry};
use crate::forward::cache::{AnswerTrust, cap_ttls, is_negative_answer};
use crate::forward::form::{FormMemory, QueryForm};
use crate::forward::forwarder::ForwarderInner;
use crate::forward::health::RecursorHealth;
use crate::forward::prober::confirm_failure;
use crate::forward::selector::RecursorCandidate;
use crate::forward::upstreams::Upstreams;
use crate::forward::wire::ReplyVerdict;
use crate::responder::upstream::{UpstreamAnswer, UpstreamError, UpstreamQuery};

/// The search for an answer to one client query.
pub(in crate::forward) struct Failover<'a> {
    pub(in crate::forward) shared: &'a Arc<ForwarderInner>,
    pub(in crate::forward) upstreams: &'a Arc<Upstreams>,
    pub(in crate::forward) query: &'a UpstreamQuery,
}

/// How one server responded.
enum ServerResult {
    Answer(UpstreamAnswer),
    /// An error with CNAMEs. It is used only if no server has a positive answer.
    FailedAliases(UpstreamAnswer),
    /// An empty reply that is used only if no server answers at all.
    Lame(UpstreamAnswer),
    Useless,
    /// No reply arrived. After a timeout, a second try may still work.
    Silent(Option<Retry>),
}

impl Failover<'_> {
    /// Returns the best answer.
    pub(in crate::forward) async fn run(
        &self,
    ) -> Result<(UpstreamAnswer, AnswerTrust), UpstreamError> {
        let Self { shared, upstreams, query } = *self;
        let deadline = Instant::now() + FORWARD_TIME_MAX;
        let candidates = upstreams
            .selector
            .lock()
            .candidates_in_query_order(shared.clock.now(), &mut shared.rng.lock());
        let mut untried = candidates.into_iter();
        let mut retries: Vec<(RecursorCandidate, Retry)> = Vec::new();
        let mut pending = FuturesUnordered::new();
        let mut failure = UpstreamError::Unreachable;
        let mut negative = None;
        let mut aliases = None;
        let mut lame = None;
        loop {
            let has_time = Instant::now() < deadline;
            let next = untried.next().filter(|_| has_time && negative.is_none());
            if let Some(next) = next {
                pending.push(self.query_server(next, None, deadline));
            } else if has_time {
                // The servers that timed out come last, unless they are known to be down.
                let selector = upstreams.selector.lock();
                let retries =
                    retries.drain(..).filter(|(it, _)| !selector.has_failures(it.address));
                pending.extend(
                    retries.map(|(it, retry)| self.query_server(it, Some(retry), deadline)),
                );
            }
            // A recursor without a working upstream gets only a head start, which suffices for its
            // own names. Its answer is still awaited if no later recursor has a positive one.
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
            // Every server of a forwarded zone has the same names.
            let is_fallback = candidate.is_fallback && upstreams.route.apex.is_none();
            match result {
                ServerResult::Answer(answer) if !is_fallback => {
                    return Ok((answer, AnswerTrust::Normal));
                }
                ServerResult::Answer(answer) if is_negative_answer(&answer, query.qtype) => {
                    negative = Some(answer);
                }
                ServerResult::Answer(answer) => {
                    return Ok((cap_ttls(answer, FALLBACK_TTL_SECS), AnswerTrust::Normal));
                }
                ServerResult::FailedAliases(answer) => aliases = aliases.or(Some(answer)),
                ServerResult::Lame(answer) => lame = lame.or(Some(answer)),
                // An error response is more informative than another server's timeout.
                ServerResult::Useless => failure = UpstreamError::Useless,
                ServerResult::Silent(retry) => retries.extend(retry.map(|it| (candidate, it))),
            }
        }
        if let Some(doubtful) = aliases.or(negative).or(lame) {
            // Only the failing server may know the name. The error makes the caller use its old
            // answer.
            if upstreams.cache.contradicts(query, &doubtful, shared.clock.now()) {
                return Err(UpstreamError::Useless);
            }
            return Ok((cap_ttls(doubtful, DOUBTFUL_TTL_SECS), AnswerTrust::Doubtful));
        }
        if upstreams.selector.lock().are_all_recursors_looping() {
            Err(UpstreamError::Loop)
        } else {
            Err(failure)
        }
    }

    fn first_form(&self, candidate: RecursorCandidate) -> QueryForm {
        candidate.needed_form.unwrap_or(self.upstreams.config.full_form)
    }

    /// Queries one server, and updates its health and its needed form.
    async fn query_server(
        &self,
        candidate: RecursorCandidate,
        retry: Option<Retry>,
        deadline: Instant,
    ) -> (RecursorCandidate, ServerResult) {
        let Self { shared, upstreams, query } = *self;
        let server = candidate.address;
        let attempt = Attempt { shared, upstreams, server, query, deadline, is_for_client: true };
        let mut outcome = match retry {
            // Boxed, so that this rare case does not enlarge every query in flight.
            Some(retry) => Box::pin(attempt.retry(retry)).await,
            None => attempt.run(self.first_form(candidate)).await,
        };
        let retry = outcome.take_retry(query);
        let AttemptOutcome { form, reply } = outcome;
        let with_server = |answer| UpstreamAnswer { server: Some(server), ..answer };
        let result = match reply {
            Ok(ReplyVerdict::Answer(answer)) => {
                self.record_answer(server, form);
                if self.first_form(candidate) < form {
                    attempt.start_trial(form);
                }
                ServerResult::Answer(with_server(attempt.confirm_denial(answer, form).await))
            }
            Ok(ReplyVerdict::Lame(answer)) => ServerResult::Lame(with_server(answer)),
            Ok(ReplyVerdict::Error(_, aliases)) => {
                self.record_error_reply(server);
                aliases.map(with_server).map_or(ServerResult::Useless, ServerResult::FailedAliases)
            }
            Ok(ReplyVerdict::Referral(_)) => {
                self.record_error_reply(server);
                ServerResult::Useless
            }
            Ok(
                verdict @ (ReplyVerdict::Wrong(_)
                | ReplyVerdict::OtherCase
                | ReplyVerdict::Truncated
                | ReplyVerdict::Nonsense),
            ) => {
                tracing::debug!(%server, ?verdict, "a DNS server sent an unusable reply");
                self.record_lost_query(server);
                ServerResult::Useless
            }
            Err(error) => {
                tracing::debug!(%server, %error, "a DNS server did not answer");
                self.record_lost_query(server);
                ServerResult::Silent(retry)
            }
        };
        (candidate, result)
    }

    fn record_answer(&self, server: SocketAddr, form: QueryForm) {
        let Self { shared, upstreams, .. } = *self;
        let now = shared.clock.now();
        let mut selector = upstreams.selector.lock();
        if selector.record_success(server) {
            upstreams.cache.record_recursor_recovery(now);
        }
        if form == upstreams.config.full_form {
            selector.update_forms(server, FormMemory::record_answer_in_full_form);
        }
        let has_recovered = selector.update_health(server, now, RecursorHealth::record_answer);
        drop(selector);
        if has_recovered {
            shared.update_findings(&upstreams.route);
        }
    }

    /// The error may be specific to this name or transient, so the server is not demoted.
    fn record_error_reply(&self, server: SocketAddr) {
        let now = self.shared.clock.now();
        let mut selector = self.upstreams.selector.lock();
        selector.update_health(server, now, RecursorHealth::record_error_reply);
        self.upstreams.route.probe_trigger.notify_one();
    }

    fn record_lost_query(&self, server: SocketAddr) {
        let Self { shared, upstreams, query } = *self;
        let now = shared.clock.now();
        let record = |health: &mut RecursorHealth| health.record_lost_query(&query.name, now);
        upstreams.selector.lock().update_health(server, now, record);
        confirm_failure(shared, upstreams, server);
    }
}

// The TTLs for the answers of a fallback, and for its denials and the replies of last resort. They
// are short, because the preferred server may have other data for the name. They are not zero, so
// that the cache absorbs client retries.
const FALLBACK_TTL_SECS: u32 = 5;
const DOUBTFUL_TTL_SECS: u32 = 1;

/// How long a recursor that does not resolve outside names is queried alone.
const HEAD_START: Duration = Duration::from_millis(200);
