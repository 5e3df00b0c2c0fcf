//! A name's records by type, as a zone holds them for good.

use hickory_proto::rr::{RData, RecordType};
use lictor_base::model::number::Ttl;
use lictor_base::model::zone_update::ZoneRecord;

use crate::zone::draft::DraftSet;
use crate::zone::read_data;

/// The records of one name and type (an RRset): at least one, with one TTL, none twice.
#[derive(Clone, Debug)]
pub struct Set {
    kind: RecordType,
    /// The TTL.
    ttl: Ttl,
    /// What the records say, in the order of the file.
    data: Box<[RData]>,
}

impl Set {
    /// A set of what was read, with a TTL for where none was stated; none without a record.
    pub(super) fn new(draft: DraftSet, default_ttl: Ttl) -> Option<Self> {
        let data: Box<[RData]> = draft.data.into_iter().map(|(data, _)| data).collect();
        let ttl = draft.ttl.unwrap_or(default_ttl);
        let set = Self { kind: RecordType::from(draft.code), ttl, data };
        (!set.data.is_empty()).then_some(set)
    }

    /// The set of records that have one type and TTL; none without a record.
    pub(super) fn of(records: &[ZoneRecord]) -> Option<Self> {
        let ZoneRecord { kind, ttl, .. } = *records.first()?;
        let data = records
            .iter()
            .map(|record| read_data(kind, record.original_data()))
            .collect::<Option<_>>()?;
        Some(Self { kind: kind.into(), ttl: Ttl(ttl), data })
    }

    /// The type of all records.
    #[must_use]
    pub fn kind(&self) -> RecordType {
        self.kind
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
pub(super) struct Sets(pub(super) Box<[Set]>);

impl Sets {
    /// What was read of a name.
    pub(super) fn new(drafts: Vec<DraftSet>, default_ttl: Ttl) -> Self {
        let mut sets: Vec<Set> =
            drafts.into_iter().filter_map(|set| Set::new(set, default_ttl)).collect();
        sets.sort_by_key(|set| u16::from(set.kind()));
        Self(sets.into_boxed_slice())
    }

    /// The set of a type.
    pub(super) fn of(&self, kind: RecordType) -> Option<&Set> {
        self.0.iter().find(|set| set.kind == kind)
    }

    /// The sets of addresses.
    pub(super) fn addresses(&self) -> impl Iterator<Item = &Set> {
        self.0.iter().filter(|set| matches!(set.kind, RecordType::A | RecordType::AAAA))
    }
}
