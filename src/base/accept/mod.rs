//! Implements the accept loop and the per-client connection limits that all stream servers share.
//!
//! Invariants:
//! - No connection is accepted after shutdown is requested, even if some are pending.
//! - If the process or the system is out of resources, the loop sleeps before it retries, to avoid
//!   spinning. It logs a warning at most once a minute.
//! - Finished connection tasks are reaped before new connections are accepted.
//! - A panic in the loop closes neither the listener nor the open connections.

mod limiter;

mod linger;

mod listeners;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use nix::errno::Errno;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

pub use self::limiter::{ConnectionLimiter, ConnectionMetrics};
pub use self::limiter::{ConnectionPermit, PeerAddress};
pub use self::linger::shutdown_and_discard_input;
pub use self::listeners::{ListenerReplacer, TcpListeners};
use crate::supervise::TaskSupervisor;

/// An open connection over any stream transport.
pub trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ByteStream for S {}

/// A listener that yields incoming connections.
pub trait Accept {
    type Stream;
    /// Identifies the remote end of a connection.
    type Peer;
    /// Waits for the next incoming connection.
    fn accept_connection(
        &self,
    ) -> impl Future<Output = io::Result<(Self::Stream, Self::Peer)>> + Send;
}

impl Accept for TcpListener {
    type Stream = TcpStream;
    type Peer = SocketAddr;

    fn accept_connection(
        &self,
    ) -> impl Future<Output = io::Result<(TcpStream, SocketAddr)>> + Send {
        TcpListener::accept(self)
    }
}

/// Returns the first result of `inspect`, which runs for up to `concurrency_max` incoming
/// connections at once. Returns `None` if the listener fails.
pub async fn find_among_connections<L: Accept, T, F: Future<Output = Option<T>>>(
    listener: &L,
    concurrency_max: usize,
    inspect: impl Fn(L::Stream, L::Peer) -> F,
) -> Option<T> {
    let mut inspections = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(result) = inspections.next() => if let Some(found) = result {
                return Some(found);
            },
            accepted = listener.accept_connection(), if inspections.len() < concurrency_max => {
                let (stream, peer) = accepted.ok()?;
                inspections.push(inspect(stream, peer));
            }
        }
    }
}

/// Accepts connections until `stop` is cancelled.
///
/// `on_connection` either spawns a task for the connection in `connections` or drops it. `protocol`
/// names the listener in log messages.
pub async fn accept_until_stopped<L: Accept>(
    listener: &L,
    protocol: &'static str,
    connections: &mut JoinSet<()>,
    stop: &CancellationToken,
    mut on_connection: impl FnMut(&mut JoinSet<()>, L::Stream, L::Peer),
) {
    let mut supervisor = TaskSupervisor::new(protocol, stop);
    while supervisor
        .run_and_back_off_on_panic(run_accept_loop(
            listener,
            protocol,
            connections,
            stop,
            &mut on_connection,
        ))
        .await
    {}
}

async fn run_accept_loop<L: Accept>(
    listener: &L,
    protocol: &str,
    connections: &mut JoinSet<()>,
    stop: &CancellationToken,
    on_connection: &mut impl FnMut(&mut JoinSet<()>, L::Stream, L::Peer),
) {
    let mut last_warning: Option<Instant> = None;
    loop {
        let accepted = tokio::select! {
            // Check for shutdown first, so that a flood of connections cannot delay it. Then reap
            // finished tasks before accepting new connections.
            biased;
            () = stop.cancelled() => return,
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept_connection() => accepted,
        };
        match accepted {
            Ok((stream, peer)) => on_connection(connections, stream, peer),
            Err(error) if is_out_of_resources(&error) => {
                if last_warning.is_none_or(|last_warning| WARN_INTERVAL <= last_warning.elapsed()) {
                    tracing::warn!(
                        error = %error, "{protocol} connections cannot be accepted; trying again until they can"
                    );
                    last_warning = Some(Instant::now());
                }
                stop.run_until_cancelled(sleep(ACCEPT_RETRY_DELAY)).await;
            }
            // Other errors affect only this connection, so retry immediately (see accept(2)).
            Err(error) => {
                tracing::debug!(error = %error, "incoming {protocol} connection failed before it was accepted");
            }
        }
    }
}

/// Waits up to `DRAIN_TIMEOUT` for the connections to close. Returns `true` if all of them did.
pub async fn wait_for_connections_to_close(connections: &mut JoinSet<()>) -> bool {
    let all_closed = async { while connections.join_next().await.is_some() {} };
    tokio::time::timeout(DRAIN_TIMEOUT, all_closed).await.is_ok()
}

/// Returns whether the process or the system has run out of file descriptors or memory.
fn is_out_of_resources(error: &io::Error) -> bool {
    let errno = error.raw_os_error().map(Errno::from_raw);
    matches!(errno, Some(Errno::EMFILE | Errno::ENFILE | Errno::ENOBUFS | Errno::ENOMEM))
}

/// Delay before retrying `accept` after running out of file descriptors or memory.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Minimum interval between warnings about failed `accept` calls.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// Time that in-flight requests have to complete during shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests;
