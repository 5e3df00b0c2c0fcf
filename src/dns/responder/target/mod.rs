//! Classifies a query name according to lictor's name grammar, without consulting the catalog.
//!
//! ```text
//! [TAG.]SERVICE.service[.DC]      _SERVICE._TAG[.service][.DC]      NODE.node[.DC]      HEX[-HEX].addr[.DC]
//! NAME.query[.DC]                 _NAME._tcp.query[.DC]
//! [TAG.]SERVICE.service.NAME.port[.DC]      _SERVICE._TAG.service.NAME.port[.DC]
//! DC is `dc1` or `dc1.dc`         4.3.2.1.in-addr.arpa              32 nibbles.ip6.arpa
//! _TAG._sub._SERVICE._tcp[.service][.DC]    ID@NODE._SERVICE._tcp[.service][.DC]    WORD._dns-sd._udp[.service][.DC]
//! ```
//!
//! Labels are read from the right, and the first keyword determines the kind of name. All labels to
//! the left of a service name form one tag, and all labels to the left of `query` form the name of
//! a prepared query. Both may therefore contain dots.

use std::borrow::Cow;
use std::net::IpAddr;

use hickory_proto::rr::{Name, RecordType};
use ipnet::IpNet;
use lictor_base::model::config::dns::DnsConfig;
use lictor_base::model::name::Datacenter;
use lictor_state::catalog::selection::InstanceCriteria;

use crate::responder::QueryContext;
use crate::responder::addresses::DualStackAddress;
use crate::responder::wire::qname::QName;
use crate::responder::wire::question::QuestionSection;

mod zone;

mod reverse;

mod subzone;

mod port;

pub(super) use self::zone::{MatchedZone, is_served_apex_or_ancestor};

/// The zone that a query name belongs to, and what the name refers to.
#[derive(Clone, Debug)]
pub(super) struct Target<'a> {
    pub(super) zone: MatchedZone<'a>,
    pub(super) kind: NameKind<'a>,
    /// Number of trailing labels of the query name that form the owner of the SOA record.
    pub(super) soa_labels: usize,
}

/// The kind of object that a query name refers to. All strings are case-folded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NameKind<'a> {
    Apex,
    /// `ns.DOMAIN`, which resolves to the addresses of the lictor servers.
    NameServer,
    /// The reverse name of a /24 or /64 network, which resolvers may treat as a zone apex.
    Network(IpNet),
    /// The reverse name of a network larger than /24 (IPv4) or /64 (IPv6), such as
    /// `10.in-addr.arpa`. A resolver may forward it to this agent as a zone.
    Supernet,
    /// An empty non-terminal: a name without records that has names below it (RFC 4592 §2.2.2).
    Empty,
    Service(ServiceLookup<'a>),
    /// One instance of a service, identified by its DNS-SD label.
    Instance {
        service: Cow<'a, str>,
        label: Cow<'a, str>,
    },
    /// The DNS-SD list of all services.
    ServiceTypes,
    /// A DNS-SD query such as `b._dns-sd._udp.DOMAIN`, which asks in which domain clients should
    /// look for services (RFC 6763 §11).
    BrowseDomain,
    Node {
        name: Cow<'a, str>,
    },
    Query {
        /// The name or id of the prepared query.
        name: Cow<'a, str>,
    },
    /// A name such as `c0000201.addr.consul`, with the IP addresses that its first label encodes.
    Addresses(DualStackAddress),
    /// A reverse lookup of an address.
    Reverse(IpAddr),
    /// A name in another datacenter.
    InDatacenter {
        name: Cow<'a, str>,
        /// The NXDOMAIN reason to use if the datacenter does not exist.
        otherwise: InvalidNameReason,
    },
    /// A name that cannot exist.
    Absent(InvalidNameReason),
    /// `resolver.arpa`, which clients query to discover encrypted resolvers.
    Resolver,
    /// A name in a static, dynamic or forwarded zone, or outside all served zones.
    Elsewhere,
}

/// A service, and the filters that the query name applies to its instances.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ServiceLookup<'a> {
    pub(super) name: Cow<'a, str>,
    /// If set, only instances with this tag match.
    pub(super) tag: Option<Cow<'a, str>>,
    /// If set, only instances with this named port match, and their SRV records have that port.
    pub(super) port_name: Option<Cow<'a, str>>,
}

impl<'a> NameKind<'a> {
    fn service(name: Cow<'a, str>, tag: Option<Cow<'a, str>>) -> Self {
        Self::Service(ServiceLookup { name, tag, port_name: None })
    }

