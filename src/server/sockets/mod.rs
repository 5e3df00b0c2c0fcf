//! Binds every socket that the agent listens on. The sockets are not served until DNS and HTTP
//! start.
//!
//! All of them are bound before the stored state is opened, so that a port conflict fails the
//! startup immediately.

mod unix;

mod handover;

mod dual_stack;

use std::io;
use std::net::{IpAddr, SocketAddr};

use lictor_base::platform::udp::bind_server_sockets;
use lictor_base::tls::AgentTls;
use lictor_config::{Config, HttpAddress, JoinSettings};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;

use crate::ServerError;
use crate::cluster::sockets::ClusterSockets;
use crate::dns::udp::UdpSockets;
use crate::dns::{DnsSockets, EncryptedListener, QuicListener};
use crate::http::HttpListener;
pub(crate) use crate::sockets::dual_stack::{BindResult, DualStackBinder};
pub(crate) use crate::sockets::handover::{InheritedSockets, SocketHandover};
pub(crate) use crate::sockets::unix::UnixSocketListener;

/// All of the agent's listening sockets.
pub(crate) struct ServerSockets {
    pub(crate) http: Vec<HttpListener>,
    pub(crate) dns: DnsSockets,
    pub(crate) cluster: ClusterSockets,
    /// The error if the RPC and gossip ports could not be bound. A standalone server starts despite
    /// it, but other agents cannot reach it.
    pub(crate) cluster_bind_error: Option<ServerError>,
    /// Warnings for wildcard addresses that `dual_stack` added but that could not be bound, such as
    /// `::` in addition to a configured `0.0.0.0`.
    pub(crate) warnings: Vec<String>,
}

impl ServerSockets {
    /// Binds all configured addresses.
    /// # Errors
    /// Returns [`ServerError::Bind`] or [`ServerError::UnixSocket`] for the first address that
    /// cannot be bound.
    pub(crate) fn bind(
        config: &Config,
        tls: &AgentTls,
        inherited: InheritedSockets,
    ) -> Result<Self, ServerError> {
        let mut binder = DualStackBinder::new(config.settings.dual_stack);
        let (udp, tcp) = bind_unencrypted_dns(config, &mut binder, inherited)?.into_iter().unzip();
        let http = bind_http(config, tls, &mut binder)?;
        let dns = DnsSockets { udp, tcp, encrypted: bind_encrypted_dns(config, tls, &mut binder)? };
        let (cluster, cluster_bind_error) = match ClusterSockets::bind(config, &mut binder) {
            Ok(cluster) => (cluster, None),
            // A standalone server needs no other agents, so let it start even if another agent on
            // this host has already bound the RPC or gossip port.
            Err(error) if config.bootstrap && config.join == JoinSettings::default() => {
                (ClusterSockets::default(), Some(error))
            }
            Err(error) => return Err(error),
        };
        Ok(Self { http, dns, cluster, cluster_bind_error, warnings: binder.warnings })
    }

    /// Returns the HTTP listen addresses, such as `127.0.0.1:8500` or `unix:///path`.
    pub(crate) fn http_addresses(&self) -> Vec<String> {
        self.http.iter().map(HttpListener::display_address).collect()
    }

    /// Returns the DNS listen addresses, which are the same for UDP and TCP.
    pub(crate) fn dns_addresses(&self) -> Vec<SocketAddr> {
        self.dns.tcp.iter().filter_map(|listener| listener.local_addr().ok()).collect()
    }
}

/// Binds the HTTP and HTTPS listeners.
fn bind_http(
    config: &Config,
    tls: &AgentTls,
    binder: &mut DualStackBinder,
) -> Result<Vec<HttpListener>, ServerError> {
    let addresses = config.http_addrs();
    let ips = addresses.iter().filter_map(|address| match address {
        HttpAddress::Ip(ip) => Some(*ip),
        HttpAddress::Socket(_) => None,
    });
    let ips: Vec<IpAddr> = ips.collect();
    let mut http = Vec::new();
    for address in addresses {
        match (address, config.ports.http) {
            (HttpAddress::Ip(ip), Some(port)) => {
                let bound = binder.bind((ip, port).into(), &ips, |bind_address| {
                    bind_tcp_and_return_port(bind_address, "HTTP")
                })?;
                http.extend(bound.into_iter().map(HttpListener::Tcp));
            }
            // A Unix socket has no port, so disabling the HTTP port does not affect it.
            (HttpAddress::Socket(path), _) => {
                let listener = unix::bind(&path, &config.unix_sockets)
                    .map_err(|source| ServerError::UnixSocket { path, source })?;
                http.push(HttpListener::Unix(listener));
            }
            (HttpAddress::Ip(_), None) => {}
        }
    }
    let https = binder.bind_all(config.https_addrs(), config.ports.https, |bind_address| {
        bind_tcp_and_return_port(bind_address, "HTTPS")
    })?;
    http.extend(https.into_iter().map(|listener| {
        HttpListener::Https(listener, tls.clone(), config.settings.https_handshake_timeout)
    }));
    Ok(http)
}

