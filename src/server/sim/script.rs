//! Defines `.sim` scripts, which describe a cluster and a timeline of faults.
//!
//! ```text
//! # Why this file is there.
//! servers 5
//! clients 8 set cas default
//! agents 2
//! seed 17
//! forgetful
//! updates
//! 2s split leader f1 | f1 f2 f3 f4
//! 2s expect write 5s
//! 9s heal
//! ```
//! The header lines configure the run:
//! - `servers`: the number of servers that bootstrap the cluster.
//! - `clients`: the number of KV clients and their request kinds (default: all kinds).
//! - `agents`: the number of client agents (default: none).
//! - `seed`: the seed of the random number generator.
//! - `forgetful`: Raft logs are purged early, so servers that were away receive snapshots.
//! - `updates`: two clients compete for the names of a dynamic zone.
//! - `api`: applications on every machine use services, checks, locks and blocking queries.
//! - `databases`: three machines run [services with `failback = false`](super::databases).
//!   With `new-ports`, each of their deploys moves an instance to a port that opens late.
//! - `fleet`: the many client agents each hold a session, instead of running the usual workload.
//! - `unrepaired`: the faults last, and the run checks that ["OK" is true](super::evidence) instead of
//!   running the usual workload.
//! - `routine`: the steps are routine operations, so no agent may raise a problem.
//! - `link 1000 2s`: all hosts share 1,000 kbit/s with a queue of 2 s, and their
//!   [traffic](super::traffic) must recover after the last step.
//! - `acl`: the cluster has ACLs. `enrolled`: it also has join tokens and certificates of 10 s.
//!
//! Every other line is a [`ScriptStep`]. Steps are in chronological order, and their times are
//! relative to the election of the first leader. Servers are `n1`, `n2`, …; `leader` is the leader
//! at that time, and `f1`, `f2`, … are the servers numbered after it. Client agents are `a1`, `a2`,
//! …; they support all actions that concern neither Raft nor its disk. `a1-a9` is a range.

use std::time::Duration;

use crate::sim::client::KvRequestKind;
use crate::sim::network::{FirewallRule, LinkCapacity};
use crate::sim::site::Protection;

/// The configuration and fault timeline of one simulation run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent header line")]
pub(super) struct SimScript {
    pub(super) servers: u8,
    pub(super) clients: u8,
    /// The request kinds that clients send. Empty means all kinds.
    pub(super) request_kinds: Vec<KvRequestKind>,
    /// Number of client agents.
    pub(super) agents: u8,
    pub(super) seed: u64,
    /// Whether servers purge applied Raft log entries much sooner than by default, so that lagging
    /// servers need a snapshot.
    pub(super) purges_logs_early: bool,
    /// Whether the run includes clients that send dynamic DNS updates (RFC 2136).
    pub(super) has_updates: bool,
    /// Whether the run includes the applications of [`crate::sim::api`].
    pub(super) has_applications: bool,
    /// Whether the client agents hold sessions, and have no workload of external instances.
    pub(super) is_fleet: bool,
    pub(super) has_databases: bool,
    pub(super) has_new_ports: bool,
    /// Whether the run fails if an agent raises a problem.
    pub(super) is_routine: bool,
    /// Whether the run judges the servers' status before it repairs the faults.
    pub(super) is_unrepaired: bool,
    pub(super) link: Option<LinkCapacity>,
    pub(super) protection: Protection,
    pub(super) steps: Vec<ScriptStep>,
}

