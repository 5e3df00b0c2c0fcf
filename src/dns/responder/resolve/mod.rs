//! Looks up a `Target` in the catalog, a zone or the upstream results.
//!
//! For a service, this stage only determines whether any instance is eligible; the `instances`
//! module selects them. Outcomes borrow from the catalog and the zones instead of copying.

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

use self::service::{resolve_instance, resolve_service};
use crate::responder::addresses::DualStackAddress;
use crate::responder::answer::dns_sd;
use crate::responder::prepared::{PreparedQueryMatch, resolve_prepared_query};
use crate::responder::reason::{ExtendedErrorKind, NxDomainReason};
use crate::responder::target::{self, MatchedZone, NameKind, Target};
use crate::responder::upstream::{PendingLookup, UpstreamQuery, UpstreamResult};
use crate::responder::wire::name::WireName;
use crate::responder::wire::qname::QName;
use crate::responder::wire::question::{Question, QuestionSection};
use crate::responder::{QueryContext, remote};
use crate::zone::{StaticZone, ZoneAnswer, ZoneOutcome, folded_name};

/// The result of looking up one name.
#[derive(Clone, Debug)]
pub(super) enum LookupOutcome<'k> {
    /// The name cannot be answered at the moment (SERVFAIL); the client should retry.
    NotReady(ExtendedErrorKind),
    /// The name is not served here, and the query is not forwarded (REFUSED).
    Refused(ExtendedErrorKind),
    NxDomain(NxDomainReason),
    /// The name exists, but has no records of any type.
    NoData,
    /// The zone apex, with the nodes that are its name servers.
    Apex(Vec<&'k Arc<Node>>),
    /// The reverse name of a network, such as `2.0.192.in-addr.arpa`. It has only an SOA record,
    /// because a resolver may forward it to this agent as a zone.
    Network,
    /// The name `ns.DOMAIN`, with the nodes that are the domain's name servers.
    NameServers(Vec<&'k Arc<Node>>),
    /// A service with at least one eligible instance.
    Instances(&'k ServiceEntry),
    Prepared(Box<PreparedQueryMatch<'k>>),
    Node(&'k Arc<Node>),
    /// The IP addresses encoded in a name such as `c0000201.addr.consul`.
    Addresses(DualStackAddress),
    /// The node found by a reverse lookup.
    NodeAt(&'k Arc<Node>),
    /// The service found by a reverse lookup.
    ServiceAt(&'k ServiceName),
    /// The targets of DNS-SD PTR records.
    DnsSdNames(Vec<WireName>),
    InZone(&'k StaticZone, ZoneAnswer<'k>),
    FromRecursor(UpstreamResult),
    /// The result of querying a server, which has the full catalog.
    FromServer(UpstreamResult),
    /// The name cannot be answered until the caller has performed this query to a recursor, a
    /// lictor server or another datacenter.
    Pending(PendingLookup),
}

/// The address of a DNS client and the flags of its query.
#[derive(Clone, Copy, Debug)]
pub(super) struct DnsClient {
    pub(super) recursion_desired: bool,
    pub(super) dnssec_ok: bool,
    pub(super) checking_disabled: bool,
    /// The address from the EDNS Client Subnet option, or else the source address.
    pub(super) address: IpAddr,
    /// Set while resolving an instance's host name, which must not resolve further ones.
    pub(super) is_resolving_host: bool,
}

impl DnsClient {
    pub(super) fn from_question(question: &Question<'_>) -> Self {
        Self {
            is_resolving_host: false,
            recursion_desired: question.header.recursion_desired,
            dnssec_ok: question.edns.is_some_and(|edns| edns.dnssec_ok),
            checking_disabled: question.header.checking_disabled,
            address: question.client,
        }
    }

    pub(super) fn upstream_query(&self, question: &QuestionSection<'_>) -> UpstreamQuery {
        UpstreamQuery {
            name: question.name.to_name(),
            qtype: question.qtype,
            dnssec_ok: self.dnssec_ok,
            checking_disabled: self.checking_disabled,
        }
    }
}

impl LookupOutcome<'_> {
    /// Returns whether the name resolved to data registered in the catalog.
    pub(super) fn is_found_in_catalog(&self) -> bool {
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

pub(super) fn resolve_target<'k>(
    question: &QuestionSection<'_>,
    target: &Target<'k>,
    client: DnsClient,
    context: &QueryContext<'k>,
) -> LookupOutcome<'k> {
    let outcome = resolve_by_zone_kind(question, target, client, context);
    match outcome {
        // A name above the apex of a served zone must exist, because NXDOMAIN would deny that zone
        // as well (RFC 8020).
        LookupOutcome::NxDomain(_)
            if target::is_served_apex_or_ancestor(&question.name, context) =>
        {
            LookupOutcome::NoData
        }
        outcome => outcome,
    }
}

fn resolve_by_zone_kind<'k>(
    question: &QuestionSection<'_>,
    target: &Target<'k>,
    client: DnsClient,
    context: &QueryContext<'k>,
) -> LookupOutcome<'k> {
    if context.upstream.forwarding_datacenter_params().is_some_and(|caller| caller.query.is_some())
    {
        // This query is a prepared query that failed over from another datacenter, which sent the
        // definition along. Run that definition and ignore the query name, which identifies the
        // prepared query only in the other datacenter.
        return resolve_prepared_query(question, "", client, context);
    }
    match target.zone {
        MatchedZone::Static(zone) => {
            let mut found = resolve_in_zone(zone, question, context);
            if client.dnssec_ok {
                found.proof = zone.dnssec_proof(&found);
            }
            reverse_zone::fall_back_to_catalog_ptr(zone, found, question, client, context)
        }
        MatchedZone::Unloaded(apex) => resolve_in_unloaded_zone(apex, question, client, context),
        MatchedZone::Outside | MatchedZone::Forwarded(_) if target.kind == NameKind::Resolver => {
            LookupOutcome::NoData
        }
        MatchedZone::Outside | MatchedZone::Forwarded(_) => {
            resolve_via_recursors(question, client, context)
        }
        // Names in another datacenter do not depend on the state of the local catalog.
        MatchedZone::Domain(_)
            if context.is_token_resolved && remote::is_in_remote_datacenter(target, context) =>
        {
            resolve_in_catalog(question, target, client, context)
        }
        MatchedZone::Domain(_) => match context.catalog_error() {
            Some(error) => LookupOutcome::NotReady(error),
            None if context.view.has_entire_catalog() => {
                resolve_in_catalog(question, target, client, context)
            }
            None => remote::resolve_on_client_agent(question, target, client, context),
        },
        MatchedZone::Reverse4 | MatchedZone::Reverse6 => match context.catalog_error() {
            Some(error) => LookupOutcome::NotReady(error),
            None if context.view.has_entire_catalog() => {
                let outcome = resolve_in_catalog(question, target, client, context);
                // Most addresses are not in the catalog, so fall back to recursors.
                let can_recurse =
                    client.recursion_desired && context.config.can_forward(&question.name);
                if can_recurse
                    && !outcome.is_found_in_catalog()
                    && !is_local_reverse_apex_query(question, target, context)
                {
                    return resolve_via_recursors(question, client, context);
                }
                outcome
            }
            None => remote::resolve_reverse_via_server(question, client, context),
        },
    }
}

fn resolve_in_unloaded_zone<'k>(
    apex: &WireName,
    question: &QuestionSection<'_>,
    client: DnsClient,
    context: &QueryContext<'k>,
) -> LookupOutcome<'k> {
    let config = context.config;
    let apex = folded_name(&apex.to_name());
    if config.server_zones.contains(&apex) {
        return remote::resolve_dynamic_zone_via_server(question, client, context);
    }
    LookupOutcome::NotReady(if config.invalid_zones.contains(&apex) {
        ExtendedErrorKind::InvalidZone
    } else if config.signed_zones.contains(&apex) {
        ExtendedErrorKind::NotSigned
    } else {
        ExtendedErrorKind::NotReady
    })
}

/// Returns whether this is an SOA or DS query for a /24 or /64 reverse zone that contains catalog
/// addresses. This agent returns that zone's SOA in its answers for those addresses, so it must
/// also answer queries about the zone, and not forward them.
fn is_local_reverse_apex_query(
    question: &QuestionSection<'_>,
    target: &Target<'_>,
    context: &QueryContext<'_>,
) -> bool {
    let NameKind::Network(network) = target.kind else { return false };
    let is_about_zone = matches!(question.qtype, RecordType::SOA | RecordType::DS);
    is_about_zone && has_visible_address_in(context, network)
}

/// Looks up a name in `zone`. A CNAME chain ends where it leaves the zone, which includes targets
/// in a catalog domain or another zone nested inside `zone`.
fn resolve_in_zone<'k>(
    zone: &'k StaticZone,
    question: &QuestionSection<'_>,
    context: &QueryContext<'k>,
) -> ZoneAnswer<'k> {
    let name = question.name.to_name();
    // A name above another zone exists (RFC 8020), and wildcards do not match existing names (RFC
    // 4592 §2.2.1).
    if target::is_served_apex_or_ancestor(&question.name, context) && !zone.has_name(&name) {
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
            // The CNAME target is outside all served zones. `StaticZone::lookup` has already ended
            // the chain there with `OutOfZone`, so nothing needs to be removed.
            MatchedZone::Outside => true,
            MatchedZone::Unloaded(_)
            | MatchedZone::Forwarded(_)
            | MatchedZone::Domain(_)
            | MatchedZone::Reverse4
            | MatchedZone::Reverse6 => false,
        };
        (!is_same_zone).then(|| (at, name.0.clone()))
    });
    if let Some((at, name)) = exit {
        found.cname_chain.truncate(at + 1);
        found.name = name;
        found.outcome = ZoneOutcome::OutOfZone;
    }
    found
}

