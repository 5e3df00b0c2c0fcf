//! The servers that agree on the catalog, as this machine sees them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::name::NodeName;
use serde::{Deserialize, Serialize};

use crate::catalog::CommandLevel;

/// How fresh a read has to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReadConsistency {
    /// Answer from the local View at once (`?stale`).
    Stale,
    /// At least as fresh as the leader's View while its lease lasts: the default.
    Lease,
    /// A majority has confirmed the leader since the read arrived (`?consistent`).
    Linearizable,
}

/// A server: a member of the Raft cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftPeer {
    /// Its number in Raft. No later server gets the same one.
    pub id: u64,
    pub node: NodeName,
    /// Where its RPC is reached.
    pub address: SocketAddr,
    /// Whether it votes.
    pub is_voter: bool,
}

/// A change of the servers that an operator or autopilot asks for. A server is named by its number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerChange {
    /// Adds a server that does not vote, or notes another name or address of one that is there.
    Add(RaftPeer),
    /// Has a server vote.
    Promote(u64),
    /// Takes the vote from a server.
    Demote(u64),
    Remove(u64),
    /// Hands leadership to this server, or to any other voter.
    Lead(Option<u64>),
}

/// What a server says of itself when another one asks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerReport {
    pub id: u64,
    /// Time since it heard the leader.
    pub last_contact: Duration,
    /// The index of its last log entry.
    pub last_log: u64,
    /// The term of that entry.
    pub last_log_term: u64,
    /// Whether its disk and consensus work.
    pub is_sound: bool,
    /// Time since `is_sound` last changed.
    #[serde(default)]
    pub unchanged_for: Duration,
    /// How many times as long as on a fast network heartbeats and elections have to take for it; 0 where it does not say.
    #[serde(default)]
    pub pace: u32,
    /// Whether it accepts no writes for want of room on its disk.
    #[serde(default)]
    pub is_disk_full: bool,
    /// The commands that it supports; `None` from version 0.1.0.
    #[serde(default)]
    pub level: Option<CommandLevel>,
}

/// The cluster that a client agent is bound to. The agent stores this in its data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    pub id: u64,
    /// The Raft ID of each server that is running or may return.
    pub servers: BTreeMap<NodeName, u64>,
}

/// The servers and the progress of this machine's log. A machine that is no server knows the peers and the leader only.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterStatus {
    pub peers: Vec<RaftPeer>,
    /// The number of the leader, if there is one.
    pub leader: Option<u64>,
    /// Whether that is this machine.
    pub is_leader: bool,
    /// Time since the leader's last message; zero on the leader itself.
    pub last_contact: Duration,
    /// The current Raft term.
    pub term: u64,
    /// The index of the last log entry.
    pub last_log: u64,
    pub last_log_term: u64,
    /// The index of the last committed log entry.
    pub commit_index: u64,
    /// The index of the last log entry that is in the catalog.
    pub applied_index: u64,
    /// The index of the last log entry that is in the saved state.
    pub snapshot_index: u64,
    pub snapshot_term: u64,
    /// The index of the log entry that lists the servers.
    pub membership_index: u64,
    /// Whether this machine's disk and consensus work.
    pub is_sound: bool,
    /// Time since `is_sound` last changed.
    pub unchanged_for: Duration,
    /// The time between two heartbeats of a leader.
    pub heartbeat_interval: Duration,
    /// Whether this machine accepts no writes for want of room on its disk.
    pub is_disk_full: bool,
    /// What each of the other servers said in the last seconds; a server that is missing did not answer.
    pub reports: Vec<PeerReport>,
}

/// Whether this machine hears the leader: every answer to a read says so in its headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderContact {
    /// Whether there is a leader.
    pub has_leader: bool,
    /// Time since the leader's last message; zero on the leader itself.
    pub last_contact: Duration,
    /// Whether the published View is already as fresh as [`ReadConsistency::Lease`] asks for, so that a read need not wait.
    /// False in case of doubt.
    pub has_lease: bool,
}

impl ClusterStatus {
    /// What this server, of number `id`, says of itself.
    #[must_use]
    pub fn local_report(&self, id: u64) -> PeerReport {
        PeerReport {
            id,
            last_contact: self.last_contact,
            last_log: self.last_log,
            last_log_term: self.last_log_term,
            is_sound: self.is_sound,
            unchanged_for: self.unchanged_for,
            pace: 0,
            is_disk_full: self.is_disk_full,
            level: Some(CommandLevel::CURRENT),
        }
    }

    /// The leader's address, if there is a leader.
    #[must_use]
    pub fn leader_address(&self) -> Option<SocketAddr> {
        let leader = self.leader?;
        self.peers.iter().find(|peer| peer.id == leader).map(|peer| peer.address)
    }
}
