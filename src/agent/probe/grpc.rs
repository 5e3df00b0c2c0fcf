//! Runs gRPC checks, which pass if `grpc.health.v1.Health/Check` returns `SERVING`.
//!
//! The request and the response have one field each, so this module encodes and decodes them by
//! hand. In protobuf's wire format, each value is preceded by the varint `field << 3 | type`. Error
//! messages match those of Go's gRPC client, which Consul reports.

use std::net::Ipv6Addr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use h2::RecvStream;
use h2::client::SendRequest;
use hyper::{HeaderMap, Request, Response};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::GRPC_ANSWER_BYTES_MAX;
use percent_encoding::percent_decode_str;
use tokio::time::timeout;

use crate::probe::http2::{Http2Target, describe_error, run_on_new_connection};
use crate::probe::url::NormalizedUrl;
use crate::probe::{ProbeResult, truncate_output};

/// Runs the check once. An empty `service` queries the health of the whole server.
pub(super) async fn run(
    target: &Http2Target<'_>,
    service: &str,
    time_limit: Duration,
    output_bytes_max: usize,
) -> ProbeResult {
    let mut result =
        match timeout(time_limit, fetch_serving_status(target, service, time_limit)).await {
            Ok(Ok(SERVING)) => {
                let slash = if service.is_empty() { "" } else { "/" };
                let output = format!("gRPC check {}{slash}{service}: success", target.address);
                ProbeResult { status: HealthStatus::Passing, output }
            }
            Ok(Ok(state)) => {
                let state = SERVING_STATUS_NAMES.get(state).copied().unwrap_or("unrecognized");
                ProbeResult::critical(format!(
                    "gRPC application didn't report service healthy: its state is {state}"
                ))
            }
            Ok(Err(error)) => ProbeResult::critical(error),
            Err(_) => ProbeResult::critical(format_rpc_error(4, "context deadline exceeded")),
        };
    result.output = truncate_output(result.output, output_bytes_max);
    result
}

/// Calls the health service, and returns the numeric serving status.
async fn fetch_serving_status(
    target: &Http2Target<'_>,
    service: &str,
    time_limit: Duration,
) -> Result<usize, String> {
    let request = build_request(target, time_limit)?;
    let message = encode_request(service);
    let response = run_on_new_connection(target, async |sender, _| {
        send_and_read_response(sender, request, message).await
    })
    .await;
    let response = response.map_err(|error| format_rpc_error(14, &error))?;
    parse_response(&response)
}

fn build_request(target: &Http2Target<'_>, time_limit: Duration) -> Result<Request<()>, String> {
    let scheme = if target.tls.is_some() { "https" } else { "http" };
    // Like Go's client, name the expected server, by which a proxy may route the request.
    let server_name = target.tls.and_then(|tls| tls.server_name.as_deref());
    let authority = match server_name.filter(|name| !name.is_empty()) {
        Some(name) if name.parse::<Ipv6Addr>().is_ok() => format!("[{name}]"),
        name => name.unwrap_or(target.address).to_owned(),
    };
    let url = format!("{scheme}://{authority}/grpc.health.v1.Health/Check");
    Request::post(&*NormalizedUrl::new(&url).url)
        .header("te", "trailers")
        .header("content-type", "application/grpc")
        .header("user-agent", "Consul Health Check")
        // The `grpc-timeout` header allows at most eight digits, so a timeout in milliseconds is
        // capped at roughly one day.
        .header("grpc-timeout", format!("{}m", time_limit.as_millis().min(99_999_999)))
        .body(())
        .map_err(|error| {
            format_rpc_error(13, &format!("invalid gRPC address `{authority}`: {error}"))
        })
}

struct GrpcResponse {
    http_status: u16,
    /// The response's HTTP/2 trailers, or its headers if it has no trailers. They carry
    /// `grpc-status` and `grpc-message`.
    trailers: HeaderMap,
    body: Bytes,
}

async fn send_and_read_response(
    sender: SendRequest<Bytes>,
    request: Request<()>,
    message: Bytes,
) -> Result<GrpcResponse, String> {
    let mut sender = sender.ready().await.map_err(|error| describe_error(&error))?;
    let (response, mut stream) =
        sender.send_request(request, false).map_err(|error| describe_error(&error))?;
    stream.send_data(message, true).map_err(|error| describe_error(&error))?;
    let (head, mut body) =
        response.await.map(Response::into_parts).map_err(|f| describe_error(&f))?;
    let bytes = read_body(&mut body).await?;
    let trailers = body.trailers().await.map_err(|error| describe_error(&error))?;
    Ok(GrpcResponse {
        http_status: head.status.as_u16(),
        trailers: trailers.unwrap_or(head.headers),
        body: bytes,
    })
}

