//! Listener → connections of other agents, whose calls are answered until a stop.

mod calls;

mod conversation;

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

use self::conversation::CallConversation;
use crate::rpc::client::prepare;
use crate::rpc::hello::{self, Hello, HelloFault, TOO_MANY_CONNECTIONS};
use crate::rpc::{LogThrottle, Lost};

/// What a server bounds, and to whom it reports.
#[derive(Clone)]
pub struct ServeOptions {
    /// Open connections, bounded per address and in all. Made with [`CLIENT_METRICS`].
    pub clients: Arc<ConnectionLimiter>,
    /// Hears of each connection that breaks, if the agent at its other end serves an RPC too.
    pub lost: Lost,
    /// Answers the requests that agents pass on for their clients; nothing at an agent that is no server.
    pub http: Option<Arc<dyn HttpHandler>>,
}

/// Speaks HTTP/2 with other agents.
pub trait HttpHandler: Send + Sync {
    /// Whether it answers now. Agents hear of it before they send anything, and ask another server.
    fn is_open(&self) -> bool;

    /// Serves the connection of an agent to its end. At the stop it finishes what is under way.
    fn serve<'a>(
        &'a self,
        stream: Box<dyn ByteStream>,
        peer: SocketAddr,
        stop: &'a CancellationToken,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>>;
}

/// What all connections of a listener share.
struct ListenerContext {
    answer: Arc<dyn RpcHandler>,
    options: ServeOptions,
    /// Bytes that calls may hold, for each lane that carries some.
    lanes: [Arc<Semaphore>; 4],
    refusals: LogThrottle,
    stop: CancellationToken,
}

/// A connection that came in, and of which nothing was read.
pub trait Arrival: Send + 'static {
    /// What calls travel on.
    type Stream: ByteStream + 'static;

    /// Encrypts it, if the client does, and finds out what the client may not do.
    fn open(self) -> impl Future<Output = io::Result<(Self::Stream, PeerRestriction)>> + Send;
}

/// A listener whose connections are [prepared](prepare).
struct PreparedListener<L>(L, AgentTls);

/// Answers the calls of other agents until the stop, then finishes those that are under way.
pub async fn serve(
    listener: impl Accept<Stream = TcpStream, Peer = SocketAddr> + Sync,
    tls: AgentTls,
    answer: Arc<dyn RpcHandler>,
    options: ServeOptions,
    stop: CancellationToken,
) {
    serve_streams(PreparedListener(listener, tls), answer, options, stop).await;
}

/// The same over any streams.
pub async fn serve_streams<L>(
    listener: L,
    answer: Arc<dyn RpcHandler>,
    options: ServeOptions,
    stop: CancellationToken,
) where
    L: Accept<Stream: Arrival, Peer = SocketAddr>,
{
    let shared = Arc::new(ListenerContext::new(answer, options, stop.clone()));
    let (mut connections, over_limit) = (JoinSet::new(), LogThrottle::default());
    accept_until_stopped(&listener, "RPC", &mut connections, &stop, |connections, stream, peer| {
        let shared = Arc::clone(&shared);
        let clients = &shared.options.clients;
        if let Some(admission) = clients.try_acquire(PeerAddress::Ip(peer.ip())) {
            connections.spawn(in_current_process(async move {
                shared.open(stream, peer).await;
                drop(admission);
            }));
            return;
        }
        if over_limit.admit() {
            tracing::warn!(
                %peer,
                "refused an RPC connection: too many are open from this address (limits.rpc_max_conns_per_client), or in total (the limit of open files)"
            );
        }
        if let Some(place) = clients.try_acquire_refusal() {
            connections.spawn(in_current_process(turn_away(stream, place, stop.clone())));
        }
    })
    .await;
    drop(listener);
    if !drain_connections(&mut connections).await {
        tracing::info!("open calls of other agents were cut off");
    }
}

/// Refuses a client that has too many connections. A client that uses TLS can read the reason only after the handshake.
async fn turn_away(arrival: impl Arrival, _place: OwnedSemaphorePermit, stop: CancellationToken) {
    let refuse = timeout(RPC_HANDSHAKE_TIMEOUT, async {
        let (mut stream, _) = arrival.open().await?;
        hello::refuse(&mut stream, TOO_MANY_CONNECTIONS).await.map(|()| stream)
    });
    if let Some(Ok(Ok(stream))) = stop.run_until_cancelled(refuse).await {
        lingering_close(stream, LINGER_TIMEOUT, &stop).await;
    }
}

