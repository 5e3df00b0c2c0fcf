//! Finds the zone that is responsible for a name.

use std::sync::Arc;

use hickory_proto::rr::Name;
use imbl::Vector;

use crate::zone::StaticZone;
use crate::zone::tree::{NameTree, labels_from_root};

/// A server's zones, indexed by apex.
///
/// Finding a zone costs one hash probe per matching label, even with thousands of zones. Clones
/// share structure, so replacing one zone does not copy the list.
#[derive(Clone, Debug, Default)]
pub struct ZoneSet {
    index: Arc<ApexIndex>,
    /// The zones, in insertion order.
    zones: Vector<Arc<StaticZone>>,
}

/// An index from zone apexes to numbers 0, 1, 2, … in insertion order. The caller uses a number as
/// the position of that zone in its own list.
#[derive(Clone, Debug, Default)]
pub struct ApexIndex {
    /// A tree of names in which each apex holds its zone's position in the caller's list. Nodes
    /// that are only ancestors of an apex hold `None`.
    tree: NameTree<Option<usize>>,
    count: usize,
}

impl ZoneSet {
    /// Creates a set of zones. If two zones have the same apex, the first one wins.
    #[must_use]
    pub fn new(zones: impl IntoIterator<Item = Arc<StaticZone>>) -> Self {
        let mut index = ApexIndex::default();
        let all = zones.into_iter().filter(|zone| index.insert_apex(zone.apex())).collect();
        Self { index: Arc::new(index), zones: all }
    }

    /// Replaces the zone that has the same apex, if there is one.
    pub fn replace(&mut self, zone: Arc<StaticZone>) {
        if let Some(slot) =
            self.index.position(zone.apex()).and_then(|position| self.zones.get_mut(position))
        {
            *slot = zone;
        }
    }

    /// Returns the apexes, which only a new set replaces.
    pub(crate) fn apexes(&self) -> &Arc<ApexIndex> {
        &self.index
    }

    /// Iterates over the zones in insertion order.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<StaticZone>> {
        self.zones.iter()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.zones.is_empty()
    }

    /// Returns whether any zone's apex is at or below `name`.
    #[must_use]
    pub fn has_apex_at_or_below(&self, name: &Name) -> bool {
        self.index.has_apex_at_or_below(name)
    }

    /// Returns the most specific zone that contains `name` and whose apex has at most `labels_max`
    /// labels.
    #[must_use]
    pub fn find_enclosing_zone_up_to_depth(
        &self,
        name: &Name,
        labels_max: usize,
    ) -> Option<&StaticZone> {
        self.zones
            .get(self.index.find_enclosing_apex_position(name, labels_max)?)
            .map(AsRef::as_ref)
    }
}

impl ApexIndex {
    /// Adds an apex and assigns it the next list position. Returns `false` if the apex is already
    /// indexed.
    pub fn insert_apex(&mut self, apex: &Name) -> bool {
        let position = &mut self.tree.get_or_insert(labels_from_root(apex)).value;
        let is_new = position.is_none();
        position.get_or_insert(self.count);
        self.count += usize::from(is_new);
        is_new
    }

    /// Returns the position of the longest apex that is a suffix of `name` and has at most
    /// `labels_max` labels.
    #[must_use]
    pub fn find_enclosing_apex_position(&self, name: &Name, labels_max: usize) -> Option<usize> {
        let mut node = &self.tree;
        let mut found = node.value;
        for label in labels_from_root(name).take(labels_max) {
            let Some(next) = node.child(label) else { break };
            node = next;
            found = node.value.or(found);
        }
        found
    }

    /// Returns whether `name` is an apex or an ancestor of one.
    #[must_use]
    pub fn has_apex_at_or_below(&self, name: &Name) -> bool {
        0 < self.count && labels_from_root(name).try_fold(&self.tree, NameTree::child).is_some()
    }

    /// Returns the position of exactly this apex.
    pub(crate) fn position(&self, apex: &Name) -> Option<usize> {
        labels_from_root(apex).try_fold(&self.tree, NameTree::child)?.value
    }
}
