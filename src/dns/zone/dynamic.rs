//! Records of the catalog → a zone that is looked up like that of a file. The catalog keeps the rules of zones for them.

use hickory_proto::rr::{Name, RData};
use lictor_base::model::zone_update::ZoneRecord;

use crate::zone::set::{Set, Sets};
use crate::zone::tree::{Branch, downward};
use crate::zone::{StaticZone, bare, field, folded_name, layout};

impl StaticZone {
    /// A zone of nothing but its apex; none without an SOA. Records come in the order of their types.
    #[must_use]
    pub fn of_apex(apex: Name, records: &[ZoneRecord]) -> Option<Self> {
        let mut tree = Branch::default();
        tree.value = sets(records);
        Self::new(apex, tree, None, 1)
    }

    /// The apex as the configuration and the catalog spell it.
    #[must_use]
    pub fn folded_apex(&self) -> String {
        folded_name(self.apex())
    }

    /// Replaces all records of one of its names.
    pub fn replace(&mut self, name: &Name, records: &[ZoneRecord]) {
        let apex_labels = self.apex().iter().len();
        let path = || downward(name).skip(apex_labels);
        let before = std::mem::replace(&mut self.tree.grow(path()).value, sets(records));
        self.names =
            self.names + usize::from(!records.is_empty()) - usize::from(!before.0.is_empty());
        self.tree.prune(path(), |sets| sets.0.is_empty());
        if path().len() == 0
            && let Some(top) = Self::of_apex(name.clone(), records)
        {
            (self.soa, self.negative_ttl) = (top.soa, top.negative_ttl);
        }
    }
}

fn sets(records: &[ZoneRecord]) -> Sets {
    Sets(records.chunk_by(|one, other| one.kind == other.kind).filter_map(Set::of).collect())
}

/// Reads a record's data whose names are not compressed; nothing where it is no data of that type, since one such record
/// has secondaries refuse the whole zone.
#[must_use]
pub fn read_data(kind: u16, wire: &[u8]) -> Option<RData> {
    let is_whole = layout::by_code(kind).is_none_or(|layout| bare::is_whole(layout.fields, wire));
    field::decode(
        kind,
        wire,
        u16::try_from(wire.len()).ok().filter(|_| is_whole && !layout::is_meta(kind))?,
    )
}
