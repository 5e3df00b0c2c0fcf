//! Adds applications to a generated script, and the events that concern whole agents rather than
//! Raft: operator commands, restores, wiped agents, clock steps, long partitions, renames and
//! rolled-back disks.

use std::time::Duration;

use fastrand::Rng;

use crate::sim::generate::add_agents;
use crate::sim::script::{NodeAction, NodeSelector, ScriptAction, ScriptStep, SimScript};
use crate::sim::site::Protection;

pub(super) fn add_applications(script: &mut SimScript, rng: &mut Rng) {
    script.has_applications = true;
    script.has_databases = true;
    script.has_new_ports = script.seed.is_multiple_of(2);
    // The applications add their own load.
    script.clients = 1;
    script.protection = *rng
        .choice(&[Protection::None, Protection::None, Protection::Acl, Protection::Enrolled])
        .unwrap();
    if script.agents == 0 && rng.u8(0..4) != 0 {
        add_agents(script, rng);
    }
    if script.protection == Protection::Enrolled {
        // An enrolled machine that has lost its key cannot return without an operator.
        let is_wipe = |it: &ScriptStep| {
            matches!(it.action, ScriptAction::NodeAction(NodeAction::WipeDisk, _))
        };
        script.steps.retain(|step| !is_wipe(step));
    }
    let end = script.steps.last().map_or(Duration::ZERO, |last| last.at);
    for _ in 0..rng.u8(1..=EVENTS_MAX) {
        let at = end.mul_f64(rng.f64()).as_millis() + u128::from(rng.u16(..EXTRA_MS_MAX));
        let at = Duration::from_millis(at.try_into().unwrap());
        let add = EVENTS[rng.usize(..EVENTS.len())];
        add(&mut EventBuilder { script, rng, at });
    }
    script.steps.sort_by_key(|step| step.at);
    // These events come last, because the other faults would cut them short or hide their effects.
    let choice = rng.u8(0..8);
    let at = script.steps.last().map_or(Duration::ZERO, |last| last.at);
    let mut builder = EventBuilder { script, rng, at };
    match choice {
        0 => builder.isolate_for_long(),
        1 => builder.replace_all_servers(),
        2 | 3 => builder.disturb_quiet_cluster(),
        4 => builder.restart_on_signals(),
        _ => {}
    }
}

/// Adds at most one event that an operator causes. The other steps keep their order and intervals.
pub(super) fn add_operator_events(script: &mut SimScript, rng: &mut Rng) {
    let choice = rng.u8(0..8);
    let at = script.steps.last().map_or(Duration::ZERO, |last| last.at);
    let is_enrolled = script.protection == Protection::Enrolled;
    let mut builder = EventBuilder { script, rng, at };
    match choice {
        0 | 1 if is_enrolled => builder.rotate_key_without_one_machine(),
        0 | 1 => builder.roll_back_server(),
        2 => builder.rename_server(),
        3 => builder.stop_leader_under_relayed_writes(),
        4 => {
            builder.at = builder.random_earlier_time();
            builder.restart(NodeAction::Kill, Some(NodeAction::Prune));
        }
        _ => {}
    }
    script.steps.sort_by_key(|step| step.at);
}

struct EventBuilder<'a> {
    script: &'a mut SimScript,
    rng: &'a mut Rng,
    /// The time of the next step.
    at: Duration,
}

