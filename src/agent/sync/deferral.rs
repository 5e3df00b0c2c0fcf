//! Outputs that changed without a change of status → when the catalog is told.
//!
//! A check that prints the time would otherwise be a write of the whole cluster every time it runs. Why a check fails is
//! told at once, and then not again for a while.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lictor_base::model::name::CheckId;
use lictor_base::model::time::Now;

use crate::sync::SyncScope;

/// What waits, and what was told.
#[derive(Debug, Default)]
pub(super) struct DeferredOutputs {
    /// Checks whose output differs now, and until when it waits.
    pending: CheckDeadlines,
    /// Checks whose output was told, and until when the next one has to wait.
    cooldowns: CheckDeadlines,
}

/// A moment for each of some checks.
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

    /// The checks whose moment has come.
    fn due_checks(&self, now: Now) -> BTreeSet<CheckId> {
        let due = self.queue.iter().take_while(|(due, _)| *due <= now);
        due.map(|(_, id)| id.clone()).collect()
    }
}

impl DeferredOutputs {
    /// The checks whose output is to be told now.
    pub(super) fn due_checks(&self, now: Now) -> BTreeSet<CheckId> {
        self.pending.due_checks(now)
    }

    /// Notes which outputs differ, of the checks that were compared, after everything that was due was told.
    /// A new one waits for half the interval to one and a half, at random, as in Consul: agents that started
    /// together drift apart. That of a check that fails waits only if one was told within that time.
    pub(super) fn record_sync(
        &mut self,
        compared: &SyncScope,
        outputs: &BTreeSet<CheckId>,
        is_failing: impl Fn(&CheckId) -> bool,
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
        }
        for id in outputs.iter().filter(|id| compared.checks().contains(*id)) {
            if !self.pending.by_check.contains_key(id) {
                let cooldown_end = self.cooldowns.remove(id);
                let due =
                    if is_failing(id) { cooldown_end.unwrap_or(now) } else { now.after(wait()) };
                self.pending.set(id, due);
            }
        }
    }

    /// When the next one is due.
    pub(super) fn next_deadline(&self) -> Option<Now> {
        self.pending.queue.first().map(|(due, _)| *due)
    }
}
