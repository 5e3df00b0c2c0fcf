//! Resolves names for which this agent has no local catalog data, by querying a lictor server or
//! another datacenter.
//!
//! A client agent caches only the services and nodes that it has been queried for. It never returns
//! NXDOMAIN just because a name is missing from its cache.

use hickory_proto::op::ResponseCode;
use lictor_base::model::config::dns::STALE_AGE_MIN;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::service::CONSUL_SERVICE;
use lictor_state::catalog::ExcerptKey;

use crate::responder::QueryContext;
use crate::responder::reason::{ExtendedErrorKind, NxDomainReason};
use crate::responder::resolve::{self, DnsClient, LookupOutcome};
use crate::responder::target::{InvalidNameReason, NameKind, ServiceLookup, Target};
use crate::responder::upstream::{ExcerptMiss, PendingLookup, UpstreamResult};
use crate::responder::wire::question::QuestionSection;

/// Resolves a catalog name from a client agent's cache, or through a server.
pub(super) fn resolve_on_client_agent<'k>(
    question: &QuestionSection<'_>,
    target: &Target<'k>,
    client: DnsClient,
    context: &QueryContext<'k>,
) -> LookupOutcome<'k> {
    if let Some(outcome) = remote_outcome_on_cache_miss(question, target, client, context) {
        return outcome;
    }
    match (resolve::resolve_in_catalog(question, target, client, context), &target.kind) {
        // An instance that this agent does not know may be healthy, or have the tag.
        (
            LookupOutcome::NxDomain(_),
            NameKind::Service(ServiceLookup { name, .. })
            | NameKind::Instance { service: name, .. },
        ) if context.view.is_service_incomplete(name) => {
            LookupOutcome::NotReady(ExtendedErrorKind::IncompleteService)
        }
        (outcome, _) => outcome,
    }
}

/// Resolves a name that the client agent has not cached. Returns `None` if the local view is
/// sufficient to answer.
fn remote_outcome_on_cache_miss<'k>(
    question: &QuestionSection<'_>,
    target: &Target<'k>,
    client: DnsClient,
    context: &QueryContext<'k>,
) -> Option<LookupOutcome<'k>> {
    let view = context.view;
    let is_covered = match &target.kind {
        NameKind::Apex | NameKind::NameServer => view.can_answer_for_service(CONSUL_SERVICE),
        NameKind::Service(ServiceLookup { name, .. })
        | NameKind::Instance { service: name, .. } => view.can_answer_for_service(name),
        NameKind::Node { name } => view.can_answer_for_node(name),
        NameKind::Query { .. } | NameKind::ServiceTypes => {
            return Some(server_result_or_pending(question, client, context));
        }
        NameKind::Network(_)
        | NameKind::Supernet
        | NameKind::Empty
        | NameKind::BrowseDomain
        | NameKind::Resolver
        | NameKind::Addresses(_)
        | NameKind::Reverse(_)
        | NameKind::InDatacenter { .. }
        | NameKind::Absent(_)
        | NameKind::Elsewhere => true,
    };
    if is_covered {
        return None;
    }
    // If the name is not a valid service or node name, it cannot be registered. Return `None`
    // without asking a server, so that the local lookup answers NXDOMAIN.
    let key = catalog_cache_key(target)?;
    match context.upstream.catalog_cache_fill_failure(&key) {
        None => Some(LookupOutcome::Pending(PendingLookup::Excerpt(key))),
        Some(ExcerptMiss::NotFound) => None,
        Some(ExcerptMiss::TooLarge) => Some(server_result_or_pending(question, client, context)),
        Some(ExcerptMiss::Failed) => Some(LookupOutcome::NotReady(ExtendedErrorKind::NoServer)),
    }
}

/// Returns the key of the service or node that a client agent must cache to answer for `target`, or
/// `None` if the name is invalid.
fn catalog_cache_key(target: &Target<'_>) -> Option<ExcerptKey> {
    match &target.kind {
        NameKind::Node { name } => NodeName::new(name).ok().map(ExcerptKey::Node),
        NameKind::Service(ServiceLookup { name, .. })
        | NameKind::Instance { service: name, .. } => {
            ServiceName::new(name).ok().map(ExcerptKey::Service)
        }
        _ => ServiceName::new(CONSUL_SERVICE).ok().map(ExcerptKey::Service),
    }
}

