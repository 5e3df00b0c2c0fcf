//! Binds the RPC and gossip sockets.

use std::io;
use std::net::{IpAddr, SocketAddr};

use lictor_base::accept::{Accept, ListenerReplacer, TcpListeners};
use lictor_base::network::TcpConnection;
use lictor_cluster::gossip::PoolSockets;
use lictor_config::Config;
use tokio::net::{TcpListener, UdpSocket};

use crate::ServerError;
use crate::cluster::pool::PoolHandle;
use crate::sockets::{
    BindResult, DualStackBinder, bind_exclusive_udp, bind_tcp, bind_tcp_and_return_port,
};

/// The sockets that other agents connect to. Each is `None` if its port is disabled.
#[derive(Default)]
pub(crate) struct ClusterSockets {
    pub(crate) rpc: Option<RpcListener>,
    pub(crate) lan: Option<PoolSockets>,
    pub(crate) wan: Option<PoolSockets>,
    /// The error if the WAN sockets are configured but could not be bound.
    pub(crate) wan_error: Option<ServerError>,
    /// The bound addresses of the RPC listener and both gossip pools.
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) rebinder: SocketRebinder,
}

/// Moves the sockets that are bound to a specific address, while they are being served.
#[derive(Clone, Default)]
pub(crate) struct SocketRebinder {
    rpc: Option<BoundPort>,
    lan: Option<BoundPort>,
    wan: Option<BoundPort>,
}

#[derive(Clone)]
struct BoundPort {
    address: SocketAddr,
    listener: ListenerReplacer,
}

impl SocketRebinder {
    /// Moves each socket that is not at its address in `config`.
    pub(crate) async fn rebind(
        &mut self,
        config: &Config,
        lan_pool: &PoolHandle,
        wan_pool: Option<&PoolHandle>,
    ) -> Result<(), ServerError> {
        let lan_ip = config.lan_bind_address();
        BoundPort::rebind(&mut self.rpc, lan_ip, None, RPC_PURPOSE).await?;
        BoundPort::rebind(&mut self.lan, lan_ip, Some(lan_pool), LAN_PURPOSE).await?;
        BoundPort::rebind(&mut self.wan, config.wan_bind_address(), wan_pool, WAN_PURPOSE).await
    }
}

impl BoundPort {
    /// Returns `None` for a wildcard address, which needs no move.
    fn new(listeners: &TcpListeners) -> Option<Self> {
        let address = listeners.addresses().find(|it| !it.ip().is_unspecified())?;
        Some(Self { address, listener: listeners.replacer() })
    }

    /// Also moves the UDP socket of `pool`.
    async fn rebind(
        port: &mut Option<Self>,
        ip: IpAddr,
        pool: Option<&PoolHandle>,
        purpose: &'static str,
    ) -> Result<(), ServerError> {
        let Some(port) = port.as_mut().filter(|it| it.address.ip() != ip) else { return Ok(()) };
        let address = SocketAddr::new(ip, port.address.port());
        port.listener.replace(match pool {
            None => bind_tcp_and_return_port(address, purpose)?.0,
            Some(pool) => {
                let ((udp, tcp), _) = bind_gossip_sockets(address, purpose)?;
                pool.replace_udp_socket(udp).await;
                tcp
            }
        });
        port.address = address;
        Ok(())
    }
}

