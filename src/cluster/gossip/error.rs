//! Defines the errors of the gossip pool.

use std::io;
use std::net::SocketAddr;

use lictor_base::model::limits::MEMBER_TAGS_BYTES_MAX;
use lictor_base::model::name::NodeName;

/// An error returned by a gossip pool operation.
#[derive(Debug, thiserror::Error)]
pub enum GossipError {
    #[error("cannot listen for other agents")]
    Socket(#[source] io::Error),
    /// This agent's gossip tags (its key-value metadata) are too large to fit in a datagram
    /// together with membership updates.
    #[error("this agent's tags are {0} bytes long; the limit is {MEMBER_TAGS_BYTES_MAX}")]
    TagsTooLong(usize),
    #[error("no member is named `{0}`")]
    UnknownMember(NodeName),
    /// `force-leave` was requested for a member that is still alive.
    #[error("`{0}` is alive; run `leave` on its machine")]
    MemberAlive(NodeName),
    /// The agent has left the pool or is shutting down.
    #[error("this agent has left the pool")]
    Left,
    #[error("cannot reach an agent at {address}: {reason}")]
    Unreachable { address: SocketAddr, reason: String },
    /// The remote agent responded, but rejected the request.
    #[error("the agent at {address} rejected the request: {reason}")]
    Refused { address: SocketAddr, reason: String },
    /// This agent cannot read the response, because the gossip keys differ.
    #[error("cannot reach an agent at {address}: {reason}")]
    KeyMismatch { address: SocketAddr, reason: String },
    #[error("the agent `{name}` at {address} has the same name or node id as this agent")]
    IdentityConflict { name: NodeName, address: SocketAddr },
}

/// The keyring files override `encrypt`, so changing that setting alone has no effect.
pub const MISSED_ROTATION_REMEDY: &str = "an enrolled agent that has missed a key rotation fetches \
    the keys once a majority of the servers with those keys is running; otherwise, delete \
    `serf/*.keyring` in its data directory, and restart it with `encrypt` set to the key that \
    `lictor keyring -list-primary` prints on a working agent";
