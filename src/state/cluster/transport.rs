//! Defines the RPC interface between agents. The `rpc` module implements it over the network, and
//! tests implement it in memory.

use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;

/// The pending response to an RPC.
pub type RpcFuture<'a> = Pin<Box<dyn Future<Output = Result<Bytes, RpcError>> + Send + 'a>>;

/// Sends RPCs to other agents.
pub trait RpcTransport: Send + Sync + 'static {
    /// Sends a call to the agent at `to` and returns its response. Dropping the future cancels the
    /// call if that is still possible.
    fn call(&self, to: SocketAddr, call: RpcCall) -> RpcFuture<'_>;
}

/// A transport that fails every call, for an agent without peers.
#[derive(Clone, Copy, Debug)]
pub struct NullTransport;

impl RpcTransport for NullTransport {
    fn call(&self, to: SocketAddr, _call: RpcCall) -> RpcFuture<'_> {
        let reason = "this agent is not connected to other agents".to_owned();
        Box::pin(std::future::ready(Err(RpcError::Unsent { to, reason })))
    }
}

/// Handles RPCs from other agents.
pub trait RpcHandler: Send + Sync + 'static {
    /// Handles one call. The future is dropped if the caller cancels or disconnects.
    fn handle(&self, method: RpcMethod, body: Bytes) -> RpcFuture<'_>;

    /// Handles a call from an agent that has sent its own address in the handshake: the RPC address
    /// of a server, or the gossip address of a client agent.
    fn handle_from(&self, _caller: SocketAddr, method: RpcMethod, body: Bytes) -> RpcFuture<'_> {
        self.handle(method, body)
    }

    /// Returns the reason for refusing the agent at this address, if its release is unsupported.
    fn refuse_old_caller(&self, _caller: SocketAddr) -> Option<String> {
        None
    }
}

/// A request to another agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RpcCall {
    pub method: RpcMethod,
    /// The arguments as MessagePack with field names, so that newer agents can add fields.
    pub body: Bytes,
    /// How long the caller waits for the response.
    pub timeout: Duration,
    /// How long to wait for a connection to be established. On expiry the call fails with
    /// `RpcError::Unsent`, so the caller can safely try another agent.
    pub connect_timeout: Duration,
}

/// An RPC method. The discriminants are sent on the wire, so a new method needs a new number and
/// numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum RpcMethod {
    /// A Raft pre-vote request.
    PreVote = 1,
    /// A Raft vote request.
    Vote = 2,
    /// A Raft heartbeat: an [`RpcMethod::Append`] without entries.
    Heartbeat = 3,
    /// Appends entries to a follower's Raft log.
    Append = 4,
    /// Sends a snapshot chunk to a server that cannot catch up from the Raft log.
    InstallSnapshot = 5,
    /// Asks a server to take over Raft leadership.
    TransferLeadership = 6,
    /// Asks a server to bootstrap a cluster with the given servers.
    Bootstrap = 7,
    /// Submits a command for replication.
    Propose = 8,
    /// Restarts the TTL of a session.
    RenewSession = 9,
    ChangePeers = 10,
    /// Requests the Raft log index that the caller must have applied before it may answer a
    /// consistent read.
    Barrier = 11,
    /// Requests a server's health and the position of its Raft log.
    Progress = 12,
    /// A client agent's request that only the leader can handle, such as a write. Any server
    /// accepts it and forwards it to the leader.
    ClientRequest = 13,
    /// A client agent's long poll, which returns when a service, node or token that it caches has
    /// changed.
    Subscribe = 14,
    /// A DNS query that a client agent forwards to a lictor server for an answer.
    Resolve = 15,
    /// A client agent's long poll for changes to the ACL tokens that it has cached from the primary
    /// datacenter. A server of the agent's own datacenter forwards the call to the primary.
    SubscribePrimary = 16,
    /// A long poll from another datacenter, which returns when the ACL tokens that it caches from
    /// this one, or the policies and roles that it replicates, have changed.
    SubscribeCrossDc = 17,
    /// Requests troubleshooting data that a server keeps in memory instead of in the catalog.
    /// Client agents may call this too.
    Diagnostics = 18,
    /// Asks a server when certain agents last called it, and has it prompt them to call again.
    Contacts = 19,
    /// Asks a server whether it reaches a target outside the cluster.
    SecondOpinion = 20,
    // 21 and 22 are reserved. Version 0.15.0 used them.
    /// Asks the leader to save its state before a restore.
    SaveUndoFile = 23,
}

