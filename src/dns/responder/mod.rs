//! Bytes of a query → bytes of its answer: DNS without sockets, clock or randomness of its own.
//!
//! Five stations, each a module and a value that can be looked at: bytes → `Question` ([`question`]) → `Target`
//! ([`target`]) → `LookupOutcome` ([`resolve`]) → `Answer` ([`answer`]) → bytes. An alias sends its target through the stations
//! in the middle once more ([`chain`]). The last station has two halves: a [`encoded_answer::EncodedAnswer`] is the Answer in bytes, and
//! [`fit::fit`] copies what is told of it into a message; a Sheet may be kept ([`cache`]). [`respond`] is the only maker
//! of DNS answers, and [`explain`] shows what it came by. Transfers, updates and signatures are [`primary`]'s.
//!
//! Invariants
//! - An answer (QR=1) is never answered, the id always comes back, and nothing that a client sends ends in
//!   a panic.
//! - A question that can be read is echoed as it was spelled, and the records that answer it point at that
//!   echo, so that resolvers that scramble the case of letters find it again.
//! - What the agent's token may not see is answered as if it were not there.
//! - Nothing is said about our names while the View is unready: SERVFAIL is asked again soon, NXDOMAIN
//!   would be kept. Nor does an agent that holds only parts of the catalog deny what it does not hold.
//! - An OPT record in the query is answered by one in the answer, whatever else had to be left out.
//! - A cached answer and one that is made anew are the same bytes: both are a [`encoded_answer::EncodedAnswer`] that goes
//!   through [`fit::fit`], which alone asks the generator.
//!
//! Words: a `WireName` is a name as messages hold it, a `QName` that of a question. A `ResponderConfig` is the operator's
//! `DnsConfig` with everything that follows from it. An `Ask` is a question to another DNS server, and `UpstreamResult` its
//! result. An `ExplainRequest` asks why DNS answers as it does, and gets an `DnsExplanation`. A `Verdict` says whether an instance
//! may appear in an answer, a `FilterVerdict` whether a prepared query means it.
//!
//! Deliberately absent: sockets, the clock, waiting. What only others know is stated as an
//! [`upstream::PendingLookup`], and the query answered once somebody fetched it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use lictor_base::model::dns_config::STALE_AGE_MIN;
use lictor_base::model::time::Now;
pub use lictor_base::model::transport::DnsTransport;
use lictor_state::acl::{Authorizer, TokenResolver};
use lictor_state::catalog::View;

use crate::zone::ZoneSet;

mod qname;

mod wire_name;

mod subnet;

mod cursor;

mod question;

mod addresses;

mod target;

mod eligibility;

mod prepared;

mod resolve;

mod chain;

mod answer;

mod instances;

mod glue;

mod dns_sd;

mod effective_address;

mod small_map;

mod non_catalog;

mod remote;

mod identity;

mod config;

mod record;

mod reason;

mod encoder;

mod encoded_answer;

mod message;

mod shuffle;

mod opt;

mod cookie;

mod cache;

pub mod primary;

pub mod explain;

pub mod upstream;

pub mod query;

pub mod text;

use self::answer::{Answer, AnswerContext};
use self::cache::{AnswerCache, DenialKey};
use self::chain::NoObserver;
pub use self::config::ResponderConfig;
pub use self::cookie::CookieSecret;
use self::message::{ResponseEnvelope, ScratchBuffers};
pub use self::query::{BuildQueryError, QueryOptions, build_query};
use self::question::{CLASS_CHAOS, QueryParseError, Question, QuestionSection};
use self::reason::{ExtendedErrorKind, NxDomainReason};
use self::resolve::{DnsClient, LookupOutcome};
use self::target::{MatchedZone, Target};
use self::upstream::{PendingLookup, UpstreamSource};

/// A query as it came from a socket.
#[derive(Clone, Copy, Debug)]
pub struct IncomingQuery<'a> {
    /// The message, without the length that precedes it on a stream.
    pub bytes: &'a [u8],
    pub transport: DnsTransport,
    pub source: SocketAddr,
}

/// What answers are made of, as it is at one moment.
#[derive(Clone, Copy)]
pub struct QueryContext<'a> {
    pub view: &'a View,
    /// What the agent's token may see of it: the rest is told to nobody.
    pub acl: &'a Authorizer,
    /// Who knows what the tokens open that prepared queries bring themselves.
    pub tokens: &'a dyn TokenResolver,
    pub config: &'a Arc<ResponderConfig>,
    pub now: Now,
    /// How long ago the catalog was last known to be current.
    pub age: Duration,
    /// What cookies are made with.
    pub cookie_secret: CookieSecret,
    pub zones: &'a Arc<ZoneSet>,
    pub upstream: &'a dyn UpstreamSource,
}

