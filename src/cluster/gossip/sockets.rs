//! Abstracts the pool's transport, so that it can run on system sockets or on a simulated network.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use lictor_base::accept::{Accept, ByteStream, TcpListeners};
use lictor_base::model::address::wildcard_bind_address;
use socket2::SockRef;
use tokio::net::{TcpListener, UdpSocket, lookup_host};
use tokio::time::timeout;

use crate::outbound;

/// The bound UDP and TCP sockets of a pool, which share one port.
pub struct PoolSockets {
    /// Carries probes and broadcasts.
    pub(in crate::gossip) datagrams: Box<dyn DatagramSocket>,
    /// Accepts streams from other agents.
    pub(in crate::gossip) incoming: IncomingStreams,
    /// Opens streams to other agents.
    pub(in crate::gossip) dialer: Arc<dyn StreamDialer>,
    port: Option<u16>,
}

pub trait DatagramSocket: Send + Sync {
    /// Polls for a received datagram. Only the waker from the most recent call is woken.
    fn poll_readable(&self, context: &mut Context<'_>) -> Poll<()>;

    /// Receives a datagram without blocking.
    ///
    /// # Errors
    /// Returns an error if no datagram is pending, or if an earlier send failed.
    fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)>;

    /// Sends a datagram on a best-effort basis.
    fn send(&self, datagram: &[u8], to: SocketAddr);
}

/// A connection on which two agents exchange state.
pub type GossipStream = Box<dyn ByteStream>;

/// A boxed future for a network operation, such as opening a stream.
pub type IoFuture<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// Accepts streams from other agents.
pub trait StreamListener: Send + Sync {
    /// Waits for the next stream, and returns it with the peer's address.
    fn accept(&self) -> IoFuture<'_, (GossipStream, SocketAddr)>;
}

pub trait StreamDialer: Send + Sync {
    /// Resolves a host name or IP address to socket addresses.
    fn resolve_host<'a>(&'a self, host: &'a str, port: u16) -> IoFuture<'a, Vec<SocketAddr>>;

    /// Opens a stream. Only the operating system's connect timeout applies.
    fn dial(&self, to: SocketAddr) -> IoFuture<'_, GossipStream>;

    /// Returns whether the remote host reports the UDP port as closed.
    fn is_udp_port_closed(&self, to: SocketAddr)
    -> Pin<Box<dyn Future<Output = bool> + Send + '_>>;
}

impl PoolSockets {
    /// Wraps a UDP socket and a TCP listener that are bound to the same port.
    #[must_use]
    pub fn new(udp: UdpSocket, tcp: TcpListener) -> Self {
        Self::from_dual_stack_sockets(vec![udp], TcpListeners::new(vec![tcp]))
    }

    /// Wraps system sockets bound to the same port, at most one UDP socket and one TCP listener per
    /// address family.
    #[must_use]
    pub fn from_dual_stack_sockets(udp: Vec<UdpSocket>, tcp: TcpListeners) -> Self {
        udp.iter().for_each(enlarge_receive_buffer);
        let is_ipv4 = |socket: &UdpSocket| socket.local_addr().is_ok_and(|it| it.is_ipv4());
        let sockets = udp.into_iter().map(|socket| (is_ipv4(&socket), socket)).collect();
        let udp = DualStackSocket { sockets, next_index: AtomicUsize::new(0) };
        let port = tcp.port();
        let dialer = SystemDialer { bound: tcp.addresses().next().map(|address| address.ip()) };
        Self::from_parts(Box::new(udp), Box::new(tcp), Arc::new(dialer), port)
    }

    /// Builds the transport from custom implementations, such as a simulated network.
    #[must_use]
    pub fn from_parts(
        datagrams: Box<dyn DatagramSocket>,
        listener: Box<dyn StreamListener>,
        dialer: Arc<dyn StreamDialer>,
        port: Option<u16>,
    ) -> Self {
        Self { datagrams, incoming: IncomingStreams(listener), dialer, port }
    }

    /// Returns the port on which the pool listens.
    #[must_use]
    pub fn port(&self) -> Option<u16> {
        self.port
    }
}

pub(in crate::gossip) fn enlarge_receive_buffer(socket: &UdpSocket) {
    // The default size still works, but loses more datagrams in a burst.
    let _ = SockRef::from(socket).set_recv_buffer_size(RECEIVE_BUFFER_BYTES);
}

impl DatagramSocket for UdpSocket {
    fn poll_readable(&self, context: &mut Context<'_>) -> Poll<()> {
        self.poll_recv_ready(context).map(drop)
    }

    fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.try_recv_from(buffer)
    }

    fn send(&self, datagram: &[u8], to: SocketAddr) {
        // Treat a send error as packet loss.
        let _ = self.try_send_to(datagram, to);
    }
}

/// One UDP socket per address family.
struct DualStackSocket {
    /// The UDP sockets, each paired with `true` if it is IPv4 and `false` if it is IPv6.
    sockets: Vec<(bool, UdpSocket)>,
    /// Rotates the socket that is read first, so that a flood on one cannot starve the other.
    next_index: AtomicUsize,
}

impl DatagramSocket for DualStackSocket {
    fn poll_readable(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut polls = self.sockets.iter().map(|(_, socket)| socket.poll_readable(context));
        polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
    }

    fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let count = self.sockets.len();
        let first = self.next_index.fetch_add(1, Ordering::Relaxed) % count.max(1);
        let mut sockets = self.sockets.iter().cycle().skip(first).take(count);
        let received = sockets.find_map(|(_, socket)| socket.try_receive(buffer).ok());
        received.ok_or_else(|| io::ErrorKind::WouldBlock.into())
    }

    fn send(&self, datagram: &[u8], to: SocketAddr) {
        if let Some((_, socket)) = self.sockets.iter().find(|(is_ipv4, _)| *is_ipv4 == to.is_ipv4())
        {
            DatagramSocket::send(socket, datagram, to);
        }
    }
}

impl StreamListener for TcpListeners {
    fn accept(&self) -> IoFuture<'_, (GossipStream, SocketAddr)> {
        Box::pin(async {
            let (stream, source) = Accept::accept_connection(self).await?;
            Ok((Box::new(stream) as GossipStream, source))
        })
    }
}

/// Adapts a `StreamListener` to the `Accept` trait of the shared accept loop.
pub(in crate::gossip) struct IncomingStreams(Box<dyn StreamListener>);

impl Accept for IncomingStreams {
    type Stream = GossipStream;
    type Peer = SocketAddr;

    fn accept_connection(
        &self,
    ) -> impl Future<Output = io::Result<(GossipStream, SocketAddr)>> + Send {
        self.0.accept()
    }
}

/// Opens streams using the operating system's sockets.
struct SystemDialer {
    /// The IP address to which the gossip sockets are bound, preferred as the source address of
    /// outgoing TCP connections. One is enough: several are bound only if all are wildcards
    /// (`0.0.0.0` and `::`).
    bound: Option<IpAddr>,
}

impl StreamDialer for SystemDialer {
    fn resolve_host<'a>(&'a self, host: &'a str, port: u16) -> IoFuture<'a, Vec<SocketAddr>> {
        Box::pin(async move { Ok(lookup_host((host, port)).await?.collect()) })
    }

    fn dial(&self, to: SocketAddr) -> IoFuture<'_, GossipStream> {
        Box::pin(
            async move { Ok(Box::new(outbound::connect(self.bound, to).await?) as GossipStream) },
        )
    }

    fn is_udp_port_closed(
        &self,
        to: SocketAddr,
    ) -> Pin<Box<dyn Future<Output = bool> + Send + '_>> {
        Box::pin(async move { is_udp_closed(to).await.unwrap_or(false) })
    }
}

/// Tests whether a UDP port is closed by provoking an ICMP "port unreachable" error.
async fn is_udp_closed(to: SocketAddr) -> io::Result<bool> {
    let socket = UdpSocket::bind(wildcard_bind_address(to)).await?;
    socket.connect(to).await?;
    // Send an empty datagram, which a running agent ignores.
    socket.send(&[]).await?;
    let received = timeout(UNREACHABLE_WAIT, socket.recv(&mut [0])).await;
    let is_refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    Ok(received.is_ok_and(|result| result.is_err_and(is_refused)))
}

/// Time to wait for an ICMP "port unreachable" error.
const UNREACHABLE_WAIT: Duration = Duration::from_millis(200);

/// After a mass join or failure, thousands of agents report to a server within seconds.
const RECEIVE_BUFFER_BYTES: usize = 1024 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn outgoing_streams_use_bind_address() {
        let udp = UdpSocket::bind("127.0.0.7:0").await.unwrap();
        let sockets = PoolSockets::new(udp, TcpListener::bind("127.0.0.7:0").await.unwrap());
        let peer = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _stream = sockets.dialer.dial(peer.local_addr().unwrap()).await.unwrap();
        assert_eq!(peer.accept().await.unwrap().1.ip().to_string(), "127.0.0.7");
    }
}
