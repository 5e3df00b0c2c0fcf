//! Decides which writes must wait for the result of a [pending](crate::pending) check.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use lictor_base::model::check::Check;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::marker::{AWAITED_CHECK_PREFIX, ENDING_MAINTENANCE_NAME};
use lictor_base::model::name::{CheckId, ServiceId};
use lictor_state::catalog::command::CheckRegistration;
use lictor_state::catalog::state::NodeEntry;

use crate::{LocalCheck, LocalView};

/// Returns whether the registration of `check` must wait for its result. A new instance is
/// registered with its pending checks as critical, so that it does not resolve before they pass.
pub(super) fn is_registration_withheld(
    entry: &NodeEntry,
    local: &LocalView,
    check: &LocalCheck,
) -> bool {
    let is_in_catalog = |id: &ServiceId| {
        let both = entry.services.get(id).zip(local.services.get(id));
        both.is_some_and(|(stored, own)| stored.name == own.definition.name)
    };
    check.pending.is_some()
        && match &check.definition.service_id {
            Some(id) => is_in_catalog(id),
            // A server without services of its own still has the service `consul`.
            None if local.services.is_empty() => !entry.services.is_empty(),
            None => entry.services.keys().any(is_in_catalog),
        }
}

/// Retains a failing check or a maintenance check in the catalog while the checks that take its
/// place are pending.
pub(super) struct RemovalFilter<'a> {
    local: &'a LocalView,
    /// One pending check of each owner. Computed on demand, because it takes a scan of all checks
    /// and most syncs remove none.
    pending: OnceCell<BTreeMap<Option<&'a ServiceId>, &'a CheckId>>,
}

impl<'a> RemovalFilter<'a> {
    pub(super) fn new(local: &'a LocalView) -> Self {
        Self { local, pending: OnceCell::new() }
    }

    pub(super) fn is_withheld(&self, check: &Check) -> bool {
        if check.status == HealthStatus::Passing {
            return false;
        }
        // The agent task must see the end of cluster maintenance first, to start the reruns.
        let seen = self.local.cluster_maintenance.get(&check.id);
        if is_handed_over(check) && seen.is_none_or(|seen| **seen != *check) {
            return true;
        }
        let pending = self.pending();
        pending.contains_key(&None)
            || match &check.service {
                Some(service) => pending.contains_key(&Some(&service.id)),
                None => {
                    check.is_maintenance()
                        && !pending.is_empty()
                        && pending.len() == self.local.services.len()
                }
            }
    }

    /// Returns the checks that exclude the pending instances once the node's maintenance check is
    /// removed, so that a slow check delays no other instance.
    pub(super) fn plan_instance_maintenance(&self, entry: &NodeEntry) -> Vec<CheckRegistration> {
        let checks = self.pending().iter().filter_map(|(owner, id)| {
            let service = entry.services.get((*owner)?)?;
            let notes = format!("{AWAITED_CHECK_PREFIX}`{id}`");
            CheckRegistration::for_maintenance(Some(&service.id), ENDING_MAINTENANCE_NAME, notes)
        });
        let exists =
            |id: &CheckId| entry.checks.contains_key(id) || self.local.checks.contains_key(id);
        checks.filter(|check| !exists(&check.id)).collect()
    }

    fn pending(&self) -> &BTreeMap<Option<&'a ServiceId>, &'a CheckId> {
        self.pending.get_or_init(|| {
            let pending = self.local.checks.iter().filter(|(_, check)| check.pending.is_some());
            pending.map(|(id, check)| (check.definition.service_id.as_ref(), id)).collect()
        })
    }
}

/// Returns whether the servers have registered `check` to make this agent rerun an instance's checks.
pub(crate) fn is_handed_over(check: &Check) -> bool {
    check.is_ending_maintenance() && !check.notes.starts_with(AWAITED_CHECK_PREFIX)
}
