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
pub(super) struct Deferral {
    /// Checks whose output differs now, and until when it waits.
    waiting: Moments,
    /// Checks whose output was told, and until when the next one has to wait.
    resting: Moments,
}

/// A moment for each of some checks.
#[derive(Debug, Default)]
struct Moments {
    by_check: BTreeMap<CheckId, Now>,
    queue: BTreeSet<(Now, CheckId)>,
}

impl Moments {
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
    fn due(&self, now: Now) -> BTreeSet<CheckId> {
        let due = self.queue.iter().take_while(|(due, _)| *due <= now);
        due.map(|(_, id)| id.clone()).collect()
    }
}

impl Deferral {
    /// The checks whose output is to be told now.
    pub(super) fn due(&self, now: Now) -> BTreeSet<CheckId> {
        self.waiting.due(now)
    }

    /// Notes which outputs differ, of the checks that were compared, after everything that was due was told.
    /// A new one waits for half the interval to one and a half, at random, as in Consul: agents that started
    /// together drift apart. That of a check that fails waits only if one was told within that time.
    pub(super) fn note(
        &mut self,
        compared: &SyncScope,
        outputs: &BTreeSet<CheckId>,
        is_failing: impl Fn(&CheckId) -> bool,
        now: Now,
        mut wait: impl FnMut() -> Duration,
    ) {
        for id in self.resting.due(now) {
            self.resting.remove(&id);
        }
        for id in compared.checks().difference(outputs) {
            if self.waiting.remove(id).is_some() {
                self.resting.set(id, now.after(wait()));
            }
        }
        for id in outputs.iter().filter(|id| compared.checks().contains(*id)) {
            if !self.waiting.by_check.contains_key(id) {
                let rests_until = self.resting.remove(id);
                let due =
                    if is_failing(id) { rests_until.unwrap_or(now) } else { now.after(wait()) };
                self.waiting.set(id, due);
            }
        }
    }

    /// When the next one is due.
    pub(super) fn next(&self) -> Option<Now> {
        self.waiting.queue.first().map(|(due, _)| *due)
    }
}
