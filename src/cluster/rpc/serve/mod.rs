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
use lictor_base::model::marker::TOO_MANY_CONNECTIONS;
use lictor_base::network::TcpConnection;
use lictor_base::supervise::{LogThrottle, in_current_sim_process};
use lictor_base::tls::{self, AgentConnection, AgentTls, PeerRestriction};
use lictor_state::cluster::{RpcHandler, RpcLane, RpcMethod};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::calls::ActiveCalls;
use self::connection::RpcServerConnection;
use crate::raft_threads;
use crate::rpc::DisconnectCallback;
use crate::rpc::client::configure_socket;
use crate::rpc::enrolment::{self, EnrolmentHandler, EnrolmentPeer, EnrolmentRateLimiter};
use crate::rpc::handshake::{self, HandshakeError, RpcHello};

#[derive(Clone)]
pub struct RpcServerOptions {
    /// Limits open connections per address and in total. Create it with [`RPC_CONNECTION_METRICS`].
    pub limiter: Arc<ConnectionLimiter>,
    /// Called when a connection breaks, if the peer sent its own address in the handshake.
    pub on_disconnect: DisconnectCallback,
    /// Handles HTTP requests that client agents forward. `None` on a client agent.
    pub http: Option<Arc<dyn HttpConnectionHandler>>,
    /// Answers requests for certificates. `None` unless this is a server with a cluster CA.
    pub enrolment: Option<Arc<dyn EnrolmentHandler>>,
    /// The timeout for the TLS handshake, and again for the RPC handshake.
    pub handshake_timeout: Duration,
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
    /// The memory budget in bytes for each RPC traffic class that carries calls.
    lane_budgets: [Arc<Semaphore>; 4],
    enrolment_limiter: EnrolmentRateLimiter,
    refusal_warning: LogThrottle,
    /// Ends the connections that carry requests.
    stop: CancellationToken,
    /// Tracks those connections.
    request_connections: TaskTracker,
    /// Ends the listener and Raft's connections. It is cancelled after the requests have finished,
    /// because a write needs Raft's messages to find the next leader and to learn its result.
    close: CancellationToken,
}

/// The other end of a connection that carries calls.
struct Caller {
    peer: SocketAddr,
    hello: RpcHello,
    /// Whether its certificate denies it the methods of servers.
    is_restricted: bool,
}

/// An accepted connection from which nothing has been read yet.
pub trait IncomingStream: Send + 'static {
    /// The stream after the optional TLS handshake.
    type Stream: ByteStream + 'static;

    /// Performs the TLS handshake if the client starts one. Returns the stream, and any restriction
    /// on the RPCs that this client may make.
    fn accept_tls(self)
    -> impl Future<Output = io::Result<(Self::Stream, PeerRestriction)>> + Send;

    /// Lets the calling runtime poll the stream's socket, if it has one.
    fn move_to_current_runtime(_stream: &mut Self::Stream) {}
}

/// A TCP listener that applies [`configure_socket`] to each accepted connection.
struct RpcTcpListener<L>(L, AgentTls);

