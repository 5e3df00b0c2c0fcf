//! Accepts HTTP connections, limits them per client and in total, passes them to the API, and
//! drains them on shutdown.
//!
//! Every wait has a timeout. [`mod@timeouts`] covers waiting for a request, for the rest of its
//! head, and for the client to read the response. The API covers request bodies and blocking
//! queries.
//!
//! Start reading at [`mod@connection`] (requests and responses), then [`mod@timeouts`] and
//! [`mod@http2`].

pub(crate) mod host_names;

mod timeouts;

mod request_line;

mod blocking;

mod connection;

mod https;

pub(crate) mod http2;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lictor_api::router::HttpService;
use lictor_base::accept::{
    Accept, ConnectionLimiter, ConnectionMetrics, PeerAddress, accept_until_stopped,
    shutdown_and_discard_input, wait_for_connections_to_close,
};
use lictor_base::supervise::in_current_sim_process;
use lictor_base::tls::{AgentTls, HttpProtocol};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::dns::DnsStreamService;
pub(crate) use crate::http::blocking::strip_blocking_params;
use crate::http::connection::serve_connection;
use crate::sockets::UnixSocketListener;

/// The state shared by all HTTP listeners.
#[derive(Clone)]
pub(crate) struct HttpServerContext {
    api: Arc<dyn HttpService>,
    limiter: Arc<ConnectionLimiter>,
    /// Counts the requests in progress on all HTTP/2 connections.
    streams: Arc<ConnectionLimiter>,
    /// Maximum size of a request head.
    head_bytes_max: usize,
    stop: CancellationToken,
}

impl HttpServerContext {
    /// Creates a context that serves `api` until `stop` is cancelled.
    pub(crate) fn new(
        api: Arc<dyn HttpService>,
        limiter: &Arc<ConnectionLimiter>,
        head_bytes_max: usize,
        stop: &CancellationToken,
    ) -> Self {
        let limiter = Arc::clone(limiter);
        let stop = stop.clone();
        let streams = http2::new_stream_limiter(&limiter);
        Self { api, limiter, streams, head_bytes_max, stop }
    }

    /// Serves plaintext HTTP.
    pub(crate) async fn serve_tcp(self, listener: TcpListener) {
        serve(listener, self).await;
    }
}

pub(crate) enum HttpListener {
    Tcp(TcpListener),
    /// An HTTPS listener with its handshake timeout.
    Https(TcpListener, AgentTls, Duration),
    Unix(UnixSocketListener),
    #[cfg(test)]
    Simulated(crate::fixture::LoopbackListener),
}

impl HttpListener {
    /// Returns the address for display, such as `127.0.0.1:8500` or `unix:///path`.
    pub(crate) fn display_address(&self) -> String {
        let address = |listener: &TcpListener| {
            listener.local_addr().map_or_default(|address| address.to_string())
        };
        match self {
            Self::Tcp(listener) => address(listener),
            Self::Https(listener, ..) => format!("https://{}", address(listener)),
            Self::Unix(listener) => format!("unix://{}", listener.path().display()),
            #[cfg(test)]
            Self::Simulated(_) => "simulated".to_owned(),
        }
    }

    /// Serves until shutdown, then waits for in-flight requests.
    pub(crate) async fn serve(self, server: HttpServerContext, dns: Arc<DnsStreamService>) {
        match self {
            Self::Tcp(listener) => server.serve_tcp(listener).await,
            Self::Https(listener, tls, handshake_timeout) => {
                https::serve(listener, tls, handshake_timeout, dns, server).await;
            }
            Self::Unix(listener) => serve(listener, server).await,
            #[cfg(test)]
            Self::Simulated(listener) => serve(listener, server).await,
        }
    }
}

/// A byte stream that HTTP can be served on.
trait HttpStream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> HttpStream for S {}

/// An accepted connection from which nothing has been read yet.
trait IncomingConnection: Sized + Send + 'static {
    /// The stream that carries requests after the handshake.
    type Stream: HttpStream;

    /// Returns the local port of a plain HTTP connection to a loopback address.
    fn loopback_port(&self) -> Option<u16> {
        None
    }

    /// Sets socket options and performs the TLS handshake, if there is one.
    fn handshake(self) -> impl Future<Output = io::Result<(Self::Stream, HttpProtocol)>> + Send;

    /// Performs the handshake for a connection that is within the connection limits, and returns
    /// the stream for API requests. Serves a DNS client's connection until it closes, and returns
    /// `None`.
    fn handshake_for_api(
        self,
    ) -> impl Future<Output = io::Result<Option<(Self::Stream, HttpProtocol)>>> + Send {
        async { self.handshake().await.map(Some) }
    }
}

