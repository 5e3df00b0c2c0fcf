//! Defines the history of each service: when its instances entered and left DNS, and why.
//!
//! Every server derives the same events from the Raft log, and stores them outside it. A reader
//! merges the extracts of all servers, so that one fills the gaps of another. An instance counts as
//! in DNS if it is not critical and has a usable address, because the other rules differ by agent.

mod report;
mod store;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::report::{Availability, AvailabilityState, Period, ReportedEvent, TimelineReport};
pub use self::store::TimelineStore;
use crate::model::name::{NodeName, ServiceName};
use crate::model::number::Revision;
use crate::model::report::history::Attribution;
use crate::model::time::Now;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceEvent {
    pub at: EventPosition,
    pub kind: EventKind,
    /// `None` for a problem that concerns no service.
    pub service: Option<ServiceName>,
    pub node: Option<NodeName>,
    /// The ID of the instance, or the subject of the problem.
    pub id: String,
    /// The service's instances afterwards. `None` unless the event comes from the catalog.
    pub counts: Option<InstanceCounts>,
    /// The cause reads `ACTION by SOURCE: DETAIL`, without the parts that are missing.
    pub action: String,
    pub by: Option<Attribution>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// Whether `node` only names the server that reports the problem.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_cluster_wide: bool,
}

/// Orders the events of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EventPosition {
    pub time: Now,
    /// 0 unless the event comes from the catalog.
    pub revision: Revision,
    /// Distinguishes the events of one revision.
    pub number: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EventKind {
    Entered,
    Left,
    /// Instances of another priority now serve.
    Failover,
    /// The counts have changed, but the individual changes are not known.
    Observed,
    Crashed,
    Problem,
    Resolved,
    /// An operator has confirmed that the service is gone on purpose.
    Dismissed,
    /// An instance changed without entering or leaving DNS. Unknown kinds from later versions also
    /// deserialize to this.
    #[default]
    #[serde(other)]
    Changed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct InstanceCounts {
    #[serde(rename = "InDNS")]
    pub in_dns: u32,
    pub instances: u32,
    pub maintenance: u32,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TimelineQuery {
    /// `None` selects the counts of all services, and the problems that concern no service.
    pub service: Option<ServiceName>,
    pub from: Now,
}

/// One server's response to a [`TimelineQuery`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct TimelineExtract {
    /// The start and end of each period in which the server recorded and had a leader.
    pub coverage: Vec<(Now, Now)>,
    /// The changes of each service's counts, including the last before the requested time.
    pub steps: BTreeMap<ServiceName, Vec<(EventPosition, InstanceCounts)>>,
    pub events: Vec<ServiceEvent>,
    pub is_truncated: bool,
}

impl ServiceEvent {
    /// Returns a clause such as `web-1 on app1 left DNS`.
    #[must_use]
    pub fn describe_subject(&self) -> String {
        let subject = match (&self.node, self.id.as_str()) {
            (None, _) => self.service.as_ref().map(ToString::to_string).unwrap_or_default(),
            (Some(node), "") => node.to_string(),
            (Some(node), id) => format!("{id} on {node}"),
        };
        let predicate = match self.kind {
            EventKind::Entered => "entered DNS",
            EventKind::Left => "left DNS",
            EventKind::Failover => "failed over",
            EventKind::Changed | EventKind::Observed => "changed",
            EventKind::Crashed => "crashed",
            EventKind::Problem => "has a problem",
            EventKind::Resolved => "is no longer reported",
            EventKind::Dismissed => "is gone on purpose",
        };
        format!("{subject} {predicate}")
    }

    #[must_use]
    pub fn describe_cause(&self) -> String {
        let by = self.by.as_ref().map(|by| format!(" by {by}")).unwrap_or_default();
        let colon = if self.detail.is_empty() { "" } else { ": " };
        format!("{}{by}{colon}{}", self.action, self.detail)
    }

    /// Identifies the problem that the event starts or ends, if there is one.
    #[must_use]
    pub fn problem_key(&self) -> Option<ProblemKey> {
        matches!(self.kind, EventKind::Crashed | EventKind::Problem | EventKind::Resolved).then(
            || {
                (
                    self.service.clone(),
                    self.node.clone().filter(|_| !self.is_cluster_wide),
                    self.id.clone(),
                )
            },
        )
    }
}

pub type ProblemKey = (Option<ServiceName>, Option<NodeName>, String);

#[cfg(test)]
mod tests;
