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
//! Each other line is a [`Step`], in the order of their times, which begin when there is a first leader.
//! Servers are `n1`, `n2`, …; `leader` is the one that leads at that time, and `f1`, `f2`, … are those after it. Agents
//! are `a1`, `a2`, …; they can be started, stopped, killed, moved, paused, muted and deafened, and can have UDP blocked.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use lictor_base::model::time::{GoDuration, parse_duration};

use crate::sim::client::RequestKind;

/// A run of the simulation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Script {
    pub(super) servers: u8,
    pub(super) clients: u8,
    /// What the clients do; everything, if it is empty.
    pub(super) kinds: Vec<RequestKind>,
    /// Agents that are no servers.
    pub(super) agents: u8,
    pub(super) seed: u64,
    /// Whether logs soon forget what is applied.
    pub(super) is_forgetful: bool,
    /// Whether clients update a dynamic zone.
    pub(super) has_updates: bool,
    pub(super) steps: Vec<Step>,
}

/// Something that happens at a time after the first leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) at: Duration,
    pub(super) action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// `split n1 n2 | n2 n3 a1`: servers and agents reach each other only if they stand in the same group.
    Split(Vec<Vec<Name>>),
    /// `heal`: all reach each other.
    Heal,
    /// `off 7s`: nobody reaches anybody for this time, after which all is as before.
    Off(Duration),
    /// `delay 50ms`: messages take up to this time.
    Delay(Duration),
    /// `expect write 5s`: a write that begins from now on is acknowledged within this time.
    Expect(Duration),
    /// `kill n1 n2`: each of the servers changes.
    Change(Change, Vec<Name>),
}

/// What can happen to one server or agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// Runs, with what is on its disk. A new one belongs to no cluster.
    Start,
    /// An agent ends in order, and keeps what it holds.
    Stop,
    /// Ends at once, and loses what was not synced.
    Kill,
    /// The machine starts anew, and has another address.
    Move,
    /// Has lost its disk. It must not run.
    Wipe,
    /// Cannot write to its disk until it is started again.
    Fail,
    /// `slow n1 200ms`: a sync takes up to this time.
    Slow(Duration),
    /// `hang n1 75s`: no write to its log completes for this time.
    Hang(Duration),
    /// `pause n1 2s`: the process does nothing for this time.
    Pause(Duration),
    /// `clock n1 1h`: its clock is this much ahead.
    Clock(Duration),
    /// Its messages to others are lost.
    Mute,
    /// Messages of others to it are lost.
    Deafen,
    /// `block-udp n1 a1`: datagrams to it are lost until the next `heal` or `split`. Streams still work.
    BlockUdp,
    /// Belongs to the cluster, without a vote. A server of the same name does so no more.
    Add,
    Promote,
    Demote,
    /// Belongs to the cluster no more.
    Remove,
    /// Leads, if the leader can hand over.
    Lead,
}

/// Which servers or agents something happens to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Name {
    /// `n1`.
    Number(u8),
    Leader,
    /// `f1` is the one with the next higher number than the leader, or `n1`.
    Follower(u8),
    All,
    /// `a1`.
    Agent(u8),
}

/// The words of the changes that need no time.
const PLAIN: &[(&str, Change)] = &[
    ("start", Change::Start),
    ("stop", Change::Stop),
    ("kill", Change::Kill),
    ("move", Change::Move),
    ("wipe", Change::Wipe),
    ("fail", Change::Fail),
    ("mute", Change::Mute),
    ("deafen", Change::Deafen),
    ("block-udp", Change::BlockUdp),
    ("add", Change::Add),
    ("promote", Change::Promote),
    ("demote", Change::Demote),
    ("remove", Change::Remove),
    ("lead", Change::Lead),
];

/// A change that needs a time.
type TimedChange = (&'static str, fn(Duration) -> Change);

/// The words of the changes that need one.
const TIMED: &[TimedChange] = &[
    ("slow", Change::Slow),
    ("hang", Change::Hang),
    ("pause", Change::Pause),
    ("clock", Change::Clock),
];

impl FromStr for Script {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut script = Self {
            servers: 3,
            clients: 4,
            kinds: Vec::new(),
            agents: 0,
            seed: 0,
            is_forgetful: false,
            has_updates: false,
            steps: Vec::new(),
        };
        for (number, line) in text.lines().enumerate() {
            let line = line.split('#').next().unwrap_or_default().trim();
            let read = if line.is_empty() { Ok(()) } else { script.read_line(line) };
            read.map_err(|fault| format!("line {}: `{line}`: {fault}", number + 1))?;
        }
        Ok(script)
    }
}

impl Script {
    fn read_line(&mut self, line: &str) -> Result<(), String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        match *words.as_slice() {
            ["servers", count] => self.servers = parse_count(count)?,
            ["clients", count, ref kinds @ ..] => {
                self.clients = parse_count(count)?;
                self.kinds = kinds.iter().map(|kind| kind.parse()).collect::<Result<_, _>>()?;
            }
            ["agents", count] => self.agents = parse_count(count)?,
            ["seed", seed] => self.seed = seed.parse().map_err(|_| "this is no seed")?,
            ["forgetful"] => self.is_forgetful = true,
            ["updates"] => self.has_updates = true,
            [at, ref action @ ..] => {
                let at = parse_time(at)?;
                if self.steps.last().is_some_and(|last| at < last.at) {
                    return Err("the line before this one has a later time".to_owned());
                }
                self.steps.push(Step { at, action: parse_action(action)? });
            }
            [] => {}
        }
        Ok(())
    }
}

