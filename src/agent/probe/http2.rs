//! HTTP/2 for the probes that need more of it than an HTTP client shows: `host:port` → a connection, and
//! H2PING, which passes if a PING (RFC 9113 §6.7) comes back.
//!
//! A connection is driven by whoever talks over it and is never given to a task, so that it ends with the
//! probe.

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

/// The server that an HTTP/2 or gRPC check talks to.
pub(super) struct Http2Target<'a> {
    /// `host:port`.
    pub(super) address: &'a str,
    /// Encrypted, if so.
    pub(super) tls: Option<&'a ProbeTls>,
    pub(super) connector: &'a ProbeConnector,
}

/// Sends a PING and waits for it to come back.
pub(super) async fn ping(target: &Http2Target<'_>, time_limit: Duration) -> ProbeResult {
    let address = target.address;
    match timeout(
        time_limit,
        with_connection(target, async |_, mut pings| send_ping(&mut pings).await),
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

/// Connects, has `say` talk over the connection, and closes it in order.
pub(super) async fn with_connection<T>(
    target: &Http2Target<'_>,
    exchange: impl AsyncFnOnce(SendRequest<Bytes>, PingPong) -> Result<T, String>,
) -> Result<T, String> {
    let (sender, mut connection) = handshake(connect(target).await?).await?;
    let pings = connection.ping_pong().ok_or("the connection has no PING to give")?;
    let mut connection = pin!(connection);
    let mut exchanging = pin!(exchange(sender, pings));
    tokio::select! {
        biased;
        // The answer first: it counts even if the connection broke with it.
        result = &mut exchanging => {
            // With nobody left to talk, this says goodbye (GOAWAY) and closes: no server has to log a
            // broken peer. A fault here is no news.
            let _ = timeout(CLOSE_WAIT_MAX, connection).await;
            result
        }
        // An answer and the end may have come in one piece; both are read then before anybody is woken.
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

/// What went wrong with a connection.
pub(super) fn describe_error(error: &h2::Error) -> String {
    match error.get_io() {
        Some(error) => error.to_string(),
        None => error.to_string(),
    }
}

/// How long a connection may take to close. It waits for nothing but the system's send buffer.
const CLOSE_WAIT_MAX: Duration = Duration::from_millis(100);
