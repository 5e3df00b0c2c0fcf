//! Lists the instances of a service that have changed since a revision, without visiting the others.

use std::collections::{BTreeMap, BTreeSet};

use imbl::Vector;
use lictor_base::model::name::{NodeName, ServiceId};
use lictor_base::model::number::Revision;
use serde::{Deserialize, Serialize};

use crate::catalog::excerpt::{NodeExcerpt, group_by_node};
use crate::catalog::new_output::OutputChanges;
use crate::catalog::state::{Catalog, ServiceEntry};

/// The difference between two versions of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InstanceDelta {
    /// The nodes of the new and changed instances, without their other instances.
    pub changed: Vec<NodeExcerpt>,
    pub removed: Vec<(NodeName, ServiceId)>,
}

/// The recent changes of a large service. They exist only in memory, so replicas may remember
/// different periods, and all logs compare as equal.
#[derive(Clone, Debug, Default)]
pub(in crate::catalog) struct ChangeLog(Option<Box<RetainedChanges>>);

#[derive(Clone, Debug)]
struct RetainedChanges {
    /// `instances` has every change after this revision.
    since: Revision,
    instances: Vector<(Revision, (NodeName, ServiceId))>,
}

impl Catalog {
    /// Returns the changes of a service after `known`. Returns `None` if the catalog does not remember
    /// all of them, or if more than `count_max` instances have changed.
    #[must_use]
    pub fn delta_since(
        &self,
        service: &ServiceEntry,
        known: Revision,
        count_max: usize,
    ) -> Option<InstanceDelta> {
        if self.is_service_current(service, known) {
            return Some(InstanceDelta::default());
        }
        let log = service.changes.0.as_ref()?;
        if known < log.since.max(self.tables.restored) || service.revision < known {
            return None;
        }
        let mut keys = BTreeSet::new();
        for (_, key) in log.instances.iter().rev().take_while(|(revision, _)| known < *revision) {
            if keys.insert(key) && count_max < keys.len() {
                return None;
            }
        }
        let mut changed = Vec::new();
        let mut removed = Vec::new();
        for key in keys {
            match service.instances.get(key) {
                Some(instance) => changed.push(instance),
                None => removed.push(key.clone()),
            }
        }
        let changed = group_by_node(changed.into_iter()).collect();
        Some(InstanceDelta { changed, removed })
    }
}

impl InstanceDelta {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changed.is_empty() && self.removed.is_empty()
    }

    /// Updates the nodes of a service, which may already include some of the changes. Returns each
    /// affected node with its previous data.
    pub fn apply(
        self,
        nodes: &mut BTreeMap<NodeName, NodeExcerpt>,
    ) -> BTreeMap<NodeName, Option<NodeExcerpt>> {
        let mut outdated: BTreeMap<NodeName, BTreeSet<ServiceId>> = BTreeMap::new();
        for (node, id) in self.removed {
            outdated.entry(node).or_default().insert(id);
        }
        for new in &self.changed {
            let ids = new.services.iter().map(|it| it.id.clone());
            outdated.entry(new.node.name.clone()).or_default().extend(ids);
        }
        let before = outdated.keys().map(|name| (name.clone(), nodes.get(name).cloned())).collect();
        for (name, ids) in outdated {
            let Some(node) = nodes.get_mut(&name) else { continue };
            node.services.retain(|it| !ids.contains(&it.id));
            node.checks.retain(|it| it.service.as_ref().is_none_or(|it| !ids.contains(&it.id)));
            if node.services.is_empty() {
                nodes.remove(&name);
            }
        }
        for mut new in self.changed {
            if let Some(old) = nodes.remove(&new.node.name) {
                new.services.extend(old.services);
                new.services.sort_by(|a, b| a.id.cmp(&b.id));
                new.checks.extend(old.checks.into_iter().filter(|it| it.service.is_some()));
                new.checks.sort_by_cached_key(|it| it.service.as_ref().map(|it| it.id.clone()));
            }
            nodes.insert(new.node.name.clone(), new);
        }
        before
    }
}

impl ServiceEntry {
    /// Advances the service's revision for a change of one instance.
    pub(in crate::catalog) fn record_change(
        &mut self,
        key: (NodeName, ServiceId),
        revision: Revision,
    ) {
        let since = self.revision_without_output();
        let is_older = revision < self.revision;
        self.revision = self.revision.max(revision);
        self.output_changes = OutputChanges::default();
        if is_older || since == Revision(0) || self.instances.len() < LARGE_SERVICE_MIN {
            self.changes.0 = None;
            return;
        }
        let empty = || Box::new(RetainedChanges { since, instances: Vector::new() });
        let log = self.changes.0.get_or_insert_with(empty);
        let change = (revision, key);
        if log.instances.back() != Some(&change) {
            log.instances.push_back(change);
        }
        // After more changes, visiting the whole service costs little more.
        while self.instances.len() / 4 < log.instances.len()
            && let Some((oldest, _)) = log.instances.pop_front()
        {
            log.since = oldest;
        }
    }
}

impl PartialEq for ChangeLog {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for ChangeLog {}

/// The number of instances from which a service has deltas. The names of fewer unchanged nodes are
/// smaller than one changed instance.
pub const LARGE_SERVICE_MIN: usize = 32;
