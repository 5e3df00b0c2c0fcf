//! Implements the RPC client, which keeps one connection per peer and traffic class (`RpcLane`).
//!
//! A connection is opened by the first call and stays open. If it breaks, the calls that were
//! already sent fail. Unsent calls wait for the next connection until they time out.

mod queue;

mod dial;

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::limits::RPC_BODY_BYTES_MAX;
use lictor_base::supervise::{LogThrottle, TaskSupervisor, in_current_sim_process};
use lictor_state::cluster::{RpcCall, RpcError, RpcFuture, RpcLane, RpcTransport};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

pub(in crate::rpc) use self::dial::configure_socket;
pub use self::dial::{Dialer, TcpDialer, connect_http};
use self::queue::{CallQueue, PendingCall};
use crate::raft_threads::runtime_for_lane;
use crate::rpc::frame::RpcFrame;
use crate::rpc::framed::FramedStream;
use crate::rpc::handshake::RpcHello;
use crate::rpc::{DisconnectCallback, LIVENESS_TICK};

pub struct RpcClient<D = TcpDialer> {
    shared: Arc<RpcClientInner<D>>,
    /// One task per connection. The tasks are aborted when the client is dropped.
    tasks: Mutex<JoinSet<()>>,
}

#[derive(Clone)]
pub struct RpcClientOptions {
    /// This agent's own RPC address, if any. The peer passes it to its disconnect callback when the
    /// connection breaks.
    pub local_addr: Option<SocketAddr>,
    pub on_disconnect: DisconnectCallback,
}

struct RpcClientInner<D> {
    dialer: D,
    options: RpcClientOptions,
    /// The current value of `options.local_addr`.
    local_addr: watch::Sender<Option<SocketAddr>>,
    /// One queue for each peer and traffic class that has a connection, or calls waiting for one.
    queues: Mutex<HashMap<(SocketAddr, RpcLane), Arc<CallQueue>>>,
    /// Throttles the warning about a server's connection limit.
    limit_warning: LogThrottle,
}

type ConnectionError = Box<dyn std::error::Error + Send + Sync>;

impl RpcClient {
    /// Creates a client that uses TCP without TLS. Calls require a Tokio runtime.
    #[must_use]
    pub fn new(options: RpcClientOptions) -> Self {
        Self::with_dialer(TcpDialer::default(), options)
    }
}

impl<D: Dialer> RpcClient<D> {
    #[must_use]
    pub fn with_dialer(dialer: D, options: RpcClientOptions) -> Self {
        let queues = Mutex::default();
        let limit_warning = LogThrottle::default();
        let local_addr = watch::Sender::new(options.local_addr);
        let shared =
            Arc::new(RpcClientInner { dialer, options, local_addr, queues, limit_warning });
        Self { shared, tasks: Mutex::default() }
    }

    /// Reopens all connections with another address in the handshake. `None` means that the host has
    /// lost its address: calls are then anonymous, so they are no sign of life, and those of Raft fail.
    pub fn set_local_ip(&self, ip: Option<IpAddr>) {
        let port = self.shared.options.local_addr.map(|it| it.port());
        self.shared.local_addr.send_replace(ip.zip(port).map(SocketAddr::from));
    }

    /// Queues a call, and spawns a connection task if there is none for this peer and the call's
    /// traffic class.
    fn enqueue(&self, to: SocketAddr, call: RpcCall, deadline: Instant) -> PendingCall {
        let lane = call.method.traffic_class();
        let mut queues = self.shared.queues.lock();
        if let Some(queue) = queues.get(&(to, lane)) {
            return queue.enqueue(call, deadline);
        }
        let queue = Arc::new(CallQueue::new(to));
        let pending = queue.enqueue(call, deadline);
        queues.insert((to, lane), Arc::clone(&queue));
        drop(queues);
        let shared = Arc::clone(&self.shared);
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        let connection = in_current_sim_process(async move {
            let mut supervisor = TaskSupervisor::new("RPC client", &CancellationToken::new());
            while supervisor
                .run_and_back_off_on_panic(shared.maintain_connection(to, lane, &queue))
                .await
            {
                queue.fail_sent_calls("the connection task panicked");
            }
        });
        tasks.spawn_on(connection, runtime_for_lane(lane).unwrap_or(&Handle::current()));
        pending
    }
}

