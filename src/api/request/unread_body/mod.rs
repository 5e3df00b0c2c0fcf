//! Drains request bodies that handlers leave unread, so that the connection can be reused.
//!
//! An error response is often ready before the body has arrived. hyper would then close the
//! connection, and a client that reuses it would get an error on its next request.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use futures_util::StreamExt as _;
use hyper::body::{Frame, SizeHint};
use tokio::sync::oneshot;

/// Gets a request body back after the handler has dropped it, so that the unread remainder can be
/// drained.
pub struct UnreadBody {
    /// Delivers the body when the handler drops it. If the body is being forwarded to a server,
    /// that can happen shortly after the response is ready.
    body: oneshot::Receiver<Body>,
    /// Whether the client is waiting for `100 Continue`. Reading the body would send that response
    /// and start the upload.
    expects_continue: bool,
}

impl UnreadBody {
    /// Waits until the handler has dropped the body, and returns its remainder.
    pub async fn reclaim(self) -> Body {
        self.body.await.unwrap_or_default()
    }
}

/// Wraps a request body. When the handler drops the wrapper, it sends the unread remainder to the
/// matching `UnreadBody`.
struct ReclaimableBody {
    body: Body,
    /// `None` once the body has been sent back.
    return_to: Option<oneshot::Sender<Body>>,
}

/// Wraps a request body so that it can be drained after the handler drops it. Returns no
/// `UnreadBody` if the body is empty.
pub fn wrap_body_for_draining(headers: &HeaderMap, body: Body) -> (Body, Option<UnreadBody>) {
    if body.is_end_stream() {
        return (body, None);
    }
    let (return_to, returned) = oneshot::channel();
    let expects_continue = headers.contains_key(header::EXPECT);
    let unread = UnreadBody { body: returned, expects_continue };
    (Body::new(ReclaimableBody { body, return_to: Some(return_to) }), Some(unread))
}

/// Discards the rest of the body if it is short and arrives promptly. Otherwise adds
/// `Connection: close` to the response.
pub(crate) async fn drain_unread_body(unread: UnreadBody, response: &mut Response) {
    let expects_continue = unread.expects_continue;
    let drained = async {
        let Ok(body) = unread.body.await else { return false };
        let is_short = !expects_continue && body.size_hint().lower() <= DRAINED_BYTES_MAX;
        body.is_end_stream() || is_short && try_drain_body_within_limit(body).await
    };
    if tokio::time::timeout(DRAIN_TIMEOUT, drained).await != Ok(true) {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
}

/// Discards the body, and returns whether it ended within `DRAINED_BYTES_MAX`.
async fn try_drain_body_within_limit(body: Body) -> bool {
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
            // The receiver no longer exists if the client has disconnected.
            let _ = return_to.send(std::mem::take(&mut self.body));
        }
    }
}

/// Longer bodies are not drained, because reconnecting is cheaper. Same limit as in Go.
const DRAINED_BYTES_MAX: u64 = 256 * 1024;

/// How long to wait for the rest of an unread request body before closing the connection. This
/// suffices if the client sent the body together with the headers.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests;
