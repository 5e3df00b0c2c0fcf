//! Builds and updates a [`StaticZone`] from the catalog's records of a dynamic zone.
//!
//! The records are not validated here, because the catalog enforces the zone rules.

use hickory_proto::rr::{Name, RData};
use lictor_base::model::zone_update::ZoneRecord;

use crate::zone::rrset::{NodeRrsets, Rrset};
use crate::zone::tree::{NameTree, labels_from_root};
use crate::zone::{StaticZone, field, folded_name, layout, wire};

impl StaticZone {
    /// Creates a zone that contains only its apex. `records` must be sorted by type. Returns `None`
    /// if there is no SOA.
    #[must_use]
    pub fn from_apex_records(apex: Name, records: &[ZoneRecord]) -> Option<Self> {
        let mut tree = NameTree::default();
        tree.value = build_rrsets(records);
        Self::new(apex, tree, None, 1)
    }

    /// Returns the apex in lower case with a trailing dot, as the configuration and the catalog
    /// store it.
    #[must_use]
    pub fn folded_apex(&self) -> String {
        folded_name(self.apex())
    }

    /// Replaces all records at `name`, which must be in the zone.
    pub fn replace_records(&mut self, name: &Name, records: &[ZoneRecord]) {
        let apex_labels = self.apex().iter().len();
        let path = || labels_from_root(name).skip(apex_labels);
        let previous =
            std::mem::replace(&mut self.tree.get_or_insert(path()).value, build_rrsets(records));
        self.name_count = self.name_count + usize::from(!records.is_empty())
            - usize::from(!previous.0.is_empty());
        self.tree.remove_empty_leaves(path(), |sets| sets.0.is_empty());
        if path().len() == 0
            && let Some(apex_zone) = Self::from_apex_records(name.clone(), records)
        {
            self.soa = apex_zone.soa;
            self.negative_ttl = apex_zone.negative_ttl;
        }
    }
}

fn build_rrsets(records: &[ZoneRecord]) -> NodeRrsets {
    NodeRrsets(
        records
            .chunk_by(|one, other| one.kind == other.kind)
            .filter_map(Rrset::from_records)
            .collect(),
    )
}

/// Decodes uncompressed RDATA. Returns `None` if it is malformed for its type. Such data must not
/// enter a zone, because a single malformed record makes secondaries reject the whole zone
/// transfer.
#[must_use]
pub fn decode_rdata(type_code: u16, wire: &[u8]) -> Option<RData> {
    let is_well_formed = layout::find_by_type_code(type_code)
        .is_none_or(|layout| wire::matches_layout(layout.fields, wire));
    if !is_well_formed || layout::is_meta_type(type_code) {
        return None;
    }
    field::rdata_from_wire(type_code, wire, u16::try_from(wire.len()).ok()?)
}
