//! Target × what is known → Outcome: what the catalog, a zone or somebody else knows, and whether anything of the
//! catalog is healthy enough to be told. `dns/instances` picks what.
//!
//! Outcomes borrow: nothing of the catalog or of a zone is copied.

mod reverse_zone;

mod service;

use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::rr::{RData, RecordType};
use ipnet::IpNet;
use lictor_base::model::name::{NameError, NodeName, ServiceName};
use lictor_base::model::node::Node;
use lictor_base::model::service::CONSUL_SERVICE;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::state::ServiceEntry;

pub(super) use self::service::is_eligible;
use self::service::{resolve_instance, resolve_service};
use crate::responder::QueryContext;
use crate::responder::addresses::DualStackAddress;
use crate::responder::prepared::{PreparedQueryMatch, resolve_prepared_query};
use crate::responder::qname::QName;
use crate::responder::question::{Question, QuestionSection};
use crate::responder::reason::{ExtendedErrorKind, NxDomainReason};
use crate::responder::target::{self, MatchedZone, NameKind, Target};
use crate::responder::upstream::{PendingLookup, UpstreamQuery, UpstreamResult};
use crate::responder::wire_name::WireName;
use crate::responder::{dns_sd, remote};
use crate::zone::{StaticZone, ZoneAnswer, ZoneOutcome};

