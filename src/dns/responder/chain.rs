//! Follows CNAME chains through the catalog, zones and upstream servers.
//!
//! Each CNAME target is resolved like a separate question. The answer section lists the CNAMEs in
//! order, followed by the records of the last name. The rcode refers to the last name (RFC 6604 §2.1),
//! and the AA flag to the first (RFC 1034 §4.1.1).

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{RData, RecordType};
use lictor_base::model::limits::{DNS_CNAME_CHAIN_MAX, DNS_GLUE_HOSTS_MAX};
use lictor_base::model::number::Ttl;

use crate::responder::QueryContext;
use crate::responder::answer::{self, Answer, AnswerContext, AnswerOrder, glue};
use crate::responder::cache::CacheDependency;
use crate::responder::reason::ExtendedErrorKind;
use crate::responder::record::{AdditionalSet, AnswerRecord, Glue, OwnerName, RecordData};
use crate::responder::resolve::{self, DnsClient, LookupOutcome};
use crate::responder::target::{self, MatchedZone};
use crate::responder::wire::name::WireName;
use crate::responder::wire::qname::QName;
use crate::responder::wire::question::{CLASS_IN, Question, QuestionSection};
use crate::zone;

/// Resolves a question and follows its CNAMEs, notifying `observer` of each name. Returns the
/// answer and, if it is cacheable, its cache dependency.
pub(super) fn resolve_following_cnames(
    question: &Question<'_>,
    context: &QueryContext<'_>,
    rng: &mut fastrand::Rng,
    observer: &mut impl LookupObserver,
) -> (Answer, Option<CacheDependency>) {
    let section = &question.section;
    let target = target::classify_name(section, context);
    let outcome =
        resolve::resolve_target(section, &target, DnsClient::from_question(question), context);
    build_answer_and_follow_cnames(
        &AnswerContext { question: section, target: &target, context },
        &outcome,
        question,
        rng,
        observer,
    )
}

/// Like `resolve_following_cnames`, but starts from `outcome`, the result of looking up the query
/// name.
pub(super) fn build_answer_and_follow_cnames(
    answer_context: &AnswerContext<'_>,
    outcome: &LookupOutcome<'_>,
    question: &Question<'_>,
    rng: &mut fastrand::Rng,
    observer: &mut impl LookupObserver,
) -> (Answer, Option<CacheDependency>) {
    let client = DnsClient::from_question(question);
    let context = answer_context.context;
    let (mut answer, mut dependency) =
        build_answer_for_name(answer_context, outcome, rng, observer);
    if !answer.hosts.is_empty() {
        dependency = None;
        resolve_hosts(&mut answer, question.section.qtype, client, context, rng);
    }
    if answer.cname_target.is_some() {
        if should_replace_cname_with_nodata(answer_context, client) {
            return (answer_context.negative_answer(ResponseCode::NoError, Ttl(0)), None);
        }
        dependency = None;
        follow_cnames(&mut answer, &question.section, client, context, rng, observer);
    }
    for host in hosts_without_glue(&answer, &question.section) {
        dependency = None;
        // When looking up target addresses for the additional section, use recursors only for SRV
        // queries. The targets of MX, NS and other records get addresses only if no recursion is
        // needed.
        let is_srv = question.section.qtype == RecordType::SRV;
        let client = DnsClient { recursion_desired: client.recursion_desired && is_srv, ..client };
        let lookups = lookup_host_addresses(&mut answer, &host, client, context, rng);
        if is_srv {
            glue::add_srv_target_glue(&mut answer, &host, &lookups);
        } else {
            add_host_glue(&mut answer, &host, lookups);
        }
    }
    (answer, dependency)
}