    /// Returns the criteria by which a query for this name selects instances.
    pub(super) fn instance_criteria<'c>(
        &'c self,
        context: &QueryContext<'c>,
    ) -> InstanceCriteria<'c> {
        let criteria = context.instance_criteria();
        let Self::Service(ServiceLookup { tag, port_name, .. }) = self else { return criteria };
        InstanceCriteria { tag: tag.as_deref(), port_name: port_name.as_deref(), ..criteria }
    }
}

/// The reason why a name cannot exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InvalidNameReason {
    /// The name has none of the supported forms, such as `SERVICE.service.DOMAIN` or
    /// `NODE.node.DOMAIN`.
    Form,
    /// The name refers to an unknown datacenter.
    Datacenter,
    /// The labels before `addr` or `in-addr.arpa` do not encode an address.
    Address,
    /// The name uses `connect`, `ingress` or `virtual`, and lictor has no service mesh.
    Mesh,
}

/// Determines the zone of the query name and what the name refers to.
pub(super) fn classify_name<'a>(
    question: &'a QuestionSection<'_>,
    context: &QueryContext<'a>,
) -> Target<'a> {
    let name = &question.name;
    let config = context.config;
    let zone = MatchedZone::for_question(question, context);
    // RFC 9462 §6.1: never forward `resolver.arpa`. The recursor would advertise its own encrypted
    // endpoint, and clients that switched to it could no longer resolve catalog names.
    if matches!(zone, MatchedZone::Outside | MatchedZone::Forwarded(_))
        && name.ends_with(b"\x08resolver\x04arpa\0")
    {
        return Target { zone, kind: NameKind::Resolver, soa_labels: 2 };
    }
    let inside = name.label_count().saturating_sub(zone.label_count());
    let mut labels = Some(Vec::with_capacity(inside));
    for label in name.labels().take(inside) {
        labels = labels.zip(fold_label(label)).map(|(mut labels, label)| {
            labels.push(label);
            labels
        });
    }
    let soa_labels =
        zone.label_count() + soa_owner_depth_below_apex(question, labels.as_deref(), zone, context);
    let kind = match (labels, zone) {
        (
            _,
            MatchedZone::Outside
            | MatchedZone::Static(_)
            | MatchedZone::Unloaded(_)
            | MatchedZone::Forwarded(_),
        ) => NameKind::Elsewhere,
        // Catalog names are UTF-8, so a name with any other label cannot exist.
        (None, MatchedZone::Domain(_) | MatchedZone::Reverse4 | MatchedZone::Reverse6) => {
            NameKind::Absent(InvalidNameReason::Form)
        }
        (Some(labels), MatchedZone::Domain(_)) => classify_catalog_name(&labels, config),
        (Some(labels), MatchedZone::Reverse4) => reverse::classify_in_addr_arpa_name(&labels),
        (Some(labels), MatchedZone::Reverse6) => reverse::classify_ip6_arpa_name(&labels),
    };
    Target { zone, kind, soa_labels }
}

/// Returns how many labels the owner of the SOA record has in addition to the zone's apex, for
/// example 1 for `service.consul` in `consul`.
fn soa_owner_depth_below_apex(
    question: &QuestionSection<'_>,
    labels: Option<&[Cow<'_, str>]>,
    zone: MatchedZone<'_>,
    context: &QueryContext<'_>,
) -> usize {
    let labels = labels.unwrap_or_default();
    match (zone, labels) {
        // RFC 4035 §3.1.4.1: the parent zone answers for DS records.
        (MatchedZone::Domain(_), [_, parent @ ..]) if question.qtype == RecordType::DS => {
            subzone::soa_owner_depth_below_domain(parent, context)
        }
        (MatchedZone::Domain(_), _) => subzone::soa_owner_depth_below_domain(labels, context),
        _ => reverse::count_reverse_zone_labels(labels, zone),
    }
}

/// Lowercases a label with the same Unicode rules as catalog names. Returns `None` if it is not
/// UTF-8.
fn fold_label(label: &[u8]) -> Option<Cow<'_, str>> {
    let text = std::str::from_utf8(label).ok()?;
    Some(if text.is_ascii() { Cow::Borrowed(text) } else { Cow::Owned(text.to_lowercase()) })
}

/// Classifies the labels to the left of the catalog domain.
fn classify_catalog_name<'a>(labels: &[Cow<'a, str>], config: &DnsConfig) -> NameKind<'a> {
    port::classify_port_name(labels, config)
        .unwrap_or_else(|| classify_without_port(labels, config))
}

