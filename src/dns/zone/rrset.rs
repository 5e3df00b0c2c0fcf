//! Defines the immutable RRsets that a zone stores for each name.

use hickory_proto::rr::{RData, RecordType};
use lictor_base::model::number::Ttl;
use lictor_base::model::zone_update::ZoneRecord;

use crate::zone::draft::DraftRrset;
use crate::zone::{decode_rdata, field};

/// The records of one name and type. An RRset is never empty, has a single TTL, and contains no
/// duplicates.
#[derive(Clone, Debug)]
pub struct Rrset {
    record_type: RecordType,
    ttl: Ttl,
    data: Box<[RData]>,
}

impl Rrset {
    /// Converts a draft RRset, using `default_ttl` if it has no TTL. Returns `None` if it is empty.
    pub(super) fn from_draft(draft: DraftRrset, default_ttl: Ttl) -> Option<Self> {
        let data: Box<[RData]> = draft.data.into_iter().map(|(data, _)| data).collect();
        let ttl = draft.ttl.unwrap_or(default_ttl);
        let set = Self { record_type: RecordType::from(draft.type_code), ttl, data };
        (!set.data.is_empty()).then_some(set)
    }

    /// Builds an RRset from records that share a type and TTL. Returns `None` if `records` is empty
    /// or malformed.
    pub(super) fn from_records(records: &[ZoneRecord]) -> Option<Self> {
        let ZoneRecord { kind: record_type, ttl, .. } = *records.first()?;
        let data = records
            .iter()
            .map(|record| decode_rdata(record_type, record.rdata_in_original_case()))
            .collect::<Option<_>>()?;
        Some(Self { record_type: record_type.into(), ttl: Ttl(ttl), data })
    }

    #[must_use]
    pub fn record_type(&self) -> RecordType {
        self.record_type
    }

    #[must_use]
    pub fn ttl(&self) -> Ttl {
        self.ttl
    }

    /// Returns the TTL of one of the records. Only RRSIG records differ from [`Rrset::ttl`]: each
    /// has the TTL of the RRset that it covers (RFC 4034 §3).
    pub(crate) fn record_ttl(&self, data: &RData) -> Ttl {
        if self.record_type != RecordType::RRSIG {
            return self.ttl;
        }
        let signature = field::undecoded_rdata_bytes(data);
        let original = signature.and_then(|wire| wire.get(4..)?.first_chunk());
        original.map_or(self.ttl, |ttl| Ttl(u32::from_be_bytes(*ttl)))
    }

    /// Returns the record data in file order. Never empty.
    #[must_use]
    pub fn data(&self) -> &[RData] {
        &self.data
    }
}

/// The RRsets of one name, sorted by type code. Empty for an empty non-terminal.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeRrsets(pub(super) Box<[Rrset]>);

impl NodeRrsets {
    pub(super) fn from_drafts(drafts: Vec<DraftRrset>, default_ttl: Ttl) -> Self {
        let mut sets: Vec<Rrset> =
            drafts.into_iter().filter_map(|set| Rrset::from_draft(set, default_ttl)).collect();
        sets.sort_by_key(|set| u16::from(set.record_type()));
        Self(sets.into_boxed_slice())
    }

    pub(super) fn get(&self, record_type: RecordType) -> Option<&Rrset> {
        self.0.iter().find(|set| set.record_type == record_type)
    }

    /// Returns the A and AAAA RRsets.
    pub(super) fn addresses(&self) -> impl Iterator<Item = &Rrset> {
        self.0.iter().filter(|set| matches!(set.record_type, RecordType::A | RecordType::AAAA))
    }
}
