//! Events about many subjects × time → which of them are told at once, and when the others are summed up.
//!
//! A check that changes every second, or a client that registers something else in a loop, must neither fill the disk
//! nor hide what else happens. The first [`REPEATS_LOGGED_MAX`] events of a subject are told; those that follow are
//! counted and told together, once the subject is calm ([`REPEATS_QUIET_PERIOD`]) and at the latest after
//! [`REPEATS_SUMMARY_INTERVAL`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::model::limits::{
    REPEATS_LOGGED_MAX, REPEATS_QUIET_PERIOD, REPEATS_SUBJECTS_MAX, REPEATS_SUMMARY_INTERVAL,
};
use crate::model::time::Now;

/// What is remembered of events. `K` names a subject.
#[derive(Debug)]
pub struct RepeatSuppressor<K> {
    /// Subjects that are not calm; `None` stands for all that found no room.
    bursts: BTreeMap<Option<K>, Burst>,
    /// When to look at each of them next.
    due: BTreeSet<(Now, Option<K>)>,
}

/// Events of a subject that follow each other without a calm.
#[derive(Debug)]
struct Burst {
    /// How many were told.
    logged: u32,
    /// How many were not.
    suppressed: u32,
    /// When the first of those came.
    suppressed_since: Now,
    /// When the last event came.
    last: Now,
}

/// Events that were not told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepeatSummary<K> {
    /// The subject; nothing for several that found no room of their own.
    pub subject: Option<K>,
    /// How many there were.
    pub count: u32,
    /// The time since the first of them.
    pub span: Duration,
}

impl<K> Default for RepeatSuppressor<K> {
    fn default() -> Self {
        Self { bursts: BTreeMap::new(), due: BTreeSet::new() }
    }
}

impl<K: Ord + Clone> RepeatSuppressor<K> {
    /// Counts an event; whether it is to be told now.
    #[must_use = "an event that is to be told is counted as told"]
    pub fn record(&mut self, subject: &K, now: Now) -> bool {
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

    /// When to call [`RepeatSuppressor::poll`] next, if ever.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Now> {
        self.due.first().map(|(due, _)| *due)
    }

    /// What is to be summed up now.
    #[must_use = "what is summed up is not counted any more"]
    pub fn poll(&mut self, now: Now) -> Vec<RepeatSummary<K>> {
        let mut summaries = Vec::new();
        while let Some((due, _)) = self.due.first()
            && *due <= now
        {
            let Some((_, subject)) = self.due.pop_first() else { break };
            let Some(burst) = self.bursts.get_mut(&subject) else { continue };
            let is_quiet = burst.last.after(REPEATS_QUIET_PERIOD) <= now;
            let is_summary_due = burst.suppressed_since.after(REPEATS_SUMMARY_INTERVAL) <= now;
            if 0 < burst.suppressed && (is_quiet || is_summary_due) {
                let (count, span) = (burst.suppressed, now.since(burst.suppressed_since));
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