/// Returns whether to answer NODATA instead of a CNAME. This applies if RD is clear and the query
/// is for a catalog name of the form `_SERVICE._PROTOCOL`.
///
/// Before it asks for SRV records, a resolver that minimizes query names asks for the A records of
/// the same name (RFC 9156 §2.1). If that returned a CNAME, Unbound would ask the CNAME's target
/// for the SRV records, and not find them.
fn should_replace_cname_with_nodata(answer_context: &AnswerContext<'_>, client: DnsClient) -> bool {
    !client.recursion_desired
        && matches!(answer_context.target.zone, MatchedZone::Domain(_))
        && target::is_srv_name(&answer_context.question.name)
}

/// Receives a callback for each name that is looked up.
pub(super) trait LookupObserver {
    fn on_lookup(&mut self, answer_context: &AnswerContext<'_>, outcome: &LookupOutcome<'_>);
}

pub(super) struct NoObserver;

impl LookupObserver for NoObserver {
    fn on_lookup(&mut self, _: &AnswerContext<'_>, _: &LookupOutcome<'_>) {}
}

/// Resolves one name, without following CNAMEs.
fn resolve_name(
    section: &QuestionSection<'_>,
    client: DnsClient,
    context: &QueryContext<'_>,
    rng: &mut fastrand::Rng,
    observer: &mut impl LookupObserver,
) -> (Answer, Option<CacheDependency>) {
    let target = target::classify_name(section, context);
    let outcome = resolve::resolve_target(section, &target, client, context);
    build_answer_for_name(
        &AnswerContext { question: section, target: &target, context },
        &outcome,
        rng,
        observer,
    )
}

/// Returns whether `answer` is NXDOMAIN or NODATA from the catalog or from a dynamic zone.
fn is_denial_from_replicated_data(answer: &Answer, answer_context: &AnswerContext<'_>) -> bool {
    answer.is_authoritative
        && answer.answers.is_empty()
        && (answer.is_from_catalog || is_in_dynamic_zone(answer_context))
}

fn is_in_dynamic_zone(answer_context: &AnswerContext<'_>) -> bool {
    matches!(answer_context.target.zone, MatchedZone::Static(zone)
        if answer_context.config().primary.zones.contains(&zone::folded_name(zone.apex())))
}

/// Builds the answer for one looked-up name, and its cache dependency if it is cacheable.
fn build_answer_for_name(
    answer_context: &AnswerContext<'_>,
    outcome: &LookupOutcome<'_>,
    rng: &mut fastrand::Rng,
    observer: &mut impl LookupObserver,
) -> (Answer, Option<CacheDependency>) {
    observer.on_lookup(answer_context, outcome);
    let mut answer = answer::build_answer(answer_context, outcome, rng);
    if answer_context.context.config.is_duplicate_cluster()
        && is_denial_from_replicated_data(&answer, answer_context)
    {
        let ede = Some(ExtendedErrorKind::DuplicateCluster);
        return (Answer { ede, ..Answer::empty(ResponseCode::ServFail) }, None);
    }
    if matches!(
        (outcome, answer_context.target.zone),
        (LookupOutcome::FromServer(_), MatchedZone::Domain(_))
    ) {
        glue::attach_glue_to_srv_records(&mut answer);
    }
    let dependency = CacheDependency::for_answer(
        outcome,
        &answer,
        answer_context.question.qtype,
        answer_context.context,
    );
    // The catalog supplies a PTR record only while the zone has none, which an update can change.
    let dependency = dependency.filter(|_| !is_in_dynamic_zone(answer_context));
    (answer, dependency)
}

