//! A connection that has a stream for each query → the same bounds as a connection of TCP has.
//!
//! HTTP/2 and QUIC let a client open [`DNS_TCP_IN_FLIGHT_MAX`] streams at a time. A stream that is late or holds
//! too much ends its whole connection; one that the client cancels does not.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use lictor_base::model::limits::DNS_TCP_IN_FLIGHT_MAX;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::server::dns::stream::end::{ConnectionEnd, Late};
use crate::server::dns::stream::places::Seat;

/// A connection of HTTP/2 or QUIC.
pub(super) trait Streams {
    type Stream;

    /// Waits for the next stream, and does the connection's own work meanwhile. A cancelled wait loses nothing.
    fn accept(&mut self) -> impl Future<Output = Result<Self::Stream, ConnectionEnd>> + Send;
}

/// Has `exchange` serve each stream, until the connection is to be closed.
pub(super) async fn serve<S: Streams, F: Future<Output = Result<(), ConnectionEnd>>>(
    streams: &mut S,
    exchange: impl Fn(S::Stream) -> F,
    seat: &Seat,
    stop: &CancellationToken,
) -> ConnectionEnd {
    let (mut under_way, mut end) = (FuturesUnordered::new(), None);
    loop {
        if under_way.is_empty() {
            match end {
                Some(end) => return end,
                None => seat.rest(),
            }
        }
        tokio::select! {
            // What ends the connection goes first, then answers: no flood of streams puts them off.
            biased;
            () = stop.cancelled(), if end.is_none() => end = Some(ConnectionEnd::Stopped),
            () = seat.wanted(), if end.is_none() => end = Some(ConnectionEnd::GaveWay),
            Some(done) = under_way.next() => match done {
                Ok(()) | Err(ConnectionEnd::Failed(_)) => {}
                Err(end) => return end,
            },
            stream = streams.accept() => match stream {
                Err(end) => return end,
                // Cancelled streams make room for new ones while their answers are still being made.
                Ok(_) if 2 * DNS_TCP_IN_FLIGHT_MAX <= under_way.len() => return ConnectionEnd::Burden,
                Ok(_) if end.is_some() => {}
                Ok(stream) => {
                    seat.work();
                    under_way.push(exchange(stream));
                }
            },
            () = sleep(seat.idle_timeout()), if under_way.is_empty() => return ConnectionEnd::Late(Late::Query),
        }
    }
}

/// The bytes that all streams of a connection hold.
pub(super) struct HeldBytes<'s> {
    seat: &'s Seat,
    sum: AtomicUsize,
}

/// The part of one stream, until it is dropped.
pub(super) struct HeldPart<'s> {
    all: &'s HeldBytes<'s>,
    bytes: usize,
}

impl<'s> HeldBytes<'s> {
    pub(super) fn new(seat: &'s Seat) -> Self {
        Self { seat, sum: AtomicUsize::new(0) }
    }

    pub(super) fn part(&'s self) -> HeldPart<'s> {
        HeldPart { all: self, bytes: 0 }
    }
}

impl HeldPart<'_> {
    /// Notes how many bytes the stream holds now; fails where all connections together hold too many.
    pub(super) fn set(&mut self, bytes: usize) -> Result<(), ConnectionEnd> {
        // One task polls all streams of a connection.
        let sum = self.all.sum.load(Ordering::Relaxed) - self.bytes + bytes;
        self.all.sum.store(sum, Ordering::Relaxed);
        self.bytes = bytes;
        if self.all.seat.hold(sum) { Ok(()) } else { Err(ConnectionEnd::Burden) }
    }
}

impl Drop for HeldPart<'_> {
    fn drop(&mut self) {
        let _ = self.set(0);
    }
}
