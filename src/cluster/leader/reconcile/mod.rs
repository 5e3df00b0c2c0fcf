//! Reconciles the catalog with the gossip member list.

mod orphans;

mod copies;

use std::collections::BTreeMap;

use lictor_base::model::address::Address;
use lictor_base::model::check::SERF_HEALTH;
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{CheckId, Datacenter, NameError, NodeName, ServiceId, ServiceName};
use lictor_base::model::service::Service;
use lictor_state::catalog::command::{
    CheckRegistration, Deregistration, DeregistrationTarget, FailoverAction, NodeAttributes,
    Registration, Transaction,
};
use lictor_state::catalog::diff::diff_maps;
use lictor_state::catalog::operation::{TxnOperation, TxnSubject};
use lictor_state::catalog::state::{NodeEntry, NodeTable};
use lictor_state::catalog::{Command, View};

pub use crate::leader::reconcile::copies::plan_marking_imports_stale;
pub use crate::leader::reconcile::orphans::{
    find_absent_agents, plan_absent_agent_health, plan_orphaned_node_removal,
};
use crate::leader::{NodeLiveness, Verdicts, admitted_members, is_in_datacenter};

/// Returns the commands that bring the catalog in line with the gossip members. They must be
/// proposed in order. A node fails, or recovers, only with a verdict.
#[must_use]
pub fn reconcile(
    view: &View,
    members: &[Member],
    verdicts: &Verdicts,
    datacenter: &Datacenter,
) -> Vec<Command> {
    let mut commands = Vec::from_iter(plan_joint_failure(view, verdicts));
    let members = admitted_members(view, members);
    for member in members.iter().filter(|member| is_in_datacenter(member, datacenter)) {
        let entry = view.node(member.name.folded()).map(AsRef::as_ref);
        let is_marked_failed = entry.is_some_and(NodeEntry::is_marked_failed);
        match (member.status, verdicts.get(&member.name)) {
            (
                MemberStatus::Alive,
                None | Some(NodeLiveness::Failed | NodeLiveness::FailedTogether),
            ) if is_marked_failed => {}
            (MemberStatus::Alive, _) => reconcile_alive_member(member, entry, &mut commands),
            (MemberStatus::Failed, Some(verdict)) => {
                commands.extend(entry.and_then(|entry| plan_serf_health(entry, *verdict)));
            }
            (MemberStatus::Left, _) if entry.is_some_and(|it| is_revived_primary(view, it)) => {
                commands.push(FailoverAction::Leave(member.name.clone()).into());
            }
            // An external node may reuse the name of an agent that has left.
            (MemberStatus::Left, _) if entry.is_some_and(|it| !it.is_external()) => {
                commands.push(deregister_node(&member.name));
            }
            // A leaving member is still responding.
            (MemberStatus::Failed, None) | (MemberStatus::Leaving | MemberStatus::Left, _) => {}
        }
    }
    commands
}

/// Returns whether a change of the nodes may need a reconciliation. The services and checks of a live
/// agent do not.
#[must_use]
pub fn affects_reconciliation(before: &NodeTable, after: &NodeTable) -> bool {
    diff_maps(before, after).any(|(_, old, new)| {
        old.zip(new).is_none_or(|(old, new)| {
            old.node != new.node
                || new.is_marked_failed()
                || old.serf_health() != new.serf_health()
                || old.services.get(CONSUL_SERVICE) != new.services.get(CONSUL_SERVICE)
        })
    })
}

/// A restore may also have revived the standby, which must not take over until it is known to be alive.
fn is_revived_primary(view: &View, entry: &NodeEntry) -> bool {
    entry.revision <= view.table_revisions().restored
        && !entry.is_external()
        && entry.services.values().any(|it| !it.failback.0)
}

fn plan_joint_failure(view: &View, verdicts: &Verdicts) -> Option<Command> {
    let failed = verdicts.iter().filter(|(_, verdict)| **verdict == NodeLiveness::FailedTogether);
    let failures = failed.filter_map(|(name, _)| {
        match plan_serf_health(view.node(name.folded())?, NodeLiveness::Failed)? {
            Command::Register(registration) => Some(registration),
            _ => None,
        }
    });
    let failures: Vec<_> = failures.collect();
    (!failures.is_empty()).then(|| register_atomically(failures))
}

