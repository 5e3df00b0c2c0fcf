//! Queries one server, in as many forms as it takes to get a usable reply.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::join;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use lictor_base::model::limits::FORWARD_TIME_MAX;
use tokio::time::Instant;

use crate::forward::cache::cap_ttls;
use crate::forward::exchange::{ExchangeError, LateReply, exchange_with_recursor};
use crate::forward::form::QueryForm;
use crate::forward::forwarder::ForwarderInner;
use crate::forward::telemetry;
use crate::forward::upstreams::Upstreams;
use crate::forward::wire::{self, QueryTransport, ReplyVerdict};
use crate::responder::upstream::{UpstreamAnswer, UpstreamQuery};

/// One query at one server.
#[derive(Clone, Copy)]
pub(in crate::forward) struct Attempt<'a> {
    pub(in crate::forward) shared: &'a Arc<ForwarderInner>,
    pub(in crate::forward) upstreams: &'a Arc<Upstreams>,
    pub(in crate::forward) server: SocketAddr,
    pub(in crate::forward) query: &'a UpstreamQuery,
    pub(in crate::forward) deadline: Instant,
    /// Only the queries of clients count in the metrics.
    pub(in crate::forward) is_for_client: bool,
}

/// The last exchange of an [`Attempt`].
pub(in crate::forward) struct AttemptOutcome {
    pub(in crate::forward) form: QueryForm,
    pub(in crate::forward) reply: Result<ReplyVerdict, ExchangeError>,
}

/// The second try of a query that has timed out. The server may drop queries that it does not
/// understand, or it may only be slow.
pub(in crate::forward) struct Retry {
    first_form: QueryForm,
    late_reply: Option<Box<LateReply>>,
    simpler_form: QueryForm,
}

impl AttemptOutcome {
    /// Returns the second try of `query`, if it has timed out and has a simpler form.
    pub(in crate::forward) fn take_retry(&mut self, query: &UpstreamQuery) -> Option<Retry> {
        let Err(ExchangeError::TimedOut(late_reply)) = &mut self.reply else { return None };
        let simpler_form = self.form.for_retry(None, query.dnssec_ok)?;
        Some(Retry { first_form: self.form, late_reply: late_reply.take(), simpler_form })
    }
}

