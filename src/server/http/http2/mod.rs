//! Serves the API over HTTP/2, with the behavior of HTTP/1.1.
//!
//! Each stream is a task. A fully received write completes even if the client resets its stream or
//! disconnects, and a read is cancelled. hyper's server would cancel both, and has no timeout for a
//! response that the client does not read, so this module uses `h2` directly.

pub(crate) mod frames;

mod hpack;

mod stream;

pub(crate) mod body;

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use h2::Reason;
use h2::server::{Builder, Connection};
use lictor_base::accept::{
    ByteStream, ConnectionLimiter, ConnectionMetrics, ConnectionPermit, PeerAddress,
    shutdown_and_discard_input,
};
use lictor_base::model::limits::{
    HTTP_HEAD_READ_TIMEOUT, HTTP_IDLE_TIMEOUT, HTTP_LINGER_TIMEOUT, HTTP2_CLIENT_STREAMS_MAX,
    HTTP2_RESETS_MAX, HTTP2_STREAM_WINDOW_BYTES, HTTP2_STREAMS_MAX, HTTP2_TOTAL_STREAMS_MAX,
};
use lictor_base::supervise::in_current_sim_process;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::http::timeouts::TimeoutStream;
use crate::http::{CONNECTION_METRICS, HttpServerContext};

/// Serves one connection until it has closed and its writes have completed.
pub(super) async fn serve(
    mut socket: Box<dyn ByteStream>,
    peer: PeerAddress,
    server: &HttpServerContext,
) {
    let mut streams = JoinSet::new();
    let serving = async {
        let (reader, writer) = tokio::io::split(&mut socket);
        let reader = frames::filter_http2_frames(reader, server.head_bytes_max);
        let filtered = tokio::io::join(reader, TimeoutStream::for_writes(writer));
        let handshake = Builder::new()
            .max_concurrent_streams(HTTP2_STREAMS_MAX)
            .max_header_list_size(u32::try_from(server.head_bytes_max).unwrap_or(u32::MAX))
            .max_pending_accept_reset_streams(HTTP2_RESETS_MAX as usize)
            .initial_window_size(HTTP2_STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_send_buffer_size(SEND_BUFFER_BYTES)
            .handshake(filtered);
        match server.stop.run_until_cancelled(timeout(HTTP_HEAD_READ_TIMEOUT, handshake)).await {
            Some(Ok(connection)) => accept_streams(connection?, &mut streams, peer, server).await,
            Some(Err(_)) | None => Ok(()),
        }
    };
    if let Err(error) = serving.await {
        tracing::debug!(%error, client = %peer.ip(), "an HTTP/2 connection ended with an error");
    }
    shutdown_and_discard_input(socket, HTTP_LINGER_TIMEOUT, &server.stop).await;
    while streams.join_next().await.is_some() {}
}

async fn accept_streams(
    mut connection: Connection<impl AsyncRead + AsyncWrite + Unpin, Bytes>,
    streams: &mut JoinSet<()>,
    peer: PeerAddress,
    server: &HttpServerContext,
) -> Result<(), h2::Error> {
    let mut is_closing = false;
    loop {
        let idle_timeout = if is_closing { GOAWAY_TIMEOUT } else { HTTP_IDLE_TIMEOUT };
        tokio::select! {
            // Shutdown and finished streams come first, so that new streams cannot starve them.
            biased;
            () = server.stop.cancelled(), if !is_closing => {}
            Some(_) = streams.join_next() => continue,
            accepted = connection.accept() => {
                let Some((request, responder)) = accepted.transpose()? else { return Ok(()) };
                let api = Arc::clone(&server.api);
                let permit = try_acquire_stream(server, peer);
                let exchange = stream::Exchange { api, client: peer.ip(), permit };
                streams.spawn(in_current_sim_process(exchange.run(request, responder)));
                continue;
            }
            () = sleep(idle_timeout), if streams.is_empty() => if is_closing {
                return Ok(());
            }
        }
        connection.graceful_shutdown();
        is_closing = true;
    }
}

/// Answers the first request of a connection that exceeds a limit with 429, and closes it.
pub(super) async fn reject(
    socket: &mut dyn ByteStream,
    message: &'static str,
) -> Result<(), h2::Error> {
    let (reader, writer) = tokio::io::split(socket);
    let mut connection = Builder::new()
        .max_concurrent_streams(1)
        .max_header_list_size(u32::from(u16::MAX))
        .handshake(tokio::io::join(frames::filter_http2_frames(reader, u16::MAX.into()), writer))
        .await?;
    let Some((_request, responder)) = connection.accept().await.transpose()? else { return Ok(()) };
    connection.graceful_shutdown();
    let refusing = async {
        while let Some(Ok((_, mut other))) = connection.accept().await {
            other.send_reset(Reason::REFUSED_STREAM);
        }
    };
    let response = (StatusCode::TOO_MANY_REQUESTS, message).into_response();
    tokio::join!(stream::send_response(response, responder), refusing).0
}

pub(super) fn new_stream_limiter(connections: &ConnectionLimiter) -> Arc<ConnectionLimiter> {
    let total_max = connections.total_max().max(HTTP2_TOTAL_STREAMS_MAX);
    Arc::new(ConnectionLimiter::new(STREAM_METRICS, total_max, HTTP2_CLIENT_STREAMS_MAX))
}

/// A client may have at least as many requests in progress as it could have over HTTP/1.1.
fn try_acquire_stream(server: &HttpServerContext, peer: PeerAddress) -> Option<ConnectionPermit> {
    server.streams.set_per_client_max(match server.limiter.per_client_max() {
        0 => 0,
        connections => connections.max(HTTP2_CLIENT_STREAMS_MAX),
    });
    server.streams.try_acquire(peer)
}

const STREAM_METRICS: ConnectionMetrics = ConnectionMetrics {
    connections: "lictor.http.streams",
    refused: "lictor.http.streams_refused",
    subject: "HTTP/2 requests",
    ..CONNECTION_METRICS
};

/// The flow control window for all request bodies of a connection. With less, the bodies that wait
/// for memory could fill it, and block those that hold that memory.
const CONNECTION_WINDOW_BYTES: u32 = HTTP2_STREAMS_MAX * HTTP2_STREAM_WINDOW_BYTES;

/// How much of one response is queued for the socket.
const SEND_BUFFER_BYTES: usize = 64 * 1024;

/// How long a client without requests in progress has to acknowledge GOAWAY.
const GOAWAY_TIMEOUT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