impl IncomingConnection for TcpStream {
    type Stream = Self;

    fn loopback_port(&self) -> Option<u16> {
        let local = self.local_addr().ok()?;
        local.ip().to_canonical().is_loopback().then_some(local.port())
    }

    async fn handshake(self) -> io::Result<(Self, HttpProtocol)> {
        // Disable Nagle's algorithm, so that responses are sent immediately.
        self.set_nodelay(true)?;
        Ok((self, HttpProtocol::Http1))
    }
}

#[cfg(test)]
impl IncomingConnection for tokio::io::DuplexStream {
    type Stream = Self;

    async fn handshake(self) -> io::Result<(Self, HttpProtocol)> {
        Ok((self, HttpProtocol::Http1))
    }
}

impl IncomingConnection for UnixStream {
    type Stream = Self;

    async fn handshake(self) -> io::Result<(Self, HttpProtocol)> {
        Ok((self, HttpProtocol::Http1))
    }
}

/// The remote end of an HTTP connection.
trait HttpPeer {
    /// Returns the address that the per-client connection limit applies to.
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
    // Connections get a limited time to finish on shutdown. Dropping this set on return aborts
    // those that are still open.
    let mut connections = JoinSet::new();
    accept_until_stopped(
        &listener,
        "HTTP",
        &mut connections,
        &server.stop,
        |connections, stream, peer| {
            let peer_address = peer.peer_address();
            let Some(permit) = server.limiter.try_acquire(peer_address) else {
                if let Some(reject_permit) = server.limiter.try_acquire_error_response_permit() {
                    connections.spawn(in_current_sim_process(reject_connection_with_429(
                        stream,
                        reject_permit,
                        server.stop.clone(),
                    )));
                }
                return;
            };
            connections.spawn(in_current_sim_process(serve_connection(
                stream,
                peer_address,
                permit,
                server.clone(),
            )));
        },
    )
    .await;
    drop(listener);
    if !wait_for_connections_to_close(&mut connections).await {
        tracing::info!("open HTTP requests were cut off");
    }
}

/// Responds with 429 to a client that has too many connections, then closes the connection.
async fn reject_connection_with_429(
    incoming: impl IncomingConnection,
    _permit: OwnedSemaphorePermit,
    stop: CancellationToken,
) {
    let write = async {
        let (mut stream, protocol) = incoming.handshake().await?;
        if protocol == HttpProtocol::Http1 {
            stream.write_all([REJECTION_HEAD, TOO_MANY_CONNECTIONS].concat().as_bytes()).await?;
            stream.flush().await?;
        } else {
            Box::pin(http2::reject(&mut stream, TOO_MANY_CONNECTIONS))
                .await
                .map_err(io::Error::other)?;
        }
        Ok::<_, io::Error>(stream)
    };
    let written = stop.run_until_cancelled(timeout(REJECT_TIMEOUT, write)).await;
    if let Some(Ok(Ok(stream))) = written {
        shutdown_and_discard_input(stream, REJECT_LINGER_TIMEOUT, &stop).await;
    }
}

/// The metric names for HTTP connections.
pub(crate) const CONNECTION_METRICS: ConnectionMetrics = ConnectionMetrics {
    connections: "lictor.http.connections",
    refused: "lictor.http.refused",
    subject: "HTTP connections",
    total_hint: "raise the open-file limit",
    per_client_hint: "raise `limits.http_max_conns_per_client`",
};

/// Timeout for the handshake and the 429 response of a rejected connection.
const REJECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for a rejected client to close its connection.
const REJECT_LINGER_TIMEOUT: Duration = Duration::from_millis(500);

/// The response to a client that exceeds the per-client connection limit.
const REJECTION_HEAD: &str = "HTTP/1.1 429 Too Many Requests\r\n\
    Content-Type: text/plain\r\nConnection: close\r\n\r\n";

const TOO_MANY_CONNECTIONS: &str =
    "this address has too many open connections (limits.http_max_conns_per_client)\n";

#[cfg(test)]
mod tests;
