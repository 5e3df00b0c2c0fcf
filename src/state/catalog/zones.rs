//! Stores the records of DNS zones that accept dynamic updates (RFC 2136). All servers replicate
//! all such zones, but each answers queries only for those in its configuration.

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
    /// Whether a restore emptied the zone because the backup did not contain it, and no update has
    /// changed it since. Such a zone may be filled from its zone file again.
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
        self.names.get(name).map_or_default(AsRef::as_ref)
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

    /// Returns all dynamic zones by apex. The map is persistent, so comparing it with an earlier
    /// clone to find the changed zones is cheap.
    #[must_use]
    pub fn dynamic_zones(&self) -> &OrdMap<String, DynamicZone> {
        &self.zones
    }

    /// If the signed DNS update identified by `receipt` was already applied, returns its outcome,
    /// so that a replay gets the same response.
    #[must_use]
    pub fn previous_update_outcome(&self, receipt: UpdateReceipt) -> Option<UpdateOutcome> {
        self.update_receipts.get(&receipt).copied()
    }
}

pub(in crate::catalog) fn total_rdata_bytes(records: &[ZoneRecord]) -> usize {
    records.iter().map(|record| record.data.len()).sum()
}
