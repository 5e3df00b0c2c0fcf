//! One connection of another agent: reads its calls, writes the answers.

use std::error::Error;
use std::future::poll_fn;
use std::sync::Arc;

use lictor_base::model::limits::{RPC_CALL_OVERHEAD_BYTES, RPC_CONNECTION_BYTES_MAX};
use lictor_state::cluster::{RpcHandler, RpcMethod};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Interval, MissedTickBehavior, interval};
use tokio_util::sync::{CancellationToken, PollSemaphore};

use crate::rpc::ALIVE_TICK;
use crate::rpc::frame::{Frame, FrameKind};
use crate::rpc::serve::calls::{Calls, refusal};
use crate::rpc::wire::{Exchanged, Wire};

/// A connection and its calls.
pub(super) struct CallConversation<'a, S> {
    wire: Wire<S>,
    calls: Calls<'a>,
    /// The share of the lane, in bytes.
    lane: PollSemaphore,
    /// What the next call takes of it.
    room: Option<OwnedSemaphorePermit>,
    ticks: Interval,
    /// Ticks since this agent last sent something.
    mute_ticks: u32,
    /// Ticks since the other agent last sent some of a frame that is not whole.
    unread_ticks: u32,
    /// Ticks since it last took some of what waits for it.
    unwritten_ticks: u32,
    /// Whether the other agent has sent something since this one last did.
    is_addressed: bool,
}

enum Arrived {
    /// No whole frame.
    Nothing,
    /// A call that needs so many bytes of the shares before it is read.
    Call { bytes: usize },
}

impl<'a, S: AsyncRead + AsyncWrite + Unpin> CallConversation<'a, S> {
    /// A connection on which `answer` answers the calls that it may carry, with a share of what its lane may hold.
    pub(super) fn new(
        stream: S,
        answer: &'a dyn RpcHandler,
        may_call: impl Fn(RpcMethod) -> bool + Send + Sync + 'a,
        lane: &Arc<Semaphore>,
    ) -> Self {
        let mut ticks = interval(ALIVE_TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            wire: Wire::new(stream),
            calls: Calls::new(answer, may_call),
            lane: PollSemaphore::new(Arc::clone(lane)),
            room: None,
            ticks,
            mute_ticks: 0,
            unread_ticks: 0,
            unwritten_ticks: 0,
            is_addressed: false,
        }
    }

    /// Answers until the stop; calls that are under way then are finished, and new ones refused.
    ///
    /// # Errors
    /// The connection broke, or the other agent does not keep to the protocol.
    pub(super) async fn run(
        &mut self,
        stop: &CancellationToken,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        loop {
            let arrived = self.take_frames(stop)?;
            let (needs_room, bytes) = match arrived {
                Arrived::Nothing => (false, 0),
                Arrived::Call { bytes } => (true, bytes),
            };
            let is_full = RPC_CONNECTION_BYTES_MAX < self.calls.bytes() + bytes;
            let may_begin = self.wire.has_room() && (!is_full || self.calls.is_empty());
            let is_stopping = stop.is_cancelled();
            if is_stopping && self.calls.is_empty() && self.wire.is_written() {
                return Ok(());
            }
            let is_busy = self.is_addressed
                || !self.calls.is_empty()
                || !self.wire.is_written()
                || self.wire.is_reading();
            tokio::select! {
                // All answers that are ready, and all calls that have arrived, go before the next write, so that it takes
                // as many frames as possible.
                biased;
                Some(answer) = self.calls.next() => self.wire.push(answer),
                room = take_room(&mut self.lane, bytes), if needs_room && may_begin => self.room = room,
                exchanged = self.wire.exchange(!needs_room) => self.note(exchanged?),
                _ = self.ticks.tick(), if is_busy => self.tick(needs_room)?,
                () = stop.cancelled(), if !is_stopping => {}
            }
        }
    }

    /// Takes the frames that have arrived, up to a call without room.
    fn take_frames(
        &mut self,
        stop: &CancellationToken,
    ) -> Result<Arrived, Box<dyn Error + Send + Sync>> {
        while let Some(head) = self.wire.head()? {
            if head.kind == FrameKind::Call && self.room.is_none() {
                return Ok(Arrived::Call { bytes: head.body_bytes + RPC_CALL_OVERHEAD_BYTES });
            }
            let Some(frame) = self.wire.next()? else { break };
            match (frame, self.room.take()) {
                (Frame::Call { id, .. }, _) if stop.is_cancelled() => {
                    self.wire.push(refusal(id, "this agent is about to stop"));
                }
                (Frame::Call { id, method, timeout, body }, Some(room)) => {
                    if let Some(answer) = self.calls.begin(id, method, timeout, body, room) {
                        self.wire.push(answer);
                    }
                }
                (Frame::Cancel { id }, _) => self.calls.cancel(id),
                _ => return Err("it sent an answer where calls are expected".into()),
            }
        }
        Ok(Arrived::Nothing)
    }

    fn note(&mut self, exchanged: Exchanged) {
        if exchanged.has_written {
            (self.mute_ticks, self.unwritten_ticks) = (0, 0);
            self.is_addressed = false;
        }
        if exchanged.has_read {
            self.unread_ticks = 0;
            self.is_addressed = true;
        }
    }

    /// Tells a client that waits that this agent works; ends a connection whose other side neither sends the rest of a
    /// frame nor takes its answers. `is_held`: this side is what does not read.
    fn tick(&mut self, is_held: bool) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.calls.expire();
        self.mute_ticks += 1;
        if MUTE_TICKS_MAX <= self.mute_ticks && self.wire.is_written() {
            self.wire.push(Frame::Alive);
        }
        let count = |is_waiting, ticks| if is_waiting { ticks + 1 } else { 0 };
        self.unread_ticks = count(self.wire.is_reading() && !is_held, self.unread_ticks);
        self.unwritten_ticks = count(!self.wire.is_written(), self.unwritten_ticks);
        if STALLED_TICKS_MAX < self.unread_ticks.max(self.unwritten_ticks) {
            return Err("it stopped in the middle of a message".into());
        }
        Ok(())
    }
}

/// Waits for a share of what the lane may hold. Asked again, it keeps its place in the queue.
async fn take_room(lane: &mut PollSemaphore, bytes: usize) -> Option<OwnedSemaphorePermit> {
    let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
    poll_fn(|context| lane.poll_acquire_many(context, bytes)).await
}

/// Ticks without a word after which a client that waits hears that this agent works.
const MUTE_TICKS_MAX: u32 = 2;

/// Ticks for which the other side may neither send the rest of a frame nor take its answers.
const STALLED_TICKS_MAX: u32 = 20;