/// What is known about a name.
#[derive(Clone, Debug)]
pub(super) enum LookupOutcome<'k> {
    /// Nothing that may be told: ask again.
    NotReady(ExtendedErrorKind),
    /// The name is not ours, and others are not asked.
    Refused(ExtendedErrorKind),
    /// The name does not exist (NXDOMAIN).
    NxDomain(NxDomainReason),
    /// The name exists and has no data of any type.
    NoData,
    /// The suffix, with the machines that serve it.
    Apex(Vec<&'k Arc<Node>>),
    /// A reverse name that others may take for a zone.
    Network,
    /// The machines that serve the suffix.
    NameServers(Vec<&'k Arc<Node>>),
    /// A service of which at least one instance may be told.
    Instances(&'k ServiceEntry),
    /// What a prepared query means.
    Prepared(Box<PreparedQueryMatch<'k>>),
    Node(&'k Arc<Node>),
    /// The addresses that the name spells.
    Addresses(DualStackAddress),
    /// The machine that has the address.
    NodeAt(&'k Arc<Node>),
    /// The service that has the address.
    ServiceAt(&'k ServiceName),
    /// The names that DNS-SD lists there.
    DnsSdNames(Vec<WireName>),
    /// What a zone says.
    InZone(&'k StaticZone, ZoneAnswer<'k>),
    /// What somebody else says.
    FromRecursor(UpstreamResult),
    /// What a server says that has the whole catalog.
    FromServer(UpstreamResult),
    /// Somebody else has to be asked first.
    Pending(PendingLookup),
}

/// What a client wants of others, should they have to be asked.
#[derive(Clone, Copy, Debug)]
pub(super) struct DnsClient {
    /// That they are asked (RD).
    pub(super) recursion_desired: bool,
    /// DNSSEC records too (DO).
    pub(super) dnssec_ok: bool,
    /// What does not validate all the same (CD).
    pub(super) checking_disabled: bool,
    /// Whom the answer is for.
    pub(super) address: IpAddr,
}

impl DnsClient {
    pub(super) fn from_question(question: &Question<'_>) -> Self {
        Self {
            recursion_desired: question.header.recursion_desired,
            dnssec_ok: question.edns.is_some_and(|edns| edns.dnssec_ok),
            checking_disabled: question.header.checking_disabled,
            address: question.client,
        }
    }

    /// The question as others are asked.
    pub(super) fn to_upstream_query(&self, question: &QuestionSection<'_>) -> UpstreamQuery {
        UpstreamQuery {
            name: question.name.to_name(),
            qtype: question.qtype,
            dnssec_ok: self.dnssec_ok,
            checking_disabled: self.checking_disabled,
        }
    }
}

impl LookupOutcome<'_> {
    /// Whether it rests on something that is registered under the name.
    pub(super) fn is_in_catalog(&self) -> bool {
        match self {
            Self::Instances(_)
            | Self::Prepared(_)
            | Self::Node(_)
            | Self::NodeAt(_)
            | Self::DnsSdNames(_)
            | Self::ServiceAt(_) => true,
            Self::NotReady(_)
            | Self::Refused(_)
            | Self::NxDomain(_)
            | Self::NoData
            | Self::Apex(_)
            | Self::Network
            | Self::NameServers(_)
            | Self::Addresses(_)
            | Self::InZone(..)
            | Self::FromRecursor(_)
            | Self::FromServer(_)
            | Self::Pending(_) => false,
        }
    }
}

/// Looks a Target up.
pub(super) fn resolve<'k>(
    question: &QuestionSection<'_>,
    target: &Target<'k>,
    client: DnsClient,
    context: &QueryContext<'k>,
) -> LookupOutcome<'k> {
    let outcome = resolve_by_zone(question, target, client, context);
    match outcome {
        // RFC 8020: NXDOMAIN would deny the zone below as well.
        LookupOutcome::NxDomain(_) if target::is_above_zone(&question.name, context) => {
            LookupOutcome::NoData
        }
        outcome => outcome,
    }
}

fn resolve_by_zone<'k>(
    question: &QuestionSection<'_>,
    target: &Target<'k>,
    client: DnsClient,
    context: &QueryContext<'k>,
) -> LookupOutcome<'k> {
    if context.upstream.remote_caller().is_some_and(|caller| caller.query.is_some()) {
        // Its name means something in the other datacenter only.
        return resolve_prepared_query(question, "", client, context);
    }
    match target.zone {
        MatchedZone::Static(zone) => {
            let mut found = resolve_in_zone(zone, question, context);
            if client.dnssec_ok {
                found.proof = zone.dnssec_proof(&found);
            }
            reverse_zone::fall_back_to_catalog(zone, found, question, client, context)
        }
        MatchedZone::Unloaded(_) if context.config.server_zones.is_empty() => {
            LookupOutcome::NotReady(ExtendedErrorKind::NotReady)
        }
        MatchedZone::Unloaded(_) => remote::resolve_in_dynamic_zone(question, client, context),
        MatchedZone::Outside if target.kind == NameKind::Resolver => LookupOutcome::NoData,
        MatchedZone::Outside => resolve_via_recursors(question, client, context),
        // Another datacenter knows its names, whatever is known here.
        MatchedZone::Domain(_) if remote::is_in_remote_datacenter(target, context) => {
            resolve_in_catalog(question, target, client, context)
        }
        // What is not known yet is never denied.
        MatchedZone::Domain(_) | MatchedZone::Reverse4 | MatchedZone::Reverse6
            if !context.view.is_ready() =>
        {
            LookupOutcome::NotReady(ExtendedErrorKind::NotReady)
        }
        MatchedZone::Domain(_) | MatchedZone::Reverse4 | MatchedZone::Reverse6
            if context.is_too_old() =>
        {
            LookupOutcome::NotReady(ExtendedErrorKind::TooOld(context.age))
        }
        MatchedZone::Domain(_) if !context.view.is_complete() => {
            remote::resolve_uncached(question, target, client, context)
                .unwrap_or_else(|| resolve_in_catalog(question, target, client, context))
        }
        MatchedZone::Domain(_) => resolve_in_catalog(question, target, client, context),
        MatchedZone::Reverse4 | MatchedZone::Reverse6 if !context.view.is_complete() => {
            remote::resolve_reverse(question, client, context)
        }
        MatchedZone::Reverse4 | MatchedZone::Reverse6 => {
            let outcome = resolve_in_catalog(question, target, client, context);
            // Most addresses are somebody else's.
            let can_recurse = context.config.is_recursive && client.recursion_desired;
            if can_recurse
                && !outcome.is_in_catalog()
                && !is_local_reverse_zone(question, target, context)
            {
                return resolve_via_recursors(question, client, context);
            }
            outcome
        }
    }
}

/// Whether others are not to say what zone this is, or whether it is signed: it is the one that our answers about
/// addresses in it name.
fn is_local_reverse_zone(
    question: &QuestionSection<'_>,
    target: &Target<'_>,
    context: &QueryContext<'_>,
) -> bool {
    let NameKind::Network(network) = target.kind else { return false };
    let is_about_zone = matches!(question.qtype, RecordType::SOA | RecordType::DS);
    is_about_zone && has_visible_address_in(context, network)
}

/// What a zone says, as far as its aliases lead through it alone: a domain of ours or another zone may stand below.
fn resolve_in_zone<'k>(
    zone: &'k StaticZone,
    question: &QuestionSection<'_>,
    context: &QueryContext<'k>,
) -> ZoneAnswer<'k> {
    let name = question.name.to_name();
    // RFC 8020: another zone makes its name be there, and RFC 4592 §2.2.1: no wildcard stands for what is there.
    if target::is_above_zone(&question.name, context) && !zone.has_name(&name) {
        return ZoneAnswer::new(name, ZoneOutcome::NoData);
    }
    let mut found = zone.lookup(&name, question.qtype);
    if !question.should_follow_cnames() {
        return found;
    }
    let exit = found.cname_chain.iter().enumerate().find_map(|(at, step)| {
        let RData::CNAME(name) = &*step.data else { return None };
        let wire = WireName::from(&name.0);
        let next = QuestionSection { name: QName::parse(wire.bytes())?, ..*question };
        let is_same_zone = match target::classify_name(&next, context).zone {
            MatchedZone::Static(other) => other.apex() == zone.apex(),
            // The zone itself says that it leads out.
            MatchedZone::Outside => true,
            MatchedZone::Unloaded(_)
            | MatchedZone::Domain(_)
            | MatchedZone::Reverse4
            | MatchedZone::Reverse6 => false,
        };
        (!is_same_zone).then(|| (at, name.0.clone()))
    });
    if let Some((at, name)) = exit {
        found.cname_chain.truncate(at + 1);
        (found.name, found.outcome) = (name, ZoneOutcome::OutOfZone);
    }
    found
}

