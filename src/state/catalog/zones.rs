//! Stores the records of zones that accept dynamic updates. Each server's configuration decides
//! which of them it serves.

use std::sync::Arc;

use imbl::OrdMap;
use lictor_base::model::zone_update::{UpdateOutcome, UpdateReceipt, ZoneRecord};

use crate::catalog::state::Catalog;

/// A zone that has received at least one dynamic update.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DynamicZone {
    /// The records of each name, sorted by type and data. No list is empty.
    pub names: OrdMap<String, Arc<[ZoneRecord]>>,
    pub(in crate::catalog) record_count: usize,
    /// Total RDATA size of all records.
    pub(in crate::catalog) rdata_bytes: usize,
    /// Whether the zone was emptied by restoring a snapshot that lacked it, and has not been
    /// updated since. If so, it may be initialized from its zone file again. Older servers lack
    /// this flag, so the outcome of a command must not depend on it.
    pub is_reset: bool,
}

impl DynamicZone {
    /// Creates a zone that contains only the given apex records.
    #[must_use]
    pub fn new(apex: &str, records: Vec<ZoneRecord>) -> Self {
        let mut zone = Self::default();
        zone.set_records(apex, records);
        zone
    }

    /// Returns the records of `name`, which must be lowercase.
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

    /// Returns all dynamic zones by apex. Clones share structure, so a diff against an earlier
    /// clone skips unchanged zones.
    #[must_use]
    pub fn dynamic_zones(&self) -> &OrdMap<String, DynamicZone> {
        &self.zones
    }

    /// Returns the recorded outcome of an update that was already applied.
    #[must_use]
    pub fn previous_update_outcome(&self, receipt: UpdateReceipt) -> Option<UpdateOutcome> {
        self.update_receipts.get(&receipt).copied()
    }
}

pub(in crate::catalog) fn total_rdata_bytes(records: &[ZoneRecord]) -> usize {
    records.iter().map(|record| record.data.len()).sum()
}
