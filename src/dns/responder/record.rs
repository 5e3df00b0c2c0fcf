//! Defines the responder's record types, and builds names and TXT data from catalog entries.

use std::net::IpAddr;

use hickory_proto::rr::rdata::{A, AAAA, CNAME, SRV, TXT};
use hickory_proto::rr::{Name, RData, RecordType};
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::node::{Meta, VERSION_META_KEY};
use lictor_base::model::number::{Priority, Ttl};
use smallvec::SmallVec;

use crate::responder::addresses::DualStackAddress;
use crate::responder::config::CatalogDomain;
use crate::responder::wire::name::WireName;

/// The owner name of a record, which may be given relative to the query name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum OwnerName {
    /// The query name, in the client's letter case.
    Question,
    /// The given number of trailing labels of the query name, in the client's letter case.
    Suffix(usize),
    Named(WireName),
}

/// The RDATA of a record. Catalog answers can have thousands of address and SRV records, so those
/// have compact variants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RecordData {
    Address(IpAddr),
    Srv { priority: Priority, weight: u16, port: u16, target: WireName },
    Other(Box<RData>),
}

impl RecordData {
    /// Returns the address of an A or AAAA record.
    pub(super) fn ip(&self) -> Option<IpAddr> {
        match self {
            Self::Address(ip) => Some(*ip),
            Self::Srv { .. } => None,
            Self::Other(data) => data.ip_addr(),
        }
    }

    /// Converts to hickory's `RData`.
    pub(super) fn to_rdata(&self) -> RData {
        match self {
            Self::Address(IpAddr::V4(ip)) => RData::A(A(*ip)),
            Self::Address(IpAddr::V6(ip)) => RData::AAAA(AAAA(*ip)),
            Self::Srv { priority, weight, port, target } => {
                RData::SRV(SRV::new(priority.0, *weight, *port, target.to_name()))
            }
            Self::Other(data) => RData::clone(data),
        }
    }

    /// Returns the priority if this is the SRV record of an instance.
    pub(super) fn srv_priority(&self) -> Option<Priority> {
        match self {
            Self::Srv { priority, .. } => Some(*priority),
            Self::Address(_) | Self::Other(_) => None,
        }
    }

    pub(super) fn is_rrsig(&self) -> bool {
        matches!(self, Self::Other(data) if data.record_type() == RecordType::RRSIG)
    }

    pub(super) fn cname_target(&self) -> Option<&Name> {
        match self {
            Self::Other(data) => match &**data {
                RData::CNAME(name) => Some(&name.0),
                _ => None,
            },
            Self::Address(_) | Self::Srv { .. } => None,
        }
    }
}

impl From<RData> for RecordData {
    fn from(data: RData) -> Self {
        match data {
            RData::A(ip) => Self::Address(ip.0.into()),
            RData::AAAA(ip) => Self::Address(ip.0.into()),
            data => Self::Other(Box::new(data)),
        }
    }
}

/// A record of class IN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ResourceRecord {
    pub(super) owner: OwnerName,
    pub(super) ttl: Ttl,
    pub(super) data: RecordData,
}

/// A record with references to the additional records that belong to it, such as the addresses of
/// an SRV target. Those are sent only if this record is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AnswerRecord {
    pub(super) record: ResourceRecord,
    /// The address records of the record's target.
    pub(super) address_glue: Option<Glue>,
    /// A link to the additional TXT records that hold the metadata of the node that this record
    /// refers to.
    pub(super) txt_glue: Option<Glue>,
}

impl AnswerRecord {
    /// Creates a record without glue.
    pub(super) fn new(owner: OwnerName, ttl: Ttl, data: impl Into<RecordData>) -> Self {
        let data = data.into();
        Self { record: ResourceRecord { owner, ttl, data }, address_glue: None, txt_glue: None }
    }
}

/// A link from a record to a set of additional records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Glue {
    /// Index into `Answer::additional_sets`.
    pub(super) set_index: usize,
    /// Whether the additional records are owned by the name that the referring record points to,
    /// such as its SRV or NS target. Their owner can then be compressed to a pointer to that name.
    pub(super) is_for_target: bool,
}

