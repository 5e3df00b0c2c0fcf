//! Reports checks that run late as a problem, in the log and for metrics.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use lictor_base::model::time::{GoDuration, Now};
use lictor_base::problems::{ProblemList, ProblemSource};

use crate::schedule::{CheckSchedule, LATE_DELAY_MIN, LateChecks};

/// Scans the schedule for late checks, but only while some source has no free slot.
#[derive(Default)]
pub(crate) struct LateCheckReporter {
    /// The result of the latest scan.
    pub(crate) published: Arc<ArcSwap<Vec<LateChecks>>>,
    next_scan: Option<Now>,
    /// The earliest time of the next warning about waiting checks.
    next_slot_warning: Now,
    /// The earliest time of the next warning about a stall.
    next_stall_warning: Now,
}

impl LateCheckReporter {
    /// Returns when `scan_if_due` must next be called.
    pub(super) fn next_deadline(&self) -> Option<Now> {
        self.next_scan
    }

    /// Must be called after the due runs were started, so that the others are waiting for a slot.
    pub(super) fn scan_if_due(
        &mut self,
        schedule: &CheckSchedule,
        problems: &ProblemList,
        now: Now,
    ) {
        if self.next_scan.take_if(|due| *due <= now).is_some() {
            let late = schedule.late_checks(now);
            if !late.is_empty() && self.next_slot_warning <= now {
                self.next_slot_warning = now.after(WARNING_INTERVAL);
                for checks in &late {
                    tracing::warn!("{checks}");
                }
            }
            problems.set(ProblemSource::LateChecks, late.iter().map(LateChecks::to_problem));
            self.published.store(Arc::new(late));
        }
        // Checks are late only while they are blocked, so the last scan finds none.
        if self.next_scan.is_none() && schedule.has_blocked_checks() {
            self.next_scan = Some(now.after(SCAN_INTERVAL));
        }
    }

    /// Warns if the task missed a run that was due at `due` and had a free slot.
    pub(super) fn warn_if_stalled(&mut self, due: Now, now: Now) {
        if LATE_DELAY_MIN <= now.since(due) && self.next_stall_warning <= now {
            self.next_stall_warning = now.after(WARNING_INTERVAL);
            tracing::warn!(
                "Checks run {} late, because the agent was suspended, short of CPU time or waiting \
                 for its disk",
                GoDuration(now.since(due))
            );
        }
    }
}

const SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum time between two warnings with the same cause.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
