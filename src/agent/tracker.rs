//! What is remembered of each check while it is there, beside its word: thresholds, deadlines, the run
//! that is under way.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use lictor_base::model::definition::CheckDefinition;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::CheckId;
use lictor_base::model::time::Now;
use tokio_util::sync::CancellationToken;

use crate::damping::FlapDamper;
use crate::schedule::{CheckSchedule, DueRun, ProbeLane};
use crate::threshold::StatusThreshold;
use crate::{CheckConcurrency, LocalCheck, LocalView};

/// The state of all checks.
#[derive(Debug)]
pub(crate) struct CheckTracker {
    /// By check.
    checks: BTreeMap<CheckId, TrackedCheck>,
    /// When those that run by the clock run.
    schedule: CheckSchedule,
    /// When TTL checks expire.
    ttl_deadlines: BTreeSet<(Now, CheckId)>,
    /// What this was brought in line with last.
    tracked: OrdMap<CheckId, Arc<LocalCheck>>,
}

/// The state of one check.
#[derive(Debug)]
struct TrackedCheck {
    /// What it was when this was set up.
    definition: Arc<CheckDefinition>,
    /// Counts runs in a row.
    threshold: StatusThreshold,
    damper: FlapDamper,
    /// When a TTL check expires, unless somebody speaks.
    ttl_deadline: Option<Now>,
    /// Since when it is critical.
    critical_since: Option<Now>,
    /// Whether it ever failed.
    has_failed: bool,
    /// Ends the run that is under way.
    cancel: Option<CancellationToken>,
}

impl CheckTracker {
    /// No checks yet.
    pub(crate) fn new(seed: u64, concurrency: CheckConcurrency) -> Self {
        Self {
            checks: BTreeMap::new(),
            schedule: CheckSchedule::new(seed, concurrency),
            ttl_deadlines: BTreeSet::new(),
            tracked: OrdMap::new(),
        }
    }

    /// Brings this in line with what is stated: new and changed checks are scheduled, those that are gone
    /// are forgotten and their runs ended; the others are left alone.
    pub(crate) fn reconcile(&mut self, local: &LocalView, now: Now) {
        let before = std::mem::replace(&mut self.tracked, local.checks.clone());
        for difference in before.diff(&local.checks) {
            match difference {
                DiffItem::Add(id, check) | DiffItem::Update { new: (id, check), .. } => {
                    self.track(id, check, now);
                }
                DiffItem::Remove(id, _) => {
                    self.schedule.remove(id);
                    self.untrack(id);
                }
            }
        }
    }

    fn track(&mut self, id: &CheckId, check: &LocalCheck, now: Now) {
        if let Some(run) = self.checks.get_mut(id)
            && Arc::ptr_eq(&run.definition, &check.definition)
        {
            return run.record_status(check.status, now);
        }
        self.untrack(id);
        match check.definition.probe.timing() {
            Some(timing) => {
                let lane = ProbeLane::from_probe(&check.definition.probe);
                self.schedule.insert(id, timing.interval, lane, now);
            }
            None => self.schedule.remove(id),
        }
        let mut run = TrackedCheck {
            definition: Arc::clone(&check.definition),
            threshold: StatusThreshold::new(&check.definition),
            ttl_deadline: ttl_deadline(&check.definition, now),
            damper: FlapDamper::default(),
            critical_since: None,
            has_failed: false,
            cancel: None,
        };
        run.record_status(check.status, now);
        self.ttl_deadlines.extend(run.ttl_deadline.map(|deadline| (deadline, id.clone())));
        self.checks.insert(id.clone(), run);
    }

    /// Ends a run that is under way, and forgets what was known of its check.
    fn untrack(&mut self, id: &CheckId) {
        let Some(mut run) = self.checks.remove(id) else { return };
        run.cancel_run();
        if let Some(deadline) = run.ttl_deadline {
            self.ttl_deadlines.remove(&(deadline, id.clone()));
        }
    }

