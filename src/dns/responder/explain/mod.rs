//! Explains how a query is answered, by reporting the result of each stage of the responder.
//!
//! It runs the same stages and rules as [`respond`](crate::responder::respond), but sends no
//! upstream queries and caches nothing. If records are chosen at random, the explanation shows one
//! of the possible answers.

use std::collections::BTreeSet;

use hickory_proto::op::Message;
use hickory_proto::rr::{DNSClass, Name, RData, Record};

mod names;

mod instances;

mod prepared;

mod describe;

mod render;

pub use self::render::render_explanation;

use lictor_base::model::report::explanation::{
    AnswerReport, DnsExplanation, EdnsReport, ExtendedErrorReport, MessageReport, QuestionReport,
};
use lictor_state::acl::Authorizer;

use crate::responder::answer::{Answer, AnswerOrder};
use crate::responder::cache::CacheDependency;
use crate::responder::explain::names::NameTrace;
use crate::responder::record::{AdditionalSet, OwnerName, RecordData, ResourceRecord};
use crate::responder::upstream::{PendingLookup, UpstreamQuery};
use crate::responder::wire::encoded_answer::EncodedAnswer;
use crate::responder::wire::message::{MessageBudget, ResponseEnvelope, ScratchBuffers};
use crate::responder::wire::question::{CLASS_CHAOS, ClientEdns, QueryParseError, QuestionSection};
use crate::responder::wire::{encoded_answer, message, question};
use crate::responder::{DnsTransport, IncomingQuery, QueryContext, chain, text};
use crate::zone;

/// Explains the answer to a query, or returns `None` if the query would be ignored. Instances that
/// `viewer` may not read are omitted, except for their records in the answer.
#[must_use]
pub fn explain(
    context: &QueryContext<'_>,
    incoming: &IncomingQuery<'_>,
    rng: &mut fastrand::Rng,
    viewer: &Authorizer,
) -> Option<DnsExplanation> {
    let question = match question::parse_query(incoming, false) {
        Ok(question) => question,
        Err(QueryParseError::Ignored) => return None,
        Err(QueryParseError::Bad(query)) => {
            let header = query.header;
            let section = query.question.as_ref();
            let edns = query.edns.as_ref();
            let envelope = ResponseEnvelope { header, question: section, edns, incoming, context };
            let found = LookupTrace {
                answer: Answer::empty(query.rcode),
                dependency: None,
                names: NameTrace::new(viewer),
            };
            return Some(found.into_explanation(&envelope, rng));
        }
    };
    let section = Some(&question.section);
    let edns = question.edns.as_ref();
    let envelope =
        ResponseEnvelope { header: question.header, question: section, edns, incoming, context };
    let mut names = NameTrace::new(viewer);
    if let Some(answer) = super::answer_if_denied_or_chaos(&question, context, incoming) {
        return Some(
            LookupTrace { answer, dependency: None, names }.into_explanation(&envelope, rng),
        );
    }
    let (answer, dependency) = chain::resolve_following_cnames(&question, context, rng, &mut names);
    Some(LookupTrace { answer, dependency, names }.into_explanation(&envelope, rng))
}

/// The results of resolving a query, before the response is serialized.
struct LookupTrace {
    answer: Answer,
    /// `None` if the answer is not cacheable.
    dependency: Option<CacheDependency>,
    names: NameTrace,
}

impl LookupTrace {
    /// Serializes the response and builds the report of all stages.
    fn into_explanation(
        self,
        envelope: &ResponseEnvelope<'_>,
        rng: &mut fastrand::Rng,
    ) -> DnsExplanation {
        let Self { answer, dependency, names } = self;
        let question = question_report(envelope);
        if !answer.pending.is_empty() {
            let asks = answer.pending.iter().filter_map(|lookup| match lookup {
                PendingLookup::Recursor(upstream_query) => {
                    Some(format_upstream_query(upstream_query))
                }
                // List only the pending queries to recursors. Pending queries to lictor servers or
                // other datacenters already appear in the report for the name that needs them.
                PendingLookup::Excerpt(_)
                | PendingLookup::Server(_)
                | PendingLookup::Datacenter(..)
                | PendingLookup::Failover(..) => None,
            });
            let asks = asks.collect();
            let names = names.into_reports();
            return DnsExplanation { question, names, asks, answer: None, message: None };
        }
        let is_compressed = envelope.context.config.is_compression_enabled();
        let encoded = encoded_answer::encode_answer(&answer, envelope.question, is_compressed);
        let report = Some(answer_report(&answer, dependency.as_ref(), envelope));
        let Ok(encoded) = encoded else {
            let names = names.into_reports();
            let message = Some(servfail_report(envelope));
            return DnsExplanation { question, names, asks: Vec::new(), answer: report, message };
        };
        let mut out = Vec::new();
        let is_truncated = message::write_message(
            envelope,
            &encoded,
            &mut ScratchBuffers::default(),
            rng,
            &mut out,
        );
        let written = WrittenMessage {
            envelope,
            encoded: &encoded,
            answer: &answer,
            out: &out,
            is_truncated,
        };
        let (message, sent) = written.build_report();
        let limit = written.describe_answer_record_limit(message.answers);
        let names = names.into_reports_for_message(&sent, &limit, &answer.hosts);
        DnsExplanation { question, names, asks: Vec::new(), answer: report, message: Some(message) }
    }
}