fn parse_action(words: &[&str]) -> Result<Action, String> {
    let (verb, rest) = words.split_first().ok_or("nothing happens then")?;
    match (*verb, rest) {
        ("split", groups) => {
            let groups = groups.split(|word| *word == "|").map(parse_names);
            Ok(Action::Split(groups.collect::<Result<_, _>>()?))
        }
        ("heal", []) => Ok(Action::Heal),
        ("off", [time]) => Ok(Action::Off(parse_time(time)?)),
        ("delay", [time]) => Ok(Action::Delay(parse_time(time)?)),
        ("expect", ["write", time]) => Ok(Action::Expect(parse_time(time)?)),
        (verb, names) => {
            if let Some((_, change)) = PLAIN.iter().find(|(word, _)| *word == verb) {
                return change_of(*change, names);
            }
            let timed = TIMED.iter().find(|(word, _)| *word == verb);
            let (_, change) = timed.ok_or("there is no such action")?;
            let (time, names) = names.split_last().ok_or("a server is missing")?;
            change_of(change(parse_time(time)?), names)
        }
    }
}

fn change_of(change: Change, names: &[&str]) -> Result<Action, String> {
    let names = parse_names(names)?;
    let is_agent = |name: &Name| matches!(name, Name::Agent(_));
    match change {
        Change::Start
        | Change::Kill
        | Change::Move
        | Change::Pause(_)
        | Change::Mute
        | Change::Deafen
        | Change::BlockUdp => {}
        Change::Stop if names.iter().all(is_agent) => {}
        Change::Stop => return Err("only agents can be stopped".to_owned()),
        _ if names.iter().any(is_agent) => return Err("only servers can do that".to_owned()),
        _ => {}
    }
    Ok(Action::Change(change, names))
}

fn parse_names(words: &[&str]) -> Result<Vec<Name>, String> {
    if words.is_empty() {
        return Err("a server is missing".to_owned());
    }
    let parse = |word: &&str| match *word {
        "leader" => Ok(Name::Leader),
        "all" => Ok(Name::All),
        word => {
            let number = word.get(1..).and_then(|number| number.parse().ok());
            match (word.chars().next(), number.filter(|number| (1..=SERVERS_MAX).contains(number)))
            {
                (Some('n'), Some(number)) => Ok(Name::Number(number)),
                (Some('f'), Some(number)) => Ok(Name::Follower(number)),
                (Some('a'), Some(number)) => Ok(Name::Agent(number)),
                _ => Err(format!("`{word}` is no server")),
            }
        }
    };
    words.iter().map(parse).collect()
}

fn parse_time(text: &str) -> Result<Duration, String> {
    parse_duration(text).map_err(|fault| fault.to_string())
}

fn parse_count(text: &str) -> Result<u8, String> {
    let count = text.parse().ok().filter(|count| (1..=SERVERS_MAX).contains(count));
    count.ok_or_else(|| format!("this must be a number from 1 to {SERVERS_MAX}"))
}

impl fmt::Display for Script {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { servers, clients, kinds, agents, seed, is_forgetful, has_updates, steps } = self;
        write!(out, "servers {servers}\nclients {clients}")?;
        kinds.iter().try_for_each(|kind| write!(out, " {kind}"))?;
        if 0 < *agents {
            write!(out, "\nagents {agents}")?;
        }
        writeln!(out, "\nseed {seed}")?;
        if *is_forgetful {
            writeln!(out, "forgetful")?;
        }
        if *has_updates {
            writeln!(out, "updates")?;
        }
        steps.iter().try_for_each(|step| writeln!(out, "{step}"))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} ", GoDuration(self.at))?;
        match &self.action {
            Action::Heal => write!(out, "heal"),
            Action::Off(time) => write!(out, "off {}", GoDuration(*time)),
            Action::Delay(time) => write!(out, "delay {}", GoDuration(*time)),
            Action::Expect(time) => write!(out, "expect write {}", GoDuration(*time)),
            Action::Split(groups) => {
                let groups: Vec<_> = groups.iter().map(|names| show_names(names)).collect();
                write!(out, "split{}", groups.join(" |"))
            }
            Action::Change(change, names) => {
                let names = show_names(names);
                if let Some((word, _)) = PLAIN.iter().find(|(_, plain)| plain == change) {
                    return write!(out, "{word}{names}");
                }
                let (Change::Slow(time)
                | Change::Hang(time)
                | Change::Pause(time)
                | Change::Clock(time)) = change
                else {
                    unreachable!("{change:?} has no word")
                };
                let timed = TIMED.iter().find(|(_, timed)| timed(*time) == *change);
                let (word, _) = timed.unwrap();
                write!(out, "{word}{names} {}", GoDuration(*time))
            }
        }
    }
}

/// The names, each behind a space.
fn show_names(names: &[Name]) -> String {
    let show = |name: &Name| match name {
        Name::Number(number) => format!(" n{number}"),
        Name::Leader => " leader".to_owned(),
        Name::Follower(number) => format!(" f{number}"),
        Name::All => " all".to_owned(),
        Name::Agent(number) => format!(" a{number}"),
    };
    names.iter().map(show).collect()
}

/// How many servers and clients there may be.
const SERVERS_MAX: u8 = 99;
