//! Serves length-prefixed DNS messages on one TCP or TLS connection.
//!
//! The loop has three steps: answer all buffered messages, write the replies, and wait. Nothing is
//! read while a write is blocked or too many answers are in flight. A client that sends faster than
//! it reads therefore slows down only itself.
//!
//! | client behavior | when the connection closes |
//! |---|---|
//! | stays idle | after [`DNS_TCP_IDLE_TIMEOUT`](lictor_base::model::limits::DNS_TCP_IDLE_TIMEOUT), or sooner if slots are scarce (RFC 7766 §6.2.3) |
//! | sends a partial message | [`DNS_TCP_MESSAGE_TIMEOUT`] after its first byte, even if more bytes follow |
//! | does not read | [`DNS_TCP_WRITE_TIMEOUT`] after a write starts, or [`TRANSFER_TIMEOUT`] after a transfer starts |
//! | sends a reply, or less than a header | at that message, because one wrong length breaks the framing of all later ones |
//! | causes many bytes to be buffered | once the total for all connections exceeds [`DNS_TCP_BUFFERED_BYTES_MAX`](lictor_base::model::limits::DNS_TCP_BUFFERED_BYTES_MAX) |
//! | closes its side | after the last reply (RFC 7766 §6.2.4 lets clients close at any time) |
//!
//! A malformed message, a close by the client and a shutdown only stop the reading. Queries
//! received earlier are still answered.

use std::io;
use std::iter::Peekable;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use lictor_base::model::limits::{
    DNS_TCP_IN_FLIGHT_MAX, DNS_TCP_MESSAGE_TIMEOUT, DNS_TCP_QUEUED_BYTES_MAX,
    DNS_TCP_WRITE_TIMEOUT, TRANSFER_TIMEOUT,
};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::codec::{Decoder, Encoder, LengthDelimitedCodec};
use tokio_util::sync::CancellationToken;

use crate::dns::stream::close_reason::{CloseReason, TimeoutKind};
use crate::dns::stream::slots::ConnectionSlot;

/// Serves one connection until it closes.
///
/// `answer` is called for each message in order. Its future is polled once immediately and, if
/// still pending, later along with the other in-flight answers. The future yields the replies, or
/// none if the message is not a query.
pub(super) async fn serve<S, A, F, R>(
    stream: S,
    answer: A,
    slot: &ConnectionSlot,
    stop: &CancellationToken,
) -> CloseReason
where
    S: AsyncRead + AsyncWrite + Unpin,
    A: FnMut(&[u8]) -> F,
    F: Future<Output = R> + Unpin,
    R: IntoIterator<Item = Vec<u8>>,
{
    let codec = LengthDelimitedCodec::builder()
        .length_field_type::<u16>()
        .max_frame_length(usize::from(u16::MAX))
        .new_codec();
    let connection = DnsConnection {
        stream,
        codec,
        received: BytesMut::new(),
        replies: BytesMut::new(),
        in_flight: FuturesUnordered::new(),
        transfer: None,
        is_mid_message: false,
        last_activity: Instant::now(),
        close_reason: None,
    };
    connection.run(answer, slot, stop).await
}

struct DnsConnection<S, F, R: IntoIterator> {
    stream: S,
    /// Each message has a two-byte length prefix (RFC 1035 §4.2.2).
    codec: LengthDelimitedCodec,
    /// Received bytes that have not been decoded into messages yet.
    received: BytesMut,
    /// Encoded replies waiting to be written.
    replies: BytesMut,
    /// Answers that were not ready immediately.
    in_flight: FuturesUnordered<F>,
    /// The zone transfer messages that have not been written yet. No further query is answered
    /// until they are.
    transfer: Option<Peekable<R::IntoIter>>,
    /// Whether a message has been partially received.
    is_mid_message: bool,
    /// When the connection last made progress: it opened, the first or last byte of a message
    /// arrived, or an answer completed. Read and idle timeouts count from here.
    last_activity: Instant,
    /// Why the connection is closing. Once set, no more queries are read, and the connection closes
    /// when the in-flight answers have been written.
    close_reason: Option<CloseReason>,
}

/// An event that wakes the connection loop.
enum ConnectionEvent<R> {
    /// The number of bytes read. 0 means that the client closed its side.
    Received(usize),
    Answered(R),
    /// This connection must close, so that a new one fits under the connection limit.
    Evicted,
    Stop,
}