/// An action and its time, relative to the election of the first leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ScriptStep {
    pub(super) at: Duration,
    pub(super) action: ScriptAction,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ScriptAction {
    /// `split n1 n2 | n2 n3 a1`: partitions the network, so that two nodes can communicate only if
    /// they share a group.
    Partition(Vec<Vec<NodeSelector>>),
    /// `reject a1 | a2 a3`: puts a firewall between two groups, until the next `heal` or `split`. The
    /// other rules are `drop`, `drop-gossip` and `drop-rpc`.
    Firewall(FirewallRule, [Vec<NodeSelector>; 2]),
    /// `heal`: restores full network connectivity.
    Heal,
    /// `off 7s`: drops all network traffic for this long.
    Outage(Duration),
    /// `delay 50ms`: sets the maximum network latency.
    Delay(Duration),
    /// `save`: saves a snapshot.
    SaveSnapshot,
    /// `restore`: restores the latest snapshot. That undoes writes, so the run does not check for
    /// lost writes.
    RestoreSnapshot,
    /// `import`: writes 4 MB of keys.
    Import,
    /// `rotate-key`: replaces the gossip key of an `enrolled` cluster on the agents that are alive.
    RotateKey,
    /// `expect relayed-writes 2s`: writes through every client agent for this long, and asserts that
    /// no write fails.
    ExpectRelayedWrites(Duration),
    /// `expect write 5s`: asserts that a write sent after this step is acknowledged within this
    /// time.
    ExpectWrite(Duration),
    /// `expect failed a1 a2`: asserts something about the selected nodes.
    Expect(Expectation, Vec<NodeSelector>),
    /// `kill n1 n2`: applies an action to each selected node.
    NodeAction(NodeAction, Vec<NodeSelector>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expectation {
    /// `never-failed`: their `serfHealth` has never been critical.
    NeverFailed,
    /// The instance of the reliable database on each node has been replaced.
    Held,
    NeverHeld,
    /// `failed`: their `serfHealth` is critical now.
    Failed,
    /// `stable-members`: their member lists have never shown one of them as failed.
    StableMembers,
    /// `problems`: the leader reports problems of exactly these agents.
    Problems,
    /// `voter`: they are voters now, under their current names.
    Voter,
    /// `absent`: they are neither in the leader's catalog nor Raft peers.
    Absent,
}

/// A fault or operation that applies to one server or client agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeAction {
    /// Starts the node from its existing data. A new server is not yet a cluster member.
    Start,
    /// `start-empty n11 n12 n13`: starts new servers that are configured to bootstrap a cluster, and
    /// to join only `a1`.
    StartEmpty,
    /// `start-replica n6`: starts a new server as a read replica.
    StartReplica,
    /// `clone a1`: starts a [copy](super::copies) of the running machine at another address.
    Clone,
    /// `rehearse n1`: recovers a copy of the running server as a cluster of its own. It reaches no
    /// other machine until the next `heal` or `split`.
    Rehearse,
    /// Shuts down the node gracefully, without leaving the cluster.
    Stop,
    /// Like `stop`, but a client agent leaves the cluster.
    Interrupt,
    /// Kills the node, losing any data that was not fsynced.
    Kill,
    /// `power-off a1`: kills the node without closing its ports. Its machine is silent until `start`.
    PowerOff,
    /// `lag a1 2s`: delays the node's packets in each direction, until the next `heal` or `split`.
    Lag(Duration),
    /// `lossy a1`: drops 30 % of the node's packets, until the next `heal` or `split`.
    Lossy,
    /// `narrow n1`: limits each connection of the node to 256 kbit/s, until the next `heal` or `split`.
    Narrow,
    /// `drop-large a1`: drops the packets to the node that exceed 1,400 bytes, until the next `heal`
    /// or `split`.
    DropLargePackets,
    /// Restarts the node with a new IP address.
    Move,
    /// Gives the machine a new IP address, without a restart.
    Renumber,
    /// Erases the node's disk. The node must be stopped.
    WipeDisk,
    /// `copy-disk n1`: saves a copy of the server's data directory. The server must be stopped.
    CopyDisk,
    /// `roll-back n1`: replaces a stopped server's data directory with that copy. Raft may lose
    /// writes if another server fails before this one has caught up.
    RollBackDisk,
    /// `rename n1`: gives the server a new node name from its next start on.
    Rename,
    /// Makes the server's disk writes fail until it is restarted.
    FailDisk,
    /// `fill n1`: leaves too little free space on the server's disk for it to accept writes.
    FillDisk,
    /// Changes the instance that a client agent has in an `unrepaired` run.
    Instance(InstanceEvent),
    /// `slow n1 200ms`: sets the maximum fsync latency.
    SlowDisk(Duration),
    /// `hang n1 75s`: blocks all Raft log writes for this long.
    HangDisk(Duration),
    /// `pause n1 2s`: suspends the process for this long.
    Pause(Duration),
    /// `clock n1 1h`: moves the node's clock forward by this much, until it restarts.
    SkewClock(Duration),
    /// `rewind n1 1h`: moves the node's clock back by this much, until it restarts.
    RewindClock(Duration),
    /// `force-leave a1`: makes the node leave, if it has failed. It uses the node's first name.
    ForceLeave,
    /// `prune a1`: like `force-leave`, but also removes the node from the member lists.
    Prune,
    /// `deregister a1`: deletes the node and its services through the catalog API.
    Deregister,
    /// Drops all packets that the node sends.
    DropOutbound,
    /// Drops all packets sent to the node.
    DropInbound,
    /// `block-udp n1 a1`: drops datagrams to the node until the next `heal` or `split`. Streams
    /// still work.
    BlockUdp,
    /// Adds the server to the cluster as a non-voter, replacing any member with the same name.
    Add,
    Promote,
    Demote,
    /// Removes the server from the cluster.
    Remove,
    /// Transfers leadership to the server, if possible.
    TransferLeadership,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InstanceEvent {
    Fail,
    Pass,
    /// Registers the instance again, with a new address.
    Redeploy,
    /// Deletes the token that has registered the instance.
    RevokeToken,
}

/// Selects the servers or client agents that an action applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeSelector {
    /// A server by number, written `n1`.
    Server(u8),
    Leader,
    /// A follower, counted from the current leader: if the leader is `n2`, then `f1` is `n3`. The
    /// count wraps around to `n1` after the last server.
    Follower(u8),
    All,
    /// A client agent by number, written `a1`.
    Agent(u8),
}

impl SimScript {
    pub(super) fn has_restore(&self) -> bool {
        self.steps.iter().any(|step| step.action == ScriptAction::RestoreSnapshot)
    }

    pub(super) fn has_rollback(&self) -> bool {
        self.has_node_action(NodeAction::RollBackDisk)
    }

    pub(super) fn has_copy(&self) -> bool {
        self.has_node_action(NodeAction::Clone) || self.has_node_action(NodeAction::Rehearse)
    }

    pub(super) fn has_node_action(&self, action: NodeAction) -> bool {
        let mut actions = self.steps.iter().map(|step| &step.action);
        actions.any(|it| matches!(it, ScriptAction::NodeAction(other, _) if *other == action))
    }

    pub(super) fn lag_max(&self) -> Duration {
        let lags = self.steps.iter().filter_map(|step| match step.action {
            ScriptAction::NodeAction(NodeAction::Lag(time), _) => Some(time),
            _ => None,
        });
        lags.max().unwrap_or_default()
    }
}
