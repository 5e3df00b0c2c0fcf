//! Lists the nodes whose liveness the leader judges, with their status in gossip and in the catalog.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::NodeName;
use lictor_state::catalog::View;
use lictor_state::catalog::state::NodeEntry;
use lictor_state::cluster::RaftPeer;

use crate::leader::{Departure, admitted_members};

/// A node of the catalog that has, or had, an agent.
#[derive(Clone, Debug)]
pub struct ObservedNode {
    pub(super) name: NodeName,
    pub(super) opinion: GossipOpinion,
    /// Whether the node's `serfHealth` is critical.
    pub(super) is_marked_failed: bool,
    /// Whether the failed node has check results that would return its instances to DNS.
    pub(super) has_old_results: bool,
    /// Whether the node's failure could cause a permanent failover.
    pub(super) has_primary: bool,
    /// The nodes that could then take over.
    pub(super) standbys: BTreeSet<NodeName>,
    pub(super) role: NodeRole,
    /// `None` if the node has a host name instead of an IP address.
    pub(super) gossip_address: Option<SocketAddr>,
    /// The address by which the agent identifies itself on RPC connections. `None` if another agent
    /// has taken it over, or the host has lost it.
    pub(super) caller_address: Option<SocketAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GossipOpinion {
    Alive,
    Suspect,
    Failed,
    /// The agent is not a member, as after a restart of all agents that knew it, or gossip knows
    /// only its previous address.
    Absent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeRole {
    Leader,
    Client,
    /// Another server, or an absent agent.
    Other,
}

/// The sources of the list of nodes.
pub struct NodeSources<'a> {
    pub view: &'a View,
    /// The leader comes first.
    pub members: &'a [Member],
    /// Sorted by name.
    pub suspects: &'a [NodeName],
    /// The result of [`find_absent_agents`](crate::leader::find_absent_agents). It may be outdated.
    pub absent: &'a [NodeName],
    pub peers: &'a [RaftPeer],
}

impl NodeSources<'_> {
    #[must_use]
    pub fn list_nodes(&self) -> Vec<ObservedNode> {
        let members = admitted_members(self.view, self.members);
        let names: BTreeSet<_> = members.iter().map(|member| &member.name).collect();
        let absent = self.absent.iter().filter(|name| !names.contains(name));
        let mut nodes: Vec<_> = (members.iter().filter_map(|member| self.observe_member(member)))
            .chain(absent.filter_map(|name| self.observe_absent_agent(name)))
            .collect();
        if !nodes.iter().any(ObservedNode::is_accused) {
            return nodes;
        }
        let mut callers: BTreeMap<SocketAddr, Vec<&Member>> = BTreeMap::new();
        for member in self.members {
            callers.entry(caller_address(member)).or_default().push(member);
        }
        let primaries = self.view.nodes_with_primaries();
        for node in nodes.iter_mut().filter(|node| node.is_accused()) {
            node.has_primary = !node.is_marked_failed && primaries.contains(&node.name);
            if node.has_primary {
                node.standbys = self.view.standby_nodes(&node.name);
            }
            // The last calls of an agent that has since left or died must not revive its predecessor.
            let is_other_caller = |it: &&Member| {
                it.status == MemberStatus::Alive || (node.is_marked_failed && it.name != node.name)
            };
            node.caller_address
                .take_if(|it| callers.get(it).is_some_and(|it| it.iter().any(is_other_caller)));
        }
        nodes
    }

    #[must_use]
    pub fn list_departures(&self) -> Vec<Departure> {
        let departures = self.view.departed_primaries().map(|(service, since, node)| Departure {
            key: (service.clone(), since),
            is_absent: self.members.iter().all(|member| member.name != *node),
            standbys: self.view.standby_nodes(node),
        });
        departures.collect()
    }

    fn observe_member(&self, member: &Member) -> Option<ObservedNode> {
        let entry = self.view.node(member.name.folded())?;
        let has_moved = entry.node.address.ip().is_some_and(|ip| ip != member.address);
        let is_suspect = self.suspects.binary_search(&member.name).is_ok();
        let opinion = match member.status {
            MemberStatus::Alive if is_suspect => GossipOpinion::Suspect,
            MemberStatus::Alive => GossipOpinion::Alive,
            MemberStatus::Failed if has_moved => GossipOpinion::Absent,
            MemberStatus::Failed => GossipOpinion::Failed,
            MemberStatus::Leaving | MemberStatus::Left => return None,
        };
        let role = match self.members.first() {
            Some(leader) if leader.name == member.name => NodeRole::Leader,
            _ if member.is_server() => NodeRole::Other,
            _ => NodeRole::Client,
        };
        Some(ObservedNode {
            name: member.name.clone(),
            opinion,
            is_marked_failed: entry.is_marked_failed(),
            has_old_results: has_old_results(entry),
            has_primary: false,
            standbys: BTreeSet::new(),
            role,
            gossip_address: Some(member.gossip_address()),
            caller_address: (!member.tags.has_lost_address()).then(|| caller_address(member)),
        })
    }

    /// The catalog has no gossip ports, so this assumes that the agent uses the leader's.
    fn observe_absent_agent(&self, name: &NodeName) -> Option<ObservedNode> {
        let entry = self.view.node(name.folded())?;
        let port = self.members.first()?.port;
        let gossip_address = entry.node.address.ip().map(|ip| SocketAddr::new(ip, port));
        let peer = self.peers.iter().find(|peer| peer.node == *name);
        if port == 0 && peer.is_some() {
            // Gossip is disabled, so no other server can be a member.
            return None;
        }
        Some(ObservedNode {
            name: name.clone(),
            opinion: GossipOpinion::Absent,
            is_marked_failed: entry.is_marked_failed(),
            has_old_results: has_old_results(entry),
            has_primary: false,
            standbys: BTreeSet::new(),
            role: NodeRole::Other,
            gossip_address,
            caller_address: peer.map(|peer| peer.address).or(gossip_address),
        })
    }
}

impl ObservedNode {
    pub(super) fn is_accused(&self) -> bool {
        matches!(self.opinion, GossipOpinion::Failed | GossipOpinion::Absent)
    }

    /// Returns whether gossip and the catalog agree that the agent is alive.
    pub(super) fn is_undisputed(&self) -> bool {
        self.opinion == GossipOpinion::Alive && !self.is_marked_failed
    }

    /// Returns whether this is a client agent whose failure would remove instances from DNS.
    pub(super) fn is_passing_client(&self) -> bool {
        self.role == NodeRole::Client && !self.is_marked_failed
    }
}

fn has_old_results(entry: &NodeEntry) -> bool {
    entry.is_marked_failed() && entry.checks.values().any(|it| it.status != HealthStatus::Critical)
}

fn caller_address(member: &Member) -> SocketAddr {
    let rpc_port = if member.is_server() { member.tags.rpc_port() } else { None };
    SocketAddr::new(member.address, rpc_port.unwrap_or(member.port))
}
