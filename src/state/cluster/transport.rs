//! Call → answer of another agent. The network implements it (`rpc`), and tests do in memory.

use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;

/// What another agent answers, once it is known.
pub type RpcFuture<'a> = Pin<Box<dyn Future<Output = Result<Bytes, RpcError>> + Send + 'a>>;

/// The way to other agents.
pub trait RpcTransport: Send + Sync + 'static {
    /// Sends a call to the agent whose RPC is reached at `to`, and returns its answer. Dropping the future takes the
    /// call back as far as that is still possible.
    fn call(&self, to: SocketAddr, call: RpcCall) -> RpcFuture<'_>;
}

/// A network without any other agent.
#[derive(Clone, Copy, Debug)]
pub struct NullTransport;

impl RpcTransport for NullTransport {
    fn call(&self, to: SocketAddr, _call: RpcCall) -> RpcFuture<'_> {
        let reason = "this agent has no connection to others".to_owned();
        Box::pin(std::future::ready(Err(RpcError::Unsent { to, reason })))
    }
}

/// Answers the calls of other agents.
pub trait RpcHandler: Send + Sync + 'static {
    /// Answers one call. Its caller may go away meanwhile, and the future is dropped then.
    fn handle(&self, method: RpcMethod, body: Bytes) -> RpcFuture<'_>;
}

/// A question or an order for another agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RpcCall {
    /// What is asked for.
    pub method: RpcMethod,
    /// What belongs to it: MessagePack with field names, so that a newer agent may add fields.
    pub body: Bytes,
    /// How long the caller waits for an answer.
    pub timeout: Duration,
    /// How long the call may wait for a connection. After that it is [`RpcError::Unsent`], and may go to another agent.
    pub connect_timeout: Duration,
}

/// What can be asked of another agent. The numbers are what the network carries: a new method gets a new number, and none
/// is used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum RpcMethod {
    /// Raft: would you vote for me?
    PreVote = 1,
    /// Raft: vote for me.
    Vote = 2,
    /// Raft: I am still the leader. An [`RpcMethod::Append`] without entries.
    Heartbeat = 3,
    /// Raft: add these entries to your log.
    Append = 4,
    /// Raft: a part of the whole state, for a server that the log cannot bring up to date.
    InstallSnapshot = 5,
    /// Raft: take over as the leader.
    TransferLeadership = 6,
    /// Found a cluster with me, of these servers.
    Bootstrap = 7,
    /// Get a Command agreed on.
    Propose = 8,
    /// Start the TTL of a session anew.
    RenewSession = 9,
    ChangePeers = 10,
    /// Say up to which entry the catalog must be for a fresh read.
    Barrier = 11,
    /// Say how far your log is.
    Progress = 12,
    /// From an agent that is no server: do this for me, whoever leads.
    ClientRequest = 13,
    /// From an agent that is no server: say when a part of the catalog is other than what I know of it.
    Subscribe = 14,
    /// From an agent that is no server: answer a DNS query for me.
    Resolve = 15,
    /// As [`RpcMethod::Subscribe`], but about tokens of the primary datacenter.
    SubscribePrimary = 16,
    /// From another datacenter: say when one of your tokens is other than what I know of it.
    SubscribeCrossDc = 17,
    /// From any agent: say what you remember outside of the catalog.
    Diagnostics = 18,
}

/// A connection of its own for what must not wait behind something else.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum RpcLane {
    /// Votes and signs of life: a late one costs a leader.
    Urgent,
    /// Entries of the log.
    Log,
    State,
    /// What clients asked for.
    Requests,
    /// No calls but HTTP/2, for the requests that an agent that is no server passes on.
    Http,
}

/// Why a call has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RpcError {
    /// The other agent did not get it, so it may be sent again.
    #[error("cannot reach {to}: {reason}")]
    Unsent {
        to: SocketAddr,
        /// Why it was not reached.
        reason: String,
    },
    /// The other agent may have done what was asked for.
    #[error("no answer from {to}: {reason}")]
    Unanswered {
        to: SocketAddr,
        /// What became of the connection.
        reason: String,
    },
    /// The other agent got it, did nothing, and says why.
    #[error("{0}")]
    Refused(String),
}

impl RpcMethod {
    /// All methods, in the order of their numbers.
    pub const ALL: [Self; 18] = [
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
    ];

    /// The method with this number; a newer agent may send one that this version does not know.
    #[must_use]
    pub fn from_u8(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|method| *method as u8 == number)
    }

    /// Whether agents make such calls that are no servers of this datacenter. The servers ask for tokens then.
    #[must_use]
    pub fn is_open_to_clients(self) -> bool {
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

    /// The connection that carries it.
    #[must_use]
    pub fn lane(self) -> RpcLane {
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
            | Self::Diagnostics => RpcLane::Requests,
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
        assert_eq!((RpcMethod::from_u8(0), RpcMethod::from_u8(19)), (None, None));
    }
}
