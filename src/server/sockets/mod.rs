//! Config → every socket that the program listens on: bound, and silent until DNS and HTTP start.
//!
//! All are bound before the state is opened, so that a port that is taken ends the start at once.

mod unix;

mod handover;

use std::io;
use std::net::SocketAddr;

use lictor_base::tls::Tls;
use lictor_intake::{Config, HttpAddress, JoinSettings};
use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;

use crate::server::ServerFault;
use crate::server::cluster::sockets::ClusterSockets;
use crate::server::dns::udp::UdpSockets;
use crate::server::dns::{DnsSockets, EncryptedListener, QuicListener};
use crate::server::http::HttpListener;
pub(in crate::server) use crate::server::sockets::handover::{Handover, Inherited};
pub(in crate::server) use crate::server::sockets::unix::SocketListener;

/// All sockets of the program.
pub(in crate::server) struct Sockets {
    pub(in crate::server) http: Vec<HttpListener>,
    pub(in crate::server) dns: DnsSockets,
    pub(in crate::server) cluster: ClusterSockets,
    /// Why other agents cannot reach this one, although they should.
    pub(in crate::server) without_cluster: Option<ServerFault>,
}

impl Sockets {
    /// Binds what the configuration names.
    ///
    /// # Errors
    /// [`ServerFault::Bind`] and [`ServerFault::Socket`], for the first one that cannot be bound.
    pub(in crate::server) fn bind(
        config: &Config,
        tls: &Tls,
        mut inherited: Inherited,
    ) -> Result<Self, ServerFault> {
        let addresses = config
            .dns_addrs()
            .iter()
            .filter_map(|ip| Some(SocketAddr::new(*ip, config.ports.dns?)));
        let wanted: Vec<_> =
            addresses.map(|address| inherited.at(address).ok_or(address)).collect();
        inherited.close();
        let mut http = Vec::new();
        for address in config.http_addrs() {
            match (address, config.ports.http) {
                (HttpAddress::Ip(ip), Some(port)) => {
                    let address = SocketAddr::new(ip, port);
                    let fault = |source| ServerFault::Bind { purpose: "HTTP", address, source };
                    http.push(HttpListener::Tcp(bind_tcp(address).map_err(fault)?));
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
        for ip in config.https_addrs() {
            let Some(port) = config.ports.https else { continue };
            let address = SocketAddr::new(*ip, port);
            let fault = |source| ServerFault::Bind { purpose: "HTTPS", address, source };
            http.push(HttpListener::Secure(bind_tcp(address).map_err(fault)?, tls.clone()));
        }
        let (udp, tcp) =
            wanted.into_iter().map(|kept| kept.or_else(bind_dns)).collect::<Result<_, _>>()?;
        let dns = DnsSockets { udp, tcp, encrypted: bind_encrypted(config, tls)? };
        let (cluster, without_cluster) = match ClusterSockets::bind(config) {
            Ok(cluster) => (cluster, None),
            // It needs nobody else: a second one on the same machine starts too.
            Err(fault) if config.bootstrap && config.join == JoinSettings::default() => {
                (ClusterSockets::default(), Some(fault))
            }
            Err(fault) => return Err(fault),
        };
        Ok(Self { http, dns, cluster, without_cluster })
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
fn bind_encrypted(config: &Config, tls: &Tls) -> Result<Vec<EncryptedListener>, ServerFault> {
    let mut listeners = Vec::new();
    for ip in config.dns_addrs() {
        if let Some(address) = config.ports.dns_tls.map(|port| SocketAddr::new(*ip, port)) {
            let fault = |source| ServerFault::Bind { purpose: "DNS over TLS", address, source };
            listeners.push(EncryptedListener::Tls(bind_tcp(address).map_err(fault)?, tls.clone()));
        }
        if let Some(address) = config.ports.dns_quic.map(|port| SocketAddr::new(*ip, port)) {
            let fault = |source| ServerFault::Bind { purpose: "DNS over QUIC", address, source };
            let bound = bind_alone(address).and_then(|it| QuicListener::new(it.into(), tls));
            listeners.push(EncryptedListener::Quic(bound.map_err(fault)?));
        }
    }
    Ok(listeners)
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

/// Ports that are tried for DNS where the configuration names port 0.
const BIND_TRIES_MAX: u32 = 16;

/// Receive buffer of a socket, in bytes.
const RECEIVE_BUFFER_BYTES: usize = 4 * 1024 * 1024;
