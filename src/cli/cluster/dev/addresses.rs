//! Allocates a loopback address and free ports for each agent of a dev cluster.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

use serde::{Deserialize, Serialize};

/// The name, address and ports of one agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ListenAddresses {
    /// The node name, such as `s1` for a server or `c1` for a client agent.
    pub(super) name: String,
    #[serde(default)]
    pub(super) is_client: bool,
    #[serde(default = "default_datacenter_name")]
    pub(super) datacenter: String,
    /// A loopback address, which may be shared with other agents.
    pub(super) address: Ipv4Addr,
    /// Port of the HTTP API.
    pub(super) http: u16,
    pub(super) dns: u16,
    pub(super) rpc: u16,
    /// LAN gossip port.
    pub(super) gossip: u16,
    /// WAN gossip port; set only for servers, and only if there are several datacenters.
    #[serde(default)]
    pub(super) wan: Option<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClusterSize {
    pub(super) datacenters: usize,
    /// Servers per datacenter.
    pub(super) servers: usize,
    /// Client agents per datacenter.
    pub(super) clients: usize,
}

impl ClusterSize {
    pub(super) fn from_agents(allocated: &[ListenAddresses]) -> Self {
        let count =
            |is_client| allocated.iter().filter(|agent| agent.is_client == is_client).count();
        let datacenters = allocated.iter().map(|agent| &agent.datacenter).collect::<BTreeSet<_>>();
        let datacenters = datacenters.len().max(1);
        Self {
            datacenters,
            servers: count(false) / datacenters,
            clients: count(true) / datacenters,
        }
    }
}

fn default_datacenter_name() -> String {
    "dc1".to_owned()
}

impl ListenAddresses {
    pub(super) fn http(&self) -> SocketAddr {
        SocketAddr::from((self.address, self.http))
    }

    pub(super) fn dns(&self) -> SocketAddr {
        SocketAddr::from((self.address, self.dns))
    }

    /// Returns the RPC address, which only servers listen on.
    pub(super) fn rpc(&self) -> SocketAddr {
        SocketAddr::from((self.address, self.rpc))
    }

    pub(super) fn gossip(&self) -> SocketAddr {
        SocketAddr::from((self.address, self.gossip))
    }
}

/// Allocates addresses for all agents of a cluster.
///
/// Each agent gets its own address (127.0.0.1, 127.0.0.2, …) on which the default ports are free.
/// If there are too few such addresses, as on systems with only 127.0.0.1, the remaining agents
/// share 127.0.0.1 and use ephemeral ports.
pub(super) fn allocate_addresses(size: ClusterSize) -> io::Result<Vec<ListenAddresses>> {
    let ClusterSize { datacenters, servers, clients } = size;
    let count = datacenters * (servers + clients);
    let addresses = (1..=LOOPBACK_ADDRESSES_MAX).map(|last| Ipv4Addr::new(127, 0, 0, last));
    let on_default_ports = addresses
        .filter_map(|address| ReservedSockets::bind_default_ports(address).ok())
        .take(count);
    // Keep all sockets bound until every agent has its ports, or two agents could get the same
    // ones.
    let mut sockets: Vec<ReservedSockets> = on_default_ports.collect();
    while sockets.len() < count {
        sockets.push(ReservedSockets::bind(Ipv4Addr::LOCALHOST, [0; 5])?);
    }
    // Agent names (`s1`, `s2`, …) are numbered across all datacenters, because each name also names
    // a data directory and must be unique.
    let agents = (0..datacenters).flat_map(|before| {
        let datacenter = format!("dc{}", before + 1);
        let server = move |number| (format!("s{}", before * servers + number), false);
        let client = move |number| (format!("c{}", before * clients + number), true);
        let names = (1..=servers).map(server).chain((1..=clients).map(client));
        names.map(move |(name, is_client)| (name, is_client, datacenter.clone()))
    });
    let allocated = sockets.iter().zip(agents);
    let allocated = allocated.map(|(sockets, (name, is_client, datacenter))| {
        let agent = sockets.listen_addresses()?;
        let wan = if 1 < datacenters && !is_client { agent.wan } else { None };
        Ok(ListenAddresses { name, is_client, datacenter, wan, ..agent })
    });
    allocated.collect()
}

