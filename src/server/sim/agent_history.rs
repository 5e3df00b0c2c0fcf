//! Records the simulated writes to service instances and the service lookups on client agents, and
//! checks that no write was lost, no healthy service was missing, and no answer went back in time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{NodeName, ServiceId};
use lictor_base::model::number::Revision;
use lictor_base::model::time::GoDuration;
use lictor_state::catalog::{ExcerptKey, View};

use crate::sim::history::{HistoryTimestamp, OperationResult};
use crate::sim::servers::LEADER_HOLD;

/// The writes to service instances and the service lookups on client agents during one simulation,
/// in order of completion.
#[derive(Clone, Debug, Default)]
pub(super) struct AgentHistory {
    pub(super) writes: Vec<InstanceWrite>,
    pub(super) reads: Vec<AgentRead>,
    pub(super) last_number: u64,
    /// A revision at which the first instance of `STEADY_SERVICE` was registered.
    pub(super) steady_since: Revision,
}

/// A registration, update or deregistration of a service instance.
#[derive(Clone, Debug)]
pub(super) struct InstanceWrite {
    pub(super) instance: (NodeName, ServiceId),
    /// The name of the client agent or server that received the write.
    pub(super) via: String,
    pub(super) started: HistoryTimestamp,
    pub(super) ended: HistoryTimestamp,
    pub(super) state: InstanceState,
    pub(super) result: OperationResult,
    /// Whether the agent that received the write already returned the new state to readers at the
    /// moment it acknowledged the write.
    pub(super) is_visible: bool,
}

/// The state of a service instance in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InstanceState {
    Absent,
    /// The instance is registered. `number` identifies the write that produced this state; it is
    /// stored in the catalog as the name of the instance's check.
    Present {
        number: u64,
        status: HealthStatus,
    },
}

/// The result of querying a client agent for a service.
#[derive(Clone, Debug)]
pub(super) struct AgentRead {
    pub(super) agent: u8,
    pub(super) service: &'static str,
    pub(super) started: HistoryTimestamp,
    pub(super) ended: HistoryTimestamp,
    /// Number of healthy instances returned.
    pub(super) healthy: usize,
    /// The highest revision of the servers that the agent has received.
    pub(super) revision: Revision,
    /// The highest number in the ID of an instance, which for `STEADY_SERVICE` only grows.
    pub(super) newest: Option<u32>,
    /// When the agent's process started. A killed agent loses the last changes to its cache.
    pub(super) process: Duration,
    /// How often that process has found its cache to differ from a server's data.
    pub(super) mismatches: u64,
}

/// A service that has at least one healthy instance throughout the run.
pub(super) const STEADY_SERVICE: &str = "steady";

impl AgentHistory {
    /// Returns a unique number for the next write.
    pub(super) fn next_write_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Formats each write and read, paired with the sequence number of its completion.
    pub(super) fn format_operations(&self) -> impl Iterator<Item = (u64, String)> {
        let writes = self.writes.iter().map(|write| (write.ended.sequence, write.to_string()));
        let reads = self.reads.iter().map(|read| (read.ended.sequence, read.to_string()));
        writes.chain(reads)
    }

    /// Checks the history against the final catalog and returns any violations.
    pub(super) fn find_violations(&self, catalog: &View) -> Vec<String> {
        let mut violations = Vec::new();
        let mut by_instance: BTreeMap<_, Vec<&InstanceWrite>> = BTreeMap::new();
        for write in &self.writes {
            by_instance.entry(&write.instance).or_default().push(write);
            let elapsed = write.ended.time.saturating_sub(write.started.time);
            let is_acknowledged = matches!(write.result, OperationResult::Written(_));
            let is_covered =
                by_instance[&write.instance].iter().any(|other| other.may_apply_after(write));
            // An agent must see its own write once it has acknowledged it. There are two
            // exceptions: an earlier write with an unknown outcome may have overwritten it, or a
            // server that lost the leader stopped waiting after `LEADER_HOLD`.
            if is_acknowledged && !write.is_visible && !is_covered && elapsed < LEADER_HOLD {
                violations.push(format!("an agent does not see its own write: {write}"));
            }
        }
        for (instance, writes) in by_instance {
            let actual = instance_state(catalog, instance);
            if !possible_final_states(&writes).contains(&actual) {
                let last: Vec<_> = writes.iter().rev().take(3).map(ToString::to_string).collect();
                violations.push(format!(
                    "a write was lost: the state is {actual} after {}",
                    last.join("; ")
                ));
            }
        }
        // A server that restarts without a leader serves its stored catalog, which may predate
        // the service. An agent without newer data may use it.
        let absent = |read: &&AgentRead| {
            read.service == STEADY_SERVICE
                && read.healthy == 0
                && self.steady_since <= read.revision
        };
        for read in self.reads.iter().filter(absent) {
            violations
                .push(format!("an agent is missing a service that was always healthy: {read}"));
        }
        // The download after a mismatch would hide the bug that has caused it.
        if let Some(read) = self.reads.iter().find(|read| read.mismatches != 0) {
            violations.push(format!("a cache has had a digest mismatch before this read: {read}"));
        }
        let mut latest = BTreeMap::new();
        for read in self.reads.iter().filter(|read| read.service == STEADY_SERVICE) {
            let before = latest.insert((read.agent, read.process), read.newest).flatten();
            if read.newest < before {
                let now = read.newest;
                violations.push(format!("an agent went back from {before:?} to {now:?}: {read}"));
            }
        }
        violations
    }
}

