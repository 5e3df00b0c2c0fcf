//! Answers DNS queries, without doing any I/O and without a clock or a source of randomness of its
//! own.
//!
//! A query passes through five stages, each in its own module:
//!
//! 1. [`wire::question`] parses the bytes into a `Question`.
//! 2. [`target`] classifies its name as a `Target`.
//! 3. [`resolve`] looks the target up and returns a `LookupOutcome`.
//! 4. [`answer`] builds the records of an `Answer`.
//! 5. `encoded_answer` serializes the records, and `message` copies those that fit into the
//!    response.
//!
//! For the target of a CNAME, [`chain`] repeats stages 2 to 4. The [`cache`] stores the serialized
//! records. [`respond`] builds every DNS answer, and [`explain`] reports how it was built.
//! [`primary`] handles zone transfers, dynamic updates and TSIG.
//!
//! # Invariants
//!
//! - A response (QR=1) is never answered, the message id is always echoed, and no client input
//!   causes a panic.
//! - A parsable question is echoed in its original case, and the owners of the answer records point
//!   to it. Resolvers that randomize the case of names rely on this.
//! - Data that the agent's token may not read is treated as nonexistent.
//! - While the `View` is not ready, catalog names get SERVFAIL, which clients retry soon, and not
//!   NXDOMAIN, which they would cache. Likewise, a client agent never returns NXDOMAIN just because
//!   it has not cached a name.
//! - If the query has an OPT record, so does the response, however much else is truncated.
//! - Cached and uncached answers yield the same bytes: both are an
//!   [`wire::encoded_answer::EncodedAnswer`] passed to `wire::message::write_message`, which does the
//!   shuffling.
//!
//! The responder never waits. If it needs data from a recursor or a server, it returns an
//! [`upstream::PendingLookup`]. The caller performs the lookup and submits the query again.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use lictor_base::model::config::dns::{STALE_AGE_MIN, SelectionPolicy};
use lictor_base::model::report::consumers::LookupRecorder;
use lictor_base::model::time::Now;
pub use lictor_base::model::transport::DnsTransport;
use lictor_state::acl::{Authorizer, TokenResolver};
use lictor_state::catalog::View;
use lictor_state::catalog::selection::InstanceCriteria;

use crate::zone::ZoneSet;

mod wire;

mod addresses;

mod target;

mod prepared;

mod resolve;

mod chain;

mod answer;

mod small_map;

mod remote;

mod config;

mod record;

mod reason;

mod shuffle;

mod cache;

mod denials;

mod consumers;

pub mod primary;

pub mod explain;

pub mod upstream;

pub mod query;

pub mod text;

use self::answer::{Answer, AnswerContext};
use self::cache::{AnswerCache, BuiltAnswer};
use self::chain::LookupObserver as _;
pub use self::config::ResponderConfig;
use self::consumers::ConsumerObserver;
pub use self::query::{BuildQueryError, QueryOptions, build_query};
use self::reason::ExtendedErrorKind;
use self::resolve::DnsClient;
pub use self::target::is_catalog_subdomain;
use self::upstream::{PendingLookup, UpstreamSource};
pub use self::wire::cookie::CookieSecret;
use self::wire::encoded_answer::EncodedAnswer;
use self::wire::message::{ResponseEnvelope, ScratchBuffers};
use self::wire::question::{CLASS_CHAOS, QueryParseError, Question};

/// A query as received from a socket.
#[derive(Clone, Copy, Debug)]
pub struct IncomingQuery<'a> {
    /// The DNS message, without the length prefix that stream transports use.
    pub bytes: &'a [u8],
    pub transport: DnsTransport,
    pub source: SocketAddr,
}

/// A snapshot of the catalog, configuration and other state needed to answer a query.
#[derive(Clone, Copy)]
pub struct QueryContext<'a> {
    pub view: &'a View,
    /// The permissions of the agent's token. Answers only contain data that it may read.
    pub acl: &'a Authorizer,
    /// Whether `acl` holds the token's real permissions. If not, it denies everything.
    pub is_token_resolved: bool,
    /// Resolves the ACL tokens stored in prepared queries.
    pub tokens: &'a dyn TokenResolver,
    pub config: &'a Arc<ResponderConfig>,
    pub now: Now,
    /// How long ago this agent last confirmed that its catalog data was up to date.
    pub age: Duration,
    pub cookie_secret: CookieSecret,
    pub zones: &'a Arc<ZoneSet>,
    pub upstream: &'a dyn UpstreamSource,
}

