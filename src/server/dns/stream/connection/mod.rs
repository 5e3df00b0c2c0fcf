//! Bytes of one connection → messages → replies → bytes.
//!
//! The loop has three steps: answer all messages that are there, write what was answered, wait. While replies
//! cannot be written nothing is read, and while too many answers are under way neither: a client that asks
//! faster than it reads slows itself down, and nobody else.
//!
//! | what the client does | what ends the connection |
//! |---|---|
//! | nothing | [`DNS_TCP_IDLE_TIMEOUT`](lictor_base::model::limits::DNS_TCP_IDLE_TIMEOUT), less where places run out (RFC 7766 §6.2.3) |
//! | sends a part of a message | [`DNS_TCP_MESSAGE_TIMEOUT`] after its first byte, however many follow |
//! | does not read | [`DNS_TCP_WRITE_TIMEOUT`] after a write began; [`TRANSFER_TIMEOUT`] after a transfer did |
//! | sends what is no query: a reply, or less than a header | that message: where the length of one is wrong, so are all behind it |
//! | makes us hold many bytes | that all connections together hold more than [`DNS_TCP_BUFFERED_BYTES_MAX`](lictor_base::model::limits::DNS_TCP_BUFFERED_BYTES_MAX) |
//! | closes its side | the end of its replies (RFC 7766 §6.2.4 lets clients close when they like) |
//!
//! The last two, and a stop, end reading; what was asked before is still answered.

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

use crate::server::dns::stream::close_reason::{CloseReason, TimeoutKind};
use crate::server::dns::stream::slots::ConnectionSlot;

/// Serves one connection until it ends.
///
/// `answer` is called for one message after the other; what it returns is polled once at once, and with
/// others later where that did not finish it. It gives the replies, or nothing for what is no query.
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
    /// Two bytes of length before each message (RFC 1035 §4.2.2).
    codec: LengthDelimitedCodec,
    /// What came and is no whole message yet.
    received: BytesMut,
    /// What is to be written.
    replies: BytesMut,
    /// Answers that take time.
    in_flight: FuturesUnordered<F>,
    /// The further messages of a zone transfer, which are written before anything else is read.
    transfer: Option<Peekable<R::IntoIter>>,
    /// Whether a message has begun and not ended.
    is_mid_message: bool,
    /// When it began, or a message ended or was answered, whichever was last.
    last_activity: Instant,
    /// Why nothing more is read.
    close_reason: Option<CloseReason>,
}

