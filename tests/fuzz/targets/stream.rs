//! Fuzzes DNS stream framing: every message before the first non-query must be answered, however
//! the input is fragmented.
//!
//! The first input byte seeds the fragmentation.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use lictor_server::serve_single_connection;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Serves one connection that receives `bytes`, and checks the replies and the close reason.
pub(crate) fn stream(bytes: &[u8]) {
    let Some((seed, sent)) = bytes.split_first() else { return };
    let rng = fastrand::Rng::with_seed(u64::from(*seed));
    let mut pipe = Pipe { sent, rng, was_busy: false, received: Vec::new() };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    let end = runtime.block_on(serve_single_connection(&mut pipe, answer));
    let (replies, expected) = expect(sent);
    assert_eq!((pipe.received, end.as_str()), (replies, expected));
}

/// Replies with the message reversed. Returns `None` if the message is a reply or shorter than a
/// header.
fn answer(message: &[u8]) -> Option<Vec<u8>> {
    let is_query = 12 <= message.len() && message[2] & 0x80 == 0;
    is_query.then(|| message.iter().rev().copied().collect())
}

/// Returns the expected reply bytes and close reason.
fn expect(mut rest: &[u8]) -> (Vec<u8>, &'static str) {
    let mut replies = Vec::new();
    while let [high, low, after @ ..] = rest {
        let length = usize::from(u16::from_be_bytes([*high, *low]));
        let Some((message, after)) = after.split_at_checked(length) else { break };
        let Some(reply) = answer(message) else { return (replies, MALFORMED) };
        replies.extend([*high, *low]);
        replies.extend(reply);
        rest = after;
    }
    (replies, if rest.is_empty() { "the client closed it" } else { MALFORMED })
}

/// An in-memory connection that reads and writes in fragments of random size. The peer has already
/// sent all its data.
struct Pipe<'a> {
    sent: &'a [u8],
    rng: fastrand::Rng,
    was_busy: bool,
    received: Vec<u8>,
}

impl Pipe<'_> {
    /// Randomly decides whether to return `Poll::Pending`, never twice in a row, and wakes the task
    /// if so.
    fn is_busy(&mut self, context: &Context<'_>) -> bool {
        self.was_busy = !self.was_busy && self.rng.bool();
        if self.was_busy {
            context.waker().wake_by_ref();
        }
        self.was_busy
    }
}

impl AsyncRead for Pipe<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_busy(context) {
            return Poll::Pending;
        }
        let most = self.sent.len().min(buffer.remaining());
        let length = if most == 0 { 0 } else { self.rng.usize(1..=most) };
        let (piece, rest) = self.sent.split_at(length);
        buffer.put_slice(piece);
        self.sent = rest;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Pipe<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.is_busy(context) {
            return Poll::Pending;
        }
        let length = if bytes.is_empty() { 0 } else { self.rng.usize(1..=bytes.len()) };
        self.received.extend(&bytes[..length]);
        Poll::Ready(Ok(length))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// The close reason after a message that is incomplete or not a query.
const MALFORMED: &str = "the message was not a query";