impl<'a> QueryContext<'a> {
    /// Returns the criteria for selecting instances when the name has no tag or named port.
    fn instance_criteria(&self) -> InstanceCriteria<'a> {
        let settings = &self.config.settings;
        let policy: &SelectionPolicy =
            self.upstream.forwarding_agent_policy().unwrap_or(&settings.selection);
        let acl = self.acl;
        let only_passing = settings.only_passing;
        InstanceCriteria { acl, tag: None, port_name: None, only_passing, policy }
    }

    /// Returns why the catalog cannot be used for answers, if so. Its names then get SERVFAIL,
    /// because resolvers would cache a negative answer.
    fn catalog_error(&self) -> Option<ExtendedErrorKind> {
        if !self.view.is_ready() {
            Some(ExtendedErrorKind::NotReady)
        } else if self.config.settings.stale_age_max < self.age {
            Some(ExtendedErrorKind::TooOld(self.age))
        } else {
            (!self.is_token_resolved).then_some(ExtendedErrorKind::TokenUnresolved)
        }
    }

    /// Returns whether answers from the catalog are marked as stale (RFC 8914 §4.4).
    fn is_catalog_stale(&self) -> bool {
        // A client agent that cannot reach any server marks its answers as stale at once, without
        // waiting for `STALE_AGE_MIN`. Only client agents have an incomplete view, and their `age`
        // is zero while they are connected.
        STALE_AGE_MIN <= self.age
            || (!self.view.has_entire_catalog()
                && !self.age.is_zero()
                && self.upstream.has_lost_all_servers())
    }
}

/// Per-thread state that is reused across queries.
pub struct DnsWorker {
    /// The random number generator for shuffling answer records. The order also decides which
    /// records a truncated response omits.
    pub rng: fastrand::Rng,
    /// Set for the workers that answer DNS clients.
    pub recorder: Option<LookupRecorder>,
    cache: Option<AnswerCache>,
    scratch: ScratchBuffers,
}

impl DnsWorker {
    /// Creates a worker with an answer cache.
    #[must_use]
    pub fn new(rng: fastrand::Rng) -> Self {
        Self {
            rng,
            recorder: None,
            cache: Some(AnswerCache::new()),
            scratch: ScratchBuffers::default(),
        }
    }

    /// Creates a worker without an answer cache. It produces the same responses.
    #[must_use]
    pub fn without_cache(rng: fastrand::Rng) -> Self {
        Self { rng, recorder: None, cache: None, scratch: ScratchBuffers::default() }
    }
}

/// The action that the caller must take for a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryDisposition {
    /// Send the response in the output buffer.
    Reply(AnswerStats),
    /// Perform these lookups, and submit the query again once [`QueryContext::upstream`] has the
    /// results.
    Fetch(Vec<PendingLookup>),
    /// Pass the message to the `primary` module, which handles TSIG-signed messages, dynamic
    /// updates and zone transfer requests.
    ForPrimary,
    /// Send no response: the message is not a query, or its sender cannot receive a reply.
    Ignore,
}

/// Properties of a response, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnswerStats {
    /// `None` if the question could not be parsed.
    pub qtype: Option<RecordType>,
    pub rcode: ResponseCode,
    pub is_truncated: bool,
    pub is_cached: bool,
    /// Whether the response was built from data that may be out of date.
    pub is_stale: bool,
    /// Whether the response may contain failing instances (`fail_open`).
    pub is_failing_open: bool,
}

/// Handles one query and writes the response, if any, to `out`.
#[must_use]
pub fn respond(
    context: &QueryContext<'_>,
    incoming: &IncomingQuery<'_>,
    worker: &mut DnsWorker,
    out: &mut Vec<u8>,
) -> QueryDisposition {
    let is_primary = !context.config.primary.is_empty();
    let question = match wire::question::parse_query(incoming, is_primary) {
        Ok(question) if is_primary && question.is_signed_or_update_or_transfer() => {
            return QueryDisposition::ForPrimary;
        }
        // A client agent has no TSIG keys, so it forwards signed updates to a server.
        Err(_) if !context.view.has_entire_catalog() && primary::is_signed_update(incoming) => {
            return QueryDisposition::ForPrimary;
        }
        Ok(question) => question,
        Err(QueryParseError::Ignored) => return QueryDisposition::Ignore,
        Err(QueryParseError::Bad(query)) => {
            let header = query.header;
            let section = query.question.as_ref();
            let edns = query.edns.as_ref();
            let envelope = ResponseEnvelope { header, question: section, edns, incoming, context };
            return QueryDisposition::Reply(write_uncached_answer(
                &envelope,
                &Answer::empty(query.rcode),
                worker,
                out,
            ));
        }
    };
    let section = Some(&question.section);
    let edns = question.edns.as_ref();
    let envelope =
        ResponseEnvelope { header: question.header, question: section, edns, incoming, context };
    if let Some(answer) = answer_if_denied_or_chaos(&question, context, incoming) {
        return QueryDisposition::Reply(write_uncached_answer(&envelope, &answer, worker, out));
    }
    respond_with_lookup(&envelope, &question, worker, out)
}

