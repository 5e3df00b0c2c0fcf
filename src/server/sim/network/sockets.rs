//! Implements the socket traits of gossip and of TCP connections on top of the simulated network.

use std::collections::VecDeque;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use lictor_base::network::{SimulatedNetwork, SimulatedStream, TcpConnection};
use lictor_cluster::gossip::{
    DatagramSocket, GossipStream, IoFuture, PoolSockets, StreamDialer, StreamListener,
};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep, sleep_until};

use crate::sim::network::stream::SimStream;
use crate::sim::network::{DatagramInbox, SimHost};

impl SimHost {
    /// Binds the gossip pool's UDP socket and TCP listener to `port`.
    pub(crate) fn bind_gossip_sockets(&self, port: u16) -> PoolSockets {
        let address = SocketAddr::new(self.ip(), port);
        let inbox =
            DatagramInbox { process: self.process, datagrams: VecDeque::new(), waker: None };
        self.shared.lock().inboxes.insert(address, inbox);
        let datagrams = SimSocket { host: self.clone(), port };
        let listener = Box::new(self.listen(port));
        let dialer = Arc::new(self.clone());
        PoolSockets::from_parts(Box::new(datagrams), listener, dialer, Some(port))
    }

    pub(crate) fn listen(&self, port: u16) -> SimListener {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.shared.lock().listeners.insert(SocketAddr::new(self.ip(), port), sender);
        SimListener(Mutex::new(receiver))
    }

    /// Opens a connection, retrying with exponential backoff while the host is unreachable.
    async fn open_stream(&self, to: SocketAddr) -> io::Result<SimStream> {
        let mut backoff = SYN_RETRY_TIMEOUT;
        while !self.ping(to).await {
            sleep(backoff).await;
            backoff *= 2;
        }
        let refused = || io::Error::new(io::ErrorKind::ConnectionRefused, "connection refused");
        let (streams, from, listener) = {
            let mut state = self.shared.lock();
            if state.is_rejected(self.ip(), to.ip()) {
                return Err(refused());
            }
            let process = state.hosts.get(&to.ip()).copied().flatten().ok_or_else(refused)?;
            let listener = state.listeners.get(&to).cloned().ok_or_else(refused)?;
            let port = u16::try_from(state.next_id() % 20_000).unwrap_or_default() + 40_000;
            let from = SocketAddr::new(self.ip(), port);
            let ends = [(self.process, from), (process, to)];
            (state.open_connection(&self.shared, ends), from, listener)
        };
        let [local, remote] = streams;
        listener.send((remote, from)).map_err(|_| refused())?;
        Ok(local)
    }
}

pub(crate) struct SimListener(Mutex<mpsc::UnboundedReceiver<(SimStream, SocketAddr)>>);

impl SimListener {
    pub(crate) async fn accept_tcp(&self) -> (TcpConnection, SocketAddr) {
        match self.0.lock().await.recv().await {
            Some((stream, from)) => (TcpConnection::Simulated(Box::new(stream)), from),
            // The listener is removed from the network only when its process is killed, so wait for
            // this task to be dropped.
            None => std::future::pending().await,
        }
    }
}

impl StreamListener for SimListener {
    fn accept(&self) -> IoFuture<'_, (GossipStream, SocketAddr)> {
        Box::pin(async {
            let (stream, from) = self.accept_tcp().await;
            Ok((Box::new(stream) as GossipStream, from))
        })
    }
}