/// Returns the name and the type that a query asks for, or `None` if it is malformed.
#[must_use]
pub fn describe_question(incoming: &IncomingQuery<'_>) -> Option<(String, String)> {
    let section = question::parse_query(incoming, false).ok()?.section;
    Some((zone::format_name(&section.name.to_name()), text::type_mnemonic(section.qtype)))
}

fn question_report(envelope: &ResponseEnvelope<'_>) -> QuestionReport {
    let header = envelope.header;
    let section = envelope.question;
    let flags = [(header.recursion_desired, "rd"), (header.checking_disabled, "cd")];
    let set = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, name)| name.to_owned());
    QuestionReport {
        name: section.map_or_default(|section| zone::format_name(&section.name.to_name())),
        kind: section.map_or_default(|section| text::type_mnemonic(section.qtype)),
        class: section.map_or_default(|section| DNSClass::from(section.class).to_string()),
        transport: envelope.incoming.transport,
        client: envelope.incoming.source.ip(),
        flags: set.collect(),
        edns: envelope.edns.map(edns_report),
    }
}

fn edns_report(edns: &ClientEdns<'_>) -> EdnsReport {
    let options = [
        (edns.options.cookie.is_some(), "cookie"),
        (edns.options.wants_server_id, "nsid"),
        (edns.options.wants_keepalive, "keepalive"),
        (edns.options.subnet.is_some(), "subnet"),
    ];
    let sent = options.into_iter().filter(|(is_sent, _)| *is_sent);
    let options = sent.map(|(_, name)| name.to_owned()).collect();
    EdnsReport { udp_size: edns.udp_size, dnssec_ok: edns.dnssec_ok, options }
}

fn format_upstream_query(upstream_query: &UpstreamQuery) -> String {
    format!(
        "{} {}",
        zone::format_name(&upstream_query.name),
        text::type_mnemonic(upstream_query.qtype)
    )
}

fn answer_report(
    answer: &Answer,
    dependency: Option<&CacheDependency>,
    envelope: &ResponseEnvelope<'_>,
) -> AnswerReport {
    let line = |record: &ResourceRecord| format_record(record, envelope.question);
    let edes = envelope.extended_errors(answer.ede, answer.is_from_catalog, answer.rcode);
    let set = |set: &AdditionalSet| -> Vec<String> {
        let record = |(ttl, data): &(_, RecordData)| {
            line(&ResourceRecord { owner: set.owner.clone(), ttl: *ttl, data: data.clone() })
        };
        set.records.iter().map(record).collect()
    };
    AnswerReport {
        rcode: text::rcode_mnemonic(answer.rcode.into()),
        is_authoritative: answer.is_authoritative,
        answers: answer.answers.iter().map(|entry| line(&entry.record)).collect(),
        is_shuffled: answer.order == AnswerOrder::Shuffled,
        answers_max: Some(answer.answers_max).filter(|max| *max != usize::MAX),
        authorities: answer.authorities.iter().map(|entry| line(&entry.record)).collect(),
        additionals: answer.additional_sets.iter().flat_map(set).collect(),
        errors: edes
            .map(|reason| ExtendedErrorReport { code: reason.code(), text: reason.to_string() })
            .collect(),
        cache: describe::describe_caching(answer, dependency),
    }
}

fn format_record(record: &ResourceRecord, section: Option<&QuestionSection<'_>>) -> String {
    let name = || section.map_or_else(Name::root, |section| section.name.to_name());
    let owner = match &record.owner {
        OwnerName::Question => name(),
        OwnerName::Suffix(labels) => name().trim_to(*labels),
        OwnerName::Named(name) => name.to_name(),
    };
    let mut formatted = Record::from_rdata(owner, record.ttl.0, record.data.to_rdata());
    if section.is_some_and(|section| section.class == CLASS_CHAOS) {
        formatted.dns_class = DNSClass::CH;
    }
    text::format_record(&formatted)
}

