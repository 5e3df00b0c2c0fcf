//! Determines from gossip tags which Raft cluster an agent belongs to, so that servers with empty
//! data dirs do not replace a cluster that is only temporarily down.
//!
//! A cluster can still come back while gossip lists one of its servers as alive or failed. Until
//! then, its client agents send no RPCs to other servers, and servers with empty data dirs do not
//! bootstrap. The cluster is gone for good once every server has left, or has rejoined under the
//! same name with a different data dir.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::cluster::member::{ClusterTag, Member, MemberStatus};
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;
use lictor_state::cluster::{ClusterIdentity, RaftPeer};

use crate::leader::servers::{TaggedServer, parse_server_tags};

/// The gossip members that belong to a cluster whose servers are all down but may come back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MissingCluster {
    pub failed_servers: Vec<NodeName>,
    /// The number of live client agents whose `cluster` tag names a Raft cluster that has no
    /// running server.
    pub client_count: usize,
    /// The cluster IDs of those servers and client agents.
    pub ids: BTreeSet<u64>,
}

impl MissingCluster {
    /// Finds the gossip members of other Raft clusters whose servers are all down but may come
    /// back, so that this server does not replace such a cluster. `local` is the ID of this
    /// server's cluster, if it has one.
    #[must_use]
    pub fn find_among_members(local: Option<u64>, members: &[Member]) -> Option<Self> {
        let running = members.iter().filter(|it| it.is_server() && is_alive(it));
        let running: Vec<ClusterTag> = running.map(|it| it.tags.cluster()).collect();
        let mut missing = Self::default();
        for member in members {
            let tag = member.tags.cluster();
            let ClusterTag::Id(id) = tag else { continue };
            if running.contains(&tag) || local == Some(id) {
                continue;
            }
            if member.is_server() && member.status == MemberStatus::Failed {
                missing.failed_servers.push(member.name.clone());
            } else if !member.is_server() && is_alive(member) {
                missing.client_count += 1;
            } else {
                continue;
            }
            missing.ids.insert(id);
        }
        let blocks_bootstrap = local.is_none() && !missing.failed_servers.is_empty();
        (blocks_bootstrap || 0 < missing.client_count).then_some(missing)
    }
}

/// Returns whether `member` is a live server with another catalog than the server whose tag is
/// `local`.
#[must_use]
pub fn is_foreign_server(local: ClusterTag, member: &Member) -> bool {
    let has_other_catalog = match (local, member.tags.cluster()) {
        (ClusterTag::Id(own), ClusterTag::Id(other)) => own != other,
        (ClusterTag::Id(_), ClusterTag::Superseded) => true,
        _ => false,
    };
    has_other_catalog && member.is_server() && is_alive(member)
}

/// Prepares `members`, of which this server is the first, for reconciliation with the catalog.
///
/// A server of another cluster counts as having left, because it does not update its checks in this
/// catalog. If it has the name of one of `peers`, it may be a copy, so it loses only its role.
#[must_use]
pub fn exclude_foreign_servers<'a>(members: &'a [Member], peers: &[RaftPeer]) -> Cow<'a, [Member]> {
    let local = members.first().map_or_default(|own| own.tags.cluster());
    if !members.iter().any(|member| is_foreign_server(local, member)) {
        return Cow::Borrowed(members);
    }
    let mut members = members.to_vec();
    for member in members.iter_mut().filter(|member| is_foreign_server(local, member)) {
        if peers.iter().any(|peer| peer.node == member.name) {
            Arc::make_mut(&mut member.tags).set("role", Some("node".to_owned()));
        } else {
            member.status = MemberStatus::Left;
        }
    }
    Cow::Owned(members)
}

