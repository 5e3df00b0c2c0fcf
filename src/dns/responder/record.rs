//! Catalog data → records: names, addresses and texts, and owners that may be a part of the question.

use std::net::IpAddr;

use hickory_proto::rr::rdata::{A, AAAA, CNAME, SRV, TXT};
use hickory_proto::rr::{Name, RData};
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::node::Meta;
use lictor_base::model::number::Ttl;
use smallvec::{SmallVec, smallvec};

use crate::responder::addresses::DualStackAddress;
use crate::responder::config::CatalogDomain;
use crate::responder::wire_name::WireName;

/// Whom a record is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum OwnerName {
    /// The name that was asked, as it was spelled.
    Question,
    /// So many labels at the end of the name that was asked, as they were spelled.
    Suffix(usize),
    Named(WireName),
}

/// What a record says. Answers of the catalog are made of the first two by the thousand, so that these are small.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RecordData {
    /// An address (A, AAAA).
    Address(IpAddr),
    /// Where an instance is (SRV).
    Srv {
        /// Its share of the traffic.
        weight: u16,
        port: u16,
        /// What it is reached by.
        target: WireName,
    },
    Other(Box<RData>),
}

impl RecordData {
    /// The same as other code knows it.
    pub(super) fn to_rdata(&self) -> RData {
        match self {
            Self::Address(IpAddr::V4(ip)) => RData::A(A(*ip)),
            Self::Address(IpAddr::V6(ip)) => RData::AAAA(AAAA(*ip)),
            Self::Srv { weight, port, target } => {
                RData::SRV(SRV::new(SRV_PRIORITY, *weight, *port, target.to_name()))
            }
            Self::Other(data) => RData::clone(data),
        }
    }

    /// What it says that the owner is an alias of.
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
    /// Whom it is about.
    pub(super) owner: OwnerName,
    /// How long it may be kept.
    pub(super) ttl: Ttl,
    pub(super) data: RecordData,
}

/// A record with what helps to use it. Where the record is left out, so is its help.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AnswerRecord {
    pub(super) record: ResourceRecord,
    /// Addresses of what it points at.
    pub(super) address_glue: Option<Glue>,
    /// Texts about the machine behind it.
    pub(super) txt_glue: Option<Glue>,
}

impl AnswerRecord {
    /// A record that needs no help.
    pub(super) fn new(owner: OwnerName, ttl: Ttl, data: impl Into<RecordData>) -> Self {
        let data = data.into();
        Self { record: ResourceRecord { owner, ttl, data }, address_glue: None, txt_glue: None }
    }
}

/// Which additional records help to use a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Glue {
    /// The place of the set among the Answer's sets.
    pub(super) set_index: usize,
    /// Whether its owner is the name that the record points at.
    pub(super) is_for_target: bool,
}

/// Additional records of one owner; told whole or not at all (RFC 2181 §5), and once, however many records
/// they help with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AdditionalSet {
    /// Whom they are about.
    pub(super) owner: OwnerName,
    /// How long they may be kept, and what they say.
    pub(super) records: SmallVec<[(Ttl, RecordData); 1]>,
}

impl From<ResourceRecord> for AdditionalSet {
    fn from(record: ResourceRecord) -> Self {
        Self { owner: record.owner, records: smallvec![(record.ttl, record.data)] }
    }
}

/// A host name as an alias' data; nothing if DNS cannot spell it.
pub(super) fn cname_rdata(host: &str) -> Option<RData> {
    parse_host_name(host).map(|name| RData::CNAME(CNAME(name.to_name())))
}

pub(super) fn parse_host_name(host: &str) -> Option<WireName> {
    let labels = host.trim_end_matches('.').split('.').map(str::as_bytes);
    WireName::root().prepend_labels(labels)
}

/// `NODE.node.DC.DOMAIN`, the labels of a dotted node name one by one.
pub(super) fn node_name(node: &NodeName, domain: &CatalogDomain) -> Option<WireName> {
    domain.nodes.prepend_labels(node.as_str().split('.').map(str::as_bytes))
}

/// `SERVICE.service.DC.DOMAIN`.
pub(super) fn service_name(service: &ServiceName, domain: &CatalogDomain) -> Option<WireName> {
    prepend_label(service.as_str(), &domain.services)
}

/// `HEX.addr.DC.DOMAIN`.
pub(super) fn address_name(
    addresses: DualStackAddress,
    domain: &CatalogDomain,
) -> Option<WireName> {
    domain.addresses.prepend_labels(std::iter::once(&*addresses.to_label()))
}

/// `WORD.SUFFIX`.
pub(super) fn prepend_label(label: &str, suffix: &WireName) -> Option<WireName> {
    suffix.prepend_labels(std::iter::once(label.as_bytes()))
}

/// Metadata as TXT data, one each: `KEY=VALUE` (RFC 1464), or the value alone where the key begins
/// with `rfc1035-`.
pub(super) fn meta_to_txt(meta: &Meta) -> impl Iterator<Item = RData> {
    meta.iter().filter_map(|(key, value)| {
        let text = format_meta_entry(key, value);
        // RFC 1035 §3.3.14: several strings, since one holds 255 bytes.
        let strings = match text.as_bytes() {
            [] => vec![&b""[..]],
            bytes => bytes.chunks(TXT_STRING_BYTES_MAX).collect(),
        };
        TXT::try_new(strings.into_iter()).ok().map(RData::TXT)
    })
}

/// Formats one entry for [`meta_to_txt`].
pub(super) fn format_meta_entry(key: &str, value: &str) -> String {
    let prefix = key.get(..BARE_KEY_PREFIX.len());
    if prefix.is_some_and(|start| start.eq_ignore_ascii_case(BARE_KEY_PREFIX)) {
        value.to_owned()
    } else {
        format!("{}={}", quote_key(key), value.replace('`', "``"))
    }
}

/// RFC 1464 §2: backquotes before what would end the key or be trimmed from it.
fn quote_key(key: &str) -> String {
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

/// Consul's priority of every instance.
pub(super) const SRV_PRIORITY: u16 = 1;

/// Longest string of a TXT record, in bytes.
pub(super) const TXT_STRING_BYTES_MAX: usize = 255;

/// What the keys of metadata begin with whose value is the whole text.
const BARE_KEY_PREFIX: &str = "rfc1035-";
