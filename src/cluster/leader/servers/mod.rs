//! Plans changes to the set of Raft servers, like Consul's autopilot.
//!
//! A new server first replicates the log as a non-voter, and is promoted once it has been healthy
//! for `server_stabilization_time`. A server is removed if it has left, or has lost its data and
//! returned with a new Raft ID. A failed server is removed only while the working servers outnumber
//! the failed ones by at least two. This keeps the remaining servers from forming a quorum without
//! a majority of the original cluster.

mod bootstrap;

mod identity;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::cluster::autopilot::AutopilotConfig;
use lictor_base::model::cluster::member::{ClusterTag, Member, MemberStatus};
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::time::Now;
use lictor_state::cluster::{ClusterStatus, PeerChange, RaftPeer};

use crate::leader::is_in_datacenter;
pub use crate::leader::servers::bootstrap::{BootstrapReadiness, check_bootstrap_readiness};
pub use crate::leader::servers::identity::{
    ClusterBinding, MissingCluster, exclude_foreign_servers, is_foreign_server,
};

/// Plans changes to the set of servers, tracking how long each has been healthy or failed.
#[derive(Debug, Default)]
pub struct AutopilotPlanner {
    healthy_since: BTreeMap<u64, Now>,
    failed_since: BTreeMap<u64, Now>,
    /// When each server last refused to join this cluster, by Raft ID.
    refused_at: BTreeMap<u64, Now>,
}

impl AutopilotPlanner {
    /// Returns the next change to the set of servers, if any. Only the leader may apply it.
    #[must_use = "nothing changes until the change is proposed"]
    pub fn plan_next_membership_change(
        &mut self,
        now: Now,
        cluster: &ClusterStatus,
        local: (&NodeName, &Datacenter),
        members: &[Member],
        settings: &AutopilotConfig,
    ) -> Option<PeerChange> {
        let (local, datacenter) = local;
        // A leader that was removed from the Raft membership remains leader briefly. Plan nothing
        // then, or it would add itself again.
        if !cluster.peers.iter().any(|peer| Some(peer.id) == cluster.leader) {
            return None;
        }
        let health = cluster.compute_server_health(local, members, settings);
        let healthy =
            cluster.peers.iter().zip(&health.peers).filter(|(_, is_healthy)| **is_healthy);
        update_first_seen_times(
            &mut self.healthy_since,
            now,
            healthy.map(|(peer, _)| peer.id).collect(),
        );
        let servers = members.iter().filter(|member| is_in_datacenter(member, datacenter));
        let servers = discard_former_names(cluster, servers.filter_map(parse_server_tags));
        let failed = cluster.peers.iter().filter(|peer| {
            servers
                .iter()
                .any(|server| server.peer.id == peer.id && server.status == MemberStatus::Failed)
        });
        update_first_seen_times(&mut self.failed_since, now, failed.map(|peer| peer.id).collect());
        self.refused_at.retain(|id, _| servers.iter().any(|server| server.peer.id == *id));
        let is_eligible = |server: &&TaggedServer| {
            let refused_at = self.refused_at.get(&server.peer.id);
            server.is_supported && refused_at.is_none_or(|at| REFUSAL_RETRY_DELAY <= now.since(*at))
        };
        plan_departed_server_removal(cluster, local, &servers)
            .or_else(|| plan_server_addition(cluster, servers.iter().filter(is_eligible)))
            .or_else(|| self.plan_promotion_or_demotion(now, cluster, &servers, settings))
            .or_else(|| self.plan_dead_server_removal(now, cluster, settings))
    }

    /// Records that a server refused to join this cluster. Returns `true` for its first refusal.
    pub fn record_join_refusal(&mut self, now: Now, id: u64) -> bool {
        self.refused_at.insert(id, now).is_none()
    }

    /// Promotes a non-voter that has been healthy for long enough, or demotes a voter that is
    /// tagged `nonvoter`.
    fn plan_promotion_or_demotion(
        &self,
        now: Now,
        cluster: &ClusterStatus,
        servers: &[TaggedServer],
        settings: &AutopilotConfig,
    ) -> Option<PeerChange> {
        cluster.peers.iter().find_map(|peer| {
            let server = servers.iter().find(|server| server.peer.id == peer.id)?;
            if peer.is_voter && !server.peer.is_voter {
                return Some(PeerChange::Demote(peer.id));
            }
            let healthy_for = now.since(*self.healthy_since.get(&peer.id)?);
            let is_ready = settings.server_stabilization_time <= healthy_for;
            (!peer.is_voter && server.peer.is_voter && is_ready)
                .then_some(PeerChange::Promote(peer.id))
        })
    }

