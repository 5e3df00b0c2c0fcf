//! A stream that does not wait for ever: for the rest of a request's head, and for a client to take its answer. And how
//! long a connection may be idle.
//!
//! hyper does not bound how long a client may leave an answer unread, which would be held for as long; and it would set
//! and clear a timer for each request.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};

use axum::body::Bytes;
use lictor_base::model::limits::{HTTP_HEAD_READ_TIMEOUT, HTTP_IDLE_TIMEOUT, HTTP_WRITE_TIMEOUT};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use crate::server::http::first_line::FirstLine;

/// Where a connection is between two requests. Whoever serves requests says when one begins and ends.
#[derive(Default)]
pub(super) struct Phase {
    /// How many requests were answered, and what the next one is at.
    step: AtomicU64,
    /// Whether the client has to take something before more can be written.
    is_stalled: AtomicBool,
    /// Whether more of an answer is to be made.
    is_unfinished: AtomicBool,
    /// Whether the request is answered even if the client sends nothing more.
    is_settled: AtomicBool,
    /// Whether the client sends nothing more.
    is_over: AtomicBool,
    /// Whether the latest request may be a blocking query.
    may_block: AtomicBool,
}

/// An answer that is made piece by piece, until its last one is written.
pub(super) struct Unfinished(Arc<Phase>);

impl Unfinished {
    pub(super) fn new(phase: &Arc<Phase>) -> Self {
        phase.is_unfinished.store(true, Ordering::Relaxed);
        Self(Arc::clone(phase))
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        self.0.is_unfinished.store(false, Ordering::Relaxed);
    }
}

/// A stream with a bound on every wait but the one for a new request, which [`Idleness`] has.
pub(super) struct Patient<S> {
    stream: S,
    phase: Arc<Phase>,
    /// When the head of a request has to be there that begins so, since when a part of it is.
    head: Option<(u64, Pin<Box<Sleep>>)>,
    /// When some of an answer has to be taken, since when nothing was.
    answer: Option<Pin<Box<Sleep>>>,
    /// What is read before anything of the stream.
    ahead: Bytes,
    /// What becomes of the address that its first request has.
    first_line: FirstLine,
}

impl Phase {
    /// A head is whole, its request is served.
    pub(super) fn serve(&self, may_block: bool) {
        self.may_block.store(may_block, Ordering::Relaxed);
        self.step.store(self.request() * KINDS + SERVING, Ordering::Relaxed);
    }

    /// Its answer is made; what arrives next begins another request.
    pub(super) fn wait(&self) {
        self.step.store((self.request() + 1) * KINDS + WAITING, Ordering::Relaxed);
    }

    /// Whether nothing of the next request is there.
    pub(super) fn is_waiting(&self) -> bool {
        self.step.load(Ordering::Relaxed) % KINDS == WAITING
    }

    /// Says whether the request is answered even if the client sends nothing more. Scripts hang up as soon as they have
    /// sent a write, and it has to be done all the same; others end their half of the connection then.
    pub(super) fn settle(&self, is_settled: bool) {
        self.is_settled.store(is_settled, Ordering::Relaxed);
    }

    /// Whether the client sends nothing more, which was kept from whoever answers.
    pub(super) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    /// Whether the client has closed its side, and no request other than a blocking query is in progress.
    pub(super) fn is_abandoned(&self) -> bool {
        self.is_over() && (self.is_waiting() || self.may_block.load(Ordering::Relaxed))
    }

    /// Nothing arrives any more. Whether that is to be kept from whoever answers, who would give up; not where nobody
    /// does, who would never hear of it.
    fn end(&self) -> bool {
        let is_serving = self.step.load(Ordering::Relaxed) % KINDS == SERVING;
        let is_kept =
            (is_serving || self.is_answering()) && self.is_settled.load(Ordering::Relaxed);
        self.is_over.fetch_or(is_kept, Ordering::Relaxed);
        is_kept
    }

