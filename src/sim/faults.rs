//! Applies script actions to the simulated servers, client agents and network.

use std::net::IpAddr;

use tokio::time::sleep;

use crate::sim::membership::MembershipRequest;
use crate::sim::script::{NodeAction, NodeSelector, ScriptAction};
use crate::sim::simulation::{Simulation, current_leader};

impl Simulation {
    pub(super) fn apply(&mut self, action: &ScriptAction) {
        match action {
            ScriptAction::Partition(groups) => {
                let groups: Vec<_> =
                    groups.iter().map(|selectors| self.resolve_addresses(selectors)).collect();
                self.partition(&groups);
            }
            ScriptAction::Heal => self.servers.net.heal(),
            ScriptAction::Outage(time) => self.servers.net.start_outage(*time),
            ScriptAction::Delay(time) => self.servers.net.set_delay_max(*time),
            ScriptAction::ExpectWrite(_) => {}
            ScriptAction::NodeAction(node_action, selectors) => {
                for number in self.resolve_servers(selectors) {
                    self.apply_to_server(*node_action, number);
                }
                for number in self.resolve_agents(selectors) {
                    self.apply_to_agent(*node_action, number);
                }
            }
        }
    }

    fn apply_to_server(&mut self, node_action: NodeAction, number: u8) {
        let server = self.servers.server(number);
        let disk = self.servers.disk(number);
        match (node_action, server, disk) {
            (NodeAction::Start, ..) => {
                self.server_numbers.insert(number);
                self.start_server(number);
            }
            (NodeAction::Kill, ..) => {
                self.servers.kill(number);
                self.failed_disks.remove(&number);
            }
            (NodeAction::Move, ..) => {
                self.servers.kill(number);
                self.failed_disks.remove(&number);
                self.servers.assign_new_ip(number);
                self.start_server(number);
            }
            (NodeAction::WipeDisk, ..) => self.servers.wipe_disk(number),
            (NodeAction::FailDisk, Some(_), Some(disk)) => {
                disk.fail_writes();
                self.failed_disks.insert(number);
            }
            (NodeAction::SlowDisk(time), _, Some(disk)) => disk.set_sync_latency(time),
            (NodeAction::HangDisk(time), _, Some(disk)) => disk.hang_for(time),
            (NodeAction::Pause(time), Some(server), _) => {
                server.process.suspend();
                self.tasks.spawn(async move {
                    sleep(time).await;
                    server.process.resume();
                });
            }
            (NodeAction::SkewClock(time), Some(server), _) => {
                server.process.set_clock(|now| now.after(time));
            }
            (NodeAction::DropOutbound | NodeAction::DropInbound, ..) => {
                self.drop_inbound_or_outbound_traffic(node_action, self.servers.ip(number));
            }
            (NodeAction::BlockUdp, ..) => self.servers.net.block_udp(self.servers.ip(number)),
            (
                NodeAction::Add
                | NodeAction::Promote
                | NodeAction::Demote
                | NodeAction::Remove
                | NodeAction::TransferLeadership,
                ..,
            ) => {
                // Sending cannot fail, because the receiving task lives as long as the simulation.
                let _ = self
                    .membership_requests
                    .send(MembershipRequest { change: node_action, number });
            }
            (
                NodeAction::FailDisk
                | NodeAction::SlowDisk(_)
                | NodeAction::HangDisk(_)
                | NodeAction::Pause(_)
                | NodeAction::SkewClock(_)
                | NodeAction::Stop,
                ..,
            ) => {}
        }
    }

    fn apply_to_agent(&mut self, node_action: NodeAction, number: u8) {
        match node_action {
            NodeAction::Start => self.agents.start(number),
            NodeAction::Stop => self.agents.stop(number),
            NodeAction::Kill => self.agents.kill(number),
            NodeAction::Move => {
                self.agents.kill(number);
                self.agents.assign_new_ip(number);
                self.agents.start(number);
            }
            NodeAction::Pause(time) => {
                let Some(agent) = self.agents.agent(number) else { return };
                agent.process.suspend();
                self.tasks.spawn(async move {
                    sleep(time).await;
                    agent.process.resume();
                });
            }
            NodeAction::DropOutbound | NodeAction::DropInbound => {
                self.drop_inbound_or_outbound_traffic(node_action, self.agents.ip(number));
            }
            NodeAction::BlockUdp => self.servers.net.block_udp(self.agents.ip(number)),
            // The script parser rejects all other actions for client agents.
            _ => {}
        }
    }

    /// Drops all outbound or all inbound traffic of the host at `ip`.
    fn drop_inbound_or_outbound_traffic(&self, node_action: NodeAction, ip: IpAddr) {
        for other in self.all_addresses().into_iter().filter(|other| *other != ip) {
            let (from, to) =
                if node_action == NodeAction::DropOutbound { (ip, other) } else { (other, ip) };
            self.servers.net.cut_link(from, to);
        }
    }

    /// Partitions the network so that two hosts can communicate only if they share a group.
    fn partition(&self, groups: &[Vec<IpAddr>]) {
        self.servers.net.heal();
        let all = self.all_addresses();
        for from in &all {
            for to in all.iter().filter(|to| *to != from) {
                if !groups.iter().any(|group| group.contains(from) && group.contains(to)) {
                    self.servers.net.cut_link(*from, *to);
                }
            }
        }
    }

    fn all_addresses(&self) -> Vec<IpAddr> {
        let servers = self.server_numbers.iter().map(|number| self.servers.ip(*number));
        servers.chain(self.agents.numbers().map(|number| self.agents.ip(number))).collect()
    }

    fn resolve_addresses(&self, selectors: &[NodeSelector]) -> Vec<IpAddr> {
        let servers =
            self.resolve_servers(selectors).into_iter().map(|number| self.servers.ip(number));
        let agents = self.resolve_agents(selectors).map(|number| self.agents.ip(number));
        servers.chain(agents).collect()
    }

    /// Resolves selectors to server numbers, ignoring client agents.
    fn resolve_servers(&self, selectors: &[NodeSelector]) -> Vec<u8> {
        let first = self.server_numbers.first().copied().unwrap_or(1);
        let leader = current_leader(&self.servers).unwrap_or(first);
        let after =
            self.server_numbers.range(leader + 1..).chain(self.server_numbers.range(..leader));
        let after: Vec<u8> = after.copied().collect();
        let resolve = |selector: &NodeSelector| match selector {
            NodeSelector::Server(number) => vec![*number],
            NodeSelector::Leader => vec![leader],
            NodeSelector::Follower(number) => {
                after.get(usize::from(*number - 1)).copied().into_iter().collect()
            }
            NodeSelector::All => self.server_numbers.iter().copied().collect(),
            NodeSelector::Agent(_) => Vec::new(),
        };
        selectors.iter().flat_map(resolve).collect()
    }

    /// Resolves selectors to client agent numbers, ignoring servers.
    fn resolve_agents(&self, selectors: &[NodeSelector]) -> impl Iterator<Item = u8> + use<> {
        let count = self.agents.numbers().count();
        let number_of = |selector: &NodeSelector| match selector {
            NodeSelector::Agent(number) => Some(*number),
            _ => None,
        };
        let numbers: Vec<u8> = selectors.iter().filter_map(number_of).collect();
        numbers.into_iter().filter(move |number| usize::from(*number) <= count)
    }
}
