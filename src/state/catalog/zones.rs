//! The zones that take dynamic updates. The catalog has their records; the servers' files say which of them are served.

use std::sync::Arc;

use imbl::OrdMap;
use lictor_base::model::zone_update::{UpdateOutcome, UpdateReceipt, ZoneRecord};

use crate::catalog::state::Catalog;

/// A zone that has been changed at least once.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DynamicZone {
    /// The records of each name, at least one, in the order of type and data.
    pub names: OrdMap<String, Arc<[ZoneRecord]>>,
    pub(in crate::catalog) record_count: usize,
    /// The length of the data of all records.
    pub(in crate::catalog) rdata_bytes: usize,
    /// Whether the restore of a snapshot without this zone emptied it, and no update has changed it since. Its zone file
    /// may then seed it again. Older servers lack this flag, so the outcome of a command must not depend on it.
    pub is_reset: bool,
}

impl DynamicZone {
    /// A zone of nothing but these records at its apex.
    #[must_use]
    pub fn new(apex: &str, records: Vec<ZoneRecord>) -> Self {
        let mut zone = Self::default();
        zone.set_records(apex, records);
        zone
    }

    /// The records of a lower-case name.
    #[must_use]
    pub fn records_at(&self, name: &str) -> &[ZoneRecord] {
        self.names.get(name).map(AsRef::as_ref).unwrap_or_default()
    }

    /// Replaces all records of a name.
    pub(in crate::catalog) fn set_records(&mut self, name: &str, mut records: Vec<ZoneRecord>) {
        records.sort_by(|one, other| (one.kind, &one.data).cmp(&(other.kind, &other.data)));
        self.record_count = self.record_count + records.len() - self.records_at(name).len();
        self.rdata_bytes = self.rdata_bytes + total_rdata_bytes(&records)
            - total_rdata_bytes(self.records_at(name));
        if records.is_empty() {
            self.names.remove(name);
        } else {
            self.names.insert(name.to_owned(), records.into());
        }
    }
}

impl Catalog {
    #[must_use]
    pub fn dynamic_zone(&self, apex: &str) -> Option<&DynamicZone> {
        self.zones.get(apex)
    }

    /// All dynamic zones by apex. Clones share structure, so a diff against an earlier clone skips unchanged zones.
    #[must_use]
    pub fn dynamic_zones(&self) -> &OrdMap<String, DynamicZone> {
        &self.zones
    }

    /// What became of an update that came before.
    #[must_use]
    pub fn update_outcome(&self, receipt: UpdateReceipt) -> Option<UpdateOutcome> {
        self.update_receipts.get(&receipt).copied()
    }
}

pub(in crate::catalog) fn total_rdata_bytes(records: &[ZoneRecord]) -> usize {
    records.iter().map(|record| record.data.len()).sum()
}
