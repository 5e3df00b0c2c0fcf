//! What an agent needs from the servers: agreed writes, fresh reads, and who leads.
//!
//! [`Proposer`] is the only way to write: it takes a Command, and returns the Reply when the servers have agreed on the
//! Command and the local View shows it. The consensus of this process implements it (`raft/node`). Callers know
//! neither Raft nor where the leader is, so an agent that is no server can reach the servers over the network by the
//! same trait. [`RpcTransport`] carries calls between agents; servers agree and pass writes on by it.
//!
//! Deliberately absent: sockets, and any asynchronous code but `tokio::sync`.

mod propose;

mod attempt;

mod status;

mod health;

mod renewals;

mod transport;

pub use self::attempt::{AttemptOutcome, retry_until_final};
pub use self::health::ClusterHealth;
pub use self::propose::{ProposeError, ProposeFuture, Proposer};
pub use self::renewals::SessionRenewals;
pub use self::status::{
    ClusterIdentity, ClusterStatus, LeaderContact, PeerChange, PeerReport, RaftPeer,
    ReadConsistency,
};
pub use self::transport::{
    NullTransport, RpcCall, RpcError, RpcFuture, RpcHandler, RpcLane, RpcMethod, RpcTransport,
};
