//! Generates scripts with 20 or more client agents, gray faults and power cuts. In a smaller pool,
//! an indirect probe nearly always finds a way around a gray fault.

use std::time::Duration;

use fastrand::Rng;

use crate::sim::client::KvRequestKind;
use crate::sim::network::{FirewallRule, LinkCapacity};
use crate::sim::script::{NodeAction, NodeSelector, ScriptAction, ScriptStep, SimScript};
use crate::sim::site::Protection;

/// Successive values of `number` select the kinds of failure in turn, so that no range of seeds
/// lacks one by chance.
pub(super) fn generate_fleet_script(seed: u64, number: u64) -> SimScript {
    let mut rng = Rng::with_seed(seed);
    let servers = rng.choice([1, 3, 3, 3]).unwrap();
    let agents = rng.u8(20..=24);
    let protection = if rng.u8(..4) == 0 { Protection::Acl } else { Protection::None };
    let script = SimScript {
        servers,
        clients: 1,
        agents,
        seed,
        is_fleet: true,
        has_databases: true,
        protection,
        ..SimScript::default()
    };
    let mut builder = FleetBuilder { script, rng, at: Duration::from_secs(2) };
    if number % 5 == 1 {
        builder.disturb_narrow_link();
    } else {
        builder.add_gray_fault();
        builder.wait(0..8_000);
        builder.add_failure(number);
    }
    builder.wait(6_000..16_000);
    builder.add(ScriptAction::Heal);
    builder.script
}

struct FleetBuilder {
    script: SimScript,
    rng: Rng,
    /// The time of the next step.
    at: Duration,
}

impl FleetBuilder {
    fn disturb_narrow_link(&mut self) {
        let queue = Duration::from_millis(self.rng.u64(100..=2_000));
        self.script.link =
            Some(LinkCapacity { kbit_per_second: self.rng.u64(2_000..=6_000), queue });
        self.script.request_kinds = vec![KvRequestKind::Set];
        self.script.has_databases = false;
        let [some, mut others] = self.divide_agents(12);
        others.push(NodeSelector::All);
        let lag = NodeAction::Lag(Duration::from_millis(self.rng.u64(100..=750)));
        let action = match self.rng.u8(..4) {
            0 => ScriptAction::Partition(vec![some, others]),
            1 => ScriptAction::NodeAction(NodeAction::Lossy, some),
            _ => ScriptAction::NodeAction(lag, [some, others].concat()),
        };
        self.add(action);
    }

    fn add_gray_fault(&mut self) {
        let [few, others] = self.divide_agents(2);
        let rule = if self.rng.bool() { FirewallRule::Reject } else { FirewallRule::Drop };
        let action = match self.rng.u8(..8) {
            0..=2 => ScriptAction::Firewall(rule, [few, others]),
            3 => ScriptAction::Firewall(rule, self.divide_agents(10)),
            4 => ScriptAction::NodeAction(NodeAction::Lossy, few),
            5 => {
                let lag = Duration::from_millis(self.rng.u64(100..=2_000));
                ScriptAction::NodeAction(NodeAction::Lag(lag), few)
            }
            choice => {
                let blocked = if choice == 6 { few } else { [few, others].concat() };
                ScriptAction::Firewall(FirewallRule::DropGossip, [vec![NodeSelector::All], blocked])
            }
        };
        self.add(action);
    }

    fn add_failure(&mut self, number: u64) {
        let [lost, mut others] = self.divide_agents(12);
        others.push(NodeSelector::All);
        match number % 7 {
            1 | 5 => self.add(ScriptAction::NodeAction(NodeAction::PowerOff, lost)),
            2 => {
                self.add(ScriptAction::NodeAction(
                    NodeAction::PowerOff,
                    vec![NodeSelector::Leader],
                ));
            }
            3 => {
                self.add(ScriptAction::NodeAction(NodeAction::Kill, lost.clone()));
                self.wait(0..6_000);
                self.add(ScriptAction::NodeAction(NodeAction::Start, lost));
            }
            4 => self.add(ScriptAction::Partition(vec![lost, others])),
            0 => {
                // A cold start, after which some machines stay off for longer than their detection
                // may take.
                self.add(ScriptAction::NodeAction(
                    NodeAction::PowerOff,
                    [lost, others.clone()].concat(),
                ));
                self.wait(0..2_000);
                self.add(ScriptAction::NodeAction(NodeAction::Start, others));
                self.wait(8_000..12_000);
            }
            _ => {}
        }
    }

    /// Returns from one to `count_max` random client agents, and all the others.
    fn divide_agents(&mut self, count_max: usize) -> [Vec<NodeSelector>; 2] {
        let mut agents: Vec<_> = (1..=self.script.agents).map(NodeSelector::Agent).collect();
        self.rng.shuffle(&mut agents);
        let others = agents.split_off(self.rng.usize(1..=count_max));
        [agents, others]
    }

    fn add(&mut self, action: ScriptAction) {
        self.script.steps.push(ScriptStep { at: self.at, action });
    }

    fn wait(&mut self, ms: std::ops::Range<u64>) {
        self.at += Duration::from_millis(self.rng.u64(ms));
    }
}