impl ClusterSockets {
    /// Binds the configured RPC and gossip ports.
    ///
    /// # Errors
    /// Returns [`ServerError::Bind`] if the RPC or LAN port cannot be bound.
    pub(crate) fn bind(config: &Config, binder: &mut DualStackBinder) -> Result<Self, ServerError> {
        let lan_ip = config.lan_bind_address();
        let rpc_port = if config.server { config.ports.server } else { None };
        let rpc =
            binder.bind_all(&[lan_ip], rpc_port, |at| bind_tcp_and_return_port(at, RPC_PURPOSE))?;
        let rpc = rpc_port.map(|_| TcpListeners::new(rpc));
        let mut addresses: Vec<_> = rpc.iter().flat_map(TcpListeners::addresses).collect();
        let mut rebinder =
            SocketRebinder { rpc: rpc.as_ref().and_then(BoundPort::new), lan: None, wan: None };
        let mut bind_pool = |ip, port: Option<u16>, purpose, movable: &mut _| {
            let bound =
                binder.bind_all(&[ip], port, |address| bind_gossip_sockets(address, purpose))?;
            let (udp, tcp) = bound.into_iter().unzip();
            let tcp = TcpListeners::new(tcp);
            addresses.extend(tcp.addresses());
            *movable = BoundPort::new(&tcp);
            Ok::<_, ServerError>(port.map(|_| PoolSockets::from_dual_stack_sockets(udp, tcp)))
        };
        let lan = bind_pool(lan_ip, config.ports.serf_lan, LAN_PURPOSE, &mut rebinder.lan)?;
        let wan_port = if config.server { config.ports.serf_wan } else { None };
        // Failing to bind the WAN gossip port is not fatal. A second server on the same host can
        // then still run, but cannot reach other datacenters.
        let (wan, wan_error) =
            match bind_pool(config.wan_bind_address(), wan_port, WAN_PURPOSE, &mut rebinder.wan) {
                Ok(sockets) => (sockets, None),
                Err(error) => (None, Some(error)),
            };
        Ok(Self { rpc: rpc.map(RpcListener::Tcp), lan, wan, wan_error, addresses, rebinder })
    }

    pub(crate) fn rpc_port(&self) -> Option<u16> {
        match self.rpc.as_ref()? {
            RpcListener::Tcp(listeners) => listeners.port(),
            #[cfg(test)]
            RpcListener::Simulated(_, port) => Some(*port),
        }
    }

    pub(crate) fn lan_port(&self) -> Option<u16> {
        self.lan.as_ref()?.port()
    }

    pub(crate) fn wan_port(&self) -> Option<u16> {
        self.wan.as_ref()?.port()
    }
}

pub(crate) enum RpcListener {
    Tcp(TcpListeners),
    /// A listener on the simulated network, and its port.
    #[cfg(test)]
    Simulated(crate::fixture::SimListener, u16),
}

impl Accept for RpcListener {
    type Stream = TcpConnection;
    type Peer = SocketAddr;

    async fn accept_connection(&self) -> io::Result<(TcpConnection, SocketAddr)> {
        match self {
            Self::Tcp(listeners) => {
                let (stream, peer) = listeners.accept_connection().await?;
                Ok((stream.into(), peer))
            }
            #[cfg(test)]
            Self::Simulated(listener, _) => Ok(listener.accept_tcp().await),
        }
    }
}

/// Binds TCP and UDP to the same port. With port 0, retries if the port assigned for TCP is in use
/// for UDP.
fn bind_gossip_sockets(
    address: SocketAddr,
    purpose: &'static str,
) -> BindResult<(UdpSocket, TcpListener)> {
    let error = |source| ServerError::Bind { purpose, address, source };
    let mut tries = 0;
    loop {
        let tcp = bind_tcp(address).map_err(error)?;
        let bound = tcp.local_addr().map_err(error)?;
        match bind_exclusive_udp(bound).and_then(|socket| UdpSocket::from_std(socket.into())) {
            Ok(udp) => return Ok(((udp, tcp), bound.port())),
            Err(_) if address.port() == 0 && tries < BIND_TRIES_MAX => tries += 1,
            Err(source) => return Err(error(source)),
        }
    }
}

/// Describes the RPC listener in error messages.
const RPC_PURPOSE: &str = "servers";

/// Describes the LAN sockets in error messages.
const LAN_PURPOSE: &str = "the pool of agents";

/// Describes the WAN sockets in error messages.
const WAN_PURPOSE: &str = "servers of other datacenters";

/// Maximum number of retries to find a port that is free for both TCP and UDP.
const BIND_TRIES_MAX: u32 = 16;
