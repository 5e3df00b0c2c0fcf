//! Serves DNS over HTTPS (RFC 8484) at `/dns-query`, over HTTP/1.1 and HTTP/2.
//!
//! As over UDP, access depends on the client's address and the agent's DNS token. An ACL token in
//! the request is ignored.

use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::header::{ALLOW, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, Request, Response, StatusCode};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use futures_util::TryFutureExt as _;
use h2::RecvStream;
use h2::server::{Builder, Connection, SendResponse};
use hickory_proto::rr::{RData, Record};
use lictor_base::accept::ByteStream;
use lictor_base::model::limits::{
    DNS_HTTP2_HEAD_BYTES_MAX, DNS_TCP_BUFFER_EXEMPT_BYTES, DNS_TCP_IN_FLIGHT_MAX,
    DNS_TCP_MESSAGE_TIMEOUT, DNS_TCP_WRITE_TIMEOUT,
};
use lictor_dns::responder::DnsTransport;
use lictor_dns::zone::decode_message;
use percent_encoding::percent_decode_str;
use tokio::time::timeout;

use crate::dns::responder::UNKNOWN_PORT;
use crate::dns::stream::DnsStreamService;
use crate::dns::stream::close_reason::{CloseReason, TimeoutKind};
use crate::dns::stream::multiplexed::{
    self, BufferedBytes, MultiplexedConnection, StreamBufferGuard,
};

impl DnsStreamService {
    pub(crate) const HTTPS_PATH: &str = PATH;

    pub(crate) fn is_doh_request<B>(request: &Request<B>) -> bool {
        request.uri().path() == PATH
    }

    /// Answers a request on a connection to the HTTP API, whose limits apply.
    pub(crate) async fn answer_api_connection(
        self: Arc<Self>,
        request: Request<Body>,
        client: IpAddr,
        is_blocked: bool,
    ) -> Response<Body> {
        let (head, body) = request.into_parts();
        let response = match timeout(DNS_TCP_MESSAGE_TIMEOUT, to_bytes(body, BODY_BYTES_MAX)).await
        {
            Ok(Ok(_)) if is_blocked => error_response(BLOCKED),
            Ok(Ok(body)) => {
                self.answer_doh_request(&head, &body, SocketAddr::new(client, UNKNOWN_PORT)).await
            }
            Ok(Err(_)) => error_response(TOO_LARGE),
            Err(_) => error_response((StatusCode::REQUEST_TIMEOUT, "timed out reading the query")),
        };
        response.map(Body::from)
    }

    /// Serves a DNS-over-HTTP/2 connection until it closes. `is_blocked` returns whether the
    /// operator's HTTP rules forbid the request. It is called for each request, so that a
    /// configuration reload takes effect immediately.
    pub(crate) async fn serve_http2(
        &self,
        stream: impl ByteStream,
        client: SocketAddr,
        is_blocked: impl Fn() -> bool + Send + Sync,
    ) {
        let Some(slot) = self.try_admit_connection(client) else { return };
        let handshake = Builder::new()
            .max_concurrent_streams(DNS_TCP_IN_FLIGHT_MAX.try_into().unwrap_or(u32::MAX))
            .max_header_list_size(DNS_HTTP2_HEAD_BYTES_MAX)
            // Keep the `h2` crate's send buffer small. The unsent part of a reply then stays in
            // lictor's code, where it counts toward the limit on buffered bytes and the write
            // timeout.
            .max_send_buffer_size(DNS_TCP_BUFFER_EXEMPT_BYTES)
            .handshake(stream);
        let mut connection =
            match self.await_handshake(handshake.map_err(CloseReason::from_error), &slot).await {
                Ok(connection) => connection,
                Err(reason) => return reason.log_and_count(client),
            };
        let buffered = &BufferedBytes::new(&slot);
        let is_blocked = &is_blocked;
        let exchange = |(request, responder): (Request<RecvStream>, _)| async move {
            let (head, body) = request.into_parts();
            let share = &mut buffered.track_stream();
            let body = TimeoutKind::PartialMessage
                .with_timeout(DNS_TCP_MESSAGE_TIMEOUT, read_body(body, share))
                .await?;
            let response = if is_blocked() {
                error_response(BLOCKED)
            } else {
                self.answer_doh_request(&head, &body, client).await
            };
            share.set_buffered_bytes(response.body().len())?;
            let sent = send_response(response, responder).map_err(CloseReason::from_error);
            TimeoutKind::Write.with_timeout(DNS_TCP_WRITE_TIMEOUT, sent).await
        };
        let reason = multiplexed::serve(&mut connection, exchange, &slot, &self.stop).await;
        reason.log_and_count(client);
        // Send GOAWAY after the queued replies, so that the client knows which requests to retry.
        connection.graceful_shutdown();
        let _ = timeout(GOAWAY_TIMEOUT, poll_fn(|context| connection.poll_closed(context))).await;
    }

    async fn answer_doh_request(
        &self,
        head: &Parts,
        body: &[u8],
        client: SocketAddr,
    ) -> Response<Bytes> {
        let query = match extract_query(head, body) {
            Ok(query) => query,
            Err(error) => return error_response(error),
        };
        let Some(reply) = self.answer(&query, DnsTransport::Https, client).await.next() else {
            return error_response((StatusCode::BAD_REQUEST, "this is not a DNS query"));
        };
        // RFC 8484 §5.1. Mark the response as `private`, so that shared HTTP caches do not store
        // it: the records and their order can depend on the client's address.
        let freshness =
            HeaderValue::try_from(format!("private, max-age={}", http_cache_max_age_secs(&reply)));
        // RFC 8484 §4.2.1: the status is 200 regardless of the DNS rcode.
        let mut response = build_response(DNS_MESSAGE, reply.into());
        response.headers_mut().extend(freshness.map(|value| (CACHE_CONTROL, value)));
        response
    }
}

