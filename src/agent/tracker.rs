//! Tracks the runtime state of each check: thresholds, TTL deadlines and the run in progress.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use lictor_base::model::definition::CheckDefinition;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::CheckId;
use lictor_base::model::time::Now;
use lictor_state::catalog::diff::diff_maps;
use tokio_util::sync::CancellationToken;

use crate::damping::FlapDamper;
use crate::lifecycle::Lifecycle;
use crate::schedule::{CheckSchedule, DueRun, ProbeLane, QueueId};
use crate::threshold::{ResultStreak, StatusThreshold};
use crate::{CheckConcurrency, LocalCheck, LocalView};

/// The scheduling and runtime state of all local checks.
#[derive(Debug)]
pub(crate) struct CheckTracker {
    checks: BTreeMap<CheckId, TrackedCheck>,
    schedule: CheckSchedule,
    /// The expiry times of TTL checks, earliest first.
    ttl_deadlines: BTreeSet<(Now, CheckId)>,
    /// The local checks as of the last `reconcile_with_local_view`. The next call compares against
    /// them to find the checks that changed.
    tracked: OrdMap<CheckId, Arc<LocalCheck>>,
}

#[derive(Debug)]
struct TrackedCheck {
    /// The definition for which this state was created.
    definition: Arc<CheckDefinition>,
    threshold: StatusThreshold,
    /// The wall-clock time of the latest probe result.
    last_result_at: Option<Now>,
    damper: FlapDamper,
    /// When the TTL check expires unless it is updated. `None` for other checks and after expiry.
    ttl_deadline: Option<Now>,
    /// When the check became critical, or was last registered. `None` if it is not critical.
    critical_since: Option<Now>,
    /// Whether the check has failed at least once since it was defined.
    has_failed: bool,
    /// The time of the latest run that a registration has requested.
    requested_run: Option<Now>,
    /// Cancels the run in progress, if any.
    cancel: Option<CancellationToken>,
}

impl CheckTracker {
    pub(crate) fn new(seed: u64, concurrency: CheckConcurrency) -> Self {
        Self {
            checks: BTreeMap::new(),
            schedule: CheckSchedule::new(seed, concurrency),
            ttl_deadlines: BTreeSet::new(),
            tracked: OrdMap::new(),
        }
    }

    /// Updates the tracker to match `local`. Schedules new and redefined checks, and drops removed
    /// checks and cancels their runs.
    pub(crate) fn reconcile_with_local_view(&mut self, local: &LocalView, now: Now) {
        let before = std::mem::replace(&mut self.tracked, local.checks.clone());
        for (id, _, new) in diff_maps(&before, &local.checks) {
            if let Some(check) = new {
                self.start_tracking_check(id, check, now);
            } else {
                self.schedule.remove(id);
                self.stop_tracking_check(id);
            }
        }
    }

    fn start_tracking_check(&mut self, id: &CheckId, check: &LocalCheck, now: Now) {
        if let Some(run) = self.checks.get_mut(id)
            && Arc::ptr_eq(&run.definition, &check.definition)
        {
            self.schedule.set_source(id, check.origin);
            return run.record_status(check.status, now);
        }
        let last_result_at = self.checks.get(id).and_then(|run| run.last_result_at);
        self.stop_tracking_check(id);
        match check.definition.probe.timing() {
            Some(timing) => {
                let lane = ProbeLane::from_probe(&check.definition.probe);
                let queue = QueueId { lane, source: check.origin };
                self.schedule.insert(id, timing.interval, queue, now);
            }
            None => self.schedule.remove(id),
        }
        let mut run = TrackedCheck {
            definition: Arc::clone(&check.definition),
            threshold: StatusThreshold::new(&check.definition),
            ttl_deadline: ttl_deadline(&check.definition, now),
            last_result_at,
            damper: FlapDamper::default(),
            critical_since: None,
            has_failed: false,
            requested_run: None,
            cancel: None,
        };
        run.record_status(check.status, now);
        self.ttl_deadlines.extend(run.ttl_deadline.map(|deadline| (deadline, id.clone())));
        self.checks.insert(id.clone(), run);
    }

    /// Cancels a check's run in progress, and drops its state.
    fn stop_tracking_check(&mut self, id: &CheckId) {
        let Some(mut run) = self.checks.remove(id) else { return };
        run.cancel_run();
        if let Some(deadline) = run.ttl_deadline {
            self.ttl_deadlines.remove(&(deadline, id.clone()));
        }
    }

