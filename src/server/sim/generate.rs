//! Generates a random fault script from a seed.

use std::time::Duration;

use fastrand::Rng;

use crate::sim::events::{add_applications, add_operator_events};
use crate::sim::fleet::generate_fleet_script;
use crate::sim::lasting::generate_unrepaired_script;
use crate::sim::script::{NodeAction, NodeSelector, ScriptAction, ScriptStep, SimScript};

pub(super) fn generate_script(seed: u64) -> SimScript {
    if seed % FLEET_SEED_PERIOD == FLEET_SEED_PERIOD - 1 {
        return generate_fleet_script(seed, seed / FLEET_SEED_PERIOD);
    }
    if seed % UNREPAIRED_SEED_PERIOD == UNREPAIRED_SEED_OFFSET {
        return generate_unrepaired_script(seed, seed / UNREPAIRED_SEED_PERIOD);
    }
    let mut rng = Rng::with_seed(seed);
    let servers = *rng.choice(&[1, 2, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5]).unwrap();
    let clients = rng.u8(2..=6);
    let script = SimScript { servers, clients, seed, ..SimScript::default() };
    // The cluster cannot recover if a majority of the voters lose their disks. Removing voters
    // could turn a wiped minority into a majority, so a script either wipes disks or removes
    // voters, never both.
    let wipes_left = if rng.bool() { (servers - 1) / 2 } else { 0 };
    let keeps_disks = wipes_left == 0;
    let mut builder = ScriptBuilder { rng, at: Duration::ZERO, wipes_left, keeps_disks, script };
    let weights: u32 = WEIGHTED_FAULTS.iter().map(|(weight, _)| *weight).sum();
    for _ in 0..builder.rng.u8(2..=STEPS_MAX) {
        let pause_max = builder.rng.u64(0..=PAUSE_MS_MAX);
        let pause = builder.rng.u64(0..=pause_max);
        builder.at += Duration::from_millis(pause);
        let mut chosen = builder.rng.u32(0..weights);
        for (weight, add) in WEIGHTED_FAULTS {
            if chosen < *weight {
                add(&mut builder);
                break;
            }
            chosen -= weight;
        }
    }
    // Use a separate RNG for the remaining choices, so that a seed generates the same server faults
    // whether or not client agents are added.
    let mut rng = Rng::with_seed(!seed);
    if rng.u8(0..3) == 0 {
        add_agents(&mut builder.script, &mut rng);
    }
    builder.script.purges_logs_early = rng.u8(0..4) == 0;
    builder.script.has_updates = rng.u8(0..3) == 0;
    if rng.u8(0..8) == 0 {
        add_udp_block_step(&mut builder.script, &mut rng);
    }
    if rng.bool() {
        add_applications(&mut builder.script, &mut rng);
    } else if 0 < builder.script.agents && 3 <= servers && rng.u8(0..3) == 0 {
        builder.restart_only_an_outdated_server();
    }
    if !seed.is_multiple_of(2) {
        for step in &mut builder.script.steps {
            if let ScriptAction::NodeAction(action @ NodeAction::Move, _) = &mut step.action {
                *action = NodeAction::Renumber;
            }
        }
    }
    add_operator_events(&mut builder.script, &mut Rng::with_seed(seed.rotate_left(32) ^ 1));
    builder.script
}

/// Blocks UDP to one host or to all hosts, at the start or before a random step.
fn add_udp_block_step(script: &mut SimScript, rng: &mut Rng) {
    let mut selectors: Vec<NodeSelector> = (1..=script.servers).map(NodeSelector::Server).collect();
    selectors.extend((1..=script.agents).map(NodeSelector::Agent));
    if rng.bool() {
        selectors = rng.choice(selectors).into_iter().collect();
    }
    let index = rng.usize(..=script.steps.len());
    let at = script.steps[..index].last().map_or(Duration::ZERO, |step| step.at);
    script.steps.insert(
        index,
        ScriptStep { at, action: ScriptAction::NodeAction(NodeAction::BlockUdp, selectors) },
    );
}

/// Adds client agents to a script, assigns them to random sides of its partitions, and injects
/// faults into them.
pub(super) fn add_agents(script: &mut SimScript, rng: &mut Rng) {
    script.agents = rng.u8(1..=3);
    for step in &mut script.steps {
        let ScriptAction::Partition(groups) = &mut step.action else { continue };
        for number in 1..=script.agents {
            if let Some(group) = rng.choice(groups.iter_mut()) {
                group.push(NodeSelector::Agent(number));
            }
        }
    }
    let end = script.steps.last().map_or(Duration::ZERO, |last| last.at) + AGENT_FAULTS_EXTRA_TIME;
    for _ in 0..rng.u8(0..=AGENT_FAULTS_MAX) {
        let selector = NodeSelector::Agent(rng.u8(1..=script.agents));
        let mut at = Duration::from_millis(rng.u64(0..u64::try_from(end.as_millis()).unwrap()));
        let mut time = |ms_max| Duration::from_millis(rng.u64(1..=ms_max));
        let pause = NodeAction::Pause(time(3_000));
        let down = time(1_000);
        let node_actions = match rng.u8(0..7) {
            0 => vec![NodeAction::Kill, NodeAction::Start],
            1 | 2 => vec![NodeAction::Stop, NodeAction::Start],
            3 => vec![pause],
            4 => vec![NodeAction::DropOutbound],
            5 => vec![NodeAction::Move],
            _ => vec![NodeAction::DropInbound],
        };
        for node_action in node_actions {
            script.steps.push(ScriptStep {
                at,
                action: ScriptAction::NodeAction(node_action, vec![selector]),
            });
            at += down;
        }
    }
    script.steps.sort_by_key(|step| step.at);
}

