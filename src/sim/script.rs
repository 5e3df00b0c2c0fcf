//! The text of a `.sim` file ⇄ what happens to the servers, and when.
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
//! The first lines say how many servers found the cluster, how many clients it has and what they do (without a list:
//! everything), how many agents there are that are no servers (without this line: none), and what determines the chances
//! of this run. With `forgetful`, logs soon forget what is applied, so that servers which were away are sent whole states.
//! With `updates`, two clients compete for the names of a dynamic zone.
//!
//! Each other line is a [`ScriptStep`], in the order of their times, which begin when there is a first leader.
//! Servers are `n1`, `n2`, …; `leader` is the one that leads at that time, and `f1`, `f2`, … are those after it. Agents
//! are `a1`, `a2`, …; they can be started, stopped, killed, moved, paused, muted and deafened, and can have UDP blocked.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use lictor_base::model::time::{GoDuration, parse_duration};

use crate::sim::client::KvRequestKind;

/// A run of the simulation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SimScript {
    pub(super) servers: u8,
    pub(super) clients: u8,
    /// What the clients do; everything, if it is empty.
    pub(super) request_kinds: Vec<KvRequestKind>,
    /// Agents that are no servers.
    pub(super) agents: u8,
    pub(super) seed: u64,
    /// Whether logs soon forget what is applied.
    pub(super) purges_logs_early: bool,
    /// Whether clients update a dynamic zone.
    pub(super) has_updates: bool,
    pub(super) steps: Vec<ScriptStep>,
}

/// Something that happens at a time after the first leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ScriptStep {
    pub(super) at: Duration,
    pub(super) action: ScriptAction,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ScriptAction {
    /// `split n1 n2 | n2 n3 a1`: servers and agents reach each other only if they stand in the same group.
    Partition(Vec<Vec<NodeSelector>>),
    /// `heal`: all reach each other.
    Heal,
    /// `off 7s`: nobody reaches anybody for this time, after which all is as before.
    Outage(Duration),
    /// `delay 50ms`: messages take up to this time.
    Delay(Duration),
    /// `expect write 5s`: a write that begins from now on is acknowledged within this time.
    ExpectWrite(Duration),
    /// `kill n1 n2`: each of the servers changes.
    NodeAction(NodeAction, Vec<NodeSelector>),
}

/// What can happen to one server or agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeAction {
    /// Runs, with what is on its disk. A new one belongs to no cluster.
    Start,
    /// An agent ends in order, and keeps what it holds.
    Stop,
    /// Ends at once, and loses what was not synced.
    Kill,
    /// The machine starts anew, and has another address.
    Move,
    /// Has lost its disk. It must not run.
    WipeDisk,
    /// Cannot write to its disk until it is started again.
    FailDisk,
    /// `slow n1 200ms`: a sync takes up to this time.
    SlowDisk(Duration),
    /// `hang n1 75s`: no write to its log completes for this time.
    HangDisk(Duration),
    /// `pause n1 2s`: the process does nothing for this time.
    Pause(Duration),
    /// `clock n1 1h`: its clock is this much ahead.
    SkewClock(Duration),
    /// Its messages to others are lost.
    DropOutbound,
    /// Messages of others to it are lost.
    DropInbound,
    /// `block-udp n1 a1`: datagrams to it are lost until the next `heal` or `split`. Streams still work.
    BlockUdp,
    /// Belongs to the cluster, without a vote. A server of the same name does so no more.
    Add,
    Promote,
    Demote,
    /// Belongs to the cluster no more.
    Remove,
    /// Leads, if the leader can hand over.
    TransferLeadership,
}

/// Which servers or agents something happens to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeSelector {
    /// `n1`.
    Server(u8),
    Leader,
    /// `f1` is the one with the next higher number than the leader, or `n1`.
    Follower(u8),
    All,
    /// `a1`.
    Agent(u8),
}

/// The words of the changes that need no time.
const PLAIN_ACTIONS: &[(&str, NodeAction)] = &[
    ("start", NodeAction::Start),
    ("stop", NodeAction::Stop),
    ("kill", NodeAction::Kill),
    ("move", NodeAction::Move),
    ("wipe", NodeAction::WipeDisk),
    ("fail", NodeAction::FailDisk),
    ("mute", NodeAction::DropOutbound),
    ("deafen", NodeAction::DropInbound),
    ("block-udp", NodeAction::BlockUdp),
    ("add", NodeAction::Add),
    ("promote", NodeAction::Promote),
    ("demote", NodeAction::Demote),
    ("remove", NodeAction::Remove),
    ("lead", NodeAction::TransferLeadership),
];

/// A change that needs a time.
type TimedAction = (&'static str, fn(Duration) -> NodeAction);

/// The words of the changes that need one.
const TIMED_ACTIONS: &[TimedAction] = &[
    ("slow", NodeAction::SlowDisk),
    ("hang", NodeAction::HangDisk),
    ("pause", NodeAction::Pause),
    ("clock", NodeAction::SkewClock),
];

impl FromStr for SimScript {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut script = Self {
            servers: 3,
            clients: 4,
            request_kinds: Vec::new(),
            agents: 0,
            seed: 0,
            purges_logs_early: false,
            has_updates: false,
            steps: Vec::new(),
        };
        for (number, line) in text.lines().enumerate() {
            let line = line.split('#').next().unwrap_or_default().trim();
            let result = if line.is_empty() { Ok(()) } else { script.parse_line(line) };
            result.map_err(|error| format!("line {}: `{line}`: {error}", number + 1))?;
        }
        Ok(script)
    }
}

