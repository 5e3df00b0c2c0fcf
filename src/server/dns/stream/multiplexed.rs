//! A connection that has a stream for each query → the same bounds as a connection of TCP has.
//!
//! HTTP/2 and QUIC let a client open [`DNS_TCP_IN_FLIGHT_MAX`] streams at a time. A stream that is late or holds
//! too much ends its whole connection; one that the client cancels does not.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use lictor_base::model::limits::DNS_TCP_IN_FLIGHT_MAX;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::server::dns::stream::close_reason::{CloseReason, TimeoutKind};
use crate::server::dns::stream::slots::ConnectionSlot;

/// A connection of HTTP/2 or QUIC.
pub(super) trait MultiplexedConnection {
    type Stream;

    /// Waits for the next stream, and does the connection's own work meanwhile. A cancelled wait loses nothing.
    fn accept(&mut self) -> impl Future<Output = Result<Self::Stream, CloseReason>> + Send;
}

/// Has `exchange` serve each stream, until the connection is to be closed.
pub(super) async fn serve<S: MultiplexedConnection, F: Future<Output = Result<(), CloseReason>>>(
    streams: &mut S,
    exchange: impl Fn(S::Stream) -> F,
    slot: &ConnectionSlot,
    stop: &CancellationToken,
) -> CloseReason {
    let (mut in_flight, mut reason) = (FuturesUnordered::new(), None);
    loop {
        if in_flight.is_empty() {
            match reason {
                Some(reason) => return reason,
                None => slot.mark_idle(),
            }
        }
        tokio::select! {
            // What ends the connection goes first, then answers: no flood of streams puts them off.
            biased;
            () = stop.cancelled(), if reason.is_none() => reason = Some(CloseReason::Stopped),
            () = slot.evicted(), if reason.is_none() => reason = Some(CloseReason::Evicted),
            Some(result) = in_flight.next() => match result {
                Ok(()) | Err(CloseReason::Failed(_)) => {}
                Err(reason) => return reason,
            },
            stream = streams.accept() => match stream {
                Err(reason) => return reason,
                // Cancelled streams make room for new ones while their answers are still being made.
                Ok(_) if 2 * DNS_TCP_IN_FLIGHT_MAX <= in_flight.len() => return CloseReason::Overloaded,
                Ok(_) if reason.is_some() => {}
                Ok(stream) => {
                    slot.mark_busy();
                    in_flight.push(exchange(stream));
                }
            },
            () = sleep(slot.idle_timeout()), if in_flight.is_empty() => return CloseReason::TimeoutKind(TimeoutKind::Idle),
        }
    }
}

/// The bytes that all streams of a connection hold.
pub(super) struct BufferedBytes<'s> {
    slot: &'s ConnectionSlot,
    sum: AtomicUsize,
}

/// The part of one stream, until it is dropped.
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
    /// Notes how many bytes the stream holds now; fails where all connections together hold too many.
    pub(super) fn set_buffered(&mut self, bytes: usize) -> Result<(), CloseReason> {
        // One task polls all streams of a connection.
        let sum = self.total.sum.load(Ordering::Relaxed) - self.bytes + bytes;
        self.total.sum.store(sum, Ordering::Relaxed);
        self.bytes = bytes;
        if self.total.slot.try_set_buffered(sum) { Ok(()) } else { Err(CloseReason::Overloaded) }
    }
}

impl Drop for StreamBufferGuard<'_> {
    fn drop(&mut self) {
        let _ = self.set_buffered(0);
    }
}
