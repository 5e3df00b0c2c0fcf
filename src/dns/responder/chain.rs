//! Question → Answer, along aliases: what a name is an alias of is looked up like a question of its own, in the
//! catalog, in zones, and outside.
//!
//! The answer section tells the aliases in their order and what the last one leads to; the code is that of the
//! last name (RFC 6604 §2.1), and AA says who owns the first (RFC 1034 §4.1.1).

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{RData, RecordType};
use lictor_base::model::limits::{DNS_CNAME_CHAIN_MAX, DNS_GLUE_HOSTS_MAX};
use lictor_base::model::number::Ttl;

use crate::responder::answer::{self, Answer, AnswerContext, AnswerOrder};
use crate::responder::cache::CacheDependency;
use crate::responder::qname::QName;
use crate::responder::question::{CLASS_IN, Question, QuestionSection};
use crate::responder::record::{AdditionalSet, AnswerRecord, Glue, OwnerName, RecordData};
use crate::responder::resolve::{self, DnsClient, LookupOutcome};
use crate::responder::target::{self, MatchedZone};
use crate::responder::wire_name::WireName;
use crate::responder::{QueryContext, glue};
use crate::zone;

/// Looks a question up, and what it leads to; with what the Answer rests on, if it may be kept. The witness sees
/// each name on the way.
pub(super) fn resolve_chain(
    question: &Question<'_>,
    context: &QueryContext<'_>,
    rng: &mut fastrand::Rng,
    observer: &mut impl LookupObserver,
) -> (Answer, Option<CacheDependency>) {
    let section = &question.section;
    let target = target::classify_name(section, context);
    let outcome = resolve::resolve(section, &target, DnsClient::from_question(question), context);
    resolve_chain_from(
        &AnswerContext { question: section, target: &target, context },
        &outcome,
        question,
        rng,
        observer,
    )
}

/// The same, where the name of the question was looked up already.
pub(super) fn resolve_chain_from(
    answer_context: &AnswerContext<'_>,
    outcome: &LookupOutcome<'_>,
    question: &Question<'_>,
    rng: &mut fastrand::Rng,
    observer: &mut impl LookupObserver,
) -> (Answer, Option<CacheDependency>) {
    let (client, context) = (DnsClient::from_question(question), answer_context.context);
    let (mut answer, mut dependency) = answer_name(answer_context, outcome, rng, observer);
    if answer.cname_target.is_some() {
        if should_hide_cname(answer_context, client) {
            return (answer_context.negative_answer(ResponseCode::NoError, Ttl(0)), None);
        }
        dependency = None;
        follow_cnames(&mut answer, &question.section, client, context, rng, observer);
    }
    for host in hosts_without_glue(&answer, &question.section) {
        dependency = None;
        // Only an instance's host is worth a question to others.
        let is_srv = question.section.qtype == RecordType::SRV;
        let client = DnsClient { recursion_desired: client.recursion_desired && is_srv, ..client };
        let lookups = resolve_host(&mut answer, &host, client, context, rng);
        if is_srv {
            glue::add_target_addresses(&mut answer, &host, &lookups);
        } else {
            add_host_glue(&mut answer, &host, lookups);
        }
    }
    (answer, dependency)
}

/// An iterative resolver (RD clear) that minimizes query names asks for the A records of `_SERVICE._tcp` first
/// (RFC 9156 §2.1). If that name had a CNAME, unbound would look for the SRV records at its target.
fn should_hide_cname(answer_context: &AnswerContext<'_>, client: DnsClient) -> bool {
    !client.recursion_desired
        && matches!(answer_context.target.zone, MatchedZone::Domain(_))
        && target::is_srv_name(&answer_context.question.name)
}

/// Who looks on while names are looked up.
pub(super) trait LookupObserver {
    /// A name was looked up.
    fn on_lookup(&mut self, answer_context: &AnswerContext<'_>, outcome: &LookupOutcome<'_>);
}

/// Nobody looks on.
pub(super) struct NoObserver;

impl LookupObserver for NoObserver {
    fn on_lookup(&mut self, _: &AnswerContext<'_>, _: &LookupOutcome<'_>) {}
}

/// Looks one name up.
fn resolve_name(
    section: &QuestionSection<'_>,
    client: DnsClient,
    context: &QueryContext<'_>,
    rng: &mut fastrand::Rng,
    observer: &mut impl LookupObserver,
) -> (Answer, Option<CacheDependency>) {
    let target = target::classify_name(section, context);
    let outcome = resolve::resolve(section, &target, client, context);
    answer_name(
        &AnswerContext { question: section, target: &target, context },
        &outcome,
        rng,
        observer,
    )
}

