//! Nodes whose agents the gossip does not know → Commands that remove them, or that say until when they are awaited.

use std::collections::BTreeSet;
use std::time::Duration;

use lictor_base::model::check::awaiting_agent_output;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::RESTORED_NODE_GRACE;
use lictor_base::model::member::Member;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;
use lictor_state::catalog::command::{Deregistration, DeregistrationTarget};
use lictor_state::catalog::state::{NodeEntry, TableRevisions};
use lictor_state::catalog::{Command, View};

use crate::leader::reconcile::{CONSUL, has_check, remove_node, serf_health, state_health};

/// Takes nodes away that once had an agent whom the gossip knows no more: renamed, or failed for so long
/// that it was given up. Nodes that somebody registered by hand never had `serfHealth`, and stay.
///
/// Nodes that came with a restored snapshot keep what they have for [`RESTORED_NODE_GRACE`] or as long as the restore
/// said, so that their agents can join this cluster.
///
/// `known_for` is how long this server has been in the pool: after a restart it first has to find the others again.
#[must_use]
pub fn remove_forgotten(
    view: &View,
    members: &[Member],
    known_for: Duration,
    now: Now,
) -> Vec<Command> {
    let mut commands = Vec::new();
    if known_for < POOL_FOUND_AFTER {
        return commands;
    }
    let known: BTreeSet<&NodeName> = members.iter().map(|member| &member.name).collect();
    for entry in view.nodes() {
        let had_agent = entry.checks.values().any(|check| check.is_serf_health());
        if !had_agent || known.contains(&entry.node.name) {
            continue;
        }
        match awaited_until(&view.tables(), entry).filter(|until| now < *until) {
            Some(until) => await_agent(entry, until, &mut commands),
            None if POOL_KNOWN_AFTER <= known_for => commands.push(remove_node(&entry.node.name)),
            None => {}
        }
    }
    commands
}

/// Until when a node is kept whose agent is not there; nothing for one that was registered since the last restore.
fn awaited_until(tables: &TableRevisions, entry: &NodeEntry) -> Option<Now> {
    let is_restored = entry.node.create_revision <= tables.restored;
    is_restored
        .then(|| tables.restored_at.after(tables.restored_grace.unwrap_or(RESTORED_NODE_GRACE)))
}

/// Has the catalog say that a node waits for its agent. It was no server of this cluster.
fn await_agent(entry: &NodeEntry, until: Now, commands: &mut Vec<Command>) {
    let name = &entry.node.name;
    if let Some(service) = entry.services.get(CONSUL).filter(|service| service.is_leader_managed())
    {
        let target = DeregistrationTarget::Service(service.id.clone());
        commands.push(Command::Deregister(Deregistration { node: name.clone(), target }));
    }
    let health = entry.checks.values().find(|check| check.is_leader_managed());
    let Some(status) = health.map(|check| check.status).filter(|it| *it != HealthStatus::Critical)
    else {
        return;
    };
    if let Ok(awaited) = serf_health(status, &awaiting_agent_output(until))
        && !has_check(entry, &awaited)
    {
        commands.push(state_health(name, awaited));
    }
}

/// When a server has certainly found the pool again after its start.
const POOL_FOUND_AFTER: Duration = Duration::from_secs(10);

/// When it certainly knows all members: agents whose connection was cut come back within a few minutes.
pub(super) const POOL_KNOWN_AFTER: Duration = Duration::from_secs(300);