fn resolve_in_catalog<'k>(
    question: &QuestionSection<'_>,
    target: &Target<'k>,
    client: DnsClient,
    context: &QueryContext<'k>,
) -> LookupOutcome<'k> {
    let (view, acl) = (context.view, context.acl);
    match &target.kind {
        NameKind::Elsewhere => LookupOutcome::Refused(ExtendedErrorKind::NotAuthoritative),
        NameKind::Apex => LookupOutcome::Apex(name_server_nodes(context)),
        NameKind::NameServer => LookupOutcome::NameServers(name_server_nodes(context)),
        NameKind::Network(_) | NameKind::Supernet => LookupOutcome::Network,
        NameKind::Empty | NameKind::Resolver => LookupOutcome::NoData,
        NameKind::Service { name, tag } => resolve_service(context, name, tag.as_deref()),
        NameKind::Instance { service, label } => resolve_instance(context, service, label),
        NameKind::ServiceTypes => {
            LookupOutcome::DnsSdNames(dns_sd::service_types(&question.name, context))
        }
        NameKind::BrowseDomain => {
            LookupOutcome::DnsSdNames(dns_sd::browse_domain(&question.name).into_iter().collect())
        }
        NameKind::Node { name } => {
            match view.node(name).filter(|entry| acl.can_read_node(&entry.node.name)) {
                Some(entry) => LookupOutcome::Node(&entry.node),
                None if is_hidden(acl, || NodeName::new(name), Authorizer::can_read_node) => {
                    LookupOutcome::NxDomain(NxDomainReason::Hidden)
                }
                None => LookupOutcome::NxDomain(NxDomainReason::UnknownNode),
            }
        }
        NameKind::Query { name } => resolve_prepared_query(question, name, client, context),
        NameKind::Addresses(ips) => LookupOutcome::Addresses(*ips),
        NameKind::Reverse(ip) => resolve_reverse(context, *ip),
        NameKind::InDatacenter { name, otherwise: fallback } => {
            remote::resolve_in_datacenter(question, (name, *fallback), client, context)
        }
        NameKind::Absent(reason) => LookupOutcome::NxDomain(NxDomainReason::InvalidName(*reason)),
    }
}

