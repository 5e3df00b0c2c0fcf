//! Action of a script → what it does to servers, agents and the network between them.

use std::net::IpAddr;

use tokio::time::sleep;

use crate::sim::membership::ChangeRequest;
use crate::sim::script::{Action, Change, Name};
use crate::sim::world::{World, leader};

impl World {
    pub(super) fn apply(&mut self, action: &Action) {
        match action {
            Action::Split(groups) => {
                let groups: Vec<_> = groups.iter().map(|names| self.addresses(names)).collect();
                self.split(&groups);
            }
            Action::Heal => self.servers.net.heal(),
            Action::Off(time) => self.servers.net.switch_off(*time),
            Action::Delay(time) => self.servers.net.delay(*time),
            Action::Expect(_) => {}
            Action::Change(change, names) => {
                for number in self.resolve(names) {
                    self.change(*change, number);
                }
                for number in self.resolve_agents(names) {
                    self.change_agent(*change, number);
                }
            }
        }
    }

    fn change(&mut self, change: Change, number: u8) {
        let server = self.servers.server(number);
        let disk = self.servers.disk(number);
        match (change, server, disk) {
            (Change::Start, ..) => {
                self.known.insert(number);
                self.start(number);
            }
            (Change::Kill, ..) => {
                self.servers.kill(number);
                self.broken.remove(&number);
            }
            (Change::Move, ..) => {
                self.servers.kill(number);
                self.broken.remove(&number);
                self.servers.relocate(number);
                self.start(number);
            }
            (Change::Wipe, ..) => self.servers.wipe(number),
            (Change::Fail, Some(_), Some(disk)) => {
                disk.fail_writes();
                self.broken.insert(number);
            }
            (Change::Slow(time), _, Some(disk)) => disk.set_sync_latency(time),
            (Change::Hang(time), _, Some(disk)) => disk.hang_for(time),
            (Change::Pause(time), Some(server), _) => {
                server.process.suspend();
                self.tasks.spawn(async move {
                    sleep(time).await;
                    server.process.resume();
                });
            }
            (Change::Clock(time), Some(server), _) => {
                server.process.set_clock(|now| now.after(time));
            }
            (Change::Mute | Change::Deafen, ..) => {
                self.silence(change, self.servers.ip(number));
            }
            (Change::BlockUdp, ..) => self.servers.net.block_udp(self.servers.ip(number)),
            (
                Change::Add | Change::Promote | Change::Demote | Change::Remove | Change::Lead,
                ..,
            ) => {
                // The operator ends with the world.
                let _ = self.changes.send(ChangeRequest { change, number });
            }
            (
                Change::Fail
                | Change::Slow(_)
                | Change::Hang(_)
                | Change::Pause(_)
                | Change::Clock(_)
                | Change::Stop,
                ..,
            ) => {}
        }
    }

    fn change_agent(&mut self, change: Change, number: u8) {
        match change {
            Change::Start => self.agents.start(number),
            Change::Stop => self.agents.stop(number),
            Change::Kill => self.agents.kill(number),
            Change::Move => {
                self.agents.kill(number);
                self.agents.relocate(number);
                self.agents.start(number);
            }
            Change::Pause(time) => {
                let Some(agent) = self.agents.agent(number) else { return };
                agent.process.suspend();
                self.tasks.spawn(async move {
                    sleep(time).await;
                    agent.process.resume();
                });
            }
            Change::Mute | Change::Deafen => self.silence(change, self.agents.ip(number)),
            Change::BlockUdp => self.servers.net.block_udp(self.agents.ip(number)),
            // The script's reader refuses all others.
            _ => {}
        }
    }

    /// Loses what one of them sends to all others, or what they send to it.
    fn silence(&self, change: Change, one: IpAddr) {
        for other in self.all_addresses().into_iter().filter(|other| *other != one) {
            let (from, to) = if change == Change::Mute { (one, other) } else { (other, one) };
            self.servers.net.cut(from, to);
        }
    }

    /// Cuts the links between those that no group has both of.
    fn split(&self, groups: &[Vec<IpAddr>]) {
        self.servers.net.heal();
        let all = self.all_addresses();
        for from in &all {
            for to in all.iter().filter(|to| *to != from) {
                if !groups.iter().any(|group| group.contains(from) && group.contains(to)) {
                    self.servers.net.cut(*from, *to);
                }
            }
        }
    }

    fn all_addresses(&self) -> Vec<IpAddr> {
        let servers = self.known.iter().map(|number| self.servers.ip(*number));
        servers.chain(self.agents.numbers().map(|number| self.agents.ip(number))).collect()
    }

    fn addresses(&self, names: &[Name]) -> Vec<IpAddr> {
        let servers = self.resolve(names).into_iter().map(|number| self.servers.ip(number));
        let agents = self.resolve_agents(names).map(|number| self.agents.ip(number));
        servers.chain(agents).collect()
    }

    /// The servers of these names.
    fn resolve(&self, names: &[Name]) -> Vec<u8> {
        let first = self.known.first().copied().unwrap_or(1);
        let leader = leader(&self.servers).unwrap_or(first);
        let after = self.known.range(leader + 1..).chain(self.known.range(..leader));
        let after: Vec<u8> = after.copied().collect();
        let resolve = |name: &Name| match name {
            Name::Number(number) => vec![*number],
            Name::Leader => vec![leader],
            Name::Follower(number) => {
                after.get(usize::from(*number - 1)).copied().into_iter().collect()
            }
            Name::All => self.known.iter().copied().collect(),
            Name::Agent(_) => Vec::new(),
        };
        names.iter().flat_map(resolve).collect()
    }

    /// The agents of these names.
    fn resolve_agents(&self, names: &[Name]) -> impl Iterator<Item = u8> + use<> {
        let count = self.agents.numbers().count();
        let number_of = |name: &Name| match name {
            Name::Agent(number) => Some(*number),
            _ => None,
        };
        let numbers: Vec<u8> = names.iter().filter_map(number_of).collect();
        numbers.into_iter().filter(move |number| usize::from(*number) <= count)
    }
}
