//! Keeps a guard value, such as a memory budget reservation, alive until a response body has been
//! written to the socket.
//!
//! Storing the guard in the body alone is not enough: hyper drops the body once it has buffered the
//! last chunk, which may be long before the client reads it. Each chunk therefore shares ownership
//! of the guard.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};

/// Keeps `guard` alive until the body has been fully written or abandoned.
pub fn hold_guard_until_sent<T: Send + Sync + 'static>(body: Body, guard: T) -> Body {
    Body::new(GuardedBody { body, guard: Arc::new(guard) })
}

/// A body whose guard is dropped once the body and all its chunks have been dropped.
struct GuardedBody<T> {
    body: Body,
    guard: Arc<T>,
}

/// A chunk of a `GuardedBody` that shares ownership of its guard.
struct GuardedBytes<T> {
    bytes: Bytes,
    _guard: Arc<T>,
}

impl<T> AsRef<[u8]> for GuardedBytes<T> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl<T: Send + Sync + 'static> HttpBody for GuardedBody<T> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        let wrap =
            |bytes| Bytes::from_owner(GuardedBytes { bytes, _guard: Arc::clone(&self.guard) });
        polled.map(|frame| frame.map(|frame| frame.map(|frame| frame.map_data(wrap))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
