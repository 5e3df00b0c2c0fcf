//! Finds the writes of a sync that concern a process or a machine that may still be starting.

use std::collections::BTreeSet;
use std::time::Duration;

use lictor_base::model::check::is_maintenance_id;
use lictor_base::model::health::HealthStatus::Critical;
use lictor_base::model::limits::PRIMARY_RETURN_TIME;
use lictor_base::model::name::{CheckId, ServiceId};
use lictor_base::model::time::Now;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::{CheckRegistration, Deregistration, DeregistrationTarget};
use lictor_state::catalog::state::NodeEntry;

use crate::LocalView;
use crate::lifecycle::Lifecycle;
use crate::sync::SyncPlan;

/// Keeps a sync from replacing a primary with `failback = false` that is only starting.
pub(super) struct GracePlanner<'a> {
    pub(super) entry: Option<&'a NodeEntry>,
    pub(super) local: &'a LocalView,
    /// The time of the first sync. Before that, any failure may date from before the agent started.
    pub(super) synced_since: Option<Now>,
    pub(super) now: Now,
}

impl GracePlanner<'_> {
    /// Gives the plan's checks their graces, and lists the primaries that no check can cover.
    pub(super) fn add_graces(&self, plan: &mut SyncPlan) {
        for check in plan.checks_mut() {
            check.grace = self.grace(check);
        }
        plan.awaited_primaries = self.find_renamed_primaries(&plan.commands);
    }

    fn grace(&self, check: &CheckRegistration) -> Option<Duration> {
        let own = self.local.checks.get(&check.id)?;
        let owner = check.service_id.as_ref();
        if check.status != Critical
            || check.mirrors_maintenance
            || is_maintenance_id(check.id.as_str())
            || !self.has_primary(owner)
        {
            return None;
        }
        let is_booting = self
            .synced_since
            .is_none_or(|since| own.life.is_booting && self.now.since(since) < PRIMARY_RETURN_TIME);
        let stored = self.entry.and_then(|entry| entry.checks.get(&check.id));
        let is_starting = is_booting
            || stored.is_some_and(|it| it.mirrors_maintenance)
            || check.has_result == Some(false)
            || (!own.has_passed_before && self.has_absent_primary(owner));
        let time = Lifecycle::time_to_pass(own, self.now).unwrap_or_default();
        is_starting.then_some(time.max(PRIMARY_RETURN_TIME))
    }

    /// Returns whether the instance, or any instance of the node, is a primary.
    fn has_primary(&self, owner: Option<&ServiceId>) -> bool {
        match owner {
            Some(id) => self.local.services.get(id).is_some_and(|it| !it.definition.failback.0),
            None => self.local.services.values().any(|it| !it.definition.failback.0),
        }
    }

    /// Returns whether such a primary is in maintenance or starting, so that a new check may be
    /// unable to pass.
    fn has_absent_primary(&self, owner: Option<&ServiceId>) -> bool {
        let checks = self.entry.iter().flat_map(|entry| entry.checks.values());
        let mut checks = checks.filter(|it| it.counts_as_maintenance() || it.grace_end.is_some());
        checks.any(|check| {
            check.service.as_ref().is_none_or(|it| {
                owner.is_none_or(|id| *id == it.id) && self.has_primary(Some(&it.id))
            })
        })
    }

    /// Returns the primaries that `commands` deregister only to register them with a new ID.
    fn find_renamed_primaries(&self, commands: &[Command]) -> BTreeSet<ServiceId> {
        let renamed = commands.iter().filter_map(|command| {
            let Command::Deregister(Deregistration { target, .. }) = command else { return None };
            let DeregistrationTarget::Service(id) = target else { return None };
            let stored = &self.entry?.services;
            let old = stored.get(id).filter(|it| !it.failback.0)?;
            let has_new_id = self.local.services.values().map(|it| &it.definition).any(|new| {
                (&new.name, new.priority) == (&old.name, old.priority)
                    && !stored.contains_key(&new.id)
            });
            (has_new_id || self.synced_since.is_none()).then(|| id.clone())
        });
        renamed.collect()
    }
}

/// Returns the checks that have not run since the agent started, although `commands` must
/// register them or their instance, as after a leave.
pub(super) fn find_unverified_checks(commands: &[Command], local: &LocalView) -> Vec<CheckId> {
    let written = super::SyncScope::from_commands(commands);
    let of_services = written.services.iter().flat_map(|id| local.checks_of(Some(id)));
    let checks = written.checks.iter().filter_map(|id| local.checks.get(id)).chain(of_services);
    let unverified = checks.filter(|check| check.life.is_booting && !check.life.has_run);
    let ids: BTreeSet<_> = unverified.map(|check| check.definition.id.clone()).collect();
    ids.into_iter().collect()
}
