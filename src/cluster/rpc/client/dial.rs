//! Opens RPC connections and performs the handshake, with retries that tolerate high-latency links.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use lictor_base::model::limits::RPC_HANDSHAKE_TIMEOUT;
use lictor_base::model::marker::TOO_MANY_CONNECTIONS;
use lictor_base::network::{Network, TcpConnection};
use lictor_base::platform::net::set_tcp_user_timeout;
use lictor_base::supervise::LogThrottle;
use lictor_base::tls::{AgentConnection, AgentTls};
use lictor_base::util::backoff::Backoff;
use lictor_state::cluster::RpcLane;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use crate::outbound;
use crate::rpc::client::queue::CallQueue;
use crate::rpc::handshake::{HandshakeError, RpcHello};

/// Opens streams to other agents.
pub trait Dialer: Send + Sync + 'static {
    /// The stream after the optional TLS handshake.
    type Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// The stream before the TLS handshake.
    type RawStream: Send;

    fn dial(&self, to: SocketAddr) -> impl Future<Output = io::Result<Self::RawStream>> + Send;

    /// Performs the TLS handshake if outgoing TLS is configured.
    fn upgrade_tls(
        &self,
        stream: Self::RawStream,
        to: SocketAddr,
    ) -> impl Future<Output = io::Result<Self::Stream>> + Send;

    /// Counts the changes of this host's address. A stream from before one is silently broken.
    fn address_epoch(&self) -> u64 {
        0
    }
}

/// Opens TCP connections, with TLS if it is configured.
#[derive(Clone, Default)]
pub struct TcpDialer {
    pub tls: AgentTls,
    /// The preferred source address, from the `bind_addr` setting.
    pub bind_addr: Option<IpAddr>,
    pub network: Network,
    /// See [`Dialer::address_epoch`].
    pub address_epoch: Arc<AtomicU64>,
}

impl TcpDialer {
    #[must_use]
    pub fn new(tls: AgentTls, bind_addr: IpAddr, network: Network) -> Self {
        Self { tls, bind_addr: Some(bind_addr), network, address_epoch: Arc::default() }
    }
}

impl Dialer for TcpDialer {
    type Stream = AgentConnection;
    type RawStream = TcpConnection;

    async fn dial(&self, to: SocketAddr) -> io::Result<TcpConnection> {
        let connect_socket = async {
            let stream = outbound::connect(self.bind_addr, to).await?;
            configure_socket(&stream)?;
            // Make `close` discard unsent data and reset the connection. Otherwise the kernel could
            // deliver an abandoned call after the network recovers, and that call could overwrite a
            // newer write.
            SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
            Ok(stream)
        };
        self.network.connect(to, connect_socket).await
    }

    async fn upgrade_tls(
        &self,
        stream: TcpConnection,
        to: SocketAddr,
    ) -> io::Result<AgentConnection> {
        self.tls.connect_rpc(stream, to).await
    }

    fn address_epoch(&self) -> u64 {
        self.address_epoch.load(Ordering::Relaxed)
    }
}

/// Enables `TCP_NODELAY`, and TCP keepalive to detect dead peers on idle connections.
pub(in crate::rpc) fn configure_socket(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&keepalive)?;
    // Limit how long sent data may stay unacknowledged. TCP keepalive is inactive during that time,
    // and by default the kernel retransmits for about 15 minutes.
    set_tcp_user_timeout(&socket, TCP_USER_TIMEOUT)
}

/// Opens a connection to a server for HTTP/2. If the host does not respond, keeps trying until the
/// future is dropped. `limit_warning` throttles the warning about the server's connection limit.
///
/// # Errors
/// Returns a human-readable message if the connection fails. No request was sent in that case.
pub async fn connect_http<D: Dialer>(
    dialer: &D,
    to: SocketAddr,
    limit_warning: &LogThrottle,
) -> Result<D::Stream, String> {
    let opened = connect_and_handshake(
        dialer,
        to,
        RpcHello::new(RpcLane::Http, None),
        limit_warning,
        || true,
    )
    .await;
    opened.map_err(|error| error.reason)
}

