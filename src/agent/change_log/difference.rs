//! LocalView × LocalView → which definitions came, changed and went.

use std::collections::BTreeMap;

use imbl::ordmap::DiffItem;
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::name::{CheckId, ServiceId};

use crate::LocalView;
use crate::change_log::DefinitionId;

pub(super) enum Changed<'a> {
    /// A service is there, with so many checks.
    ServiceCame { service: &'a ServiceDefinition, checks: usize },
    /// These parts of a service are others.
    Service { service: &'a ServiceDefinition, what: Vec<&'static str> },
    /// A service is gone, with its checks.
    ServiceWent(&'a ServiceId),
    /// A check is there.
    CheckCame(&'a CheckDefinition),
    /// A check is another one.
    Check(&'a CheckDefinition),
    /// A check is gone.
    CheckWent(&'a CheckDefinition),
}

/// All differences. Checks that come or go with their service are no differences of their own.
pub(super) fn differences<'a>(
    before: &'a LocalView,
    after: &'a LocalView,
) -> Vec<(DefinitionId, Changed<'a>)> {
    let is_new = |id: &ServiceId| !before.services.contains_key(id);
    let is_gone = |id: &ServiceId| !after.services.contains_key(id);
    // Checks of services that are new.
    let mut own: BTreeMap<&ServiceId, usize> = BTreeMap::new();
    let mut checks = Vec::new();
    for difference in before.checks.diff(&after.checks) {
        let (id, changed): (&CheckId, _) = match difference {
            DiffItem::Add(id, check) => {
                match check.definition.service_id.as_ref().filter(|id| is_new(id)) {
                    Some(service) => {
                        *own.entry(service).or_default() += 1;
                        continue;
                    }
                    None => (id, Changed::CheckCame(&check.definition)),
                }
            }
            DiffItem::Update { old: (_, old), new: (id, new) } => {
                if old.definition == new.definition {
                    continue;
                }
                (id, Changed::Check(&new.definition))
            }
            DiffItem::Remove(id, check) => {
                if check.definition.service_id.as_ref().is_some_and(is_gone) {
                    continue;
                }
                (id, Changed::CheckWent(&check.definition))
            }
        };
        checks.push((DefinitionId::Check(id.clone()), changed));
    }
    let mut found = Vec::new();
    for difference in before.services.diff(&after.services) {
        let (id, changed) = match difference {
            DiffItem::Add(id, service) => {
                let (service, checks) = (&*service.definition, own.remove(id).unwrap_or_default());
                (id, Changed::ServiceCame { service, checks })
            }
            DiffItem::Update { old: (_, old), new: (id, new) } => {
                let what = parts_changed(&old.definition, &new.definition);
                if what.is_empty() {
                    continue;
                }
                (id, Changed::Service { service: &new.definition, what })
            }
            DiffItem::Remove(id, _) => (id, Changed::ServiceWent(id)),
        };
        found.push((DefinitionId::Service(id.clone()), changed));
    }
    found.extend(checks);
    found
}

/// The parts of a service that differ, as its definition calls them.
fn parts_changed(before: &ServiceDefinition, after: &ServiceDefinition) -> Vec<&'static str> {
    let parts = [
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
    parts.into_iter().filter(|(_, is_changed)| *is_changed).map(|(part, _)| part).collect()
}
