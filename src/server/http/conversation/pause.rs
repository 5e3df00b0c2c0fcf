//! A connection that pauses → the same, when there is something to do for it.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll};

use axum::http::{HeaderValue, header};
use lictor_base::model::limits::HTTP_IDLE_TIMEOUT;
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};
use tokio::time::timeout;

use crate::server::http::conversation::Conversation;
use crate::server::http::conversation::waiting::Waiting;
use crate::server::http::patience::Patient;
use crate::server::http::{Hall, HttpStream};

/// What remains of a connection for as long as hyper has nothing to read or write.
pub(super) struct Pause<S> {
    pub(super) stream: Patient<S>,
    /// What answers its requests.
    pub(super) conversation: Conversation,
    /// What the client sent and nobody looked at yet.
    pub(super) ahead: Vec<u8>,
    pub(super) reason: PauseReason,
}

/// Why a connection pauses.
pub(super) enum PauseReason {
    Waits(Waiting),
    /// It asked nothing yet, or nothing since it has the answer to a request that waited.
    Idle,
}

impl<S: HttpStream> Pause<S> {
    /// Waits for what ends it; nothing where that is the connection's end.
    pub(super) async fn end(self, hall: &Hall) -> Option<(Patient<S>, Conversation)> {
        let Self { mut stream, mut conversation, mut ahead, reason } = self;
        match reason {
            PauseReason::Waits(Waiting { mut responding, stand_in }) => {
                let answered = poll_fn(|context| match responding.as_mut().poll(context) {
                    Poll::Ready(response) => Poll::Ready(Some(response)),
                    Poll::Pending => match poll_heard(&mut stream, &mut ahead, context) {
                        Poll::Ready(false) => Poll::Ready(None),
                        Poll::Ready(true) | Poll::Pending => Poll::Pending,
                    },
                });
                let mut response = answered.await?;
                if hall.stop.is_cancelled() {
                    // hyper would say so, had it known of the request.
                    let close = HeaderValue::from_static("close");
                    response.headers_mut().insert(header::CONNECTION, close);
                }
                conversation.answer = Mutex::new(Some(response));
                ahead.splice(0..0, stand_in);
            }
            PauseReason::Idle => {
                let heard = poll_fn(|context| poll_heard(&mut stream, &mut ahead, context));
                let heard = hall.stop.run_until_cancelled(timeout(HTTP_IDLE_TIMEOUT, heard)).await;
                if heard != Some(Ok(true)) {
                    return None;
                }
            }
        }
        stream.put_back(ahead);
        Some((stream, conversation))
    }
}

/// Waits until the client sends something, which is kept in `ahead`, or closes the connection; whether it sent something.
/// Reads nothing where `ahead` holds something already.
fn poll_heard<S: HttpStream>(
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