fn classify_without_port<'a>(labels: &[Cow<'a, str>], config: &DnsConfig) -> NameKind<'a> {
    match labels {
        [] => return NameKind::Apex,
        [word] if word == "ns" => return NameKind::NameServer,
        // `dc.DOMAIN` is an empty non-terminal above the `DC.dc.DOMAIN` names.
        [word] if word == "dc" => return NameKind::Empty,
        _ => {}
    }
    let keyword = labels
        .iter()
        .enumerate()
        .rev()
        .find_map(|(at, word)| NameKeyword::from_label(word).map(|keyword| (at, keyword)));
    let Some((at, keyword)) = keyword else { return classify_without_keyword(labels, config) };
    let (before, after) = labels.split_at(at);
    let after = after.get(1..).unwrap_or_default();
    match parse_datacenter_suffix(after, config) {
        DatacenterSuffix::None | DatacenterSuffix::Local => {}
        // An `addr` name resolves to the same address in every datacenter.
        DatacenterSuffix::Remote(_) if keyword == NameKeyword::Addr => {}
        DatacenterSuffix::Remote(name) => {
            return NameKind::InDatacenter { name, otherwise: InvalidNameReason::Datacenter };
        }
        DatacenterSuffix::Invalid => return NameKind::Absent(InvalidNameReason::Form),
    }
    match keyword {
        NameKeyword::Service => classify_service(before, config),
        NameKeyword::Node if before.is_empty() => NameKind::Empty,
        NameKeyword::Node => NameKind::Node { name: join_labels(before) },
        NameKeyword::Addr => classify_hex_addr_name(before),
        NameKeyword::Query => classify_prepared_query(before),
        NameKeyword::Mesh => NameKind::Absent(InvalidNameReason::Mesh),
    }
}

/// Joins labels with dots.
fn join_labels<'a>(labels: &[Cow<'a, str>]) -> Cow<'a, str> {
    match labels {
        [label] => label.clone(),
        labels => Cow::Owned(labels.join(".")),
    }
}

/// Returns whether a name contains the labels `_SERVICE._PROTOCOL` of RFC 2782.
pub(super) fn is_srv_name(name: &QName<'_>) -> bool {
    let mut pairs = name.labels().zip(name.labels().skip(1));
    pairs.any(|(service, protocol)| service.starts_with(b"_") && protocol.starts_with(b"_"))
}

/// Returns whether `name` is below `domain`, in a part where the catalog of `datacenter` has names.
#[must_use]
pub fn is_catalog_subdomain(name: &Name, domain: &Name, datacenter: &Datacenter) -> bool {
    let label = name.iter().rev().nth(domain.iter().len()).filter(|_| domain.zone_of(name));
    label.and_then(|it| std::str::from_utf8(it).ok()).map(str::to_lowercase).is_some_and(|word| {
        is_lookup_keyword(&word)
            || word.starts_with('_')
            || ["dc", "ns", "port", datacenter.folded()].contains(&&*word)
    })
}

pub(super) fn is_lookup_keyword(word: &str) -> bool {
    NameKeyword::from_label(word).is_some()
}

/// A label that selects the kind of lookup, such as `service` or `node`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NameKeyword {
    Service,
    Node,
    Addr,
    Query,
    /// `connect`, `ingress` or `virtual`: Consul's service mesh lookups, which lictor does not
    /// support.
    Mesh,
}

impl NameKeyword {
    fn from_label(word: &str) -> Option<Self> {
        match word {
            "service" => Some(Self::Service),
            "node" => Some(Self::Node),
            "addr" => Some(Self::Addr),
            "query" => Some(Self::Query),
            "connect" | "ingress" | "virtual" => Some(Self::Mesh),
            _ => None,
        }
    }
}

/// The datacenter named by the labels between the keyword and the domain.
enum DatacenterSuffix<'a> {
    None,
    Local,
    Remote(Cow<'a, str>),
    Invalid,
}

fn parse_datacenter_suffix<'a>(
    labels: &[Cow<'a, str>],
    config: &DnsConfig,
) -> DatacenterSuffix<'a> {
    let datacenter = match labels {
        [] => return DatacenterSuffix::None,
        [datacenter] => datacenter,
        [datacenter, word] if word == "dc" => datacenter,
        _ => return DatacenterSuffix::Invalid,
    };
    if datacenter == config.datacenter.folded() {
        DatacenterSuffix::Local
    } else {
        DatacenterSuffix::Remote(datacenter.clone())
    }
}