/// Describes the SERVFAIL response that is sent if a record cannot be encoded.
fn servfail_report(envelope: &ResponseEnvelope<'_>) -> MessageReport {
    let mut out = Vec::new();
    message::write_servfail_header(envelope.header, &mut out);
    MessageReport {
        bytes: out.len(),
        bytes_max: MessageBudget::new(envelope, None).bytes,
        records_max: None,
        is_truncated: false,
        answers: 0,
        authorities: 0,
        additionals: 0,
        left_out: vec!["everything but SERVFAIL: a record has more than 65535 bytes".to_owned()],
    }
}

/// A serialized response and the data that it was built from.
struct WrittenMessage<'a> {
    envelope: &'a ResponseEnvelope<'a>,
    encoded: &'a EncodedAnswer,
    answer: &'a Answer,
    out: &'a [u8],
    is_truncated: bool,
}

impl WrittenMessage<'_> {
    /// Returns the report for the response, and the RDATA of each answer record, formatted by
    /// `rdata_comparison_key`.
    fn build_report(&self) -> (MessageReport, BTreeSet<String>) {
        let parsed = zone::decode_message(self.out).unwrap_or_else(Message::query);
        let budget = self.size_limits();
        let message = MessageReport {
            bytes: self.out.len(),
            bytes_max: budget.bytes,
            records_max: Some(budget.records).filter(|max| *max != usize::MAX),
            is_truncated: self.is_truncated,
            answers: parsed.answers.len(),
            authorities: parsed.authorities.len(),
            additionals: parsed.additionals.len(),
            left_out: self.describe_omitted_records(&parsed),
        };
        let sent = parsed.answers.iter().map(|record| &record.data);
        let is_sent = |ip: &_| sent.clone().any(|data| data.ip_addr() == Some(*ip));
        let hosts = self.answer.hosts.iter().filter(|host| host.addresses.iter().any(is_sent));
        (
            message,
            hosts.map(|host| &host.cname).chain(sent.clone()).map(rdata_comparison_key).collect(),
        )
    }

    fn describe_omitted_records(&self, parsed: &Message) -> Vec<String> {
        let mut omissions = Vec::new();
        let least = if self.answer.is_sampled { "at least " } else { "" };
        let mut add = |section_name: &str, all: usize, written: usize, reason: &str| {
            let missing = all.saturating_sub(written);
            if 0 < missing {
                omissions.push(format!("{missing} of {least}{all} {section_name}: {reason}"));
            }
        };
        let bytes = self.size_limits().bytes;
        let answers = parsed.answers.len();
        let authorities = parsed.authorities.len();
        add(
            "answers",
            self.encoded.answer_count(),
            answers,
            &self.describe_answer_record_limit(answers),
        );
        let full = format!("the size limit is {bytes} bytes");
        add("authority records", self.encoded.authorities().len(), authorities, &full);
        let additionals = self.answer.additional_sets.iter().map(|set| set.records.len()).sum();
        let reason = format!("their answer record was left out, or {full}");
        add("additional records", additionals, parsed.additionals.len(), &reason);
        omissions
    }

    fn size_limits(&self) -> MessageBudget {
        MessageBudget::new(self.envelope, self.encoded.udp_limit_exempt_count)
    }

    /// Describes which limit, such as `udp_answer_limit` or the message size, ended the answer
    /// section after `written` records.
    fn describe_answer_record_limit(&self, written: usize) -> String {
        let budget = self.size_limits();
        if written == self.encoded.answers_max {
            let first = self.answer.answers.first();
            return if first.is_some_and(|entry| entry.record.data.cname_target().is_some()) {
                "a name can have only one CNAME".to_owned()
            } else if self.answer.weights.is_empty() {
                format!("`a_record_limit` is {written}")
            } else {
                format!("{written} of them are chosen by weight (`answers`)")
            };
        }
        if written != budget.records {
            format!("the size limit is {} bytes", budget.bytes)
        } else if self.envelope.incoming.transport == DnsTransport::Udp {
            let cnames = self.encoded.udp_limit_exempt_count.map_or(0, usize::from);
            format!("`udp_answer_limit` is {}", written - cnames)
        } else {
            format!("the limit is {written} records")
        }
    }
}

/// Formats RDATA as a lowercase comparison key, since names in a message may differ in case.
fn rdata_comparison_key(data: &RData) -> String {
    format!("{} {}", data.record_type(), text::format_rdata(data)).to_lowercase()
}

#[cfg(test)]
mod tests;
