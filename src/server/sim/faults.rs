//! Applies script actions to the simulated servers, client agents and network.

use std::net::IpAddr;
use std::time::Duration;

use lictor_base::model::time::Now;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::sim::evidence::apply_instance_event;
use crate::sim::hosts::HostId;
use crate::sim::membership::MembershipRequest;
use crate::sim::operator::OperatorRequest;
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
            ScriptAction::Firewall(rule, [group, others]) => {
                for one in self.resolve_addresses(group) {
                    for other in self.resolve_addresses(others).into_iter().filter(|it| *it != one)
                    {
                        self.servers.net.add_firewall(*rule, [one, other]);
                    }
                }
            }
            ScriptAction::Expect(expectation, selectors) => {
                self.health.check(*expectation, &self.resolve_hosts(selectors));
            }
            ScriptAction::Heal => self.servers.net.heal(),
            ScriptAction::Outage(time) => self.servers.net.start_outage(*time),
            ScriptAction::Delay(time) => self.servers.net.set_delay_max(*time),
            ScriptAction::SaveSnapshot => self.ask_operator(OperatorRequest::SaveSnapshot),
            ScriptAction::RestoreSnapshot => self.ask_operator(OperatorRequest::RestoreSnapshot),
            ScriptAction::Import => self.ask_operator(OperatorRequest::Import),
            ScriptAction::RotateKey => self.ask_operator(OperatorRequest::RotateKey),
            ScriptAction::ExpectRelayedWrites(time) => self.start_relayed_writes(*time),
            ScriptAction::ExpectWrite(_) => {}
            ScriptAction::NodeAction(node_action, selectors) => {
                for host in self.resolve_hosts(selectors) {
                    self.apply_to_host(*node_action, host);
                }
            }
        }
    }

    fn apply_to_host(&mut self, node_action: NodeAction, host: HostId) {
        let hosts = self.hosts();
        let process = hosts.process(host);
        match (node_action, process) {
            (NodeAction::Start, _) => self.start(host),
            (NodeAction::Kill, _) => hosts.kill(host),
            (NodeAction::PowerOff, _) => {
                self.servers.net.power_off(hosts.ip(host));
                hosts.kill(host);
            }
            (NodeAction::Lag(time), _) => self.servers.net.set_lag(hosts.ip(host), time),
            (NodeAction::Lossy, _) => self.servers.net.make_lossy(hosts.ip(host)),
            (NodeAction::Narrow, _) => self.servers.net.make_narrow(hosts.ip(host)),
            (NodeAction::DropLargePackets, _) => {
                self.servers.net.drop_large_packets(hosts.ip(host));
            }
            (NodeAction::Clone, Some(process)) => self.start_clone(host, &process.machine),
            (NodeAction::Rehearse, Some(process)) => self.start_rehearsal(host, &process.machine),
            (NodeAction::Move, _) => {
                hosts.kill(host);
                hosts.assign_new_ip(host);
                self.start(host);
            }
            (NodeAction::Renumber, _) => hosts.assign_new_ip(host),
            (NodeAction::WipeDisk, _) => hosts.wipe_disk(host),
            (NodeAction::Stop, Some(process)) => process.terminate.cancel(),
            (NodeAction::Interrupt, Some(process)) => process.interrupt.cancel(),
            (NodeAction::Pause(time), Some(process)) => drop(self.tasks.spawn(process.pause(time))),
            (NodeAction::SkewClock(time), Some(control)) => {
                control.process.set_clock(|now| now.after(time));
            }
            (NodeAction::RewindClock(time), Some(control)) => {
                control.process.set_clock(|now| Now(0).after(now.since(Now(0).after(time))));
            }
            (
                NodeAction::Stop
                | NodeAction::Interrupt
                | NodeAction::Clone
                | NodeAction::Rehearse
                | NodeAction::Pause(_)
                | NodeAction::SkewClock(_)
                | NodeAction::RewindClock(_),
                None,
            ) => {}
            (NodeAction::DropOutbound | NodeAction::DropInbound, _) => {
                self.drop_inbound_or_outbound_traffic(node_action, hosts.ip(host));
            }
            (NodeAction::Instance(event), _) => {
                if let HostId::Agent(number) = host {
                    self.tasks.spawn(apply_instance_event(hosts, number, event));
                }
            }
            (NodeAction::BlockUdp, _) => self.servers.net.block_udp(hosts.ip(host)),
            (NodeAction::ForceLeave, _) => self.ask_operator(OperatorRequest::ForceLeave(host)),
            (NodeAction::Prune, _) => self.ask_operator(OperatorRequest::Prune(host)),
            (NodeAction::Deregister, _) => self.ask_operator(OperatorRequest::Deregister(host)),
            // The script parser rejects all other actions for client agents.
            (node_action, _) => {
                if let HostId::Server(number) = host {
                    self.apply_to_server(node_action, number);
                }
            }
        }
    }

    fn apply_to_server(&mut self, node_action: NodeAction, number: u8) {
        match (node_action, self.servers.disk(number)) {
            (NodeAction::StartEmpty, _) => {
                self.servers.configure_replacement_servers(number..=number, self.agents.ip(1));
                self.start(HostId::Server(number));
            }
            (NodeAction::StartReplica, _) => {
                self.servers.configure_read_replica(number);
                self.start(HostId::Server(number));
            }
            (NodeAction::CopyDisk, _) => self.servers.copy_disk(number),
            (NodeAction::RollBackDisk, _) => self.servers.roll_back_disk(number),
            (NodeAction::Rename, _) => self.servers.rename(number),
            (NodeAction::FailDisk, Some(disk)) => {
                if let Some(process) = self.servers.process(number) {
                    disk.fail_writes();
                    self.failed_disks.push(process);
                }
            }
            (NodeAction::FillDisk, disk) => disk.iter().for_each(|it| it.set_nearly_full(true)),
            (NodeAction::SlowDisk(time), Some(disk)) => disk.set_sync_latency(time),
            (NodeAction::HangDisk(time), Some(disk)) => disk.hang_for(time),
            (NodeAction::FailDisk | NodeAction::SlowDisk(_) | NodeAction::HangDisk(_), None) => {}
            (change, _) => {
                self.membership_requests.send(MembershipRequest { change, number }).unwrap();
            }
        }
    }

    /// Writes through each running client agent for `time`, and reports its first failed write.
    fn start_relayed_writes(&mut self, time: Duration) {
        let end = Instant::now() + time;
        for agent in self.agents.numbers().filter_map(|number| self.agents.agent(number)) {
            let health = self.health.clone();
            self.tasks.spawn(async move {
                while Instant::now() < end {
                    let response = agent.send("PUT /v1/kv/relayed", &Value::Null).await;
                    if let Some(failed) = response.filter(|it| it.status != 200) {
                        let name = agent.name();
                        let reason = String::from_utf8_lossy(&failed.body);
                        return health.report(&format!("a write through {name} fails: {reason}"));
                    }
                    sleep(RELAYED_WRITE_PAUSE).await;
                }
            });
        }
    }

    fn ask_operator(&self, request: OperatorRequest) {
        self.operator_requests.send(request).unwrap();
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

    pub(super) fn all_addresses(&self) -> Vec<IpAddr> {
        self.all_hosts().into_iter().map(|host| self.hosts().ip(host)).collect()
    }

    fn resolve_addresses(&self, selectors: &[NodeSelector]) -> Vec<IpAddr> {
        self.resolve_hosts(selectors).into_iter().map(|host| self.hosts().ip(host)).collect()
    }

    fn resolve_hosts(&self, selectors: &[NodeSelector]) -> Vec<HostId> {
        let first = self.server_numbers.first().copied().unwrap_or(1);
        let leader = current_leader(&self.servers).unwrap_or(first);
        let after =
            self.server_numbers.range(leader + 1..).chain(self.server_numbers.range(..leader));
        let after: Vec<HostId> = after.copied().map(HostId::Server).collect();
        let resolve = |selector: &NodeSelector| match *selector {
            NodeSelector::Server(number) => vec![HostId::Server(number)],
            NodeSelector::Leader => vec![HostId::Server(leader)],
            NodeSelector::Follower(number) => {
                after.get(usize::from(number - 1)).copied().into_iter().collect()
            }
            NodeSelector::All => self.server_numbers.iter().copied().map(HostId::Server).collect(),
            NodeSelector::Agent(number) => {
                self.agents.numbers().filter(|it| *it == number).map(HostId::Agent).collect()
            }
        };
        selectors.iter().flat_map(resolve).collect()
    }
}

/// The pause is short, so that a write arrives during a leadership transfer.
const RELAYED_WRITE_PAUSE: Duration = Duration::from_millis(2);
