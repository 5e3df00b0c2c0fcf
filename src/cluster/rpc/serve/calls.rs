//! Calls of one connection → their answers, in the order in which those are ready.

use std::collections::HashMap;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use foldhash::fast::RandomState;
use futures_util::StreamExt as _;
use futures_util::future::{AbortHandle, Abortable};
use futures_util::stream::FuturesUnordered;
use lictor_base::model::limits::{RPC_BODY_BYTES_MAX, RPC_REASON_BYTES_MAX};
use lictor_base::supervise::{CaughtPanic, catch_panic};
use lictor_state::cluster::{RpcError, RpcFuture, RpcHandler, RpcMethod};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::rpc::frame::Frame;

/// The calls that are being answered. All run in the task of the connection, and begin in the order in which they came.
pub(super) struct Calls<'a> {
    answer: &'a dyn RpcHandler,
    /// Which calls this connection may carry.
    may_call: Box<dyn Fn(RpcMethod) -> bool + Send + Sync + 'a>,
    running: FuturesUnordered<Abortable<RunningCall<'a>>>,
    known: HashMap<u64, KnownCall, RandomState>,
    /// What the calls take of the connection's share.
    bytes: usize,
}

struct RunningCall<'a> {
    id: u64,
    answered: RpcFuture<'a>,
}

struct KnownCall {
    abort: AbortHandle,
    /// When the caller stops waiting.
    deadline: Instant,
    /// What the call takes of the lane's share.
    room: OwnedSemaphorePermit,
}

impl<'a> Calls<'a> {
    pub(super) fn new(
        answer: &'a dyn RpcHandler,
        may_call: impl Fn(RpcMethod) -> bool + Send + Sync + 'a,
    ) -> Self {
        let (running, known) = (FuturesUnordered::new(), HashMap::default());
        Self { answer, may_call: Box::new(may_call), running, known, bytes: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Begins a call; returns the answer if there is one without doing anything.
    pub(super) fn begin(
        &mut self,
        id: u64,
        method: u8,
        timeout: Duration,
        body: Bytes,
        room: OwnedSemaphorePermit,
    ) -> Option<Frame> {
        let Some(method) = RpcMethod::from_u8(method) else {
            return Some(refusal(id, &format!("this agent knows no method {method}: update it")));
        };
        if !(self.may_call)(method) {
            return Some(refusal(id, "this connection may not carry such a call"));
        }
        if self.known.contains_key(&id) {
            return Some(refusal(id, "the id of this call is in use"));
        }
        let answered = match catch_panic(|| self.answer.handle(method, body)) {
            Ok(answered) => answered,
            Err(panic) => return Some(bug(id, &panic)),
        };
        let (abort, registration) = AbortHandle::new_pair();
        self.running.push(Abortable::new(RunningCall { id, answered }, registration));
        self.bytes += room.num_permits();
        self.known.insert(id, KnownCall { abort, deadline: Instant::now() + timeout, room });
        None
    }

    /// Waits for the next answer; nothing if no call is under way.
    pub(super) async fn next(&mut self) -> Option<Frame> {
        loop {
            // Those that were cancelled end too, and have no answer.
            let Ok((id, result)) = self.running.next().await? else { continue };
            self.forget(id);
            return Some(match result {
                Ok(result) => frame(id, result),
                Err(panic) => bug(id, &panic),
            });
        }
    }

    /// Drops a call that its caller gave up.
    pub(super) fn cancel(&mut self, id: u64) {
        if let Some(known) = self.forget(id) {
            known.abort.abort();
        }
    }

    /// Drops those whose time is over. Callers cancel them too; this is for callers that cannot.
    pub(super) fn expire(&mut self) {
        let now = Instant::now();
        let is_over = |(id, known): (&u64, &KnownCall)| (known.deadline <= now).then_some(*id);
        for id in self.known.iter().filter_map(is_over).collect::<Vec<_>>() {
            self.cancel(id);
        }
    }

    fn forget(&mut self, id: u64) -> Option<KnownCall> {
        let known = self.known.remove(&id)?;
        self.bytes -= known.room.num_permits();
        Some(known)
    }
}

impl Future for RunningCall<'_> {
    type Output = (u64, Result<Result<Bytes, RpcError>, CaughtPanic>);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let result = match catch_panic(|| self.answered.as_mut().poll(context)) {
            Ok(Poll::Pending) => return Poll::Pending,
            Ok(Poll::Ready(result)) => Ok(result),
            Err(panic) => Err(panic),
        };
        Poll::Ready((self.id, result))
    }
}

pub(super) fn refusal(id: u64, reason: &str) -> Frame {
    frame(id, Err(RpcError::Refused(reason.to_owned())))
}

fn bug(id: u64, panic: &CaughtPanic) -> Frame {
    tracing::error!(%panic, "a call of another agent met a bug; please report it with this line");
    Frame::Failure { id, reason: reason(format!("a bug ended it: {panic}")) }
}

fn frame(id: u64, result: Result<Bytes, RpcError>) -> Frame {
    match result {
        Ok(body) if RPC_BODY_BYTES_MAX < body.len() => {
            let text =
                format!("its answer has {} bytes, more than {RPC_BODY_BYTES_MAX}", body.len());
            Frame::Failure { id, reason: reason(text) }
        }
        Ok(body) => Frame::Answer { id, body },
        // A call that this agent could not pass on was carried out by nobody.
        Err(fault @ (RpcError::Refused(_) | RpcError::Unsent { .. })) => {
            Frame::Refusal { id, reason: reason(fault.to_string()) }
        }
        Err(fault @ RpcError::Unanswered { .. }) => {
            Frame::Failure { id, reason: reason(fault.to_string()) }
        }
    }
}

fn reason(text: String) -> Bytes {
    let mut reason = Bytes::from(text);
    reason.truncate(RPC_REASON_BYTES_MAX);
    reason
}