    /// Whether some of an answer is not written yet.
    pub(super) fn is_answering(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed) || self.is_unfinished.load(Ordering::Relaxed)
    }

    fn receive(&self) {
        if self.is_waiting() {
            self.step.store(self.request() * KINDS + HEAD, Ordering::Relaxed);
        }
    }

    /// The request whose head is under way.
    fn head(&self) -> Option<u64> {
        let state = self.step.load(Ordering::Relaxed);
        (state % KINDS == HEAD).then_some(state / KINDS)
    }

    fn request(&self) -> u64 {
        self.step.load(Ordering::Relaxed) / KINDS
    }
}

/// For how long a connection has been idle: at its end, between one and two times [`HTTP_IDLE_TIMEOUT`], since only the
/// end of the first time shows whether there was a request meanwhile.
#[derive(Default)]
pub(super) struct Idleness(Option<(u64, Pin<Box<Sleep>>)>);

impl Idleness {
    /// Waits until it has lasted too long. To be asked whenever a connection has nothing to do.
    pub(super) fn poll_end(&mut self, phase: &Phase, context: &mut Context<'_>) -> Poll<()> {
        let due = phase.request();
        let begin = || (due, Box::pin(sleep(HTTP_IDLE_TIMEOUT)));
        let (was_due, sleep) = self.0.get_or_insert_with(begin);
        while sleep.as_mut().poll(context).is_ready() {
            if *was_due == due {
                return Poll::Ready(());
            }
            *was_due = due;
            sleep.as_mut().reset(Instant::now() + HTTP_IDLE_TIMEOUT);
        }
        Poll::Pending
    }
}

impl<S> Patient<S> {
    pub(super) fn new(stream: S, phase: Arc<Phase>) -> Self {
        let first_line = FirstLine::new();
        Self { stream, phase, head: None, answer: None, ahead: Bytes::new(), first_line }
    }

    /// Has bytes read before all others.
    fn put_back(&mut self, mut bytes: Vec<u8>) {
        if bytes.is_empty() {
            return;
        }
        bytes.extend_from_slice(&self.ahead);
        self.ahead = bytes.into();
    }

    /// Bounds a wait for the rest of a head.
    fn wait_for_head(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(request) = self.phase.head() else {
            self.head = None;
            return Poll::Pending;
        };
        let (_, sleep) = match self.head.take().filter(|(of, _)| *of == request) {
            Some(head) => self.head.insert(head),
            None => self.head.insert((request, Box::pin(sleep(HTTP_HEAD_READ_TIMEOUT)))),
        };
        sleep.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Bounds a wait for a client to take some of its answer.
    fn wait_for_client<T>(
        &mut self,
        context: &mut Context<'_>,
        taken: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if taken.is_ready() {
            if self.answer.take().is_some() {
                self.phase.is_stalled.store(false, Ordering::Relaxed);
            }
            return taken;
        }
        let sleep = self.answer.get_or_insert_with(|| Box::pin(sleep(HTTP_WRITE_TIMEOUT)));
        self.phase.is_stalled.store(true, Ordering::Relaxed);
        sleep.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Patient<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = if self.ahead.is_empty() {
            Pin::new(&mut self.stream).poll_read(context, buffer)
        } else {
            let count = self.ahead.len().min(buffer.remaining());
            buffer.put_slice(&self.ahead.split_to(count));
            Poll::Ready(Ok(()))
        };
        match polled {
            Poll::Pending => self.wait_for_head(context),
            Poll::Ready(result) => {
                if before < buffer.filled().len() {
                    self.phase.receive();
                    let overflow = self.first_line.encode(buffer, before);
                    self.put_back(overflow);
                } else if self.phase.end() {
                    // Whoever answers is asked again for other reasons, and then whether it is over.
                    return Poll::Pending;
                }
                Poll::Ready(result)
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Patient<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let taken = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.wait_for_client(context, taken)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let taken = Pin::new(&mut self.stream).poll_write_vectored(context, pieces);
        self.wait_for_client(context, taken)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // TLS takes more than has left.
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        self.wait_for_client(context, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Nothing of a request is there.
const WAITING: u64 = 0;

/// A part of its head is.
const HEAD: u64 = 1;

/// Its head was whole.
const SERVING: u64 = 2;

/// How many of these there are.
const KINDS: u64 = 3;
