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

use crate::server::http::request_line::RequestLineEncoder;

/// Where a connection is between two requests. Whoever serves requests says when one begins and ends.
#[derive(Default)]
pub(super) struct RequestPhase {
    /// How many requests were answered, and what the next one is at.
    step: AtomicU64,
    /// Whether the client has to take something before more can be written.
    is_stalled: AtomicBool,
    /// Whether more of an answer is to be made.
    is_streaming: AtomicBool,
    /// Whether the request is answered even if the client sends nothing more.
    must_complete: AtomicBool,
    /// Whether the client sends nothing more.
    is_eof: AtomicBool,
    /// Whether the latest request may be a blocking query.
    may_block: AtomicBool,
}

/// An answer that is made piece by piece, until its last one is written.
pub(super) struct StreamingGuard(Arc<RequestPhase>);

impl StreamingGuard {
    pub(super) fn new(phase: &Arc<RequestPhase>) -> Self {
        phase.is_streaming.store(true, Ordering::Relaxed);
        Self(Arc::clone(phase))
    }
}

impl Drop for StreamingGuard {
    fn drop(&mut self) {
        self.0.is_streaming.store(false, Ordering::Relaxed);
    }
}

/// A stream with a bound on every wait but the one for a new request, which [`IdleTimer`] has.
pub(super) struct TimeoutStream<S> {
    stream: S,
    phase: Arc<RequestPhase>,
    /// When the head of a request has to be there that begins so, since when a part of it is.
    head_timer: Option<(u64, Pin<Box<Sleep>>)>,
    /// When some of an answer has to be taken, since when nothing was.
    write_timer: Option<Pin<Box<Sleep>>>,
    /// What is read before anything of the stream.
    unread: Bytes,
    /// What becomes of the address that its first request has.
    line_encoder: RequestLineEncoder,
}

impl RequestPhase {
    /// A head is whole, its request is served.
    pub(super) fn start_request(&self, may_block: bool) {
        self.may_block.store(may_block, Ordering::Relaxed);
        self.step.store(self.request_number() * PHASE_COUNT + SERVING, Ordering::Relaxed);
    }

    /// Its answer is made; what arrives next begins another request.
    pub(super) fn finish_request(&self) {
        self.step.store((self.request_number() + 1) * PHASE_COUNT + IDLE, Ordering::Relaxed);
    }

    /// Whether nothing of the next request is there.
    pub(super) fn is_idle(&self) -> bool {
        self.step.load(Ordering::Relaxed) % PHASE_COUNT == IDLE
    }

    /// Says whether the request is answered even if the client sends nothing more. Scripts hang up as soon as they have
    /// sent a write, and it has to be done all the same; others end their half of the connection then.
    pub(super) fn set_must_complete(&self, must_complete: bool) {
        self.must_complete.store(must_complete, Ordering::Relaxed);
    }

    /// Whether the client sends nothing more, which was kept from whoever answers.
    pub(super) fn is_eof(&self) -> bool {
        self.is_eof.load(Ordering::Relaxed)
    }

    /// Whether the client has closed its side, and no request other than a blocking query is in progress.
    pub(super) fn is_abandoned(&self) -> bool {
        self.is_eof() && (self.is_idle() || self.may_block.load(Ordering::Relaxed))
    }

    /// Nothing arrives any more. Whether that is to be kept from whoever answers, who would give up; not where nobody
    /// does, who would never hear of it.
    fn try_defer_eof(&self) -> bool {
        let is_serving = self.step.load(Ordering::Relaxed) % PHASE_COUNT == SERVING;
        let is_deferred =
            (is_serving || self.is_responding()) && self.must_complete.load(Ordering::Relaxed);
        self.is_eof.fetch_or(is_deferred, Ordering::Relaxed);
        is_deferred
    }