/// Serves RPC calls until `stop` is cancelled, then finishes the calls in flight.
pub async fn serve(
    listener: impl Accept<Stream: Into<TcpConnection>, Peer = SocketAddr> + Sync,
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
    let on_connection = |connections: &mut JoinSet<()>, stream: L::Stream, peer: SocketAddr| {
        let shared = Arc::clone(&shared);
        let limiter = &shared.options.limiter;
        if let Some(connection_permit) = limiter.try_acquire(PeerAddress::Ip(peer.ip())) {
            metrics::counter!("consul.rpc.accept_conn").increment(1);
            connections.spawn(in_current_sim_process(async move {
                shared.handle_connection(stream, peer).await;
                drop(connection_permit);
            }));
            return;
        }
        if let Some(permit) = limiter.try_acquire_error_response_permit() {
            connections.spawn(in_current_sim_process(refuse_excess_connection(
                stream,
                permit,
                stop.clone(),
            )));
        }
    };
    let mut connections = JoinSet::new();
    let accepting =
        accept_until_stopped(&listener, "RPC", &mut connections, &shared.close, on_connection);
    let ((), has_finished) = tokio::join!(biased; accepting, shared.finish_requests());
    drop(listener);
    if !wait_for_connections_to_close(&mut connections).await || !has_finished {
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

impl<L: Accept<Stream: Into<TcpConnection>, Peer = SocketAddr> + Sync> Accept
    for RpcTcpListener<L>
{
    type Stream = (TcpConnection, AgentTls);
    type Peer = SocketAddr;

    async fn accept_connection(&self) -> io::Result<((TcpConnection, AgentTls), SocketAddr)> {
        let (stream, peer) = self.0.accept_connection().await?;
        let stream = stream.into();
        if let TcpConnection::System(socket) = &stream {
            configure_socket(socket)?;
        }
        Ok(((stream, self.1.clone()), peer))
    }
}

impl IncomingStream for (TcpConnection, AgentTls) {
    type Stream = AgentConnection;

    async fn accept_tls(self) -> io::Result<(AgentConnection, PeerRestriction)> {
        self.1.accept_rpc(self.0).await
    }

    fn move_to_current_runtime(stream: &mut AgentConnection) {
        stream.socket_mut().move_to_current_runtime();
    }
}

impl RpcListenerContext {
    fn new(
        handler: Arc<dyn RpcHandler>,
        options: RpcServerOptions,
        stop: CancellationToken,
    ) -> Self {
        let lane_budgets = [(); 4].map(|()| Arc::new(Semaphore::new(RPC_LANE_BYTES_MAX)));
        Self {
            handler,
            options,
            lane_budgets,
            enrolment_limiter: EnrolmentRateLimiter::default(),
            refusal_warning: LogThrottle::default(),
            stop,
            request_connections: TaskTracker::new(),
            close: CancellationToken::new(),
        }
    }

    /// Waits for `stop` and for the requests in flight, then cancels `close`. Returns whether the
    /// requests have finished in time.
    async fn finish_requests(&self) -> bool {
        self.stop.cancelled().await;
        self.request_connections.close();
        let finished = timeout(REQUEST_DRAIN_TIMEOUT, self.request_connections.wait()).await;
        self.close.cancel();
        finished.is_ok()
    }

    /// Serves a connection that carries requests, and aborts it if it outlasts the shutdown.
    async fn track_requests(&self, serving: impl Future<Output = ()>) {
        let _tracked = self.request_connections.token();
        self.close.run_until_cancelled(serving).await;
    }

    /// Performs the optional TLS handshake, then serves the connection.
    async fn handle_connection<I: IncomingStream>(self: &Arc<Self>, incoming: I, peer: SocketAddr) {
        let opening = timeout(self.options.handshake_timeout, incoming.accept_tls());
        match self.close.run_until_cancelled(opening).await {
            Some(Ok(Ok((stream, restriction)))) => {
                tokio::select! {
                    biased;
                    () = restriction.wait_until_distrusted() => {
                        tracing::info!(%peer, "closed an RPC connection whose certificate is no longer trusted");
                    }
                    () = self.serve_connection::<I>(stream, &restriction, peer) => {}
                }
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
    async fn serve_connection<I: IncomingStream>(
        self: &Arc<Self>,
        mut stream: I::Stream,
        restriction: &PeerRestriction,
        peer: SocketAddr,
    ) {
        let accept = RpcHello::server_handshake(&mut stream, |hello| {
            let outdated =
                hello.possibly_old_client().and_then(|it| self.handler.refuse_old_caller(it));
            outdated.or_else(|| {
                self.admit_to_lane(hello.lane, restriction, peer).err().map(str::to_owned)
            })
        });
        let accept = timeout(self.options.handshake_timeout, accept);
        let hello = match self.close.run_until_cancelled(accept).await {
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
        let budget = match hello.lane {
            RpcLane::Urgent => urgent,
            RpcLane::Log => log,
            RpcLane::State => state,
            RpcLane::Requests => requests,
            RpcLane::Http => {
                if let Some(http) = &self.options.http {
                    self.track_requests(http.serve(Box::new(stream), peer, &self.stop)).await;
                }
                return;
            }
            RpcLane::Enrolment => {
                let peer = EnrolmentPeer { address: peer, key: restriction.peer_key() };
                return self.serve_enrolment(stream, peer).await;
            }
        };
        let is_restricted = restriction.refusal_reason(true).is_some();
        let caller = Caller { peer, hello, is_restricted };
        if hello.lane == RpcLane::Requests {
            return self.track_requests(self.serve_calls(stream, caller, budget)).await;
        }
        if raft_threads::runtime_for_lane(hello.lane).is_none() {
            return self.serve_calls(stream, caller, budget).await;
        }
        let context = Arc::clone(self);
        let budget = Arc::clone(budget);
        raft_threads::run(Box::pin(async move {
            I::move_to_current_runtime(&mut stream);
            context.serve_calls(stream, caller, &budget).await;
        }))
        .await;
    }

    async fn serve_calls(&self, stream: impl ByteStream, caller: Caller, budget: &Arc<Semaphore>) {
        let Caller { peer, hello, is_restricted } = caller;
        let is_allowed = |method: RpcMethod| {
            method.traffic_class() == hello.lane
                && (!is_restricted || method.is_callable_by_any_agent())
        };
        let calls = ActiveCalls::new(&*self.handler, hello.client_addr, is_allowed);
        let mut connection = RpcServerConnection::new(stream, calls, budget);
        let stop = if hello.lane == RpcLane::Requests { &self.stop } else { &self.close };
        if let Err(cause) = connection.run(stop).await {
            tracing::debug!(%peer, lane = ?hello.lane, reason = %cause, "an RPC connection ended");
            if let Some(client_addr) = hello.client_addr {
                (self.options.on_disconnect)(client_addr);
            }
        }
    }

    /// Admits a peer to `lane`, or returns the reason for refusing it.
    fn admit_to_lane<'a>(
        &self,
        lane: RpcLane,
        restriction: &'a PeerRestriction,
        peer: SocketAddr,
    ) -> Result<(), &'a str> {
        let refusal = match lane {
            RpcLane::Urgent | RpcLane::Log | RpcLane::State => restriction.refusal_reason(true),
            RpcLane::Requests | RpcLane::Http | RpcLane::Enrolment if self.stop.is_cancelled() => {
                Some(STOPPING_MESSAGE)
            }
            RpcLane::Requests => restriction.refusal_reason(false),
            RpcLane::Http => {
                let is_accepting = self.options.http.as_ref().is_some_and(|it| it.is_accepting());
                restriction.refusal_reason(false).or((!is_accepting).then_some(NO_HTTP_MESSAGE))
            }
            RpcLane::Enrolment if self.options.enrolment.is_none() => Some(NO_ENROLMENT_MESSAGE),
            RpcLane::Enrolment => restriction.enrolment_refusal_reason().or_else(|| {
                (!self.enrolment_limiter.try_admit(peer.ip())).then_some(ENROLMENT_RATE_MESSAGE)
            }),
        };
        refusal.map_or(Ok(()), Err)
    }

    async fn serve_enrolment(&self, mut stream: impl ByteStream, peer: EnrolmentPeer) {
        let Some(handler) = &self.options.enrolment else { return };
        let answer = enrolment::answer_request(&mut stream, &**handler, peer);
        if let Some(Err(error)) = self.stop.run_until_cancelled(answer).await {
            tracing::debug!(peer = %peer.address, %error, "an enrolment request was not answered");
        }
        shutdown_and_discard_input(stream, LINGER_TIMEOUT, &self.stop).await;
    }

    /// Logs a refused connection, with rate limiting.
    fn log_refusal(&self, peer: SocketAddr, error: &HandshakeError) {
        if let HandshakeError::Io(error) = error {
            tracing::debug!(%peer, error = %error, "an RPC connection broke during the handshake");
            return;
        }
        if !self.stop.is_cancelled() && self.refusal_warning.should_log() {
            tracing::warn!(%peer, reason = %error, "refused a connection to the RPC port");
        }
    }
}

pub const RPC_CONNECTION_METRICS: ConnectionMetrics = ConnectionMetrics {
    connections: "lictor.rpc.connections",
    refused: "lictor.rpc.refused",
    subject: "RPC connections",
    total_hint: "raise the open-file limit",
    per_client_hint: "raise `limits.rpc_max_conns_per_client`",
};

/// How long a refused connection stays open so that the client can read the reason.
const LINGER_TIMEOUT: Duration = Duration::from_millis(500);

/// The time that requests in flight have to finish at shutdown, as on the HTTP port.
const REQUEST_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

const STOPPING_MESSAGE: &str = "this agent is about to stop";

const NO_ENROLMENT_MESSAGE: &str = "this agent issues no certificates: it is a client agent, or a server without `-init` or `auto_encrypt.allow_tls`";

const ENROLMENT_RATE_MESSAGE: &str = "this address has sent too many enrolment requests";

/// The refusal message for an HTTP connection that this agent cannot serve.
const NO_HTTP_MESSAGE: &str =
    "this is a client agent, or a server that is starting, stopping or has a failing disk";
