//! Runs the calls of one RPC connection concurrently, and yields their responses as they complete.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use foldhash::fast::RandomState;
use futures_util::StreamExt as _;
use futures_util::future::{AbortHandle, Abortable};
use futures_util::stream::FuturesUnordered;
use lictor_base::model::limits::{RPC_BODY_BYTES_MAX, RPC_REASON_BYTES_MAX};
use lictor_base::model::marker::UNKNOWN_RPC_METHOD;
use lictor_base::supervise::{CaughtPanic, catch_panic};
use lictor_state::cluster::{RpcError, RpcFuture, RpcHandler, RpcMethod};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::rpc::frame::RpcFrame;

/// The calls in progress on one connection. They all run in the connection's task, and start in the
/// order of arrival.
pub(super) struct ActiveCalls<'a> {
    handler: &'a dyn RpcHandler,
    /// The address that the peer has sent in the handshake.
    caller: Option<SocketAddr>,
    /// Decides which methods this connection may call.
    is_allowed: Box<dyn Fn(RpcMethod) -> bool + Send + Sync + 'a>,
    running: FuturesUnordered<Abortable<RunningCall<'a>>>,
    handles: HashMap<u64, CallHandle, RandomState>,
    /// The bytes that these calls have reserved from the connection's memory budget.
    reserved_bytes: usize,
}

struct RunningCall<'a> {
    id: u64,
    future: RpcFuture<'a>,
}

struct CallHandle {
    abort: AbortHandle,
    /// When the caller's timeout expires.
    deadline: Instant,
    /// The memory that the call has reserved from the budget shared by all connections of its
    /// traffic class.
    permit: OwnedSemaphorePermit,
}

impl<'a> ActiveCalls<'a> {
    pub(super) fn new(
        handler: &'a dyn RpcHandler,
        caller: Option<SocketAddr>,
        is_allowed: impl Fn(RpcMethod) -> bool + Send + Sync + 'a,
    ) -> Self {
        let running = FuturesUnordered::new();
        let handles = HashMap::default();
        Self {
            handler,
            caller,
            is_allowed: Box::new(is_allowed),
            running,
            handles,
            reserved_bytes: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.handles.is_empty()
    }

    pub(super) fn reserved_bytes(&self) -> usize {
        self.reserved_bytes
    }

    /// Starts handling a call. Returns the response frame if the call is refused or its handler
    /// panics immediately.
    ///
    /// Agents of earlier lictor releases look for "knows no method" in the refusal of an unknown
    /// method, so that text must not change.
    pub(super) fn start(
        &mut self,
        id: u64,
        method: u8,
        timeout: Duration,
        body: Bytes,
        permit: OwnedSemaphorePermit,
    ) -> Option<RpcFrame> {
        let Some(method) = RpcMethod::from_u8(method) else {
            return Some(refusal_frame(
                id,
                &format!("this agent {UNKNOWN_RPC_METHOD} {method}: update it"),
            ));
        };
        if !(self.is_allowed)(method) {
            return Some(refusal_frame(id, "this method is not allowed on this connection"));
        }
        if self.handles.contains_key(&id) {
            return Some(refusal_frame(id, "the id of this call is in use"));
        }
        let handle = || match self.caller {
            Some(caller) => self.handler.handle_from(caller, method, body),
            None => self.handler.handle(method, body),
        };
        let future = match catch_panic(handle) {
            Ok(future) => future,
            Err(panic) => return Some(panic_frame(id, &panic)),
        };
        let (abort, registration) = AbortHandle::new_pair();
        self.running.push(Abortable::new(RunningCall { id, future }, registration));
        self.reserved_bytes += permit.num_permits();
        self.handles.insert(id, CallHandle { abort, deadline: Instant::now() + timeout, permit });
        None
    }

    /// Waits for the next call to complete and returns its response, or `None` if no call is in
    /// progress.
    pub(super) async fn next_response(&mut self) -> Option<RpcFrame> {
        loop {
            // Skip cancelled calls, which have no response.
            let Ok((id, result)) = self.running.next().await? else { continue };
            self.remove(id);
            return Some(match result {
                Ok(result) => response_frame(id, result),
                Err(panic) => panic_frame(id, &panic),
            });
        }
    }

    /// Aborts a call without sending a response.
    pub(super) fn cancel(&mut self, id: u64) {
        if let Some(handles) = self.remove(id) {
            handles.abort.abort();
        }
    }

    /// Aborts the calls whose timeout has expired, even if the caller could not send a `Cancel`
    /// frame.
    pub(super) fn cancel_expired(&mut self) {
        let now = Instant::now();
        let is_expired =
            |(id, handles): (&u64, &CallHandle)| (handles.deadline <= now).then_some(*id);
        for id in self.handles.iter().filter_map(is_expired).collect::<Vec<_>>() {
            self.cancel(id);
        }
    }

    fn remove(&mut self, id: u64) -> Option<CallHandle> {
        let handles = self.handles.remove(&id)?;
        self.reserved_bytes -= handles.permit.num_permits();
        Some(handles)
    }
}

impl Future for RunningCall<'_> {
    type Output = (u64, Result<Result<Bytes, RpcError>, CaughtPanic>);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let result = match catch_panic(|| self.future.as_mut().poll(context)) {
            Ok(Poll::Pending) => return Poll::Pending,
            Ok(Poll::Ready(result)) => Ok(result),
            Err(panic) => Err(panic),
        };
        Poll::Ready((self.id, result))
    }
}

pub(super) fn refusal_frame(id: u64, reason: &str) -> RpcFrame {
    response_frame(id, Err(RpcError::Refused(reason.to_owned())))
}

fn panic_frame(id: u64, panic: &CaughtPanic) -> RpcFrame {
    tracing::error!(%panic, "an RPC handler panicked; please report this bug and include this line");
    RpcFrame::Failure { id, reason: truncate_reason(format!("the handler panicked: {panic}")) }
}

fn response_frame(id: u64, result: Result<Bytes, RpcError>) -> RpcFrame {
    match result {
        Ok(body) if RPC_BODY_BYTES_MAX < body.len() => {
            let message = format!(
                "the response has {} bytes, more than the limit of {RPC_BODY_BYTES_MAX}",
                body.len()
            );
            RpcFrame::Failure { id, reason: truncate_reason(message) }
        }
        Ok(body) => RpcFrame::Answer { id, body },
        // The handler tried to forward the call to another server, which refused it or never
        // received it. The call was not executed anywhere, so report it as refused.
        Err(error @ (RpcError::Refused(_) | RpcError::Unsent { .. })) => {
            RpcFrame::Refusal { id, reason: truncate_reason(error.to_string()) }
        }
        Err(error @ RpcError::Unanswered { .. }) => {
            RpcFrame::Failure { id, reason: truncate_reason(error.to_string()) }
        }
    }
}

fn truncate_reason(message: String) -> Bytes {
    let mut reason = Bytes::from(message);
    reason.truncate(RPC_REASON_BYTES_MAX);
    reason
}