    /// Plans the removal of a server that has been failed for `DEAD_AFTER`. Requires
    /// `cleanup_dead_servers`, at least `min_quorum` working servers, and at least two more working
    /// servers than failed ones.
    fn plan_dead_server_removal(
        &self,
        now: Now,
        cluster: &ClusterStatus,
        settings: &AutopilotConfig,
    ) -> Option<PeerChange> {
        let all = cluster.peers.len();
        let failed = self.failed_since.len();
        let is_minority = failed < all / 2;
        let meets_min_quorum =
            settings.min_quorum <= u64::try_from(all - failed).unwrap_or(u64::MAX);
        if !settings.cleanup_dead_servers || !is_minority || !meets_min_quorum {
            return None;
        }
        let mut failed = self.failed_since.iter();
        let (id, _) = failed.find(|(_, since)| DEAD_AFTER <= now.since(**since))?;
        Some(PeerChange::Remove(*id))
    }
}

/// A server as described by its gossip tags.
struct TaggedServer {
    peer: RaftPeer,
    status: MemberStatus,
    cluster: ClusterTag,
    /// Whether its release can work beside this one.
    is_supported: bool,
}

/// Returns the Raft peers of all live servers among `members`.
#[must_use]
pub fn alive_servers(members: &[Member]) -> Vec<RaftPeer> {
    let members = members.iter().filter(|member| member.status == MemberStatus::Alive);
    members.filter_map(parse_server_tags).map(|server| server.peer).collect()
}

/// Describes a server by its tags. Returns `None` for a client agent, or if the Raft ID or RPC port
/// is missing.
fn parse_server_tags(member: &Member) -> Option<TaggedServer> {
    if !member.is_server() {
        return None;
    }
    let peer = RaftPeer {
        id: member.tags.raft_id()?,
        node: member.name.clone(),
        address: SocketAddr::new(member.address, member.tags.rpc_port()?),
        is_voter: !member.tags.is_non_voter(),
    };
    Some(TaggedServer {
        peer,
        status: member.status,
        cluster: member.tags.cluster(),
        is_supported: member.unsupported_release().is_none(),
    })
}

/// Keeps one server for each Raft ID, because gossip also lists a renamed server under its former
/// names. A live member takes precedence, and then the name in the Raft membership.
fn discard_former_names(
    cluster: &ClusterStatus,
    servers: impl Iterator<Item = TaggedServer>,
) -> Vec<TaggedServer> {
    let rank = |server: &TaggedServer| {
        let is_same = |peer: &RaftPeer| peer.id == server.peer.id && peer.node == server.peer.node;
        (server.status == MemberStatus::Alive, cluster.peers.iter().any(is_same))
    };
    let mut current: Vec<TaggedServer> = Vec::new();
    for server in servers {
        match current.iter_mut().find(|it| it.peer.id == server.peer.id) {
            Some(other) if rank(other) < rank(&server) => *other = server,
            Some(_) => {}
            None => current.push(server),
        }
    }
    current
}

/// Removes a server that will not return: it has left, or its node has lost its data and now has a
/// different Raft ID.
fn plan_departed_server_removal(
    cluster: &ClusterStatus,
    local: &NodeName,
    servers: &[TaggedServer],
) -> Option<PeerChange> {
    let others = cluster.peers.iter().filter(|peer| peer.node != *local);
    let is_gone = |peer: &&RaftPeer| {
        let has_left = |server: &TaggedServer| {
            server.peer.id == peer.id && server.status == MemberStatus::Left
        };
        let is_replaced = |server: &TaggedServer| {
            server.peer.node == peer.node
                && server.peer.id != peer.id
                && server.status == MemberStatus::Alive
        };
        servers.iter().any(has_left) || servers.iter().any(is_replaced)
    };
    others.into_iter().find(is_gone).map(|peer| PeerChange::Remove(peer.id))
}

/// Adds a live server that is not yet in the cluster, or whose name or address has changed.
fn plan_server_addition<'a>(
    cluster: &ClusterStatus,
    servers: impl Iterator<Item = &'a TaggedServer>,
) -> Option<PeerChange> {
    let mut alive = servers.filter(|server| server.status == MemberStatus::Alive);
    let server = alive.find(|server| {
        !cluster.peers.iter().any(|peer| {
            let current = peer;
            let advertised = &server.peer;
            current.id == advertised.id
                && current.node == advertised.node
                && current.address == advertised.address
        })
    })?;
    Some(PeerChange::Add(server.peer.clone()))
}

/// Tracks since when each server has been in `ids`: inserts new IDs into `since` with the time
/// `now`, and removes the IDs that are no longer in `ids`.
fn update_first_seen_times(since: &mut BTreeMap<u64, Now>, now: Now, ids: BTreeSet<u64>) {
    since.retain(|id, _| ids.contains(id));
    for id in ids {
        since.entry(id).or_insert(now);
    }
}

/// Delay before retrying a server that refused to join this cluster.
const REFUSAL_RETRY_DELAY: Duration = Duration::from_secs(5);

/// How long a server must have been failed before autopilot removes it. It is long enough for
/// a server to restart.
const DEAD_AFTER: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
