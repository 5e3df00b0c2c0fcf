//! Finds the zone that is responsible for a name.

use std::sync::Arc;

use hickory_proto::rr::Name;
use imbl::Vector;

use crate::zone::StaticZone;
use crate::zone::tree::{NameTree, labels_from_root};

/// All zones of a server, by their apex; one name has one zone.
///
/// Finding one costs a hash probe for each label of the name that a zone's apex has, and not more with
/// thousands of zones. Clones share their structure, so replacing one zone does not copy the list.
#[derive(Clone, Debug, Default)]
pub struct ZoneSet {
    index: Arc<ApexIndex>,
    /// In the order in which they came.
    zones: Vector<Arc<StaticZone>>,
}

/// Maps zone apexes to positions in a list that the caller owns.
#[derive(Clone, Debug, Default)]
pub struct ApexIndex {
    /// Contains only the apexes and their ancestors.
    tree: NameTree<Option<usize>>,
    count: usize,
}

impl ZoneSet {
    /// These zones. Of two with the same apex the later one is left out.
    #[must_use]
    pub fn new(zones: impl IntoIterator<Item = Arc<StaticZone>>) -> Self {
        let mut index = ApexIndex::default();
        let all = zones.into_iter().filter(|zone| index.push(zone.apex())).collect();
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

    /// The zone whose apex is the longest suffix of a name. Compare [`StaticZone::apex`] with other things
    /// that may own the name, as the catalog's domain.
    #[must_use]
    pub fn find(&self, name: &Name) -> Option<&StaticZone> {
        self.find_within_labels(name, name.iter().len())
    }

    /// Every zone, in the order in which they came.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<StaticZone>> {
        self.zones.iter()
    }

    /// Whether there is no zone.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.zones.is_empty()
    }

    /// Whether a zone's apex is a name, or stands below it.
    #[must_use]
    pub fn has_at_or_below(&self, name: &Name) -> bool {
        self.index.has_at_or_below(name)
    }

    /// The zone of most labels, at most so many, that a name is in.
    #[must_use]
    pub fn find_within_labels(&self, name: &Name, labels_max: usize) -> Option<&StaticZone> {
        self.zones.get(self.index.longest_suffix(name, labels_max)?).map(AsRef::as_ref)
    }
}

impl ApexIndex {
    /// Assigns the next position to an apex. Returns `false` if it has one already.
    pub fn push(&mut self, apex: &Name) -> bool {
        let position = &mut self.tree.get_or_insert(labels_from_root(apex)).value;
        let is_new = position.is_none();
        position.get_or_insert(self.count);
        self.count += usize::from(is_new);
        is_new
    }

    /// The position of the longest apex that is a suffix of `name` and has at most `labels_max` labels.
    #[must_use]
    pub fn longest_suffix(&self, name: &Name, labels_max: usize) -> Option<usize> {
        let mut node = &self.tree;
        let mut found = node.value;
        for label in labels_from_root(name).take(labels_max) {
            let Some(next) = node.child(label) else { break };
            node = next;
            found = node.value.or(found);
        }
        found
    }

    /// Whether `name` is an apex or an ancestor of one.
    #[must_use]
    pub fn has_at_or_below(&self, name: &Name) -> bool {
        0 < self.count && labels_from_root(name).try_fold(&self.tree, NameTree::child).is_some()
    }

    fn position(&self, apex: &Name) -> Option<usize> {
        labels_from_root(apex).try_fold(&self.tree, NameTree::child)?.value
    }
}
