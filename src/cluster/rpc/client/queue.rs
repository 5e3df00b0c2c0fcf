//! Queues the outgoing calls for one peer and traffic class, and matches responses to their
//! callers.

use std::collections::{BTreeMap, HashMap};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::Bytes;
use foldhash::fast::RandomState;
use lictor_state::cluster::{RpcCall, RpcError};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::rpc::client::dial::NO_ANSWER_MESSAGE;
use crate::rpc::frame::RpcFrame;
use crate::rpc::framed::FramedStream;

/// The state shared between callers and the connection task. It outlives a connection, so unsent
/// calls are sent on the next one.
pub(super) struct CallQueue {
    to: SocketAddr,
    state: Mutex<CallQueueState>,
}

#[derive(Default)]
struct CallQueueState {
    last_id: u64,
    /// Calls that have not been handed to a connection yet, ordered by ID.
    queued: BTreeMap<u64, QueuedCall>,
    /// Reply channels of the calls that the peer may have received.
    sent: HashMap<u64, ReplySender, RandomState>,
    /// IDs of sent calls that their callers have dropped, for which a `Cancel` frame is due.
    cancelled: Vec<u64>,
    is_connected: bool,
    /// The most recent connection error, or `None` while connected.
    last_error: Option<String>,
    /// Wakes the connection task when there is something to send.
    waker: Option<Waker>,
}

struct QueuedCall {
    call: RpcCall,
    deadline: Instant,
    reply_tx: ReplySender,
}

type ReplySender = oneshot::Sender<Result<Bytes, RpcError>>;

/// A call that is waiting for its response. Dropping it removes the call from the queue, or cancels
/// it on the peer.
pub(super) struct PendingCall {
    queue: Arc<CallQueue>,
    id: u64,
    pub(super) response: oneshot::Receiver<Result<Bytes, RpcError>>,
}

impl CallQueue {
    pub(super) fn new(to: SocketAddr) -> Self {
        let state = CallQueueState {
            last_error: Some(NO_ANSWER_MESSAGE.to_owned()),
            ..CallQueueState::default()
        };
        Self { to, state: Mutex::new(state) }
    }

    pub(super) fn enqueue(self: &Arc<Self>, call: RpcCall, deadline: Instant) -> PendingCall {
        let (reply_tx, response) = oneshot::channel();
        let mut state = self.lock();
        state.last_id += 1;
        let id = state.last_id;
        state.queued.insert(id, QueuedCall { call, deadline, reply_tx });
        state.wake();
        PendingCall { queue: Arc::clone(self), id, response }
    }

    /// Waits until a call or a cancellation is ready to be sent.
    pub(super) async fn wait_for_outgoing_frame(&self) {
        poll_fn(|context| {
            let mut state = self.lock();
            if !state.queued.is_empty() || !state.cancelled.is_empty() {
                return Poll::Ready(());
            }
            state.waker = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Moves cancellations and queued calls into the connection's write buffer while it has
    /// capacity. Returns whether any sent call awaits a response.
    pub(super) fn queue_outgoing_frames<S>(&self, framed: &mut FramedStream<S>) -> bool
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut state = self.lock();
        for id in state.cancelled.drain(..) {
            framed.queue_frame(RpcFrame::Cancel { id });
        }
        while framed.has_capacity() {
            let Some((id, QueuedCall { call, deadline, reply_tx })) = state.queued.pop_first()
            else {
                break;
            };
            let timeout = deadline.saturating_duration_since(Instant::now());
            framed.queue_frame(RpcFrame::Call {
                id,
                method: call.method as u8,
                timeout,
                body: call.body,
            });
            state.sent.insert(id, reply_tx);
        }
        !state.sent.is_empty()
    }

    /// Delivers a result to its caller. Results of cancelled calls are discarded.
    pub(super) fn complete_call(&self, id: u64, result: Result<Bytes, RpcError>) {
        let reply_tx = self.lock().sent.remove(&id);
        if let Some(reply_tx) = reply_tx {
            let _ = reply_tx.send(result);
        }
    }

    /// Fails all sent calls after the connection broke. Unsent calls stay queued for the next
    /// connection.
    pub(super) fn fail_sent_calls(&self, reason: &str) {
        let mut state = self.lock();
        state.cancelled.clear();
        state.is_connected = false;
        state.last_error = Some(reason.to_owned());
        let sent = std::mem::take(&mut state.sent);
        drop(state);
        for reply_tx in sent.into_values() {
            let _ = reply_tx.send(Err(self.unanswered_error(reason.to_owned())));
        }
    }

    /// After a refused connection, fails the queued calls whose methods are open to client agents,
    /// so that the callers can try another server immediately. Calls of server-only methods stay
    /// queued until the peer is back.
    pub(super) fn fail_calls_that_can_fail_over(&self, reason: &str) {
        let refused = {
            let mut state = self.lock();
            let queued = std::mem::take(&mut state.queued).into_iter();
            let (refused, queued): (BTreeMap<_, _>, _) =
                queued.partition(|(_, queued)| queued.call.method.is_callable_by_any_agent());
            state.queued = queued;
            refused
        };
        for queued in refused.into_values() {
            let error = RpcError::Unsent { to: self.to, reason: reason.to_owned() };
            let _ = queued.reply_tx.send(Err(error));
        }
    }

    /// Records the result of a connection attempt. `None` means success.
    pub(super) fn record_connect_result(&self, error: Option<String>) {
        let mut state = self.lock();
        state.is_connected = error.is_none();
        state.last_error = error;
    }

    /// Returns whether there are no unsent calls.
    pub(super) fn is_empty(&self) -> bool {
        self.lock().queued.is_empty()
    }

    pub(super) fn unanswered_error(&self, reason: String) -> RpcError {
        RpcError::Unanswered { to: self.to, reason }
    }

    fn lock(&self) -> MutexGuard<'_, CallQueueState> {
        self.state.lock()
    }
}

impl CallQueueState {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl PendingCall {
    /// Returns whether the call was already sent, or an open connection will send it once it has
    /// capacity.
    pub(super) fn is_sent_or_connected(&self) -> bool {
        let state = self.queue.lock();
        state.is_connected || !state.queued.contains_key(&self.id)
    }

    /// Abandons the call after a timeout, and returns the error to report.
    pub(super) fn abandon_after_timeout(&self) -> RpcError {
        let mut state = self.queue.lock();
        // Dequeue the call now, so that the connection task cannot send a call that was reported as
        // unsent.
        if state.queued.remove(&self.id).is_none() {
            return self.queue.unanswered_error("the call timed out".to_owned());
        }
        let reason =
            state.last_error.clone().unwrap_or_else(|| "the connection is busy".to_owned());
        RpcError::Unsent { to: self.queue.to, reason }
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        let mut state = self.queue.lock();
        if state.queued.remove(&self.id).is_none() && state.sent.remove(&self.id).is_some() {
            state.cancelled.push(self.id);
            state.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::rpc::fixture::{server_address, test_call};

    /// A call that was reported as unsent must never be sent later, because the caller may retry it
    /// on another server.
    #[tokio::test]
    async fn call_reported_as_unsent_is_never_sent() {
        let queue = Arc::new(CallQueue::new(server_address(1)));
        let pending = queue.enqueue(test_call("once"), Instant::now() + Duration::from_secs(1));
        assert!(!queue.is_empty());
        assert!(matches!(pending.abandon_after_timeout(), RpcError::Unsent { .. }));
        assert!(queue.is_empty());
        drop(pending);
    }
}