/// What a wait brought.
enum ConnectionEvent<R> {
    /// So many bytes; none where the client has closed its side.
    Received(usize),
    Answered(R),
    /// Another connection needs this one's place.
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
            if let Err(reason) = self.step(&mut answer, slot, stop).await {
                return reason;
            }
        }
    }

    /// Answers what is there, and writes; where there was nothing, waits.
    async fn step(
        &mut self,
        answer: &mut impl FnMut(&[u8]) -> F,
        slot: &ConnectionSlot,
        stop: &CancellationToken,
    ) -> Result<(), CloseReason> {
        self.answer_buffered(answer, slot).await?;
        if !slot.try_set_buffered(self.received.len() + self.replies.len()) {
            return Err(CloseReason::Overloaded);
        }
        if !self.replies.is_empty() {
            // There may be further messages, which had to wait for the room that is now there.
            return self.write_all().await;
        }
        if self.in_flight.is_empty()
            && let Some(reason) = self.close_reason.take()
        {
            // TLS ends with a word to the client.
            timeout(DNS_TCP_WRITE_TIMEOUT, self.stream.shutdown()).await.ok();
            return Err(reason);
        }
        let event = self.next_event(slot, stop).await?;
        self.handle_event(event)
    }

    /// Answers the messages that are there, as far as there is room for their replies.
    async fn answer_buffered(
        &mut self,
        answer: &mut impl FnMut(&[u8]) -> F,
        slot: &ConnectionSlot,
    ) -> Result<(), CloseReason> {
        while self.has_capacity() {
            let Some(message) = self.codec.decode(&mut self.received)? else { break };
            slot.mark_busy();
            self.is_mid_message = !self.received.is_empty();
            self.last_activity = Instant::now();
            let mut answer = answer(&message);
            match (&mut answer).now_or_never() {
                Some(replies) => self.queue_replies(replies)?,
                None => self.in_flight.push(answer),
            }
            // Lets others run in between, however many messages came at once.
            consume_budget().await;
        }
        if !self.is_mid_message {
            // Thousands of connections wait without a buffer.
            self.received = BytesMut::new();
        }
        Ok(())
    }

    /// Whether another message may be answered.
    fn has_capacity(&self) -> bool {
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

    /// Writes all replies that there are.
    async fn write_all(&mut self) -> Result<(), CloseReason> {
        self.write_queued().await?;
        let deadline = self.last_activity + TRANSFER_TIMEOUT;
        for message in self.transfer.take().into_iter().flatten() {
            self.codec.encode(Bytes::from(message), &mut self.replies)?;
            self.write_queued().await?;
            self.last_activity = Instant::now();
            if deadline < self.last_activity {
                return Err(CloseReason::TimeoutKind(TimeoutKind::Write));
            }
        }
        Ok(())
    }

    async fn write_queued(&mut self) -> Result<(), CloseReason> {
        let replies = std::mem::take(&mut self.replies);
        let write = async {
            self.stream.write_all(&replies).await?;
            Ok(self.stream.flush().await?)
        };
        TimeoutKind::Write.with_timeout(DNS_TCP_WRITE_TIMEOUT, write).await
    }

    /// Waits until there is something to do.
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
        let (deadline, timeout_kind) = self.deadline(slot, is_reading);
        let Self { stream, received, in_flight, .. } = self;
        let event = async {
            tokio::select! {
                // What ends the connection goes first, so that no stream of queries puts it off; then
                // answers, so that it does not put those off either.
                biased;
                () = stop.cancelled(), if is_open => Ok(ConnectionEvent::Stop),
                () = slot.evicted(), if is_open => Ok(ConnectionEvent::Evicted),
                Some(replies) = in_flight.next() => Ok(ConnectionEvent::Answered(replies)),
                count = receive(stream, received), if is_reading => {
                    Ok(ConnectionEvent::Received(count?))
                }
                // Nothing is read any more, and nothing is under way.
                else => Ok(ConnectionEvent::Stop),
            }
        };
        match deadline {
            Some(deadline) => timeout_at(deadline, event)
                .await
                .unwrap_or(Err(CloseReason::TimeoutKind(timeout_kind))),
            None => event.await,
        }
    }

    /// Until when the client has time, and for what. Answers have limits of their own: nothing is asked of
    /// the client while it waits for them.
    fn deadline(&self, slot: &ConnectionSlot, is_reading: bool) -> (Option<Instant>, TimeoutKind) {
        if self.is_mid_message && is_reading {
            (Some(self.last_activity + DNS_TCP_MESSAGE_TIMEOUT), TimeoutKind::PartialMessage)
        } else if self.in_flight.is_empty() {
            (Some(self.last_activity + slot.idle_timeout()), TimeoutKind::Idle)
        } else {
            (None, TimeoutKind::Idle)
        }
    }

    /// Takes note of what happened.
    fn handle_event(&mut self, event: ConnectionEvent<R>) -> Result<(), CloseReason> {
        let reason = match event {
            ConnectionEvent::Received(0) if self.is_mid_message => CloseReason::Malformed,
            ConnectionEvent::Received(0) => CloseReason::Closed,
            ConnectionEvent::Received(_) => {
                if !self.is_mid_message {
                    (self.is_mid_message, self.last_activity) = (true, Instant::now());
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

/// Receives what is there, and says how much.
async fn receive<S: AsyncRead + Unpin>(
    stream: &mut S,
    received: &mut BytesMut,
) -> io::Result<usize> {
    std::future::poll_fn(|context| poll_receive(stream, received, context)).await
}

/// The space that bytes come into lasts for one poll only: who waits holds none.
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

/// Bytes that are received at one time: some 300 usual queries.
const RECEIVED_BYTES_MAX: usize = 16 * 1024;

#[cfg(test)]
mod tests;
