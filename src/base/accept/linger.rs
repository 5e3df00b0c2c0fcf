//! Closes a connection gracefully, so that a client that is still sending can read the final
//! response.
//!
//! Closing a socket with unread data makes the kernel send a reset, and the client then loses any
//! data it has not read yet (RFC 9112 §9.6).

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, copy, sink};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::model::limits::HTTP_LINGER_BYTES_MAX;

/// Shuts down the write half, then discards incoming data until the client closes the connection,
/// `linger_time` elapses or `stop` is cancelled.
pub async fn shutdown_and_discard_input(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    linger_time: Duration,
    stop: &CancellationToken,
) {
    // Boxed so that this future does not increase the size of every connection's task.
    let read = Box::pin(async {
        stream.shutdown().await?;
        copy(&mut stream.take(HTTP_LINGER_BYTES_MAX), &mut sink()).await
    });
    // Ignore I/O errors and the timeout: the connection is closed in either case.
    let _ = stop.run_until_cancelled(timeout(linger_time, read)).await;
}