/// Additional records with the same owner. They are sent completely or not at all (RFC 2181 §5),
/// and only once, however many records link to them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AdditionalSet {
    pub(super) owner: OwnerName,
    pub(super) records: SmallVec<(Ttl, RecordData), 1>,
}

impl From<ResourceRecord> for AdditionalSet {
    fn from(record: ResourceRecord) -> Self {
        Self { owner: record.owner, records: SmallVec::from([(record.ttl, record.data)]) }
    }
}

/// Builds CNAME data for `host`, or returns `None` if it is not a valid DNS name.
pub(super) fn cname_rdata(host: &str) -> Option<RData> {
    parse_host_name(host).map(|name| RData::CNAME(CNAME(name.to_name())))
}

pub(super) fn parse_host_name(host: &str) -> Option<WireName> {
    let labels = host.trim_end_matches('.').split('.').map(str::as_bytes);
    WireName::root().prepend_labels(labels)
}

/// Builds `NODE.node.DC.DOMAIN`. Dots in the node name separate labels.
pub(super) fn node_name(node: &NodeName, domain: &CatalogDomain) -> Option<WireName> {
    domain.nodes.prepend_labels(node.as_str().split('.').map(str::as_bytes))
}

/// Builds `SERVICE.service.DC.DOMAIN`.
pub(super) fn service_name(service: &ServiceName, domain: &CatalogDomain) -> Option<WireName> {
    prepend_label(service.as_str(), &domain.services)
}

/// Builds `HEX.addr.DC.DOMAIN`.
pub(super) fn hex_addr_dns_name(
    addresses: DualStackAddress,
    domain: &CatalogDomain,
) -> Option<WireName> {
    domain.addresses.prepend_labels(std::iter::once(&*addresses.to_hex_label()))
}

pub(super) fn prepend_label(label: &str, suffix: &WireName) -> Option<WireName> {
    suffix.prepend_labels(std::iter::once(label.as_bytes()))
}

/// Converts each metadata entry to a TXT record of the form `KEY=VALUE` (RFC 1464). If the key
/// starts with `rfc1035-`, the record has only the value.
pub(super) fn meta_to_txt(meta: &Meta) -> impl Iterator<Item = RData> {
    published_meta(meta).filter_map(|(key, value)| {
        let text = format_meta_entry(key, value);
        // RFC 1035 §3.3.14: split long text, since one TXT string holds at most 255 bytes.
        let strings = match text.as_bytes() {
            [] => vec![&b""[..]],
            bytes => bytes.chunks(TXT_STRING_BYTES_MAX).collect(),
        };
        TXT::try_new(strings.into_iter()).ok().map(RData::TXT)
    })
}

/// Returns the entries of a node's metadata that DNS publishes. The version is omitted, because it
/// would enlarge every response and reveal the version to clients without a token.
pub(super) fn published_meta(meta: &Meta) -> impl Iterator<Item = (&String, &String)> {
    meta.iter().filter(|(key, _)| *key != VERSION_META_KEY)
}

/// Formats one entry for [`meta_to_txt`].
pub(super) fn format_meta_entry(key: &str, value: &str) -> String {
    let prefix = key.get(..BARE_KEY_PREFIX.len());
    if prefix.is_some_and(|start| start.eq_ignore_ascii_case(BARE_KEY_PREFIX)) {
        value.to_owned()
    } else {
        format!("{}={}", escape_txt_key(key), value.replace('`', "``"))
    }
}

/// Escapes backquotes, `=`, and leading and trailing spaces in a key with a backquote (RFC 1464 §2).
fn escape_txt_key(key: &str) -> String {
    let leading = key.len() - key.trim_start_matches(' ').len();
    let trailing = key.trim_end_matches(' ').len();
    let mut quoted = String::with_capacity(key.len());
    for (at, character) in key.char_indices() {
        let is_outer_space = character == ' ' && (at < leading || trailing <= at);
        if is_outer_space || matches!(character, '`' | '=') {
            quoted.push('`');
        }
        quoted.push(character);
    }
    quoted
}

/// Maximum length of one string in a TXT record.
pub(super) const TXT_STRING_BYTES_MAX: usize = 255;

/// A metadata key with this prefix is left out of the TXT record, which then has only the value.
const BARE_KEY_PREFIX: &str = "rfc1035-";
