//! Simulates gray faults, which leave a host partly reachable: latency, packet loss, narrow links and
//! firewalls.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::sim::network::{NetworkState, SimNetwork};

#[derive(Default)]
pub(super) struct GrayFaults {
    /// The additional one-way latency of each slow host.
    lags: BTreeMap<IpAddr, Duration>,
    lossy: BTreeSet<IpAddr>,
    /// The hosts on whose connections only [`NARROW_BYTES_PER_SECOND`] pass.
    narrow: BTreeSet<IpAddr>,
    /// The hosts that receive no packet above [`SMALL_MTU_BYTES`].
    small_mtu: BTreeSet<IpAddr>,
    /// The hosts whose gossip port receives nothing, although they can open connections.
    behind_nat: BTreeSet<IpAddr>,
    /// Has each pair of hosts in both orders.
    firewalls: BTreeMap<(IpAddr, IpAddr), FirewallRule>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sim) enum FirewallRule {
    Drop,
    /// Makes all ports appear closed.
    Reject,
    /// Drops only the packets of the gossip port.
    DropGossip,
    /// Drops all packets except those of the gossip port.
    DropRpc,
}

impl SimNetwork {
    pub(in crate::sim) fn set_lag(&self, host: IpAddr, lag: Duration) {
        self.shared.lock().gray.lags.insert(host, lag);
    }

    pub(in crate::sim) fn make_lossy(&self, host: IpAddr) {
        self.shared.lock().gray.lossy.insert(host);
    }

    pub(in crate::sim) fn make_narrow(&self, host: IpAddr) {
        self.shared.lock().gray.narrow.insert(host);
    }

    pub(in crate::sim) fn drop_large_packets(&self, host: IpAddr) {
        self.shared.lock().gray.small_mtu.insert(host);
    }

    pub(in crate::sim) fn put_behind_nat(&self, host: IpAddr) {
        self.shared.lock().gray.behind_nat.insert(host);
    }

    pub(in crate::sim) fn add_firewall(&self, rule: FirewallRule, [one, other]: [IpAddr; 2]) {
        self.shared.lock().gray.firewalls.extend([((one, other), rule), ((other, one), rule)]);
    }

    /// Returns whether RPC works between two hosts, although it may be slow or lose packets.
    pub(in crate::sim) fn has_working_link(&self, [one, other]: [IpAddr; 2]) -> bool {
        let state = self.shared.lock();
        state.is_link_up(one, other)
            && state.is_link_up(other, one)
            && matches!(state.gray.firewall(one, other), None | Some(FirewallRule::DropGossip))
            && state.gray.lag(one, other) <= WORKING_LAG_MAX
    }
}

impl NetworkState {
    /// Decides whether one packet arrives.
    pub(super) fn is_delivered(&mut self, from: SocketAddr, to: SocketAddr) -> bool {
        let is_gossip = [from.port(), to.port()].contains(&GOSSIP_PORT);
        let is_blocked = self.gray.firewall(from.ip(), to.ip()).is_some_and(|rule| match rule {
            FirewallRule::Drop | FirewallRule::Reject => true,
            FirewallRule::DropGossip => is_gossip,
            FirewallRule::DropRpc => !is_gossip,
        });
        let is_lossy = [from, to].iter().any(|it| self.gray.lossy.contains(&it.ip()));
        let is_hidden = to.port() == GOSSIP_PORT && self.gray.behind_nat.contains(&to.ip());
        let is_lost = is_blocked || is_hidden || (is_lossy && self.rng.u8(..100) < LOSS_PERCENT);
        !is_lost && self.is_link_up(from.ip(), to.ip())
    }

    pub(super) fn is_rejected(&self, from: IpAddr, to: IpAddr) -> bool {
        self.gray.firewall(from, to) == Some(FirewallRule::Reject) && self.is_link_up(from, to)
    }
}

impl GrayFaults {
    pub(super) fn lag(&self, from: IpAddr, to: IpAddr) -> Duration {
        [from, to].iter().filter_map(|host| self.lags.get(host)).sum()
    }

    pub(super) fn is_narrow(&self, from: IpAddr, to: IpAddr) -> bool {
        self.narrow.contains(&from) || self.narrow.contains(&to)
    }

    /// Returns the time for which a segment occupies its connection.
    pub(super) fn transmission_time(&self, from: IpAddr, to: IpAddr, bytes: usize) -> Duration {
        if self.is_narrow(from, to) {
            Duration::from_secs(bytes as u64) / NARROW_BYTES_PER_SECOND
        } else {
            Duration::ZERO
        }
    }

    pub(super) fn exceeds_mtu(&self, to: IpAddr, bytes: usize) -> bool {
        bytes > SMALL_MTU_BYTES && self.small_mtu.contains(&to)
    }

    fn firewall(&self, from: IpAddr, to: IpAddr) -> Option<FirewallRule> {
        self.firewalls.get(&(from, to)).copied()
    }
}

const GOSSIP_PORT: u16 = 8_301;

const LOSS_PERCENT: u8 = 30;

/// 256 kbit/s.
const NARROW_BYTES_PER_SECOND: u32 = 32_000;

const SMALL_MTU_BYTES: usize = 1_400;

/// The longest one-way latency of a link that counts as working.
const WORKING_LAG_MAX: Duration = Duration::from_secs(1);
