//! Decides whether the persisted result of a periodic check still applies after a restart.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::definition::{CheckDefinition, Probe};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::CheckId;
use lictor_base::model::time::Now;
use lictor_base::supervise::process::wall_time;

use crate::local::{self, CheckChange};
use crate::pending::{PendingResult, find_failover_triggers, is_initially_unknown, set_pending};
use crate::store::{PersistedCheckState, PersistedRun};
use crate::task::AgentTask;
use crate::threshold::ResultStreak;

impl AgentTask {
    /// Resumes the thresholds of the checks with a recent result. Marks the checks with an expired
    /// result, or with none, as pending.
    pub(super) fn resume_or_expire_results(
        &mut self,
        states: &BTreeMap<CheckId, PersistedCheckState>,
    ) {
        let (now, wall) = (self.clock.now(), wall_time());
        let failover_triggers = find_failover_triggers(&self.local);
        for (id, check) in &self.local.checks.clone() {
            let CheckDefinition { service_id, probe, .. } = &*check.definition;
            if failover_triggers.contains(service_id)
                && (probe.timing().is_some() || matches!(probe, Probe::Ttl { .. }))
            {
                self.local.starting_checks.insert(id.clone());
            }
            let run = states.get(id).and_then(|state| state.last_run.as_ref());
            let Some((run, lifetime)) = run.zip(result_lifetime(&check.definition)) else {
                // Any other status has an unknown age. Keep it, so that an upgrade removes nothing.
                if check.status == HealthStatus::Critical && is_initially_unknown(check) {
                    set_pending(&mut self.local, id, Some(PendingResult::Required));
                }
                continue;
            };
            // The result lies in the future if the clock was set back.
            let age = wall.since(run.at).max(run.at.since(wall));
            if age <= lifetime && run.boot_id == self.boot_id {
                self.tracker.resume_last_result(id, run.at, run.streak);
                self.resumed_checks.insert(id.clone());
                continue;
            }
            self.expire_result(id, now);
            set_pending(&mut self.local, id, Some(PendingResult::Expired));
            self.expiry_due = Some(now.after(EXPIRY_GRACE));
        }
    }

    /// Expires the resumed results if the restart took so long that the node has failed. They would
    /// then return instances to DNS, instead of keeping them there.
    pub(super) fn expire_resumed_results_if_node_failed(&mut self) -> CheckChange {
        if !self.is_own_node_failed() || self.resumed_checks.is_empty() {
            return CheckChange::Unchanged;
        }
        for id in std::mem::take(&mut self.resumed_checks) {
            let is_affected = self.local.checks.get(&id).is_some_and(|check| {
                check.status != HealthStatus::Critical
                    && result_lifetime(&check.definition).is_some()
            });
            if is_affected {
                self.expire_result(&id, self.clock.now());
            }
        }
        CheckChange::Status
    }

    fn is_own_node_failed(&self) -> bool {
        self.reader.load().node(self.options.node.folded()).is_some_and(|it| it.is_marked_failed())
    }

    fn expire_result(&mut self, id: &CheckId, now: Now) {
        let output = if self.local.discard_check_output { "" } else { EXPIRED_OUTPUT };
        local::set_check_result(&mut self.local, id, HealthStatus::Critical, output.to_owned());
        self.tracker.record_status(id, HealthStatus::Critical, now);
        self.tracker.resume_last_result(id, Now(0), ResultStreak::Empty);
    }

    /// Releases the critical status of the checks that still have only an expired result to the
    /// catalog. A failover is permanent, so a check that could cause one waits for its result.
    pub(super) fn fail_expired_checks_if_due(&mut self, now: Now) -> CheckChange {
        if self.expiry_due.take_if(|due| *due <= now).is_none() {
            return CheckChange::Unchanged;
        }
        let exempt = find_failover_triggers(&self.local);
        for (id, check) in &self.local.checks.clone() {
            if check.pending == Some(PendingResult::Expired)
                && (!exempt.contains(&check.definition.service_id) || self.is_own_node_failed())
            {
                set_pending(&mut self.local, id, None);
            }
        }
        CheckChange::Confirmed
    }

    /// Returns the latest run of each periodic check, for persisting.
    pub(super) fn last_runs(&self) -> BTreeMap<CheckId, PersistedRun> {
        let runs = self.tracker.last_results().map(|(id, at, streak)| {
            let is_pending = self.local.checks.get(id).is_some_and(|check| check.pending.is_some());
            let at = if is_pending { Now(0) } else { at };
            (id.clone(), PersistedRun { at, boot_id: self.boot_id.clone(), streak })
        });
        runs.collect()
    }
}

/// Returns how long a persisted result stays valid, or `None` if the check is not periodic.
pub(super) fn result_lifetime(definition: &CheckDefinition) -> Option<Duration> {
    Some(definition.probe.timing()?.interval.saturating_mul(LIFETIME_INTERVALS).max(LIFETIME_MIN))
}

const LIFETIME_INTERVALS: u32 = 3;

const LIFETIME_MIN: Duration = Duration::from_secs(30);

/// How long the catalog retains an expired result after startup. A healthy target usually responds
/// sooner, and then loses neither its DNS records nor its sessions.
const EXPIRY_GRACE: Duration = Duration::from_secs(1);

const EXPIRED_OUTPUT: &str = "The last result expired while the agent was not running";