    /// Cancels all runs in progress.
    pub(crate) fn cancel_runs(&mut self) {
        self.checks.values_mut().for_each(TrackedCheck::cancel_run);
    }

    /// Returns the runs that are due, each with its check definition and a cancellation token.
    pub(crate) fn take_due_runs(
        &mut self,
        now: Now,
        stop: &CancellationToken,
    ) -> Vec<(DueRun, Arc<CheckDefinition>, CancellationToken)> {
        let mut runs = Vec::new();
        for due in self.schedule.start_due_runs(now) {
            let Some(run) = self.checks.get_mut(&due.id) else {
                self.schedule.finish_run(&due);
                continue;
            };
            let cancel = stop.child_token();
            run.cancel = Some(cancel.clone());
            runs.push((due, Arc::clone(&run.definition), cancel));
        }
        runs
    }

    /// Records that a run has finished, and schedules any retry. Returns the result of
    /// [`Lifecycle::finish_run`], or `None` if the run was cancelled or stale.
    pub(crate) fn finish_run(
        &mut self,
        due: &DueRun,
        result: Option<(&LocalCheck, HealthStatus)>,
        now: Now,
        wall_time: Now,
    ) -> Option<(Lifecycle, Option<HealthStatus>)> {
        if !self.schedule.finish_run(due) {
            return None;
        }
        let run = self.checks.get_mut(&due.id)?;
        run.cancel = None;
        self.schedule.set_postponed(&due.id, result.is_none(), now);
        let (check, result) = result?;
        run.last_result_at = Some(wall_time);
        let (life, status) = Lifecycle::finish_run(check, &mut run.threshold, result, now);
        let lane = ProbeLane::from_probe(&check.definition.probe);
        if let Some(retry) = life.next_retry(lane, now.since(due.started), now) {
            self.schedule.run_by(&due.id, retry);
        }
        Some((life, status))
    }

    /// Runs a check now instead of any run in progress. The next result continues `streak`.
    pub(crate) fn restart(&mut self, id: &CheckId, streak: ResultStreak, now: Now) {
        let Some(run) = self.checks.get_mut(id) else { return };
        run.cancel_run();
        run.threshold.streak = streak;
        self.schedule.restart(id, now);
    }

    pub(crate) fn streak(&self, id: &CheckId) -> ResultStreak {
        self.checks.get(id).map_or(ResultStreak::Empty, |run| run.threshold.streak)
    }

    pub(crate) fn run_now(&mut self, id: &CheckId, now: Now) {
        self.schedule.run_by(id, now);
    }

    /// Handles a repeated registration, which may come from a restarted program. A critical check
    /// runs at once, and its `deregister_critical_service_after` starts again.
    pub(crate) fn renew_registration(&mut self, id: &CheckId, now: Now) {
        let Some(run) = self.checks.get_mut(id).filter(|it| it.critical_since.is_some()) else {
            return;
        };
        run.critical_since = Some(now);
        // Extra runs would shorten the time that `success_before_passing` requires.
        let is_recovering = matches!(run.threshold.streak, ResultStreak::Successes(_));
        if !is_recovering && run.requested_run.is_none_or(|last| last <= now) {
            let due =
                run.requested_run.map_or(now, |last| now.max(last.after(REQUESTED_RUN_PAUSE)));
            run.requested_run = Some(due);
            self.schedule.run_by(id, due);
        }
    }

    /// Returns the wall-clock time of a check's latest probe result, and its streak.
    pub(crate) fn last_result(&self, id: &CheckId) -> Option<(Now, ResultStreak)> {
        let run = self.checks.get(id)?;
        Some((run.last_result_at?, run.threshold.streak))
    }

    /// Restores the result of [`Self::last_result`] after a restart. A healthy check then waits for
    /// its regular run.
    pub(crate) fn resume_last_result(&mut self, id: &CheckId, at: Now, streak: ResultStreak) {
        let Some(run) = self.checks.get_mut(id) else { return };
        run.last_result_at = Some(at);
        run.threshold.streak = streak;
        if run.critical_since.is_none() {
            self.schedule.skip_first_run(id);
        }
    }

    /// Restarts a TTL check's timer after an update.
    pub(crate) fn renew_ttl(&mut self, id: &CheckId, now: Now) {
        let Some(run) = self.checks.get(id) else { return };
        let full_deadline = ttl_deadline(&run.definition, now);
        self.set_ttl_deadline(id, full_deadline);
    }

