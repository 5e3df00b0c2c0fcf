//! Implements the RPC server, which accepts connections from other agents and dispatches their
//! calls.

mod calls;

mod connection;

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::accept::{
    Accept, ByteStream, ConnectionLimiter, ConnectionMetrics, PeerAddress, accept_until_stopped,
    shutdown_and_discard_input, wait_for_connections_to_close,
};
use lictor_base::model::limits::{RPC_HANDSHAKE_TIMEOUT, RPC_LANE_BYTES_MAX};
use lictor_base::supervise::in_current_sim_process;
use lictor_base::tls::{self, AgentConnection, AgentTls, PeerRestriction};
use lictor_state::cluster::{RpcHandler, RpcLane, RpcMethod};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use self::connection::RpcServerConnection;
use crate::rpc::client::configure_socket;
use crate::rpc::handshake::{self, HandshakeError, RpcHello, TOO_MANY_CONNECTIONS};
use crate::rpc::{DisconnectCallback, LogThrottle};

#[derive(Clone)]
pub struct RpcServerOptions {
    /// Limits open connections per address and in total. Create it with [`RPC_CONNECTION_METRICS`].
    pub limiter: Arc<ConnectionLimiter>,
    /// Called when a connection breaks, if the peer sent its own address in the handshake.
    pub on_disconnect: DisconnectCallback,
    /// Handles HTTP requests that client agents forward. `None` on a client agent.
    pub http: Option<Arc<dyn HttpConnectionHandler>>,
}

/// Serves HTTP/2 connections from other agents.
pub trait HttpConnectionHandler: Send + Sync {
    /// Returns whether new connections are accepted. If not, the handshake is refused, so agents
    /// try another server before sending a request.
    fn is_accepting(&self) -> bool;

    /// Serves a connection until it closes. When `stop` is cancelled, finishes the requests in
    /// flight first.
    fn serve<'a>(
        &'a self,
        stream: Box<dyn ByteStream>,
        peer: SocketAddr,
        stop: &'a CancellationToken,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>>;
}

/// State shared by all connections of a listener.
struct RpcListenerContext {
    handler: Arc<dyn RpcHandler>,
    options: RpcServerOptions,
    /// The memory budget in bytes for the calls of each RPC traffic class, except HTTP.
    lane_budgets: [Arc<Semaphore>; 4],
    refusal_warning: LogThrottle,
    stop: CancellationToken,
}

/// An accepted connection from which nothing has been read yet.
pub trait IncomingStream: Send + 'static {
    /// The stream after the optional TLS handshake.
    type Stream: ByteStream + 'static;

    /// Performs the TLS handshake if the client starts one. Returns the stream, and any restriction
    /// on the RPCs that this client may make.
    fn accept_tls(self)
    -> impl Future<Output = io::Result<(Self::Stream, PeerRestriction)>> + Send;
}

/// A TCP listener that applies [`configure_socket`] to each accepted connection.
struct RpcTcpListener<L>(L, AgentTls);

/// Serves RPC calls until `stop` is cancelled, then finishes the calls in flight.
pub async fn serve(
    listener: impl Accept<Stream = TcpStream, Peer = SocketAddr> + Sync,
    tls: AgentTls,
    handler: Arc<dyn RpcHandler>,
    options: RpcServerOptions,
    stop: CancellationToken,
) {
    serve_streams(RpcTcpListener(listener, tls), handler, options, stop).await;
}

/// Serves RPC calls like `serve`, but on any kind of stream.
pub async fn serve_streams<L>(
    listener: L,
    handler: Arc<dyn RpcHandler>,
    options: RpcServerOptions,
    stop: CancellationToken,
) where
    L: Accept<Stream: IncomingStream, Peer = SocketAddr>,
{
    let shared = Arc::new(RpcListenerContext::new(handler, options, stop.clone()));
    let (mut connections, limit_warning) = (JoinSet::new(), LogThrottle::default());
    accept_until_stopped(&listener, "RPC", &mut connections, &stop, |connections, stream, peer| {
        let shared = Arc::clone(&shared);
        let limiter = &shared.options.limiter;
        if let Some(connection_permit) = limiter.try_acquire(PeerAddress::Ip(peer.ip())) {
            connections.spawn(in_current_sim_process(async move {
                shared.handle_connection(stream, peer).await;
                drop(connection_permit);
            }));
            return;
        }
        if limit_warning.should_log() {
            tracing::warn!(
                %peer,
                "refused an RPC connection: too many are open from this address (limits.rpc_max_conns_per_client), or in total (the limit of open files)"
            );
        }
        if let Some(permit) = limiter.try_acquire_error_response_permit() {
            connections.spawn(in_current_sim_process(refuse_excess_connection(stream, permit, stop.clone())));
        }
    })
    .await;
    drop(listener);
    if !wait_for_connections_to_close(&mut connections).await {
        tracing::info!("aborted RPC calls that were still in flight at shutdown");
    }
}

/// Refuses a client that has too many connections. Completes the TLS handshake first, so that a TLS
/// client can read the reason.
async fn refuse_excess_connection(
    incoming: impl IncomingStream,
    _permit: OwnedSemaphorePermit,
    stop: CancellationToken,
) {
    let refuse = timeout(RPC_HANDSHAKE_TIMEOUT, async {
        let (mut stream, _) = incoming.accept_tls().await?;
        handshake::send_refusal(&mut stream, TOO_MANY_CONNECTIONS).await.map(|()| stream)
    });
    if let Some(Ok(Ok(stream))) = stop.run_until_cancelled(refuse).await {
        shutdown_and_discard_input(stream, LINGER_TIMEOUT, &stop).await;
    }
}

