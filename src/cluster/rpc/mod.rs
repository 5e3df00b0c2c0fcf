//! Carries the calls between agents over TCP: [`RpcClient`] implements [`Transport`](lictor_state::cluster::Transport), [`serve()`]
//! passes calls that come in to an [`RpcHandler`](lictor_state::cluster::RpcHandler).
//!
//! Each client has one connection to each agent and [`Lane`](lictor_state::cluster::Lane), so that a heartbeat never waits behind
//! a large transfer. Many calls run on one connection at the same time, and their answers come in any order.
//!
//! A connection in the lane [`Http`](lictor_state::cluster::Lane::Http) carries no calls: after the first messages it belongs to
//! the caller of [`connect_http`] at one end, and to an [`HttpConnectionHandler`] at the other.
//!
//! Invariants
//! - A call is reported as unsent only if none of it was handed to a connection.
//! - The calls of a lane begin at the other agent in the order in which they were made.
//! - A call ends at the other agent when its caller leaves, when its time is over, and when the connection breaks.
//! - Nothing is allocated for a body before its length and the shares of its connection and its lane were checked. A call
//!   that finds no room waits in the socket of its sender, and delays only its own connection.
//! - A server says something once a second while a call waits, so that its client notices within about two seconds when
//!   it is gone.
//!
//! All of a connection's work is done by one task at each end: an answer that computes for long delays the others of its
//! lane, and should do so on a thread of its own.
//!
//! Suggested reading: [`mod@handshake`], [`mod@frame`], [`mod@framed`], then [`mod@client`] and [`mod@serve`].

mod handshake;

mod frame;

mod framed;

mod client;

mod serve;

mod throttle;

pub mod fixture;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub use self::client::{Dialer, RpcClient, RpcClientOptions, TcpDialer, connect_http};
pub use self::serve::{
    HttpConnectionHandler, IncomingStream, RPC_CONNECTION_METRICS, RpcServerOptions, serve,
    serve_streams,
};
pub use self::throttle::LogThrottle;

/// Hears the RPC address of an agent when a connection to or from it breaks: perhaps it is gone. Several connections may
/// break at one time. Must not block.
pub type DisconnectCallback = Arc<dyn Fn(SocketAddr) + Send + Sync>;

/// The time between two looks at whether the other side of a connection still works.
const LIVENESS_TICK: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests;
