//! LocalView × LocalView → which definitions came, changed and went.

use std::collections::BTreeMap;

use imbl::ordmap::DiffItem;
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::name::{CheckId, ServiceId};

use crate::LocalView;
use crate::change_log::DefinitionId;

pub(super) enum DefinitionChange<'a> {
    /// A service is there, with so many checks.
    ServiceAdded { service: &'a ServiceDefinition, checks: usize },
    /// These parts of a service are others.
    ServiceUpdated { service: &'a ServiceDefinition, fields: Vec<&'static str> },
    /// A service is gone, with its checks.
    ServiceRemoved(&'a ServiceId),
    /// A check is there.
    CheckAdded(&'a CheckDefinition),
    /// A check is another one.
    CheckUpdated(&'a CheckDefinition),
    /// A check is gone.
    CheckRemoved(&'a CheckDefinition),
}

/// All differences. Checks that come or go with their service are no differences of their own.
pub(super) fn diff_definitions<'a>(
    before: &'a LocalView,
    after: &'a LocalView,
) -> Vec<(DefinitionId, DefinitionChange<'a>)> {
    let is_new = |id: &ServiceId| !before.services.contains_key(id);
    let is_removed = |id: &ServiceId| !after.services.contains_key(id);
    // Checks of services that are new.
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

/// The parts of a service that differ, as its definition calls them.
fn changed_fields(before: &ServiceDefinition, after: &ServiceDefinition) -> Vec<&'static str> {
    let fields = [
        ("name", before.name != after.name),
        ("tags", before.tags != after.tags),
        ("address", before.address != after.address),
        ("port", before.port != after.port),
        ("meta", before.meta != after.meta),
        ("weights", before.weights != after.weights),
        ("tagged_addresses", before.tagged_addresses != after.tagged_addresses),
        ("proxy", before.mesh != after.mesh),
        ("enable_tag_override", before.enable_tag_override != after.enable_tag_override),
    ];
    fields.into_iter().filter(|(_, is_changed)| *is_changed).map(|(field, _)| field).collect()
}
