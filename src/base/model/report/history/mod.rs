//! Defines the history of each service: when its instances entered and left DNS, and why.
//!
//! Every server derives the same events from the Raft log, and stores them outside it. A reader
//! merges the extracts of all servers, so that one fills the gaps of another. The stored counts
//! assume the default DNS settings, and the reader applies those of its agent.

mod report;
mod store;
mod trim;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::report::{
    Availability, AvailabilityState, Gap, HistoryReport, Period, ReportedEvent,
};
pub use self::store::{HistoryStore, OUTAGE_MIN};
use crate::model::config::dns::SelectionPolicy;
use crate::model::health::{Eligibility, is_failing_open};
use crate::model::name::{NodeName, ServiceName};
use crate::model::number::Revision;
use crate::model::report::recent_changes::Attribution;
use crate::model::time::Now;
use crate::util::is_default;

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
    /// The instance before and after the event, if `kind` depends on the DNS settings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eligibility: Option<[Eligibility; 2]>,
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
    #[serde(default, skip_serializing_if = "is_default")]
    pub starting: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    pub warning: u32,
    /// The failed instances that failing open includes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failing: u32,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HistoryQuery {
    /// `None` selects the counts of all services, and the problems that concern no service.
    pub service: Option<ServiceName>,
    pub from: Now,
}

/// One server's response to a [`HistoryQuery`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct HistoryExtract {
    /// The start and end of each period in which the server recorded and had a leader.
    pub coverage: Vec<(Now, Now)>,
    /// One moment of each period in which it had no leader.
    #[serde(default)]
    pub leaderless: Vec<Now>,
    /// The changes of each service's counts, including the last before the requested time.
    pub steps: BTreeMap<ServiceName, Vec<(EventPosition, InstanceCounts)>>,
    pub events: Vec<ServiceEvent>,
    pub is_truncated: bool,
}

impl EventKind {
    /// Takes whether the instance was in DNS before and after the event.
    #[must_use]
    pub fn from_transition(is_in_dns: [bool; 2]) -> Self {
        match is_in_dns {
            [false, true] => Self::Entered,
            [true, false] => Self::Left,
            _ => Self::Changed,
        }
    }
}

impl InstanceCounts {
    pub fn add(&mut self, eligibility: Eligibility, change: i32) {
        for (count, applies) in [
            (&mut self.instances, true),
            (&mut self.in_dns, eligibility.is_in_dns(false, false)),
            (&mut self.warning, eligibility == Eligibility::Warning),
            (&mut self.failing, eligibility == Eligibility::Failing),
        ] {
            *count = count.saturating_add_signed(change * i32::from(applies));
        }
    }

    /// Corrects `in_dns`, and returns whether the service fails open.
    fn apply_settings(&mut self, only_passing: bool, fail_open: Option<u8>) -> bool {
        let all = self.in_dns.saturating_add(self.failing);
        let healthy = self.in_dns.saturating_sub(if only_passing { self.warning } else { 0 });
        let is_open = is_failing_open(fail_open, healthy as usize, (all - healthy) as usize);
        (self.in_dns, self.failing) =
            if is_open { (all, all - healthy) } else { (healthy, self.failing) };
        is_open
    }
}

impl HistoryExtract {
    /// Makes the counts and the events match the DNS of an agent with these settings.
    pub fn apply_settings(&mut self, only_passing: bool, policy: &SelectionPolicy) {
        let apply = |counts: &mut InstanceCounts, name: &ServiceName| {
            counts.apply_settings(only_passing, policy.fail_open.lookup(name.folded()))
        };
        for (name, steps) in &mut self.steps {
            for (_, counts) in steps {
                apply(counts, name);
            }
        }
        // The events are newest first. DNS never sees the states between those of one command.
        for events in self.events.chunk_by_mut(|one, next| one.at.revision == next.at.revision) {
            let last = events.first().and_then(|it| it.service.clone().zip(it.counts));
            let Some((name, mut after)) = last else { continue };
            let mut before = after;
            for [old, new] in events.iter().filter_map(ServiceEvent::transition) {
                before.add(old, 1);
                before.add(new, -1);
            }
            let was_open = apply(&mut before, &name);
            let is_open = apply(&mut after, &name);
            for event in events {
                event.counts.as_mut().map(|counts| apply(counts, &name));
                let Some([old, new]) = event.transition() else { continue };
                let was_in_dns = old.is_in_dns(only_passing, was_open);
                event.kind =
                    EventKind::from_transition([was_in_dns, new.is_in_dns(only_passing, is_open)]);
                if is_open {
                    event.action += " (the service fails open)";
                }
            }
        }
    }
}

impl ServiceEvent {
    /// Returns whether the event explains a gap in a server's coverage. No other event lacks a subject.
    fn is_leader_loss(&self) -> bool {
        self.service.is_none() && self.id.is_empty()
    }

    fn transition(&self) -> Option<[Eligibility; 2]> {
        self.eligibility.or(match self.kind {
            EventKind::Entered => Some([Eligibility::Never, Eligibility::Passing]),
            EventKind::Left => Some([Eligibility::Passing, Eligibility::Never]),
            _ => None,
        })
    }

    /// Returns a clause such as `web-1 on app1 left DNS`.
    #[must_use]
    pub fn describe_subject(&self) -> String {
        let subject = match (&self.node, self.id.as_str()) {
            (None, _) => self.service.as_ref().map_or_default(ToString::to_string),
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
            EventKind::Resolved => "no longer has this problem",
            EventKind::Dismissed => "is gone on purpose",
        };
        format!("{subject} {predicate}")
    }

    #[must_use]
    pub fn describe_cause(&self) -> String {
        let by = self.by.as_ref().map_or_default(|by| format!(" by {by}"));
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
                    if self.is_cluster_wide { None } else { self.node.clone() },
                    self.id.clone(),
                )
            },
        )
    }
}

pub type ProblemKey = (Option<ServiceName>, Option<NodeName>, String);

#[cfg(test)]
mod tests;