impl SimulatedNetwork for SimHost {
    fn fetch(&self, url: reqwest::Url) -> IoFuture<'_, reqwest::Response> {
        Box::pin(async move {
            // The request is the URL on one line, and the response is only a body.
            let mut stream = self.open_stream(url.authority().parse().unwrap()).await?;
            tokio::io::AsyncWriteExt::write_all(&mut stream, format!("{url}\n").as_bytes()).await?;
            let body = reqwest::Body::wrap_stream(tokio_util::io::ReaderStream::new(stream));
            Ok(hyper::Response::new(body).into())
        })
    }

    fn connect(&self, to: SocketAddr) -> IoFuture<'_, Box<dyn SimulatedStream>> {
        Box::pin(async move { Ok(Box::new(self.open_stream(to).await?.discard_on_close()) as _) })
    }

    fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let ip = host.parse().ok().or_else(|| self.shared.lock().hostnames.get(host).copied());
        let unknown = || io::Error::new(io::ErrorKind::NotFound, "unknown host name");
        Ok(vec![SocketAddr::new(ip.ok_or_else(unknown)?, port)])
    }
}

impl StreamDialer for SimHost {
    fn resolve_host<'a>(&'a self, host: &'a str, port: u16) -> IoFuture<'a, Vec<SocketAddr>> {
        Box::pin(ready(self.resolve(host, port)))
    }

    fn dial(&self, to: SocketAddr) -> IoFuture<'_, GossipStream> {
        Box::pin(async move { Ok(Box::new(self.open_stream(to).await?) as GossipStream) })
    }

    fn is_udp_port_closed(
        &self,
        to: SocketAddr,
    ) -> Pin<Box<dyn Future<Output = bool> + Send + '_>> {
        Box::pin(async move {
            let deadline = Instant::now() + UNREACHABLE_WAIT;
            let is_blocked = self.shared.lock().udp_blocked.contains(&to.ip());
            let is_closed = || {
                let state = self.shared.lock();
                state.is_rejected(self.ip(), to.ip()) || !state.inboxes.contains_key(&to)
            };
            if !is_blocked && self.ping(to).await && is_closed() {
                return true;
            }
            sleep_until(deadline).await;
            false
        })
    }
}

/// A simulated UDP socket.
struct SimSocket {
    host: SimHost,
    port: u16,
}

impl SimSocket {
    fn address(&self) -> SocketAddr {
        SocketAddr::new(self.host.ip(), self.port)
    }
}

impl DatagramSocket for SimSocket {
    fn poll_readable(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut state = self.host.shared.lock();
        match state.inboxes.get_mut(&self.address()) {
            Some(inbox) if !inbox.datagrams.is_empty() => return Poll::Ready(()),
            Some(inbox) => inbox.waker = Some(context.waker().clone()),
            None => {}
        }
        Poll::Pending
    }

    fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let mut state = self.host.shared.lock();
        let inbox = state.inboxes.get_mut(&self.address());
        let next = inbox.and_then(|inbox| inbox.datagrams.pop_front());
        let (bytes, from) = next.ok_or(io::ErrorKind::WouldBlock)?;
        let length = bytes.len().min(buffer.len());
        buffer[..length].copy_from_slice(&bytes[..length]);
        Ok((length, from))
    }

    fn send(&self, datagram: &[u8], to: SocketAddr) {
        let shared = &self.host.shared;
        let mut state = shared.lock();
        let Some(queued) = state.link.send_packet(datagram.len()) else { return };
        let at = Instant::now() + queued + state.random_latency(self.address().ip(), to.ip());
        let from = self.address();
        let bytes = datagram.to_vec();
        state.schedule_packet_arrival(shared, at, super::Packet::Datagram { from, to, bytes });
    }
}

impl Drop for SimSocket {
    fn drop(&mut self) {
        let mut state = self.host.shared.lock();
        let is_own = |inbox: &DatagramInbox| inbox.process == self.host.process;
        if state.inboxes.get(&self.address()).is_some_and(is_own) {
            state.inboxes.remove(&self.address());
        }
    }
}

/// Initial timeout for retransmitting a SYN. It doubles on each retry.
const SYN_RETRY_TIMEOUT: Duration = Duration::from_secs(1);

/// How long to wait for an ICMP port unreachable message.
const UNREACHABLE_WAIT: Duration = Duration::from_millis(200);
