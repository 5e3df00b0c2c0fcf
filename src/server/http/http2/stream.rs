//! Passes the request of one HTTP/2 stream to the API, and sends its response.

use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use axum::body::{Body, BodyDataStream, Bytes, HttpBody};
use axum::http::{HeaderValue, Method, Request, StatusCode, Uri, header};
use axum::response::{IntoResponse as _, Response};
use futures_util::StreamExt as _;
use h2::RecvStream;
use h2::server::SendResponse;
use lictor_api::HttpCaller;
use lictor_api::request::unread_body::wrap_body_for_draining;
use lictor_api::response::guarded_body::hold_guard_until_sent;
use lictor_api::router::HttpService;
use lictor_base::accept::ConnectionPermit;
use lictor_base::model::limits::HTTP_LINGER_TIMEOUT;
use tokio::time::timeout;

use crate::clock;
use crate::http::http2::body::{receive_body, send_body};

pub(super) struct Exchange {
    pub api: Arc<dyn HttpService>,
    pub client: IpAddr,
    /// `None` if too many requests are in progress. A reset does not release the permit, so a
    /// client cannot accumulate writes by resetting their streams.
    pub permit: Option<ConnectionPermit>,
}

impl Exchange {
    pub(super) async fn run(
        self,
        request: Request<RecvStream>,
        mut responder: SendResponse<Bytes>,
    ) {
        let Self { api, client, permit } = self;
        let method = request.method().clone();
        let (head, body) = to_api_request(request).into_parts();
        let (body, unread) = wrap_body_for_draining(&head.headers, body);
        let request = Request::from_parts(head, body);
        let mut response = if permit.is_some() {
            if request.headers().contains_key(header::EXPECT) {
                let _ =
                    responder.send_informational(StatusCode::CONTINUE.into_response().map(drop));
            }
            tokio::select! {
                biased;
                _ = poll_fn(|context| responder.poll_reset(context)), if method.is_safe() => return,
                response = api.respond(request, HttpCaller { client, loopback_port: None, agent: None }) => response,
            }
        } else {
            drop(request);
            (StatusCode::TOO_MANY_REQUESTS, TOO_MANY_STREAMS).into_response()
        };
        // Dropping an unfinished upload resets its stream, and curl then discards the response. It
        // also aborts an upload after an early response, so a short one is read first.
        let mut upload = match unread {
            Some(unread) => timeout(RESPONSE_DELAY_MAX, unread.reclaim()).await.unwrap_or_default(),
            None => Body::empty(),
        }
        .into_data_stream();
        discard_upload(&mut upload, RESPONSE_DELAY_MAX).await;
        if let Some(bytes) = response.body().size_hint().exact()
            && !matches!(response.status(), StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
        {
            response.headers_mut().entry(header::CONTENT_LENGTH).or_insert(bytes.into());
        }
        let response = response.map(|body| {
            if method == Method::HEAD { Body::empty() } else { hold_guard_until_sent(body, permit) }
        });
        if let Err(error) = send_response(response, responder).await {
            tracing::debug!(%error, %client, "an HTTP/2 response was not sent completely");
        }
        discard_upload(&mut upload, HTTP_LINGER_TIMEOUT).await;
    }
}

/// Reads until the body ends or `time_limit` has passed.
async fn discard_upload(upload: &mut BodyDataStream, time_limit: Duration) {
    if !upload.is_end_stream() {
        let reading = async { while let Some(Ok(_)) = upload.next().await {} };
        let _ = timeout(time_limit, reading).await;
    }
}

/// Moves the authority into the `Host` header, where HTTP/1.1 has it (RFC 9113 §8.3.1).
fn to_api_request(request: Request<RecvStream>) -> Request<Body> {
    let (mut head, stream) = request.into_parts();
    let uri = std::mem::take(&mut head.uri).into_parts();
    head.uri = uri.path_and_query.map_or_default(Uri::from);
    if let Some(Ok(host)) = uri.authority.map(|it| HeaderValue::from_str(it.as_str())) {
        head.headers.insert(header::HOST, host);
    }
    let body = receive_body(&head.headers, stream);
    Request::from_parts(head, body)
}

/// After an error, dropping the stream resets it, so the client cannot mistake a part of the body
/// for all of it.
pub(super) async fn send_response(
    response: Response,
    mut responder: SendResponse<Bytes>,
) -> Result<(), h2::Error> {
    let (mut head, body) = response.into_parts();
    for name in CONNECTION_HEADERS {
        head.headers.remove(name);
    }
    let now = UNIX_EPOCH + Duration::from_millis(clock::now().0);
    if let Ok(date) = HeaderValue::try_from(httpdate::fmt_http_date(now)) {
        head.headers.entry(header::DATE).or_insert(date);
    }
    let is_complete = body.is_end_stream();
    let mut stream = responder.send_response(Response::from_parts(head, ()), is_complete)?;
    if is_complete { Ok(()) } else { send_body(&mut stream, body).await }
}

/// How long a response waits for the rest of an upload.
const RESPONSE_DELAY_MAX: Duration = Duration::from_secs(1);

/// The headers that HTTP/2 forbids (RFC 9113 §8.2.2).
const CONNECTION_HEADERS: [&str; 6] =
    ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"];

const TOO_MANY_STREAMS: &str =
    "too many requests are in progress (limits.http_max_conns_per_client)\n";
