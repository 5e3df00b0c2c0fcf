//! Question → Target: what a name means in our name grammar, before anybody looks into the catalog.
//!
//! ```text
//! [TAG.]SERVICE.service[.DC]      _SERVICE._TAG[.service][.DC]      NODE.node[.DC]      HEX[-HEX].addr[.DC]
//! NAME.query[.DC]                 _NAME._tcp.query[.DC]
//! DC is `dc1` or `dc1.dc`         4.3.2.1.in-addr.arpa              32 nibbles.ip6.arpa
//! _TAG._sub._SERVICE._tcp[.service][.DC]    ID@NODE._SERVICE._tcp[.service][.DC]    WORD._dns-sd._udp[.service][.DC]
//! ```
//! Labels are read from the right, and the first keyword decides; what stands left of a service is one
//! tag, dots included; what stands left of `query` is a prepared query's name, dots included too.

use std::borrow::Cow;
use std::net::IpAddr;

use hickory_proto::rr::RecordType;
use ipnet::IpNet;
use lictor_base::model::dns_config::DnsConfig;

use crate::responder::QueryContext;
use crate::responder::addresses::DualStackAddress;
use crate::responder::qname::QName;
use crate::responder::question::QuestionSection;

mod zone;

mod reverse;

mod subzone;

pub(super) use self::zone::{MatchedZone, is_above_zone};

/// A name's place and meaning.
#[derive(Clone, Debug)]
pub(super) struct Target<'a> {
    /// The suffix that it stands below.
    pub(super) zone: MatchedZone<'a>,
    /// What it means there.
    pub(super) kind: NameKind<'a>,
    /// How many labels the name has that owns the SOA.
    pub(super) soa_labels: usize,
}

/// What a name means. Names are folded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NameKind<'a> {
    Apex,
    /// `ns` below it: the servers.
    NameServer,
    /// A network of addresses: others may take it for a zone.
    Network(IpNet),
    /// What such networks are part of: others may take that for a zone too.
    Supernet,
    /// A name without data that has names below it (RFC 4592 §2.2.2).
    Empty,
    /// Instances of a service.
    Service {
        name: Cow<'a, str>,
        /// The tag that they must carry.
        tag: Option<Cow<'a, str>>,
    },
    /// One instance of a service, by its label in DNS-SD.
    Instance {
        service: Cow<'a, str>,
        label: Cow<'a, str>,
    },
    /// All services, as DNS-SD lists them.
    ServiceTypes,
    /// The domain that DNS-SD is to browse.
    BrowseDomain,
    Node {
        name: Cow<'a, str>,
    },
    Query {
        /// Its name or id.
        name: Cow<'a, str>,
    },
    /// The addresses that the name spells.
    Addresses(DualStackAddress),
    /// Who has an address.
    Reverse(IpAddr),
    /// A name of another datacenter.
    InDatacenter {
        name: Cow<'a, str>,
        /// Why the name cannot exist, if there is no such datacenter.
        otherwise: InvalidNameReason,
    },
    /// A name that cannot exist.
    Absent(InvalidNameReason),
    /// `resolver.arpa`, where clients ask which encrypted servers to use instead of this one.
    Resolver,
    /// A name of a zone, or of somebody else.
    Elsewhere,
}

/// Why a name cannot exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InvalidNameReason {
    /// It has none of the forms above.
    Form,
    /// It names a datacenter that nobody knows.
    Datacenter,
    /// What stands before `addr` or `in-addr.arpa` spells no address.
    Address,
    /// `connect`, `ingress` and `virtual`: there is no mesh.
    Mesh,
}

/// Finds out what a name means.
pub(super) fn classify_name<'a>(
    question: &'a QuestionSection<'_>,
    context: &QueryContext<'a>,
) -> Target<'a> {
    let (name, config) = (&question.name, context.config);
    let zone = MatchedZone::for_question(question, context);
    // RFC 9462 §6.1: a recursor would name its own server, which does not know our names.
    if matches!(zone, MatchedZone::Outside) && name.ends_with(b"\x08resolver\x04arpa\0") {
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
        zone.label_count() + subzone_label_count(question, labels.as_deref(), zone, context);
    let kind = match (labels, zone) {
        (_, MatchedZone::Outside | MatchedZone::Static(_) | MatchedZone::Unloaded(_)) => {
            NameKind::Elsewhere
        }
        // Names of the catalog are UTF-8: no other can be registered.
        (None, MatchedZone::Domain(_) | MatchedZone::Reverse4 | MatchedZone::Reverse6) => {
            NameKind::Absent(InvalidNameReason::Form)
        }
        (Some(labels), MatchedZone::Domain(_)) => classify_in_domain(&labels, config),
        (Some(labels), MatchedZone::Reverse4) => reverse::classify_v4(&labels),
        (Some(labels), MatchedZone::Reverse6) => reverse::classify_v6(&labels),
    };
    Target { zone, kind, soa_labels }
}

