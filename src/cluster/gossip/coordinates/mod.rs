//! Datagrams of the pool → how long they take → where this agent is in the network.
//!
//! The probes of SWIM are the measurements. The answer to every second probe brings the coordinate of the agent that
//! answers; one of an earlier version sends none, and leaves out what it gets.

mod vivaldi;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use foca::ProbeNumber;
use lictor_base::model::coordinate::Coordinate;
use lictor_base::model::member::Member;
use lictor_base::model::name::{Datacenter, NodeName};

use self::vivaldi::Vivaldi;
use crate::gossip::wire::{CoordinateItem, Datagram, Mark, ProbeStep};

/// Measures the way to other agents. Every datagram passes it, on its way out and in.
pub(in crate::gossip) struct Locator {
    mark: Mark,
    /// The coordinates that others told, where there are few of them.
    others: Option<BTreeMap<NodeName, Coordinate>>,
    vivaldi: Vivaldi,
    /// The last probes that were not answered yet.
    pings: VecDeque<Ping>,
}

/// Where agents are in the network.
#[derive(Clone, Debug)]
pub(in crate::gossip) struct Locations {
    pub(in crate::gossip) own: Coordinate,
    pub(in crate::gossip) others: BTreeMap<NodeName, Coordinate>,
}

impl Default for Locations {
    fn default() -> Self {
        Self { own: Coordinate::origin(), others: BTreeMap::new() }
    }
}

struct Ping {
    to: SocketAddr,
    number: ProbeNumber,
    /// From the start of the agent.
    sent_after: Duration,
}

impl Locator {
    pub(in crate::gossip) fn new(datacenter: &Datacenter, seed: u64) -> Self {
        let mark = Mark::new(datacenter);
        let others = (*datacenter == Datacenter::all()).then(BTreeMap::new);
        Self { mark, others, vivaldi: Vivaldi::new(seed), pings: VecDeque::new() }
    }

    /// Where this agent is.
    pub(in crate::gossip) fn coordinate(&self) -> Coordinate {
        self.vivaldi.coordinate()
    }

    /// Where this agent is, and the others as far as that is kept.
    pub(in crate::gossip) fn locations(&self) -> Locations {
        Locations { own: self.coordinate(), others: self.others.clone().unwrap_or_default() }
    }

    /// Looks at a datagram that is sent now, and adds this agent's coordinate where it is wanted.
    pub(in crate::gossip) fn send(
        &mut self,
        to: SocketAddr,
        datagram: &mut Vec<u8>,
        now: Duration,
    ) {
        match ProbeStep::of(datagram) {
            Some(ProbeStep::Ping(number)) if has_coordinate(number) => {
                if PINGS_MAX <= self.pings.len() {
                    self.pings.pop_front();
                }
                self.pings.push_back(Ping { to, number, sent_after: now });
            }
            Some(ProbeStep::Ack(number)) if has_coordinate(number) => {
                CoordinateItem::new(&self.coordinate()).append_to(datagram);
            }
            Some(ProbeStep::Ping(_) | ProbeStep::Ack(_)) | None => {}
        }
    }

    /// Looks at a datagram that came now; whether this agent knows better where it is.
    pub(in crate::gossip) fn receive(&mut self, datagram: &[u8], now: Duration) -> bool {
        let Some(ProbeStep::Ack(number)) = ProbeStep::of(datagram) else { return false };
        if !self.pings.iter().any(|ping| ping.number == number) {
            return false;
        }
        let Ok(Datagram { source, coordinate, .. }) = Datagram::read(datagram, self.mark) else {
            return false;
        };
        let is_answered = |ping: &Ping| ping.number == number && ping.to == source.address;
        let Some(ping) = self.pings.iter().position(is_answered) else { return false };
        let Some(Ping { sent_after, .. }) = self.pings.remove(ping) else { return false };
        let Some(other) = coordinate.and_then(|item| item.to_coordinate()) else { return false };
        let is_new = self.vivaldi.measure(&source.name, &other, now.saturating_sub(sent_after));
        if let Some(others) = &mut self.others {
            return others.insert(source.name, other) != Some(other) || is_new;
        }
        is_new
    }

    /// Forgets what was measured of agents that are no members any more.
    pub(in crate::gossip) fn retain(&mut self, members: &[Member]) {
        let names: BTreeSet<&NodeName> = members.iter().map(|member| &member.name).collect();
        self.vivaldi.retain(|agent| names.contains(agent));
        if let Some(others) = &mut self.others {
            others.retain(|agent, _| names.contains(agent));
        }
    }
}

/// Whether the answer to a probe brings a coordinate: one a second is enough.
fn has_coordinate(number: ProbeNumber) -> bool {
    number.is_multiple_of(2)
}

/// Probes whose answers are waited for: they cover some seconds.
const PINGS_MAX: usize = 8;

#[cfg(test)]
mod tests;
