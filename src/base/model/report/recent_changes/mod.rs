//! Records the recent changes to checks, services, nodes and members.

mod source;
mod summary;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub use self::source::{Attribution, Author, ChangeSource};
pub use self::summary::{ChangeLine, summarize_changes};
use crate::model::health::HealthStatus;
use crate::model::limits::RECENT_CHANGES_MAX;
use crate::model::marker::CONTAINER_STATE_INFIX;
use crate::model::name::{NodeName, ServiceName};
use crate::model::number::Revision;
use crate::model::time::Now;

/// At most [`RECENT_CHANGES_MAX`] recent changes. Clones share the same log.
#[derive(Clone, Debug, Default)]
pub struct ChangeRecorder(Arc<Mutex<RecentChanges>>);

/// A list of changes, oldest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RecentChanges {
    /// The time from which the list is complete. Earlier changes may have been evicted, or have
    /// happened while the agent was stopped.
    pub since: Now,
    pub entries: VecDeque<RecentChange>,
    /// The number of entries that were appended since the last [`ChangeRecorder::take_unsaved`].
    #[serde(skip)]
    pub unsaved: usize,
}

/// One recorded change to a check, service, node or the leadership. All servers record an identical
/// entry for the same catalog change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RecentChange {
    /// The catalog revision of the change; 0 if this is not a catalog change.
    pub revision: Revision,
    pub time: Now,
    pub kind: ChangeSubject,
    pub node: NodeName,
    pub service: Option<ServiceName>,
    /// ID of the check or instance; empty for other kinds of entry.
    pub id: String,
    /// The new state, such as `critical`, `registered` or `failed`.
    pub state: String,
    /// The first line of a check's output, or the reason for a maintenance.
    pub output: String,
    /// Whether a check changed while its instance or node was in maintenance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_in_maintenance: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<Attribution>,
}

/// The kind of item that a change is about. The variants are ordered from most to least
/// urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeSubject {
    Leader,
    Check,
    /// A catalog node or its agent.
    Node,
    Service,
}

impl ChangeRecorder {
    /// Appends changes, evicting others if the log is full.
    pub fn extend(&self, entries: impl IntoIterator<Item = RecentChange>) {
        for entry in entries {
            let mut log = self.0.lock();
            if log.entries.len() == RECENT_CHANGES_MAX {
                log.evict(entry.time);
            }
            log.entries.push_back(entry);
            log.unsaved += 1;
        }
    }

    /// Returns the entries that no earlier call has returned or, with `includes_saved`, all.
    #[must_use]
    pub fn take_unsaved(&self, includes_saved: bool) -> Vec<RecentChange> {
        let mut log = self.0.lock();
        let saved = log.entries.len().saturating_sub(std::mem::take(&mut log.unsaved));
        log.entries.iter().skip(if includes_saved { 0 } else { saved }).cloned().collect()
    }

    /// Inserts the newest of an earlier process's entries, as far as there is room.
    pub fn prepend_saved(&self, saved: Vec<RecentChange>) {
        let mut log = self.0.lock();
        for entry in saved.into_iter().rev().take(RECENT_CHANGES_MAX - log.entries.len()) {
            log.entries.push_front(entry);
        }
    }

    /// Returns a copy of the recorded changes. A stopped agent misses changes, so the copy's
    /// `since` is at least `started_at`, the agent's start time.
    #[must_use]
    pub fn snapshot(&self, started_at: Now) -> RecentChanges {
        let log = self.0.lock().clone();
        RecentChanges { since: log.since.max(started_at), ..log }
    }
}

