//! Decides which writes must wait for the result of a [pending](crate::lifecycle) check.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lictor_base::model::check::Check;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::marker::{AWAITED_CHECK_PREFIX, ENDING_MAINTENANCE_NAME};
use lictor_base::model::name::ServiceId;
use lictor_state::catalog::command::CheckRegistration;
use lictor_state::catalog::state::NodeEntry;

use crate::lifecycle::Phase;
use crate::maintenance::is_in_local_maintenance;
use crate::{LocalCheck, LocalView};

/// Returns whether a check stays out of the catalog until it has a result. A new instance is
/// registered with its pending checks as critical, so that it does not resolve before they pass. So
/// is a new address that no other check covers.
pub(super) fn is_registration_withheld(
    check: &LocalCheck,
    entry: &NodeEntry,
    local: &LocalView,
    moved: &BTreeSet<&ServiceId>,
) -> bool {
    let has_instance = |id: &ServiceId| {
        let both = entry.services.get(id).zip(local.services.get(id));
        both.is_some_and(|(stored, own)| stored.name == own.definition.name)
    };
    let owner = check.definition.service_id.as_ref();
    if check.life.phase == Phase::Returning && is_in_local_maintenance(local, owner) {
        // The maintenance check stays until the result arrives.
        return true;
    }
    (check.life.is_pending() || awaits_new_address(check, moved))
        && match owner {
            Some(id) => {
                has_instance(id) && (moved.contains(id) || !is_unchecked_move(id, entry, local))
            }
            // A server without services of its own still has the service `consul`.
            None if local.services.is_empty() => !entry.services.is_empty(),
            None => entry.services.keys().any(has_instance),
        }
}

/// Returns whether the instance's address is about to change, while none of its periodic checks is in
/// the catalog. That happens if a move also changes their IDs.
fn is_unchecked_move(id: &ServiceId, entry: &NodeEntry, local: &LocalView) -> bool {
    let periodic = local.checks_of(Some(id)).filter(|it| it.definition.probe.timing().is_some());
    let mut stored_checks = periodic.filter_map(|it| entry.checks.get(&it.definition.id));
    entry.services.get(id).is_some_and(|stored| local.has_moved_from(stored))
        && !stored_checks.any(|check| check.service.as_ref().is_some_and(|it| it.id == *id))
}

/// Returns whether another check keeps the instance at its old address, to which the results of
/// `check` no longer apply.
pub(super) fn awaits_new_address(check: &LocalCheck, moved: &BTreeSet<&ServiceId>) -> bool {
    check.definition.probe.timing().is_some()
        && check.definition.service_id.as_ref().is_some_and(|id| moved.contains(id))
}

/// Returns the instances whose new address waits for one of `checks`.
pub(super) fn find_moved_services<'a>(
    checks: impl Iterator<Item = &'a Arc<LocalCheck>>,
) -> BTreeSet<&'a ServiceId> {
    let moved = checks.filter(|check| check.life.phase == Phase::Moved);
    moved.filter_map(|check| check.definition.service_id.as_ref()).collect()
}

/// Returns the `stored` result of a moved instance with a mark, if it is healthy. A deploy that waits for
/// the instance then does not mistake it for a result from the new address.
pub(super) fn mark_retained_result(stored: &Check) -> Option<CheckRegistration> {
    (stored.status != HealthStatus::Critical).then(|| CheckRegistration {
        name: stored.name.clone(),
        notes: stored.notes.clone(),
        output: stored.output.clone(),
        service_id: stored.service.as_ref().map(|it| it.id.clone()),
        kind: stored.kind.clone(),
        settings: stored.settings.clone(),
        awaits_new_address: true,
        is_from_file: stored.is_from_file,
        ..CheckRegistration::new(stored.id.clone(), stored.status)
    })
}

/// Retains a failing check, a maintenance check or the check of an old address in the catalog while the
/// checks that take its place are pending.
pub(super) struct RemovalFilter<'a> {
    local: &'a LocalView,
    /// One pending check of each owner. Computed on demand, because it
    /// takes a scan of all checks and most syncs remove none.
    pending: OnceCell<BTreeMap<Option<&'a ServiceId>, &'a LocalCheck>>,
}

impl<'a> RemovalFilter<'a> {
    pub(super) fn new(local: &'a LocalView) -> Self {
        Self { local, pending: OnceCell::new() }
    }

    /// Returns whether a move has replaced the healthy `check` with one that has another ID.
    pub(super) fn is_needed_for_old_address(&self, check: &Check) -> bool {
        let has_moved = |id| !find_moved_services(self.local.checks_of(Some(id))).is_empty();
        check.status != HealthStatus::Critical
            && check.service.as_ref().is_some_and(|it| has_moved(&it.id))
    }

    pub(super) fn is_withheld(&self, check: &Check) -> bool {
        if check.status == HealthStatus::Passing {
            return false;
        }
        if self.is_unseen_handover(check) {
            return true;
        }
        let has_pending = |owner| self.local.checks_of(owner).any(|it| it.life.is_pending());
        has_pending(None) || has_pending(check.service.as_ref().map(|service| &service.id))
    }

    /// Returns the maintenance checks that report the reruns. If `replaces_node_maintenance`,
    /// every pending instance gets one, so that a slow check delays no other instance.
    pub(super) fn plan_ending_maintenance(
        &self,
        entry: &NodeEntry,
        replaces_node_maintenance: bool,
    ) -> Vec<CheckRegistration> {
        let checks = self.pending().iter().filter_map(|(owner, awaited)| {
            let owner = match owner {
                Some(id) => Some(&entry.services.get(*id)?.id),
                None => None,
            };
            let check = build_ending_maintenance(owner, awaited)?;
            let is_needed = match entry.checks.get(&check.id) {
                Some(stored)
                    if stored.is_cluster_maintenance() || self.is_unseen_handover(stored) =>
                {
                    false
                }
                Some(stored) => !stored.is_ending_maintenance(),
                None => replaces_node_maintenance,
            };
            (is_needed && !self.local.checks.contains_key(&check.id)).then_some(check)
        });
        checks.collect()
    }

    /// The agent task must see the end of cluster maintenance first, to start the reruns.
    fn is_unseen_handover(&self, check: &Check) -> bool {
        let seen = self.local.cluster_maintenance.get(&check.id);
        is_handed_over(check) && seen.is_none_or(|seen| **seen != *check)
    }

    fn pending(&self) -> &BTreeMap<Option<&'a ServiceId>, &'a LocalCheck> {
        self.pending.get_or_init(|| {
            let pending = self.local.checks.values().filter(|check| check.life.is_pending());
            pending.map(|check| (check.definition.service_id.as_ref(), &**check)).collect()
        })
    }
}

fn build_ending_maintenance(
    owner: Option<&ServiceId>,
    awaited: &LocalCheck,
) -> Option<CheckRegistration> {
    let notes = format!("{AWAITED_CHECK_PREFIX}`{}`", awaited.definition.id);
    CheckRegistration::for_maintenance(owner, ENDING_MAINTENANCE_NAME, notes)
}

/// Returns whether the servers have registered `check` to make this agent rerun an instance's checks.
pub(crate) fn is_handed_over(check: &Check) -> bool {
    check.is_ending_maintenance() && !check.notes.starts_with(AWAITED_CHECK_PREFIX)
}