/// Prevents other dev clusters from taking this cluster's loopback addresses while an agent is
/// stopped, by binding `RESERVATION_PORT` on each. The reservation lasts until the returned sockets
/// are closed.
pub(super) fn reserve_loopback_addresses(
    allocated: &[ListenAddresses],
) -> io::Result<Vec<UdpSocket>> {
    let dedicated = allocated.iter().filter(|agent| agent.http == DEFAULT_HTTP_PORT);
    dedicated.map(|agent| UdpSocket::bind((agent.address, RESERVATION_PORT))).collect()
}

/// Sockets that occupy the ports of one agent: TCP for every port, and also UDP for DNS and gossip.
struct ReservedSockets {
    address: Ipv4Addr,
    http: TcpListener,
    dns: (TcpListener, UdpSocket),
    rpc: TcpListener,
    gossip: (TcpListener, UdpSocket),
    wan: (TcpListener, UdpSocket),
}

impl ReservedSockets {
    /// Binds the default ports on `address`. Fails if another cluster has reserved that address.
    fn bind_default_ports(address: Ipv4Addr) -> io::Result<Self> {
        UdpSocket::bind((address, RESERVATION_PORT))?;
        Self::bind(address, DEFAULT_PORTS)
    }

    /// Binds the given ports. Port 0 selects any free port.
    fn bind(address: Ipv4Addr, [http, dns, rpc, gossip, wan]: [u16; 5]) -> io::Result<Self> {
        let tcp = |port| TcpListener::bind((address, port));
        let both = |port| {
            let tcp = tcp(port)?;
            let udp = UdpSocket::bind(tcp.local_addr()?)?;
            Ok::<_, io::Error>((tcp, udp))
        };
        Ok(Self {
            address,
            http: tcp(http)?,
            dns: both(dns)?,
            rpc: tcp(rpc)?,
            gossip: both(gossip)?,
            wan: both(wan)?,
        })
    }

    /// Returns the IP address and ports of these sockets. The caller fills in the agent's name and
    /// datacenter, which are left empty.
    fn listen_addresses(&self) -> io::Result<ListenAddresses> {
        let port = |tcp: &TcpListener| tcp.local_addr().map(|address| address.port());
        Ok(ListenAddresses {
            name: String::new(),
            is_client: false,
            datacenter: String::new(),
            address: self.address,
            http: port(&self.http)?,
            dns: port(&self.dns.0)?,
            rpc: port(&self.rpc)?,
            gossip: port(&self.gossip.0)?,
            wan: Some(port(&self.wan.0)?),
        })
    }
}

pub(super) const DEFAULT_HTTP_PORT: u16 = 8500;

/// Default ports for HTTP, DNS, RPC, LAN gossip and WAN gossip.
const DEFAULT_PORTS: [u16; 5] = [DEFAULT_HTTP_PORT, 8600, 8300, 8301, 8302];

/// A dev cluster binds this UDP port on a loopback address to show other dev clusters that the
/// address is taken. No agent uses the port.
const RESERVATION_PORT: u16 = 8399;

/// Number of loopback addresses to try.
const LOOPBACK_ADDRESSES_MAX: u8 = 250;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_addresses_are_unique_across_clusters() {
        let size = ClusterSize { datacenters: 2, servers: 9, clients: 1 };
        let allocated = allocate_addresses(size).unwrap();
        assert_eq!(ClusterSize::from_agents(&allocated), size);
        let named = |agent: &ListenAddresses| format!("{} in {}", agent.name, agent.datacenter);
        let ends = [&allocated[0], &allocated[9], &allocated[10], &allocated[19]].map(named);
        assert_eq!(ends, ["s1 in dc1", "c1 in dc1", "s10 in dc2", "c2 in dc2"]);
        let all = allocated.iter().flat_map(|p| [p.http(), p.dns(), p.rpc(), p.gossip()]);
        assert_eq!(all.collect::<BTreeSet<_>>().len(), 80);

        let _reserved = reserve_loopback_addresses(&allocated).unwrap();
        let second_cluster =
            allocate_addresses(ClusterSize { datacenters: 1, servers: 1, clients: 0 }).unwrap();
        assert!(
            allocated.iter().all(|agent| agent.http() != second_cluster[0].http()),
            "{second_cluster:?}"
        );
    }

    #[test]
    fn bind_fails_if_any_port_is_in_use() {
        let taken = ReservedSockets::bind(Ipv4Addr::LOCALHOST, [0; 5]).unwrap();
        let port = taken.dns.1.local_addr().unwrap().port();
        assert!(ReservedSockets::bind(Ipv4Addr::LOCALHOST, [0, port, 0, 0, 0]).is_err());
    }
}
