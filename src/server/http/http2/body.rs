//! Converts between HTTP bodies and the streams of `h2`, for both requests and responses.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{HeaderMap, header};
use futures_util::StreamExt as _;
use h2::{Reason, RecvStream, SendStream};
use hyper::body::{Frame, SizeHint};
use lictor_base::model::limits::HTTP_WRITE_TIMEOUT;
use tokio::time::timeout;

pub(crate) fn receive_body(headers: &HeaderMap, stream: RecvStream) -> Body {
    let length = headers.get(header::CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok());
    let remaining = length.or(stream.is_end_stream().then_some(0));
    Body::new(ReceivedBody { stream, remaining })
}

/// Sends a body, and ends the stream.
pub(crate) async fn send_body(stream: &mut SendStream<Bytes>, body: Body) -> Result<(), h2::Error> {
    let mut chunks = body.into_data_stream();
    let mut is_complete = false;
    while !is_complete {
        let chunk = tokio::select! {
            biased;
            reason = poll_fn(|context| stream.poll_reset(context)) => return Err(reason?.into()),
            chunk = chunks.next() => chunk.transpose().map_err(|_| UNREADABLE_BODY)?,
        };
        is_complete = chunk.is_none() || chunks.is_end_stream();
        send_chunk(stream, chunk.unwrap_or_default(), is_complete).await?;
    }
    Ok(())
}

/// Sends `chunk` as fast as the peer's flow control window allows.
async fn send_chunk(
    stream: &mut SendStream<Bytes>,
    mut chunk: Bytes,
    is_last: bool,
) -> Result<(), h2::Error> {
    stream.reserve_capacity(chunk.len());
    while stream.capacity() < chunk.len() {
        match stream.capacity() {
            0 => {
                let granted =
                    timeout(HTTP_WRITE_TIMEOUT, poll_fn(|context| stream.poll_capacity(context)));
                granted.await.ok().flatten().ok_or(Reason::CANCEL)??;
            }
            capacity => {
                // The connection's task may have raised the capacity since the comparison.
                stream.send_data(chunk.split_to(capacity.min(chunk.len())), false)?;
            }
        }
    }
    stream.send_data(chunk, is_last)
}

struct ReceivedBody {
    stream: RecvStream,
    /// The unread part of `Content-Length`. At 0 the body is complete, even if a reset follows.
    remaining: Option<u64>,
}

impl HttpBody for ReceivedBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        if self.is_end_stream() {
            return Poll::Ready(None);
        }
        let chunk = ready!(self.stream.poll_data(context)).transpose()?;
        self.remaining = match &chunk {
            Some(chunk) => {
                let _ = self.stream.flow_control().release_capacity(chunk.len());
                self.remaining.map(|bytes| bytes.saturating_sub(chunk.len() as u64))
            }
            None => Some(0),
        };
        Poll::Ready(chunk.map(|chunk| Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.remaining == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining.map_or_default(SizeHint::with_exact)
    }
}

/// The error of [`send_body`] if the body itself fails.
pub(crate) const UNREADABLE_BODY: Reason = Reason::INTERNAL_ERROR;