pub(super) fn resolve_via_recursors<'k>(
    question: &QuestionSection<'_>,
    client: DnsClient,
    context: &QueryContext<'k>,
) -> LookupOutcome<'k> {
    if !context.config.is_recursive {
        return LookupOutcome::Refused(ExtendedErrorKind::NotAuthoritative);
    }
    // RFC 6895 §3.1: other numbers of this range ask for something else than records.
    let is_meta = matches!(u16::from(question.qtype), 0 | 128..=255);
    if is_meta && question.qtype != RecordType::ANY {
        return LookupOutcome::Refused(ExtendedErrorKind::NotAuthoritative);
    }
    if !client.recursion_desired {
        return LookupOutcome::Refused(ExtendedErrorKind::RecursionNotDesired);
    }
    let upstream_query = client.to_upstream_query(question);
    match context.upstream.recursor_result(&upstream_query) {
        Some(result) => LookupOutcome::FromRecursor(result),
        None => LookupOutcome::Pending(PendingLookup::Recursor(upstream_query)),
    }
}

/// Whether a name may not be seen, be it there or not: who asks must not find out which.
pub(super) fn is_hidden<N>(
    acl: &Authorizer,
    name: impl Fn() -> Result<N, NameError>,
    can_read: impl Fn(&Authorizer, &N) -> bool,
) -> bool {
    !acl.allows_all() && name().is_ok_and(|name| !can_read(acl, &name))
}

/// The machine wins over services; of several, the first by name, so that the answer stays the same.
fn resolve_reverse<'k>(context: &QueryContext<'k>, ip: IpAddr) -> LookupOutcome<'k> {
    let (view, acl) = (context.view, context.acl);
    if let Some(entry) = view.nodes_by_ip(ip).find(|entry| acl.can_read_node(&entry.node.name)) {
        return LookupOutcome::NodeAt(&entry.node);
    }
    let is_visible = |(name, node): &(&ServiceName, &NodeName)| acl.can_read_instance(node, name);
    match view.services_by_ip(ip).find(is_visible) {
        Some((name, _)) => LookupOutcome::ServiceAt(name),
        None => LookupOutcome::NxDomain(NxDomainReason::UnknownAddress),
    }
}

/// Whether a machine or a service that may be seen has an address there.
fn has_visible_address_in(context: &QueryContext<'_>, network: IpNet) -> bool {
    let (view, acl) = (context.view, context.acl);
    view.nodes_in_network(network).any(|entry| acl.can_read_node(&entry.node.name))
        || view.services_in_network(network).any(|(name, node)| acl.can_read_instance(node, name))
}

/// The machines that run a healthy server; without one, the agent's own.
pub(super) fn name_server_nodes<'k>(context: &QueryContext<'k>) -> Vec<&'k Arc<Node>> {
    let QueryContext { view, config, acl, .. } = context;
    // A name server must have a plain name and an address of its own (RFC 2181 §10.3: no alias).
    let is_usable = |node: &Node| node.name.is_host_label() && node.address.ip().is_some();
    let mut nodes: Vec<&Arc<Node>> = Vec::new();
    let instances = view.service(CONSUL_SERVICE).into_iter().flat_map(|s| s.instances.values());
    for instance in instances.filter(|instance| is_eligible(instance, context)) {
        let is_new = nodes.last().is_none_or(|last| last.name != instance.node.name);
        if is_new && is_usable(&instance.node) {
            nodes.push(&instance.node);
        }
    }
    if nodes.is_empty() {
        let local = view.node(config.node.folded()).map(|entry| &entry.node);
        nodes.extend(local.filter(|node| is_usable(node) && acl.can_read_node(&node.name)));
    }
    nodes
}

#[cfg(test)]
mod tests;
