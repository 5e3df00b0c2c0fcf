//! Implements the HTTP connection timeouts: for an idle connection, for the rest of a request head,
//! and for the client to read a response.
//!
//! hyper has no write timeout, so an unread response would stay in memory indefinitely. Its own
//! read timeout would also set and clear a timer for every request.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};

use axum::body::Bytes;
use lictor_base::model::limits::{HTTP_HEAD_READ_TIMEOUT, HTTP_IDLE_TIMEOUT, HTTP_WRITE_TIMEOUT};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use crate::http::request_line::RequestLineEncoder;

/// Tracks whether an HTTP connection is idle, receiving request headers or serving a request, which
/// determines the timeout that applies. `ApiService` reports when each request starts and finishes.
#[derive(Default)]
pub(super) struct RequestPhase {
    /// The request number and the phase (`IDLE`, `READING_HEAD` or `SERVING`), packed into one
    /// atomic as `finished_requests * PHASE_COUNT + phase`.
    step: AtomicU64,
    /// Whether a write is blocked until the client reads.
    is_stalled: AtomicBool,
    /// Whether a streamed response body is still being produced.
    is_streaming: AtomicBool,
    /// Whether the request must be completed even if the client closes its side.
    must_complete: AtomicBool,
    /// Whether the client has closed its side of the connection while a request had to run to
    /// completion. hyper is not shown that EOF, because it would abort the request.
    is_eof: AtomicBool,
    /// Whether the most recent request may be a blocking query.
    may_block: AtomicBool,
}

/// Marks the response as streaming until the guard is dropped.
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

/// A stream with timeouts for reading a request head and for writing. [`IdleTimer`] covers the wait
/// for a new request.
pub(super) struct TimeoutStream<S> {
    stream: S,
    phase: Arc<RequestPhase>,
    /// The request number and the deadline for its head. Set once part of the head has arrived.
    head_timer: Option<(u64, Pin<Box<Sleep>>)>,
    /// The deadline for the client to read. Set while a write is blocked.
    write_timer: Option<Pin<Box<Sleep>>>,
    /// Bytes to return before reading from `stream` again.
    unread: Bytes,
    /// Percent-encodes the URL of the first request.
    line_encoder: RequestLineEncoder,
}

impl RequestPhase {
    /// Records that a complete request head has arrived and is being served.
    pub(super) fn start_request(&self, may_block: bool) {
        self.may_block.store(may_block, Ordering::Relaxed);
        self.step.store(self.request_number() * PHASE_COUNT + SERVING, Ordering::Relaxed);
    }

    /// Records that the response is ready. Any further bytes belong to the next request.
    pub(super) fn finish_request(&self) {
        self.step.store((self.request_number() + 1) * PHASE_COUNT + IDLE, Ordering::Relaxed);
    }

    /// Returns whether no bytes of the next request have arrived.
    pub(super) fn is_idle(&self) -> bool {
        self.step.load(Ordering::Relaxed) % PHASE_COUNT == IDLE
    }

    /// Sets whether the request must be completed even if the client closes its side.
    ///
    /// Scripts disconnect as soon as they have sent a write, which must still be applied. Other
    /// clients half-close after sending a request.
    pub(super) fn set_complete_despite_disconnect(&self, must_complete: bool) {
        self.must_complete.store(must_complete, Ordering::Relaxed);
    }

    /// Returns whether the client has closed its side of the connection while a request had to run
    /// to completion. hyper is not shown that EOF, because it would abort the request.
    pub(super) fn is_eof(&self) -> bool {
        self.is_eof.load(Ordering::Relaxed)
    }

    /// Returns whether the connection can be dropped: the client has closed its side, and either no
    /// request is in progress or the request may be a blocking query.
    pub(super) fn is_abandoned_by_client(&self) -> bool {
        self.is_eof() && (self.is_idle() || self.may_block.load(Ordering::Relaxed))
    }