struct ScriptBuilder {
    rng: Rng,
    /// The time of the next step.
    at: Duration,
    /// Number of disks that may still be wiped.
    wipes_left: u8,
    /// Whether this script never wipes a disk. Only then may it demote or remove servers, since the
    /// wiped servers could otherwise become a majority of the voters.
    keeps_disks: bool,
    script: SimScript,
}

/// Appends the steps of one fault to a script.
type FaultGenerator = fn(&mut ScriptBuilder);

/// The possible faults and their relative weights.
const WEIGHTED_FAULTS: &[(u32, FaultGenerator)] = &[
    (10, |builder| builder.add_server_action(NodeAction::Kill)),
    (10, |builder| {
        builder.add_step(ScriptAction::NodeAction(NodeAction::Start, vec![NodeSelector::All]));
    }),
    (6, ScriptBuilder::restart_server),
    (3, |builder| {
        builder.add_step(ScriptAction::NodeAction(NodeAction::Kill, vec![NodeSelector::All]));
    }),
    (4, |builder| builder.add_server_action(NodeAction::Move)),
    (2, |builder| {
        builder.add_step(ScriptAction::NodeAction(NodeAction::Move, vec![NodeSelector::All]));
    }),
    (8, ScriptBuilder::isolate_server),
    (6, ScriptBuilder::partition_in_two),
    (3, ScriptBuilder::partition_with_bridge),
    (2, ScriptBuilder::partition_into_ring),
    (3, |builder| builder.add_server_action(NodeAction::DropOutbound)),
    (3, |builder| builder.add_server_action(NodeAction::DropInbound)),
    (10, |builder| builder.add_step(ScriptAction::Heal)),
    (3, |builder| {
        let time = builder.random_duration(OFF_MS_MAX);
        builder.add_step(ScriptAction::Outage(time));
    }),
    (4, |builder| {
        let time = builder.random_duration(200);
        builder.add_step(ScriptAction::Delay(time));
    }),
    (6, |builder| {
        let time = builder.random_duration(400);
        builder.add_server_action(NodeAction::SlowDisk(time));
    }),
    (2, |builder| builder.add_server_action(NodeAction::FailDisk)),
    (6, |builder| {
        let time = builder.random_duration(2_000);
        builder.add_server_action(NodeAction::Pause(time));
    }),
    (1, |builder| {
        let time = builder.random_duration(100_000);
        builder.add_server_action(NodeAction::SkewClock(time));
    }),
    (5, |builder| builder.add_server_action(NodeAction::TransferLeadership)),
    (3, ScriptBuilder::wipe_and_rejoin_server),
    (4, ScriptBuilder::add_server),
    (2, |builder| builder.demote_or_remove_server(NodeAction::Remove)),
    (2, |builder| builder.demote_or_remove_server(NodeAction::Demote)),
    (2, |builder| builder.add_server_action(NodeAction::Promote)),
];

impl ScriptBuilder {
    fn add_step(&mut self, action: ScriptAction) {
        self.script.steps.push(ScriptStep { at: self.at, action });
    }

    fn add_server_action(&mut self, node_action: NodeAction) {
        let selector = self.random_server();
        self.add_step(ScriptAction::NodeAction(node_action, vec![selector]));
    }

    fn random_server(&mut self) -> NodeSelector {
        if self.rng.u8(0..3) == 0 {
            return NodeSelector::Leader;
        }
        NodeSelector::Server(self.rng.u8(1..=self.script.servers))
    }

    /// Delays the next step by a random time of up to `ms_max` milliseconds.
    fn delay_next_step(&mut self, ms_max: u64) {
        let time = self.random_duration(ms_max);
        self.at += time;
    }

    fn random_duration(&mut self, ms_max: u64) -> Duration {
        Duration::from_millis(self.rng.u64(1..=ms_max))
    }

    fn shuffled_servers(&mut self) -> Vec<NodeSelector> {
        let mut selectors: Vec<NodeSelector> =
            (1..=self.script.servers).map(NodeSelector::Server).collect();
        self.rng.shuffle(&mut selectors);
        selectors
    }