/// Opens a connection, retrying with backoff. Returns `None` once no calls are queued.
pub(super) async fn connect_with_retry<D: Dialer>(
    dialer: &D,
    to: SocketAddr,
    hello: RpcHello,
    limit_warning: &LogThrottle,
    queue: &CallQueue,
) -> Option<D::Stream> {
    let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
    while !queue.is_empty() {
        match connect_and_handshake(dialer, to, hello, limit_warning, || !queue.is_empty()).await {
            Ok(stream) => {
                queue.record_connect_result(None);
                return Some(stream);
            }
            Err(RpcConnectError { reason, is_refused }) => {
                tracing::debug!(%to, lane = ?hello.lane, reason, "cannot open an RPC connection");
                if is_refused {
                    queue.fail_calls_that_can_fail_over(&reason);
                }
                queue.record_connect_result(Some(reason));
            }
        }
        sleep(backoff.next_delay()).await;
    }
    None
}

struct RpcConnectError {
    reason: String,
    /// Whether the peer actively refused. If `false`, the attempt timed out, possibly because of
    /// high latency.
    is_refused: bool,
}

async fn connect_and_handshake<D: Dialer>(
    dialer: &D,
    to: SocketAddr,
    hello: RpcHello,
    limit_warning: &LogThrottle,
    is_wanted: impl Fn() -> bool,
) -> Result<D::Stream, RpcConnectError> {
    let stream = dial_with_overlapping_attempts(dialer, to, is_wanted).await.map_err(|error| {
        RpcConnectError {
            reason: error.to_string(),
            is_refused: error.kind() != io::ErrorKind::TimedOut,
        }
    })?;
    let handshake = async {
        let mut stream = dialer.upgrade_tls(stream, to).await?;
        hello.client_handshake(&mut stream).await?;
        Ok(stream)
    };
    match timeout(RPC_HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok::<_, _>(Err::<_, HandshakeError>(error)) => {
            let mut reason = error.to_string();
            if reason == TOO_MANY_CONNECTIONS {
                // A server sends the same refusal at both of its limits.
                reason.push_str(", or the server has reached its open file limit");
                if limit_warning.should_log() {
                    tracing::warn!(server = %to, reason, "a server refused an RPC connection");
                }
            }
            Err(RpcConnectError { reason, is_refused: true })
        }
        Err(_) => {
            let reason = "the RPC handshake timed out".to_owned();
            Err(RpcConnectError { reason, is_refused: false })
        }
    }
}

/// Connects to `to` with overlapping attempts, and returns the first result that is not a timeout.
///
/// The kernel retransmits a lost SYN only after a second, so a single attempt would be slow to
/// notice that an unreachable host is back. A new attempt therefore starts every `RETRY_DELAY_MAX`
/// while `is_wanted` returns true. One attempt at a time has a long timeout, for high-latency
/// links.
async fn dial_with_overlapping_attempts<D: Dialer>(
    dialer: &D,
    to: SocketAddr,
    is_wanted: impl Fn() -> bool,
) -> io::Result<D::RawStream> {
    let mut attempts = FuturesUnordered::new();
    let mut ticks = interval(RETRY_DELAY_MAX);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut long_attempt_until = None;
    loop {
        tokio::select! {
            // Prefer a finished attempt over starting a new one.
            biased;
            Some(finished) = attempts.next() => {
                if let Ok(result) = finished {
                    return result;
                }
            }
            now = ticks.tick() => {
                if is_wanted() {
                    let is_long_attempt = long_attempt_until.is_none_or(|until| until <= now);
                    let dial_timeout = if is_long_attempt { LONG_DIAL_TIMEOUT } else { SHORT_DIAL_TIMEOUT };
                    if is_long_attempt {
                        long_attempt_until = Some(now + dial_timeout);
                    }
                    attempts.push(timeout(dial_timeout, dialer.dial(to)));
                } else if attempts.is_empty() {
                    return Err(io::Error::new(io::ErrorKind::TimedOut, NO_ANSWER_MESSAGE));
                }
            }
        }
    }
}

const RETRY_DELAY_MIN: Duration = Duration::from_millis(5);

/// Maximum delay between connection attempts, and thus roughly the time to detect that a peer has
/// recovered.
const RETRY_DELAY_MAX: Duration = Duration::from_millis(100);

/// Timeout for the extra connection attempts that overlap the one with `LONG_DIAL_TIMEOUT`.
const SHORT_DIAL_TIMEOUT: Duration = Duration::from_millis(400);

/// Timeout for the one connection attempt that runs alongside the short, repeated ones. It is long
/// enough to succeed on any high-latency link.
const LONG_DIAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The error message for a host that neither accepts nor refuses a connection.
pub(super) const NO_ANSWER_MESSAGE: &str = "the host does not answer";

/// Idle time before the first TCP keepalive probe, and the interval between probes.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// How long sent data may remain unacknowledged before the kernel closes the connection.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(30);
