//! Why a connection ended, for the log and the metrics.

use std::error::Error;
use std::fmt::{self, Display};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::timeout;

/// Why a connection ended.
#[derive(Debug)]
pub(super) enum CloseReason {
    /// The client closed it, between two messages.
    Closed,
    /// What came was no query, or half a message.
    Malformed,
    /// The client let us wait too long.
    TimeoutKind(TimeoutKind),
    /// Its place was given to another connection.
    Evicted,
    /// It held many bytes, and all connections together too many.
    Overloaded,
    Stopped,
    /// The network failed, or the client hung up.
    Failed(io::Error),
}

/// What was waited for too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TimeoutKind {
    Handshake,
    Idle,
    /// The rest of a message.
    PartialMessage,
    /// The client to read.
    Write,
}

impl CloseReason {
    /// A fault of HTTP/2 or QUIC.
    pub(super) fn from_error(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Failed(io::Error::other(error))
    }

    /// Counts and logs it.
    pub(super) fn report(&self, client: SocketAddr) {
        match self {
            Self::TimeoutKind(kind) => {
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
    /// Runs work that waits for this, and fails where it takes longer than `limit`.
    pub(super) async fn with_timeout<T>(
        self,
        limit: Duration,
        future: impl Future<Output = Result<T, CloseReason>>,
    ) -> Result<T, CloseReason> {
        timeout(limit, future).await.unwrap_or(Err(CloseReason::TimeoutKind(self)))
    }

    /// What was waited for, as metrics and the log call it.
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
            Self::Malformed => f.write_str("what came was no query"),
            Self::TimeoutKind(TimeoutKind::Handshake) => {
                f.write_str("the handshake did not end in time")
            }
            Self::TimeoutKind(TimeoutKind::Idle) => f.write_str("no query came"),
            Self::TimeoutKind(TimeoutKind::PartialMessage) => {
                f.write_str("the rest of a message did not come in time")
            }
            Self::TimeoutKind(TimeoutKind::Write) => f.write_str("replies were not read"),
            Self::Evicted => f.write_str("another connection needed its place"),
            Self::Overloaded => f.write_str("all connections together hold too many bytes"),
            Self::Stopped => f.write_str("the server stops"),
            Self::Failed(error) => write!(f, "{error}"),
        }
    }
}
