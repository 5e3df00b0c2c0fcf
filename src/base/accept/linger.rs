//! An answer that ends a connection → read by a client that still sends.
//!
//! The kernel answers what nobody reads with a reset, by which a client loses what it has not read yet (RFC 9112 §9.6).

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, copy, sink};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::model::limits::HTTP_LINGER_BYTES_MAX;

/// Says that nothing more comes, and waits until the client hangs up too, whatever it sends; but not for long, and not
/// beyond a stop.
pub async fn lingering_close(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    linger_time: Duration,
    stop: &CancellationToken,
) {
    // In a box, so that connections that go on do not keep the room for it.
    let read = Box::pin(async {
        stream.shutdown().await?;
        copy(&mut stream.take(HTTP_LINGER_BYTES_MAX), &mut sink()).await
    });
    // Who is gone has nothing to lose.
    let _ = stop.run_until_cancelled(timeout(linger_time, read)).await;
}