impl QueryContext<'_> {
    /// Whether the catalog is older than what may be told.
    fn is_too_old(&self) -> bool {
        self.config.settings.stale_age_max < self.age
    }

    /// Whether answers from the catalog are marked as stale (RFC 8914 §4.4).
    fn is_stale(&self) -> bool {
        // Only a client agent's View is partial, and its age is zero while it has a server.
        STALE_AGE_MIN <= self.age
            || (!self.view.is_complete()
                && !self.age.is_zero()
                && self.upstream.has_lost_all_servers())
    }
}

/// What one thread keeps between two queries.
pub struct DnsWorker {
    /// Decides the order of records, and with it which ones a short answer leaves out.
    pub rng: fastrand::Rng,
    cache: Option<AnswerCache>,
    /// Room to write in.
    scratch: ScratchBuffers,
}

impl DnsWorker {
    /// A worker that remembers answers.
    #[must_use]
    pub fn new(rng: fastrand::Rng) -> Self {
        Self { rng, cache: Some(AnswerCache::new()), scratch: ScratchBuffers::default() }
    }

    /// A worker that makes each answer anew. It says the same.
    #[must_use]
    pub fn without_cache(rng: fastrand::Rng) -> Self {
        Self { rng, cache: None, scratch: ScratchBuffers::default() }
    }
}

/// What is to be done about a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryDisposition {
    /// Send back what was written.
    Reply(AnswerStats),
    /// Ask others, and answer the query once [`QueryContext::upstream`] knows what came of it.
    Fetch(Vec<PendingLookup>),
    /// Hand it to [`primary`]: it is signed, an update, or a request for a transfer.
    ForPrimary,
    /// Say nothing: it was no query, or nobody could receive the answer.
    Ignore,
}

/// What an answer was, for who counts them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnswerStats {
    /// The type that was asked for, if a question could be read.
    pub qtype: Option<RecordType>,
    pub rcode: ResponseCode,
    /// Whether answers were left out.
    pub is_truncated: bool,
    /// Whether it was made before.
    pub is_cached: bool,
    /// Whether what it is made of may not be true any more.
    pub is_stale: bool,
}

/// Answers one query, into `out`.
#[must_use]
pub fn respond(
    context: &QueryContext<'_>,
    incoming: &IncomingQuery<'_>,
    worker: &mut DnsWorker,
    out: &mut Vec<u8>,
) -> QueryDisposition {
    let is_primary = !context.config.primary.is_empty();
    let question = match question::parse_query(incoming, is_primary) {
        Ok(question) if is_primary && question.is_for_primary() => {
            return QueryDisposition::ForPrimary;
        }
        // An agent that is no server has no keys, and passes it on.
        Err(_) if !context.view.is_complete() && primary::is_signed_update(incoming) => {
            return QueryDisposition::ForPrimary;
        }
        Ok(question) => question,
        Err(QueryParseError::Ignored) => return QueryDisposition::Ignore,
        Err(QueryParseError::Bad(query)) => {
            let (header, section, edns) =
                (query.header, query.question.as_ref(), query.edns.as_ref());
            let envelope = ResponseEnvelope { header, question: section, edns, incoming, context };
            return QueryDisposition::Reply(write_uncached(
                &envelope,
                &Answer::empty(query.rcode),
                worker,
                out,
            ));
        }
    };
    let (section, edns) = (Some(&question.section), question.edns.as_ref());
    let envelope =
        ResponseEnvelope { header: question.header, question: section, edns, incoming, context };
    if let Some(answer) = answer_without_catalog(&question, context, incoming) {
        return QueryDisposition::Reply(write_uncached(&envelope, &answer, worker, out));
    }
    respond_with_lookup(&envelope, &question, worker, out)
}

/// Answers that need no name to be looked up.
fn answer_without_catalog(
    question: &Question<'_>,
    context: &QueryContext<'_>,
    incoming: &IncomingQuery<'_>,
) -> Option<Answer> {
    if !context.config.access.allows(incoming.source.ip()) && !context.upstream.is_client_admitted()
    {
        let ede = Some(ExtendedErrorKind::Prohibited);
        return Some(Answer { ede, ..Answer::empty(ResponseCode::Refused) });
    }
    if question.section.class == CLASS_CHAOS {
        return Some(identity::chaos_answer(&question.section, context.config));
    }
    None
}

