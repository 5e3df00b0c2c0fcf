//! What the pool cannot do.

use std::io;
use std::net::SocketAddr;

use lictor_base::model::limits::MEMBER_TAGS_BYTES_MAX;
use lictor_base::model::name::NodeName;

/// Why a call to the pool failed.
#[derive(Debug, thiserror::Error)]
pub enum GossipError {
    /// The sockets cannot be used.
    #[error("cannot listen for other agents")]
    Socket(#[source] io::Error),
    /// The tags do not fit into a datagram beside other news.
    #[error("the tags of this agent take {0} bytes; {MEMBER_TAGS_BYTES_MAX} are allowed")]
    TagsTooLong(usize),
    /// No member has this name.
    #[error("no member is named `{0}`")]
    UnknownMember(NodeName),
    /// Only a member that is down can be removed.
    #[error("`{0}` is alive; run `leave` on its machine")]
    MemberAlive(NodeName),
    /// The agent left the pool, or stops.
    #[error("this agent has left the pool")]
    Left,
    /// Nobody answers there.
    #[error("cannot reach an agent at {address}: {reason}")]
    Unreachable {
        /// Where it was looked for.
        address: SocketAddr,
        reason: String,
    },
    /// An agent answers there, and refuses.
    #[error("the agent at {address} refuses: {reason}")]
    Refused { address: SocketAddr, reason: String },
    /// Another agent has the place that this one wants.
    #[error("the agent `{name}` at {address} has the name or the node id of this one")]
    IdentityConflict { name: NodeName, address: SocketAddr },
}
