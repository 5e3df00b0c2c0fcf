//! Generates scripts with a few faults that stay unrepaired, for the [invariant](super::evidence)
//! that "OK" means that the site works.

use std::time::Duration;

use fastrand::Rng;

use crate::sim::network::FirewallRule;
use crate::sim::script::{
    InstanceEvent, NodeAction, NodeSelector, ScriptAction, ScriptStep, SimScript,
};
use crate::sim::site::Protection;

/// Successive values of `number` select the first fault in turn, so that no range of seeds lacks one
/// by chance.
pub(super) fn generate_unrepaired_script(seed: u64, number: u64) -> SimScript {
    let mut rng = Rng::with_seed(seed);
    let script = SimScript {
        servers: rng.choice([1, 3, 3, 3, 3, 3, 5]).unwrap(),
        clients: 1,
        agents: 3,
        seed,
        is_unrepaired: true,
        purges_logs_early: rng.u8(..4) == 0,
        protection: if rng.bool() { Protection::Acl } else { Protection::None },
        ..SimScript::default()
    };
    let mut builder = LastingBuilder { script, rng, at: Duration::ZERO };
    let number = usize::try_from(number).unwrap();
    let kinds = FAULTS.len() + COPIES.len();
    FAULTS.iter().chain(COPIES).nth(number % kinds).unwrap()(&mut builder);
    if number % kinds < FAULTS.len() && builder.rng.u8(..3) == 0 {
        builder.rng.choice(FAULTS).unwrap()(&mut builder);
    }
    // An agent that cannot store a change raises its own alarm, which would hide that the servers
    // raise none. The site therefore stays idle in every third round.
    if !(number / kinds).is_multiple_of(3) {
        builder.change_instances();
    }
    builder.script
}

struct LastingBuilder {
    script: SimScript,
    rng: Rng,
    /// The time of the last step.
    at: Duration,
}

const FAULTS: &[fn(&mut LastingBuilder)] = &[
    |builder| builder.add_action(NodeAction::FillDisk, NodeSelector::All),
    |builder| builder.add_server_action(NodeAction::FillDisk),
    LastingBuilder::revoke_token,
    LastingBuilder::block_ports,
    LastingBuilder::restart_server,
    |builder| builder.add_server_action(NodeAction::FailDisk),
    |builder| builder.add_server_action(NodeAction::HangDisk(Duration::from_secs(100))),
    LastingBuilder::restore_snapshot,
    LastingBuilder::rename_server,
    LastingBuilder::prune_agent,
    LastingBuilder::import_over_narrow_link,
    LastingBuilder::drop_large_packets,
    LastingBuilder::cut_off_read_replica,
];

/// A copy of a machine or of its disk breaks Raft's assumptions, so no other fault accompanies it.
const COPIES: &[fn(&mut LastingBuilder)] = &[
    LastingBuilder::roll_back_follower,
    LastingBuilder::roll_back_all_servers,
    LastingBuilder::roll_back_majority,
    LastingBuilder::clone_machine,
    LastingBuilder::rehearse_recovery,
];

impl LastingBuilder {
    fn revoke_token(&mut self) {
        self.script.protection = Protection::Acl;
        let agent = self.random_agent();
        self.add_action(NodeAction::Instance(InstanceEvent::RevokeToken), agent);
        self.add_action(NodeAction::Instance(InstanceEvent::Fail), agent);
        if self.rng.bool() {
            self.add_action(NodeAction::Kill, agent);
            self.add_action(NodeAction::Start, agent);
        }
    }

    fn block_ports(&mut self) {
        let rules = [FirewallRule::DropRpc, FirewallRule::DropGossip, FirewallRule::Reject];
        let rule = self.rng.choice(rules).unwrap();
        let one = self.random_host();
        let other = if self.rng.bool() { NodeSelector::All } else { self.random_server() };
        self.add(ScriptAction::Firewall(rule, [vec![one], vec![other]]));
    }

    fn restart_server(&mut self) {
        let server = self.random_server();
        self.add_action(NodeAction::Kill, server);
        self.change_instances();
        let start = self.rng.choice([NodeAction::Start, NodeAction::Move]).unwrap();
        self.add_action(start, server);
    }

    fn restore_snapshot(&mut self) {
        self.add(ScriptAction::SaveSnapshot);
        self.change_instances();
        self.add(ScriptAction::RestoreSnapshot);
    }

    fn rename_server(&mut self) {
        let server = self.random_server();
        self.restart(server, NodeAction::Rename);
        self.at += Duration::from_secs(5);
        self.add_action(NodeAction::ForceLeave, server);
    }