async fn read_body(body: &mut RecvStream) -> Result<Bytes, String> {
    let mut bytes = BytesMut::new();
    while let Some(chunk) = body.data().await {
        let chunk = chunk.map_err(|error| describe_error(&error))?;
        bytes.extend_from_slice(&chunk);
        if GRPC_ANSWER_BYTES_MAX < bytes.len() {
            return Err(format!("the response is larger than {GRPC_ANSWER_BYTES_MAX} bytes"));
        }
    }
    Ok(bytes.freeze())
}

/// Returns the serving status in a response, or an error formatted like those of Go's gRPC client.
fn parse_response(response: &GrpcResponse) -> Result<usize, String> {
    let trailer = |name| response.trailers.get(name).and_then(|value| value.to_str().ok());
    let code = trailer("grpc-status").and_then(|code| code.parse().ok());
    match code {
        Some(0) => decode_serving_status(&response.body)
            .ok_or_else(|| format_rpc_error(13, "the response is not a valid HealthCheckResponse")),
        Some(code) => {
            let message = trailer("grpc-message").unwrap_or_default();
            Err(format_rpc_error(code, &percent_decode_str(message).decode_utf8_lossy()))
        }
        None if response.http_status != 200 => {
            let message = format!(
                "unexpected HTTP status code received from server: {}",
                response.http_status
            );
            Err(format_rpc_error(14, &message))
        }
        None => Err(format_rpc_error(13, "server closed the stream without sending trailers")),
    }
}

fn format_rpc_error(code: usize, message: &str) -> String {
    match STATUS_CODE_NAMES.get(code) {
        Some(name) => format!("rpc error: code = {name} desc = {message}"),
        None => format!("rpc error: code = Code({code}) desc = {message}"),
    }
}

/// Encodes a `HealthCheckRequest` for `service`, with gRPC's 5-byte message prefix.
fn encode_request(service: &str) -> Bytes {
    let mut message = Vec::new();
    if !service.is_empty() {
        // Protobuf tag for field 1, wire type 2 (length-delimited).
        message.push(1 << 3 | 2);
        let mut length = service.len();
        while 0x80 <= length {
            message.push(low_seven_bits(length) | 0x80);
            length >>= 7;
        }
        message.push(low_seven_bits(length));
        message.extend(service.as_bytes());
    }
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    [&[0][..], &length.to_be_bytes(), &message].concat().into()
}

fn low_seven_bits(number: usize) -> u8 {
    u8::try_from(number & 0x7f).unwrap_or_default()
}

/// Decodes the serving status from a framed `HealthCheckResponse`. Returns `None` if the message is
/// malformed.
fn decode_serving_status(framed: &[u8]) -> Option<usize> {
    let (head, mut message) = framed.split_at_checked(5)?;
    // The first byte of a gRPC message is its compression flag. It must be 0, because the request
    // did not offer compression.
    let (0, length) = (*head.first()?, u32::from_be_bytes(head.get(1..)?.try_into().ok()?)) else {
        return None;
    };
    if usize::try_from(length).ok()? != message.len() {
        return None;
    }
    // An absent protobuf field has the default value 0, which is `UNKNOWN`.
    let mut state = 0;
    while !message.is_empty() {
        let tag = read_varint(&mut message)?;
        match (tag >> 3, tag & 7) {
            (1, 0) => state = usize::try_from(read_varint(&mut message)?).ok()?,
            // Skip unknown fields according to their wire type, for forward compatibility.
            (_, 0) => {
                read_varint(&mut message)?;
            }
            (_, 1) => message = message.get(8..)?,
            (_, 2) => {
                let length = usize::try_from(read_varint(&mut message)?).ok()?;
                message = message.get(length..)?;
            }
            (_, 5) => message = message.get(4..)?,
            _ => return None,
        }
    }
    Some(state)
}

fn read_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// The only serving status for which the check passes.
const SERVING: usize = 1;

/// Names of the `HealthCheckResponse.ServingStatus` values, indexed by number.
const SERVING_STATUS_NAMES: [&str; 4] = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];

/// Go's names for the gRPC status codes, indexed by code.
const STATUS_CODE_NAMES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];
