//! Listener → connections of other agents, whose calls are answered until a stop.

mod calls;

mod connection;

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::accept::{
    Accept, ByteStream, ConnectionLimiter, ConnectionMetrics, PeerAddress, accept_until_stopped,
    drain_connections, lingering_close,
};
use lictor_base::model::limits::{RPC_HANDSHAKE_TIMEOUT, RPC_LANE_BYTES_MAX};
use lictor_base::supervise::in_current_process;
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

/// What a server bounds, and to whom it reports.
#[derive(Clone)]
pub struct RpcServerOptions {
    /// Open connections, bounded per address and in all. Made with [`RPC_CONNECTION_METRICS`].
    pub limiter: Arc<ConnectionLimiter>,
    /// Hears of each connection that breaks, if the agent at its other end serves an RPC too.
    pub on_disconnect: DisconnectCallback,
    /// Answers the requests that agents pass on for their clients; nothing at an agent that is no server.
    pub http: Option<Arc<dyn HttpConnectionHandler>>,
}

/// Speaks HTTP/2 with other agents.
pub trait HttpConnectionHandler: Send + Sync {
    /// Whether it answers now. Agents hear of it before they send anything, and ask another server.
    fn is_accepting(&self) -> bool;

    /// Serves the connection of an agent to its end. At the stop it finishes what is under way.
    fn serve<'a>(
        &'a self,
        stream: Box<dyn ByteStream>,
        peer: SocketAddr,
        stop: &'a CancellationToken,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>>;
}

/// What all connections of a listener share.
struct RpcListenerContext {
    handler: Arc<dyn RpcHandler>,
    options: RpcServerOptions,
    /// Bytes that calls may hold, for each lane that carries some.
    lane_budgets: [Arc<Semaphore>; 4],
    refusal_warning: LogThrottle,
    stop: CancellationToken,
}

/// A connection that came in, and of which nothing was read.
pub trait IncomingStream: Send + 'static {
    /// What calls travel on.
    type Stream: ByteStream + 'static;

    /// Encrypts it, if the client does, and finds out what the client may not do.
    fn accept_tls(self)
    -> impl Future<Output = io::Result<(Self::Stream, PeerRestriction)>> + Send;
}

/// A listener whose connections are [prepared](configure_socket).
struct RpcTcpListener<L>(L, AgentTls);

/// Answers the calls of other agents until the stop, then finishes those that are under way.
pub async fn serve(
    listener: impl Accept<Stream = TcpStream, Peer = SocketAddr> + Sync,
    tls: AgentTls,
    handler: Arc<dyn RpcHandler>,
    options: RpcServerOptions,
    stop: CancellationToken,
) {
    serve_streams(RpcTcpListener(listener, tls), handler, options, stop).await;
}

/// The same over any streams.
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
            connections.spawn(in_current_process(async move {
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
        if let Some(permit) = limiter.try_acquire_refusal() {
            connections.spawn(in_current_process(refuse_over_limit(stream, permit, stop.clone())));
        }
    })
    .await;
    drop(listener);
    if !drain_connections(&mut connections).await {
        tracing::info!("open calls of other agents were cut off");
    }
}

/// Refuses a client that has too many connections. A client that uses TLS can read the reason only after the handshake.
async fn refuse_over_limit(
    incoming: impl IncomingStream,
    _permit: OwnedSemaphorePermit,
    stop: CancellationToken,
) {
    let refuse = timeout(RPC_HANDSHAKE_TIMEOUT, async {
        let (mut stream, _) = incoming.accept_tls().await?;
        handshake::send_refusal(&mut stream, TOO_MANY_CONNECTIONS).await.map(|()| stream)
    });
    if let Some(Ok(Ok(stream))) = stop.run_until_cancelled(refuse).await {
        lingering_close(stream, LINGER_TIMEOUT, &stop).await;
    }
}

impl<L: Accept<Stream = TcpStream, Peer = SocketAddr> + Sync> Accept for RpcTcpListener<L> {
    type Stream = (TcpStream, AgentTls);
    type Peer = SocketAddr;

    async fn accept(&self) -> io::Result<((TcpStream, AgentTls), SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        configure_socket(&stream)?;
        Ok(((stream, self.1.clone()), peer))
    }
}

impl IncomingStream for (TcpStream, AgentTls) {
    type Stream = AgentConnection;

    async fn accept_tls(self) -> io::Result<(AgentConnection, PeerRestriction)> {
        self.1.accept(self.0).await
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

    /// Serves one connection, from its first byte to its end.
    async fn handle_connection(&self, incoming: impl IncomingStream, peer: SocketAddr) {
        let opening = timeout(RPC_HANDSHAKE_TIMEOUT, incoming.accept_tls());
        match self.stop.run_until_cancelled(opening).await {
            Some(Ok(Ok((stream, restriction)))) => {
                self.serve_connection(stream, &restriction, peer).await
            }
            Some(Ok(Err(error))) if tls::is_tls_error(&error) => {
                self.log_refusal(peer, &HandshakeError::Refused(format!("TLS: {error}")));
            }
            Some(Ok(Err(_)) | Err(_)) | None => {
                tracing::debug!(%peer, "an RPC connection was closed before it was open");
            }
        }
    }

    /// Serves one connection, from its first message to its end.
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
                return lingering_close(stream, LINGER_TIMEOUT, &self.stop).await;
            }
            Some(Err(_)) => {
                tracing::debug!(%peer, "an RPC connection without a first message was closed");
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
            method.lane() == hello.lane && (!is_restricted || method.is_open_to_clients())
        };
        let mut connection = RpcServerConnection::new(stream, &*self.handler, is_allowed, lane);
        if let Err(cause) = connection.run(&self.stop).await {
            tracing::debug!(%peer, lane = ?hello.lane, reason = %cause, "an RPC connection ended");
            if let Some(client_addr) = hello.client_addr {
                (self.options.on_disconnect)(client_addr);
            }
        }
    }

    /// Logs a refused client, at a limited rate.
    fn log_refusal(&self, peer: SocketAddr, error: &HandshakeError) {
        if let HandshakeError::Io(error) = error {
            tracing::debug!(%peer, error = %error, "an RPC connection broke before it was open");
            return;
        }
        if self.refusal_warning.should_log() {
            tracing::warn!(%peer, reason = %error, "refused a connection to the RPC port");
        }
    }
}

/// What metrics call the connections.
pub const RPC_CONNECTION_METRICS: ConnectionMetrics =
    ConnectionMetrics { connections: "lictor.rpc.connections", refused: "lictor.rpc.refused" };

/// How long a client that was refused may take to read why.
const LINGER_TIMEOUT: Duration = Duration::from_millis(500);

/// The refusal of a client that wants HTTP where nothing answers it.
const NO_HTTP_MESSAGE: &str = "this agent is no server, or one that is about to start or to stop, or whose disk does not work";
