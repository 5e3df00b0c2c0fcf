//! HTTP connections: accepted, bounded per client and in all, given to the API, and ended in order.
//!
//! Every wait of a connection is bounded: for a request, for the rest of its head and for the client to take its answer
//! ([`mod@timeouts`]), for its body (the API), for a blocking query (the API).
//!
//! Suggested reading: [`mod@connection`] (requests and answers), then [`mod@timeouts`].

mod timeouts;

mod request_line;

mod blocking;

mod connection;

mod https;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lictor_api::router::HttpService;
use lictor_base::accept::{
    Accept, ConnectionLimiter, ConnectionMetrics, PeerAddress, accept_until_stopped,
    drain_connections, lingering_close,
};
use lictor_base::tls::AgentTls;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::server::dns::DnsStreamService;
pub(in crate::server) use crate::server::http::blocking::strip_blocking_params;
use crate::server::http::connection::serve_connection;
use crate::server::sockets::UnixSocketListener;

/// What all listeners serve.
#[derive(Clone)]
pub(in crate::server) struct HttpServerContext {
    api: Arc<dyn HttpService>,
    limiter: Arc<ConnectionLimiter>,
    /// Largest head of a request, in bytes.
    head_bytes_max: usize,
    stop: CancellationToken,
}

impl HttpServerContext {
    /// A hall in which the API answers, with heads of up to so many bytes, until the stop.
    pub(in crate::server) fn new(
        api: Arc<dyn HttpService>,
        limiter: &Arc<ConnectionLimiter>,
        head_bytes_max: usize,
        stop: &CancellationToken,
    ) -> Self {
        let (limiter, stop) = (Arc::clone(limiter), stop.clone());
        Self { api, limiter, head_bytes_max, stop }
    }

    /// Serves HTTP in clear text.
    pub(in crate::server) async fn serve_tcp(self, listener: TcpListener) {
        serve(listener, self).await;
    }
}

pub(in crate::server) enum HttpListener {
    Tcp(TcpListener),
    /// At an address, for HTTPS.
    Https(TcpListener, AgentTls),
    /// In the file system.
    Unix(UnixSocketListener),
}

impl HttpListener {
    /// Where it is: `127.0.0.1:8500` or `unix:///path`.
    pub(in crate::server) fn display_address(&self) -> String {
        let address = |listener: &TcpListener| {
            listener.local_addr().map(|address| address.to_string()).unwrap_or_default()
        };
        match self {
            Self::Tcp(listener) => address(listener),
            Self::Https(listener, _) => format!("https://{}", address(listener)),
            Self::Unix(listener) => format!("unix://{}", listener.path().display()),
        }
    }

    /// Serves until the stop, then waits for the open requests.
    pub(in crate::server) async fn serve(
        self,
        server: HttpServerContext,
        dns: Arc<DnsStreamService>,
    ) {
        match self {
            Self::Tcp(listener) => server.serve_tcp(listener).await,
            Self::Https(listener, tls) => https::serve(listener, tls, dns, server).await,
            Self::Unix(listener) => serve(listener, server).await,
        }
    }
}

/// A connection of HTTP.
trait HttpStream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> HttpStream for S {}

/// A connection that came in, and of which nothing was read.
trait IncomingConnection: Sized + Send + 'static {
    /// What requests travel on.
    type Stream: HttpStream;

    /// Prepares it, and decrypts it where it has to be.
    fn handshake(self) -> impl Future<Output = io::Result<Self::Stream>> + Send;

    /// The same for a connection that is admitted; nothing where it is none for the API, and was served to its end.
    fn handshake_for_api(self) -> impl Future<Output = io::Result<Option<Self::Stream>>> + Send {
        async { self.handshake().await.map(Some) }
    }
}

impl IncomingConnection for TcpStream {
    type Stream = Self;

    async fn handshake(self) -> io::Result<Self> {
        // Has what is written leave at once.
        self.set_nodelay(true)?;
        Ok(self)
    }
}

#[cfg(test)]
impl IncomingConnection for tokio::io::DuplexStream {
    type Stream = Self;

    async fn handshake(self) -> io::Result<Self> {
        Ok(self)
    }
}

impl IncomingConnection for UnixStream {
    type Stream = Self;

    async fn handshake(self) -> io::Result<Self> {
        Ok(self)
    }
}

/// Who is at the other end.
trait HttpPeer {
    /// Whose connection it is.
    fn peer_address(&self) -> PeerAddress;
}

impl HttpPeer for SocketAddr {
    fn peer_address(&self) -> PeerAddress {
        PeerAddress::Ip(self.ip())
    }
}

impl HttpPeer for () {
    fn peer_address(&self) -> PeerAddress {
        PeerAddress::UnixSocket
    }
}

async fn serve<L>(listener: L, server: HttpServerContext)
where
    L: Accept<Stream: IncomingConnection, Peer: HttpPeer>,
{
    // Dropped at the end, and with it whatever outlasts the drain.
    let mut connections = JoinSet::new();
    accept_until_stopped(
        &listener,
        "HTTP",
        &mut connections,
        &server.stop,
        |connections, stream, peer| {
            let peer_address = peer.peer_address();
            let Some(permit) = server.limiter.try_acquire(peer_address) else {
                if let Some(reject_permit) = server.limiter.try_acquire_refusal() {
                    connections.spawn(reject_connection(
                        stream,
                        reject_permit,
                        server.stop.clone(),
                    ));
                }
                return;
            };
            connections.spawn(serve_connection(stream, peer_address, permit, server.clone()));
        },
    )
    .await;
    drop(listener);
    if !drain_connections(&mut connections).await {
        tracing::info!("open HTTP requests were cut off");
    }
}

/// Tells a client that has too many connections so, and hangs up.
async fn reject_connection(
    incoming: impl IncomingConnection,
    _permit: OwnedSemaphorePermit,
    stop: CancellationToken,
) {
    let write = async {
        let mut stream = incoming.handshake().await?;
        stream.write_all(TOO_MANY_CONNECTIONS.as_bytes()).await?;
        stream.flush().await?;
        Ok::<_, io::Error>(stream)
    };
    let written = stop.run_until_cancelled(timeout(REJECT_TIMEOUT, write)).await;
    if let Some(Ok(Ok(stream))) = written {
        lingering_close(stream, REJECT_LINGER_TIMEOUT, &stop).await;
    }
}

/// What metrics call the connections.
pub(in crate::server) const CONNECTION_METRICS: ConnectionMetrics =
    ConnectionMetrics { connections: "lictor.http.connections", refused: "lictor.http.refused" };

/// How long a client that is turned away may take to be told so.
const REJECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long it may take to hang up then.
const REJECT_LINGER_TIMEOUT: Duration = Duration::from_millis(500);

/// The answer to one connection too many.
const TOO_MANY_CONNECTIONS: &str = "HTTP/1.1 429 Too Many Requests\r\n\
    Content-Type: text/plain\r\nConnection: close\r\n\r\n\
    this address has too many open connections (limits.http_max_conns_per_client)\n";

#[cfg(test)]
mod tests;
