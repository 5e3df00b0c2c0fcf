//! Defines an agent's interface to the servers: replicated writes, consistent reads and leader
//! status.
//!
//! All writes use [`Proposer`], which takes a command and returns its reply once the command is
//! committed and visible in the local view. On a server, `raft/node` implements it. Callers know
//! nothing about Raft or the leader's location, so a client agent implements the same trait over
//! the network. [`RpcTransport`] carries calls between agents, including Raft traffic and forwarded
//! writes.
//!
//! This module has no sockets, and no async code other than `tokio::sync`.

mod propose;

mod attempt;

mod status;

mod health;

mod renewals;

mod transport;

pub use self::attempt::{AttemptOutcome, retry_write_while_safe};
pub use self::health::ClusterHealth;
pub use self::propose::{ProposeError, ProposeFuture, Proposer};
pub use self::renewals::SessionRenewals;
pub use self::status::{
    ClusterIdentity, ClusterStatus, LeaderContact, Leadership, LineageReport, PeerChange,
    PeerReport, RaftPeer, ReadConsistency,
};
pub use self::transport::{
    NullTransport, RpcCall, RpcError, RpcFuture, RpcHandler, RpcLane, RpcMethod, RpcTransport,
};
