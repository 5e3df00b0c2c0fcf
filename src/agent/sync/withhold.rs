//! Decides which writes must wait for the result of a [pending](crate::lifecycle) check.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use lictor_base::model::check::{Check, redacted_first_line};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::marker::{
    AWAITED_CHECK_PREFIX, ENDING_MAINTENANCE_NAME, FAILED_RERUN_INFIX,
};
use lictor_base::model::name::ServiceId;
use lictor_state::catalog::command::CheckRegistration;
use lictor_state::catalog::state::NodeEntry;

use crate::lifecycle::Phase;
use crate::sync::SyncScope;
use crate::{LocalCheck, LocalView};

/// Keeps a check out of the catalog until it has a result.
pub(super) struct RegistrationFilter<'a> {
    entry: Option<&'a NodeEntry>,
    local: &'a LocalView,
    /// One awaited check of each owner that is starting after maintenance.
    returning: BTreeMap<Option<&'a ServiceId>, &'a LocalCheck>,
    has_returning_primary: bool,
}

impl<'a> RegistrationFilter<'a> {
    /// `scope` must include all pending checks.
    pub(super) fn new(
        entry: Option<&'a NodeEntry>,
        local: &'a LocalView,
        scope: &SyncScope,
    ) -> Self {
        let checks = scope.checks.iter().filter_map(|id| local.checks.get(id));
        let checks = checks.filter(|check| check.life.phase == Phase::Returning);
        let returning = checks.map(|it| (it.definition.service_id.as_ref(), &**it)).collect();
        let mut filter = Self { entry, local, returning, has_returning_primary: false };
        filter.has_returning_primary = !filter.returning.is_empty()
            && local.services.keys().any(|id| filter.is_returning_primary(id));
        filter
    }

    /// A new instance is registered with its pending checks as critical, so that it does not resolve
    /// before they pass, unless [`Self::plan_maintenance`] covers it.
    pub(super) fn is_withheld(&self, check: &LocalCheck) -> bool {
        let owner = check.definition.service_id.as_ref();
        let is_new = check.awaits_first_result() || check.life.phase == Phase::Added;
        // A critical check would make the standby that serves meanwhile wait for the primary.
        if is_new && owner.map_or(self.has_returning_primary, |id| self.is_returning_primary(id)) {
            return true;
        }
        check.life.is_pending()
            && (self.find_awaited_check(owner).is_some() || self.is_in_catalog(owner))
    }

    /// Returns the maintenance check with which a starting instance enters the catalog, as after a
    /// leave.
    pub(super) fn plan_maintenance(&self, id: &ServiceId) -> Option<CheckRegistration> {
        let check = build_ending_maintenance(Some(id), self.find_awaited_check(Some(id))?)?;
        (!self.local.checks.contains_key(&check.id)).then_some(check)
    }

    fn find_awaited_check(&self, owner: Option<&ServiceId>) -> Option<&LocalCheck> {
        self.returning.get(&owner).or_else(|| self.returning.get(&None)).copied()
    }

    fn is_returning_primary(&self, id: &ServiceId) -> bool {
        self.find_awaited_check(Some(id)).is_some()
            && self.local.services.get(id).is_some_and(|it| !it.definition.failback.0)
    }

    /// Returns whether the catalog has the instance, or any instance of the node.
    fn is_in_catalog(&self, owner: Option<&ServiceId>) -> bool {
        let Some(entry) = self.entry else { return false };
        let has_instance = |id: &ServiceId| {
            let both = entry.services.get(id).zip(self.local.services.get(id));
            both.is_some_and(|(stored, own)| stored.name == own.definition.name)
        };
        match owner {
            Some(id) => has_instance(id),
            // A server without services of its own still has the service `consul`.
            None if self.local.services.is_empty() => !entry.services.is_empty(),
            None => entry.services.keys().any(has_instance),
        }
    }
}

/// Retains a failing check or a maintenance check in the catalog while the checks that take its
/// place are pending.
pub(super) struct RemovalFilter<'a> {
    local: &'a LocalView,
    /// One pending check of each owner, preferably one that has failed its rerun. Computed on
    /// demand, because it takes a scan of all checks and most syncs remove none.
    pending: OnceCell<BTreeMap<Option<&'a ServiceId>, &'a LocalCheck>>,
}

impl<'a> RemovalFilter<'a> {
    pub(super) fn new(local: &'a LocalView) -> Self {
        Self { local, pending: OnceCell::new() }
    }

    pub(super) fn is_withheld(&self, check: &Check) -> bool {
        if check.status == HealthStatus::Passing {
            return false;
        }
        if self.is_unseen_handover(check) {
            return true;
        }
        let pending = self.pending();
        pending.contains_key(&None)
            || pending.contains_key(&check.service.as_ref().map(|service| &service.id))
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
            let has_failed = has_failed_rerun(awaited);
            let check = build_ending_maintenance(owner, awaited)?;
            let is_needed = match entry.checks.get(&check.id) {
                Some(stored)
                    if stored.is_cluster_maintenance() || self.is_unseen_handover(stored) =>
                {
                    false
                }
                Some(stored) if has_failed => !stored.reports_failed_rerun(),
                Some(stored) => !stored.is_ending_maintenance(),
                None => has_failed || replaces_node_maintenance,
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
            let pending = || self.local.checks.values().filter(|check| check.life.is_pending());
            let failed_last = pending().chain(pending().filter(|check| has_failed_rerun(check)));
            failed_last.map(|check| (check.definition.service_id.as_ref(), &**check)).collect()
        })
    }
}

fn build_ending_maintenance(
    owner: Option<&ServiceId>,
    awaited: &LocalCheck,
) -> Option<CheckRegistration> {
    let mut notes = format!("{AWAITED_CHECK_PREFIX}`{}`", awaited.definition.id);
    if has_failed_rerun(awaited) {
        let output = redacted_first_line(&awaited.output);
        notes.extend([FAILED_RERUN_INFIX, if output.is_empty() { "" } else { ": " }, &output]);
    }
    CheckRegistration::for_maintenance(owner, ENDING_MAINTENANCE_NAME, notes)
}

fn has_failed_rerun(check: &LocalCheck) -> bool {
    check.life.phase == Phase::Returning && check.life.has_run
}

/// Returns whether the servers have registered `check` to make this agent rerun an instance's checks.
pub(crate) fn is_handed_over(check: &Check) -> bool {
    check.is_ending_maintenance() && !check.notes.starts_with(AWAITED_CHECK_PREFIX)
}
