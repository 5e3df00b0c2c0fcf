//! Implements RPC between agents over TCP.
//!
//! [`RpcClient`] implements `RpcTransport`, and [`serve()`] dispatches incoming calls to an
//! [`RpcHandler`](lictor_state::cluster::RpcHandler).
//!
//! A client has one connection per peer and lane (`RpcLane`, a traffic class), so that a heartbeat
//! never waits behind a large transfer. Calls are multiplexed on a connection, and their responses
//! may arrive in any order.
//!
//! Connections in the `Http` lane carry no calls. After the handshake, they are handed to the
//! caller of [`connect_http`] on the client and to an [`HttpConnectionHandler`] on the server.
//! A connection in the `Enrolment` lane carries one request from [`call_enrolment`] to an
//! [`EnrolmentHandler`].
//!
//! Invariants:
//! - A call is reported as unsent only if no part of it was handed to a connection.
//! - The calls in a lane start on the server in the order in which they were made.
//! - The server cancels a call if its caller drops it, if it times out, or if the connection
//!   breaks.
//! - A body is allocated only after its length was checked against the memory budgets of its
//!   connection and lane. A call that exceeds a budget stays in the socket, and delays only its own
//!   connection.
//! - The server sends a frame every second while a call is pending, so that the client detects a
//!   dead server within about two seconds.
//!
//! One task on each side does all the work for a connection. A CPU-intensive handler therefore
//! delays the other calls in its lane, and should run on a separate thread.
//!
//! Suggested reading order: [`mod@handshake`], [`mod@frame`], [`mod@framed`], then [`mod@client`]
//! and [`mod@serve`].

mod handshake;

mod frame;

mod framed;

mod client;

mod serve;

mod enrolment;

pub mod fixture;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub use lictor_base::tls::ServerTrust;

pub use self::client::{Dialer, RpcClient, RpcClientOptions, TcpDialer, connect_http};
pub use self::enrolment::{
    EnrolmentCallError, EnrolmentHandler, EnrolmentPeer, call_enrolment, is_trusted_server,
};
pub use self::serve::{
    HttpConnectionHandler, IncomingStream, RPC_CONNECTION_METRICS, RpcServerOptions, serve,
    serve_streams,
};

/// Called with a peer's RPC address when a connection to or from it breaks, which suggests that the
/// peer is down. It may be called for several connections at once, and must not block.
pub type DisconnectCallback = Arc<dyn Fn(SocketAddr) + Send + Sync>;

/// Interval between liveness checks on a connection.
const LIVENESS_TICK: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests;