/// Resolves a reverse (PTR) name on a client agent. Queries a lictor server first, and then the
/// recursors if the server returns no records, since most addresses are not in the catalog.
pub(super) fn resolve_reverse_via_server<'k>(
    question: &QuestionSection<'_>,
    client: DnsClient,
    context: &QueryContext<'k>,
) -> LookupOutcome<'k> {
    let from_server = server_result_or_pending(question, client, context);
    let (is_found, is_failed) = match &from_server {
        LookupOutcome::FromServer(UpstreamResult::Answered(answer)) => {
            (!answer.answers.is_empty(), answer.stale_for.is_some())
        }
        LookupOutcome::FromServer(UpstreamResult::Failed(_)) => (false, true),
        _ => (true, false),
    };
    if is_found || !context.config.can_forward(&question.name) || !client.recursion_desired {
        return from_server;
    }
    match resolve::resolve_via_recursors(question, client, context) {
        // The lictor servers were unreachable, so the address may be in the catalog after all.
        // Return their failure or stale answer instead of the recursor's negative answer.
        LookupOutcome::FromRecursor(UpstreamResult::Answered(answer))
            if is_failed && answer.answers.is_empty() =>
        {
            from_server
        }
        outcome => outcome,
    }
}

/// Resolves a name in a dynamic zone by querying a lictor server. If no server answers, tries the
/// recursors, which may reach a secondary name server of the zone. Only NOERROR is accepted from
/// them, since they may not know the zone at all.
pub(super) fn resolve_dynamic_zone_via_server<'k>(
    question: &QuestionSection<'_>,
    client: DnsClient,
    context: &QueryContext<'k>,
) -> LookupOutcome<'k> {
    let from_server = server_result_or_pending(question, client, context);
    if !matches!(from_server, LookupOutcome::FromServer(UpstreamResult::Failed(_))) {
        return from_server;
    }
    let from_recursor = resolve::resolve_via_recursors(question, client, context);
    match &from_recursor {
        LookupOutcome::FromRecursor(UpstreamResult::Answered(answer))
            if answer.rcode == ResponseCode::NoError =>
        {
            from_recursor
        }
        LookupOutcome::Pending(_) => from_recursor,
        _ => from_server,
    }
}

/// Returns whether the name belongs to another datacenter that can be queried.
pub(super) fn is_in_remote_datacenter(target: &Target<'_>, context: &QueryContext<'_>) -> bool {
    match &target.kind {
        NameKind::InDatacenter { name, otherwise: fallback } => {
            is_datacenter_reachable(name, *fallback, context)
        }
        _ => false,
    }
}

fn is_datacenter_reachable(
    datacenter: &str,
    fallback: InvalidNameReason,
    context: &QueryContext<'_>,
) -> bool {
    // A name such as `host.consul` could refer to a datacenter `host`, but usually a resolver has
    // just appended its search domain. While a client agent is cut off from the servers, treat such
    // a datacenter as unknown, so that the resolver gets NXDOMAIN without waiting for a timeout.
    let is_cut_off = !context.view.has_entire_catalog() && STALE_AGE_MIN <= context.age;
    context.upstream.can_reach_datacenter(datacenter)
        && !(fallback == InvalidNameReason::Form && is_cut_off)
}

/// Resolves a name through the datacenter that it belongs to. Returns NXDOMAIN if that datacenter
/// is unknown.
pub(super) fn resolve_in_datacenter<'k>(
    question: &QuestionSection<'_>,
    (datacenter, fallback): (&str, InvalidNameReason),
    client: DnsClient,
    context: &QueryContext<'k>,
) -> LookupOutcome<'k> {
    if !is_datacenter_reachable(datacenter, fallback, context) {
        return LookupOutcome::NxDomain(NxDomainReason::InvalidName(fallback));
    }
    let upstream_query = client.upstream_query(question);
    match context.upstream.server_result(&upstream_query) {
        Some(result) => LookupOutcome::FromServer(result),
        None => {
            LookupOutcome::Pending(PendingLookup::Datacenter(datacenter.to_owned(), upstream_query))
        }
    }
}

pub(super) fn server_result_or_pending<'k>(
    question: &QuestionSection<'_>,
    client: DnsClient,
    context: &QueryContext<'k>,
) -> LookupOutcome<'k> {
    let upstream_query = client.upstream_query(question);
    match context.upstream.server_result(&upstream_query) {
        Some(result) => LookupOutcome::FromServer(result),
        None => LookupOutcome::Pending(PendingLookup::Server(upstream_query)),
    }
}