impl<D: Dialer> RpcTransport for RpcClient<D> {
    fn call(&self, to: SocketAddr, call: RpcCall) -> RpcFuture<'_> {
        Box::pin(async move {
            let bytes = call.body.len();
            if RPC_BODY_BYTES_MAX < bytes {
                let reason =
                    format!("a call of {bytes} bytes exceeds the limit of {RPC_BODY_BYTES_MAX}");
                return Err(RpcError::Refused(reason));
            }
            // A leader that only makes calls would keep its role, but receive no writes.
            let is_lost = self.shared.options.local_addr.is_some()
                && self.shared.local_addr.borrow().is_none();
            if is_lost && call.method.traffic_class() != RpcLane::Requests {
                sleep(call.connect_timeout.min(call.timeout)).await;
                return Err(RpcError::Unsent {
                    to,
                    reason: "this host has lost its address".to_owned(),
                });
            }
            let started = Instant::now();
            let deadline = started + call.timeout.min(TIMEOUT_MAX);
            let send_deadline = deadline.min(started + call.connect_timeout.min(TIMEOUT_MAX));
            let mut pending = self.enqueue(to, call, deadline);
            match timeout_at(send_deadline, &mut pending.response).await {
                Ok(Ok(response)) => return response,
                Err(_) if pending.is_sent_or_connected() => {}
                Ok(Err(_)) | Err(_) => return Err(pending.abandon_after_timeout()),
            }
            match timeout_at(deadline, &mut pending.response).await {
                Ok(Ok(response)) => response,
                // The call timed out. The sender is dropped without a response only when the
                // process exits.
                Ok(Err(_)) | Err(_) => Err(pending.abandon_after_timeout()),
            }
        })
    }
}

impl<D: Dialer> RpcClientInner<D> {
    /// Runs the connection for one peer and traffic class, and reconnects as long as calls are
    /// queued.
    async fn maintain_connection(&self, to: SocketAddr, lane: RpcLane, queue: &Arc<CallQueue>) {
        let mut local_addr = self.local_addr.subscribe();
        loop {
            let hello = RpcHello::new(lane, *local_addr.borrow_and_update());
            let connection = async {
                let stream =
                    dial::connect_with_retry(&self.dialer, to, hello, &self.limit_warning, queue)
                        .await?;
                drive_connection(FramedStream::new(stream), queue).await.err()
            };
            tokio::select! {
                biased;
                Ok(()) = local_addr.changed() => queue.fail_sent_calls("this host's address has changed"),
                cause = connection => if let Some(cause) = cause {
                    tracing::debug!(%to, ?lane, reason = %cause, "lost an RPC connection");
                    queue.fail_sent_calls(&cause.to_string());
                    (self.options.on_disconnect)(to);
                },
            }
            // Check and remove the queue under one lock, so that no call is added to a queue whose
            // task has exited.
            let mut queues = self.queues.lock();
            if queue.is_empty() {
                queues.remove(&(to, lane));
                return;
            }
        }
    }
}

/// Sends calls and dispatches responses until the connection breaks.
async fn drive_connection<S>(
    mut framed: FramedStream<S>,
    queue: &CallQueue,
) -> Result<std::convert::Infallible, ConnectionError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    // Measure how long the peer has sent nothing in timer ticks instead of elapsed time. If this
    // process is suspended, it then does not consider the peer dead when it resumes.
    let mut ticks = interval(LIVENESS_TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut silent_ticks = 0;
    loop {
        while let Some(frame) = framed.next_frame()? {
            deliver_response_frame(frame, queue)?;
        }
        let has_pending = queue.queue_outgoing_frames(&mut framed);
        tokio::select! {
            // Read any available data first, so that a timer tick does not count the peer as
            // unresponsive while its response is waiting.
            biased;
            progress = framed.drive_io(true) => {
                if progress?.has_read {
                    silent_ticks = 0;
                }
            }
            () = queue.wait_for_outgoing_frame(), if framed.has_capacity() => {}
            _ = ticks.tick(), if has_pending => {
                silent_ticks += 1;
                if SILENT_TICKS_MAX < silent_ticks {
                    return Err("it stopped answering".into());
                }
            }
        }
    }
}

/// Delivers a response frame to the waiting caller.
fn deliver_response_frame(frame: RpcFrame, queue: &CallQueue) -> Result<(), ConnectionError> {
    let to_string = |reason: Bytes| String::from_utf8_lossy(&reason).into_owned();
    match frame {
        RpcFrame::Answer { id, body } => queue.complete_call(id, Ok(body)),
        RpcFrame::Refusal { id, reason } => {
            queue.complete_call(id, Err(RpcError::Refused(to_string(reason))));
        }
        RpcFrame::Failure { id, reason } => {
            queue.complete_call(id, Err(queue.unanswered_error(to_string(reason))));
        }
        RpcFrame::Alive => {}
        RpcFrame::Call { .. } | RpcFrame::Cancel { .. } => {
            return Err("it sent a call where answers are expected".into());
        }
    }
    Ok(())
}

/// Number of `LIVENESS_TICK` intervals without received data, while a call is pending, after which
/// the connection is considered dead. A healthy server sends at least a keepalive frame every two
/// intervals.
const SILENT_TICKS_MAX: u32 = 4;

/// Upper bound for call timeouts, so that adding one to an `Instant` cannot overflow.
const TIMEOUT_MAX: Duration = Duration::from_secs(3_600);
