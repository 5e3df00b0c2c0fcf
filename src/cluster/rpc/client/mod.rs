//! Call → answer of another agent, over one connection for each agent and lane.
//!
//! A connection opens at the first call and stays open. If it breaks, the calls that it had sent fail, and the others wait
//! for the next one until their time is over.

mod queue;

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

pub(in crate::rpc) use self::dial::configure_socket;
pub use self::dial::{Dialer, TcpDialer, connect_http};
use self::queue::{CallQueue, PendingCall};
use crate::rpc::frame::RpcFrame;
use crate::rpc::framed::FramedStream;
use crate::rpc::handshake::RpcHello;
use crate::rpc::{DisconnectCallback, LIVENESS_TICK, LogThrottle};

pub struct RpcClient<D = TcpDialer> {
    shared: Arc<RpcClientInner<D>>,
    /// One for each connection. They end with the client.
    tasks: Mutex<JoinSet<()>>,
}

/// What a client says of this agent, and to whom.
#[derive(Clone)]
pub struct RpcClientOptions {
    /// Where this agent's own RPC is reached, if it serves one. The other side reports this address when it loses the
    /// connection.
    pub local_addr: Option<SocketAddr>,
    /// Hears of each connection that breaks.
    pub on_disconnect: DisconnectCallback,
}

struct RpcClientInner<D> {
    dialer: D,
    options: RpcClientOptions,
    /// Links with a connection, and those with calls that wait for one.
    queues: Mutex<HashMap<(SocketAddr, RpcLane), Arc<CallQueue>>>,
    /// Throttles the warning about a server's connection limit.
    limit_warning: LogThrottle,
}

/// Why a connection ended.
type ConnectionError = Box<dyn std::error::Error + Send + Sync>;

impl RpcClient {
    /// A client over TCP, without encryption. Calls need a Tokio runtime.
    #[must_use]
    pub fn new(options: RpcClientOptions) -> Self {
        Self::with_dialer(TcpDialer::default(), options)
    }
}

impl<D: Dialer> RpcClient<D> {
    /// A client over other streams.
    #[must_use]
    pub fn with_dialer(dialer: D, options: RpcClientOptions) -> Self {
        let (queues, limit_warning) = (Mutex::default(), LogThrottle::default());
        let shared = Arc::new(RpcClientInner { dialer, options, queues, limit_warning });
        Self { shared, tasks: Mutex::default() }
    }

    /// Queues a call, for a new connection if there is none.
    fn enqueue(&self, to: SocketAddr, call: RpcCall, deadline: Instant) -> PendingCall {
        let lane = call.method.lane();
        let mut queues = lock(&self.shared.queues);
        if let Some(queue) = queues.get(&(to, lane)) {
            return queue.enqueue(call, deadline);
        }
        let queue = Arc::new(CallQueue::new(to));
        let pending = queue.enqueue(call, deadline);
        queues.insert((to, lane), Arc::clone(&queue));
        drop(queues);
        let shared = Arc::clone(&self.shared);
        let mut tasks = lock(&self.tasks);
        while tasks.try_join_next().is_some() {}
        tasks.spawn(in_current_process(async move {
            let mut supervisor = TaskSupervisor::new("RPC client", &CancellationToken::new());
            while supervisor
                .should_restart_after(shared.maintain_connection(to, lane, &queue))
                .await
            {
                queue.fail_sent_calls("the connection met a bug");
            }
        }));
        pending
    }
}

impl<D: Dialer> RpcTransport for RpcClient<D> {
    fn call(&self, to: SocketAddr, call: RpcCall) -> RpcFuture<'_> {
        Box::pin(async move {
            let bytes = call.body.len();
            if RPC_BODY_BYTES_MAX < bytes {
                let reason = format!("a call of {bytes} bytes is more than {RPC_BODY_BYTES_MAX}");
                return Err(RpcError::Refused(reason));
            }
            let started = Instant::now();
            let deadline = started + call.timeout.min(TIMEOUT_MAX);
            let send_deadline = deadline.min(started + call.connect_timeout.min(TIMEOUT_MAX));
            let mut pending = self.enqueue(to, call, deadline);
            match timeout_at(send_deadline, &mut pending.response).await {
                Ok(Ok(response)) => return response,
                Err(_) if pending.has_connection() => {}
                Ok(Err(_)) | Err(_) => return Err(pending.expire()),
            }
            match timeout_at(deadline, &mut pending.response).await {
                Ok(Ok(response)) => response,
                // Nobody drops the other half without an answer, unless the program ends.
                Ok(Err(_)) | Err(_) => Err(pending.expire()),
            }
        })
    }
}

impl<D: Dialer> RpcClientInner<D> {
    /// Keeps a link connected for as long as it has a connection or calls.
    async fn maintain_connection(&self, to: SocketAddr, lane: RpcLane, queue: &Arc<CallQueue>) {
        loop {
            let hello = RpcHello::new(lane, self.options.local_addr);
            if let Some(stream) =
                dial::connect_with_retry(&self.dialer, to, hello, &self.limit_warning, queue).await
            {
                let Err(cause) = drive_connection(FramedStream::new(stream), queue).await;
                tracing::debug!(%to, ?lane, reason = %cause, "lost an RPC connection");
                queue.fail_sent_calls(&cause.to_string());
                (self.options.on_disconnect)(to);
            }
            // Under this lock, so that no call is queued for a link that nobody serves any more.
            let mut queues = lock(&self.queues);
            if queue.is_empty() {
                queues.remove(&(to, lane));
                return;
            }
        }
    }
}

/// Sends calls and takes answers until the connection breaks.
async fn drive_connection<S>(
    mut framed: FramedStream<S>,
    queue: &CallQueue,
) -> Result<std::convert::Infallible, ConnectionError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    // Ticks are counted instead of time: an agent that was paused itself must not take the others for dead.
    let mut ticks = interval(LIVENESS_TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut silent_ticks = 0;
    loop {
        while let Some(frame) = framed.next_frame()? {
            dispatch_frame(frame, queue)?;
        }
        let has_pending = queue.write_frames(&mut framed);
        tokio::select! {
            // What is there is read before silence is counted.
            biased;
            progress = framed.drive_io(true) => {
                if progress?.has_read {
                    silent_ticks = 0;
                }
            }
            () = queue.wait_for_outgoing(), if framed.has_capacity() => {}
            _ = ticks.tick(), if has_pending => {
                silent_ticks += 1;
                if SILENT_TICKS_MAX < silent_ticks {
                    return Err("it stopped answering".into());
                }
            }
        }
    }
}

/// Hands an answer to its caller.
fn dispatch_frame(frame: RpcFrame, queue: &CallQueue) -> Result<(), ConnectionError> {
    let to_string = |reason: Bytes| String::from_utf8_lossy(&reason).into_owned();
    match frame {
        RpcFrame::Answer { id, body } => queue.complete_call(id, Ok(body)),
        RpcFrame::Refusal { id, reason } => {
            queue.complete_call(id, Err(RpcError::Refused(to_string(reason))))
        }
        RpcFrame::Failure { id, reason } => {
            queue.complete_call(id, Err(queue.unanswered_error(to_string(reason))))
        }
        RpcFrame::Alive => {}
        RpcFrame::Call { .. } | RpcFrame::Cancel { .. } => {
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
