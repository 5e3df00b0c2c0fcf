//! Defers the catalog sync of checks whose output changed but whose status did not.
//!
//! Without this, a check that prints the time would cause a Raft write on every run. For a failing
//! check, the first change of output is synced immediately, and further changes are rate-limited.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::CheckId;
use lictor_base::model::time::Now;

use crate::sync::SyncScope;

/// Tracks when the changed output of each check may be synced to the catalog.
#[derive(Debug, Default)]
pub(super) struct DeferredOutputs {
    /// Checks whose output differs from the catalog, with the time at which to sync it.
    pending: CheckDeadlines,
    /// Checks whose output was synced recently, each with the earliest time at which its output may
    /// be synced again. This rate-limits failing checks, whose output is otherwise synced
    /// immediately.
    cooldowns: CheckDeadlines,
}

/// A deadline per check, indexed both by check and by time.
#[derive(Debug, Default)]
struct CheckDeadlines {
    by_check: BTreeMap<CheckId, Now>,
    queue: BTreeSet<(Now, CheckId)>,
}

impl CheckDeadlines {
    fn set(&mut self, id: &CheckId, at: Now) {
        self.remove(id);
        self.by_check.insert(id.clone(), at);
        self.queue.insert((at, id.clone()));
    }

    fn remove(&mut self, id: &CheckId) -> Option<Now> {
        let at = self.by_check.remove(id)?;
        self.queue.remove(&(at, id.clone()));
        Some(at)
    }

    /// Returns the checks whose deadline has passed.
    fn due_checks(&self, now: Now) -> BTreeSet<CheckId> {
        let due = self.queue.iter().take_while(|(due, _)| *due <= now);
        due.map(|(_, id)| id.clone()).collect()
    }
}

impl DeferredOutputs {
    /// Returns the checks whose output is due to be synced.
    pub(super) fn checks_due_for_sync(&self, now: Now) -> BTreeSet<CheckId> {
        self.pending.due_checks(now)
    }

    /// Decides after a sync when the changed output of each check will be written to the catalog.
    /// `compared` lists the services and checks that the sync compared, and `outputs` the checks
    /// among them whose output still differs from the catalog.
    ///
    /// As in Consul, changed output is delayed by a random 0.5 to 1.5 times
    /// `check_update_interval`, so that agents that started together do not write at the same time.
    /// The output of a failing check is delayed only until that much time has passed since its
    /// previous sync.
    pub(super) fn reschedule_after_sync(
        &mut self,
        compared: &SyncScope,
        outputs: &BTreeSet<CheckId>,
        status: impl Fn(&CheckId) -> Option<HealthStatus>,
        now: Now,
        mut wait: impl FnMut() -> Duration,
    ) {
        for id in self.cooldowns.due_checks(now) {
            self.cooldowns.remove(&id);
        }
        for id in compared.checks().difference(outputs) {
            if self.pending.remove(id).is_some() {
                self.cooldowns.set(id, now.after(wait()));
            }
            // A new check with this ID would count as not having run until its output is synced.
            if status(id).is_none() {
                self.cooldowns.remove(id);
            }
        }
        for id in outputs.iter().filter(|id| compared.checks().contains(*id)) {
            if !self.pending.by_check.contains_key(id) {
                let cooldown_end = self.cooldowns.remove(id);
                let is_failing = status(id).is_some_and(|it| it != HealthStatus::Passing);
                let due = if is_failing { cooldown_end.unwrap_or(now) } else { now.after(wait()) };
                self.pending.set(id, due);
            }
        }
    }

    /// Returns when the next deferred output is due.
    pub(super) fn next_deadline(&self) -> Option<Now> {
        self.pending.queue.first().map(|(due, _)| *due)
    }
}