/// A class of RPC traffic with its own connection, to avoid head-of-line blocking.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum RpcLane {
    /// Raft votes and heartbeats, which must not queue behind other traffic, since a delay can
    /// trigger an election.
    Urgent,
    /// Raft log replication.
    Log,
    State,
    /// Requests on behalf of clients.
    Requests,
    /// A connection that carries HTTP/2 instead of RPC calls. A client agent uses it to forward
    /// HTTP API requests to a server.
    Http,
    /// A connection that carries one request for a certificate instead of RPC calls. It needs TLS,
    /// but no client certificate.
    Enrolment,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RpcError {
    /// The other agent did not receive the call, so it is safe to retry.
    #[error("cannot reach {to}: {reason}")]
    Unsent { to: SocketAddr, reason: String },
    /// No response arrived, but the other agent may have executed the call.
    #[error("no answer from {to}: {reason}")]
    Unanswered { to: SocketAddr, reason: String },
    /// The other agent received the call and rejected it without executing it.
    #[error("{0}")]
    Refused(String),
}

impl RpcMethod {
    /// All methods, in numeric order.
    pub const ALL: [Self; 21] = [
        Self::PreVote,
        Self::Vote,
        Self::Heartbeat,
        Self::Append,
        Self::InstallSnapshot,
        Self::TransferLeadership,
        Self::Bootstrap,
        Self::Propose,
        Self::RenewSession,
        Self::ChangePeers,
        Self::Barrier,
        Self::Progress,
        Self::ClientRequest,
        Self::Subscribe,
        Self::Resolve,
        Self::SubscribePrimary,
        Self::SubscribeCrossDc,
        Self::Diagnostics,
        Self::Contacts,
        Self::SecondOpinion,
        Self::SaveUndoFile,
    ];

    /// Returns the method with this number, or `None` if it is unknown, as from a newer agent.
    #[must_use]
    pub fn from_u8(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|method| *method as u8 == number)
    }

    /// Returns whether client agents and other datacenters may call this method, subject to ACL
    /// checks. All other methods are reserved for the servers of this datacenter.
    #[must_use]
    pub fn is_callable_by_any_agent(self) -> bool {
        matches!(
            self,
            Self::ClientRequest
                | Self::Subscribe
                | Self::Resolve
                | Self::SubscribePrimary
                | Self::SubscribeCrossDc
                | Self::Diagnostics
        )
    }

    /// Returns this method's RPC traffic class, which selects the connection that carries it.
    #[must_use]
    pub fn traffic_class(self) -> RpcLane {
        match self {
            Self::PreVote
            | Self::Vote
            | Self::Heartbeat
            | Self::TransferLeadership
            | Self::Bootstrap => RpcLane::Urgent,
            Self::Append => RpcLane::Log,
            Self::InstallSnapshot => RpcLane::State,
            Self::Propose
            | Self::RenewSession
            | Self::ChangePeers
            | Self::Barrier
            | Self::Progress
            | Self::ClientRequest
            | Self::Subscribe
            | Self::Resolve
            | Self::SubscribePrimary
            | Self::SubscribeCrossDc
            | Self::Diagnostics
            | Self::Contacts
            | Self::SecondOpinion
            | Self::SaveUndoFile => RpcLane::Requests,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn method_numbers_round_trip() {
        assert!(
            RpcMethod::ALL
                .into_iter()
                .all(|method| RpcMethod::from_u8(method as u8) == Some(method))
        );
        assert_eq!([0, 21, 22, u8::MAX].map(RpcMethod::from_u8), [None; 4]);
    }
}
