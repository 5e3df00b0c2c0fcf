//! Applies the timeouts and buffer limits of DNS over TCP to HTTP/2 and QUIC connections, which use
//! one stream per query.
//!
//! Their clients may open `DNS_TCP_IN_FLIGHT_MAX` streams at a time. A stream that times out or
//! buffers too much closes the whole connection. A stream that the client cancels does not.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use lictor_base::model::limits::DNS_TCP_IN_FLIGHT_MAX;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::dns::stream::close_reason::{CloseReason, TimeoutKind};
use crate::dns::stream::slots::ConnectionSlot;

/// An HTTP/2 or QUIC connection.
pub(super) trait MultiplexedConnection {
    type Stream;

    /// Waits for the next stream while driving the connection. This method is cancel safe.
    fn accept(&mut self) -> impl Future<Output = Result<Self::Stream, CloseReason>> + Send;
}

/// Calls `exchange`, which reads one query and writes its replies, for each incoming stream until
/// the connection has to be closed.
pub(super) async fn serve<S: MultiplexedConnection, F: Future<Output = Result<(), CloseReason>>>(
    streams: &mut S,
    exchange: impl Fn(S::Stream) -> F,
    slot: &ConnectionSlot,
    stop: &CancellationToken,
) -> CloseReason {
    let mut in_flight = FuturesUnordered::new();
    let mut reason = None;
    loop {
        if in_flight.is_empty() {
            match reason {
                Some(reason) => return reason,
                None => slot.mark_idle(),
            }
        }
        tokio::select! {
            // Check shutdown and eviction first and finished answers next, so that a flood of
            // streams cannot starve either.
            biased;
            () = stop.cancelled(), if reason.is_none() => reason = Some(CloseReason::Stopped),
            () = slot.wait_for_eviction(), if reason.is_none() => reason = Some(CloseReason::Evicted),
            Some(result) = in_flight.next() => match result {
                Ok(()) | Err(CloseReason::Failed(_)) => {}
                Err(reason) => return reason,
            },
            stream = streams.accept() => match stream {
                Err(reason) => return reason,
                // A cancelled stream no longer counts toward the protocol's stream limit, but its
                // answer may still be in progress. Limit the answers in progress too, or a client
                // could accumulate them by opening and cancelling streams.
                Ok(_) if 2 * DNS_TCP_IN_FLIGHT_MAX <= in_flight.len() => return CloseReason::Overloaded,
                Ok(_) if reason.is_some() => {}
                Ok(stream) => {
                    slot.mark_busy();
                    in_flight.push(exchange(stream));
                }
            },
            () = sleep(slot.idle_timeout()), if in_flight.is_empty() => return CloseReason::Timeout(TimeoutKind::Idle),
        }
    }
}

/// Tracks the bytes buffered by all streams of one connection.
pub(super) struct BufferedBytes<'s> {
    slot: &'s ConnectionSlot,
    sum: AtomicUsize,
}

/// One stream's share of a connection's buffered bytes, released on drop.
pub(super) struct StreamBufferGuard<'s> {
    total: &'s BufferedBytes<'s>,
    bytes: usize,
}

impl<'s> BufferedBytes<'s> {
    pub(super) fn new(slot: &'s ConnectionSlot) -> Self {
        Self { slot, sum: AtomicUsize::new(0) }
    }

    pub(super) fn track_stream(&'s self) -> StreamBufferGuard<'s> {
        StreamBufferGuard { total: self, bytes: 0 }
    }
}

impl StreamBufferGuard<'_> {
    /// Records how many bytes the stream has buffered. Fails if this connection buffers a large
    /// amount while all connections together exceed `DNS_TCP_BUFFERED_BYTES_MAX`.
    pub(super) fn set_buffered_bytes(&mut self, bytes: usize) -> Result<(), CloseReason> {
        // A separate load and store is safe, because one task polls all streams of a connection.
        let sum = self.total.sum.load(Ordering::Relaxed) - self.bytes + bytes;
        self.total.sum.store(sum, Ordering::Relaxed);
        self.bytes = bytes;
        if self.total.slot.try_set_buffered_bytes(sum) {
            Ok(())
        } else {
            Err(CloseReason::Overloaded)
        }
    }
}

impl Drop for StreamBufferGuard<'_> {
    fn drop(&mut self) {
        let _ = self.set_buffered_bytes(0);
    }
}
