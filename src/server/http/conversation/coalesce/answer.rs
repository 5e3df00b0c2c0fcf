//! The response to one query of a group → its bytes, written to the clients of all of them.

use std::convert::Infallible;
use std::future::{pending, ready};
use std::io;
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Waker};

use axum::body::{Body, Bytes, HttpBody as _, to_bytes};
use axum::http::Response;
use futures_util::future::Either;
use futures_util::{StreamExt as _, stream};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use lictor_base::model::limits::HTTP_ANSWER_UNREAD_BYTES_FEW;
use lictor_base::model::lock::lock;
use lictor_control::api::read::wait_handle::FoundChange;
use tokio_util::io::StreamReader;

use crate::server::http::conversation::coalesce::group::{AnsweredQueries, GroupMembership};
use crate::server::http::conversation::coalesce::stream::Recipient;

/// What became of a response.
pub(super) enum Delivery {
    /// It was written to all clients of the group.
    Shared(AnsweredQueries),
    /// It is for its own client alone: the group has no other query, or the response cannot be written at once on a
    /// connection that stays open, or it is so large that each client needs room for its own, or it tells of a fault,
    /// which the others need not meet.
    Own(Response<Body>),
}

/// Writes a response to all clients of its query's group, its own client first.
pub(super) async fn share(
    response: Response<Body>,
    membership: GroupMembership,
    change: &FoundChange,
    own_client: &dyn Recipient,
) -> Delivery {
    let others = membership.end_group();
    let bytes = response.body().size_hint().exact();
    let is_small = bytes.is_some_and(|bytes| bytes <= HTTP_ANSWER_UNREAD_BYTES_FEW);
    if others.is_empty() || !is_small || response.status().is_server_error() {
        return Delivery::Own(response);
    }
    let (head, body) = response.into_parts();
    let body = match to_bytes(body, usize::MAX).await {
        Ok(body) => body,
        Err(fault) => {
            let broken = stream::iter([Err::<Bytes, _>(fault)]);
            return Delivery::Own(Response::from_parts(head, Body::from_stream(broken)));
        }
    };
    let response = || Response::from_parts(head.clone(), Body::from(body.clone()));
    let Some(answer) = encode(response()) else { return Delivery::Own(response()) };
    own_client.write_answer(&answer);
    Delivery::Shared(others.answer(&answer, change).await)
}

/// The bytes that hyper writes for a response whose connection stays open; nothing where it would close the connection.
fn encode(response: Response<Body>) -> Option<Bytes> {
    let response = Mutex::new(Some(response));
    let answer = service_fn(|_| match lock(&response).take() {
        Some(response) => Either::Left(ready(Ok::<_, Infallible>(response))),
        None => Either::Right(pending()),
    });
    // A connection without a client: it holds one request, and its end never comes.
    let asked = stream::iter([Ok::<_, io::Error>(REQUEST)]).chain(stream::pending());
    let page = TokioIo::new(tokio::io::join(StreamReader::new(asked), Vec::new()));
    let mut connection =
        http1::Builder::new().title_case_headers(true).serve_connection(page, answer);
    // Everything that hyper needs is there: what it has not written after one poll, it never will.
    let polled = Pin::new(&mut connection).poll(&mut Context::from_waker(Waker::noop()));
    let (_, written) = connection.into_parts().io.into_inner().into_inner();
    (polled.is_pending() && !written.is_empty()).then(|| written.into())
}

/// A request whose connection stays open, as those of all coalesced queries do.
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\n\r\n";