fn register_atomically(registrations: impl IntoIterator<Item = Box<Registration>>) -> Command {
    let operations = registrations.into_iter().map(|registration| TxnOperation::Register {
        subject: TxnSubject::Node(registration.node.clone()),
        registration,
        cas: None,
    });
    Command::Transact(Transaction { operations: operations.collect() })
}

/// Returns the commands that add `serfHealth` to the nodes that live members have registered. A
/// follower proposes them if gossip does not reach the leader, which would take those nodes for
/// external ones and never fail them.
#[must_use]
pub fn plan_missing_serf_health(view: &View, members: &[Member]) -> Vec<Command> {
    let members = admitted_members(view, members);
    let alive = members.iter().filter(|member| member.status == MemberStatus::Alive);
    let entries = alive.filter_map(|member| view.node(member.name.folded()));
    let unchecked = entries.filter(|entry| entry.serf_health().is_none());
    unchecked.filter_map(|entry| plan_serf_health(entry, NodeLiveness::Alive)).collect()
}

fn reconcile_alive_member(member: &Member, entry: Option<&NodeEntry>, commands: &mut Vec<Command>) {
    let Ok(alive) = build_serf_health_check(HealthStatus::Passing, ALIVE_OUTPUT) else {
        return;
    };
    let id = member.tags.node_id().unwrap_or_default();
    let mut old_failure = None;
    let mut node_info = entry.is_none().then(|| node_attributes_from_member(member, id));
    if let Some(entry) = entry
        && !id.is_empty()
        && !entry.node.id.is_empty()
        && entry.node.id != id
    {
        // The gossip member has the name of a catalog node but a different node ID, so it has
        // replaced that node. Mark the old node as failed first, because the catalog refuses to
        // give a live node's name to another node ID.
        old_failure = plan_serf_health(entry, NodeLiveness::Failed);
        node_info = Some(node_attributes_from_member(member, id));
    }
    let service = build_consul_service(member);
    let before = entry.and_then(|entry| entry.services.get(CONSUL_SERVICE));
    let is_service_current = match (&service, before) {
        (None, _) => true,
        (Some(_), None) => false,
        // The agent has registered its own service with the ID `consul`. Keep that service, or the
        // leader and the agent would keep overwriting each other.
        (Some(_), Some(before)) if !before.is_leader_managed() => true,
        (Some(service), Some(before)) => {
            let create_revision = before.create_revision;
            let modify_revision = before.modify_revision;
            Service { create_revision, modify_revision, ..service.clone() } == **before
        }
    };
    let has_alive_check =
        |entry: &NodeEntry| has_agent_owned_serf_health(entry) || has_matching_check(entry, &alive);
    let is_node_current = node_info.is_none() && entry.is_some_and(has_alive_check);
    if !is_node_current || !is_service_current {
        let registration = Box::new(Registration {
            node: member.name.clone(),
            node_info,
            service: if is_service_current { None } else { service.clone() },
            checks: if is_node_current { Vec::new() } else { vec![alive] },
        });
        // The agent of a new node may register the node before this command is applied.
        // `Command::Welcome` is a registration that, unlike `Register`, then leaves the node's ID,
        // addresses and metadata unchanged.
        commands.push(match old_failure {
            _ if entry.is_none() => Command::Welcome(registration),
            // In one command, the failure ends the old node's sessions, but reaches neither DNS nor a
            // failover decision.
            Some(Command::Register(failure)) => register_atomically([failure, registration]),
            _ => Command::Register(registration),
        });
    }
    if let Some(before) = before.filter(|before| service.is_none() && before.is_leader_managed()) {
        // The node was a server and is now a client agent, so remove its `consul` service.
        let target = DeregistrationTarget::Service(before.id.clone());
        commands.push(Command::Deregister(Deregistration { node: member.name.clone(), target }));
    }
}

