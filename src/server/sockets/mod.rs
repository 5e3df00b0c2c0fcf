//! Config → every socket that the program listens on: bound, and silent until DNS and HTTP start.
//!
//! All are bound before the state is opened, so that a port that is taken ends the start at once.

mod unix;

mod handover;

mod families;

use std::io;
use std::net::{IpAddr, SocketAddr};

use lictor_base::tls::AgentTls;
use lictor_config::{Config, HttpAddress, JoinSettings};
use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;

use crate::server::ServerFault;
use crate::server::cluster::sockets::ClusterSockets;
use crate::server::dns::udp::UdpSockets;
use crate::server::dns::{DnsSockets, EncryptedListener, QuicListener};
use crate::server::http::HttpListener;
pub(in crate::server) use crate::server::sockets::families::{Binder, Bound};
pub(in crate::server) use crate::server::sockets::handover::{Handover, Inherited};
pub(in crate::server) use crate::server::sockets::unix::SocketListener;

/// All sockets of the program.
pub(in crate::server) struct Sockets {
    pub(in crate::server) http: Vec<HttpListener>,
    pub(in crate::server) dns: DnsSockets,
    pub(in crate::server) cluster: ClusterSockets,
    /// Why other agents cannot reach this one, although they should.
    pub(in crate::server) without_cluster: Option<ServerFault>,
    /// Implied wildcard addresses that could not be bound.
    pub(in crate::server) warnings: Vec<String>,
}

impl Sockets {
    /// Binds what the configuration names.
    ///
    /// # Errors
    /// [`ServerFault::Bind`] and [`ServerFault::Socket`], for the first one that cannot be bound.
    pub(in crate::server) fn bind(
        config: &Config,
        tls: &AgentTls,
        inherited: Inherited,
    ) -> Result<Self, ServerFault> {
        let mut binder = Binder::new(config.settings.dual_stack);
        let (udp, tcp) = bind_plain_dns(config, &mut binder, inherited)?.into_iter().unzip();
        let http = bind_http(config, tls, &mut binder)?;
        let dns = DnsSockets { udp, tcp, encrypted: bind_encrypted(config, tls, &mut binder)? };
        let (cluster, without_cluster) = match ClusterSockets::bind(config, &mut binder) {
            Ok(cluster) => (cluster, None),
            // It needs nobody else: a second one on the same machine starts too.
            Err(fault) if config.bootstrap && config.join == JoinSettings::default() => {
                (ClusterSockets::default(), Some(fault))
            }
            Err(fault) => return Err(fault),
        };
        Ok(Self { http, dns, cluster, without_cluster, warnings: binder.warnings })
    }

    /// Where HTTP listens: `127.0.0.1:8500` or `unix:///path`.
    pub(in crate::server) fn http_addresses(&self) -> Vec<String> {
        self.http.iter().map(HttpListener::shown).collect()
    }

    /// Where DNS listens, over UDP and TCP alike.
    pub(in crate::server) fn dns_addresses(&self) -> Vec<SocketAddr> {
        self.dns.tcp.iter().filter_map(|listener| listener.local_addr().ok()).collect()
    }
}

/// Binds HTTP and HTTPS.
fn bind_http(
    config: &Config,
    tls: &AgentTls,
    binder: &mut Binder,
) -> Result<Vec<HttpListener>, ServerFault> {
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
                let bound = binder.bind((ip, port).into(), &ips, |at| open_tcp(at, "HTTP"))?;
                http.extend(bound.into_iter().map(HttpListener::Tcp));
            }
            // A Unix socket has no port that could be switched off.
            (HttpAddress::Socket(path), _) => {
                let listener = unix::bind(&path, &config.unix_sockets)
                    .map_err(|source| ServerFault::Socket { path, source })?;
                http.push(HttpListener::Socket(listener));
            }
            (HttpAddress::Ip(_), None) => {}
        }
    }
    let https =
        binder.bind_all(config.https_addrs(), config.ports.https, |at| open_tcp(at, "HTTPS"))?;
    http.extend(https.into_iter().map(|listener| HttpListener::Secure(listener, tls.clone())));
    Ok(http)
}