/// Follows the CNAME chain in `answer` to its end.
fn follow_cnames(
    answer: &mut Answer,
    section: &QuestionSection<'_>,
    client: DnsClient,
    context: &QueryContext<'_>,
    rng: &mut fastrand::Rng,
    observer: &mut impl LookupObserver,
) {
    let mut names = vec![WireName::from(&section.name.to_name())];
    keep_one_cname(answer, rng);
    while let Some(name) = answer.cname_target.take() {
        answer.has_followed_cname = true;
        let name = WireName::from(&name);
        // On a loop or an overlong chain, return the records found so far.
        if DNS_CNAME_CHAIN_MAX <= names.len() || names.contains(&name) {
            return;
        }
        let Some(qname) = QName::parse(name.bytes()) else { return };
        let section = QuestionSection { name: qname, qtype: section.qtype, class: CLASS_IN };
        let (mut next, _) = resolve_name(&section, client, context, rng, observer);
        if !next.hosts.is_empty() && !client.is_resolving_host {
            resolve_hosts(&mut next, section.qtype, client, context, rng);
        }
        // An answer that begins outside the catalog is not marked as a whole.
        if next.is_from_catalog && !answer.is_from_catalog && context.is_catalog_stale() {
            next.ede = Some(ExtendedErrorKind::stale(context.age, next.rcode));
        }
        // If this agent cannot resolve the target, return only the CNAME; the client may be able to
        // resolve it.
        if next.rcode != ResponseCode::Refused {
            append_cname_target(answer, next, &name, rng);
        }
        names.push(name);
    }
}

/// Resolves the host names of instances that stand beside instances with IP addresses. A name that
/// does not resolve is left out.
fn resolve_hosts(
    answer: &mut Answer,
    qtype: RecordType,
    client: DnsClient,
    context: &QueryContext<'_>,
    rng: &mut fastrand::Rng,
) {
    // A resolver that clears RD could not follow these names itself, because it never sees them.
    let client = DnsClient { recursion_desired: true, is_resolving_host: true, ..client };
    for host in &mut answer.hosts {
        let RData::CNAME(target) = &host.cname else { continue };
        let target = WireName::from(&target.0);
        let Some(name) = QName::parse(target.bytes()) else { continue };
        let section = QuestionSection { name, qtype, class: CLASS_IN };
        let (mut found, _) = resolve_name(&section, client, context, rng, &mut NoObserver);
        follow_cnames(&mut found, &section, client, context, rng, &mut NoObserver);
        answer.pending.append(&mut found.pending);
        let records = found.answers.iter().map(|it| &it.record);
        host.ttl = host.ttl.min(records.clone().map(|it| it.ttl).min().unwrap_or(Ttl(0)));
        host.addresses = records.filter_map(|it| it.data.ip()).collect();
    }
    answer.merge_host_addresses();
}

/// If several instances of a service are registered by host name, each yields a CNAME. Keeps only
/// one of them, since a name may have only one (RFC 2181 §10.1), and sets it as the target to
/// follow.
fn keep_one_cname(answer: &mut Answer, rng: &mut fastrand::Rng) {
    if answer.order == AnswerOrder::Fixed {
        return;
    }
    answer.shuffle_and_limit_records(rng);
    if let Some(name) = answer.answers.first().and_then(|record| record.record.data.cname_target())
    {
        answer.cname_target = Some(name.clone());
    }
}

