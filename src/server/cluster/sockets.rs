//! Config → the sockets on which other agents reach this one.

use std::net::SocketAddr;

use lictor_consensus::gossip::PoolSockets;
use lictor_intake::Config;
use tokio::net::{TcpListener, UdpSocket};

use crate::server::ServerFault;
use crate::server::sockets::{bind_alone, bind_tcp};

/// What other agents connect to; nothing where its port is switched off.
#[derive(Default)]
pub(in crate::server) struct ClusterSockets {
    pub(in crate::server) rpc: Option<TcpListener>,
    pub(in crate::server) pool: Option<PoolSockets>,
    /// For servers of other datacenters.
    pub(in crate::server) wan: Option<PoolSockets>,
    /// Why those cannot reach this server, although they should.
    pub(in crate::server) without_wan: Option<ServerFault>,
}

impl ClusterSockets {
    /// Binds what the configuration names.
    ///
    /// # Errors
    /// [`ServerFault::Bind`], for the first one that cannot be bound.
    pub(in crate::server) fn bind(config: &Config) -> Result<Self, ServerFault> {
        let at = |port: u16| SocketAddr::new(config.bind_addr, port);
        let rpc = config.ports.server.filter(|_| config.server).map(|port| {
            let address = at(port);
            bind_tcp(address).map_err(|source| ServerFault::Bind {
                purpose: "servers",
                address,
                source,
            })
        });
        let pool = config.ports.serf_lan.map(|port| bind_pool(at(port), POOL));
        let (rpc, pool) = (rpc.transpose()?, pool.transpose()?);
        let wan_address = config.bind_addr_wan.unwrap_or(config.bind_addr);
        let wan = config.ports.serf_wan.filter(|_| config.server);
        let wan = wan.map(|port| bind_pool(SocketAddr::new(wan_address, port), WAN_POOL));
        // A second server on one machine needs no other datacenter.
        let (wan, without_wan) = match wan {
            Some(Ok(sockets)) => (Some(sockets), None),
            Some(Err(fault)) => (None, Some(fault)),
            None => (None, None),
        };
        Ok(Self { rpc, pool, wan, without_wan })
    }

    /// The port of the RPC, if it listens.
    pub(in crate::server) fn rpc_port(&self) -> Option<u16> {
        self.rpc
            .as_ref()
            .and_then(|listener| listener.local_addr().ok())
            .map(|address| address.port())
    }

    /// The port of the pool, if it listens.
    pub(in crate::server) fn pool_port(&self) -> Option<u16> {
        self.pool.as_ref()?.port()
    }

    /// The port for servers of other datacenters, if it listens.
    pub(in crate::server) fn wan_port(&self) -> Option<u16> {
        self.wan.as_ref()?.port()
    }
}

/// Binds UDP and TCP to one port. With port 0 the one that TCP gets may be taken for UDP: then it tries another one.
fn bind_pool(address: SocketAddr, purpose: &'static str) -> Result<PoolSockets, ServerFault> {
    let fault = |source| ServerFault::Bind { purpose, address, source };
    let mut tries = 0;
    loop {
        let tcp = bind_tcp(address).map_err(fault)?;
        let bound = tcp.local_addr().map_err(fault)?;
        match bind_alone(bound).and_then(|socket| UdpSocket::from_std(socket.into())) {
            Ok(udp) => return Ok(PoolSockets::new(udp, tcp)),
            Err(_) if address.port() == 0 && tries < BIND_TRIES_MAX => tries += 1,
            Err(source) => return Err(fault(source)),
        }
    }
}

/// What a pool's sockets are for, in messages.
const POOL: &str = "the pool of agents";

/// The same for the pool of all datacenters.
const WAN_POOL: &str = "servers of other datacenters";

/// Ports that are tried where the configuration names port 0.
const BIND_TRIES_MAX: u32 = 16;