/// The Answer about one name.
fn answer_name(
    answer_context: &AnswerContext<'_>,
    outcome: &LookupOutcome<'_>,
    rng: &mut fastrand::Rng,
    observer: &mut impl LookupObserver,
) -> (Answer, Option<CacheDependency>) {
    observer.on_lookup(answer_context, outcome);
    let mut answer = answer::build_answer(answer_context, outcome, rng);
    if matches!(
        (outcome, answer_context.target.zone),
        (LookupOutcome::FromServer(_), MatchedZone::Domain(_))
    ) {
        glue::relink(&mut answer);
    }
    let dependency = CacheDependency::for_answer(
        outcome,
        &answer,
        answer_context.question.qtype,
        answer_context.context,
    );
    (answer, dependency)
}

/// Follows an alias to its end.
fn follow_cnames(
    answer: &mut Answer,
    section: &QuestionSection<'_>,
    client: DnsClient,
    context: &QueryContext<'_>,
    rng: &mut fastrand::Rng,
    observer: &mut impl LookupObserver,
) {
    let mut names = vec![WireName::from(&section.name.to_name())];
    pick_cname(answer, rng);
    while let Some(name) = answer.cname_target.take() {
        let name = WireName::from(&name);
        // Where it leads back, or too far, what was found is all there is to say.
        if DNS_CNAME_CHAIN_MAX <= names.len() || names.contains(&name) {
            return;
        }
        let Some(qname) = QName::parse(name.bytes()) else { return };
        let section = QuestionSection { name: qname, qtype: section.qtype, class: CLASS_IN };
        let (next, _) = resolve_name(&section, client, context, rng, observer);
        // Where nobody is there to ask, the alias is told alone: the client may know more.
        if next.rcode != ResponseCode::Refused {
            append_cname_target(answer, next, &name, rng);
        }
        names.push(name);
    }
}

/// A name has one alias (RFC 2181 §10.1): of several, chance decides which is told and followed.
fn pick_cname(answer: &mut Answer, rng: &mut fastrand::Rng) {
    if answer.order == AnswerOrder::Fixed {
        return;
    }
    answer.fix_order(rng);
    if let Some(name) = answer.answers.first().and_then(|record| record.record.data.cname_target())
    {
        answer.cname_target = Some(name.clone());
    }
}

/// Puts what an alias leads to behind the alias.
fn append_cname_target(
    answer: &mut Answer,
    mut next: Answer,
    name: &WireName,
    rng: &mut fastrand::Rng,
) {
    next.fix_order(rng);
    let offset = answer.additional_sets.len();
    for set in &mut next.additional_sets {
        qualify_owner(&mut set.owner, name);
    }
    let rebase = |mut record: AnswerRecord| {
        qualify_owner(&mut record.record.owner, name);
        let shift = |glue: Glue| Glue { set_index: glue.set_index + offset, ..glue };
        AnswerRecord {
            address_glue: record.address_glue.map(shift),
            txt_glue: record.txt_glue.map(shift),
            ..record
        }
    };
    answer.rcode = next.rcode;
    answer.order = AnswerOrder::Fixed;
    answer.answers.extend(next.answers.into_iter().map(rebase));
    answer.answers_max = usize::MAX;
    answer.is_sampled |= next.is_sampled;
    answer.is_client_specific |= next.is_client_specific;
    answer.requires_all_sections |= next.requires_all_sections;
    answer.authorities.extend(next.authorities.into_iter().map(rebase));
    answer.additional_sets.extend(next.additional_sets);
    answer.additionals.extend(next.additionals.into_iter().map(|set| set + offset));
    answer.pending.extend(next.pending);
    answer.cname_target = next.cname_target;
    answer.ede = next.ede.or(answer.ede);
}

/// An owner that is stated by the name that was looked up, in a message whose question is another.
fn qualify_owner(owner: &mut OwnerName, name: &WireName) {
    match owner {
        OwnerName::Question => *owner = OwnerName::Named(name.clone()),
        OwnerName::Suffix(labels) => *owner = OwnerName::Named(name.suffix(*labels)),
        OwnerName::Named(_) => {}
    }
}

/// Hosts that our own answers point at and nothing is said of yet.
fn hosts_without_glue(answer: &Answer, section: &QuestionSection<'_>) -> Vec<WireName> {
    let mut hosts: Vec<WireName> = Vec::new();
    if !answer.is_authoritative {
        return hosts;
    }
    for record in answer.answers.iter().filter(|record| record.address_glue.is_none()) {
        let Some((host, is_svcb)) = target_host(&record.record.data) else { continue };
        let host = match (host.is_root(), &record.record.owner) {
            (false, _) => host,
            // RFC 9460 §2.5.2: the owner itself.
            (true, OwnerName::Question) if is_svcb => WireName::from(&section.name.to_name()),
            (true, OwnerName::Named(owner)) if is_svcb => owner.clone(),
            (true, _) => continue,
        };
        if !hosts.contains(&host)
            && hosts.len() < DNS_GLUE_HOSTS_MAX
            && !has_addresses(answer, &host)
        {
            hosts.push(host);
        }
    }
    hosts
}