/// The five stations, or the Sheet that they led to before.
fn respond_with_lookup(
    envelope: &ResponseEnvelope<'_>,
    question: &Question<'_>,
    worker: &mut DnsWorker,
    out: &mut Vec<u8>,
) -> QueryDisposition {
    let (section, context) = (&question.section, envelope.context);
    let DnsWorker { rng, cache, scratch } = worker;
    if let Some(encoded) = cache.as_mut().and_then(|cache| cache.get(section, context)) {
        let is_truncated = message::write_message(envelope, encoded, scratch, rng, out);
        let stats = envelope.stats(encoded, is_truncated);
        return QueryDisposition::Reply(AnswerStats { is_cached: true, ..stats });
    }
    let target = target::classify_name(section, context);
    let outcome = resolve::resolve(section, &target, DnsClient::from_question(question), context);
    let denial = denial_key(&target, &outcome, section, context);
    if let (Some(cache), Some((key, reason))) = (cache.as_mut(), denial)
        && let Some(encoded) = cache.get_denial(key, reason, context.view)
    {
        let is_truncated = message::write_message(envelope, encoded, scratch, rng, out);
        return QueryDisposition::Reply(envelope.stats(encoded, is_truncated));
    }
    let answer_context = AnswerContext { question: section, target: &target, context };
    let (answer, dependency) =
        chain::resolve_chain_from(&answer_context, &outcome, question, rng, &mut NoObserver);
    if !answer.pending.is_empty() {
        return QueryDisposition::Fetch(answer.pending);
    }
    let is_compressed = context.config.is_compression_enabled();
    let Ok(encoded) = encoded_answer::encode_answer(&answer, Some(section), is_compressed) else {
        return QueryDisposition::Reply(write_servfail(envelope, out));
    };
    let is_truncated = message::write_message(envelope, &encoded, scratch, rng, out);
    let stats = envelope.stats(&encoded, is_truncated);
    match (cache, dependency, denial) {
        (Some(cache), Some(dependency), _) => cache.insert(section, encoded, dependency, context),
        (Some(cache), None, Some((key, _))) => cache.insert_denial(key, encoded),
        (Some(_), None, None) | (None, _, _) => {}
    }
    QueryDisposition::Reply(stats)
}

/// Returns the cache key and the reason of an NXDOMAIN answer that other names of the domain can share.
fn denial_key(
    target: &Target<'_>,
    outcome: &LookupOutcome<'_>,
    section: &QuestionSection<'_>,
    context: &QueryContext<'_>,
) -> Option<(DenialKey, NxDomainReason)> {
    match (target.zone, outcome) {
        (MatchedZone::Domain(domain), LookupOutcome::NxDomain(reason))
            if std::ptr::eq(domain, context.config.main_domain())
                && context.config.is_compression_enabled() =>
        {
            // The names in the SOA's data would be compressed to pointers that are only valid for this query name.
            let below_domain = section.name.label_count().checked_sub(domain.label_count + 1)?;
            if matches!(section.name.labels().nth(below_domain)?, b"ns" | b"hostmaster") {
                return None;
            }
            let domain_at = section.name.suffix_offset(domain.label_count);
            let soa_owner_at = section.name.suffix_offset(target.soa_labels);
            Some((DenialKey { domain_at, soa_owner_at }, *reason))
        }
        _ => None,
    }
}

/// Writes an answer that is not kept.
fn write_uncached(
    envelope: &ResponseEnvelope<'_>,
    answer: &Answer,
    worker: &mut DnsWorker,
    out: &mut Vec<u8>,
) -> AnswerStats {
    let is_compressed = envelope.context.config.is_compression_enabled();
    let Ok(encoded) = encoded_answer::encode_answer(answer, envelope.question, is_compressed)
    else {
        return write_servfail(envelope, out);
    };
    let is_truncated =
        message::write_message(envelope, &encoded, &mut worker.scratch, &mut worker.rng, out);
    envelope.stats(&encoded, is_truncated)
}

/// What is left where an answer cannot be written.
fn write_servfail(envelope: &ResponseEnvelope<'_>, out: &mut Vec<u8>) -> AnswerStats {
    message::write_servfail_header(envelope.header, out);
    AnswerStats {
        qtype: envelope.question.map(|section| section.qtype),
        rcode: ResponseCode::ServFail,
        is_truncated: false,
        is_cached: false,
        is_stale: false,
    }
}

#[cfg(test)]
mod tests;