    fn prune_agent(&mut self) {
        let agent = self.random_agent();
        self.add_action(NodeAction::Kill, agent);
        self.at += Duration::from_secs(5);
        self.add_server_action(NodeAction::TransferLeadership);
        self.add_action(NodeAction::Prune, agent);
    }

    fn import_over_narrow_link(&mut self) {
        self.add_server_action(NodeAction::Narrow);
        self.add(ScriptAction::Import);
    }

    fn drop_large_packets(&mut self) {
        let host = self.random_host();
        self.add_action(NodeAction::DropLargePackets, host);
    }

    fn cut_off_read_replica(&mut self) {
        let replica = NodeSelector::Server(READ_REPLICA);
        self.add_action(NodeAction::StartReplica, replica);
        self.at += Duration::from_secs(10);
        if self.rng.bool() {
            let groups = [vec![replica], vec![NodeSelector::All]];
            self.add(ScriptAction::Firewall(FirewallRule::DropRpc, groups));
        } else {
            self.add_action(NodeAction::DropLargePackets, replica);
        }
    }

    fn roll_back_follower(&mut self) {
        self.script.servers = 3;
        let server = self.random_server();
        // A server that has been stopped for seconds does not lead when it returns.
        self.add_action(NodeAction::Kill, server);
        self.at += Duration::from_secs(3);
        self.restart(server, NodeAction::CopyDisk);
        self.change_instances();
        self.at += Duration::from_secs(3);
        self.restart(server, NodeAction::RollBackDisk);
    }

    /// One client agent is off, so that it never sees the servers' lower revisions.
    fn roll_back_all_servers(&mut self) {
        let agent = self.random_agent();
        self.restart(NodeSelector::All, NodeAction::CopyDisk);
        self.at += Duration::from_secs(5);
        self.change_instances();
        self.add_action(NodeAction::Stop, agent);
        self.restart(NodeSelector::All, NodeAction::RollBackDisk);
        (0..3).for_each(|_| self.change_instances());
        self.add_action(NodeAction::Start, agent);
    }

    /// Two servers return from older backups than the third, and elect a leader before it starts.
    fn roll_back_majority(&mut self) {
        self.script.servers = 3;
        let older = [1, 2].map(NodeSelector::Server);
        for server in older {
            self.restart(server, NodeAction::CopyDisk);
            self.at += Duration::from_secs(3);
        }
        (0..3).for_each(|_| self.change_instances());
        self.add_action(NodeAction::Kill, NodeSelector::All);
        for server in older {
            self.add_action(NodeAction::RollBackDisk, server);
            self.add_action(NodeAction::Start, server);
        }
        self.at += Duration::from_secs(5);
        self.add_action(NodeAction::Start, NodeSelector::Server(3));
    }

    fn clone_machine(&mut self) {
        let host = self.random_host();
        self.at += Duration::from_secs(5);
        self.add_action(NodeAction::Clone, host);
    }

    fn rehearse_recovery(&mut self) {
        self.at += Duration::from_secs(5);
        self.add_server_action(NodeAction::Rehearse);
        self.at += Duration::from_secs(30);
        self.add_action(NodeAction::Kill, NodeSelector::All);
        self.add_action(NodeAction::Start, NodeSelector::All);
        self.add(ScriptAction::Heal);
    }

    fn restart(&mut self, host: NodeSelector, while_stopped: NodeAction) {
        for action in [NodeAction::Kill, while_stopped, NodeAction::Start] {
            self.add_action(action, host);
        }
    }

    fn change_instances(&mut self) {
        use InstanceEvent::{Fail, Pass, Redeploy};
        for _ in 0..self.rng.u8(1..=3) {
            let event = self.rng.choice([Fail, Pass, Redeploy, Redeploy]).unwrap();
            let agent = self.random_agent();
            self.add_action(NodeAction::Instance(event), agent);
        }
    }

    fn add_server_action(&mut self, action: NodeAction) {
        let server = self.random_server();
        self.add_action(action, server);
    }

    fn add_action(&mut self, action: NodeAction, host: NodeSelector) {
        self.add(ScriptAction::NodeAction(action, vec![host]));
    }

    fn add(&mut self, action: ScriptAction) {
        self.at += Duration::from_millis(self.rng.u64(200..3_000));
        self.script.steps.push(ScriptStep { at: self.at, action });
    }

    fn random_host(&mut self) -> NodeSelector {
        if self.rng.bool() { self.random_agent() } else { self.random_server() }
    }

    fn random_server(&mut self) -> NodeSelector {
        NodeSelector::Server(self.rng.u8(1..=self.script.servers))
    }

    fn random_agent(&mut self) -> NodeSelector {
        NodeSelector::Agent(self.rng.u8(1..=self.script.agents))
    }
}

/// No script has this many voters.
const READ_REPLICA: u8 = 6;
