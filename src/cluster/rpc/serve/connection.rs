//! Drives the server side of one RPC connection: reads calls and writes their responses.

use std::error::Error;
use std::future::poll_fn;
use std::sync::Arc;

use lictor_base::model::limits::{RPC_CALL_OVERHEAD_BYTES, RPC_CONNECTION_BYTES_MAX};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Interval, MissedTickBehavior, interval};
use tokio_util::sync::{CancellationToken, PollSemaphore};

use crate::rpc::LIVENESS_TICK;
use crate::rpc::frame::{FrameKind, RpcFrame};
use crate::rpc::framed::{FramedStream, IoProgress};
use crate::rpc::serve::STOPPING_MESSAGE;
use crate::rpc::serve::calls::{ActiveCalls, refusal_frame};

pub(super) struct RpcServerConnection<'a, S> {
    framed: FramedStream<S>,
    calls: ActiveCalls<'a>,
    /// The memory budget in bytes, shared by all connections of the same RPC traffic class.
    lane_budget: PollSemaphore,
    /// The memory reserved from `lane_budget` for the next call.
    permit: Option<OwnedSemaphorePermit>,
    ticks: Interval,
    /// Number of `LIVENESS_TICK` intervals since the server last wrote any data.
    silent_ticks: u32,
    /// Number of `LIVENESS_TICK` intervals since the peer last sent data while a frame is
    /// incomplete.
    read_stall_ticks: u32,
    /// Number of `LIVENESS_TICK` intervals since the peer last accepted data while writes are
    /// pending.
    write_stall_ticks: u32,
    /// Whether the client has sent data since the server last wrote any, so that the client may be
    /// waiting for a response.
    owes_reply: bool,
}

enum NextFrame {
    /// No complete frame is buffered.
    Incomplete,
    /// The next frame is a call, which must reserve `bytes` from the memory budgets before it is
    /// read.
    Call { bytes: usize },
}

impl<'a, S: AsyncRead + AsyncWrite + Unpin> RpcServerConnection<'a, S> {
    /// Creates a connection that reserves the memory of its `calls` from `lane_budget`.
    pub(super) fn new(stream: S, calls: ActiveCalls<'a>, lane_budget: &Arc<Semaphore>) -> Self {
        let mut ticks = interval(LIVENESS_TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            framed: FramedStream::new(stream),
            calls,
            lane_budget: PollSemaphore::new(Arc::clone(lane_budget)),
            permit: None,
            ticks,
            silent_ticks: 0,
            read_stall_ticks: 0,
            write_stall_ticks: 0,
            owes_reply: false,
        }
    }

    /// Serves calls until `stop` is cancelled, then finishes the calls in flight and refuses new
    /// ones.
    ///
    /// # Errors
    /// Returns an error if the connection breaks or the peer violates the protocol.
    pub(super) async fn run(
        &mut self,
        stop: &CancellationToken,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        loop {
            let next = self.process_frames(stop)?;
            let (needs_permit, bytes) = match next {
                NextFrame::Incomplete => (false, 0),
                NextFrame::Call { bytes } => (true, bytes),
            };
            let is_full = RPC_CONNECTION_BYTES_MAX < self.calls.reserved_bytes() + bytes;
            let can_start = self.framed.has_capacity() && (!is_full || self.calls.is_empty());
            let is_stopping = stop.is_cancelled();
            if is_stopping && self.calls.is_empty() && self.framed.is_flushed() {
                return Ok(());
            }
            let is_busy = self.owes_reply
                || !self.calls.is_empty()
                || !self.framed.is_flushed()
                || self.framed.has_partial_frame();
            tokio::select! {
                // Handle all ready responses and received calls before the next write, so that it
                // batches as many frames as possible.
                biased;
                Some(answer) = self.calls.next_response() => self.framed.queue_frame(answer),
                permit = reserve_call_memory(&mut self.lane_budget, bytes), if needs_permit && can_start => self.permit = permit,
                progress = self.framed.drive_io(!needs_permit) => self.reset_idle_and_stall_timers(progress?),
                _ = self.ticks.tick(), if is_busy => self.check_timeouts_and_send_keepalive(needs_permit)?,
                () = stop.cancelled(), if !is_stopping => {}
            }
        }
    }

    /// Processes the buffered frames, stopping at a call that has no memory reserved yet.
    fn process_frames(
        &mut self,
        stop: &CancellationToken,
    ) -> Result<NextFrame, Box<dyn Error + Send + Sync>> {
        while let Some(header) = self.framed.peek_header()? {
            if header.kind == FrameKind::Call && self.permit.is_none() {
                return Ok(NextFrame::Call { bytes: header.body_bytes + RPC_CALL_OVERHEAD_BYTES });
            }
            let Some(frame) = self.framed.next_frame()? else { break };
            match (frame, self.permit.take()) {
                (RpcFrame::Call { id, .. }, _) if stop.is_cancelled() => {
                    self.framed.queue_frame(refusal_frame(id, STOPPING_MESSAGE));
                }
                (RpcFrame::Call { id, method, timeout, body }, Some(permit)) => {
                    if let Some(answer) = self.calls.start(id, method, timeout, body, permit) {
                        self.framed.queue_frame(answer);
                    }
                }
                (RpcFrame::Cancel { id }, _) => self.calls.cancel(id),
                _ => return Err("it sent an answer where calls are expected".into()),
            }
        }
        Ok(NextFrame::Incomplete)
    }

    fn reset_idle_and_stall_timers(&mut self, progress: IoProgress) {
        if progress.has_written {
            self.silent_ticks = 0;
            self.write_stall_ticks = 0;
            self.owes_reply = false;
        }
        if progress.has_read {
            self.read_stall_ticks = 0;
            self.owes_reply = true;
        }
    }

    /// Cancels expired calls, sends a keepalive if one is due, and fails if the client has stopped
    /// reading or has stopped sending in the middle of a frame. The latter is ignored if
    /// `is_read_paused` is set, because then the server itself is not reading.
    fn check_timeouts_and_send_keepalive(
        &mut self,
        is_read_paused: bool,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.calls.cancel_expired();
        self.silent_ticks += 1;
        if SILENT_TICKS_MAX <= self.silent_ticks && self.framed.is_flushed() {
            self.framed.queue_frame(RpcFrame::Alive);
        }
        let count = |is_waiting, ticks| if is_waiting { ticks + 1 } else { 0 };
        self.read_stall_ticks =
            count(self.framed.has_partial_frame() && !is_read_paused, self.read_stall_ticks);
        self.write_stall_ticks = count(!self.framed.is_flushed(), self.write_stall_ticks);
        if STALLED_TICKS_MAX < self.read_stall_ticks.max(self.write_stall_ticks) {
            return Err("it stopped in the middle of a message".into());
        }
        Ok(())
    }
}

/// Reserves `bytes` from the memory budget of the connection's traffic class. If cancelled and
/// called again, it keeps its position in the semaphore's queue.
async fn reserve_call_memory(
    lane_budget: &mut PollSemaphore,
    bytes: usize,
) -> Option<OwnedSemaphorePermit> {
    let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
    poll_fn(|context| lane_budget.poll_acquire_many(context, bytes)).await
}

/// Number of `LIVENESS_TICK` intervals without a write after which a waiting client is sent an
/// `Alive` frame.
const SILENT_TICKS_MAX: u32 = 2;

/// Number of `LIVENESS_TICK` intervals for which a peer may stall, in the middle of a frame or by
/// not reading, before it is disconnected.
const STALLED_TICKS_MAX: u32 = 20;
