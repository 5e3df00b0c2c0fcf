//! Computes this agent's network coordinate from the round-trip times of SWIM probes.
//!
//! The ack of every second probe carries the responder's coordinate.

mod vivaldi;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use foca::ProbeNumber;
use lictor_base::model::cluster::coordinate::Coordinate;
use lictor_base::model::cluster::member::Member;
use lictor_base::model::name::{Datacenter, NodeName};

use self::vivaldi::Vivaldi;
use crate::gossip::wire::{DatacenterHash, GossipDatagram, ProbeMessage, WireCoordinate};

/// Measures round-trip times to other agents by inspecting every datagram that is sent or received.
pub(in crate::gossip) struct CoordinateTracker {
    datacenter_hash: DatacenterHash,
    /// The coordinates reported by other members. They are stored only in the WAN pool, which has
    /// few members; `None` in the LAN pool.
    peers: Option<BTreeMap<NodeName, Coordinate>>,
    vivaldi: Vivaldi,
    /// The most recent unacknowledged probes.
    pings: VecDeque<PendingPing>,
}

/// The network coordinates of this agent and its peers.
#[derive(Clone, Debug)]
pub(in crate::gossip) struct PoolCoordinates {
    pub(in crate::gossip) local: Coordinate,
    pub(in crate::gossip) peers: BTreeMap<NodeName, Coordinate>,
}

impl Default for PoolCoordinates {
    fn default() -> Self {
        Self { local: Coordinate::origin(), peers: BTreeMap::new() }
    }
}

struct PendingPing {
    to: SocketAddr,
    number: ProbeNumber,
    /// When the ping was sent, as the time since the agent started.
    sent_at: Duration,
}

impl CoordinateTracker {
    pub(in crate::gossip) fn new(datacenter: &Datacenter, seed: u64) -> Self {
        let datacenter_hash = DatacenterHash::new(datacenter);
        let peers = (*datacenter == Datacenter::all()).then(BTreeMap::new);
        Self { datacenter_hash, peers, vivaldi: Vivaldi::new(seed), pings: VecDeque::new() }
    }

    /// Returns this agent's network coordinate.
    pub(in crate::gossip) fn coordinate(&self) -> Coordinate {
        self.vivaldi.coordinate()
    }

    /// Returns this agent's coordinate and, in the WAN pool, the coordinates of its peers.
    pub(in crate::gossip) fn coordinates(&self) -> PoolCoordinates {
        PoolCoordinates { local: self.coordinate(), peers: self.peers.clone().unwrap_or_default() }
    }

    /// Inspects an outgoing datagram to measure round-trip times, which uses every second SWIM
    /// probe. For the ping of such a probe, records the send time. For its ack, appends this
    /// agent's network coordinate.
    pub(in crate::gossip) fn time_ping_or_append_coordinate(
        &mut self,
        to: SocketAddr,
        datagram: &mut Vec<u8>,
        now: Duration,
    ) {
        match ProbeMessage::from_datagram(datagram) {
            Some(ProbeMessage::Ping(number)) if ack_carries_coordinate(number) => {
                if PINGS_MAX <= self.pings.len() {
                    self.pings.pop_front();
                }
                self.pings.push_back(PendingPing { to, number, sent_at: now });
            }
            Some(ProbeMessage::Ack(number)) if ack_carries_coordinate(number) => {
                WireCoordinate::new(&self.coordinate()).append_to(datagram);
            }
            Some(ProbeMessage::Ping(_) | ProbeMessage::Ack(_)) | None => {}
        }
    }

    /// Inspects an incoming datagram for a round-trip sample. Returns `true` if a coordinate was
    /// updated.
    pub(in crate::gossip) fn try_update_coordinate_from_ack(
        &mut self,
        datagram: &[u8],
        now: Duration,
    ) -> bool {
        let Some(ProbeMessage::Ack(number)) = ProbeMessage::from_datagram(datagram) else {
            return false;
        };
        if !self.pings.iter().any(|ping| ping.number == number) {
            return false;
        }
        let Ok(GossipDatagram { source, coordinate, .. }) =
            GossipDatagram::decode(datagram, self.datacenter_hash)
        else {
            return false;
        };
        let is_answered = |ping: &PendingPing| ping.number == number && ping.to == source.address;
        let Some(ping) = self.pings.iter().position(is_answered) else { return false };
        let Some(PendingPing { sent_at, .. }) = self.pings.remove(ping) else { return false };
        let Some(other) = coordinate.and_then(|item| item.to_coordinate()) else { return false };
        let is_updated =
            self.vivaldi.try_apply_rtt_sample(&source.name, &other, now.saturating_sub(sent_at));
        if let Some(peers) = &mut self.peers {
            return peers.insert(source.name, other) != Some(other) || is_updated;
        }
        is_updated
    }

    /// Drops the measurements of agents that are no longer members.
    pub(in crate::gossip) fn forget_former_members(&mut self, members: &[Member]) {
        let names: BTreeSet<&NodeName> = members.iter().map(|member| &member.name).collect();
        self.vivaldi.retain_member_latencies(|agent| names.contains(agent));
        if let Some(peers) = &mut self.peers {
            peers.retain(|agent, _| names.contains(agent));
        }
    }
}

/// Returns whether the ack of this probe carries a coordinate. Only every second ack does, which
/// gives about one round-trip sample per second.
fn ack_carries_coordinate(number: ProbeNumber) -> bool {
    number.is_multiple_of(2)
}

/// Maximum number of pings whose send time is retained while their ack is outstanding. This is
/// enough for a few seconds of probes.
const PINGS_MAX: usize = 8;

#[cfg(test)]
mod tests;