impl<S, F, R> DnsConnection<S, F, R>
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: Future<Output = R> + Unpin,
    R: IntoIterator<Item = Vec<u8>>,
{
    async fn run(
        mut self,
        mut answer: impl FnMut(&[u8]) -> F,
        slot: &ConnectionSlot,
        stop: &CancellationToken,
    ) -> CloseReason {
        loop {
            if let Err(reason) = self.answer_or_wait_for_event(&mut answer, slot, stop).await {
                return reason;
            }
        }
    }

    /// Answers the buffered messages and writes the replies. If there is nothing to write, waits
    /// for the next event.
    async fn answer_or_wait_for_event(
        &mut self,
        answer: &mut impl FnMut(&[u8]) -> F,
        slot: &ConnectionSlot,
        stop: &CancellationToken,
    ) -> Result<(), CloseReason> {
        self.answer_buffered_messages(answer, slot).await?;
        if !slot.try_set_buffered_bytes(self.received.len() + self.replies.len()) {
            return Err(CloseReason::Overloaded);
        }
        if !self.replies.is_empty() {
            // Return to the caller's loop instead of waiting for input. Queries that were already
            // received may still be unanswered, because the reply queue was full.
            return self.write_replies_and_transfer().await;
        }
        if self.in_flight.is_empty()
            && let Some(reason) = self.close_reason.take()
        {
            // Shut the stream down, so that TLS sends `close_notify`.
            timeout(DNS_TCP_WRITE_TIMEOUT, self.stream.shutdown()).await.ok();
            return Err(reason);
        }
        let event = self.next_event(slot, stop).await?;
        self.handle_event(event)
    }

    /// Answers buffered messages while there is capacity for their replies.
    async fn answer_buffered_messages(
        &mut self,
        answer: &mut impl FnMut(&[u8]) -> F,
        slot: &ConnectionSlot,
    ) -> Result<(), CloseReason> {
        while self.can_answer_another_message() {
            let Some(message) = self.codec.decode(&mut self.received)? else { break };
            slot.mark_busy();
            self.is_mid_message = !self.received.is_empty();
            self.last_activity = Instant::now();
            let mut answer = answer(&message);
            match (&mut answer).now_or_never() {
                Some(replies) => self.queue_replies(replies)?,
                None => self.in_flight.push(answer),
            }
            // Let other tasks run, so that a client that sends many queries at once cannot
            // monopolize the thread.
            consume_budget().await;
        }
        if !self.is_mid_message {
            // Free the buffer, because thousands of connections may be idle at once.
            self.received = BytesMut::new();
        }
        Ok(())
    }

    /// Returns whether the connection can start answering another message.
    fn can_answer_another_message(&self) -> bool {
        self.close_reason.is_none()
            && self.transfer.is_none()
            && self.replies.len() < DNS_TCP_QUEUED_BYTES_MAX
            && self.in_flight.len() < DNS_TCP_IN_FLIGHT_MAX
    }

    fn queue_replies(&mut self, replies: R) -> Result<(), CloseReason> {
        let mut replies = replies.into_iter().peekable();
        match replies.next() {
            Some(reply) => self.codec.encode(Bytes::from(reply), &mut self.replies)?,
            None => {
                self.close_reason.get_or_insert(CloseReason::Malformed);
            }
        }
        self.transfer = replies.peek().is_some().then_some(replies);
        Ok(())
    }

    /// Writes the queued replies, followed by the rest of any zone transfer.
    async fn write_replies_and_transfer(&mut self) -> Result<(), CloseReason> {
        self.write_queued_replies().await?;
        let deadline = self.last_activity + TRANSFER_TIMEOUT;
        for message in self.transfer.take().into_iter().flatten() {
            self.codec.encode(Bytes::from(message), &mut self.replies)?;
            self.write_queued_replies().await?;
            self.last_activity = Instant::now();
            if deadline < self.last_activity {
                return Err(CloseReason::Timeout(TimeoutKind::Write));
            }
        }
        Ok(())
    }

    async fn write_queued_replies(&mut self) -> Result<(), CloseReason> {
        let replies = std::mem::take(&mut self.replies);
        let write = async {
            self.stream.write_all(&replies).await?;
            Ok(self.stream.flush().await?)
        };
        TimeoutKind::Write.with_timeout(DNS_TCP_WRITE_TIMEOUT, write).await
    }

    async fn next_event(
        &mut self,
        slot: &ConnectionSlot,
        stop: &CancellationToken,
    ) -> Result<ConnectionEvent<R>, CloseReason> {
        if self.in_flight.is_empty() {
            slot.mark_idle();
        }
        let is_open = self.close_reason.is_none();
        let is_reading = is_open && self.in_flight.len() < DNS_TCP_IN_FLIGHT_MAX;
        let (deadline, timeout_kind) = self.next_read_deadline(slot, is_reading);
        let Self { stream, received, in_flight, .. } = self;
        let event = async {
            tokio::select! {
                // Check shutdown and eviction first and finished answers next, so that a steady
                // stream of queries cannot starve either.
                biased;
                () = stop.cancelled(), if is_open => Ok(ConnectionEvent::Stop),
                () = slot.wait_for_eviction(), if is_open => Ok(ConnectionEvent::Evicted),
                Some(replies) = in_flight.next() => Ok(ConnectionEvent::Answered(replies)),
                count = receive(stream, received), if is_reading => {
                    Ok(ConnectionEvent::Received(count?))
                }
                // Reading has stopped and no answers are in flight.
                else => Ok(ConnectionEvent::Stop),
            }
        };
        match deadline {
            Some(deadline) => {
                timeout_at(deadline, event).await.unwrap_or(Err(CloseReason::Timeout(timeout_kind)))
            }
            None => event.await,
        }
    }

    /// Returns the time by which the client must finish its current message or start a new one, and
    /// which of the two timeouts that is. There is no idle deadline while answers are in flight,
    /// because they have their own timeouts.
    fn next_read_deadline(
        &self,
        slot: &ConnectionSlot,
        is_reading: bool,
    ) -> (Option<Instant>, TimeoutKind) {
        if self.is_mid_message && is_reading {
            (Some(self.last_activity + DNS_TCP_MESSAGE_TIMEOUT), TimeoutKind::PartialMessage)
        } else if self.in_flight.is_empty() {
            (Some(self.last_activity + slot.idle_timeout()), TimeoutKind::Idle)
        } else {
            (None, TimeoutKind::Idle)
        }
    }

    fn handle_event(&mut self, event: ConnectionEvent<R>) -> Result<(), CloseReason> {
        let reason = match event {
            ConnectionEvent::Received(0) if self.is_mid_message => CloseReason::Malformed,
            ConnectionEvent::Received(0) => CloseReason::Closed,
            ConnectionEvent::Received(_) => {
                if !self.is_mid_message {
                    self.is_mid_message = true;
                    self.last_activity = Instant::now();
                }
                return Ok(());
            }
            ConnectionEvent::Answered(replies) => {
                self.last_activity = Instant::now();
                return self.queue_replies(replies);
            }
            ConnectionEvent::Evicted => CloseReason::Evicted,
            ConnectionEvent::Stop => CloseReason::Stopped,
        };
        self.close_reason.get_or_insert(reason);
        Ok(())
    }
}

/// Appends the available bytes to `received` and returns their number.
async fn receive<S: AsyncRead + Unpin>(
    stream: &mut S,
    received: &mut BytesMut,
) -> io::Result<usize> {
    std::future::poll_fn(|context| poll_receive(stream, received, context)).await
}

/// Reads through a stack buffer that lives for one poll only, so that a waiting connection holds no
/// read buffer.
fn poll_receive<S: AsyncRead + Unpin>(
    stream: &mut S,
    received: &mut BytesMut,
    context: &mut Context<'_>,
) -> Poll<io::Result<usize>> {
    let mut space = [const { MaybeUninit::uninit() }; RECEIVED_BYTES_MAX];
    let mut buffer = ReadBuf::uninit(&mut space);
    ready!(Pin::new(stream).poll_read(context, &mut buffer))?;
    received.extend_from_slice(buffer.filled());
    Poll::Ready(Ok(buffer.filled().len()))
}

/// Maximum bytes per read; enough for about 300 typical queries.
const RECEIVED_BYTES_MAX: usize = 16 * 1024;

#[cfg(test)]
mod tests;
