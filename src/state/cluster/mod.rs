//! What an agent needs from the servers: agreed writes, fresh reads, and who leads.
//!
//! [`Propose`] is the only way to write: it takes a Command, and returns the Reply when the servers have agreed on the
//! Command and the local View shows it. The consensus of this process implements it (`raft/node`). Callers know
//! neither Raft nor where the leader is, so an agent that is no server can reach the servers over the network by the
//! same trait. [`Transport`] carries calls between agents; servers agree and pass writes on by it.
//!
//! Deliberately absent: sockets, and any asynchronous code but `tokio::sync`.

mod propose;

mod attempt;

mod status;

mod servers;

mod renewals;

mod transport;

pub use self::attempt::{Attempt, repeat};
pub use self::propose::{Propose, ProposeFault, Proposed};
pub use self::renewals::Renewals;
pub use self::servers::ServerHealth;
pub use self::status::{
    Cluster, ClusterIdentity, Consistency, LeaderContact, PeerChange, PeerReport, RaftPeer,
};
pub use self::transport::{
    Answered, Call, CallFault, CallHandler, Lane, Method, NoTransport, Transport,
};