impl<L: Accept<Stream = TcpStream, Peer = SocketAddr> + Sync> Accept for PreparedListener<L> {
    type Stream = (TcpStream, AgentTls);
    type Peer = SocketAddr;

    async fn accept(&self) -> io::Result<((TcpStream, AgentTls), SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        prepare(&stream)?;
        Ok(((stream, self.1.clone()), peer))
    }
}

impl Arrival for (TcpStream, AgentTls) {
    type Stream = AgentConnection;

    async fn open(self) -> io::Result<(AgentConnection, PeerRestriction)> {
        self.1.accept(self.0).await
    }
}

impl ListenerContext {
    fn new(answer: Arc<dyn RpcHandler>, options: ServeOptions, stop: CancellationToken) -> Self {
        let lanes = [(); 4].map(|()| Arc::new(Semaphore::new(RPC_LANE_BYTES_MAX)));
        Self { answer, options, lanes, refusals: LogThrottle::default(), stop }
    }

    /// Serves one connection, from its first byte to its end.
    async fn open(&self, arrival: impl Arrival, peer: SocketAddr) {
        let opening = timeout(RPC_HANDSHAKE_TIMEOUT, arrival.open());
        match self.stop.run_until_cancelled(opening).await {
            Some(Ok(Ok((stream, restriction)))) => self.converse(stream, &restriction, peer).await,
            Some(Ok(Err(fault))) if tls::is_tls_error(&fault) => {
                self.tell(peer, &HelloFault::Refused(format!("TLS: {fault}")));
            }
            Some(Ok(Err(_)) | Err(_)) | None => {
                tracing::debug!(%peer, "an RPC connection was closed before it was open");
            }
        }
    }

    /// Serves one connection, from its first message to its end.
    async fn converse(
        &self,
        mut stream: impl ByteStream + 'static,
        restriction: &PeerRestriction,
        peer: SocketAddr,
    ) {
        let answers_http = self.options.http.as_ref().is_some_and(|http| http.is_open());
        let accept = Hello::accept(&mut stream, |lane| {
            let is_for_servers = matches!(lane, RpcLane::Urgent | RpcLane::Log | RpcLane::State);
            let has_none = (lane == RpcLane::Http && !answers_http).then_some(NO_HTTP);
            restriction.refusal_reason(is_for_servers).or(has_none).map(str::to_owned)
        });
        let accept = timeout(RPC_HANDSHAKE_TIMEOUT, accept);
        let hello = match self.stop.run_until_cancelled(accept).await {
            None => return,
            Some(Ok(Ok(hello))) => hello,
            Some(Ok(Err(fault))) => {
                self.tell(peer, &fault);
                return lingering_close(stream, LINGER_TIMEOUT, &self.stop).await;
            }
            Some(Err(_)) => {
                tracing::debug!(%peer, "an RPC connection without a first message was closed");
                return;
            }
        };
        let [urgent, log, state, requests] = &self.lanes;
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
        let may_call = |method: RpcMethod| {
            method.lane() == hello.lane && (!is_restricted || method.is_open_to_clients())
        };
        let mut conversation = CallConversation::new(stream, &*self.answer, may_call, lane);
        if let Err(broken) = conversation.run(&self.stop).await {
            tracing::debug!(%peer, lane = ?hello.lane, reason = %broken, "an RPC connection ended");
            if let Some(own) = hello.own {
                (self.options.lost)(own);
            }
        }
    }

    /// Logs a refused client, at a limited rate.
    fn tell(&self, peer: SocketAddr, fault: &HelloFault) {
        if let HelloFault::Io(fault) = fault {
            tracing::debug!(%peer, error = %fault, "an RPC connection broke before it was open");
            return;
        }
        if self.refusals.admit() {
            tracing::warn!(%peer, reason = %fault, "refused a connection to the RPC port");
        }
    }
}

/// What metrics call the connections.
pub const CLIENT_METRICS: ConnectionMetrics =
    ConnectionMetrics { connections: "lictor.rpc.connections", refused: "lictor.rpc.refused" };

/// How long a client that was refused may take to read why.
const LINGER_TIMEOUT: Duration = Duration::from_millis(500);

/// The refusal of a client that wants HTTP where nothing answers it.
const NO_HTTP: &str = "this agent is no server, or one that is about to start or to stop, or whose disk does not work";
