//! Request bodies that handlers answer without reading: what is left of them is read all the same, so that the
//! connection can carry the next request.
//!
//! A refusal often comes before the body does. Hyper then closes the connection, and a client that keeps it for its
//! next request finds out by an error.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use futures_util::StreamExt as _;
use hyper::body::{Frame, SizeHint};
use tokio::sync::oneshot;

/// Where a body comes back to when its handler is done with it.
pub(crate) struct UnreadBody {
    /// The body, as soon as it is back. A server that answers for this agent may be sent more of it for a moment.
    body: oneshot::Receiver<Body>,
    /// Whether the client waits to be told to send it. It has sent nothing yet, and reading would tell it.
    expects_continue: bool,
}

/// A body that comes back.
struct ReclaimableBody {
    body: Body,
    /// Where to, until it has.
    return_to: Option<oneshot::Sender<Body>>,
}

/// Lends a request's body to its handler; nothing comes back where there is none.
pub(crate) fn make_reclaimable(headers: &HeaderMap, body: Body) -> (Body, Option<UnreadBody>) {
    if body.is_end_stream() {
        return (body, None);
    }
    let (return_to, returned) = oneshot::channel();
    let expects_continue = headers.contains_key(header::EXPECT);
    let unread = UnreadBody { body: returned, expects_continue };
    (Body::new(ReclaimableBody { body, return_to: Some(return_to) }), Some(unread))
}

/// Reads what a handler left, if it is little and there; else says in the answer that the connection ends.
pub(crate) async fn drain(unread: UnreadBody, response: &mut Response) {
    let expects_continue = unread.expects_continue;
    let drained = async {
        let Ok(body) = unread.body.await else { return false };
        let is_short = !expects_continue && body.size_hint().lower() <= DRAINED_BYTES_MAX;
        body.is_end_stream() || is_short && discard_if_short(body).await
    };
    if tokio::time::timeout(DRAIN_TIMEOUT, drained).await != Ok(true) {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
}

/// Whether a body ends before it is long.
async fn discard_if_short(body: Body) -> bool {
    let mut chunks = body.into_data_stream();
    let mut bytes: u64 = 0;
    while let Some(chunk) = chunks.next().await {
        let Ok(chunk) = chunk else { return false };
        bytes = bytes.saturating_add(u64::try_from(chunk.len()).unwrap_or(u64::MAX));
        if DRAINED_BYTES_MAX < bytes {
            return false;
        }
    }
    true
}

impl HttpBody for ReclaimableBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for ReclaimableBody {
    fn drop(&mut self) {
        if let Some(return_to) = self.return_to.take() {
            // Nobody wants it back whose client is gone.
            let _ = return_to.send(std::mem::take(&mut self.body));
        }
    }
}

/// Of longer bodies the rest is not read: to connect anew is cheaper. Go's number.
const DRAINED_BYTES_MAX: u64 = 256 * 1024;

/// What was sent along is there by then.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests;