    /// Whether some of an answer is not written yet.
    pub(super) fn is_responding(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed) || self.is_streaming.load(Ordering::Relaxed)
    }

    fn on_bytes_received(&self) {
        if self.is_idle() {
            self.step.store(self.request_number() * PHASE_COUNT + READING_HEAD, Ordering::Relaxed);
        }
    }

    /// The request whose head is under way.
    fn request_awaiting_head(&self) -> Option<u64> {
        let state = self.step.load(Ordering::Relaxed);
        (state % PHASE_COUNT == READING_HEAD).then_some(state / PHASE_COUNT)
    }

    fn request_number(&self) -> u64 {
        self.step.load(Ordering::Relaxed) / PHASE_COUNT
    }
}

/// For how long a connection has been idle: at its end, between one and two times [`HTTP_IDLE_TIMEOUT`], since only the
/// end of the first time shows whether there was a request meanwhile.
#[derive(Default)]
pub(super) struct IdleTimer(Option<(u64, Pin<Box<Sleep>>)>);

impl IdleTimer {
    /// Waits until it has lasted too long. To be asked whenever a connection has nothing to do.
    pub(super) fn poll_expired(
        &mut self,
        phase: &RequestPhase,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        let request = phase.request_number();
        let begin = || (request, Box::pin(sleep(HTTP_IDLE_TIMEOUT)));
        let (armed_for, sleep) = self.0.get_or_insert_with(begin);
        while sleep.as_mut().poll(context).is_ready() {
            if *armed_for == request {
                return Poll::Ready(());
            }
            *armed_for = request;
            sleep.as_mut().reset(Instant::now() + HTTP_IDLE_TIMEOUT);
        }
        Poll::Pending
    }
}

impl<S> TimeoutStream<S> {
    pub(super) fn new(stream: S, phase: Arc<RequestPhase>) -> Self {
        let line_encoder = RequestLineEncoder::new();
        Self {
            stream,
            phase,
            head_timer: None,
            write_timer: None,
            unread: Bytes::new(),
            line_encoder,
        }
    }

    /// Has bytes read before all others.
    fn put_back(&mut self, mut bytes: Vec<u8>) {
        if bytes.is_empty() {
            return;
        }
        bytes.extend_from_slice(&self.unread);
        self.unread = bytes.into();
    }

    /// Bounds a wait for the rest of a head.
    fn poll_head_timeout(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(request) = self.phase.request_awaiting_head() else {
            self.head_timer = None;
            return Poll::Pending;
        };
        let (_, sleep) = match self.head_timer.take().filter(|(number, _)| *number == request) {
            Some(head) => self.head_timer.insert(head),
            None => self.head_timer.insert((request, Box::pin(sleep(HTTP_HEAD_READ_TIMEOUT)))),
        };
        sleep.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Bounds a wait for a client to take some of its answer.
    fn poll_write_timeout<T>(
        &mut self,
        context: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            if self.write_timer.take().is_some() {
                self.phase.is_stalled.store(false, Ordering::Relaxed);
            }
            return polled;
        }
        let sleep = self.write_timer.get_or_insert_with(|| Box::pin(sleep(HTTP_WRITE_TIMEOUT)));
        self.phase.is_stalled.store(true, Ordering::Relaxed);
        sleep.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TimeoutStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = if self.unread.is_empty() {
            Pin::new(&mut self.stream).poll_read(context, buffer)
        } else {
            let count = self.unread.len().min(buffer.remaining());
            buffer.put_slice(&self.unread.split_to(count));
            Poll::Ready(Ok(()))
        };
        match polled {
            Poll::Pending => self.poll_head_timeout(context),
            Poll::Ready(result) => {
                if before < buffer.filled().len() {
                    self.phase.on_bytes_received();
                    let overflow = self.line_encoder.encode(buffer, before);
                    self.put_back(overflow);
                } else if self.phase.try_defer_eof() {
                    // Whoever answers is asked again for other reasons, and then whether it is over.
                    return Poll::Pending;
                }
                Poll::Ready(result)
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TimeoutStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.poll_write_timeout(context, polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.poll_write_timeout(context, polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // TLS takes more than has left.
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        self.poll_write_timeout(context, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Nothing of a request is there.
const IDLE: u64 = 0;

/// A part of its head is.
const READING_HEAD: u64 = 1;

/// Its head was whole.
const SERVING: u64 = 2;

/// How many of these there are.
const PHASE_COUNT: u64 = 3;
