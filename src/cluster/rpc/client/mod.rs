//! Call → answer of another agent, over one connection for each agent and lane.
//!
//! A connection opens at the first call and stays open. If it breaks, the calls that it had sent fail, and the others wait
//! for the next one until their time is over.

mod link;

mod dial;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::limits::RPC_BODY_BYTES_MAX;
use lictor_base::model::lock::lock;
use lictor_base::supervise::{TaskSupervisor, in_current_process};
use lictor_state::cluster::{RpcCall, RpcError, RpcFuture, RpcLane, RpcTransport};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};
use tokio_util::sync::CancellationToken;

pub(in crate::rpc) use self::dial::prepare;
pub use self::dial::{Dial, Tcp, open_http};
use self::link::{CallLink, PendingCall};
use crate::rpc::frame::Frame;
use crate::rpc::hello::Hello;
use crate::rpc::wire::Wire;
use crate::rpc::{ALIVE_TICK, LogThrottle, Lost};

pub struct Client<D = Tcp> {
    shared: Arc<ClientInner<D>>,
    /// One for each connection. They end with the client.
    tasks: Mutex<JoinSet<()>>,
}

/// What a client says of this agent, and to whom.
#[derive(Clone)]
pub struct ClientOptions {
    /// Where this agent's own RPC is reached, if it serves one. The other side reports this address when it loses the
    /// connection.
    pub own: Option<SocketAddr>,
    /// Hears of each connection that breaks.
    pub lost: Lost,
}

struct ClientInner<D> {
    dial: D,
    options: ClientOptions,
    /// Links with a connection, and those with calls that wait for one.
    links: Mutex<HashMap<(SocketAddr, RpcLane), Arc<CallLink>>>,
    /// Throttles the warning about a server's connection limit.
    over_limit: LogThrottle,
}

/// Why a connection ended.
type Broken = Box<dyn std::error::Error + Send + Sync>;

impl Client {
    /// A client over TCP, without encryption. Calls need a Tokio runtime.
    #[must_use]
    pub fn new(options: ClientOptions) -> Self {
        Self::with(Tcp::default(), options)
    }
}

impl<D: Dial> Client<D> {
    /// A client over other streams.
    #[must_use]
    pub fn with(dial: D, options: ClientOptions) -> Self {
        let (links, over_limit) = (Mutex::default(), LogThrottle::default());
        let shared = Arc::new(ClientInner { dial, options, links, over_limit });
        Self { shared, tasks: Mutex::default() }
    }

    /// Queues a call, for a new connection if there is none.
    fn begin(&self, to: SocketAddr, call: RpcCall, deadline: Instant) -> PendingCall {
        let lane = call.method.lane();
        let mut links = lock(&self.shared.links);
        if let Some(link) = links.get(&(to, lane)) {
            return link.begin(call, deadline);
        }
        let link = Arc::new(CallLink::new(to));
        let pending = link.begin(call, deadline);
        links.insert((to, lane), Arc::clone(&link));
        drop(links);
        let shared = Arc::clone(&self.shared);
        let mut tasks = lock(&self.tasks);
        while tasks.try_join_next().is_some() {}
        tasks.spawn(in_current_process(async move {
            let mut part = TaskSupervisor::new("RPC client", &CancellationToken::new());
            while part.should_restart_after(shared.keep(to, lane, &link)).await {
                link.lose("the connection met a bug");
            }
        }));
        pending
    }
}

impl<D: Dial> RpcTransport for Client<D> {
    fn call(&self, to: SocketAddr, call: RpcCall) -> RpcFuture<'_> {
        Box::pin(async move {
            let bytes = call.body.len();
            if RPC_BODY_BYTES_MAX < bytes {
                let reason = format!("a call of {bytes} bytes is more than {RPC_BODY_BYTES_MAX}");
                return Err(RpcError::Refused(reason));
            }
            let begun = Instant::now();
            let deadline = begun + call.timeout.min(TIMEOUT_MAX);
            let sent_by = deadline.min(begun + call.connect_timeout.min(TIMEOUT_MAX));
            let mut pending = self.begin(to, call, deadline);
            match timeout_at(sent_by, &mut pending.answer).await {
                Ok(Ok(answer)) => return answer,
                Err(_) if pending.has_connection() => {}
                Ok(Err(_)) | Err(_) => return Err(pending.expire()),
            }
            match timeout_at(deadline, &mut pending.answer).await {
                Ok(Ok(answer)) => answer,
                // Nobody drops the other half without an answer, unless the program ends.
                Ok(Err(_)) | Err(_) => Err(pending.expire()),
            }
        })
    }
}

impl<D: Dial> ClientInner<D> {
    /// Keeps a link connected for as long as it has a connection or calls.
    async fn keep(&self, to: SocketAddr, lane: RpcLane, link: &Arc<CallLink>) {
        loop {
            let hello = Hello::new(lane, self.options.own);
            if let Some(stream) = dial::reach(&self.dial, to, hello, &self.over_limit, link).await {
                let Err(broken) = converse(Wire::new(stream), link).await;
                tracing::debug!(%to, ?lane, reason = %broken, "lost an RPC connection");
                link.lose(&broken.to_string());
                (self.options.lost)(to);
            }
            // Under this lock, so that no call is queued for a link that nobody serves any more.
            let mut links = lock(&self.links);
            if link.is_empty() {
                links.remove(&(to, lane));
                return;
            }
        }
    }
}

/// Sends calls and takes answers until the connection breaks.
async fn converse<S>(mut wire: Wire<S>, link: &CallLink) -> Result<std::convert::Infallible, Broken>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    // Ticks are counted instead of time: an agent that was paused itself must not take the others for dead.
    let mut ticks = interval(ALIVE_TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut silent_ticks = 0;
    loop {
        while let Some(frame) = wire.next()? {
            take(frame, link)?;
        }
        let is_waited_for = link.send(&mut wire);
        tokio::select! {
            // What is there is read before silence is counted.
            biased;
            exchanged = wire.exchange(true) => {
                if exchanged?.has_read {
                    silent_ticks = 0;
                }
            }
            () = link.filled(), if wire.has_room() => {}
            _ = ticks.tick(), if is_waited_for => {
                silent_ticks += 1;
                if SILENT_TICKS_MAX < silent_ticks {
                    return Err("it stopped answering".into());
                }
            }
        }
    }
}

/// Hands an answer to its caller.
fn take(frame: Frame, link: &CallLink) -> Result<(), Broken> {
    let text = |reason: Bytes| String::from_utf8_lossy(&reason).into_owned();
    match frame {
        Frame::Answer { id, body } => link.settle(id, Ok(body)),
        Frame::Refusal { id, reason } => link.settle(id, Err(RpcError::Refused(text(reason)))),
        Frame::Failure { id, reason } => link.settle(id, Err(link.unanswered(text(reason)))),
        Frame::Alive => {}
        Frame::Call { .. } | Frame::Cancel { .. } => {
            return Err("it sent a call where answers are expected".into());
        }
    }
    Ok(())
}

/// Ticks without a sign of life while a call waits, after which the connection counts as broken. A server that works says
/// something every second tick.
const SILENT_TICKS_MAX: u32 = 4;

/// The longest that a call waits: a number that any clock can add.
const TIMEOUT_MAX: Duration = Duration::from_secs(3_600);
