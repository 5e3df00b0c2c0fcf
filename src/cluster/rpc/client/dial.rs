//! Address → a connection that both sides have agreed on, however far away the other side is.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use lictor_base::model::limits::RPC_HANDSHAKE_TIMEOUT;
use lictor_base::tls::{AgentConnection, AgentTls};
use lictor_state::cluster::RpcLane;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use crate::outbound;
use crate::rpc::LogThrottle;
use crate::rpc::client::queue::CallQueue;
use crate::rpc::handshake::{HandshakeError, RpcHello, TOO_MANY_CONNECTIONS};

/// Opens streams to other agents.
pub trait Dialer: Send + Sync + 'static {
    /// What calls travel on.
    type Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// What they begin as.
    type RawStream: Send;

    fn dial(&self, to: SocketAddr) -> impl Future<Output = io::Result<Self::RawStream>> + Send;

    /// Encrypts it, where this agent is told to.
    fn upgrade_tls(
        &self,
        stream: Self::RawStream,
        to: SocketAddr,
    ) -> impl Future<Output = io::Result<Self::Stream>> + Send;
}

/// Opens TCP connections, and encrypts them as these settings say.
#[derive(Clone, Default)]
pub struct TcpDialer {
    pub tls: AgentTls,
    /// The preferred source address: `bind_addr`.
    pub bind_addr: Option<IpAddr>,
}

impl Dialer for TcpDialer {
    type Stream = AgentConnection;
    type RawStream = TcpStream;

    async fn dial(&self, to: SocketAddr) -> io::Result<TcpStream> {
        let stream = outbound::connect(self.bind_addr, to).await?;
        configure_socket(&stream)?;
        // A call that was given up must not arrive once the way is whole again: a newer one may have been answered.
        SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
        Ok(stream)
    }

    async fn upgrade_tls(&self, stream: TcpStream, to: SocketAddr) -> io::Result<AgentConnection> {
        self.tls.connect(stream, to).await
    }
}

/// Has small writes leave at once, and the system notice a peer that is gone while nobody says anything.
pub(in crate::rpc) fn configure_socket(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&keepalive)?;
    // Keep-alive does not count while something is unacknowledged, which lasts for a quarter of an hour.
    socket.set_tcp_user_timeout(Some(TCP_USER_TIMEOUT))
}

/// Opens a connection to a server on which the caller speaks HTTP/2. Waits for a host that does not answer until the
/// future is dropped. `over_limit` throttles the warning about a server's connection limit.
///
/// # Errors
/// Why there is none, for people. Nothing was sent on it.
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

/// Opens a connection, and tries again until that works or no call waits to be sent.
pub(super) async fn connect_with_retry<D: Dialer>(
    dialer: &D,
    to: SocketAddr,
    hello: RpcHello,
    limit_warning: &LogThrottle,
    queue: &CallQueue,
) -> Option<D::Stream> {
    let mut delay = RETRY_DELAY_MIN;
    while !queue.is_empty() {
        match connect_and_handshake(dialer, to, hello, limit_warning, || !queue.is_empty()).await {
            Ok(stream) => {
                queue.record_connect_result(None);
                return Some(stream);
            }
            Err(RpcConnectError { reason, is_refused }) => {
                tracing::debug!(%to, lane = ?hello.lane, reason, "cannot open an RPC connection");
                if is_refused {
                    queue.fail_client_calls(&reason);
                }
                queue.record_connect_result(Some(reason));
            }
        }
        sleep(delay).await;
        delay = (delay * 2).min(RETRY_DELAY_MAX);
    }
    None
}

/// Why there is no connection.
struct RpcConnectError {
    reason: String,
    /// Whether the other side said no. Otherwise it said nothing, and may be far away.
    is_refused: bool,
}

/// Opens a connection, or says why that failed.
async fn connect_and_handshake<D: Dialer>(
    dialer: &D,
    to: SocketAddr,
    hello: RpcHello,
    limit_warning: &LogThrottle,
    is_wanted: impl Fn() -> bool,
) -> Result<D::Stream, RpcConnectError> {
    let stream = dial_staggered(dialer, to, is_wanted).await.map_err(|error| RpcConnectError {
        reason: error.to_string(),
        is_refused: error.kind() != io::ErrorKind::TimedOut,
    })?;
    let handshake = async {
        let mut stream = dialer.upgrade_tls(stream, to).await?;
        hello.client_handshake(&mut stream).await?;
        Ok(stream)
    };
    match timeout(RPC_HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok::<_, _>(Err::<_, HandshakeError>(error)) => {
            let reason = error.to_string();
            if reason == TOO_MANY_CONNECTIONS && limit_warning.should_log() {
                tracing::warn!(server = %to, reason, "a server refused an RPC connection");
            }
            Err(RpcConnectError { reason, is_refused: true })
        }
        Err(_) => {
            let reason = "it accepts connections, and says nothing".to_owned();
            Err(RpcConnectError { reason, is_refused: false })
        }
    }
}

/// Opens a stream. A host that is down or cut off does not refuse, and the system repeats a lost packet only after a
/// second; so another attempt begins every [`RETRY_DELAY_MAX`] while the stream `is_wanted`, and the first that succeeds counts.
/// One of the attempts is patient, for a host that is far away; the others soon make room for the next.
async fn dial_staggered<D: Dialer>(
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
            // A stream that is open goes before another attempt.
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

/// The pause after the first connection that failed.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(5);

/// The longest pause, and so about the time in which a peer that is back is found.
const RETRY_DELAY_MAX: Duration = Duration::from_millis(100);

/// How long an attempt to open a stream may take while another one is patient.
const SHORT_DIAL_TIMEOUT: Duration = Duration::from_millis(400);

/// How long a patient attempt may take: longer than any round trip.
const LONG_DIAL_TIMEOUT: Duration = Duration::from_secs(5);

/// What is said of a host that neither accepts nor refuses a connection.
pub(super) const NO_ANSWER_MESSAGE: &str = "the host does not answer";

/// Time without a packet after which the system asks whether the other side is there, and between two questions.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// How long the other side may leave a packet unacknowledged.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(30);
