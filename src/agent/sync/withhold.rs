//! Decides which writes must wait for the result of a [pending](crate::pending) check.

use std::cell::OnceCell;

use lictor_base::model::check::Check;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::ServiceId;
use lictor_state::catalog::state::NodeEntry;

use crate::pending::CheckOwners;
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
    /// Computed on demand, because it takes a scan of all checks and most syncs remove none.
    pending_owners: OnceCell<CheckOwners>,
}

impl<'a> RemovalFilter<'a> {
    pub(super) fn new(local: &'a LocalView) -> Self {
        Self { local, pending_owners: OnceCell::new() }
    }

    pub(super) fn is_withheld(&self, check: &Check) -> bool {
        if check.status == HealthStatus::Passing {
            return false;
        }
        // The agent task must see the end of cluster maintenance first, to start the reruns.
        let seen = self.local.cluster_maintenance.get(&check.id);
        if check.is_ending_maintenance() && seen.is_none_or(|seen| **seen != *check) {
            return true;
        }
        let owners = self.pending_owners.get_or_init(|| {
            let pending = self.local.checks.values().filter(|check| check.pending.is_some());
            pending.map(|check| check.definition.service_id.clone()).collect()
        });
        owners.contains(&None)
            || match &check.service {
                Some(service) => owners.contains(&Some(service.id.clone())),
                None => check.is_maintenance() && !owners.is_empty(),
            }
    }
}