impl Attempt<'_> {
    /// Sends the query in `form`, and repeats it in simpler forms while the reply is unusable. A
    /// timeout ends the attempt, so that the caller can try another server first.
    pub(in crate::forward) async fn run(self, mut form: QueryForm) -> AttemptOutcome {
        loop {
            let reply = self.exchange(form).await;
            match reply.as_ref().ok().and_then(|verdict| self.form_after_reply(form, verdict)) {
                Some(simpler) => form = simpler,
                None => return AttemptOutcome { form, reply },
            }
        }
    }

    /// Sends the query in the simpler form, and meanwhile still accepts an answer to the first one.
    pub(in crate::forward) async fn retry(self, retry: Retry) -> AttemptOutcome {
        let Retry { first_form, late_reply, simpler_form } = retry;
        let late_reply = async { late_reply?.receive().await.ok() };
        tokio::select! {
            biased;
            Some(answer @ ReplyVerdict::Answer(_)) = late_reply => {
                AttemptOutcome { form: first_form, reply: Ok(answer) }
            }
            outcome = self.run(simpler_form) => outcome,
        }
    }

    fn form_after_reply(&self, form: QueryForm, verdict: &ReplyVerdict) -> Option<QueryForm> {
        let simpler = form.for_retry(Some(verdict), self.query.dnssec_ok)?;
        // If the full form has worked in this domain, such a reply concerns only the name.
        let is_denial = matches!(
            verdict,
            ReplyVerdict::Referral(_)
                | ReplyVerdict::Error(ResponseCode::ServFail | ResponseCode::Refused, _)
        );
        (!is_denial || !self.has_resolved_mixed_case()).then_some(simpler)
    }

    /// Returns the answer to use in place of one that the server gave in `form`. That is the same
    /// answer, unless it is a denial that the letter case or EDNS may have caused.
    pub(in crate::forward) async fn confirm_denial(
        self,
        answer: UpstreamAnswer,
        form: QueryForm,
    ) -> UpstreamAnswer {
        // Without an SOA record, an empty answer is suspect too. That is so only for type A, because
        // small servers often answer like that for the other types of a name that exists.
        let is_denial = answer.answers.is_empty()
            && (answer.rcode == ResponseCode::NXDomain
                || (self.query.qtype == RecordType::A && answer.authorities.is_empty()));
        if form != QueryForm::Full || !is_denial || self.has_resolved_mixed_case() {
            return answer;
        }
        let simpler = form.for_retry(None, self.query.dnssec_ok).unwrap_or(form);
        match Box::pin(self.exchange(simpler)).await {
            Ok(ReplyVerdict::Answer(confirmed)) => confirmed,
            Ok(_) | Err(_) => cap_ttls(answer, UNCONFIRMED_TTL_SECS),
        }
    }

    fn has_resolved_mixed_case(&self) -> bool {
        self.shared.mixed_case.contains(self.server, &self.query.name, self.shared.clock.now())
    }

    /// Runs a trial in the background, after the query has failed and then worked in `working_form`.
    pub(in crate::forward) fn start_trial(self, working_form: QueryForm) {
        let server = self.server;
        let name = &self.query.name;
        let is_useful =
            self.upstreams.selector.lock().update_forms(server, |it| it.begin_trial(name));
        if is_useful != Some(true) {
            return;
        }
        let shared = Arc::clone(self.shared);
        let upstreams = Arc::clone(self.upstreams);
        let query = self.query.clone();
        self.shared.spawn(async move {
            let attempt = Attempt {
                shared: &shared,
                upstreams: &upstreams,
                server,
                query: &query,
                deadline: Instant::now() + FORWARD_TIME_MAX,
                is_for_client: false,
            };
            attempt.finish_trial(working_form).await;
        });
    }

    /// Repeats the query in the full form. It also tests whether lowercase alone suffices, so that a
    /// server keeps EDNS if possible.
    async fn finish_trial(self, working_form: QueryForm) {
        let full_form = self.upstreams.config.full_form;
        let is_answered_in =
            async |form| matches!(self.exchange(form).await, Ok(ReplyVerdict::Answer(_)));
        let try_lowercase = async {
            full_form < QueryForm::Lowercase
                && QueryForm::Lowercase < working_form
                && is_answered_in(QueryForm::Lowercase).await
        };
        let (is_full_form_working, is_lowercase_working) =
            join(is_answered_in(full_form), try_lowercase).await;
        let working_form = if is_lowercase_working { QueryForm::Lowercase } else { working_form };
        let now = self.shared.clock.now();
        let needed_form = self.upstreams.selector.lock().update_forms(self.server, |forms| {
            if is_full_form_working {
                forms.record_answer_in_full_form();
            }
            forms.finish_trial(&self.query.name, working_form, now)
        });
        self.log_needed_form(needed_form.flatten());
    }

    /// Counts this query as a trial. It is a probe that the server has sent back in the full form.
    pub(in crate::forward) fn record_returned_probe(self, working_form: QueryForm) {
        let now = self.shared.clock.now();
        let needed_form = self.upstreams.selector.lock().update_forms(self.server, |forms| {
            forms.record_returned_probe(&self.query.name, working_form, now)
        });
        self.log_needed_form(needed_form.flatten());
    }

    fn log_needed_form(self, form: Option<QueryForm>) {
        let text = match form {
            None | Some(QueryForm::Full) => return,
            Some(QueryForm::Lowercase) => {
                "mishandles random letter case, and is queried in lowercase"
            }
            Some(QueryForm::Plain) => "mishandles EDNS, and is queried without it and in lowercase",
        };
        tracing::info!(server = %self.server, "the DNS server {text}");
    }

    /// Sends the query in one form: over UDP, and over TCP if that reply was truncated or too many
    /// replies did not match. An off-path attacker cannot send the latter over TCP.
    async fn exchange(&self, form: QueryForm) -> Result<ReplyVerdict, ExchangeError> {
        let verdict = self.exchange_over(QueryTransport::Udp, form).await?;
        if !matches!(verdict, ReplyVerdict::Truncated | ReplyVerdict::Wrong(_)) {
            return Ok(verdict);
        }
        // Boxed, so that this rare case does not enlarge every query in flight.
        let over_tcp = Box::pin(self.exchange_over(QueryTransport::Tcp, form)).await;
        // Many routers have no TCP. Such a server has still replied.
        Ok(over_tcp.unwrap_or(verdict))
    }

    async fn exchange_over(
        &self,
        transport: QueryTransport,
        form: QueryForm,
    ) -> Result<ReplyVerdict, ExchangeError> {
        let Self { shared, server, query, .. } = *self;
        let sent_query = wire::encode_query(query, form, (shared.options.entropy)())
            .map_err(io::Error::other)?;
        let time_left = self.deadline.saturating_duration_since(Instant::now());
        let time_limit = self.upstreams.config.timeout.min(time_left);
        if self.is_for_client {
            telemetry::count_sent_query(transport);
        }
        let verdict =
            exchange_with_recursor(&shared.sockets, server, &sent_query, transport, time_limit)
                .await?;
        match &verdict {
            ReplyVerdict::Answer(answer) if !answer.answers.is_empty() => {
                shared.mixed_case.record_answer(server, &sent_query.name, shared.clock.now());
            }
            ReplyVerdict::OtherCase if self.is_for_client => telemetry::count_case_mismatch(),
            _ => {}
        }
        Ok(verdict)
    }
}

/// The TTL of a denial whose confirmation has failed.
const UNCONFIRMED_TTL_SECS: u32 = 1;