/// Tracks which Raft cluster a client agent belongs to, so that the agent does not send RPCs to the
/// servers of another cluster in the same gossip pool.
#[derive(Debug, Default)]
pub struct ClusterBinding {
    /// The ID and the servers of the cluster that this agent last belonged to. The server list is
    /// empty once none of those servers can come back.
    identity: Option<ClusterIdentity>,
    /// Servers known before this agent's restart that have not appeared in the gossip pool yet.
    unseen: BTreeSet<NodeName>,
    /// When this restarted agent first saw only servers of another cluster in the gossip pool.
    /// After `POOL_MERGE_MAX` without one of its own servers, it switches to that cluster.
    contested_since: Option<Now>,
    /// The new cluster ID of a recovered server, and when it appeared, if gossip then still listed
    /// the other servers as alive.
    early_recovery: Option<(u64, Now)>,
}

impl ClusterBinding {
    /// Restores the client agent's cluster ID and known servers from the values persisted before a
    /// restart, if any.
    #[must_use]
    pub fn new(stored: Option<ClusterIdentity>) -> Self {
        let unseen = stored.iter().flat_map(|it| it.servers.keys().cloned()).collect();
        Self { identity: stored, unseen, ..Self::default() }
    }

    #[must_use]
    pub fn identity(&self) -> Option<&ClusterIdentity> {
        self.identity.as_ref()
    }

    #[must_use]
    pub fn cluster_gossip_tag(&self) -> ClusterTag {
        self.current_cluster_identity()
            .map_or(ClusterTag::Absent, |identity| ClusterTag::Id(identity.id))
    }

    /// Returns the time at which this agent stops waiting for its own servers and switches to
    /// another cluster. The caller must call `update_from_members` then, even if the gossip members
    /// have not changed.
    #[must_use]
    pub fn cluster_switch_deadline(&self) -> Option<Now> {
        self.contested_since.map(|since| since.after(POOL_MERGE_MAX))
    }

    pub fn update_from_members(&mut self, members: &[Member], now: Now) {
        let servers: Vec<TaggedServer> = members.iter().filter_map(parse_server_tags).collect();
        self.unseen.retain(|name| !members.iter().any(|member| member.name == *name));
        let contested_since = self.contested_since.take();
        let mut next = most_advertised_cluster(members);
        if let Some(cluster) = &mut self.identity {
            let alive = || servers.iter().filter(|it| it.status == MemberStatus::Alive);
            // A known server that advertises a different cluster ID got it from
            // `lictor operator recover`, so this agent switches to the new ID too.
            let recovered = alive()
                .filter(|it| contains_server_raft_id(cluster, it))
                .find_map(|it| it.cluster_id().filter(|id| *id != cluster.id));
            let early = self.early_recovery.filter(|(id, seen)| {
                now.since(*seen) < FAILURE_DETECTION_MAX
                    && alive().any(|it| it.cluster_id() == Some(*id))
            });
            if alive().any(|it| is_cluster_member(cluster, it)) {
                next = Some(cluster.id);
                self.early_recovery = recovered.map(|id| (id, now)).or(self.early_recovery);
            } else if let Some(id) = recovered.or(early.map(|(id, _)| id)) {
                next = Some(id);
                self.early_recovery = None;
            } else {
                let failed = servers.iter().filter(|it| it.status == MemberStatus::Failed);
                let failed: Vec<_> = failed
                    .filter(|it| is_cluster_member(cluster, it))
                    .map(name_and_raft_id)
                    .collect();
                cluster.servers.retain(|name, _| self.unseen.contains(name));
                let since = contested_since.unwrap_or(now);
                if !failed.is_empty() || next.is_none() {
                    cluster.servers.extend(failed);
                    return;
                }
                if !cluster.servers.is_empty() && now.since(since) < POOL_MERGE_MAX {
                    self.contested_since = Some(since);
                    return;
                }
            }
        }
        let Some(id) = next else { return };
        let may_return =
            |it: &&TaggedServer| matches!(it.status, MemberStatus::Alive | MemberStatus::Failed);
        let is_member =
            |it: &&TaggedServer| [ClusterTag::Id(id), ClusterTag::Absent].contains(&it.cluster);
        let servers =
            servers.iter().filter(may_return).filter(is_member).map(name_and_raft_id).collect();
        self.identity = Some(ClusterIdentity { id, servers });
        self.unseen.clear();
    }

