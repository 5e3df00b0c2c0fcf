//! Parses and formats `.sim` scripts, which describe a cluster and a timeline of faults.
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

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use lictor_base::model::time::{GoDuration, parse_duration};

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
    /// `rekey a1`: restarts a running node with the new gossip key, if it has missed `rotate-key`.
    Rekey,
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

/// Keywords of the actions that take no duration.
const PLAIN_ACTIONS: &[(&str, NodeAction)] = &[
    ("start", NodeAction::Start),
    ("start-empty", NodeAction::StartEmpty),
    ("force-leave", NodeAction::ForceLeave),
    ("prune", NodeAction::Prune),
    ("copy-disk", NodeAction::CopyDisk),
    ("roll-back", NodeAction::RollBackDisk),
    ("rename", NodeAction::Rename),
    ("rekey", NodeAction::Rekey),
    ("deregister", NodeAction::Deregister),
    ("stop", NodeAction::Stop),
    ("interrupt", NodeAction::Interrupt),
    ("kill", NodeAction::Kill),
    ("power-off", NodeAction::PowerOff),
    ("lossy", NodeAction::Lossy),
    ("move", NodeAction::Move),
    ("renumber", NodeAction::Renumber),
    ("wipe", NodeAction::WipeDisk),
    ("fail", NodeAction::FailDisk),
    ("fill", NodeAction::FillDisk),
    ("fail-check", NodeAction::Instance(InstanceEvent::Fail)),
    ("pass-check", NodeAction::Instance(InstanceEvent::Pass)),
    ("redeploy", NodeAction::Instance(InstanceEvent::Redeploy)),
    ("revoke", NodeAction::Instance(InstanceEvent::RevokeToken)),
    ("mute", NodeAction::DropOutbound),
    ("deafen", NodeAction::DropInbound),
    ("block-udp", NodeAction::BlockUdp),
    ("add", NodeAction::Add),
    ("promote", NodeAction::Promote),
    ("demote", NodeAction::Demote),
    ("remove", NodeAction::Remove),
    ("lead", NodeAction::TransferLeadership),
];

const FIREWALL_RULES: &[(&str, FirewallRule)] = &[
    ("drop", FirewallRule::Drop),
    ("reject", FirewallRule::Reject),
    ("drop-gossip", FirewallRule::DropGossip),
    ("drop-rpc", FirewallRule::DropRpc),
];

const EXPECTATIONS: &[(&str, Expectation)] = &[
    ("never-failed", Expectation::NeverFailed),
    ("held", Expectation::Held),
    ("never-held", Expectation::NeverHeld),
    ("failed", Expectation::Failed),
    ("stable-members", Expectation::StableMembers),
    ("problems", Expectation::Problems),
    ("voter", Expectation::Voter),
    ("absent", Expectation::Absent),
];

fn find_by_keyword<T: Copy>(table: &[(&str, T)], keyword: &str) -> Option<T> {
    table.iter().find(|(word, _)| *word == keyword).map(|(_, value)| *value)
}