    /// Handles an EOF from the client, and returns whether to hide it from hyper, which would abort
    /// the request in progress.
    ///
    /// The EOF is hidden only while a request that must complete is in progress.
    fn try_hide_eof_from_hyper(&self) -> bool {
        let is_serving = self.step.load(Ordering::Relaxed) % PHASE_COUNT == SERVING;
        let is_deferred = (is_serving || self.has_unwritten_response())
            && self.must_complete.load(Ordering::Relaxed);
        self.is_eof.fetch_or(is_deferred, Ordering::Relaxed);
        is_deferred
    }

    /// Returns whether part of a response has not been written yet.
    pub(super) fn has_unwritten_response(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed) || self.is_streaming.load(Ordering::Relaxed)
    }

    fn on_bytes_received(&self) {
        if self.is_idle() {
            self.step.store(self.request_number() * PHASE_COUNT + READING_HEAD, Ordering::Relaxed);
        }
    }

    /// Returns the number of the request whose head is partially received, if any.
    fn request_number_with_partial_head(&self) -> Option<u64> {
        let state = self.step.load(Ordering::Relaxed);
        (state % PHASE_COUNT == READING_HEAD).then_some(state / PHASE_COUNT)
    }

    fn request_number(&self) -> u64 {
        self.step.load(Ordering::Relaxed) / PHASE_COUNT
    }
}

/// Detects a connection that has been idle for too long.
///
/// To avoid resetting a timer for every request, it only checks once per `HTTP_IDLE_TIMEOUT`
/// whether a request has arrived. A connection can therefore stay idle for up to twice that time.
#[derive(Default)]
pub(super) struct IdleTimer(Option<(u64, Pin<Box<Sleep>>)>);

impl IdleTimer {
    /// Returns `Ready` once the connection has been idle for too long. Must be polled whenever the
    /// connection is idle.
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

    /// Applies only the write timeout, for a protocol other than HTTP/1.
    pub(super) fn for_writes(stream: S) -> Self {
        Self::new(stream, Arc::default())
    }

    /// Queues `bytes` to be read before any other data.
    fn prepend_unread_bytes(&mut self, mut bytes: Vec<u8>) {
        if bytes.is_empty() {
            return;
        }
        bytes.extend_from_slice(&self.unread);
        self.unread = bytes.into();
    }

    /// Polls the timeout for the rest of a request head, starting it if necessary.
    fn poll_head_timeout(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(request) = self.phase.request_number_with_partial_head() else {
            self.head_timer = None;
            return Poll::Pending;
        };
        let (_, sleep) = match self.head_timer.take().filter(|(number, _)| *number == request) {
            Some(head) => self.head_timer.insert(head),
            None => self.head_timer.insert((request, Box::pin(sleep(HTTP_HEAD_READ_TIMEOUT)))),
        };
        sleep.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Applies the write timeout to `polled`, the result of a write or flush.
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
                    self.prepend_unread_bytes(overflow);
                } else if self.phase.try_hide_eof_from_hyper() {
                    // Hide the EOF from hyper by returning `Pending`. No waker is needed: the
                    // response in progress wakes the task, and `poll_connection_until_done` then
                    // checks whether the connection is finished.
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
        // For a small response, a copy costs less than the file system layer that `writev` passes.
        if slices.iter().map(|it| it.len()).sum::<usize>() <= JOINED_BYTES_MAX {
            let mut joined = [0; JOINED_BYTES_MAX];
            let length = io::Write::write_vectored(&mut joined.as_mut_slice(), slices)?;
            return self.poll_write(context, joined.get(..length).unwrap_or_default());
        }
        let polled = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.poll_write_timeout(context, polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A flush can block too, because TLS buffers data that it has not sent yet.
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        self.poll_write_timeout(context, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

const JOINED_BYTES_MAX: usize = 1_024;

/// No bytes of the next request have arrived.
const IDLE: u64 = 0;

/// Part of a request head has arrived.
const READING_HEAD: u64 = 1;

/// The request head is complete and the request is being served.
const SERVING: u64 = 2;

const PHASE_COUNT: u64 = 3;