/// Counts the labels between the zone and the owner of the SOA record.
fn subzone_label_count(
    question: &QuestionSection<'_>,
    labels: Option<&[Cow<'_, str>]>,
    zone: MatchedZone<'_>,
    context: &QueryContext<'_>,
) -> usize {
    let labels = labels.unwrap_or_default();
    match (zone, labels) {
        // RFC 4035 §3.1.4.1: the parent zone answers for DS records.
        (MatchedZone::Domain(_), [_, parent @ ..]) if question.qtype == RecordType::DS => {
            subzone::label_count(parent, context)
        }
        (MatchedZone::Domain(_), _) => subzone::label_count(labels, context),
        _ => reverse::network_label_count(labels, zone),
    }
}

/// A label as names of the catalog are folded, which goes beyond ASCII.
fn fold_label(label: &[u8]) -> Option<Cow<'_, str>> {
    let text = std::str::from_utf8(label).ok()?;
    Some(if text.is_ascii() { Cow::Borrowed(text) } else { Cow::Owned(text.to_lowercase()) })
}

/// What the labels left of our domain mean.
fn classify_in_domain<'a>(labels: &[Cow<'a, str>], config: &DnsConfig) -> NameKind<'a> {
    match labels {
        [] => return NameKind::Apex,
        [word] if word == "ns" => return NameKind::NameServer,
        // `dc` has the datacenters below it, and a datacenter the keywords.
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
        // An address is the same everywhere.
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
        NameKeyword::Addr => classify_addr(before),
        NameKeyword::Query => classify_prepared_query(before),
        NameKeyword::Mesh => NameKind::Absent(InvalidNameReason::Mesh),
    }
}

/// Labels as one text, dots between them.
fn join_labels<'a>(labels: &[Cow<'a, str>]) -> Cow<'a, str> {
    match labels {
        [label] => label.clone(),
        labels => Cow::Owned(labels.join(".")),
    }
}

/// Whether a name has the labels `_SERVICE._PROTOCOL` of RFC 2782.
pub(super) fn is_srv_name(name: &QName<'_>) -> bool {
    let mut pairs = name.labels().zip(name.labels().skip(1));
    pairs.any(|(service, protocol)| service.starts_with(b"_") && protocol.starts_with(b"_"))
}

pub(super) fn is_keyword(word: &str) -> bool {
    NameKeyword::from_label(word).is_some()
}

/// The words that say what kind of thing is asked for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NameKeyword {
    Service,
    Node,
    Addr,
    Query,
    /// Anything of the service mesh.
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

/// What stands right of the keyword.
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

/// A datacenter alone, `_web._tcp` without `service`, or nothing that we know.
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
        // `tcp` is the transport of nearly everything and says nothing; any other word is a tag.
        return NameKind::Service { name, tag: Some(tag).filter(|tag| tag != "tcp") };
    }
    let tag = (!before.is_empty()).then(|| join_labels(before));
    NameKind::Service { name: last.clone(), tag }
}

/// The names that DNS-SD has beside those of RFC 2782 (RFC 6763 §4.1, §7.1, §9, §11).
fn classify_dns_sd<'a>(labels: &[Cow<'a, str>]) -> Option<NameKind<'a>> {
    let [before @ .., service_type, transport] = labels else { return None };
    let name =
        strip_underscore(service_type).filter(|_| transport == "_tcp" || transport == "_udp")?;
    let is_meta = name == "dns-sd" && transport == "_udp";
    Some(match before {
        [] if is_meta => NameKind::Empty,
        [word] if is_meta && word == "_services" => NameKind::ServiceTypes,
        [word] if is_meta && matches!(&**word, "b" | "db" | "lb") => NameKind::BrowseDomain,
        [word] if word == "_sub" => NameKind::Empty,
        [tag, word] if word == "_sub" => {
            NameKind::Service { name, tag: strip_underscore(tag).or_else(|| Some(tag.clone())) }
        }
        [label] if label.contains('@') => {
            NameKind::Instance { service: name, label: label.clone() }
        }
        _ => return None,
    })
}

/// A name, or one with its transport in the form of RFC 2782, which says nothing.
fn classify_prepared_query<'a>(labels: &[Cow<'a, str>]) -> NameKind<'a> {
    match labels {
        [] => NameKind::Empty,
        [name, transport] if transport.starts_with('_') => {
            NameKind::Query { name: strip_underscore(name).unwrap_or_else(|| join_labels(labels)) }
        }
        labels => NameKind::Query { name: join_labels(labels) },
    }
}

/// What stands behind an underscore (RFC 2782), if anything does.
fn strip_underscore<'a>(label: &Cow<'a, str>) -> Option<Cow<'a, str>> {
    let word = match label {
        Cow::Borrowed(label) => Cow::Borrowed(label.strip_prefix('_')?),
        Cow::Owned(label) => Cow::Owned(label.strip_prefix('_')?.to_owned()),
    };
    Some(word).filter(|word| !word.is_empty())
}

fn classify_addr<'a>(labels: &[Cow<'a, str>]) -> NameKind<'a> {
    let parsed = match labels {
        [] => return NameKind::Empty,
        [label] => DualStackAddress::from_label(label),
        _ => None,
    };
    parsed.map_or(NameKind::Absent(InvalidNameReason::Address), NameKind::Addresses)
}

#[cfg(test)]
mod tests;
