//! What was written through agents and seen at them → what no correct agent could have done.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::FIRST_EXCERPT_TIMEOUT;
use lictor_base::model::name::{NodeName, ServiceId};
use lictor_base::model::number::Revision;
use lictor_base::model::time::GoDuration;
use lictor_state::catalog::{ExcerptKey, View};

use crate::sim::history::{HistoryMoment, OperationResult};
use crate::sim::servers::LEADER_HOLD;

/// What was done while agents ran, in the order in which it ended.
#[derive(Clone, Debug, Default)]
pub(super) struct AgentHistory {
    pub(super) writes: Vec<InstanceWrite>,
    pub(super) answers: Vec<AgentAnswer>,
    pub(super) last_number: u64,
}

/// A write about an instance.
#[derive(Clone, Debug)]
pub(super) struct InstanceWrite {
    pub(super) is_about: (NodeName, ServiceId),
    /// The agent or server that was asked for it.
    pub(super) through: String,
    pub(super) begun: HistoryMoment,
    pub(super) ended: HistoryMoment,
    pub(super) state: InstanceState,
    pub(super) result: OperationResult,
    /// Whether the View of that agent showed it when it was acknowledged.
    pub(super) is_shown: bool,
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
pub(super) struct AgentAnswer {
    pub(super) agent: u8,
    pub(super) service: &'static str,
    pub(super) begun: HistoryMoment,
    pub(super) ended: HistoryMoment,
    /// How many healthy instances it has.
    pub(super) healthy: usize,
}

/// The service that has a healthy instance all the time.
pub(super) const STEADY: &str = "steady";

impl AgentHistory {
    /// The number of the next write.
    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Each write and answer with the number of its end.
    pub(super) fn lines(&self) -> impl Iterator<Item = (u64, String)> {
        let writes = self.writes.iter().map(|write| (write.ended.number, write.to_string()));
        let answers = self.answers.iter().map(|answer| (answer.ended.number, answer.to_string()));
        writes.chain(answers)
    }

    /// Compares what was done with what the catalog has in the end.
    pub(super) fn find_violations(&self, catalog: &View) -> Vec<String> {
        let mut found = Vec::new();
        let mut by_instance: BTreeMap<_, Vec<&InstanceWrite>> = BTreeMap::new();
        for write in &self.writes {
            by_instance.entry(&write.is_about).or_default().push(write);
            let took = write.ended.time.saturating_sub(write.begun.time);
            let is_made = matches!(write.result, OperationResult::Written(_));
            let is_covered =
                by_instance[&write.is_about].iter().any(|other| other.may_follow(write));
            // An agent that no server answers any more acknowledges the write after this time.
            if is_made && !write.is_shown && !is_covered && took < FIRST_EXCERPT_TIMEOUT {
                found.push(format!("an agent does not show what it wrote: {write}"));
            }
        }
        for (is_about, writes) in by_instance {
            let has = state_in(catalog, is_about);
            if !possible_states(&writes).contains(&has) {
                let last: Vec<_> = writes.iter().rev().take(3).map(ToString::to_string).collect();
                found.push(format!("a write was lost: {has} is left of {}", last.join("; ")));
            }
        }
        let absent = |answer: &&AgentAnswer| answer.service == STEADY && answer.healthy == 0;
        for answer in self.answers.iter().filter(absent) {
            found.push(format!("an agent misses a service that was there all the time: {answer}"));
        }
        found
    }
}

impl InstanceWrite {
    /// Whether a write that nobody answered may be made after another one: a server may still hold it.
    fn may_follow(&self, other: &Self) -> bool {
        self.result == OperationResult::Unknown && other.begun.time <= self.ended.time + LEADER_HOLD
    }
}

/// How one instance may be after these writes, each of which began after the one before had ended.
fn possible_states(writes: &[&InstanceWrite]) -> Vec<InstanceState> {
    let is_made = |write: &&InstanceWrite| matches!(write.result, OperationResult::Written(_));
    let last_made = writes.iter().rposition(is_made);
    let mut possible = vec![last_made.map_or(InstanceState::Absent, |last| writes[last].state)];
    let may_be_last =
        |write: &&&InstanceWrite| last_made.is_none_or(|last| write.may_follow(writes[last]));
    let unknown = writes.iter().filter(|write| write.result == OperationResult::Unknown);
    possible.extend(unknown.filter(may_be_last).map(|write| write.state));
    possible
}

/// What a View shows of an instance.
pub(super) fn state_in(view: &View, (node, id): &(NodeName, ServiceId)) -> InstanceState {
    let instance = view.instance(node, id);
    let check = instance.and_then(|instance| instance.service_checks.first());
    check.map_or(InstanceState::Absent, |check| InstanceState::Present {
        number: check.name.parse().unwrap(),
        status: check.status,
    })
}

/// What an agent holds of the catalog's services and nodes that is other there.
pub(super) fn find_differences(held: &View, catalog: &View) -> Vec<String> {
    let services = |view: &View| -> Vec<_> {
        let names = view.services().map(|service| service.name.clone());
        names.filter(|name| held.covers_service(name.folded())).map(ExcerptKey::Service).collect()
    };
    let nodes = |view: &View| -> Vec<_> {
        let names = view.nodes().map(|entry| entry.node.name.clone());
        names.filter(|name| held.covers_node(name.folded())).map(ExcerptKey::Node).collect()
    };
    let keys = [services(held), services(catalog), nodes(held), nodes(catalog)].concat();
    let keys: BTreeSet<ExcerptKey> = keys.into_iter().collect();
    let mut differences = Vec::new();
    for key in keys {
        let [is, should] = [held, catalog].map(|view| view.excerpt(&key, Revision(0)).nodes);
        if is != should {
            differences.push(format!("{key:?} is {is:?} and should be {should:?}"));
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
    pub(super) fn numbered(self, number: u64) -> Self {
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
        let Self { is_about: (node, id), through, begun, ended, state, result, is_shown } = self;
        let (from, to) = (GoDuration(begun.time), GoDuration(ended.time));
        write!(out, "{from} to {to}, at {through}: {id} on {node} becomes {state}: {result:?}")?;
        if *is_shown { Ok(()) } else { write!(out, ", not shown") }
    }
}

impl fmt::Display for AgentAnswer {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { agent, service, begun, ended, healthy } = self;
        let (from, to) = (GoDuration(begun.time), GoDuration(ended.time));
        write!(out, "{from} to {to}, a{agent} has {healthy} healthy instances of {service}")
    }
}