/// Appends `next`, the answer for the CNAME target `name`, to `answer`.
fn append_cname_target(
    answer: &mut Answer,
    mut next: Answer,
    name: &WireName,
    rng: &mut fastrand::Rng,
) {
    next.shuffle_and_limit_records(rng);
    let offset = answer.additional_sets.len();
    for set in &mut next.additional_sets {
        make_owner_explicit(&mut set.owner, name);
    }
    let rebase = |mut record: AnswerRecord| {
        make_owner_explicit(&mut record.record.owner, name);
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
    answer.hosts.extend(next.hosts);
    answer.cname_target = next.cname_target;
    answer.ede = next.ede.or(answer.ede);
}

/// Converts an owner that is stored as a reference to the query name, or to a suffix of it, into a
/// literal name taken from `name`. This is needed when the records of a CNAME target or glue host
/// `name` are added to the response for another query name.
fn make_owner_explicit(owner: &mut OwnerName, name: &WireName) {
    match owner {
        OwnerName::Question => *owner = OwnerName::Named(name.clone()),
        OwnerName::Suffix(labels) => *owner = OwnerName::Named(name.suffix(*labels)),
        OwnerName::Named(_) => {}
    }
}

/// Returns the target hosts of an authoritative answer that have no address records yet.
fn hosts_without_glue(answer: &Answer, section: &QuestionSection<'_>) -> Vec<WireName> {
    let mut hosts: Vec<WireName> = Vec::new();
    if !answer.is_authoritative {
        return hosts;
    }
    for record in answer.answers.iter().filter(|record| record.address_glue.is_none()) {
        let Some((host, is_svcb)) = rdata_target_and_is_svcb(&record.record.data) else { continue };
        let host = match (host.is_root(), &record.record.owner) {
            (false, _) => host,
            // RFC 9460 §2.5.2: a target of "." means the owner name.
            (true, OwnerName::Question) if is_svcb => WireName::from(&section.name.to_name()),
            (true, OwnerName::Named(owner)) if is_svcb => owner.clone(),
            (true, _) => continue,
        };
        if !hosts.contains(&host)
            && hosts.len() < DNS_GLUE_HOSTS_MAX
            && !has_glue_for_host(answer, &host)
        {
            hosts.push(host);
        }
    }
    hosts
}

/// Returns whether the additional section, such as that of an upstream answer, already has
/// addresses for `host`.
fn has_glue_for_host(answer: &Answer, host: &WireName) -> bool {
    let is_for_host =
        |set: &&AdditionalSet| matches!(&set.owner, OwnerName::Named(name) if name == host);
    let mut sets = answer.additional_sets.iter().filter(is_for_host);
    sets.any(|set| set.records.iter().any(|(_, data)| data.ip().is_some()))
}

/// Returns the target host of a record, and whether the record is of type SVCB or HTTPS.
fn rdata_target_and_is_svcb(data: &RecordData) -> Option<(WireName, bool)> {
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

/// Looks up the A and AAAA records of `host`, and returns the answer records of each successful
/// lookup. Any upstream queries that are still needed are added to `answer.pending`.
fn lookup_host_addresses(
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

/// Adds the addresses of `host`, and any CNAMEs leading to them, to the additional section.
fn add_host_glue(answer: &mut Answer, host: &WireName, lookups: Vec<Vec<AnswerRecord>>) {
    for records in lookups {
        for mut record in records.into_iter().take(DNS_GLUE_HOSTS_MAX) {
            make_owner_explicit(&mut record.record.owner, host);
            let set = AdditionalSet::from(record.record);
            // Skip records that are already in the additional section: the A and AAAA lookups, or
            // different hosts, may pass through the same CNAME. Ignore the TTL when comparing,
            // since the lookups may have been cached at different times.
            let data =
                |set: &AdditionalSet| set.records.iter().map(|(_, data)| data.clone()).collect();
            let owner = &set.owner;
            let new_data: Vec<RecordData> = data(&set);
            let is_duplicate =
                |context: &AdditionalSet| context.owner == *owner && new_data == data(context);
            if !answer.additional_sets.iter().any(is_duplicate) {
                answer.additionals.push(answer.additional_sets.len());
                answer.additional_sets.push(set);
            }
        }
    }
}

fn is_ns_for_host(data: &RecordData, host: &WireName) -> bool {
    let RecordData::Other(data) = data else { return false };
    matches!(&**data, RData::NS(server) if WireName::from(&server.0) == *host)
}

/// Returns a zone's glue addresses for a name server below a zone cut. They are not authoritative,
/// but resolvers need them to reach the child zone (RFC 9471 §2).
fn delegation_glue(section: &QuestionSection<'_>, context: &QueryContext<'_>) -> Vec<AnswerRecord> {
    let MatchedZone::Static(zone) = target::classify_name(section, context).zone else {
        return Vec::new();
    };
    let name = section.name.to_name();
    let sets = zone.address_rrsets_at(&name).filter(|set| set.record_type() == section.qtype);
    let record = |set: &zone::Rrset| {
        let records = set.data().iter();
        let ttl = set.ttl();
        records
            .map(|data| AnswerRecord::new(OwnerName::Question, ttl, data.clone()))
            .collect::<Vec<_>>()
    };
    sets.flat_map(record).collect()
}