impl<L: Accept<Stream = TcpStream, Peer = SocketAddr> + Sync> Accept for RpcTcpListener<L> {
    type Stream = (TcpStream, AgentTls);
    type Peer = SocketAddr;

    async fn accept_connection(&self) -> io::Result<((TcpStream, AgentTls), SocketAddr)> {
        let (stream, peer) = self.0.accept_connection().await?;
        configure_socket(&stream)?;
        Ok(((stream, self.1.clone()), peer))
    }
}

impl IncomingStream for (TcpStream, AgentTls) {
    type Stream = AgentConnection;

    async fn accept_tls(self) -> io::Result<(AgentConnection, PeerRestriction)> {
        self.1.accept_rpc(self.0).await
    }
}

impl RpcListenerContext {
    fn new(
        handler: Arc<dyn RpcHandler>,
        options: RpcServerOptions,
        stop: CancellationToken,
    ) -> Self {
        let lane_budgets = [(); 4].map(|()| Arc::new(Semaphore::new(RPC_LANE_BYTES_MAX)));
        Self { handler, options, lane_budgets, refusal_warning: LogThrottle::default(), stop }
    }

    /// Performs the optional TLS handshake, then serves the connection.
    async fn handle_connection(&self, incoming: impl IncomingStream, peer: SocketAddr) {
        let opening = timeout(RPC_HANDSHAKE_TIMEOUT, incoming.accept_tls());
        match self.stop.run_until_cancelled(opening).await {
            Some(Ok(Ok((stream, restriction)))) => {
                self.serve_connection(stream, &restriction, peer).await;
            }
            Some(Ok(Err(error))) if tls::is_tls_error(&error) => {
                self.log_refusal(peer, &HandshakeError::Refused(format!("TLS: {error}")));
            }
            Some(Ok(Err(_)) | Err(_)) | None => {
                tracing::debug!(%peer, "an RPC connection was closed before the handshake");
            }
        }
    }

    /// Performs the RPC handshake, then serves calls or HTTP/2 until the connection closes.
    async fn serve_connection(
        &self,
        mut stream: impl ByteStream + 'static,
        restriction: &PeerRestriction,
        peer: SocketAddr,
    ) {
        let accepts_http = self.options.http.as_ref().is_some_and(|http| http.is_accepting());
        let accept = RpcHello::server_handshake(&mut stream, |lane| {
            let is_for_servers = matches!(lane, RpcLane::Urgent | RpcLane::Log | RpcLane::State);
            let http_refusal = (lane == RpcLane::Http && !accepts_http).then_some(NO_HTTP_MESSAGE);
            restriction.refusal_reason(is_for_servers).or(http_refusal).map(str::to_owned)
        });
        let accept = timeout(RPC_HANDSHAKE_TIMEOUT, accept);
        let hello = match self.stop.run_until_cancelled(accept).await {
            None => return,
            Some(Ok(Ok(hello))) => hello,
            Some(Ok(Err(error))) => {
                self.log_refusal(peer, &error);
                return shutdown_and_discard_input(stream, LINGER_TIMEOUT, &self.stop).await;
            }
            Some(Err(_)) => {
                tracing::debug!(%peer, "closed an RPC connection after a handshake timeout");
                return;
            }
        };
        let [urgent, log, state, requests] = &self.lane_budgets;
        let lane = match hello.lane {
            RpcLane::Urgent => urgent,
            RpcLane::Log => log,
            RpcLane::State => state,
            RpcLane::Requests => requests,
            RpcLane::Http => {
                if let Some(http) = &self.options.http {
                    http.serve(Box::new(stream), peer, &self.stop).await;
                }
                return;
            }
        };
        let is_restricted = restriction.refusal_reason(true).is_some();
        let is_allowed = |method: RpcMethod| {
            method.traffic_class() == hello.lane
                && (!is_restricted || method.is_callable_by_any_agent())
        };
        let mut connection = RpcServerConnection::new(stream, &*self.handler, is_allowed, lane);
        if let Err(cause) = connection.run(&self.stop).await {
            tracing::debug!(%peer, lane = ?hello.lane, reason = %cause, "an RPC connection ended");
            if let Some(client_addr) = hello.client_addr {
                (self.options.on_disconnect)(client_addr);
            }
        }
    }

    /// Logs a refused connection, with rate limiting.
    fn log_refusal(&self, peer: SocketAddr, error: &HandshakeError) {
        if let HandshakeError::Io(error) = error {
            tracing::debug!(%peer, error = %error, "an RPC connection broke during the handshake");
            return;
        }
        if self.refusal_warning.should_log() {
            tracing::warn!(%peer, reason = %error, "refused a connection to the RPC port");
        }
    }
}

pub const RPC_CONNECTION_METRICS: ConnectionMetrics =
    ConnectionMetrics { connections: "lictor.rpc.connections", refused: "lictor.rpc.refused" };

/// How long a refused connection stays open so that the client can read the reason.
const LINGER_TIMEOUT: Duration = Duration::from_millis(500);

/// The refusal message for an HTTP connection that this agent cannot serve.
const NO_HTTP_MESSAGE: &str =
    "this is a client agent, or a server that is starting, stopping or has a failing disk";