pub(super) fn resolve_in_catalog<'k>(
    question: &QuestionSection<'_>,
    target: &Target<'k>,
    client: DnsClient,
    context: &QueryContext<'k>,
) -> LookupOutcome<'k> {
    let view = context.view;
    let acl = context.acl;
    match &target.kind {
        NameKind::Elsewhere => LookupOutcome::Refused(ExtendedErrorKind::NotAuthoritative),
        NameKind::Apex => LookupOutcome::Apex(name_server_nodes(context)),
        NameKind::NameServer => LookupOutcome::NameServers(name_server_nodes(context)),
        NameKind::Network(_) | NameKind::Supernet => LookupOutcome::Network,
        NameKind::Empty | NameKind::Resolver => LookupOutcome::NoData,
        NameKind::Service(lookup) => {
            resolve_service(context, &lookup.name, target.kind.instance_criteria(context))
        }
        NameKind::Instance { service, label } => resolve_instance(context, service, label),
        NameKind::ServiceTypes => {
            LookupOutcome::DnsSdNames(dns_sd::list_dns_sd_service_types(&question.name, context))
        }
        NameKind::BrowseDomain => LookupOutcome::DnsSdNames(
            dns_sd::domain_after_dns_sd_labels(&question.name).into_iter().collect(),
        ),
        NameKind::Node { name } => {
            match view.node(name).filter(|entry| acl.can_read_node(&entry.node.name)) {
                Some(entry) => LookupOutcome::Node(&entry.node),
                None if is_denied_by_acl(
                    acl,
                    || NodeName::new(name),
                    Authorizer::can_read_node,
                ) =>
                {
                    LookupOutcome::NxDomain(NxDomainReason::Hidden)
                }
                None => LookupOutcome::NxDomain(NxDomainReason::UnknownNode),
            }
        }
        NameKind::Query { name } => resolve_prepared_query(question, name, client, context),
        NameKind::Addresses(ips) => LookupOutcome::Addresses(*ips),
        NameKind::Reverse(ip) => resolve_ip_in_catalog(context, *ip),
        NameKind::InDatacenter { name, otherwise: fallback } => {
            remote::resolve_in_datacenter(question, (name, *fallback), client, context)
        }
        NameKind::Absent(reason) => LookupOutcome::NxDomain(NxDomainReason::InvalidName(*reason)),
    }
}

