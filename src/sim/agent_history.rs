//! What was written through agents and seen at them → what no correct agent could have done.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::FIRST_EXCERPT_TIMEOUT;
use lictor_base::model::name::{NodeName, ServiceId};
use lictor_base::model::number::Revision;
use lictor_base::model::time::GoDuration;
use lictor_state::catalog::{ExcerptKey, View};

use crate::sim::history::{HistoryTimestamp, OperationResult};
use crate::sim::servers::LEADER_HOLD;

/// What was done while agents ran, in the order in which it ended.
#[derive(Clone, Debug, Default)]
pub(super) struct AgentHistory {
    pub(super) writes: Vec<InstanceWrite>,
    pub(super) reads: Vec<AgentRead>,
    pub(super) last_number: u64,
}

/// A write about an instance.
#[derive(Clone, Debug)]
pub(super) struct InstanceWrite {
    pub(super) instance: (NodeName, ServiceId),
    /// The agent or server that was asked for it.
    pub(super) via: String,
    pub(super) started: HistoryTimestamp,
    pub(super) ended: HistoryTimestamp,
    pub(super) state: InstanceState,
    pub(super) result: OperationResult,
    /// Whether the View of that agent showed it when it was acknowledged.
    pub(super) is_visible: bool,
}

/// What the catalog has of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InstanceState {
    Absent,
    /// No other write has this number; it is the name of the instance's check.
    Present {
        number: u64,
        status: HealthStatus,
    },
}

/// What an agent said of a service.
#[derive(Clone, Debug)]
pub(super) struct AgentRead {
    pub(super) agent: u8,
    pub(super) service: &'static str,
    pub(super) started: HistoryTimestamp,
    pub(super) ended: HistoryTimestamp,
    /// How many healthy instances it has.
    pub(super) healthy: usize,
}

/// The service that has a healthy instance all the time.
pub(super) const STEADY_SERVICE: &str = "steady";

impl AgentHistory {
    /// The number of the next write.
    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Each write and answer with the number of its end.
    pub(super) fn lines(&self) -> impl Iterator<Item = (u64, String)> {
        let writes = self.writes.iter().map(|write| (write.ended.sequence, write.to_string()));
        let reads = self.reads.iter().map(|read| (read.ended.sequence, read.to_string()));
        writes.chain(reads)
    }

    /// Compares what was done with what the catalog has in the end.
    pub(super) fn find_violations(&self, catalog: &View) -> Vec<String> {
        let mut violations = Vec::new();
        let mut by_instance: BTreeMap<_, Vec<&InstanceWrite>> = BTreeMap::new();
        for write in &self.writes {
            by_instance.entry(&write.instance).or_default().push(write);
            let elapsed = write.ended.time.saturating_sub(write.started.time);
            let is_acknowledged = matches!(write.result, OperationResult::Written(_));
            let is_covered =
                by_instance[&write.instance].iter().any(|other| other.may_apply_after(write));
            // An agent that no server answers any more acknowledges the write after this time.
            if is_acknowledged
                && !write.is_visible
                && !is_covered
                && elapsed < FIRST_EXCERPT_TIMEOUT
            {
                violations.push(format!("an agent does not show what it wrote: {write}"));
            }
        }
        for (instance, writes) in by_instance {
            let actual = instance_state(catalog, instance);
            if !possible_states(&writes).contains(&actual) {
                let last: Vec<_> = writes.iter().rev().take(3).map(ToString::to_string).collect();
                violations
                    .push(format!("a write was lost: {actual} is left of {}", last.join("; ")));
            }
        }
        let absent = |read: &&AgentRead| read.service == STEADY_SERVICE && read.healthy == 0;
        for read in self.reads.iter().filter(absent) {
            violations
                .push(format!("an agent misses a service that was there all the time: {read}"));
        }
        violations
    }
}

impl InstanceWrite {
    /// Whether a write that nobody answered may be made after another one: a server may still hold it.
    fn may_apply_after(&self, other: &Self) -> bool {
        self.result == OperationResult::Unknown
            && other.started.time <= self.ended.time + LEADER_HOLD
    }
}

/// How one instance may be after these writes, each of which began after the one before had ended.
fn possible_states(writes: &[&InstanceWrite]) -> Vec<InstanceState> {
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

/// What a View shows of an instance.
pub(super) fn instance_state(view: &View, (node, id): &(NodeName, ServiceId)) -> InstanceState {
    let instance = view.instance(node, id);
    let check = instance.and_then(|instance| instance.service_checks.first());
    check.map_or(InstanceState::Absent, |check| InstanceState::Present {
        number: check.name.parse().unwrap(),
        status: check.status,
    })
}

/// What an agent holds of the catalog's services and nodes that is other there.
pub(super) fn find_differences(cached: &View, catalog: &View) -> Vec<String> {
    let services = |view: &View| -> Vec<_> {
        let names = view.services().map(|service| service.name.clone());
        names.filter(|name| cached.covers_service(name.folded())).map(ExcerptKey::Service).collect()
    };
    let nodes = |view: &View| -> Vec<_> {
        let names = view.nodes().map(|entry| entry.node.name.clone());
        names.filter(|name| cached.covers_node(name.folded())).map(ExcerptKey::Node).collect()
    };
    let keys = [services(cached), services(catalog), nodes(cached), nodes(catalog)].concat();
    let keys: BTreeSet<ExcerptKey> = keys.into_iter().collect();
    let mut differences = Vec::new();
    for key in keys {
        let [actual, expected] =
            [cached, catalog].map(|view| view.excerpt(&key, Revision(0)).nodes);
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
    /// The same, as this write has it.
    pub(super) fn with_number(self, number: u64) -> Self {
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
        let (from, to) = (GoDuration(started.time), GoDuration(ended.time));
        write!(out, "{from} to {to}, at {via}: {id} on {node} becomes {state}: {result:?}")?;
        if *is_visible { Ok(()) } else { write!(out, ", not shown") }
    }
}

impl fmt::Display for AgentRead {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { agent, service, started, ended, healthy } = self;
        let (from, to) = (GoDuration(started.time), GoDuration(ended.time));
        write!(out, "{from} to {to}, a{agent} has {healthy} healthy instances of {service}")
    }
}
