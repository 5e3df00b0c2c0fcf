//! What the messages of a pool travel on: the sockets of the system, or those of a simulated network.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use lictor_base::accept::{Accept, ByteStream, TcpListeners};
use lictor_base::model::address::wildcard_bind_address;
use tokio::net::{TcpListener, UdpSocket, lookup_host};
use tokio::time::timeout;

use crate::outbound;

/// Sockets on one port, bound and silent.
pub struct PoolSockets {
    /// For probes and news.
    pub(in crate::gossip) datagrams: Box<dyn DatagramSocket>,
    /// For states that others send.
    pub(in crate::gossip) incoming: IncomingStreams,
    /// For states that are sent to others.
    pub(in crate::gossip) dialer: Arc<dyn StreamDialer>,
    port: Option<u16>,
}

/// Sends and takes datagrams.
pub trait DatagramSocket: Send + Sync {
    /// Waits until a datagram has arrived. Only the last task that asked is woken.
    fn poll_readable(&self, context: &mut Context<'_>) -> Poll<()>;

    /// Takes a datagram that has arrived.
    ///
    /// # Errors
    /// Where none has; also what befell one that was sent.
    fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)>;

    /// Sends one, or loses it.
    fn send(&self, datagram: &[u8], to: SocketAddr);
}

/// A connection on which two agents exchange states.
pub type GossipStream = Box<dyn ByteStream>;

/// What other machines are asked for: a stream that is about to open, or why it does not.
pub type IoFuture<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// Where other agents open streams to this one.
pub trait StreamListener: Send + Sync {
    /// Waits for the next one, and says who opened it.
    fn accept(&self) -> IoFuture<'_, (GossipStream, SocketAddr)>;
}

pub trait StreamDialer: Send + Sync {
    /// Where a machine of this name is now, or of this address.
    fn resolve_host<'a>(&'a self, host: &'a str, port: u16) -> IoFuture<'a, Vec<SocketAddr>>;

    /// Opens a stream, and waits for as long as the system does.
    fn dial(&self, to: SocketAddr) -> IoFuture<'_, GossipStream>;

    /// Whether a machine says that nothing takes datagrams on a port of it.
    fn is_udp_port_closed(&self, to: SocketAddr)
    -> Pin<Box<dyn Future<Output = bool> + Send + '_>>;
}

impl PoolSockets {
    /// Those of the system, bound to one port.
    #[must_use]
    pub fn new(udp: UdpSocket, tcp: TcpListener) -> Self {
        Self::per_family(vec![udp], TcpListeners::new(vec![tcp]))
    }

    /// Sockets of the system on one port, at most one of each kind per address family.
    #[must_use]
    pub fn per_family(udp: Vec<UdpSocket>, tcp: TcpListeners) -> Self {
        let is_ipv4 = |socket: &UdpSocket| socket.local_addr().is_ok_and(|it| it.is_ipv4());
        let sockets = udp.into_iter().map(|socket| (is_ipv4(&socket), socket)).collect();
        let (udp, port) =
            (DualStackSocket { sockets, next_index: AtomicUsize::new(0) }, tcp.port());
        let dialer = SystemDialer { bound: tcp.addresses().next().map(|address| address.ip()) };
        Self::from_parts(Box::new(udp), Box::new(tcp), Arc::new(dialer), port)
    }

    /// Any that do the same.
    #[must_use]
    pub fn from_parts(
        datagrams: Box<dyn DatagramSocket>,
        listener: Box<dyn StreamListener>,
        dialer: Arc<dyn StreamDialer>,
        port: Option<u16>,
    ) -> Self {
        Self { datagrams, incoming: IncomingStreams(listener), dialer, port }
    }

    /// The port that others reach.
    #[must_use]
    pub fn port(&self) -> Option<u16> {
        self.port
    }
}

impl DatagramSocket for UdpSocket {
    fn poll_readable(&self, context: &mut Context<'_>) -> Poll<()> {
        self.poll_recv_ready(context).map(drop)
    }

    fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.try_recv_from(buffer)
    }

    fn send(&self, datagram: &[u8], to: SocketAddr) {
        // One that cannot be sent is lost, as others are.
        let _ = self.try_send_to(datagram, to);
    }
}

/// One UDP socket per address family.
struct DualStackSocket {
    /// Each socket with a flag that is set for IPv4.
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
            let (stream, source) = Accept::accept(self).await?;
            Ok((Box::new(stream) as GossipStream, source))
        })
    }
}

/// Streams that others open, as all servers of streams take them.
pub(in crate::gossip) struct IncomingStreams(Box<dyn StreamListener>);

impl Accept for IncomingStreams {
    type Stream = GossipStream;
    type Peer = SocketAddr;

    fn accept(&self) -> impl Future<Output = io::Result<(GossipStream, SocketAddr)>> + Send {
        self.0.accept()
    }
}

/// The sockets of the system.
struct SystemDialer {
    /// The address that the pool listens on. It has several only if they are wildcards.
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

/// Asks for the message "port unreachable" of ICMP.
async fn is_udp_closed(to: SocketAddr) -> io::Result<bool> {
    let socket = UdpSocket::bind(wildcard_bind_address(to)).await?;
    socket.connect(to).await?;
    // Agents ignore an empty datagram.
    socket.send(&[]).await?;
    let received = timeout(UNREACHABLE_WAIT, socket.recv(&mut [0])).await;
    let is_refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    Ok(received.is_ok_and(|result| result.is_err_and(is_refused)))
}

/// How long a machine may take to say that a port is closed.
const UNREACHABLE_WAIT: Duration = Duration::from_millis(200);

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