fn keyword_of<T: PartialEq>(table: &[(&'static str, T)], value: &T) -> Option<&'static str> {
    table.iter().find(|(_, candidate)| candidate == value).map(|(word, _)| *word)
}

/// The keyword and constructor of an action that takes a duration.
type TimedAction = (&'static str, fn(Duration) -> NodeAction);

const TIMED_ACTIONS: &[TimedAction] = &[
    ("slow", NodeAction::SlowDisk),
    ("hang", NodeAction::HangDisk),
    ("lag", NodeAction::Lag),
    ("pause", NodeAction::Pause),
    ("clock", NodeAction::SkewClock),
    ("rewind", NodeAction::RewindClock),
];

impl FromStr for SimScript {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut script = Self { servers: 3, clients: 4, ..Self::default() };
        for (number, line) in text.lines().enumerate() {
            let line = line.split('#').next().unwrap_or_default().trim();
            let result = if line.is_empty() { Ok(()) } else { script.parse_line(line) };
            result.map_err(|error| format!("line {}: `{line}`: {error}", number + 1))?;
        }
        Ok(script)
    }
}

impl SimScript {
    pub(super) fn has_restore(&self) -> bool {
        self.steps.iter().any(|step| step.action == ScriptAction::RestoreSnapshot)
    }

    pub(super) fn has_rollback(&self) -> bool {
        self.has_node_action(NodeAction::RollBackDisk)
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

    fn parse_line(&mut self, line: &str) -> Result<(), String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        match *words.as_slice() {
            ["servers", count] => self.servers = parse_count(count)?,
            ["clients", count, ref request_kinds @ ..] => {
                self.clients = parse_count(count)?;
                self.request_kinds =
                    request_kinds.iter().map(|kind| kind.parse()).collect::<Result<_, _>>()?;
            }
            ["agents", count] => self.agents = parse_count(count)?,
            ["seed", seed] => self.seed = seed.parse().map_err(|_| "the seed must be a number")?,
            ["forgetful"] => self.purges_logs_early = true,
            ["updates"] => self.has_updates = true,
            ["api"] => self.has_applications = true,
            ["databases"] => self.has_databases = true,
            ["new-ports"] => self.has_new_ports = true,
            ["fleet"] => self.is_fleet = true,
            ["routine"] => self.is_routine = true,
            ["unrepaired"] => self.is_unrepaired = true,
            ["link", rate, queue] => {
                let kbit_per_second = rate
                    .parse()
                    .ok()
                    .filter(|it| 0 < *it)
                    .ok_or("the bandwidth must be a positive number")?;
                self.link = Some(LinkCapacity { kbit_per_second, queue: parse_time(queue)? });
            }
            ["acl"] => self.protection = Protection::Acl,
            ["enrolled"] => self.protection = Protection::Enrolled,
            [at, ref action @ ..] => {
                let at = parse_time(at)?;
                if self.steps.last().is_some_and(|last| at < last.at) {
                    return Err("the line before this one has a later time".to_owned());
                }
                self.steps.push(ScriptStep { at, action: parse_action(action)? });
            }
            [] => {}
        }
        Ok(())
    }
}

fn parse_action(words: &[&str]) -> Result<ScriptAction, String> {
    let (verb, rest) = words.split_first().ok_or("an action is missing")?;
    match (*verb, rest) {
        ("split", groups) => Ok(ScriptAction::Partition(parse_groups(groups)?)),
        ("heal", []) => Ok(ScriptAction::Heal),
        ("save", []) => Ok(ScriptAction::SaveSnapshot),
        ("restore", []) => Ok(ScriptAction::RestoreSnapshot),
        ("rotate-key", []) => Ok(ScriptAction::RotateKey),
        ("off", [time]) => Ok(ScriptAction::Outage(parse_time(time)?)),
        ("delay", [time]) => Ok(ScriptAction::Delay(parse_time(time)?)),
        ("expect", ["write", time]) => Ok(ScriptAction::ExpectWrite(parse_time(time)?)),
        ("expect", ["relayed-writes", time]) => {
            Ok(ScriptAction::ExpectRelayedWrites(parse_time(time)?))
        }
        ("expect", [word, selectors @ ..]) => {
            let expectation =
                find_by_keyword(EXPECTATIONS, word).ok_or("there is no such expectation")?;
            Ok(ScriptAction::Expect(expectation, parse_selectors(selectors)?))
        }
        (verb, selectors) => {
            if let Some(rule) = find_by_keyword(FIREWALL_RULES, verb) {
                let groups = parse_groups(selectors)?.try_into();
                return Ok(ScriptAction::Firewall(rule, groups.or(Err("this needs two groups"))?));
            }
            if let Some(node_action) = find_by_keyword(PLAIN_ACTIONS, verb) {
                return parse_node_action(node_action, selectors);
            }
            let node_action =
                find_by_keyword(TIMED_ACTIONS, verb).ok_or("there is no such action")?;
            let (time, selectors) = selectors.split_last().ok_or("a server is missing")?;
            parse_node_action(node_action(parse_time(time)?), selectors)
        }
    }
}

fn parse_node_action(node_action: NodeAction, selectors: &[&str]) -> Result<ScriptAction, String> {
    let selectors = parse_selectors(selectors)?;
    let is_agent = |selector: &NodeSelector| matches!(selector, NodeSelector::Agent(_));
    match node_action {
        NodeAction::Start
        | NodeAction::Kill
        | NodeAction::Move
        | NodeAction::Renumber
        | NodeAction::PowerOff
        | NodeAction::Lag(_)
        | NodeAction::Lossy
        | NodeAction::Instance(_)
        | NodeAction::Pause(_)
        | NodeAction::DropOutbound
        | NodeAction::DropInbound
        | NodeAction::BlockUdp
        | NodeAction::Stop
        | NodeAction::Interrupt
        | NodeAction::WipeDisk
        | NodeAction::SkewClock(_)
        | NodeAction::RewindClock(_)
        | NodeAction::ForceLeave
        | NodeAction::Prune
        | NodeAction::Rekey
        | NodeAction::Deregister => {}
        _ if selectors.iter().any(is_agent) => return Err("only servers can do that".to_owned()),
        _ => {}
    }
    Ok(ScriptAction::NodeAction(node_action, selectors))
}

fn parse_selectors(words: &[&str]) -> Result<Vec<NodeSelector>, String> {
    if words.is_empty() {
        return Err("a server is missing".to_owned());
    }
    let parse = |word: &str| match word {
        "leader" => Ok(NodeSelector::Leader),
        "all" => Ok(NodeSelector::All),
        word => {
            let number = word.get(1..).and_then(|number| number.parse().ok());
            match (word.chars().next(), number.filter(|number| (1..=SERVERS_MAX).contains(number)))
            {
                (Some('n'), Some(number)) => Ok(NodeSelector::Server(number)),
                (Some('f'), Some(number)) => Ok(NodeSelector::Follower(number)),
                (Some('a'), Some(number)) => Ok(NodeSelector::Agent(number)),
                _ => Err(format!("`{word}` is not a server")),
            }
        }
    };
    let mut selectors = Vec::new();
    for word in words {
        match word.split('-').map(parse).collect::<Result<Vec<_>, _>>()?[..] {
            [selector] => selectors.push(selector),
            [NodeSelector::Agent(first), NodeSelector::Agent(last)] if first < last => {
                selectors.extend((first..=last).map(NodeSelector::Agent));
            }
            _ => return Err(format!("`{word}` is not a range of client agents")),
        }
    }
    Ok(selectors)
}

fn parse_groups(words: &[&str]) -> Result<Vec<Vec<NodeSelector>>, String> {
    words.split(|word| *word == "|").map(parse_selectors).collect()
}

fn parse_time(text: &str) -> Result<Duration, String> {
    parse_duration(text).map_err(|error| error.to_string())
}

fn parse_count(text: &str) -> Result<u8, String> {
    let count = text.parse().ok().filter(|count| (1..=SERVERS_MAX).contains(count));
    count.ok_or_else(|| format!("this must be a number from 1 to {SERVERS_MAX}"))
}

impl fmt::Display for SimScript {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            servers,
            clients,
            request_kinds,
            agents,
            seed,
            purges_logs_early,
            has_updates,
            has_applications,
            is_fleet,
            has_databases,
            has_new_ports,
            is_routine,
            is_unrepaired,
            link,
            protection,
            steps,
        } = self;
        write!(out, "servers {servers}\nclients {clients}")?;
        request_kinds.iter().try_for_each(|kind| write!(out, " {kind}"))?;
        if 0 < *agents {
            write!(out, "\nagents {agents}")?;
        }
        writeln!(out, "\nseed {seed}")?;
        if let Some(link) = link {
            writeln!(out, "link {} {}", link.kbit_per_second, GoDuration(link.queue))?;
        }
        for (is_set, keyword) in [
            (*purges_logs_early, "forgetful"),
            (*has_updates, "updates"),
            (*has_applications, "api"),
            (*is_fleet, "fleet"),
            (*has_databases, "databases"),
            (*has_new_ports, "new-ports"),
            (*is_routine, "routine"),
            (*is_unrepaired, "unrepaired"),
            (*protection == Protection::Acl, "acl"),
            (*protection == Protection::Enrolled, "enrolled"),
        ] {
            if is_set {
                writeln!(out, "{keyword}")?;
            }
        }
        steps.iter().try_for_each(|step| writeln!(out, "{step}"))
    }
}

impl fmt::Display for ScriptStep {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} ", GoDuration(self.at))?;
        match &self.action {
            ScriptAction::Heal => write!(out, "heal"),
            ScriptAction::SaveSnapshot => write!(out, "save"),
            ScriptAction::RestoreSnapshot => write!(out, "restore"),
            ScriptAction::RotateKey => write!(out, "rotate-key"),
            ScriptAction::ExpectRelayedWrites(time) => {
                write!(out, "expect relayed-writes {}", GoDuration(*time))
            }
            ScriptAction::Outage(time) => write!(out, "off {}", GoDuration(*time)),
            ScriptAction::Delay(time) => write!(out, "delay {}", GoDuration(*time)),
            ScriptAction::ExpectWrite(time) => write!(out, "expect write {}", GoDuration(*time)),
            ScriptAction::Expect(expectation, selectors) => {
                let word = keyword_of(EXPECTATIONS, expectation).unwrap();
                write!(out, "expect {word}{}", format_selectors(selectors))
            }
            ScriptAction::Firewall(rule, [one, other]) => {
                let word = keyword_of(FIREWALL_RULES, rule).unwrap();
                write!(out, "{word}{} |{}", format_selectors(one), format_selectors(other))
            }
            ScriptAction::Partition(groups) => {
                let groups: Vec<_> =
                    groups.iter().map(|selectors| format_selectors(selectors)).collect();
                write!(out, "split{}", groups.join(" |"))
            }
            ScriptAction::NodeAction(node_action, selectors) => {
                let selectors = format_selectors(selectors);
                if let Some(word) = keyword_of(PLAIN_ACTIONS, node_action) {
                    return write!(out, "{word}{selectors}");
                }
                let (NodeAction::SlowDisk(time)
                | NodeAction::HangDisk(time)
                | NodeAction::Lag(time)
                | NodeAction::Pause(time)
                | NodeAction::SkewClock(time)
                | NodeAction::RewindClock(time)) = node_action
                else {
                    unreachable!("{node_action:?} has no keyword")
                };
                let timed = TIMED_ACTIONS.iter().find(|(_, timed)| timed(*time) == *node_action);
                let (word, _) = timed.unwrap();
                write!(out, "{word}{selectors} {}", GoDuration(*time))
            }
        }
    }
}

/// Formats selectors, each preceded by a space.
fn format_selectors(selectors: &[NodeSelector]) -> String {
    let format_one = |selector: &NodeSelector| match selector {
        NodeSelector::Server(number) => format!(" n{number}"),
        NodeSelector::Leader => " leader".to_owned(),
        NodeSelector::Follower(number) => format!(" f{number}"),
        NodeSelector::All => " all".to_owned(),
        NodeSelector::Agent(number) => format!(" a{number}"),
    };
    selectors.iter().map(format_one).collect()
}

/// Maximum number of servers, client agents or clients in a script.
const SERVERS_MAX: u8 = 99;
