//! Schedules the sync that repairs the node's catalog entry after another writer has changed it.

use std::time::Duration;

use lictor_base::model::time::Now;

/// Tracks when the next repair is due.
///
/// A repair is immediate, unless the previous one was undone within `STABLE_AFTER`. The interval
/// between repairs then doubles, so that two writers that disagree cannot flood the Raft log.
#[derive(Debug, Default)]
pub(super) struct RepairSchedule {
    due: Option<Now>,
    repaired_at: Now,
    /// The minimum time from `repaired_at` to the next repair.
    backoff: Duration,
}

impl RepairSchedule {
    pub(super) fn next_deadline(&self) -> Option<Now> {
        self.due
    }

    /// Schedules the repair of a difference that appeared at `now`.
    pub(super) fn schedule(&mut self, now: Now) {
        if STABLE_AFTER <= now.since(self.repaired_at) {
            self.backoff = Duration::ZERO;
        }
        self.due = Some(now.max(self.repaired_at.after(self.backoff)));
        self.backoff = (self.backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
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

/// Also the longest time for which the entry stays wrong after the other writer has stopped.
const BACKOFF_MAX: Duration = Duration::from_secs(5);