/// Extracts the DNS query from the `dns` parameter of a GET or the body of a POST (RFC 8484 §4.1).
fn extract_query(head: &Parts, body: &[u8]) -> Result<Vec<u8>, (StatusCode, &'static str)> {
    let content_type = head
        .headers
        .get(CONTENT_TYPE)
        .and_then(|content_type| content_type.to_str().ok()?.split(';').next());
    match head.method {
        _ if head.uri.path() != PATH => Err((
            StatusCode::NOT_FOUND,
            "this connection serves only /dns-query; for the API, also offer HTTP/1.1",
        )),
        _ if BODY_BYTES_MAX < body.len() => Err(TOO_LARGE),
        Method::GET => {
            let mut parameters = head.uri.query().unwrap_or_default().split('&');
            let text = parameters.find_map(|parameter| parameter.strip_prefix("dns="));
            let text = text.map(|text| percent_decode_str(text).decode_utf8_lossy());
            // Accept `=` padding: the RFC forbids it, but most encoders add it.
            let query =
                text.and_then(|text| URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok());
            query.ok_or((StatusCode::BAD_REQUEST, "the parameter `dns` needs a query in base64url"))
        }
        Method::POST
            if content_type.is_some_and(|content_type| {
                content_type.trim().eq_ignore_ascii_case(DNS_MESSAGE)
            }) =>
        {
            Ok(body.to_vec())
        }
        Method::POST => Err((
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "the content type must be application/dns-message",
        )),
        _ => Err((StatusCode::METHOD_NOT_ALLOWED, "the method must be GET or POST")),
    }
}

/// Returns how many seconds a reply may be cached, based on its smallest TTL.
fn http_cache_max_age_secs(reply: &[u8]) -> u32 {
    let Some(message) = decode_message(reply) else { return 0 };
    let ttl = |record: &Record| match &record.data {
        RData::SOA(soa) => record.ttl.min(soa.minimum),
        _ => record.ttl,
    };
    let section = if message.answers.is_empty() { &message.authorities } else { &message.answers };
    let denials = message.authorities.iter().filter(|record| matches!(record.data, RData::SOA(_)));
    section.iter().chain(denials).map(ttl).min().unwrap_or_default()
}

fn error_response((status, text): (StatusCode, &str)) -> Response<Bytes> {
    let mut response = build_response("text/plain; charset=utf-8", format!("{text}\n").into());
    *response.status_mut() = status;
    if status == StatusCode::METHOD_NOT_ALLOWED {
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, POST"));
    }
    response
}

fn build_response(content_type: &'static str, body: Bytes) -> Response<Bytes> {
    let headers = [
        (CONTENT_TYPE, HeaderValue::from_static(content_type)),
        (CONTENT_LENGTH, body.len().into()),
    ];
    let mut response = Response::new(body);
    response.headers_mut().extend(headers);
    response
}

impl<S: ByteStream> MultiplexedConnection for Connection<S, Bytes> {
    type Stream = (Request<RecvStream>, SendResponse<Bytes>);

    async fn accept(&mut self) -> Result<Self::Stream, CloseReason> {
        Self::accept(self).await.ok_or(CloseReason::Closed)?.map_err(CloseReason::from_error)
    }
}

/// Reads a request body, stopping as soon as it exceeds `BODY_BYTES_MAX`.
async fn read_body(
    mut stream: RecvStream,
    buffered: &mut StreamBufferGuard<'_>,
) -> Result<Vec<u8>, CloseReason> {
    let mut body = Vec::new();
    while body.len() <= BODY_BYTES_MAX
        && let Some(chunk) = stream.data().await
    {
        let chunk = chunk.map_err(CloseReason::from_error)?;
        stream.flow_control().release_capacity(chunk.len()).map_err(CloseReason::from_error)?;
        body.extend(chunk);
        buffered.set_buffered_bytes(body.len())?;
    }
    Ok(body)
}

async fn send_response(
    response: Response<Bytes>,
    mut responder: SendResponse<Bytes>,
) -> Result<(), h2::Error> {
    let (head, mut body) = response.into_parts();
    let mut stream = responder.send_response(Response::from_parts(head, ()), false)?;
    stream.reserve_capacity(body.len());
    while !body.is_empty()
        && let Some(capacity) = poll_fn(|context| stream.poll_capacity(context)).await
    {
        let share = body.split_to(capacity?.min(body.len()));
        stream.send_data(share, body.is_empty())?;
    }
    Ok(())
}

const PATH: &str = "/dns-query";

const DNS_MESSAGE: &str = "application/dns-message";

const BODY_BYTES_MAX: usize = u16::MAX as usize;

const BLOCKED: (StatusCode, &str) =
    (StatusCode::FORBIDDEN, "Endpoint is blocked by agent configuration");

const TOO_LARGE: (StatusCode, &str) =
    (StatusCode::PAYLOAD_TOO_LARGE, "a query must not exceed 65535 bytes");

/// How long to wait for an HTTP/2 connection to close after GOAWAY.
const GOAWAY_TIMEOUT: Duration = Duration::from_millis(250);
