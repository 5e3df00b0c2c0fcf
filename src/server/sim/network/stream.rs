//! Simulates TCP streams, with latency, retransmission and resets.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use lictor_base::network::SimulatedStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use crate::sim::network::{NetworkState, Packet, SharedNetwork};

/// The state of both ends of a simulated TCP connection.
pub(super) struct SimConnection {
    ends: [ConnectionSide; 2],
}

struct ConnectionSide {
    address: SocketAddr,
    /// The ID of the process that owns this end.
    process: u64,
    /// Whether the owning process has closed this end.
    is_closed: bool,
    /// Whether closing this end discards data that has not been delivered.
    discards_on_close: bool,
    /// Segments written by this end and not yet delivered, with their arrival times.
    in_flight: VecDeque<(Instant, StreamSegment)>,
    in_flight_bytes: usize,
    /// The current retransmission timeout, or `None` while the link is up.
    retransmit_timeout: Option<Duration>,
    /// Bytes received but not yet read.
    received: VecDeque<u8>,
    /// Whether the peer's FIN has arrived.
    is_eof: bool,
    is_reset: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

enum StreamSegment {
    Bytes(Vec<u8>),
    Fin,
}

impl StreamSegment {
    fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Fin => 0,
        }
    }
}

impl ConnectionSide {
    fn new((process, address): (u64, SocketAddr)) -> Self {
        Self {
            address,
            process,
            is_closed: false,
            discards_on_close: false,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            retransmit_timeout: None,
            received: VecDeque::new(),
            is_eof: false,
            is_reset: false,
            reader: None,
            writer: None,
        }
    }

    fn wake(&mut self) {
        for waker in [self.reader.take(), self.writer.take()].into_iter().flatten() {
            waker.wake();
        }
    }
}

impl SimConnection {
    pub(super) fn is_owned_by(&self, end: usize, process: u64) -> bool {
        self.ends[end].process == process
    }
}

impl NetworkState {
    /// Connects two processes and returns the stream of each.
    pub(super) fn open_connection(
        &mut self,
        shared: &Arc<SharedNetwork>,
        ends: [(u64, SocketAddr); 2],
    ) -> [SimStream; 2] {
        let connection = self.next_id();
        self.connections.insert(connection, SimConnection { ends: ends.map(ConnectionSide::new) });
        [0, 1].map(|end| SimStream { shared: Arc::clone(shared), connection, end })
    }

    /// Schedules a segment to arrive after all segments sent before it.
    fn send_segment(
        &mut self,
        shared: &SharedNetwork,
        connection: u64,
        end: usize,
        segment: StreamSegment,
    ) {
        let Some(SimConnection { ends }) = self.connections.get(&connection) else { return };
        let [from, to] = [end, 1 - end].map(|end| ends[end].address.ip());
        let length = segment.len();
        let at = Instant::now() + self.link.send_segment(length) + self.random_latency(from, to);
        let Some(SimConnection { ends }) = self.connections.get_mut(&connection) else { return };
        let local = &mut ends[end];
        let at = local.in_flight.back().map_or(at, |(last, _)| at.max(*last));
        let at = at + self.gray.transmission_time(from, to, length);
        local.in_flight.push_back((at, segment));
        self.schedule_packet_arrival(shared, at, Packet::Bytes { connection, end });
    }

    /// Delivers the TCP segments from one side of a connection (`end`, 0 or 1) whose arrival time
    /// has come, or schedules a retransmission if the link is down.
    pub(super) fn deliver_segments(&mut self, shared: &SharedNetwork, connection: u64, end: usize) {
        let now = Instant::now();
        let Some(SimConnection { ends: [one, two] }) = self.connections.get(&connection) else {
            return;
        };
        let (from, to) = if end == 0 { (one, two) } else { (two, one) };
        let from_ip = from.address.ip();
        let to_ip = to.address.ip();
        // Segments queued behind a lost one wait for its retransmission.
        let is_due = from.in_flight.front().is_some_and(|(at, _)| *at <= now);
        if !is_due {
            return;
        }
        let is_peer_open = !to.is_closed;
        let mut due = from.in_flight.iter().take_while(|(at, _)| *at <= now);
        let exceeds_mtu = due.any(|(_, it)| self.gray.exceeds_mtu(to_ip, it.len()));
        let host_exists = self.hosts.contains_key(&to_ip);
        let is_link_up = host_exists && !exceeds_mtu && self.is_delivered(from.address, to.address);
        let is_return_link_up = self.is_link_up(to_ip, from_ip);
        let Some(SimConnection { ends }) = self.connections.get_mut(&connection) else { return };
        if !is_link_up || (!is_peer_open && !is_return_link_up) {
            let timeout =
                ends[end].retransmit_timeout.map_or(RETRANSMIT_TIMEOUT, |timeout| timeout * 2);
            ends[end].retransmit_timeout = Some(timeout);
            // Move the arrival time of every queued segment to the retransmission time. The
            // delivery events already scheduled for them then find nothing to deliver.
            for (at, _) in &mut ends[end].in_flight {
                *at = (*at).max(now + timeout);
            }
            return self.schedule_packet_arrival(
                shared,
                now + timeout,
                Packet::Bytes { connection, end },
            );
        }
        if !is_peer_open {
            let at = now + self.random_latency(to_ip, from_ip);
            return self.schedule_packet_arrival(shared, at, Packet::Reset { connection, end });
        }
        ends[end].retransmit_timeout = None;
        while ends[end].in_flight.front().is_some_and(|(at, _)| *at <= now) {
            let Some((_, segment)) = ends[end].in_flight.pop_front() else { break };
            match segment {
                StreamSegment::Bytes(bytes) => {
                    ends[end].in_flight_bytes -= bytes.len();
                    ends[1 - end].received.extend(bytes);
                }
                StreamSegment::Fin => ends[1 - end].is_eof = true,
            }
        }
        ends[1 - end].reader.take().into_iter().for_each(Waker::wake);
        self.remove_if_closed(connection);
    }