    /// Sets the expiry time of a TTL check. `None` stops its timer.
    fn set_ttl_deadline(&mut self, id: &CheckId, deadline: Option<Now>) {
        let Some(run) = self.checks.get_mut(id) else { return };
        if let Some(before) = std::mem::replace(&mut run.ttl_deadline, deadline) {
            self.ttl_deadlines.remove(&(before, id.clone()));
        }
        self.ttl_deadlines.extend(deadline.map(|deadline| (deadline, id.clone())));
    }

    /// Resumes a TTL check after a restart. Its last status stays valid for `remaining`, but at
    /// most for a full TTL. `None` means that the check had already expired.
    pub(crate) fn resume_ttl_after_restart(
        &mut self,
        id: &CheckId,
        remaining: Option<Duration>,
        now: Now,
    ) {
        let Some(full_deadline) = self.checks.get(id).and_then(|run| run.ttl_deadline) else {
            return;
        };
        // Cap the deadline at a full TTL, in case the clock was set back or the TTL was shortened.
        self.set_ttl_deadline(
            id,
            remaining.map(|remaining| now.after(remaining).min(full_deadline)),
        );
    }

    /// Returns the deadline of an unexpired TTL check.
    pub(crate) fn ttl_deadline(&self, id: &CheckId) -> Option<Now> {
        self.checks.get(id)?.ttl_deadline
    }

    /// Returns the TTL checks whose deadline has passed, and clears those deadlines so that each
    /// check expires once.
    pub(crate) fn take_expired_ttl_checks(&mut self, now: Now) -> Vec<CheckId> {
        let mut expired = Vec::new();
        while self.ttl_deadlines.first().is_some_and(|(deadline, _)| *deadline <= now) {
            let Some((_, id)) = self.ttl_deadlines.pop_first() else { break };
            if let Some(run) = self.checks.get_mut(&id) {
                run.ttl_deadline = None;
            }
            expired.push(id);
        }
        expired
    }

    pub(crate) fn record_status(&mut self, id: &CheckId, status: HealthStatus, now: Now) {
        if let Some(run) = self.checks.get_mut(id) {
            run.record_status(status, now);
        }
    }

    /// Records a check result. Returns `true` if the result is not critical, but the check is
    /// flapping and must be reported as critical until it has been stable for `hold`.
    pub(crate) fn record_and_detect_flapping(
        &mut self,
        id: &CheckId,
        status: HealthStatus,
        hold: Duration,
        now: Now,
    ) -> bool {
        let Some(run) = self.checks.get_mut(id) else { return false };
        let is_held = run.damper.record_and_detect_flapping(status, hold, now);
        if is_held {
            // The check is reported as critical only because it flaps; its latest run did not fail.
            // Restart the `deregister_critical_service_after` timer, so that a working service is
            // not deregistered.
            run.critical_since = Some(now);
        }
        is_held
    }

    /// Records a failure, and returns whether it is the check's first since it was defined.
    pub(crate) fn record_failure_and_test_if_first(&mut self, id: &CheckId) -> bool {
        let run = self.checks.get_mut(id);
        run.is_some_and(|run| !std::mem::replace(&mut run.has_failed, true))
    }

    pub(crate) fn critical_since(&self, id: &CheckId) -> Option<Now> {
        self.checks.get(id).and_then(|run| run.critical_since)
    }

    pub(crate) fn schedule(&self) -> &CheckSchedule {
        &self.schedule
    }

    /// Returns the time of the next TTL expiry or scheduled run.
    pub(crate) fn next_deadline(&self) -> Option<Now> {
        let deadline = self.ttl_deadlines.first().map(|(deadline, _)| *deadline);
        [deadline, self.schedule.next_deadline()].into_iter().flatten().min()
    }
}

impl TrackedCheck {
    fn record_status(&mut self, status: HealthStatus, now: Now) {
        match status {
            HealthStatus::Critical => self.critical_since = self.critical_since.or(Some(now)),
            HealthStatus::Passing | HealthStatus::Warning => self.critical_since = None,
        }
    }

    fn cancel_run(&mut self) {
        if let Some(cancel) = self.cancel.take() {
            cancel.cancel();
        }
    }
}

/// Returns when a TTL check that is updated at `now` expires, or `None` for other kinds of check.
fn ttl_deadline(definition: &CheckDefinition, now: Now) -> Option<Now> {
    definition.probe.ttl().map(|ttl| now.after(ttl))
}

/// Limits the runs of a check whose program registers in a loop.
const REQUESTED_RUN_PAUSE: Duration = Duration::from_secs(1);
