//! Parses and formats the [scripts](super::script) of the simulator.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use lictor_base::model::time::{GoDuration, parse_duration};

use crate::sim::network::{FirewallRule, LinkCapacity};
use crate::sim::script::{
    Expectation, InstanceEvent, NodeAction, NodeSelector, ScriptAction, ScriptStep, SimScript,
};
use crate::sim::site::Protection;

/// Keywords of the actions that take no duration.
const PLAIN_ACTIONS: &[(&str, NodeAction)] = &[
    ("start", NodeAction::Start),
    ("start-empty", NodeAction::StartEmpty),
    ("start-replica", NodeAction::StartReplica),
    ("clone", NodeAction::Clone),
    ("rehearse", NodeAction::Rehearse),
    ("force-leave", NodeAction::ForceLeave),
    ("prune", NodeAction::Prune),
    ("copy-disk", NodeAction::CopyDisk),
    ("roll-back", NodeAction::RollBackDisk),
    ("rename", NodeAction::Rename),
    ("deregister", NodeAction::Deregister),
    ("stop", NodeAction::Stop),
    ("interrupt", NodeAction::Interrupt),
    ("kill", NodeAction::Kill),
    ("power-off", NodeAction::PowerOff),
    ("lossy", NodeAction::Lossy),
    ("narrow", NodeAction::Narrow),
    ("drop-large", NodeAction::DropLargePackets),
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
        ("import", []) => Ok(ScriptAction::Import),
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
        | NodeAction::Narrow
        | NodeAction::DropLargePackets
        | NodeAction::Clone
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
            ScriptAction::Import => write!(out, "import"),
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