/// Binds DNS over UDP and TCP, reusing inherited sockets that are bound to a configured address.
fn bind_unencrypted_dns(
    config: &Config,
    binder: &mut DualStackBinder,
    mut inherited: InheritedSockets,
) -> Result<Vec<(UdpSockets, TcpListener)>, ServerError> {
    let ips = config.dns_addrs();
    let port = config.ports.dns;
    let implied = ips.iter().filter_map(|ip| binder.other_family_wildcard(*ip, ips));
    let wanted = ips.iter().copied().chain(implied);
    let mut reusable: Vec<_> =
        wanted.filter_map(|ip| inherited.take_sockets_bound_to((ip, port?).into())).collect();
    inherited.close_unused();
    binder.bind_all(ips, port, |address| {
        let reused = reusable.extract_if(.., |(udp, _)| udp.address == address).next();
        let (udp, tcp) = reused.map_or_else(|| bind_dns_udp_and_tcp(address), Ok)?;
        let port = udp.address.port();
        Ok(((udp, tcp), port))
    })
}

/// Binds UDP and TCP to the same port. With port 0, retries if the port chosen for UDP is already
/// in use for TCP.
fn bind_dns_udp_and_tcp(address: SocketAddr) -> Result<(UdpSockets, TcpListener), ServerError> {
    let mut tries = 0;
    loop {
        let udp = bind_server_sockets(address)
            .map(|(sockets, address)| UdpSockets { sockets, address })
            .map_err(|source| ServerError::Bind { purpose: "DNS over UDP", address, source })?;
        match bind_tcp(udp.address) {
            Ok(tcp) => return Ok((udp, tcp)),
            Err(_) if address.port() == 0 && tries < BIND_TRIES_MAX => tries += 1,
            Err(source) => {
                let purpose = "DNS over TCP";
                let address = udp.address;
                return Err(ServerError::Bind { purpose, address, source });
            }
        }
    }
}

/// Binds the listeners for DNS over TLS and DNS over QUIC.
fn bind_encrypted_dns(
    config: &Config,
    tls: &AgentTls,
    binder: &mut DualStackBinder,
) -> Result<Vec<EncryptedListener>, ServerError> {
    let ips = config.dns_addrs();
    let ports = &config.ports;
    let over_tls = binder.bind_all(ips, ports.dns_tls, |bind_address| {
        bind_tcp_and_return_port(bind_address, "DNS over TLS")
    })?;
    let over_quic = binder.bind_all(ips, ports.dns_quic, |address| {
        let error = |source| ServerError::Bind { purpose: "DNS over QUIC", address, source };
        let socket = std::net::UdpSocket::from(bind_exclusive_udp(address).map_err(error)?);
        let port = socket.local_addr().map_err(error)?.port();
        Ok((EncryptedListener::Quic(QuicListener::new(socket, tls).map_err(error)?), port))
    })?;
    let over_tls = over_tls.into_iter().map(|it| EncryptedListener::Tls(it, tls.clone()));
    Ok(over_tls.chain(over_quic).collect())
}

/// Binds a TCP listener, and returns it with the port that it got, which the kernel chooses if
/// `address` has port 0. `purpose` names the listener in errors.
pub(crate) fn bind_tcp_and_return_port(
    address: SocketAddr,
    purpose: &'static str,
) -> BindResult<TcpListener> {
    let error = |source| ServerError::Bind { purpose, address, source };
    let listener = bind_tcp(address).map_err(error)?;
    let port = listener.local_addr().map_err(error)?.port();
    Ok((listener, port))
}

/// Binds a TCP listener with `SO_REUSEADDR`, so that its port can be bound again as soon as the
/// process exits.
pub(crate) fn bind_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// Binds a UDP socket without `SO_REUSEPORT`, so that no other process can share its port.
pub(crate) fn bind_exclusive_udp(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Maximum number of connections waiting to be accepted.
const BACKLOG: i32 = 4_096;

/// Maximum number of bind retries when the configured port is 0.
const BIND_TRIES_MAX: u32 = 16;