/// Returns the command that writes a verdict into a node's `serfHealth`, unless it is there already.
fn plan_serf_health(entry: &NodeEntry, verdict: NodeLiveness) -> Option<Command> {
    let (status, output) = match verdict {
        NodeLiveness::FailedTogether => return None,
        NodeLiveness::Failed => (HealthStatus::Critical, "Agent not live or unreachable"),
        NodeLiveness::Alive | NodeLiveness::AliveOverRpc if has_agent_owned_serf_health(entry) => {
            return None;
        }
        NodeLiveness::Alive | NodeLiveness::AliveOverRpc => (HealthStatus::Passing, ALIVE_OUTPUT),
    };
    let check = build_serf_health_check(status, output).ok()?;
    (!has_matching_check(entry, &check))
        .then(|| build_register_check_command(&entry.node.name, check))
}

/// Returns whether the agent has registered its own `serfHealth`. The leader does not overwrite such
/// a check while the agent is alive.
fn has_agent_owned_serf_health(entry: &NodeEntry) -> bool {
    entry.serf_health().is_some_and(|check| !check.is_leader_managed())
}

/// Returns a command that registers or updates a node's liveness check.
fn build_register_check_command(node: &NodeName, health: CheckRegistration) -> Command {
    Command::Register(Box::new(Registration {
        node: node.clone(),
        node_info: None,
        service: None,
        checks: vec![health],
    }))
}

fn deregister_node(node: &NodeName) -> Command {
    let target = DeregistrationTarget::Node;
    Command::Deregister(Deregistration { node: node.clone(), target })
}

/// Returns the node attributes, such as the address, that can be derived from a gossip member. The
/// node's own agent registers the remaining attributes.
fn node_attributes_from_member(member: &Member, id: &str) -> NodeAttributes {
    NodeAttributes {
        id: id.to_owned(),
        address: Address::Ip(member.address),
        tagged_addresses: BTreeMap::new(),
        meta: BTreeMap::new(),
        locality: None,
    }
}

/// Builds a server's `consul` service, so that `consul.service.consul` resolves to the servers.
/// Returns `None` for a client agent.
fn build_consul_service(member: &Member) -> Option<Service> {
    let tag = |key: &str| member.tags.as_map().get(key).cloned();
    if !member.is_server() {
        return None;
    }
    let port = member.tags.rpc_port()?;
    let mut meta = BTreeMap::new();
    meta.insert("non_voter".to_owned(), member.tags.is_non_voter().to_string());
    let version = member.tags.build().and_then(|build| build.split(':').next().map(str::to_owned));
    let versions = [
        ("version", version),
        ("raft_version", tag("raft_vsn")),
        ("serf_protocol_current", tag("vsn")),
        ("serf_protocol_min", tag("vsn_min")),
        ("serf_protocol_max", tag("vsn_max")),
    ];
    for (key, value) in versions {
        if let Some(value) = value {
            meta.insert(key.to_owned(), value);
        }
    }
    Some(Service {
        meta: meta.into(),
        port,
        ..Service::new(ServiceId::new(CONSUL_SERVICE).ok()?, ServiceName::new(CONSUL_SERVICE).ok()?)
    })
}

fn build_serf_health_check(
    status: HealthStatus,
    output: &str,
) -> Result<CheckRegistration, NameError> {
    Ok(CheckRegistration {
        name: "Serf Health Status".to_owned(),
        output: output.to_owned(),
        ..CheckRegistration::new(CheckId::new(SERF_HEALTH)?, status)
    })
}

fn has_matching_check(entry: &NodeEntry, state: &CheckRegistration) -> bool {
    entry.checks.get(&state.id).is_some_and(|check| {
        check.status == state.status && check.output == state.output && check.name == state.name
    })
}

const ALIVE_OUTPUT: &str = "Agent alive and reachable";

/// The ID and name of the service registered for each server.
const CONSUL_SERVICE: &str = "consul";

#[cfg(test)]
mod tests;
