//! The last changes of checks, services, nodes and members, in memory, for whoever asks what happened.

mod summary;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::summary::{HistoryLine, summarize_history};
use crate::model::check::{Check, maintenance_reason, output_headline};
use crate::model::health::HealthStatus;
use crate::model::limits::HISTORY_ENTRIES_MAX;
use crate::model::lock::lock;
use crate::model::name::{NodeName, ServiceName};
use crate::model::number::Revision;
use crate::model::service::Service;
use crate::model::time::Now;

/// The last [`HISTORY_ENTRIES_MAX`] changes; clones are the same ones.
#[derive(Clone, Debug, Default)]
pub struct ChangeHistory(Arc<Mutex<HistoryLog>>);

/// Changes, the oldest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HistoryLog {
    /// Changes before this moment may be missing.
    pub since: Now,
    pub entries: VecDeque<HistoryEntry>,
}

/// One change. All servers make the same entry of a change of the catalog.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HistoryEntry {
    /// 0 where the change is not the catalog's.
    pub revision: Revision,
    pub time: Now,
    pub kind: HistoryKind,
    pub node: NodeName,
    pub service: Option<ServiceName>,
    /// The id of the check or instance; empty for other kinds.
    pub id: String,
    /// What it became: `critical`, `registered`, `failed`.
    pub state: String,
    /// The first line of a check's output, or the reason of a maintenance.
    pub output: String,
}

/// What an entry is about, the most urgent kind first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HistoryKind {
    Leader,
    Check,
    /// A node of the catalog, or its agent.
    Node,
    Service,
}

impl ChangeHistory {
    /// Adds changes, and forgets the oldest ones.
    pub fn extend(&self, entries: impl IntoIterator<Item = HistoryEntry>) {
        for entry in entries {
            let mut log = lock(&self.0);
            if log.entries.len() == HISTORY_ENTRIES_MAX
                && let Some(oldest) = log.entries.pop_front()
            {
                log.since = oldest.time;
            }
            log.entries.push_back(entry);
        }
    }

    /// All that is remembered by an agent that runs since `begun`.
    #[must_use]
    pub fn snapshot(&self, started_at: Now) -> HistoryLog {
        let log = lock(&self.0).clone();
        HistoryLog { since: log.since.max(started_at), ..log }
    }
}

impl HistoryEntry {
    /// A change without its time and revision, which whoever records it fills in.
    #[must_use]
    pub fn for_node(node: &NodeName, state: &str) -> Self {
        Self {
            revision: Revision(0),
            time: Now(0),
            kind: HistoryKind::Node,
            node: node.clone(),
            service: None,
            id: String::new(),
            state: state.to_owned(),
            output: String::new(),
        }
    }

    #[must_use]
    pub fn for_service(node: &NodeName, service: &Service, state: &str) -> Self {
        let (id, service) = (service.id.to_string(), Some(service.name.clone()));
        Self { kind: HistoryKind::Service, id, service, ..Self::for_node(node, state) }
    }

    /// A check that has another status.
    #[must_use]
    pub fn for_check(check: &Check) -> Self {
        Self {
            kind: HistoryKind::Check,
            service: check.service.as_ref().map(|service| service.name.clone()),
            id: check.id.to_string(),
            output: output_headline(&check.output),
            ..Self::for_node(&check.node, check.status.as_str())
        }
    }

    /// The beginning or end of a maintenance, as a change of its node or instance.
    #[must_use]
    pub fn for_maintenance(check: &Check, state: &str) -> Self {
        let output = output_headline(maintenance_reason(&check.notes).unwrap_or_default());
        let entry = Self { output, ..Self::for_node(&check.node, state) };
        let Some(checked) = &check.service else { return entry };
        let (id, service) = (checked.id.to_string(), Some(checked.name.clone()));
        Self { kind: HistoryKind::Service, id, service, ..entry }
    }

    /// Whether a check turned critical.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        self.state == HealthStatus::Critical.as_str()
    }
}

/// Whether a check flaps that turned critical at these moments, the oldest first.
#[must_use]
pub fn is_flapping(failures: &[Now]) -> bool {
    let mut pairs = failures.iter().zip(failures.iter().skip(FLAP_FAILURES - 1));
    pairs.any(|(first, last)| last.since(*first) <= FLAP_WINDOW)
}

/// A check flaps that turns critical so often within an hour.
pub const FLAP_FAILURES: usize = 3;

const FLAP_WINDOW: Duration = Duration::from_secs(3_600);

#[cfg(test)]
mod tests;