/// Classifies a name without a keyword such as `service` or `node`: a bare datacenter, `_web._tcp`,
/// or an invalid name.
fn classify_without_keyword<'a>(labels: &[Cow<'a, str>], config: &DnsConfig) -> NameKind<'a> {
    if let Some(at) = labels.iter().rposition(|word| word.starts_with('_')) {
        let (before, after) = labels.split_at(at + 1);
        return match parse_datacenter_suffix(after, config) {
            DatacenterSuffix::None | DatacenterSuffix::Local => classify_service(before, config),
            DatacenterSuffix::Remote(name) => {
                NameKind::InDatacenter { name, otherwise: InvalidNameReason::Datacenter }
            }
            DatacenterSuffix::Invalid => NameKind::Absent(InvalidNameReason::Form),
        };
    }
    match parse_datacenter_suffix(labels, config) {
        DatacenterSuffix::None | DatacenterSuffix::Local => NameKind::Empty,
        DatacenterSuffix::Remote(name) => {
            NameKind::InDatacenter { name, otherwise: InvalidNameReason::Form }
        }
        DatacenterSuffix::Invalid => NameKind::Absent(InvalidNameReason::Form),
    }
}

fn classify_service<'a>(labels: &[Cow<'a, str>], config: &DnsConfig) -> NameKind<'a> {
    if config.settings.enable_browsing
        && let Some(kind) = classify_dns_sd(labels)
    {
        return kind;
    }
    let Some((last, before)) = labels.split_last() else { return NameKind::Empty };
    if let ([first], Some(tag)) = (before, strip_underscore(last))
        && let Some(name) = strip_underscore(first)
    {
        // `_tcp` is the default transport and does not filter instances. Any other protocol label
        // is a tag.
        return NameKind::service(name, Some(tag).filter(|tag| tag != "tcp"));
    }
    let tag = (!before.is_empty()).then(|| join_labels(before));
    NameKind::service(last.clone(), tag)
}

/// Classifies the names that DNS-SD adds to those of RFC 2782 (RFC 6763 §4.1, §7.1, §9, §11).
fn classify_dns_sd<'a>(labels: &[Cow<'a, str>]) -> Option<NameKind<'a>> {
    let [before @ .., service_type, transport] = labels else { return None };
    if transport != "_tcp" && transport != "_udp" {
        return None;
    }
    let name = strip_underscore(service_type)?;
    let is_meta = name == "dns-sd" && transport == "_udp";
    Some(match before {
        [] if is_meta => NameKind::Empty,
        [word] if is_meta && word == "_services" => NameKind::ServiceTypes,
        [word] if is_meta && matches!(&**word, "b" | "db" | "lb") => NameKind::BrowseDomain,
        [word] if word == "_sub" => NameKind::Empty,
        [tag, word] if word == "_sub" => {
            NameKind::service(name, strip_underscore(tag).or_else(|| Some(tag.clone())))
        }
        [label] if label.contains('@') => {
            NameKind::Instance { service: name, label: label.clone() }
        }
        _ => return None,
    })
}

/// Classifies the labels before `query`: either `NAME`, or `_NAME._PROTOCOL` (RFC 2782), whose
/// protocol is ignored.
fn classify_prepared_query<'a>(labels: &[Cow<'a, str>]) -> NameKind<'a> {
    match labels {
        [] => NameKind::Empty,
        [name, transport] if transport.starts_with('_') => {
            NameKind::Query { name: strip_underscore(name).unwrap_or_else(|| join_labels(labels)) }
        }
        labels => NameKind::Query { name: join_labels(labels) },
    }
}

/// Strips the leading underscore of an RFC 2782 label. Returns `None` if there is none, or if the
/// rest is empty.
fn strip_underscore<'a>(label: &Cow<'a, str>) -> Option<Cow<'a, str>> {
    let word = match label {
        Cow::Borrowed(label) => Cow::Borrowed(label.strip_prefix('_')?),
        Cow::Owned(label) => Cow::Owned(label.strip_prefix('_')?.to_owned()),
    };
    Some(word).filter(|word| !word.is_empty())
}

fn classify_hex_addr_name<'a>(labels: &[Cow<'a, str>]) -> NameKind<'a> {
    let parsed = match labels {
        [] => return NameKind::Empty,
        [label] => DualStackAddress::from_hex_label(label),
        _ => None,
    };
    parsed.map_or(NameKind::Absent(InvalidNameReason::Address), NameKind::Addresses)
}

#[cfg(test)]
mod tests;
