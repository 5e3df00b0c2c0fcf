//! The stream of a connection whose query waits: its own task reads from it, and the task of an equal query may write the
//! answer to it.

use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll, Waker};

use axum::body::Bytes;
use futures_util::task::AtomicWaker;
use lictor_base::model::lock::lock;
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};

use crate::server::http::HttpStream;
use crate::server::http::patience::Patient;

/// A stream that two tasks use.
pub(in crate::server::http::conversation) struct SharedStream<S> {
    state: Mutex<StreamState<S>>,
    /// Wakes the connection's own task.
    waker: AtomicWaker,
}

struct StreamState<S> {
    /// The stream, until its own task takes it back.
    stream: Option<Patient<S>>,
    /// Set once an answer was written: what the client has not taken of it yet.
    unwritten: Option<Bytes>,
}

/// The client of a waiting query, whatever its stream is.
pub(in crate::server::http::conversation) trait Recipient:
    Send + Sync
{
    /// Writes as much of an answer as the client takes at once, and wakes the connection's own task for the rest. Does
    /// nothing where the wait has ended or the client has an answer.
    fn write_answer(&self, answer: &Bytes);

    /// Wakes the connection's own task, which then finds that its client has an answer.
    fn wake(&self);
}

impl<S: HttpStream> SharedStream<S> {
    pub(in crate::server::http::conversation) fn new(stream: Patient<S>) -> Self {
        let state = Mutex::new(StreamState { stream: Some(stream), unwritten: None });
        Self { state, waker: AtomicWaker::new() }
    }

    /// Waits until another task has written an answer.
    pub(super) fn poll_answered(&self, context: &Context<'_>) -> Poll<()> {
        self.waker.register(context.waker());
        if lock(&self.state).unwritten.is_some() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// As [`poll_heard`], of this stream.
    pub(super) fn poll_heard(&self, ahead: &mut Vec<u8>, context: &mut Context<'_>) -> Poll<bool> {
        match &mut lock(&self.state).stream {
            Some(stream) => poll_heard(stream, ahead, context),
            None => Poll::Pending,
        }
    }

    /// Takes the stream back, so that no other task writes to it any more; with what is left to write of an answer, if
    /// there was one.
    pub(in crate::server::http::conversation) fn take_back(
        &self,
    ) -> Option<(Patient<S>, Option<Bytes>)> {
        let StreamState { stream, unwritten } = &mut *lock(&self.state);
        Some((stream.take()?, unwritten.take()))
    }
}

impl<S: HttpStream> Recipient for SharedStream<S> {
    fn write_answer(&self, answer: &Bytes) {
        let StreamState { stream, unwritten } = &mut *lock(&self.state);
        let (Some(stream), None) = (stream, &unwritten) else { return };
        // The connection's own task waits for a slow client, and finds out what went wrong.
        let mut context = Context::from_waker(Waker::noop());
        let written = match Pin::new(stream).poll_write(&mut context, answer) {
            Poll::Ready(Ok(written)) => written,
            Poll::Ready(Err(_)) | Poll::Pending => 0,
        };
        *unwritten = Some(answer.slice(written..));
        if written < answer.len() {
            self.wake();
        }
    }

    fn wake(&self) {
        self.waker.wake();
    }
}

/// Waits until the client sends something, which is kept in `ahead`, or closes the connection; whether it sent something.
/// Reads nothing where `ahead` holds something already.
pub(in crate::server::http::conversation) fn poll_heard<S: HttpStream>(
    stream: &mut Patient<S>,
    ahead: &mut Vec<u8>,
    context: &mut Context<'_>,
) -> Poll<bool> {
    if !ahead.is_empty() {
        return Poll::Ready(true);
    }
    // TLS took more of the last answer than has left.
    if let Poll::Ready(Err(_)) = Pin::new(&mut *stream).poll_flush(context) {
        return Poll::Ready(false);
    }
    let mut bytes = [0; HEARD_BYTES];
    let mut heard = ReadBuf::new(&mut bytes);
    Pin::new(stream).poll_read(context, &mut heard).map(|_| {
        ahead.extend_from_slice(heard.filled());
        !ahead.is_empty()
    })
}

/// Bytes that are read at a time to find out whether a client sends something.
const HEARD_BYTES: usize = 64;