/// Binds DNS over UDP and TCP, and reuses the inherited sockets that have a wanted address.
fn bind_plain_dns(
    config: &Config,
    binder: &mut Binder,
    mut inherited: Inherited,
) -> Result<Vec<(UdpSockets, TcpListener)>, ServerFault> {
    let (ips, port) = (config.dns_addrs(), config.ports.dns);
    let implied = ips.iter().filter_map(|ip| binder.implied(*ip, ips));
    let wanted = ips.iter().copied().chain(implied);
    let mut kept: Vec<_> = wanted.filter_map(|ip| inherited.at((ip, port?).into())).collect();
    inherited.close();
    binder.bind_all(ips, port, |address| {
        let reused = kept.extract_if(.., |(udp, _)| udp.address == address).next();
        let (udp, tcp) = reused.map_or_else(|| bind_dns(address), Ok)?;
        let port = udp.address.port();
        Ok(((udp, tcp), port))
    })
}

/// Binds UDP and TCP to one port. With port 0 the one that UDP gets may be taken for TCP: then it tries another one.
fn bind_dns(address: SocketAddr) -> Result<(UdpSockets, TcpListener), ServerFault> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let mut tries = 0;
    loop {
        let udp = bind_udp(address, threads).map_err(|source| ServerFault::Bind {
            purpose: "DNS over UDP",
            address,
            source,
        })?;
        match bind_tcp(udp.address) {
            Ok(tcp) => return Ok((udp, tcp)),
            Err(_) if address.port() == 0 && tries < BIND_TRIES_MAX => tries += 1,
            Err(source) => {
                let (purpose, address) = ("DNS over TCP", udp.address);
                return Err(ServerFault::Bind { purpose, address, source });
            }
        }
    }
}

/// Binds the ports of DNS over TLS and QUIC.
fn bind_encrypted(
    config: &Config,
    tls: &AgentTls,
    binder: &mut Binder,
) -> Result<Vec<EncryptedListener>, ServerFault> {
    let (ips, ports) = (config.dns_addrs(), &config.ports);
    let over_tls = binder.bind_all(ips, ports.dns_tls, |at| open_tcp(at, "DNS over TLS"))?;
    let over_quic = binder.bind_all(ips, ports.dns_quic, |address| {
        let fault = |source| ServerFault::Bind { purpose: "DNS over QUIC", address, source };
        let socket = std::net::UdpSocket::from(bind_alone(address).map_err(fault)?);
        let port = socket.local_addr().map_err(fault)?.port();
        Ok((EncryptedListener::Quic(QuicListener::new(socket, tls).map_err(fault)?), port))
    })?;
    let over_tls = over_tls.into_iter().map(|it| EncryptedListener::Tls(it, tls.clone()));
    Ok(over_tls.chain(over_quic).collect())
}

/// Binds a TCP listener for a [`Binder`]. `purpose` names it in the error.
pub(in crate::server) fn open_tcp(
    address: SocketAddr,
    purpose: &'static str,
) -> Bound<TcpListener> {
    let fault = |source| ServerFault::Bind { purpose, address, source };
    let listener = bind_tcp(address).map_err(fault)?;
    let port = listener.local_addr().map_err(fault)?.port();
    Ok((listener, port))
}

/// Binds a TCP listener whose port is free again as soon as the program ends.
pub(in crate::server) fn bind_tcp(address: SocketAddr) -> io::Result<TcpListener> {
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

/// Binds a UDP socket whose port no other program shares.
pub(in crate::server) fn bind_alone(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Binds `count` sockets to one address; port 0 takes any, the same for all.
fn bind_udp(address: SocketAddr, count: usize) -> io::Result<UdpSockets> {
    let first = bind_datagrams(address)?;
    let address = first.local_addr()?.as_socket().unwrap_or(address);
    let mut sockets = vec![first];
    for _ in 1..count {
        sockets.push(bind_datagrams(address)?);
    }
    Ok(UdpSockets { sockets, address })
}

fn bind_datagrams(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_reuse_port(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    // A burst waits in the kernel while a thread is busy; less than asked is no fault.
    let _ = socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES);
    if address.ip().is_unspecified() {
        if address.is_ipv4() {
            setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?;
        } else {
            setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
        }
    }
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Connections that may wait to be accepted.
const BACKLOG: i32 = 4_096;

/// Ports that are tried where the configuration names port 0.
const BIND_TRIES_MAX: u32 = 16;

/// Receive buffer of a socket, in bytes.
const RECEIVE_BUFFER_BYTES: usize = 4 * 1024 * 1024;
