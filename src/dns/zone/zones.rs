//! Finds the zone that is responsible for a name.

use std::sync::Arc;

use hickory_proto::rr::Name;
use imbl::Vector;

use crate::zone::StaticZone;
use crate::zone::tree::{Branch, downward};

/// All zones of a server, by their apex; one name has one zone.
///
/// Finding one costs a hash probe for each label of the name that a zone's apex has, and not more with
/// thousands of zones. Clones share their structure, so replacing one zone does not copy the list.
#[derive(Clone, Debug, Default)]
pub struct Zones {
    index: Arc<ApexIndex>,
    /// In the order in which they came.
    all: Vector<Arc<StaticZone>>,
}

/// Maps zone apexes to positions in a list that the caller owns.
#[derive(Clone, Debug, Default)]
pub struct ApexIndex {
    /// Contains only the apexes and their ancestors.
    tree: Branch<Option<usize>>,
    count: usize,
}

impl Zones {
    /// These zones. Of two with the same apex the later one is left out.
    #[must_use]
    pub fn new(zones: impl IntoIterator<Item = Arc<StaticZone>>) -> Self {
        let mut index = ApexIndex::default();
        let all = zones.into_iter().filter(|zone| index.push(zone.apex())).collect();
        Self { index: Arc::new(index), all }
    }

    /// Replaces the zone that has the same apex, if there is one.
    pub fn replace(&mut self, zone: Arc<StaticZone>) {
        if let Some(slot) = self.index.position(zone.apex()).and_then(|at| self.all.get_mut(at)) {
            *slot = zone;
        }
    }

    /// The zone whose apex is the longest suffix of a name. Compare [`StaticZone::apex`] with other things
    /// that may own the name, as the catalog's domain.
    #[must_use]
    pub fn find(&self, name: &Name) -> Option<&StaticZone> {
        self.within(name, name.iter().len())
    }

    /// Every zone, in the order in which they came.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<StaticZone>> {
        self.all.iter()
    }

    /// Whether there is no zone.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether a zone's apex is a name, or stands below it.
    #[must_use]
    pub fn has_at_or_below(&self, name: &Name) -> bool {
        self.index.has_at_or_below(name)
    }

    /// The zone of most labels, at most so many, that a name is in.
    #[must_use]
    pub fn within(&self, name: &Name, labels: usize) -> Option<&StaticZone> {
        self.all.get(self.index.longest_suffix(name, labels)?).map(AsRef::as_ref)
    }
}

impl ApexIndex {
    /// Assigns the next position to an apex. Returns `false` if it has one already.
    pub fn push(&mut self, apex: &Name) -> bool {
        let position = &mut self.tree.grow(downward(apex)).value;
        let is_new = position.is_none();
        position.get_or_insert(self.count);
        self.count += usize::from(is_new);
        is_new
    }

    /// The position of the longest apex that is a suffix of `name` and has at most `labels_max` labels.
    #[must_use]
    pub fn longest_suffix(&self, name: &Name, labels_max: usize) -> Option<usize> {
        let mut branch = &self.tree;
        let mut found = branch.value;
        for label in downward(name).take(labels_max) {
            let Some(next) = branch.get(label) else { break };
            branch = next;
            found = branch.value.or(found);
        }
        found
    }

    /// Whether `name` is an apex or an ancestor of one.
    #[must_use]
    pub fn has_at_or_below(&self, name: &Name) -> bool {
        0 < self.count && downward(name).try_fold(&self.tree, Branch::get).is_some()
    }

    fn position(&self, apex: &Name) -> Option<usize> {
        downward(apex).try_fold(&self.tree, Branch::get)?.value
    }
}
