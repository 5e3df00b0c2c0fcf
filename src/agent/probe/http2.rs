//! Opens HTTP/2 connections for gRPC checks, and runs H2PING checks, which pass if a PING (RFC 9113 §6.7)
//! is acknowledged.
//!
//! The probe drives its connection itself instead of spawning a task, so the connection closes when
//! the probe is dropped.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use h2::client::{Builder, Connection, SendRequest};
use h2::{Ping, PingPong};
use lictor_base::model::definition::ProbeTls;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::CHECK_HEADERS_BYTES_MAX;
use lictor_base::model::time::GoDuration;
use lictor_base::tls::ALPN_HTTP2;
use tokio::time::timeout;

use crate::probe::ProbeResult;
use crate::probe::connect::{ProbeConnector, ProbeStream};

/// The server that an H2PING or gRPC check connects to.
pub(super) struct Http2Target<'a> {
    /// The server's address as `host:port`.
    pub(super) address: &'a str,
    /// TLS settings, or `None` for plaintext HTTP/2.
    pub(super) tls: Option<&'a ProbeTls>,
    pub(super) connector: &'a ProbeConnector,
}

/// Sends an HTTP/2 PING and waits for its acknowledgement.
pub(super) async fn ping(target: &Http2Target<'_>, time_limit: Duration) -> ProbeResult {
    let address = target.address;
    match timeout(
        time_limit,
        run_on_new_connection(target, async |_, mut pings| send_ping(&mut pings).await),
    )
    .await
    {
        Ok(Ok(())) => {
            let output = format!("HTTP2 ping of {address} was successful");
            ProbeResult { status: HealthStatus::Passing, output }
        }
        Ok(Err(error)) => ProbeResult::critical(format!("HTTP2 ping of {address} failed: {error}")),
        Err(_) => {
            let time_limit = GoDuration(time_limit);
            ProbeResult::critical(format!(
                "HTTP2 ping of {address} failed: no answer within {time_limit}"
            ))
        }
    }
}

async fn send_ping(pings: &mut PingPong) -> Result<(), String> {
    pings.ping(Ping::opaque()).await.map(|_| ()).map_err(|error| describe_error(&error))
}

/// Connects to `target`, runs `exchange` on the connection, and closes it gracefully.
pub(super) async fn run_on_new_connection<T>(
    target: &Http2Target<'_>,
    exchange: impl AsyncFnOnce(SendRequest<Bytes>, PingPong) -> Result<T, String>,
) -> Result<T, String> {
    let (sender, mut connection) = handshake(connect(target).await?).await?;
    let pings = connection.ping_pong().ok_or("PING is not available on the connection")?;
    let mut connection = pin!(connection);
    let mut exchanging = pin!(exchange(sender, pings));
    tokio::select! {
        biased;
        // Poll the caller's request (`exchange`) first, so that its result is used even if the
        // connection failed at the same time.
        result = &mut exchanging => {
            // The request and ping handles have been dropped, so polling the connection now sends
            // GOAWAY and closes it. The server then logs no broken connection. An error while
            // closing does not affect the check's result.
            let _ = timeout(CLOSE_WAIT_MAX, connection).await;
            result
        }
        // The response and the EOF may arrive in the same read, so poll the caller's request once
        // more before reporting that the connection was closed.
        closed = &mut connection => exchanging.now_or_never().unwrap_or_else(|| {
            Err(match closed {
                Ok(()) => "the connection was closed".to_owned(),
                Err(error) => describe_error(&error),
            })
        }),
    }
}

async fn connect(target: &Http2Target<'_>) -> Result<Box<dyn ProbeStream>, String> {
    let stream = target.connector.connect(target.address, target.tls, &[ALPN_HTTP2]).await;
    stream.map_err(|error| error.to_check_output(target.address))
}

async fn handshake(
    stream: Box<dyn ProbeStream>,
) -> Result<(SendRequest<Bytes>, Connection<Box<dyn ProbeStream>, Bytes>), String> {
    Builder::new()
        .enable_push(false)
        .max_header_list_size(CHECK_HEADERS_BYTES_MAX)
        .handshake(stream)
        .await
        .map_err(|error| describe_error(&error))
}

/// Formats an HTTP/2 error, preferring the underlying I/O error if there is one.
pub(super) fn describe_error(error: &h2::Error) -> String {
    match error.get_io() {
        Some(error) => error.to_string(),
        None if error.is_library() && error.is_reset() => {
            format!("{error}; correct the response's headers, or use an `h2ping` check")
        }
        None => error.to_string(),
    }
}

/// Timeout for closing a connection gracefully. It is short, because closing only writes to the OS
/// send buffer and awaits no reply.
const CLOSE_WAIT_MAX: Duration = Duration::from_millis(100);
