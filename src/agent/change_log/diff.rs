//! Computes which definitions were added, updated or removed between two `LocalView`s.

use std::collections::BTreeMap;

use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_state::catalog::diff::diff_maps;

use crate::LocalView;
use crate::change_log::DefinitionId;

/// A definition before and after a change.
#[derive(Clone, Copy)]
pub(super) enum DefinitionChange<'a> {
    /// Also has the number of checks that were added or removed with the service.
    Service([Option<&'a ServiceDefinition>; 2], usize),
    Check([Option<&'a CheckDefinition>; 2]),
}

/// Returns the definition changes between two views. Checks that were added or removed together
/// with their service are not listed separately.
pub(super) fn diff_definitions<'a>(
    before: &'a LocalView,
    after: &'a LocalView,
) -> Vec<(DefinitionId, DefinitionChange<'a>)> {
    let mut services = Vec::new();
    let mut checks = Vec::new();
    let mut counts = BTreeMap::new();
    for (id, old, new) in diff_maps(&before.checks, &after.checks) {
        let [old, new] = [old, new].map(|check| check.map(|it| &*it.definition));
        if let Some(owner) = old.xor(new).and_then(|it| it.service_id.as_ref())
            && before.services.contains_key(owner) != after.services.contains_key(owner)
        {
            *counts.entry(owner).or_default() += 1;
        } else if old != new {
            checks.push((DefinitionId::Check(id.clone()), DefinitionChange::Check([old, new])));
        }
    }
    for (id, old, new) in diff_maps(&before.services, &after.services) {
        let [old, new] = [old, new].map(|service| service.map(|it| &*it.definition));
        if old.zip(new).is_none_or(|(old, new)| !changed_fields(old, new).is_empty()) {
            let change = DefinitionChange::Service([old, new], counts.remove(id).unwrap_or(0));
            services.push((DefinitionId::Service(id.clone()), change));
        }
    }
    [services, checks].concat()
}

/// Returns the names of the fields that differ between two service definitions.
pub(super) fn changed_fields(before: &ServiceDefinition, after: &ServiceDefinition) -> String {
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
    fields.into_iter().filter(|it| it.1).map(|it| it.0).collect::<Vec<_>>().join(",")
}
