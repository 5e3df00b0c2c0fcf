//! Takes connections from a listener until a stop, and bounds how many each client has. All servers of streams use it.
//!
//! Invariants
//! - A stop takes no further connection, however many wait.
//! - Where the process or the system has no room for another one, the loop pauses and tries again: trying at once
//!   would only burn the processor. It says so at most once a minute.
//! - Connections that ended are forgotten before there are more.
//! - A panic of the loop ends neither the listener nor a connection.

mod limiter;

mod linger;

mod listeners;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use nix::errno::Errno;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

pub use self::limiter::{ConnectionLimiter, ConnectionMetrics};
pub use self::limiter::{ConnectionPermit, PeerAddress};
pub use self::linger::lingering_close;
pub use self::listeners::TcpListeners;
use crate::supervise::TaskSupervisor;

/// An open connection, whatever it runs over.
pub trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ByteStream for S {}

/// What connections come from.
pub trait Accept {
    type Stream;
    /// Who is at its other end.
    type Peer;
    /// Waits for the next one.
    fn accept(&self) -> impl Future<Output = io::Result<(Self::Stream, Self::Peer)>> + Send;
}

impl Accept for TcpListener {
    type Stream = TcpStream;
    type Peer = SocketAddr;

    fn accept(&self) -> impl Future<Output = io::Result<(TcpStream, SocketAddr)>> + Send {
        TcpListener::accept(self)
    }
}

/// Hands every connection to `take`, which serves it in `connections` or drops it, until `stop`. `protocol` is what
/// the log calls them.
pub async fn accept_until_stopped<L: Accept>(
    listener: &L,
    protocol: &'static str,
    connections: &mut JoinSet<()>,
    stop: &CancellationToken,
    mut on_connection: impl FnMut(&mut JoinSet<()>, L::Stream, L::Peer),
) {
    let mut supervisor = TaskSupervisor::new(protocol, stop);
    while supervisor
        .should_restart_after(accept(listener, protocol, connections, stop, &mut on_connection))
        .await
    {}
}

async fn accept<L: Accept>(
    listener: &L,
    protocol: &str,
    connections: &mut JoinSet<()>,
    stop: &CancellationToken,
    on_connection: &mut impl FnMut(&mut JoinSet<()>, L::Stream, L::Peer),
) {
    let mut last_warning: Option<Instant> = None;
    loop {
        let accepted = tokio::select! {
            // A stop goes first: a flood of connections must not put it off. What has ended is forgotten before
            // there is more.
            biased;
            () = stop.cancelled() => return,
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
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
            // accept(2): what befell the connection before it was taken says nothing about the next one.
            Err(error) => {
                tracing::debug!(error = %error, "a connection of {protocol} was gone before it was accepted");
            }
        }
    }
}

/// Waits for connections to end, for some time; returns whether all did.
pub async fn drain_connections(connections: &mut JoinSet<()>) -> bool {
    let all_closed = async { while connections.join_next().await.is_some() {} };
    tokio::time::timeout(DRAIN_TIMEOUT, all_closed).await.is_ok()
}

/// Whether the process or the system has no room for another connection.
fn is_out_of_resources(error: &io::Error) -> bool {
    let errno = error.raw_os_error().map(Errno::from_raw);
    matches!(errno, Some(Errno::EMFILE | Errno::ENFILE | Errno::ENOBUFS | Errno::ENOMEM))
}

/// How long to wait where a connection cannot be accepted.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// How long nothing is said of it again, however often it happens.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// How long answers that are under way may take after a stop.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests;