    /// Handles a TCP reset that arrives at one side of a connection (`end`, 0 or 1).
    pub(super) fn handle_tcp_reset(&mut self, connection: u64, end: usize) {
        if let Some(SimConnection { ends }) = self.connections.get_mut(&connection) {
            ends[end].is_reset = true;
            ends[end].in_flight.clear();
            ends[end].wake();
        }
        self.remove_if_closed(connection);
    }

    pub(super) fn close_connection_side(
        &mut self,
        shared: &SharedNetwork,
        connection: u64,
        end: usize,
    ) {
        let Some(SimConnection { ends }) = self.connections.get_mut(&connection) else { return };
        if std::mem::replace(&mut ends[end].is_closed, true) {
            return;
        }
        ends[end].wake();
        let [from, to] = [end, 1 - end].map(|end| ends[end].address.ip());
        let discards_on_close = ends[end].discards_on_close;
        let is_retransmitting = ends[end].retransmit_timeout.is_some();
        let is_link_up = self.is_link_up(from, to);
        if discards_on_close
            && (is_retransmitting || !is_link_up)
            && let Some(SimConnection { ends }) = self.connections.get_mut(&connection)
        {
            ends[end].in_flight.clear();
        }
        // If the link is down and the stream discards undelivered data on close, the FIN is lost
        // too, so the peer is not notified of the close.
        if is_link_up || !discards_on_close {
            self.send_segment(shared, connection, end, StreamSegment::Fin);
        }
        self.remove_if_closed(connection);
    }

    /// Removes a connection once both ends are closed.
    fn remove_if_closed(&mut self, connection: u64) {
        let is_closed =
            |SimConnection { ends }: &SimConnection| ends.iter().all(|end| end.is_closed);
        if self.connections.get(&connection).is_some_and(is_closed) {
            self.connections.remove(&connection);
        }
    }
}

/// One end of a simulated connection. Dropping it closes the connection.
pub(crate) struct SimStream {
    shared: Arc<SharedNetwork>,
    connection: u64,
    end: usize,
}

impl SimStream {
    /// Makes the stream discard undelivered data when it is dropped.
    pub(super) fn discard_on_close(self) -> Self {
        if let Some(SimConnection { ends }) =
            self.shared.lock().connections.get_mut(&self.connection)
        {
            ends[self.end].discards_on_close = true;
        }
        self
    }
}

impl SimulatedStream for SimStream {
    fn poll_peek(&self, context: &mut Context<'_>) -> Poll<Option<u8>> {
        let mut state = self.shared.lock();
        let Some(SimConnection { ends }) = state.connections.get_mut(&self.connection) else {
            return Poll::Ready(None);
        };
        let local = &mut ends[self.end];
        if local.received.is_empty() && !(local.is_reset || local.is_closed || local.is_eof) {
            local.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(local.received.front().copied())
    }
}

impl AsyncRead for SimStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.shared.lock();
        let Some(SimConnection { ends }) = state.connections.get_mut(&self.connection) else {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        };
        let local = &mut ends[self.end];
        if !local.received.is_empty() {
            let count = local.received.len().min(buffer.remaining());
            let (first, second) = local.received.as_slices();
            let first = &first[..first.len().min(count)];
            buffer.put_slice(first);
            buffer.put_slice(&second[..count - first.len()]);
            local.received.drain(..count);
            // Reading freed buffer space, so wake the peer's writer.
            ends[1 - self.end].writer.take().into_iter().for_each(Waker::wake);
            return Poll::Ready(Ok(()));
        }
        if local.is_reset || local.is_closed {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if local.is_eof {
            return Poll::Ready(Ok(()));
        }
        local.reader = Some(context.waker().clone());
        Poll::Pending
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let state = &mut *self.shared.lock();
        let Some(SimConnection { ends }) = state.connections.get_mut(&self.connection) else {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        };
        let is_narrow = state.gray.is_narrow(ends[0].address.ip(), ends[1].address.ip());
        let unread = ends[1 - self.end].received.len();
        let local = &mut ends[self.end];
        if local.is_reset || local.is_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let capacity = BUFFER_BYTES.saturating_sub(unread + local.in_flight_bytes);
        if capacity == 0 {
            local.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let capacity = if is_narrow { capacity.min(NARROW_SEGMENT_BYTES_MAX) } else { capacity };
        let accepted = &bytes[..bytes.len().min(capacity)];
        local.in_flight_bytes += accepted.len();
        state.send_segment(
            &self.shared,
            self.connection,
            self.end,
            StreamSegment::Bytes(accepted.to_vec()),
        );
        Poll::Ready(Ok(accepted.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.shared.lock().send_segment(
            &self.shared,
            self.connection,
            self.end,
            StreamSegment::Fin,
        );
        Poll::Ready(Ok(()))
    }
}

impl Drop for SimStream {
    fn drop(&mut self) {
        self.shared.lock().close_connection_side(&self.shared, self.connection, self.end);
    }
}

/// Initial retransmission timeout. It doubles on each retry.
const RETRANSMIT_TIMEOUT: Duration = Duration::from_millis(200);

/// Buffer capacity for each direction of a connection.
const BUFFER_BYTES: usize = 256 * 1024;

/// A narrow link delivers a large write gradually, so that the connection does not appear dead.
const NARROW_SEGMENT_BYTES_MAX: usize = 4 * 1024;
