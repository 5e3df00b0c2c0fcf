//! A number of servers → an address with free ports for each.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

use serde::{Deserialize, Serialize};

/// Where an agent listens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ListenAddresses {
    /// Its name: `s1` for a server, `c1` for a client agent.
    pub(super) name: String,
    #[serde(default)]
    pub(super) is_client: bool,
    #[serde(default = "first_datacenter")]
    pub(super) datacenter: String,
    /// Its own address, or one that it shares with others.
    pub(super) address: Ipv4Addr,
    /// Port of the HTTP API.
    pub(super) http: u16,
    pub(super) dns: u16,
    pub(super) rpc: u16,
    /// Port of the gossip.
    pub(super) gossip: u16,
    /// Port for servers of other datacenters, where there are some.
    #[serde(default)]
    pub(super) wan: Option<u16>,
}

/// How many agents there are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClusterSize {
    pub(super) datacenters: usize,
    /// In each of them.
    pub(super) servers: usize,
    /// In each of them.
    pub(super) clients: usize,
}

impl ClusterSize {
    /// How many these are.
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

fn first_datacenter() -> String {
    "dc1".to_owned()
}

impl ListenAddresses {
    /// Where the HTTP API is.
    pub(super) fn http(&self) -> SocketAddr {
        SocketAddr::from((self.address, self.http))
    }

    pub(super) fn dns(&self) -> SocketAddr {
        SocketAddr::from((self.address, self.dns))
    }

    /// Where the servers reach it, if it is one.
    pub(super) fn rpc(&self) -> SocketAddr {
        SocketAddr::from((self.address, self.rpc))
    }

    /// Where other members join it.
    pub(super) fn gossip(&self) -> SocketAddr {
        SocketAddr::from((self.address, self.gossip))
    }
}

/// Places for so many agents: 127.0.0.1, 127.0.0.2, … with an agent's usual ports, where those are
/// free. Where too few such addresses are, as on systems that have only the first one, servers share 127.0.0.1 and get
/// ports of their own.
pub(super) fn allocate_addresses(size: ClusterSize) -> io::Result<Vec<ListenAddresses>> {
    let ClusterSize { datacenters, servers, clients } = size;
    let count = datacenters * (servers + clients);
    let addresses = (1..=LOOPBACK_ADDRESSES_MAX).map(|last| Ipv4Addr::new(127, 0, 0, last));
    let on_default_ports = addresses
        .filter_map(|address| ReservedSockets::bind_default_ports(address).ok())
        .take(count);
    // All stay bound until the last one is found, or two servers would get the same ports.
    let mut sockets: Vec<ReservedSockets> = on_default_ports.collect();
    while sockets.len() < count {
        sockets.push(ReservedSockets::bind(Ipv4Addr::LOCALHOST, [0; 5])?);
    }
    // The names go on from one datacenter to the next, since each is a folder's too.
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
        let wan = agent.wan.filter(|_| 1 < datacenters && !is_client);
        Ok(ListenAddresses { name, is_client, datacenter, wan, ..agent })
    });
    allocated.collect()
}

/// Keeps other clusters from the addresses of this one, also while some of its servers are stopped, until the returned
/// sockets are closed.
pub(super) fn reserve_addresses(allocated: &[ListenAddresses]) -> io::Result<Vec<UdpSocket>> {
    let dedicated = allocated.iter().filter(|agent| agent.http == DEFAULT_HTTP_PORT);
    dedicated.map(|agent| UdpSocket::bind((agent.address, RESERVATION_PORT))).collect()
}

/// The sockets that a server will want: each port with TCP, and those of DNS and of the gossip with UDP too.
struct ReservedSockets {
    address: Ipv4Addr,
    http: TcpListener,
    dns: (TcpListener, UdpSocket),
    rpc: TcpListener,
    gossip: (TcpListener, UdpSocket),
    wan: (TcpListener, UdpSocket),
}

impl ReservedSockets {
    /// Binds an agent's usual ports of an address that no other cluster has.
    fn bind_default_ports(address: Ipv4Addr) -> io::Result<Self> {
        UdpSocket::bind((address, RESERVATION_PORT))?;
        Self::bind(address, DEFAULT_PORTS)
    }

    /// Binds them; port 0 is any free one.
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

    /// Where they are, for an agent that has no name yet.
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

/// An agent's usual port for HTTP.
pub(super) const DEFAULT_HTTP_PORT: u16 = 8500;

/// An agent's usual ports for HTTP, DNS, RPC and the two pools.
const DEFAULT_PORTS: [u16; 5] = [DEFAULT_HTTP_PORT, 8600, 8300, 8301, 8302];

/// The port by which a cluster holds an address: no agent listens there.
const RESERVATION_PORT: u16 = 8399;

/// How many addresses are tried.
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

        let _reserved = reserve_addresses(&allocated).unwrap();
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