/// Resolves a name through the servers of its forwarded zone, or else through the recursors.
pub(super) fn resolve_via_recursors<'k>(
    question: &QuestionSection<'_>,
    client: DnsClient,
    context: &QueryContext<'k>,
) -> LookupOutcome<'k> {
    if !context.config.can_forward(&question.name) {
        return LookupOutcome::Refused(ExtendedErrorKind::NotAuthoritative);
    }
    // RFC 6895 §3.1: apart from ANY, the types in this range are meta types and do not query
    // records.
    let is_meta = matches!(u16::from(question.qtype), 0 | 128..=255);
    if is_meta && question.qtype != RecordType::ANY {
        return LookupOutcome::Refused(ExtendedErrorKind::NotAuthoritative);
    }
    if !client.recursion_desired {
        return LookupOutcome::Refused(ExtendedErrorKind::RecursionNotDesired);
    }
    let upstream_query = client.upstream_query(question);
    match context.upstream.recursor_result(&upstream_query) {
        Some(result) => LookupOutcome::FromRecursor(result),
        None => LookupOutcome::Pending(PendingLookup::Recursor(upstream_query)),
    }
}

/// Returns whether `acl` denies reading a name. The result does not depend on whether the name
/// exists, so that clients cannot find that out.
pub(super) fn is_denied_by_acl<N>(
    acl: &Authorizer,
    name: impl Fn() -> Result<N, NameError>,
    can_read: impl Fn(&Authorizer, &N) -> bool,
) -> bool {
    !acl.allows_all() && name().is_ok_and(|name| !can_read(acl, &name))
}

