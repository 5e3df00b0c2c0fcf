//! Defines the reasons for closing a DNS connection, and reports them in the log and metrics.

use std::error::Error;
use std::fmt::{self, Display};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::timeout;

#[derive(Debug)]
pub(super) enum CloseReason {
    /// The client closed the connection between two messages.
    Closed,
    /// The client sent something other than a query, or closed the connection in the middle of a
    /// message.
    Malformed,
    /// Waiting for the client timed out.
    Timeout(TimeoutKind),
    /// The connection was idle at the connection limit, and was closed to admit a new one.
    Evicted,
    /// The connection was closed for using too many resources, such as large buffers while all
    /// connections together exceeded `DNS_TCP_BUFFERED_BYTES_MAX`.
    Overloaded,
    Stopped,
    /// A network error occurred, or the client aborted the connection.
    Failed(io::Error),
}

/// The event that a connection timed out waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TimeoutKind {
    Handshake,
    Idle,
    /// Waiting for the rest of a message.
    PartialMessage,
    /// Waiting for the client to read replies.
    Write,
}

impl CloseReason {
    /// Wraps an HTTP/2 or QUIC error.
    pub(super) fn from_error(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Failed(io::Error::other(error))
    }

    /// Records the close reason in the metrics and the debug log.
    pub(super) fn log_and_count(&self, client: SocketAddr) {
        match self {
            Self::Timeout(kind) => {
                metrics::counter!("lictor.dns.tcp.timeouts", "waited_for" => kind.label())
                    .increment(1);
            }
            Self::Overloaded => metrics::counter!("lictor.dns.tcp.burdens").increment(1),
            Self::Closed | Self::Malformed | Self::Evicted | Self::Stopped | Self::Failed(_) => {}
        }
        tracing::debug!(%client, end = %self, "a DNS connection ended");
    }
}

impl From<io::Error> for CloseReason {
    fn from(error: io::Error) -> Self {
        Self::Failed(error)
    }
}

impl TimeoutKind {
    /// Runs `future`, and fails with this kind of timeout if it takes longer than `limit`.
    pub(super) async fn with_timeout<T>(
        self,
        limit: Duration,
        future: impl Future<Output = Result<T, CloseReason>>,
    ) -> Result<T, CloseReason> {
        timeout(limit, future).await.unwrap_or(Err(CloseReason::Timeout(self)))
    }

    /// Returns the value of the `waited_for` metric label.
    fn label(self) -> &'static str {
        match self {
            Self::Handshake => "handshake",
            Self::Idle => "query",
            Self::PartialMessage => "rest",
            Self::Write => "reader",
        }
    }
}

impl Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("the client closed it"),
            Self::Malformed => f.write_str("the message was not a query"),
            Self::Timeout(TimeoutKind::Handshake) => f.write_str("the handshake timed out"),
            Self::Timeout(TimeoutKind::Idle) => f.write_str("no query arrived"),
            Self::Timeout(TimeoutKind::PartialMessage) => {
                f.write_str("timed out waiting for the rest of a message")
            }
            Self::Timeout(TimeoutKind::Write) => f.write_str("replies were not read"),
            Self::Evicted => f.write_str("evicted for a new connection"),
            Self::Overloaded => f.write_str("the total buffer limit for connections was exceeded"),
            Self::Stopped => f.write_str("the server stops"),
            Self::Failed(error) => write!(f, "{error}"),
        }
    }
}
