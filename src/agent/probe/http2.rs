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
use crate::probe::connect::{Connector, ProbeStream};

/// The server that an HTTP/2 or gRPC check talks to.
pub(super) struct Http2Target<'a> {
    /// `host:port`.
    pub(super) address: &'a str,
    /// Encrypted, if so.
    pub(super) tls: Option<&'a ProbeTls>,
    pub(super) connector: &'a Connector,
}

/// Sends a PING and waits for it to come back.
pub(super) async fn ping(peer: &Http2Target<'_>, limit: Duration) -> ProbeResult {
    let address = peer.address;
    match timeout(limit, talk(peer, async |_, mut pings| echo(&mut pings).await)).await {
        Ok(Ok(())) => {
            let output = format!("HTTP2 ping of {address} was successful");
            ProbeResult { status: HealthStatus::Passing, output }
        }
        Ok(Err(fault)) => ProbeResult::critical(format!("HTTP2 ping of {address} failed: {fault}")),
        Err(_) => {
            let limit = GoDuration(limit);
            ProbeResult::critical(format!(
                "HTTP2 ping of {address} failed: no answer within {limit}"
            ))
        }
    }
}

async fn echo(pings: &mut PingPong) -> Result<(), String> {
    pings.ping(Ping::opaque()).await.map(|_| ()).map_err(|fault| said(&fault))
}

/// Connects, has `say` talk over the connection, and closes it in order.
pub(super) async fn talk<T>(
    peer: &Http2Target<'_>,
    say: impl AsyncFnOnce(SendRequest<Bytes>, PingPong) -> Result<T, String>,
) -> Result<T, String> {
    let (sender, mut connection) = handshake(connect(peer).await?).await?;
    let pings = connection.ping_pong().ok_or("the connection has no PING to give")?;
    let mut connection = pin!(connection);
    let mut saying = pin!(say(sender, pings));
    tokio::select! {
        biased;
        // The answer first: it counts even if the connection broke with it.
        answer = &mut saying => {
            // With nobody left to talk, this says goodbye (GOAWAY) and closes: no server has to log a
            // broken peer. A fault here is no news.
            let _ = timeout(CLOSE_WAIT_MAX, connection).await;
            answer
        }
        // An answer and the end may have come in one piece; both are read then before anybody is woken.
        ended = &mut connection => saying.now_or_never().unwrap_or_else(|| {
            Err(match ended {
                Ok(()) => "the connection was closed".to_owned(),
                Err(fault) => said(&fault),
            })
        }),
    }
}

async fn connect(peer: &Http2Target<'_>) -> Result<Box<dyn ProbeStream>, String> {
    let stream = peer.connector.connect(peer.address, peer.tls, &[ALPN_HTTP2]).await;
    stream.map_err(|error| error.output(peer.address))
}

async fn handshake(
    stream: Box<dyn ProbeStream>,
) -> Result<(SendRequest<Bytes>, Connection<Box<dyn ProbeStream>, Bytes>), String> {
    Builder::new()
        .enable_push(false)
        .max_header_list_size(CHECK_HEADERS_BYTES_MAX)
        .handshake(stream)
        .await
        .map_err(|fault| said(&fault))
}

/// What went wrong with a connection.
pub(super) fn said(fault: &h2::Error) -> String {
    match fault.get_io() {
        Some(fault) => fault.to_string(),
        None => fault.to_string(),
    }
}

/// How long a connection may take to close. It waits for nothing but the system's send buffer.
const CLOSE_WAIT_MAX: Duration = Duration::from_millis(100);