/// Whether the answer of somebody else brought the addresses of a host along.
fn has_addresses(answer: &Answer, host: &WireName) -> bool {
    let is_address = |data: &RecordData| match data {
        RecordData::Address(_) => true,
        RecordData::Srv { .. } => false,
        RecordData::Other(data) => matches!(&**data, RData::A(_) | RData::AAAA(_)),
    };
    let is_for_host =
        |set: &&AdditionalSet| matches!(&set.owner, OwnerName::Named(name) if name == host);
    let mut sets = answer.additional_sets.iter().filter(is_for_host);
    sets.any(|set| set.records.iter().any(|(_, data)| is_address(data)))
}

/// The host that a record points at, and whether the record is a service binding.
fn target_host(data: &RecordData) -> Option<(WireName, bool)> {
    let data = match data {
        RecordData::Address(_) => return None,
        RecordData::Srv { target, .. } => return Some((target.clone(), false)),
        RecordData::Other(data) => &**data,
    };
    let (host, is_svcb) = match data {
        RData::SRV(srv) => (&srv.target, false),
        RData::MX(mx) => (&mx.exchange, false),
        RData::NS(ns) => (&ns.0, false),
        RData::HTTPS(https) => (&https.0.target_name, true),
        RData::SVCB(svcb) => (&svcb.target_name, true),
        _ => return None,
    };
    Some((host.into(), is_svcb))
}

/// Returns the answer sections for the A and AAAA records of a host, and adds pending lookups to `answer`.
fn resolve_host(
    answer: &mut Answer,
    host: &WireName,
    client: DnsClient,
    context: &QueryContext<'_>,
    rng: &mut fastrand::Rng,
) -> Vec<Vec<AnswerRecord>> {
    let mut lookups = Vec::new();
    let Some(name) = QName::parse(host.bytes()) else { return lookups };
    let is_server = answer.answers.iter().any(|record| is_ns_for_host(&record.record.data, host));
    for qtype in [RecordType::A, RecordType::AAAA] {
        let section = QuestionSection { name, qtype, class: CLASS_IN };
        let (mut found, _) = resolve_name(&section, client, context, rng, &mut NoObserver);
        follow_cnames(&mut found, &section, client, context, rng, &mut NoObserver);
        answer.pending.append(&mut found.pending);
        if found.rcode != ResponseCode::NoError {
            continue;
        }
        if found.answers.is_empty() && is_server {
            found.answers = delegation_glue(&section, context);
        }
        found.answers.truncate(found.answers_max);
        lookups.push(found.answers);
    }
    lookups
}

/// Adds the addresses of a host, and the aliases that lead to them.
fn add_host_glue(answer: &mut Answer, host: &WireName, lookups: Vec<Vec<AnswerRecord>>) {
    for records in lookups {
        for mut record in records.into_iter().take(DNS_GLUE_HOSTS_MAX) {
            qualify_owner(&mut record.record.owner, host);
            let set = AdditionalSet::from(record.record);
            // Both families, and several hosts, may go along the same aliases; what is kept of each may have been
            // fetched at another moment, and its TTL says so.
            let data =
                |set: &AdditionalSet| set.records.iter().map(|(_, data)| data.clone()).collect();
            let (owner, new_data): (_, Vec<RecordData>) = (&set.owner, data(&set));
            let is_duplicate =
                |context: &AdditionalSet| context.owner == *owner && new_data == data(context);
            if !answer.additional_sets.iter().any(is_duplicate) {
                answer.additionals.push(answer.additional_sets.len());
                answer.additional_sets.push(set);
            }
        }
    }
}

/// Whether a record says that a host is a name server.
fn is_ns_for_host(data: &RecordData, host: &WireName) -> bool {
    let RecordData::Other(data) = data else { return false };
    matches!(&**data, RData::NS(server) if WireName::from(&server.0) == *host)
}

/// The addresses of a name server that a zone has below one of its cuts. They are no answer, since another zone knows
/// them, but without them nobody would find that zone (RFC 9471 §2).
fn delegation_glue(section: &QuestionSection<'_>, context: &QueryContext<'_>) -> Vec<AnswerRecord> {
    let MatchedZone::Static(zone) = target::classify_name(section, context).zone else {
        return Vec::new();
    };
    let name = section.name.to_name();
    let sets = zone.addresses(&name).filter(|set| set.record_type() == section.qtype);
    let record = |set: &zone::Rrset| {
        let records = set.data().iter();
        let ttl = set.ttl();
        records
            .map(|data| AnswerRecord::new(OwnerName::Question, ttl, data.clone()))
            .collect::<Vec<_>>()
    };
    sets.flat_map(record).collect()
}
