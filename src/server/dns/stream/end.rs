//! Why a connection ended, for the log and the metrics.

use std::error::Error;
use std::fmt::{self, Display};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::timeout;

/// Why a connection ended.
#[derive(Debug)]
pub(super) enum ConnectionEnd {
    /// The client closed it, between two messages.
    Closed,
    /// What came was no query, or half a message.
    Malformed,
    /// The client let us wait too long.
    Late(Late),
    /// Its place was given to another connection.
    GaveWay,
    /// It held many bytes, and all connections together too many.
    Burden,
    Stopped,
    /// The network failed, or the client hung up.
    Failed(io::Error),
}

/// What was waited for too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Late {
    Handshake,
    Query,
    /// The rest of a message.
    Rest,
    /// The client to read.
    Reader,
}

impl ConnectionEnd {
    /// A fault of HTTP/2 or QUIC.
    pub(super) fn failed(fault: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Failed(io::Error::other(fault))
    }

    /// Counts and logs it.
    pub(super) fn report(&self, client: SocketAddr) {
        match self {
            Self::Late(late) => {
                metrics::counter!("lictor.dns.tcp.timeouts", "waited_for" => late.word())
                    .increment(1);
            }
            Self::Burden => metrics::counter!("lictor.dns.tcp.burdens").increment(1),
            Self::Closed | Self::Malformed | Self::GaveWay | Self::Stopped | Self::Failed(_) => {}
        }
        tracing::debug!(%client, end = %self, "a DNS connection ended");
    }
}

impl From<io::Error> for ConnectionEnd {
    fn from(fault: io::Error) -> Self {
        Self::Failed(fault)
    }
}

impl Late {
    /// Runs work that waits for this, and fails where it takes longer than `limit`.
    pub(super) async fn after<T>(
        self,
        limit: Duration,
        work: impl Future<Output = Result<T, ConnectionEnd>>,
    ) -> Result<T, ConnectionEnd> {
        timeout(limit, work).await.unwrap_or(Err(ConnectionEnd::Late(self)))
    }

    /// What was waited for, as metrics and the log call it.
    fn word(self) -> &'static str {
        match self {
            Self::Handshake => "handshake",
            Self::Query => "query",
            Self::Rest => "rest",
            Self::Reader => "reader",
        }
    }
}

impl Display for ConnectionEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("the client closed it"),
            Self::Malformed => f.write_str("what came was no query"),
            Self::Late(Late::Handshake) => f.write_str("the handshake did not end in time"),
            Self::Late(Late::Query) => f.write_str("no query came"),
            Self::Late(Late::Rest) => f.write_str("the rest of a message did not come in time"),
            Self::Late(Late::Reader) => f.write_str("replies were not read"),
            Self::GaveWay => f.write_str("another connection needed its place"),
            Self::Burden => f.write_str("all connections together hold too many bytes"),
            Self::Stopped => f.write_str("the server stops"),
            Self::Failed(fault) => write!(f, "{fault}"),
        }
    }
}
