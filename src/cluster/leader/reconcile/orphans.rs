//! Deregisters catalog nodes whose agent is not in the gossip pool. Nodes restored from a snapshot
//! first get time for their agents to join.

use std::collections::BTreeSet;
use std::time::Duration;

use lictor_base::model::check::format_awaiting_agent_output;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::RESTORED_NODE_GRACE;
use lictor_base::model::member::Member;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;
use lictor_state::catalog::command::{Deregistration, DeregistrationTarget};
use lictor_state::catalog::state::{NodeEntry, TableRevisions};
use lictor_state::catalog::{Command, View};

use crate::leader::admitted_members;
use crate::leader::reconcile::{
    CONSUL_SERVICE, build_register_check_command, build_serf_health_check, deregister_node,
    has_matching_check,
};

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
    time_in_pool: Duration,
    now: Now,
) -> Vec<Command> {
    let mut commands = Vec::new();
    if time_in_pool < POOL_REJOINED_AFTER {
        return commands;
    }
    // A removed machine that still gossips must not keep a node that a restore has brought back.
    let members = admitted_members(view, members);
    let member_names: BTreeSet<&NodeName> = members.iter().map(|member| &member.name).collect();
    for entry in view.nodes() {
        let had_agent = entry.checks.values().any(|check| check.is_serf_health());
        if !had_agent || member_names.contains(&entry.node.name) {
            continue;
        }
        match restored_node_removal_time(&view.table_revisions(), entry)
            .filter(|until| now < *until)
        {
            Some(until) => mark_node_awaiting_agent(entry, until, &mut commands),
            None if POOL_CONVERGED_AFTER <= time_in_pool => {
                commands.push(deregister_node(&entry.node.name));
            }
            None => {}
        }
    }
    commands
}

/// Returns the time until which a node restored from a snapshot stays in the catalog without an
/// agent, or `None` if the node was registered after the last restore.
fn restored_node_removal_time(tables: &TableRevisions, entry: &NodeEntry) -> Option<Now> {
    let is_restored = entry.node.create_revision <= tables.restored;
    is_restored
        .then(|| tables.restored_at.after(tables.restored_grace.unwrap_or(RESTORED_NODE_GRACE)))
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
