//! A name's records by type, as a zone holds them for good.

use hickory_proto::rr::{RData, RecordType};
use lictor_base::model::number::Ttl;
use lictor_base::model::zone_update::ZoneRecord;

use crate::zone::decode_rdata;
use crate::zone::draft::DraftRrset;

/// The records of one name and type (an RRset): at least one, with one TTL, none twice.
#[derive(Clone, Debug)]
pub struct Rrset {
    record_type: RecordType,
    /// The TTL.
    ttl: Ttl,
    /// What the records say, in the order of the file.
    data: Box<[RData]>,
}

impl Rrset {
    /// A set of what was read, with a TTL for where none was stated; none without a record.
    pub(super) fn from_draft(draft: DraftRrset, default_ttl: Ttl) -> Option<Self> {
        let data: Box<[RData]> = draft.data.into_iter().map(|(data, _)| data).collect();
        let ttl = draft.ttl.unwrap_or(default_ttl);
        let set = Self { record_type: RecordType::from(draft.type_code), ttl, data };
        (!set.data.is_empty()).then_some(set)
    }

    /// The set of records that have one type and TTL; none without a record.
    pub(super) fn from_records(records: &[ZoneRecord]) -> Option<Self> {
        let ZoneRecord { kind: record_type, ttl, .. } = *records.first()?;
        let data = records
            .iter()
            .map(|record| decode_rdata(record_type, record.original_data()))
            .collect::<Option<_>>()?;
        Some(Self { record_type: record_type.into(), ttl: Ttl(ttl), data })
    }

    /// The type of all records.
    #[must_use]
    pub fn record_type(&self) -> RecordType {
        self.record_type
    }

    /// The TTL of all records.
    #[must_use]
    pub fn ttl(&self) -> Ttl {
        self.ttl
    }

    /// What the records say, in the order of the file; never empty.
    #[must_use]
    pub fn data(&self) -> &[RData] {
        &self.data
    }
}

/// The sets of a name in the order of their types' numbers; none at a name that only has names below it.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeRrsets(pub(super) Box<[Rrset]>);

impl NodeRrsets {
    /// What was read of a name.
    pub(super) fn from_drafts(drafts: Vec<DraftRrset>, default_ttl: Ttl) -> Self {
        let mut sets: Vec<Rrset> =
            drafts.into_iter().filter_map(|set| Rrset::from_draft(set, default_ttl)).collect();
        sets.sort_by_key(|set| u16::from(set.record_type()));
        Self(sets.into_boxed_slice())
    }

    /// The set of a type.
    pub(super) fn get(&self, record_type: RecordType) -> Option<&Rrset> {
        self.0.iter().find(|set| set.record_type == record_type)
    }

    /// The sets of addresses.
    pub(super) fn addresses(&self) -> impl Iterator<Item = &Rrset> {
        self.0.iter().filter(|set| matches!(set.record_type, RecordType::A | RecordType::AAAA))
    }
}