    /// Ends all runs that are under way.
    pub(crate) fn cancel_runs(&mut self) {
        self.checks.values_mut().for_each(TrackedCheck::cancel_run);
    }

    /// The runs to start now, each with what ends it.
    pub(crate) fn poll_due(
        &mut self,
        now: Now,
        stop: &CancellationToken,
    ) -> Vec<(DueRun, Arc<CheckDefinition>, CancellationToken)> {
        let mut runs = Vec::new();
        for due in self.schedule.poll(now) {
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

    /// Notes a run's result; the word that counts now, if it does.
    pub(crate) fn finish_run(
        &mut self,
        due: &DueRun,
        status: Option<HealthStatus>,
    ) -> Option<HealthStatus> {
        if !self.schedule.finish_run(due) {
            return None;
        }
        let run = self.checks.get_mut(&due.id)?;
        run.cancel = None;
        run.threshold.record_result(status?)
    }

    /// Somebody spoke for a TTL check.
    pub(crate) fn renew_ttl(&mut self, id: &CheckId, now: Now) {
        let Some(run) = self.checks.get(id) else { return };
        let full_deadline = ttl_deadline(&run.definition, now);
        self.set_ttl_deadline(id, full_deadline);
    }

    /// Waits for a word about a TTL check until another moment, or no more.
    fn set_ttl_deadline(&mut self, id: &CheckId, deadline: Option<Now>) {
        let Some(run) = self.checks.get_mut(id) else { return };
        if let Some(before) = std::mem::replace(&mut run.ttl_deadline, deadline) {
            self.ttl_deadlines.remove(&(before, id.clone()));
        }
        self.ttl_deadlines.extend(deadline.map(|deadline| (deadline, id.clone())));
    }

    /// Goes on with a TTL check that an earlier process was spoken to about: its word counts for what is
    /// left of its time, at most for a whole TTL; with nothing left to wait for where it expired before.
    pub(crate) fn resume_ttl(&mut self, id: &CheckId, remaining: Option<Duration>, now: Now) {
        let Some(full_deadline) = self.checks.get(id).and_then(|run| run.ttl_deadline) else {
            return;
        };
        // The clock may have been set back, or the TTL made shorter.
        self.set_ttl_deadline(
            id,
            remaining.map(|remaining| now.after(remaining).min(full_deadline)),
        );
    }

    /// When TTL checks expire that did not yet, the next one first.
    pub(crate) fn ttl_deadlines(&self) -> impl Iterator<Item = &(Now, CheckId)> {
        self.ttl_deadlines.iter()
    }

    /// The TTL checks that nobody spoke for in time; each once.
    pub(crate) fn take_expired(&mut self, now: Now) -> Vec<CheckId> {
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

    /// Notes a result; whether the check flaps, and stays critical although the result is good.
    pub(crate) fn should_hold(
        &mut self,
        id: &CheckId,
        status: HealthStatus,
        hold: Duration,
        now: Now,
    ) -> bool {
        let Some(run) = self.checks.get_mut(id) else { return false };
        let is_held = run.damper.should_hold(status, hold, now);
        if is_held {
            // The service works: `deregister_critical_service_after` counts from here.
            run.critical_since = Some(now);
        }
        is_held
    }

    /// Notes that a check fails; whether it does so for the first time since it was stated.
    pub(crate) fn record_failure(&mut self, id: &CheckId) -> bool {
        let run = self.checks.get_mut(id);
        run.is_some_and(|run| !std::mem::replace(&mut run.has_failed, true))
    }

    pub(crate) fn critical_since(&self, id: &CheckId) -> Option<Now> {
        self.checks.get(id).and_then(|run| run.critical_since)
    }

    /// When something is to be done next.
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

/// When a check expires, if it is one that waits to be told.
fn ttl_deadline(definition: &CheckDefinition, now: Now) -> Option<Now> {
    definition.probe.ttl().map(|ttl| now.after(ttl))
}