impl InstanceWrite {
    /// Returns whether this write has an unknown outcome and may be applied after `other`, because
    /// a server may still have it queued.
    fn may_apply_after(&self, other: &Self) -> bool {
        self.result == OperationResult::Unknown
            && other.started.time <= self.ended.time + LEADER_HOLD
    }
}

/// Returns the valid final states of an instance after its non-overlapping `writes`: that of the
/// last acknowledged write, and those of writes with an unknown outcome that may have been applied
/// after it.
fn possible_final_states(writes: &[&InstanceWrite]) -> Vec<InstanceState> {
    let is_acknowledged =
        |write: &&InstanceWrite| matches!(write.result, OperationResult::Written(_));
    let last_acknowledged = writes.iter().rposition(is_acknowledged);
    let mut possible =
        vec![last_acknowledged.map_or(InstanceState::Absent, |last| writes[last].state)];
    let may_be_last = |write: &&&InstanceWrite| {
        last_acknowledged.is_none_or(|last| write.may_apply_after(writes[last]))
    };
    let unknown = writes.iter().filter(|write| write.result == OperationResult::Unknown);
    possible.extend(unknown.filter(may_be_last).map(|write| write.state));
    possible
}

pub(super) fn instance_state(view: &View, (node, id): &(NodeName, ServiceId)) -> InstanceState {
    let instance = view.instance(node, id);
    let check = instance.and_then(|instance| instance.service_checks.first());
    check.map_or(InstanceState::Absent, |check| InstanceState::Present {
        number: check.name.parse().unwrap(),
        status: check.status,
    })
}

/// Describes the services and nodes for which a client agent's cache differs from the catalog.
pub(super) fn find_cache_differences(cached: &View, catalog: &View) -> Vec<String> {
    let services = |view: &View| -> Vec<_> {
        let names = view.services().map(|service| service.name.clone());
        names
            .filter(|name| cached.can_answer_for_service(name.folded()))
            .map(ExcerptKey::Service)
            .collect()
    };
    let nodes = |view: &View| -> Vec<_> {
        let names = view.nodes().map(|entry| entry.node.name.clone());
        names
            .filter(|name| cached.can_answer_for_node(name.folded()))
            .map(ExcerptKey::Node)
            .collect()
    };
    let keys = [services(cached), services(catalog), nodes(cached), nodes(catalog)].concat();
    let keys: BTreeSet<ExcerptKey> = keys.into_iter().collect();
    let mut differences = Vec::new();
    for key in keys {
        let [actual, expected] =
            [cached, catalog].map(|view| view.collect_for_client_cache(&key, Revision(0)).nodes);
        if let ExcerptKey::Service(name) = &key {
            // An excerpt omits texts, which must change neither a cause nor a verdict.
            let [actual, expected] = [cached, catalog].map(|view| {
                let instances =
                    view.service(name.folded()).into_iter().flat_map(|it| it.instances.values());
                instances
                    .map(|it| (it.eligibility(), it.worst_check().map(|it| it.cause())))
                    .collect::<Vec<_>>()
            });
            differences.extend(
                (actual != expected)
                    .then(|| format!("{name} has {actual:?} instead of {expected:?}")),
            );
        }
        if actual != expected {
            differences.push(format!("{key:?} is {actual:?} and should be {expected:?}"));
        }
    }
    differences
}

impl From<HealthStatus> for InstanceState {
    fn from(status: HealthStatus) -> Self {
        Self::Present { number: 0, status }
    }
}

impl InstanceState {
    /// Returns this state with `number` as the ID of the write that sets it.
    pub(super) fn with_write_number(self, number: u64) -> Self {
        match self {
            Self::Absent => Self::Absent,
            Self::Present { status, .. } => Self::Present { number, status },
        }
    }
}

impl fmt::Display for InstanceState {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Absent => write!(out, "nothing"),
            Self::Present { number, status } => write!(out, "{} {number}", status.as_str()),
        }
    }
}

impl fmt::Display for InstanceWrite {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { instance: (node, id), via, started, ended, state, result, is_visible } = self;
        let from = GoDuration(started.time);
        let to = GoDuration(ended.time);
        write!(out, "{from} to {to}, at {via}: {id} on {node} becomes {state}: {result:?}")?;
        if *is_visible { Ok(()) } else { write!(out, ", not visible") }
    }
}

impl fmt::Display for AgentRead {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { agent, service, started, ended, healthy, .. } = self;
        let from = GoDuration(started.time);
        let to = GoDuration(ended.time);
        write!(out, "{from} to {to}, a{agent} has {healthy} healthy instances of {service}")
    }
}