/// Answers queries that need no name lookup: those from denied clients and those of class CHAOS.
fn answer_if_denied_or_chaos(
    question: &Question<'_>,
    context: &QueryContext<'_>,
    incoming: &IncomingQuery<'_>,
) -> Option<Answer> {
    if !context.config.access.allows(incoming.source.ip())
        && !context.upstream.is_client_access_already_checked()
    {
        let ede = Some(ExtendedErrorKind::Prohibited);
        return Some(Answer { ede, ..Answer::empty(ResponseCode::Refused) });
    }
    if question.section.class == CLASS_CHAOS {
        return Some(answer::identity::chaos_answer(&question.section, context.config));
    }
    None
}

/// Runs the stages that follow the parsing of `question`. The caches skip some of them.
fn respond_with_lookup(
    envelope: &ResponseEnvelope<'_>,
    question: &Question<'_>,
    worker: &mut DnsWorker,
    out: &mut Vec<u8>,
) -> QueryDisposition {
    let section = &question.section;
    let context = envelope.context;
    let DnsWorker { rng, recorder, cache, scratch } = worker;
    let mut observer = ConsumerObserver { recorder: recorder.as_mut(), envelope, name: None };
    let mut write = |encoded: &EncodedAnswer, rng: &mut fastrand::Rng| {
        let is_truncated = wire::message::write_message(envelope, encoded, scratch, rng, out);
        envelope.stats(encoded, is_truncated)
    };
    if let Some((encoded, name)) = cache.as_mut().and_then(|cache| cache.get(question, context)) {
        observer.record(name, encoded.rcode != ResponseCode::NXDomain);
        return QueryDisposition::Reply(AnswerStats { is_cached: true, ..write(encoded, rng) });
    }

    // Stage 2: classify the name.
    let target = target::classify_name(section, context);

    // Stage 3: look the target up.
    let client = DnsClient::from_question(question);
    let outcome = resolve::resolve_target(section, &target, client, context);
    let answer_context = AnswerContext { question: section, target: &target, context };
    if let Some(cache) = cache
        && let Some(stats) = cache.reuse_denial(&answer_context, &outcome, |it| write(it, rng))
    {
        observer.on_lookup(&answer_context, &outcome);
        return QueryDisposition::Reply(stats);
    }

    // Stage 4: build the records.
    let (answer, dependency) = chain::build_answer_and_follow_cnames(
        &answer_context,
        &outcome,
        question,
        rng,
        &mut observer,
    );
    if !answer.pending.is_empty() {
        return QueryDisposition::Fetch(answer.pending);
    }

    // Stage 5: encode them, and write the response.
    let is_compressed = context.config.is_compression_enabled();
    let Ok(encoded) = wire::encoded_answer::encode_answer(&answer, Some(section), is_compressed)
    else {
        return QueryDisposition::Reply(write_servfail(envelope, out));
    };
    let stats = write(&encoded, rng);
    if let Some(cache) = cache {
        let built = BuiltAnswer { answer: &answer, encoded, dependency, name: observer.name };
        cache.store(question, &answer_context, &outcome, built);
    }
    QueryDisposition::Reply(stats)
}

/// Encodes and writes an answer, bypassing the cache.
fn write_uncached_answer(
    envelope: &ResponseEnvelope<'_>,
    answer: &Answer,
    worker: &mut DnsWorker,
    out: &mut Vec<u8>,
) -> AnswerStats {
    let is_compressed = envelope.context.config.is_compression_enabled();
    let Ok(encoded) = wire::encoded_answer::encode_answer(answer, envelope.question, is_compressed)
    else {
        return write_servfail(envelope, out);
    };
    let is_truncated =
        wire::message::write_message(envelope, &encoded, &mut worker.scratch, &mut worker.rng, out);
    envelope.stats(&encoded, is_truncated)
}

/// Writes a header-only SERVFAIL response, the fallback if an answer cannot be encoded.
fn write_servfail(envelope: &ResponseEnvelope<'_>, out: &mut Vec<u8>) -> AnswerStats {
    wire::message::write_servfail_header(envelope.header, out);
    AnswerStats {
        qtype: envelope.question.map(|section| section.qtype),
        rcode: ResponseCode::ServFail,
        is_truncated: false,
        is_cached: false,
        is_stale: false,
        is_failing_open: false,
    }
}

#[cfg(test)]
mod tests;