const EVENTS: &[fn(&mut EventBuilder<'_>)] = &[
    |builder| builder.restart(NodeAction::Stop, None),
    |builder| builder.restart(NodeAction::Kill, Some(NodeAction::ForceLeave)),
    |builder| {
        if builder.script.protection != Protection::Enrolled {
            builder.restart(NodeAction::Kill, Some(NodeAction::WipeDisk));
        }
    },
    |builder| builder.add_to_random_node(NodeAction::Deregister),
    |builder| {
        let time = Duration::from_secs(builder.rng.u64(1..=CLOCK_STEP_S_MAX));
        let step = if builder.rng.bool() { NodeAction::SkewClock } else { NodeAction::RewindClock };
        builder.add_to_random_node(step(time));
    },
    |builder| {
        builder.add(ScriptAction::SaveSnapshot, 3_000);
        builder.add(ScriptAction::RestoreSnapshot, 0);
    },
];

impl EventBuilder<'_> {
    /// Adds a step, and delays the next one by up to `pause_ms_max`.
    fn add(&mut self, action: ScriptAction, pause_ms_max: u64) {
        self.script.steps.push(ScriptStep { at: self.at, action });
        self.at += Duration::from_millis(self.rng.u64(..=pause_ms_max));
    }

    fn nodes(&self) -> Vec<NodeSelector> {
        let servers = (1..=self.script.servers).map(NodeSelector::Server);
        servers.chain((1..=self.script.agents).map(NodeSelector::Agent)).collect()
    }

    fn nodes_and_added_servers(&self) -> Vec<NodeSelector> {
        (1..=self.script.agents).map(NodeSelector::Agent).chain([NodeSelector::All]).collect()
    }

    fn add_to_random_node(&mut self, action: NodeAction) {
        let node = self.rng.choice(self.nodes()).unwrap();
        self.add(ScriptAction::NodeAction(action, vec![node]), 0);
    }

    /// Ends a node's process and starts it again. An action in between applies only to client
    /// agents, because the faults of servers must leave a majority intact.
    fn restart(&mut self, end: NodeAction, meanwhile: Option<NodeAction>) {
        let mut nodes = self.nodes();
        nodes.retain(|node| meanwhile.is_none() || matches!(node, NodeSelector::Agent(_)));
        let Some(node) = self.rng.choice(nodes) else { return };
        for action in [Some(end), meanwhile, Some(NodeAction::Start)].into_iter().flatten() {
            self.add(ScriptAction::NodeAction(action, vec![node]), 2_500);
        }
    }

    fn random_earlier_time(&mut self) -> Duration {
        Duration::from_millis(self.rng.u64(..=u64::try_from(self.at.as_millis()).unwrap()))
    }

    /// Applies the actions to `node`, and waits for the given number of seconds after each.
    fn add_sequence(&mut self, node: NodeSelector, actions: &[(NodeAction, u64)]) {
        for (action, seconds) in actions {
            self.add(ScriptAction::NodeAction(*action, vec![node]), 0);
            self.at += Duration::from_secs(*seconds);
        }
    }

    /// Ends the faults of the network, starts every node, and lets the cluster recover.
    fn recover(&mut self) {
        self.add(ScriptAction::Heal, 0);
        self.add(ScriptAction::NodeAction(NodeAction::Start, self.nodes_and_added_servers()), 0);
        self.at += Duration::from_secs(5);
    }

    /// Copies a server's disk at any time, and rolls it back once all other servers have its data.
    fn roll_back_server(&mut self) {
        use NodeAction::{CopyDisk, Demote, FailDisk, Kill, Remove, RollBackDisk, Start, WipeDisk};
        // A rollback breaks Raft's assumptions, so no other data may be lost, and a failed disk
        // may outlast `recover`. The applications would also lose their registrations.
        let loses_data = self.script.has_restore()
            || [WipeDisk, FailDisk, Remove, Demote]
                .into_iter()
                .any(|it| self.script.has_node_action(it));
        if loses_data || self.script.has_applications || self.script.servers < 3 {
            return;
        }
        let server = NodeSelector::Server(self.rng.u8(1..=self.script.servers));
        let end = self.at;
        self.at = self.random_earlier_time();
        self.add_sequence(server, &[(Kill, 0), (CopyDisk, 0), (Start, 0)]);
        self.at = end;
        self.recover();
        // If the server was the leader, the others first elect its successor.
        self.add_sequence(server, &[(Kill, 5), (RollBackDisk, 0), (Start, 0)]);
    }

    /// Restarts a server under a new name. The applications would still use its former name.
    fn rename_server(&mut self) {
        if self.script.has_applications {
            return;
        }
        let server = NodeSelector::Server(self.rng.u8(1..=self.script.servers));
        self.recover();
        let end = if self.rng.bool() { (NodeAction::Stop, 5) } else { (NodeAction::Kill, 0) };
        self.add_sequence(server, &[end, (NodeAction::Rename, 0), (NodeAction::Start, 5)]);
        let removal =
            self.rng.choice([None, Some(NodeAction::ForceLeave), Some(NodeAction::Prune)]);
        if let Some(removal) = removal.flatten() {
            self.add_sequence(server, &[(removal, 1)]);
        }
    }

    /// Precedes all other steps, because writes may fail while an earlier fault has effects.
    fn stop_leader_under_relayed_writes(&mut self) {
        if self.script.servers < 3 || self.script.agents == 0 {
            return;
        }
        self.script.steps.iter_mut().for_each(|step| step.at += Duration::from_secs(7));
        self.at = Duration::from_secs(3);
        self.add(ScriptAction::ExpectRelayedWrites(Duration::from_secs(1)), 500);
        self.add_sequence(NodeSelector::Leader, &[(NodeAction::Stop, 3)]);
        self.add_sequence(NodeSelector::All, &[(NodeAction::Start, 0)]);
    }

    /// Rotates the gossip key while a client agent is off, and then starts that agent.
    fn rotate_key_without_one_machine(&mut self) {
        let Some(agent) = self.rng.choice(1..=self.script.agents).map(NodeSelector::Agent) else {
            return;
        };
        self.recover();
        self.add_sequence(agent, &[(NodeAction::Kill, 5)]);
        self.add(ScriptAction::RotateKey, 0);
        self.at += Duration::from_secs(3);
        self.recover();
    }

    /// Adds one event after the cluster has recovered, when few agents have another reason to sync.
    fn disturb_quiet_cluster(&mut self) {
        self.add(ScriptAction::Heal, 0);
        self.add(ScriptAction::NodeAction(NodeAction::Start, self.nodes()), 0);
        self.add(ScriptAction::SaveSnapshot, 0);
        self.at += Duration::from_secs(5);
        match self.rng.u8(0..3) {
            0 => self.add(ScriptAction::RestoreSnapshot, 0),
            1 => self.restart(NodeAction::Kill, Some(NodeAction::ForceLeave)),
            _ => self.add_to_random_node(NodeAction::Deregister),
        }
    }

    /// Restarts the machine of the primaries, or the whole site in a random order.
    fn restart_on_signals(&mut self) {
        let mut nodes = self.nodes();
        self.add(ScriptAction::Heal, 0);
        self.add(ScriptAction::NodeAction(NodeAction::Start, nodes.clone()), 0);
        self.at += Duration::from_secs(5);
        if self.rng.bool() {
            nodes.retain(|node| *node == NodeSelector::Agent(1));
        }
        for action in [NodeAction::Interrupt, NodeAction::Start] {
            self.rng.shuffle(&mut nodes);
            for node in &nodes {
                self.add(ScriptAction::NodeAction(action, vec![*node]), 500);
            }
            self.at += Duration::from_secs(2);
        }
    }

    /// Cuts a server off from the other servers, but not from the client agents, for longer than
    /// any timeout.
    fn isolate_for_long(&mut self) {
        self.add(ScriptAction::NodeAction(NodeAction::Start, vec![NodeSelector::All]), 2_000);
        let mut others = self.nodes();
        let isolated = others.remove(self.rng.usize(..usize::from(self.script.servers)));
        let mut minority: Vec<_> = (1..=self.script.agents).map(NodeSelector::Agent).collect();
        minority.push(isolated);
        let groups = [minority, others].into_iter().filter(|group| !group.is_empty());
        self.add(ScriptAction::Partition(groups.collect()), 0);
        self.at += Duration::from_secs(self.rng.u64(12..=24));
        self.add(ScriptAction::Heal, 0);
    }

    /// Starts empty servers while all real ones are down. The client agent that they join knows the
    /// cluster, so they must wait for it.
    fn replace_all_servers(&mut self) {
        let SimScript { servers, agents, protection, .. } = *self.script;
        if servers != 3 || agents == 0 || protection == Protection::Enrolled {
            return;
        }
        self.add(ScriptAction::Heal, 0);
        let all = vec![NodeSelector::All, NodeSelector::Agent(1)];
        self.add(ScriptAction::NodeAction(NodeAction::Start, all), 0);
        // The agent may be new, and needs a leader to learn the cluster's identity.
        self.at += Duration::from_secs(8);
        self.add(ScriptAction::NodeAction(NodeAction::Kill, vec![NodeSelector::All]), 2_000);
        let empty = (11..=13).map(NodeSelector::Server).collect();
        self.add(ScriptAction::NodeAction(NodeAction::StartEmpty, empty), 2_000);
        self.at += Duration::from_secs(5);
        self.add(ScriptAction::Heal, 0);
    }
}

const EVENTS_MAX: u8 = 3;

/// How long after the last fault of a server an event may still begin.
const EXTRA_MS_MAX: u16 = 3_000;

const CLOCK_STEP_S_MAX: u64 = 100;