impl SimScript {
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
            ["seed", seed] => self.seed = seed.parse().map_err(|_| "this is no seed")?,
            ["forgetful"] => self.purges_logs_early = true,
            ["updates"] => self.has_updates = true,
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
    let (verb, rest) = words.split_first().ok_or("nothing happens then")?;
    match (*verb, rest) {
        ("split", groups) => {
            let groups = groups.split(|word| *word == "|").map(parse_selectors);
            Ok(ScriptAction::Partition(groups.collect::<Result<_, _>>()?))
        }
        ("heal", []) => Ok(ScriptAction::Heal),
        ("off", [time]) => Ok(ScriptAction::Outage(parse_time(time)?)),
        ("delay", [time]) => Ok(ScriptAction::Delay(parse_time(time)?)),
        ("expect", ["write", time]) => Ok(ScriptAction::ExpectWrite(parse_time(time)?)),
        (verb, selectors) => {
            if let Some((_, node_action)) = PLAIN_ACTIONS.iter().find(|(word, _)| *word == verb) {
                return parse_node_action(*node_action, selectors);
            }
            let timed = TIMED_ACTIONS.iter().find(|(word, _)| *word == verb);
            let (_, node_action) = timed.ok_or("there is no such action")?;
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
        | NodeAction::Pause(_)
        | NodeAction::DropOutbound
        | NodeAction::DropInbound
        | NodeAction::BlockUdp => {}
        NodeAction::Stop if selectors.iter().all(is_agent) => {}
        NodeAction::Stop => return Err("only agents can be stopped".to_owned()),
        _ if selectors.iter().any(is_agent) => return Err("only servers can do that".to_owned()),
        _ => {}
    }
    Ok(ScriptAction::NodeAction(node_action, selectors))
}

fn parse_selectors(words: &[&str]) -> Result<Vec<NodeSelector>, String> {
    if words.is_empty() {
        return Err("a server is missing".to_owned());
    }
    let parse = |word: &&str| match *word {
        "leader" => Ok(NodeSelector::Leader),
        "all" => Ok(NodeSelector::All),
        word => {
            let number = word.get(1..).and_then(|number| number.parse().ok());
            match (word.chars().next(), number.filter(|number| (1..=SERVERS_MAX).contains(number)))
            {
                (Some('n'), Some(number)) => Ok(NodeSelector::Server(number)),
                (Some('f'), Some(number)) => Ok(NodeSelector::Follower(number)),
                (Some('a'), Some(number)) => Ok(NodeSelector::Agent(number)),
                _ => Err(format!("`{word}` is no server")),
            }
        }
    };
    words.iter().map(parse).collect()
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
            steps,
        } = self;
        write!(out, "servers {servers}\nclients {clients}")?;
        request_kinds.iter().try_for_each(|kind| write!(out, " {kind}"))?;
        if 0 < *agents {
            write!(out, "\nagents {agents}")?;
        }
        writeln!(out, "\nseed {seed}")?;
        if *purges_logs_early {
            writeln!(out, "forgetful")?;
        }
        if *has_updates {
            writeln!(out, "updates")?;
        }
        steps.iter().try_for_each(|step| writeln!(out, "{step}"))
    }
}

impl fmt::Display for ScriptStep {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} ", GoDuration(self.at))?;
        match &self.action {
            ScriptAction::Heal => write!(out, "heal"),
            ScriptAction::Outage(time) => write!(out, "off {}", GoDuration(*time)),
            ScriptAction::Delay(time) => write!(out, "delay {}", GoDuration(*time)),
            ScriptAction::ExpectWrite(time) => write!(out, "expect write {}", GoDuration(*time)),
            ScriptAction::Partition(groups) => {
                let groups: Vec<_> =
                    groups.iter().map(|selectors| format_selectors(selectors)).collect();
                write!(out, "split{}", groups.join(" |"))
            }
            ScriptAction::NodeAction(node_action, selectors) => {
                let selectors = format_selectors(selectors);
                if let Some((word, _)) =
                    PLAIN_ACTIONS.iter().find(|(_, plain)| plain == node_action)
                {
                    return write!(out, "{word}{selectors}");
                }
                let (NodeAction::SlowDisk(time)
                | NodeAction::HangDisk(time)
                | NodeAction::Pause(time)
                | NodeAction::SkewClock(time)) = node_action
                else {
                    unreachable!("{node_action:?} has no word")
                };
                let timed = TIMED_ACTIONS.iter().find(|(_, timed)| timed(*time) == *node_action);
                let (word, _) = timed.unwrap();
                write!(out, "{word}{selectors} {}", GoDuration(*time))
            }
        }
    }
}

/// The names, each behind a space.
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

/// How many servers and clients there may be.
const SERVERS_MAX: u8 = 99;
