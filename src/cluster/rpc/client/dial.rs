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
use crate::rpc::client::link::CallLink;
use crate::rpc::hello::{Hello, HelloFault, TOO_MANY_CONNECTIONS};

/// Opens streams to other agents.
pub trait Dial: Send + Sync + 'static {
    /// What calls travel on.
    type Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// What they begin as.
    type Raw: Send;

    fn dial(&self, to: SocketAddr) -> impl Future<Output = io::Result<Self::Raw>> + Send;

    /// Encrypts it, where this agent is told to.
    fn secure(
        &self,
        stream: Self::Raw,
        to: SocketAddr,
    ) -> impl Future<Output = io::Result<Self::Stream>> + Send;
}

/// Opens TCP connections, and encrypts them as these settings say.
#[derive(Clone, Default)]
pub struct Tcp {
    pub tls: AgentTls,
    /// The preferred source address: `bind_addr`.
    pub bound: Option<IpAddr>,
}

impl Dial for Tcp {
    type Stream = AgentConnection;
    type Raw = TcpStream;

    async fn dial(&self, to: SocketAddr) -> io::Result<TcpStream> {
        let stream = outbound::connect(self.bound, to).await?;
        prepare(&stream)?;
        // A call that was given up must not arrive once the way is whole again: a newer one may have been answered.
        SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
        Ok(stream)
    }

    async fn secure(&self, stream: TcpStream, to: SocketAddr) -> io::Result<AgentConnection> {
        self.tls.connect(stream, to).await
    }
}

/// Has small writes leave at once, and the system notice a peer that is gone while nobody says anything.
pub(in crate::rpc) fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&keepalive)?;
    // Keep-alive does not count while something is unacknowledged, which lasts for a quarter of an hour.
    socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX))
}

/// Opens a connection to a server on which the caller speaks HTTP/2. Waits for a host that does not answer until the
/// future is dropped. `over_limit` throttles the warning about a server's connection limit.
///
/// # Errors
/// Why there is none, for people. Nothing was sent on it.
pub async fn open_http<D: Dial>(
    dial: &D,
    to: SocketAddr,
    over_limit: &LogThrottle,
) -> Result<D::Stream, String> {
    let opened = open(dial, to, Hello::new(RpcLane::Http, None), over_limit, || true).await;
    opened.map_err(|fault| fault.reason)
}

/// Opens a connection, and tries again until that works or no call waits to be sent.
pub(super) async fn reach<D: Dial>(
    dial: &D,
    to: SocketAddr,
    hello: Hello,
    over_limit: &LogThrottle,
    link: &CallLink,
) -> Option<D::Stream> {
    let mut pause = PAUSE_MIN;
    while !link.is_empty() {
        match open(dial, to, hello, over_limit, || !link.is_empty()).await {
            Ok(stream) => {
                link.note(None);
                return Some(stream);
            }
            Err(Unopened { reason, is_refused }) => {
                tracing::debug!(%to, lane = ?hello.lane, reason, "cannot open an RPC connection");
                if is_refused {
                    link.refuse(&reason);
                }
                link.note(Some(reason));
            }
        }
        sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
    None
}

/// Why there is no connection.
struct Unopened {
    reason: String,
    /// Whether the other side said no. Otherwise it said nothing, and may be far away.
    is_refused: bool,
}

/// Opens a connection, or says why that failed.
async fn open<D: Dial>(
    dial: &D,
    to: SocketAddr,
    hello: Hello,
    over_limit: &LogThrottle,
    is_wanted: impl Fn() -> bool,
) -> Result<D::Stream, Unopened> {
    let stream = connect(dial, to, is_wanted).await.map_err(|fault| Unopened {
        reason: fault.to_string(),
        is_refused: fault.kind() != io::ErrorKind::TimedOut,
    })?;
    let agree = async {
        let mut stream = dial.secure(stream, to).await?;
        hello.offer(&mut stream).await?;
        Ok(stream)
    };
    match timeout(RPC_HANDSHAKE_TIMEOUT, agree).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok::<_, _>(Err::<_, HelloFault>(fault)) => {
            let reason = fault.to_string();
            if reason == TOO_MANY_CONNECTIONS && over_limit.admit() {
                tracing::warn!(server = %to, reason, "a server refused an RPC connection");
            }
            Err(Unopened { reason, is_refused: true })
        }
        Err(_) => {
            let reason = "it accepts connections, and says nothing".to_owned();
            Err(Unopened { reason, is_refused: false })
        }
    }
}

/// Opens a stream. A host that is down or cut off does not refuse, and the system repeats a lost packet only after a
/// second; so another attempt begins every [`PAUSE_MAX`] while the stream `is_wanted`, and the first that succeeds counts.
/// One of the attempts is patient, for a host that is far away; the others soon make room for the next.
async fn connect<D: Dial>(
    dial: &D,
    to: SocketAddr,
    is_wanted: impl Fn() -> bool,
) -> io::Result<D::Raw> {
    let mut attempts = FuturesUnordered::new();
    let mut ticks = interval(PAUSE_MAX);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut patient_until = None;
    loop {
        tokio::select! {
            // A stream that is open goes before another attempt.
            biased;
            Some(ended) = attempts.next() => {
                if let Ok(result) = ended {
                    return result;
                }
            }
            now = ticks.tick() => {
                if is_wanted() {
                    let is_patient = patient_until.is_none_or(|until| until <= now);
                    let time = if is_patient { PATIENCE } else { ATTEMPT_MAX };
                    if is_patient {
                        patient_until = Some(now + time);
                    }
                    attempts.push(timeout(time, dial.dial(to)));
                } else if attempts.is_empty() {
                    return Err(io::Error::new(io::ErrorKind::TimedOut, NO_ANSWER));
                }
            }
        }
    }
}

/// The pause after the first connection that failed.
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// The longest pause, and so about the time in which a peer that is back is found.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// How long an attempt to open a stream may take while another one is patient.
const ATTEMPT_MAX: Duration = Duration::from_millis(400);

/// How long a patient attempt may take: longer than any round trip.
const PATIENCE: Duration = Duration::from_secs(5);

/// What is said of a host that neither accepts nor refuses a connection.
pub(super) const NO_ANSWER: &str = "the host does not answer";

/// Time without a packet after which the system asks whether the other side is there, and between two questions.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// How long the other side may leave a packet unacknowledged.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(30);
