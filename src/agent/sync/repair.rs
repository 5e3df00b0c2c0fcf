//! Schedules the sync that repairs the node's catalog entry after another writer has changed it.

use std::time::Duration;

use lictor_base::model::time::Now;
use lictor_base::util::backoff::Backoff;

/// Tracks when the next repair is due.
///
/// A repair is immediate, unless the previous one was undone within `STABLE_AFTER`. The interval
/// between repairs then doubles, so that two writers that disagree cannot flood the Raft log.
#[derive(Debug, Default)]
pub(super) struct RepairSchedule {
    due: Option<Now>,
    repaired_at: Now,
    /// The minimum time from `repaired_at` to the next repair.
    delay: Duration,
    /// The number of repairs since the entry was last stable.
    repairs: u32,
    /// The time of the first difference since the entry was last stable.
    conflict_started: Now,
}

impl RepairSchedule {
    pub(super) fn next_deadline(&self) -> Option<Now> {
        self.due
    }

    /// Schedules the repair of a difference that appeared at `now`. Returns `true` once for each
    /// conflict that persists.
    pub(super) fn schedule(&mut self, now: Now) -> bool {
        if STABLE_AFTER <= now.since(self.repaired_at) {
            self.delay = Duration::ZERO;
            self.conflict_started = now;
            self.repairs = 0;
        }
        self.due = Some(now.max(self.repaired_at.after(self.delay)));
        if now.since(self.conflict_started) < PERSISTENT_AFTER {
            self.delay = Backoff::new(BACKOFF_MIN, BACKOFF_MAX).peek(self.repairs);
            self.repairs += 1;
            return false;
        }
        std::mem::replace(&mut self.delay, PERSISTENT_AFTER) != PERSISTENT_AFTER
    }

    /// Records the end of a sync. Every sync includes the scheduled repair, whatever triggered it.
    pub(super) fn record_sync(&mut self, now: Now) {
        if self.due.take().is_some() {
            self.repaired_at = now;
        }
    }
}

/// A difference that appears this long after a repair is a separate event, and resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(2);

const BACKOFF_MIN: Duration = Duration::from_millis(100);

/// Also the longest time for which the entry stays wrong after a short conflict.
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// A conflict that lasts this long needs an operator, for example to stop a copy of this machine.
/// Repairs are then this far apart.
const PERSISTENT_AFTER: Duration = Duration::from_secs(60);