/// Finds the node or service with an IP address. Nodes take precedence over services, and ties are
/// broken by name to keep the answer stable.
fn resolve_ip_in_catalog<'k>(context: &QueryContext<'k>, ip: IpAddr) -> LookupOutcome<'k> {
    let view = context.view;
    let acl = context.acl;
    if let Some(entry) = view.nodes_by_ip(ip).find(|entry| acl.can_read_node(&entry.node.name)) {
        return LookupOutcome::NodeAt(&entry.node);
    }
    let is_visible = |(name, node): &(&ServiceName, &NodeName)| acl.can_read_instance(node, name);
    match view.services_by_ip(ip).find(is_visible) {
        Some((name, _)) => LookupOutcome::ServiceAt(name),
        None => LookupOutcome::NxDomain(NxDomainReason::UnknownAddress),
    }
}

/// Returns whether a node or service that the agent's token may read has an address in `network`.
fn has_visible_address_in(context: &QueryContext<'_>, network: IpNet) -> bool {
    let view = context.view;
    let acl = context.acl;
    view.nodes_in_network(network).any(|entry| acl.can_read_node(&entry.node.name))
        || view.services_in_network(network).any(|(name, node)| acl.can_read_instance(node, name))
}

/// Returns the nodes to list as the domain's name servers: the healthy lictor servers or, if there
/// are none, this agent's node.
pub(super) fn name_server_nodes<'k>(context: &QueryContext<'k>) -> Vec<&'k Arc<Node>> {
    let QueryContext { view, config, acl, .. } = context;
    // A name server needs a valid host name and an IP address, since an NS target must not be a
    // CNAME (RFC 2181 §10.3).
    let is_usable = |node: &Node| node.name.is_host_label() && node.address.ip().is_some();
    let mut nodes: Vec<&Arc<Node>> = Vec::new();
    let instances = view.service(CONSUL_SERVICE).into_iter().flat_map(|s| s.instances.values());
    let criteria = context.instance_criteria();
    for instance in instances.filter(|instance| criteria.exclusion(instance).is_none()) {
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
