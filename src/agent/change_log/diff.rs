//! Computes which definitions were added, updated or removed between two `LocalView`s.

use std::collections::BTreeMap;

use imbl::ordmap::DiffItem;
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::name::{CheckId, ServiceId};

use crate::LocalView;
use crate::change_log::DefinitionId;

pub(super) enum DefinitionChange<'a> {
    /// A service was added. `checks` is the number of checks added with it.
    ServiceAdded {
        service: &'a ServiceDefinition,
        checks: usize,
    },
    /// A service was updated. `fields` names the fields that changed.
    ServiceUpdated {
        service: &'a ServiceDefinition,
        fields: Vec<&'static str>,
    },
    /// A service was removed together with its checks.
    ServiceRemoved(&'a ServiceId),
    CheckAdded(&'a CheckDefinition),
    CheckUpdated(&'a CheckDefinition),
    CheckRemoved(&'a CheckDefinition),
}

impl DefinitionChange<'_> {
    /// Returns the service if it was added or renamed.
    pub(super) fn newly_named_service(&self) -> Option<&ServiceDefinition> {
        match self {
            Self::ServiceAdded { service, .. } => Some(service),
            Self::ServiceUpdated { service, fields } => fields.contains(&"name").then_some(service),
            Self::ServiceRemoved(_)
            | Self::CheckAdded(_)
            | Self::CheckUpdated(_)
            | Self::CheckRemoved(_) => None,
        }
    }
}

/// Returns the definition changes between two views. Checks that were added or removed together
/// with their service are not listed separately.
pub(super) fn diff_definitions<'a>(
    before: &'a LocalView,
    after: &'a LocalView,
) -> Vec<(DefinitionId, DefinitionChange<'a>)> {
    let is_new = |id: &ServiceId| !before.services.contains_key(id);
    let is_removed = |id: &ServiceId| !after.services.contains_key(id);
    // The number of checks of each newly added service.
    let mut check_counts: BTreeMap<&ServiceId, usize> = BTreeMap::new();
    let mut checks = Vec::new();
    for difference in before.checks.diff(&after.checks) {
        let (id, change): (&CheckId, _) = match difference {
            DiffItem::Add(id, check) => {
                match check.definition.service_id.as_ref().filter(|id| is_new(id)) {
                    Some(service) => {
                        *check_counts.entry(service).or_default() += 1;
                        continue;
                    }
                    None => (id, DefinitionChange::CheckAdded(&check.definition)),
                }
            }
            DiffItem::Update { old: (_, old), new: (id, new) } => {
                if old.definition == new.definition {
                    continue;
                }
                (id, DefinitionChange::CheckUpdated(&new.definition))
            }
            DiffItem::Remove(id, check) => {
                if check.definition.service_id.as_ref().is_some_and(is_removed) {
                    continue;
                }
                (id, DefinitionChange::CheckRemoved(&check.definition))
            }
        };
        checks.push((DefinitionId::Check(id.clone()), change));
    }
    let mut changes = Vec::new();
    for difference in before.services.diff(&after.services) {
        let (id, change) = match difference {
            DiffItem::Add(id, service) => {
                let (service, checks) =
                    (&*service.definition, check_counts.remove(id).unwrap_or_default());
                (id, DefinitionChange::ServiceAdded { service, checks })
            }
            DiffItem::Update { old: (_, old), new: (id, new) } => {
                let fields = changed_fields(&old.definition, &new.definition);
                if fields.is_empty() {
                    continue;
                }
                (id, DefinitionChange::ServiceUpdated { service: &new.definition, fields })
            }
            DiffItem::Remove(id, _) => (id, DefinitionChange::ServiceRemoved(id)),
        };
        changes.push((DefinitionId::Service(id.clone()), change));
    }
    changes.extend(checks);
    changes
}

/// Returns the names of the fields that differ between two service definitions.
fn changed_fields(before: &ServiceDefinition, after: &ServiceDefinition) -> Vec<&'static str> {
    let fields = [
        ("name", before.name != after.name),
        ("tags", before.tags != after.tags),
        ("address", before.address != after.address),
        ("port", before.port != after.port),
        ("ports", before.ports != after.ports),
        ("socket_path", before.socket_path != after.socket_path),
        ("priority", before.priority != after.priority),
        ("failback", before.failback != after.failback),
        ("locality", before.locality != after.locality),
        ("meta", before.meta != after.meta),
        ("weights", before.weights != after.weights),
        ("tagged_addresses", before.tagged_addresses != after.tagged_addresses),
        ("proxy", before.mesh != after.mesh),
        ("enable_tag_override", before.enable_tag_override != after.enable_tag_override),
    ];
    fields.into_iter().filter(|(_, is_changed)| *is_changed).map(|(field, _)| field).collect()
}
