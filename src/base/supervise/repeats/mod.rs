//! Rate-limits repeated log events per subject, and summarizes the suppressed ones.
//!
//! A check that changes every second, or a client that re-registers in a loop, must not fill the
//! disk or drown out other messages. The first [`REPEATS_LOGGED_MAX`] events of a subject are
//! logged. Later ones are counted and summarized once the subject has been quiet for
//! [`REPEATS_QUIET_PERIOD`], or after [`REPEATS_SUMMARY_INTERVAL`] at the latest.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::model::limits::{
    REPEATS_LOGGED_MAX, REPEATS_QUIET_PERIOD, REPEATS_SUBJECTS_MAX, REPEATS_SUMMARY_INTERVAL,
};
use crate::model::time::Now;

/// Decides which occurrences of a repeating event to log. `K` identifies the item that an event is
/// about (its subject), such as a check.
#[derive(Debug)]
pub struct RepeatSuppressor<K> {
    /// The ongoing series of events for each subject, such as a check. Once `REPEATS_SUBJECTS_MAX`
    /// subjects are tracked, further ones share the key `None`.
    bursts: BTreeMap<Option<K>, Burst>,
    /// For each subject, such as a check, the next time at which a summary may be due or its series
    /// of events may have ended. Sorted by time.
    due: BTreeSet<(Now, Option<K>)>,
}

/// A series of events about one subject, such as a check, in which each follows the previous one
/// within `REPEATS_QUIET_PERIOD`.
#[derive(Debug)]
struct Burst {
    logged: u32,
    /// Number of events suppressed since the last summary.
    suppressed: u32,
    /// Time of the first suppressed event.
    suppressed_since: Now,
    /// Time of the most recent event.
    last: Now,
}

/// A summary of suppressed events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepeatSummary<K> {
    /// The item that the suppressed events were about, such as a check. `None` for the combined
    /// summary of all items beyond `REPEATS_SUBJECTS_MAX`.
    pub subject: Option<K>,
    pub count: u32,
    /// Time since the first suppressed event.
    pub span: Duration,
}

impl<K> Default for RepeatSuppressor<K> {
    fn default() -> Self {
        Self { bursts: BTreeMap::new(), due: BTreeSet::new() }
    }
}

impl<K: Ord + Clone> RepeatSuppressor<K> {
    /// Records an event, and returns whether the caller should log it now.
    #[must_use = "if this returns true, the event is counted as logged"]
    pub fn record_and_should_log(&mut self, subject: &K, now: Now) -> bool {
        let key = Some(subject.clone());
        let has_capacity =
            self.bursts.len() < REPEATS_SUBJECTS_MAX || self.bursts.contains_key(&key);
        let subject = if has_capacity { key } else { None };
        let burst = self.bursts.entry(subject.clone()).or_insert_with(|| {
            self.due.insert((now.after(REPEATS_QUIET_PERIOD), subject));
            Burst { logged: 0, suppressed: 0, suppressed_since: now, last: now }
        });
        burst.last = now;
        if burst.logged < REPEATS_LOGGED_MAX {
            burst.logged += 1;
            return true;
        }
        if burst.suppressed == 0 {
            burst.suppressed_since = now;
        }
        burst.suppressed = burst.suppressed.saturating_add(1);
        false
    }

    /// Returns when `take_due_summaries` should be called next, or `None` if no events are being
    /// tracked.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Now> {
        self.due.first().map(|(due, _)| *due)
    }

    /// Returns a summary for each subject, such as a check, whose suppressed events must be
    /// reported by `now`.
    #[must_use = "each summary is returned only once"]
    pub fn take_due_summaries(&mut self, now: Now) -> Vec<RepeatSummary<K>> {
        let mut summaries = Vec::new();
        while let Some((due, _)) = self.due.first()
            && *due <= now
        {
            let Some((_, subject)) = self.due.pop_first() else { break };
            let Some(burst) = self.bursts.get_mut(&subject) else { continue };
            let is_quiet = burst.last.after(REPEATS_QUIET_PERIOD) <= now;
            let is_summary_due = burst.suppressed_since.after(REPEATS_SUMMARY_INTERVAL) <= now;
            if 0 < burst.suppressed && (is_quiet || is_summary_due) {
                let count = burst.suppressed;
                let span = now.since(burst.suppressed_since);
                burst.suppressed = 0;
                summaries.push(RepeatSummary { subject: subject.clone(), count, span });
            }
            if is_quiet {
                self.bursts.remove(&subject);
                continue;
            }
            let quiet_at = burst.last.after(REPEATS_QUIET_PERIOD);
            let summary_at = burst.suppressed_since.after(REPEATS_SUMMARY_INTERVAL);
            let next = if 0 < burst.suppressed { quiet_at.min(summary_at) } else { quiet_at };
            self.due.insert((next, subject));
        }
        summaries
    }
}

#[cfg(test)]
mod tests;
