//! Calls to one agent in one lane → frames to send; frames that arrive → answers for the callers.

use std::collections::{BTreeMap, HashMap};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Waker};

use bytes::Bytes;
use foldhash::fast::RandomState;
use lictor_base::model::lock::lock;
use lictor_state::cluster::{RpcCall, RpcError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::rpc::client::dial::NO_ANSWER;
use crate::rpc::frame::Frame;
use crate::rpc::wire::Wire;

/// What callers and the task of the connection share. It outlives connections: a call that was not sent goes out on the
/// next one.
pub(super) struct CallLink {
    to: SocketAddr,
    state: Mutex<LinkState>,
}

#[derive(Default)]
struct LinkState {
    last_id: u64,
    /// Calls that no connection has taken yet, in their order.
    queued: BTreeMap<u64, Queued>,
    /// Callers of those that the other agent may have.
    sent: HashMap<u64, Caller, RandomState>,
    /// Calls that were sent and whose callers left since.
    cancelled: Vec<u64>,
    is_connected: bool,
    /// Why there was no connection the last time.
    fault: Option<String>,
    /// The connection's task, if it waits for something to send.
    waker: Option<Waker>,
}

struct Queued {
    call: RpcCall,
    deadline: Instant,
    caller: Caller,
}

type Caller = oneshot::Sender<Result<Bytes, RpcError>>;

/// A call that waits for its answer. Dropping it takes the call back, or has the other agent drop it.
pub(super) struct PendingCall {
    link: Arc<CallLink>,
    id: u64,
    pub(super) answer: oneshot::Receiver<Result<Bytes, RpcError>>,
}

impl CallLink {
    pub(super) fn new(to: SocketAddr) -> Self {
        let state = LinkState { fault: Some(NO_ANSWER.to_owned()), ..LinkState::default() };
        Self { to, state: Mutex::new(state) }
    }

    pub(super) fn begin(self: &Arc<Self>, call: RpcCall, deadline: Instant) -> PendingCall {
        let (caller, answer) = oneshot::channel();
        let mut state = self.lock();
        state.last_id += 1;
        let id = state.last_id;
        state.queued.insert(id, Queued { call, deadline, caller });
        state.wake();
        PendingCall { link: Arc::clone(self), id, answer }
    }

    /// Waits until there is something to send.
    pub(super) async fn filled(&self) {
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

    /// Hands over what is to be sent, as far as the connection has room for it; returns whether calls wait for answers.
    pub(super) fn send<S>(&self, wire: &mut Wire<S>) -> bool
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut state = self.lock();
        for id in state.cancelled.drain(..) {
            wire.push(Frame::Cancel { id });
        }
        while wire.has_room() {
            let Some((id, Queued { call, deadline, caller })) = state.queued.pop_first() else {
                break;
            };
            let timeout = deadline.saturating_duration_since(Instant::now());
            wire.push(Frame::Call { id, method: call.method as u8, timeout, body: call.body });
            state.sent.insert(id, caller);
        }
        !state.sent.is_empty()
    }

    /// Gives a caller what the other agent says of its call. Nobody waits for those that were cancelled.
    pub(super) fn settle(&self, id: u64, result: Result<Bytes, RpcError>) {
        let caller = self.lock().sent.remove(&id);
        if let Some(caller) = caller {
            let _ = caller.send(result);
        }
    }

    /// The connection broke: calls that were sent stay without an answer, the others wait for the next connection.
    pub(super) fn lose(&self, reason: &str) {
        let mut state = self.lock();
        state.cancelled.clear();
        (state.is_connected, state.fault) = (false, Some(reason.to_owned()));
        let sent = std::mem::take(&mut state.sent);
        drop(state);
        for caller in sent.into_values() {
            let _ = caller.send(Err(self.unanswered(reason.to_owned())));
        }
    }

    /// The other agent lets nobody in. Who can ask another server as well learns it at once; a server waits until this one
    /// is back.
    pub(super) fn refuse(&self, reason: &str) {
        let refused = {
            let mut state = self.lock();
            let queued = std::mem::take(&mut state.queued).into_iter();
            let (refused, queued): (BTreeMap<_, _>, _) =
                queued.partition(|(_, queued)| queued.call.method.is_open_to_clients());
            state.queued = queued;
            refused
        };
        for queued in refused.into_values() {
            let fault = RpcError::Unsent { to: self.to, reason: reason.to_owned() };
            let _ = queued.caller.send(Err(fault));
        }
    }

    /// Remembers why there is no connection, or that there is one.
    pub(super) fn note(&self, fault: Option<String>) {
        let mut state = self.lock();
        (state.is_connected, state.fault) = (fault.is_none(), fault);
    }

    /// Whether no call waits to be sent.
    pub(super) fn is_empty(&self) -> bool {
        self.lock().queued.is_empty()
    }

    pub(super) fn unanswered(&self, reason: String) -> RpcError {
        RpcError::Unanswered { to: self.to, reason }
    }

    fn lock(&self) -> MutexGuard<'_, LinkState> {
        lock(&self.state)
    }
}

impl LinkState {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl PendingCall {
    /// Whether a connection has taken the call, or will once it has room for it.
    pub(super) fn has_connection(&self) -> bool {
        let state = self.link.lock();
        state.is_connected || !state.queued.contains_key(&self.id)
    }

    /// Gives up, because the time of the call is over.
    pub(super) fn expire(&self) -> RpcError {
        let mut state = self.link.lock();
        // Taken out at once: the connection's task must not send what is called unsent.
        if state.queued.remove(&self.id).is_none() {
            return self.link.unanswered("its time is over".to_owned());
        }
        let reason = state.fault.clone().unwrap_or_else(|| "the connection is busy".to_owned());
        RpcError::Unsent { to: self.link.to, reason }
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        let mut state = self.link.lock();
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
    use crate::rpc::fixture::{address, call};

    /// Its caller may send it to another agent.
    #[tokio::test]
    async fn a_call_that_counts_as_unsent_is_never_sent() {
        let link = Arc::new(CallLink::new(address(1)));
        let pending = link.begin(call("once"), Instant::now() + Duration::from_secs(1));
        assert!(!link.is_empty());
        assert!(matches!(pending.expire(), RpcError::Unsent { .. }));
        assert!(link.is_empty());
        drop(pending);
    }
}
