//! Defines the errors in setting up forwarding. A failed query is reported as an `UpstreamError`
//! instead.

use std::net::SocketAddr;

use thiserror::Error;

#[derive(Debug, Error, PartialEq, Eq)]
pub enum ForwardError {
    /// A recursor, or a server of a forwarded zone, is one of this agent's listeners, so every query
    /// would loop.
    #[error("recursor `{0}` is this agent itself")]
    OwnListener(SocketAddr),
}