    /// Kills a server and restarts it shortly afterwards.
    fn restart_server(&mut self) {
        let selector = NodeSelector::Server(self.rng.u8(1..=self.script.servers));
        self.add_step(ScriptAction::NodeAction(NodeAction::Kill, vec![selector]));
        self.delay_next_step(50);
        self.add_step(ScriptAction::NodeAction(NodeAction::Start, vec![selector]));
    }

    /// Ends the script with a period in which only a server that has missed changes is running.
    fn restart_only_an_outdated_server(&mut self) {
        self.at = self.script.steps.last().map_or(self.at, |last| last.at);
        let outdated = NodeSelector::Server(self.rng.u8(1..=self.script.servers));
        self.add_step(ScriptAction::Heal);
        for (node_action, selector, seconds) in [
            (NodeAction::Start, NodeSelector::All, 3),
            (NodeAction::Kill, outdated, 5),
            (NodeAction::Kill, NodeSelector::All, 0),
            (NodeAction::Start, outdated, 30),
            (NodeAction::Start, NodeSelector::All, 0),
        ] {
            self.add_step(ScriptAction::NodeAction(node_action, vec![selector]));
            self.at += Duration::from_secs(seconds);
        }
    }

    fn partition(&mut self, mut groups: Vec<Vec<NodeSelector>>) {
        groups.retain(|selectors| !selectors.is_empty());
        self.add_step(ScriptAction::Partition(groups));
    }

    fn isolate_server(&mut self) {
        let selector = self.random_server();
        let others = self.servers_except(selector);
        self.partition(vec![vec![selector], others]);
    }

    fn servers_except(&self, selector: NodeSelector) -> Vec<NodeSelector> {
        let to_selector = |number| {
            if selector == NodeSelector::Leader {
                NodeSelector::Follower(number)
            } else {
                NodeSelector::Server(number)
            }
        };
        let numbers = (1..=self.script.servers).map(to_selector);
        numbers
            .filter(|other| {
                *other != selector && *other != NodeSelector::Follower(self.script.servers)
            })
            .collect()
    }

    fn partition_in_two(&mut self) {
        let mut selectors = self.shuffled_servers();
        let rest = selectors.split_off(self.rng.usize(0..=selectors.len()));
        self.partition(vec![selectors, rest]);
    }

    /// Splits the servers into two groups that cannot reach each other, except for one server that
    /// belongs to both.
    fn partition_with_bridge(&mut self) {
        let mut selectors = self.shuffled_servers();
        let mut rest = selectors.split_off(selectors.len() / 2);
        rest.extend(selectors.first().copied());
        self.partition(vec![selectors, rest]);
    }

    /// Partitions the servers so that each can reach only its two neighbours.
    fn partition_into_ring(&mut self) {
        let selectors = self.shuffled_servers();
        let next = selectors.iter().cycle().skip(1);
        let groups =
            selectors.iter().zip(next).map(|(selector, next)| vec![*selector, *next]).collect();
        self.partition(groups);
    }

    /// Wipes a server's disk and adds it back to the cluster as a new server.
    fn wipe_and_rejoin_server(&mut self) {
        if self.wipes_left == 0 {
            return;
        }
        self.wipes_left -= 1;
        let selector = NodeSelector::Server(self.rng.u8(1..=self.script.servers));
        for node_action in [
            NodeAction::Kill,
            NodeAction::WipeDisk,
            NodeAction::Start,
            NodeAction::Add,
            NodeAction::Promote,
        ] {
            self.add_step(ScriptAction::NodeAction(node_action, vec![selector]));
            self.delay_next_step(600);
        }
    }

    /// Demotes or removes a random server. Does nothing if the script may wipe disks, since the
    /// wiped servers could then become a majority of the remaining voters.
    fn demote_or_remove_server(&mut self, node_action: NodeAction) {
        if self.keeps_disks {
            self.add_server_action(node_action);
        }
    }

    /// Starts a new server, adds it to the cluster and promotes it to voter.
    fn add_server(&mut self) {
        let selector = NodeSelector::Server(self.rng.u8(6..=7));
        for node_action in [NodeAction::Start, NodeAction::Add, NodeAction::Promote] {
            self.add_step(ScriptAction::NodeAction(node_action, vec![selector]));
            self.delay_next_step(600);
        }
    }
}

/// One seed in this many has 20 or more client agents.
const FLEET_SEED_PERIOD: u64 = 5;

/// One seed in this many leaves its faults unrepaired. The offset avoids the seeds above.
const UNREPAIRED_SEED_PERIOD: u64 = 10;

const UNREPAIRED_SEED_OFFSET: u64 = 7;

/// Maximum number of server faults in a script.
const STEPS_MAX: u8 = 12;

/// Maximum duration of a total network outage.
const OFF_MS_MAX: u64 = 20_000;

/// Maximum pause between two server faults.
const PAUSE_MS_MAX: u64 = 1_500;

/// How long after the last server fault a client agent fault may still begin.
const AGENT_FAULTS_EXTRA_TIME: Duration = Duration::from_secs(1);

/// Maximum number of client agent faults in a script.
const AGENT_FAULTS_MAX: u8 = 4;