impl RecentChanges {
    /// Removes a quarter of the entries, so that no subject displaces another: first those that are
    /// older than a day, then the older ones of the subjects that have the most, then ordinary restarts.
    /// All subjects without a failure or a maintenance count as one, and so do all that are deregistered.
    fn evict(&mut self, now: Now) {
        let mut subjects = BTreeMap::<_, SubjectRecord>::new();
        for entry @ RecentChange { node, service, state, .. } in &self.entries {
            if !entry.is_definition_change() && state != HealthStatus::Passing.as_str() {
                let record = subjects.entry((node, service)).or_default();
                record.failures += usize::from(!record.is_failing);
                record.is_failing = true;
                record.is_deregistered = false;
            } else if let Some(record) = subjects.get_mut(&(node, service)) {
                record.is_deregistered = state == "deregistered";
                record.is_failing &= entry.is_definition_change() && !record.is_deregistered;
            }
        }
        let mut counts = BTreeMap::new();
        let mut ranked = Vec::new();
        for (age, entry) in self.entries.iter().rev().enumerate() {
            let subject = subjects.get_key_value(&(&entry.node, &entry.service));
            let group = subject.map(|(key, it)| (!it.is_deregistered).then_some(key));
            let count = counts.entry(group).or_insert(0);
            let is_old = PROTECTED_AGE_MAX < now.since(entry.time);
            let is_restart = subject.is_some_and(|(_, it)| it.failures == 1 && !it.is_failing);
            // After a mass failure, every subject is failing.
            let has_failed_once = subject.is_none_or(|(_, it)| it.failures == 1);
            ranked.push((is_old, *count / PROTECTED_ENTRIES, is_restart, has_failed_once, age));
            *count += 1;
        }
        let cutoff = *ranked.clone().select_nth_unstable(RECENT_CHANGES_MAX / 4 * 3).1;
        self.unsaved = ranked.iter().take(self.unsaved).filter(|it| **it < cutoff).count();
        for (entry, rank) in std::mem::take(&mut self.entries).into_iter().zip(ranked.iter().rev())
        {
            if *rank < cutoff {
                self.entries.push_back(entry);
            } else {
                self.since = self.since.max(entry.time);
            }
        }
    }
}

/// What the recent changes show about one service on a node, or about the node itself.
#[derive(Default)]
struct SubjectRecord {
    failures: usize,
    is_failing: bool,
    is_deregistered: bool,
}

impl RecentChange {
    /// Creates an entry for a node. The caller fills in the time and revision.
    #[must_use]
    pub fn for_node(node: &NodeName, state: &str) -> Self {
        Self {
            revision: Revision(0),
            time: Now(0),
            kind: ChangeSubject::Node,
            node: node.clone(),
            service: None,
            id: String::new(),
            state: state.to_owned(),
            output: String::new(),
            is_in_maintenance: false,
            by: None,
        }
    }

    /// Records why a check of a container's service became critical if it has not failed, so that
    /// deployments do not count as flapping. `container_output` is the output of the container's
    /// own check. A check that has never passed was reset by a restart.
    #[must_use]
    pub fn in_container(mut self, container_output: &str, has_passed: bool) -> Self {
        let state =
            requested_container_state(container_output).or((!has_passed).then_some("starting"));
        if let Some(state) = state
            && self.is_check_turning_critical()
        {
            state.clone_into(&mut self.state);
        }
        self
    }

    #[must_use]
    pub fn is_definition_change(&self) -> bool {
        matches!(&*self.state, "registered" | "changed" | "deregistered")
    }

    /// Returns whether the entry records a check becoming critical.
    #[must_use]
    pub fn is_check_turning_critical(&self) -> bool {
        self.state == HealthStatus::Critical.as_str()
    }
}

/// Returns `stopping` or `paused` if the output of a container's own check reports that state.
#[must_use]
pub fn requested_container_state(output: &str) -> Option<&str> {
    output
        .split_once(CONTAINER_STATE_INFIX)
        .map(|(_, it)| it)
        .filter(|it| matches!(*it, "stopping" | "paused"))
}

/// Returns whether a check is flapping, given the times at which it became critical, oldest first.
#[must_use]
pub fn is_flapping(failures: &[Now]) -> bool {
    let mut pairs = failures.iter().zip(failures.iter().skip(FLAP_FAILURES - 1));
    pairs.any(|(first, last)| last.since(*first) <= FLAP_WINDOW)
}

/// A check is flapping if it becomes critical this many times within an hour.
pub const FLAP_FAILURES: usize = 3;

/// Enough entries of one subject to show that it flaps.
const PROTECTED_ENTRIES: usize = 4 * FLAP_FAILURES;

const PROTECTED_AGE_MAX: Duration = Duration::from_hours(24);

const FLAP_WINDOW: Duration = Duration::from_secs(3_600);

#[cfg(test)]
mod tests;
