//! Defines the status of the Raft cluster as seen by the local agent.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::name::NodeName;
use lictor_base::model::report::agent_problem::AgentProblem;
use serde::{Deserialize, Serialize};

use crate::catalog::CommandLevel;

/// The freshness that a read requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReadConsistency {
    /// Answers from the local view immediately (`?stale`).
    Stale,
    /// The default: the read sees everything that the leader has applied. The leader relies on its
    /// time-based lease instead of asking a majority whether it is still the leader.
    Lease,
    /// Requires a majority to confirm the leader after the read arrives (`?consistent`).
    Linearizable,
}

/// A server in the Raft cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftPeer {
    /// The server's Raft ID, which is never reused.
    pub id: u64,
    pub node: NodeName,
    /// The server's RPC address.
    pub address: SocketAddr,
    pub is_voter: bool,
}

/// A membership change requested by an operator or by autopilot. Servers are identified by Raft ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerChange {
    /// Adds a server as a non-voter, or updates the name or address of an existing one.
    Add(RaftPeer),
    /// Makes a server a voter.
    Promote(u64),
    /// Makes a server a non-voter.
    Demote(u64),
    Remove(u64),
    /// Transfers leadership to the given server, or to any other voter if `None`.
    Lead(Option<u64>),
}

/// A server's own health and Raft log position, which it reports to the other servers for
/// autopilot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerReport {
    pub id: u64,
    /// Time since the server's last contact with the leader.
    pub last_contact: Duration,
    /// Index of the server's last log entry.
    pub last_log: u64,
    pub last_log_term: u64,
    /// Whether the server's disk and Raft node are working.
    pub is_sound: bool,
    /// Time since `is_sound` last changed.
    #[serde(default)]
    pub unchanged_for: Duration,
    /// The factor by which this server needs the Raft heartbeat interval and election timeout to be
    /// lengthened, given its network latency. 1 suits a fast network; 0 means not reported.
    #[serde(default)]
    pub pace: u32,
    /// Whether the server rejects writes because its disk is full.
    #[serde(default)]
    pub is_disk_full: bool,
    /// The highest level that the server can apply.
    pub level: CommandLevel,
    /// The levels that the other servers last reported to this server, by Raft ID. A new server
    /// learns from them the level of a server that is down.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub peer_levels: BTreeMap<u64, CommandLevel>,
    /// `None` if the server has no cluster yet.
    #[serde(default)]
    pub lineage: Option<LineageReport>,
    /// Index of the last applied log entry.
    pub applied: u64,
    /// The number of chunks that have arrived of the snapshot that the server is receiving.
    #[serde(default)]
    pub snapshot_chunks: u64,
    /// See [`ClusterStatus::findings`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub findings: BTreeMap<u64, AgentProblem>,
    /// The index of the requesting server's last log entry when it asked for this report.
    #[serde(skip)]
    pub requested_at_log: Option<u64>,
}

/// The facts from which servers determine whether a recovery has superseded their cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LineageReport {
    pub cluster: u64,
    /// For how long the cluster has had a quorum, apart from elections.
    pub quorum_age: Duration,
    /// The IDs of the clusters that this one was recovered from, with the age of each recovery.
    pub predecessors: BTreeMap<u64, Duration>,
    /// The IDs of the clusters that were recovered from this one, but do not supersede it.
    pub ignored_successors: BTreeSet<u64>,
}

/// Identifies the cluster that a client agent has joined. The agent persists this in its data
/// directory, so that it can distinguish that cluster's servers from those of another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    pub id: u64,
    /// The Raft ID of each server that is running or may rejoin the cluster.
    pub servers: BTreeMap<NodeName, u64>,
}

/// The cluster's servers and the progress of the local log. A client agent knows only the peers and
/// the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterStatus {
    pub peers: Vec<RaftPeer>,
    /// Raft ID of the leader, if there is one.
    pub leader: Option<u64>,
    /// Whether the local server is the leader.
    pub is_leader: bool,
    /// Time since the leader's last message; zero on the leader itself.
    pub last_contact: Duration,
    pub term: u64,
    /// Index of the last log entry.
    pub last_log: u64,
    pub last_log_term: u64,
    pub commit_index: u64,
    /// Index of the last log entry applied to the catalog.
    pub applied_index: u64,
    /// Index of the last log entry included in the snapshot.
    pub snapshot_index: u64,
    pub snapshot_term: u64,
    /// Index of the log entry that contains the current membership.
    pub membership_index: u64,
    /// Whether the local disk and Raft node are working.
    pub is_sound: bool,
    /// Time since `is_sound` last changed.
    pub unchanged_for: Duration,
    pub heartbeat_interval: Duration,
    /// Whether the local server rejects writes because its disk is full.
    pub is_disk_full: bool,
    /// The status that each other server reported about itself in the last few seconds. Servers
    /// that did not respond are absent.
    pub reports: Vec<PeerReport>,
    /// The voters that, from this server's view, cannot store writes or have stopped following the
    /// leader, by Raft ID.
    pub findings: BTreeMap<u64, AgentProblem>,
}

/// A leader with which this server is in contact, which may be the server itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The leader's Raft ID.
    pub leader: u64,
    pub term: u64,
    /// Whether this server is the leader.
    pub is_own: bool,
}

/// The local agent's contact with the leader, which every read response reports in its headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderContact {
    pub has_leader: bool,
    /// The age of the local view: the time since the last moment whose committed writes it has. It is
    /// zero on the leader.
    pub last_contact: Duration,
    /// Whether the local view is already fresh enough for a read with the default consistency, so
    /// that the read can skip the read barrier. `false` if in doubt.
    pub has_lease: bool,
}

impl ClusterStatus {
    /// Builds the status report that the local server sends to other servers. `id` is its Raft ID.
    #[must_use]
    pub fn build_own_status_report(&self, id: u64) -> PeerReport {
        PeerReport {
            id,
            last_contact: self.last_contact,
            last_log: self.last_log,
            last_log_term: self.last_log_term,
            is_sound: self.is_sound,
            unchanged_for: self.unchanged_for,
            pace: 0,
            is_disk_full: self.is_disk_full,
            level: CommandLevel::CURRENT,
            peer_levels: BTreeMap::new(),
            lineage: None,
            applied: self.applied_index,
            snapshot_chunks: 0,
            findings: self.findings.clone(),
            requested_at_log: None,
        }
    }

    /// Returns the status reports of the other voters whose disk and Raft node are working.
    pub fn sound_voters(&self) -> impl Iterator<Item = &PeerReport> {
        let is_voter = |id| self.peers.iter().any(|peer| peer.id == id && peer.is_voter);
        self.reports.iter().filter(move |report| report.is_sound && is_voter(report.id))
    }

    /// Returns the leader's [findings](Self::findings). A follower's would be wrong if only its own
    /// connection to another follower is broken.
    pub fn findings_of_leader(&self) -> impl Iterator<Item = (&RaftPeer, &AgentProblem)> {
        let reported = self.reports.iter().find(|it| Some(it.id) == self.leader);
        let findings = if self.is_leader {
            Some(&self.findings)
        } else {
            reported.map(|report| &report.findings)
        };
        self.peers.iter().filter_map(move |peer| Some((peer, findings?.get(&peer.id)?)))
    }

    #[must_use]
    pub fn leader_address(&self) -> Option<SocketAddr> {
        let leader = self.leader?;
        self.peers.iter().find(|peer| peer.id == leader).map(|peer| peer.address)
    }
}
