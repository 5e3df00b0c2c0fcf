//! Fails and later deregisters catalog nodes whose agent is not in the gossip pool. Nodes restored
//! from a snapshot first get time for their agents to join.

use std::collections::BTreeSet;
use std::time::Duration;

use lictor_base::model::check::format_awaiting_agent_output;
use lictor_base::model::cluster::member::Member;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::RESTORED_NODE_GRACE;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;
use lictor_state::catalog::command::{Deregistration, DeregistrationTarget};
use lictor_state::catalog::state::NodeEntry;
use lictor_state::catalog::{Command, View};

use crate::leader::reconcile::{
    CONSUL_SERVICE, build_register_check_command, build_serf_health_check, deregister_node,
    has_matching_check, plan_serf_health,
};
use crate::leader::{NodeLiveness, Verdicts, admitted_members};

/// Returns the nodes whose agent should be a gossip member by now, but is not.
#[must_use]
pub fn find_absent_agents(view: &View, members: &[Member], now: Now) -> Vec<NodeName> {
    let orphans = find_orphans(view, members).into_iter();
    let overdue = orphans.filter(|entry| restored_grace_end(view, entry, now).is_none());
    overdue.map(|entry| entry.node.name.clone()).collect()
}

/// Returns the commands that apply the verdicts about the `absent` agents. An answered ping does not
/// revive such a node, because its agent may have moved to another cluster.
#[must_use]
pub fn plan_absent_agent_health(
    view: &View,
    absent: &[NodeName],
    verdicts: &Verdicts,
) -> Vec<Command> {
    let plan = |name: &NodeName| {
        let verdict = verdicts.get(name).filter(|verdict| **verdict != NodeLiveness::Alive)?;
        plan_serf_health(view.node(name.folded())?, *verdict)
    };
    absent.iter().filter_map(plan).collect()
}

/// Returns commands that deregister nodes whose agent is no longer a gossip member, because it was
/// renamed or failed long ago. Manually registered nodes have no `serfHealth` check, and are kept.
///
/// Nodes restored from a snapshot are kept for [`RESTORED_NODE_GRACE`], or for the period given
/// with the restore, so that their agents can join this cluster.
///
/// `time_in_pool` is how long this server has been in the pool. After a restart, it needs time to
/// rediscover the members.
#[must_use]
pub fn plan_orphaned_node_removal(
    view: &View,
    members: &[Member],
    verdicts: &Verdicts,
    time_in_pool: Duration,
    now: Now,
) -> Vec<Command> {
    let mut commands = Vec::new();
    if time_in_pool < POOL_REJOINED_AFTER {
        return commands;
    }
    for entry in find_orphans(view, members) {
        // An agent whose gossip port is blocked may still use the servers.
        let is_gone = match verdicts.get(&entry.node.name) {
            Some(verdict) => *verdict != NodeLiveness::AliveOverRpc,
            None => entry.is_marked_failed(),
        };
        match restored_grace_end(view, entry, now) {
            Some(until) => mark_node_awaiting_agent(entry, until, &mut commands),
            None if is_gone && POOL_CONVERGED_AFTER <= time_in_pool => {
                commands.push(deregister_node(&entry.node.name));
            }
            None => {}
        }
    }
    commands
}

/// Returns the nodes that once had an agent, and have no gossip member.
fn find_orphans<'a>(view: &'a View, members: &[Member]) -> Vec<&'a NodeEntry> {
    // A removed machine that still gossips must not keep a node that a restore has brought back.
    let members = admitted_members(view, members);
    let names: BTreeSet<&NodeName> = members.iter().map(|member| &member.name).collect();
    let is_orphan = |it: &&NodeEntry| it.serf_health().is_some() && !names.contains(&it.node.name);
    view.nodes().map(AsRef::as_ref).filter(is_orphan).collect()
}

/// Returns the time until which a node restored from a snapshot stays in the catalog without an
/// agent. Returns `None` if that has passed, or if the node was registered after the last restore.
fn restored_grace_end(view: &View, entry: &NodeEntry, now: Now) -> Option<Now> {
    let tables = view.table_revisions();
    let end = tables.restored_at.after(tables.restored_grace.unwrap_or(RESTORED_NODE_GRACE));
    (entry.node.create_revision <= tables.restored && now < end).then_some(end)
}

/// Writes into the `serfHealth` output of a node restored from a snapshot that its agent has until
/// `until` to join. Also removes the node's `consul` service, since the node is not a server of
/// this cluster.
fn mark_node_awaiting_agent(entry: &NodeEntry, until: Now, commands: &mut Vec<Command>) {
    let name = &entry.node.name;
    if let Some(service) =
        entry.services.get(CONSUL_SERVICE).filter(|service| service.is_leader_managed())
    {
        let target = DeregistrationTarget::Service(service.id.clone());
        commands.push(Command::Deregister(Deregistration { node: name.clone(), target }));
    }
    let health = entry.checks.values().find(|check| check.is_leader_managed());
    let Some(status) = health.map(|check| check.status).filter(|it| *it != HealthStatus::Critical)
    else {
        return;
    };
    if let Ok(awaited) = build_serf_health_check(status, &format_awaiting_agent_output(until))
        && !has_matching_check(entry, &awaited)
    {
        commands.push(build_register_check_command(name, awaited));
    }
}

/// Time in the gossip pool after which a restarted server is assumed to have reconnected to it.
/// Until then, the server leaves nodes without a gossip member alone.
const POOL_REJOINED_AFTER: Duration = Duration::from_secs(10);

/// Time in the gossip pool after which a restarted server is assumed to know all members, and may
/// deregister the nodes that are not members. Disconnected agents reconnect within a few minutes.
pub(super) const POOL_CONVERGED_AFTER: Duration = Duration::from_secs(300);