    /// Returns the servers of this agent's cluster to send RPCs to: the live ones, or else the
    /// failed ones, which may recover before gossip reports it. Returns `None` if the gossip pool
    /// has no live or failed server and none of another cluster, so that the agent keeps the
    /// addresses that it knows.
    #[must_use]
    pub fn select_servers_for_rpc(&self, members: &[Member]) -> Option<Vec<RaftPeer>> {
        let (local, others): (Vec<_>, Vec<_>) =
            members.iter().filter_map(parse_server_tags).partition(|it| {
                self.current_cluster_identity().is_none_or(|cluster| is_cluster_member(cluster, it))
            });
        let is_address_reused = |peer: &RaftPeer| {
            others
                .iter()
                .any(|it| it.status == MemberStatus::Alive && it.peer.address == peer.address)
        };
        let peers_with_status = |status| -> Vec<RaftPeer> {
            let peers = local.iter().filter(|it| it.status == status).map(|it| it.peer.clone());
            peers.filter(|peer| status == MemberStatus::Alive || !is_address_reused(peer)).collect()
        };
        let mut peers = peers_with_status(MemberStatus::Alive);
        if peers.is_empty() {
            peers = peers_with_status(MemberStatus::Failed);
        }
        (!peers.is_empty() || !others.is_empty()).then_some(peers)
    }

    /// Returns the live servers of other clusters, if no server of this agent's cluster is alive.
    #[must_use]
    pub fn ignored_foreign_servers(&self, members: &[Member]) -> Vec<NodeName> {
        let alive: Vec<_> =
            members.iter().filter(|it| is_alive(it)).filter_map(parse_server_tags).collect();
        match self.current_cluster_identity() {
            Some(cluster) if !alive.iter().any(|it| is_cluster_member(cluster, it)) => {
                alive.into_iter().map(|it| it.peer.node).collect()
            }
            Some(_) | None => Vec::new(),
        }
    }

    fn current_cluster_identity(&self) -> Option<&ClusterIdentity> {
        self.identity.as_ref().filter(|identity| !identity.servers.is_empty())
    }
}

impl TaggedServer {
    pub(super) fn cluster_id(&self) -> Option<u64> {
        match self.cluster {
            ClusterTag::Id(id) => Some(id),
            ClusterTag::Absent | ClusterTag::Empty | ClusterTag::Superseded => None,
        }
    }
}

/// Returns the cluster ID that the most live members have in their `cluster` gossip tag, among the
/// clusters that have a live server.
fn most_advertised_cluster(members: &[Member]) -> Option<u64> {
    let mut counts: BTreeMap<u64, (bool, usize)> = BTreeMap::new();
    for member in members.iter().filter(|it| is_alive(it)) {
        if let ClusterTag::Id(id) = member.tags.cluster() {
            let (is_running, count) = counts.entry(id).or_default();
            *is_running |= member.is_server();
            *count += 1;
        }
    }
    let running = counts.into_iter().filter(|(_, (is_running, _))| *is_running);
    running.max_by_key(|(_, (_, count))| *count).map(|(id, _)| id)
}

fn is_cluster_member(cluster: &ClusterIdentity, server: &TaggedServer) -> bool {
    match server.cluster {
        ClusterTag::Id(id) => id == cluster.id,
        ClusterTag::Absent => contains_server_raft_id(cluster, server),
        ClusterTag::Empty | ClusterTag::Superseded => false,
    }
}

fn contains_server_raft_id(cluster: &ClusterIdentity, server: &TaggedServer) -> bool {
    cluster.servers.values().any(|id| *id == server.peer.id)
}

fn name_and_raft_id(server: &TaggedServer) -> (NodeName, u64) {
    (server.peer.node.clone(), server.peer.id)
}

fn is_alive(member: &Member) -> bool {
    member.status == MemberStatus::Alive
}

/// How long a restarted client agent waits for its servers to appear in a gossip pool that contains
/// only another cluster. The agent then assumes that it was moved on purpose, and switches to that
/// cluster.
const POOL_MERGE_MAX: Duration = Duration::from_secs(5);

/// Servers that stay alive for this long beside a recovered one were not lost.
const FAILURE_DETECTION_MAX: Duration = Duration::from_secs(60);
