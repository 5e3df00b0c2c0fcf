//! Defines the interface for submitting commands to the leader and querying the cluster's status.

use std::collections::BTreeSet;
use std::pin::Pin;

use lictor_base::model::marker::{NO_LEADER, PERMISSION_DENIED};
use lictor_base::model::name::NodeName;
use lictor_base::model::principal::Principal;
use lictor_base::model::report::recent_changes::Author;
use lictor_base::model::session::SessionId;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::acl::Denial;
use crate::catalog::{Command, CommandLevel, Reply};
use crate::cluster::{ClusterStatus, LeaderContact, Leadership, PeerChange, ReadConsistency};

/// The future that a `Proposer` method returns, which completes when the servers have handled the
/// request.
pub type ProposeFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, ProposeError>> + Send + 'a>>;

/// An agent's interface for writing to the replicated catalog and for waiting until its local view
/// is fresh enough for a read.
///
/// Each write carries its caller. The leader authorizes it with
/// [`WriteAuthorizer`](crate::catalog::authorize::WriteAuthorizer), whichever agent proposed it.
pub trait Proposer: Send + Sync + 'static {
    /// Replicates and applies a command. On success, the write is durable and visible in the local
    /// view.
    fn propose<'a>(
        &'a self,
        principal: &'a Principal,
        command: Command,
    ) -> ProposeFuture<'a, Reply>;

    /// Like [`Proposer::propose`], but the history and the audit log name `author`.
    fn propose_from<'a>(
        &'a self,
        _author: Author,
        principal: &'a Principal,
        command: Command,
    ) -> ProposeFuture<'a, Reply> {
        self.propose(principal, command)
    }

    /// Like [`Proposer::propose_from`], but if another server leads, that one counts the command
    /// against its `limits.request_limits`.
    fn propose_rate_limited<'a>(
        &'a self,
        author: Author,
        principal: &'a Principal,
        command: Command,
    ) -> ProposeFuture<'a, Reply> {
        self.propose_from(author, principal, command)
    }

    /// Makes the leader restart a session's TTL. The session must exist.
    fn renew_session<'a>(
        &'a self,
        principal: &'a Principal,
        session: SessionId,
    ) -> ProposeFuture<'a, ()>;

    /// Changes the Raft membership or transfers leadership.
    fn change_raft_peers<'a>(
        &'a self,
        principal: &'a Principal,
        change: PeerChange,
    ) -> ProposeFuture<'a, ()>;

    /// Waits until the local view is as fresh as `consistency` requires.
    fn read_barrier(&self, consistency: ReadConsistency) -> ProposeFuture<'_, ()>;

    /// Waits until this server has been without a leader, or its leader without a quorum, for longer
    /// than an election takes. Waiting costs no CPU time. Never returns on a client agent, whose
    /// blocking queries wait at a server.
    fn wait_for_leader_loss(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(std::future::pending())
    }

    /// Subscribes to elections and to the loss of the leader. The loss of a quorum can take a second
    /// to appear. On a client agent, the value is `None` and the channel is closed.
    fn watch_leadership(&self) -> watch::Receiver<Option<Leadership>> {
        watch::channel(None).1
    }

    /// Returns the servers, the current leader and the progress of their logs.
    fn cluster_status(&self) -> ClusterStatus;

    /// Returns whether a leader is known and how long ago this agent last heard from it. Every read
    /// request calls this, so it must be cheap.
    fn leader_contact(&self) -> LeaderContact;

    /// Returns the highest level that all servers are known to support. Only a server knows their
    /// levels, so a client agent must not propose a command above [`CommandLevel::FLOOR`].
    fn command_level(&self) -> CommandLevel {
        CommandLevel::CURRENT
    }

    /// Keeps `nodes` current in a client agent's view, whether or not they exist, until the next
    /// call. `Topic::Node` is woken when the view can first answer for one of them. Does nothing on
    /// a server, whose view has every node.
    fn subscribe_to_nodes(&self, _nodes: &BTreeSet<NodeName>) {}

    /// Returns whether this client agent has connected to a different cluster but its cache still
    /// holds the previous cluster's catalog. If so, the cache does not show what is registered in
    /// the new cluster.
    fn is_view_from_previous_cluster(&self) -> bool {
        false
    }
}

impl dyn Proposer {
    /// Proposes one of the agent's own commands with each of `candidates` in turn, until one is not
    /// denied.
    pub fn propose_until_allowed<'a>(
        &'a self,
        author: Author,
        candidates: &'a [Principal],
        command: Command,
    ) -> ProposeFuture<'a, Reply> {
        Box::pin(async move {
            let (last, others) = candidates.split_last().ok_or(ProposeError::Denied)?;
            for writer in others {
                match self.propose_from(author.clone(), writer, command.clone()).await {
                    Err(ProposeError::Denied | ProposeError::Unauthorized(_)) => {}
                    result => return result,
                }
            }
            self.propose_from(author, last, command).await
        })
    }
}

/// The error for a write or other request that the servers did not complete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ProposeError {
    /// There is no leader. The message matches Consul's, because clients search for it.
    #[error("{NO_LEADER}")]
    NoLeader,
    /// The leader was lost while it processed the write. A retry may apply the write twice.
    #[error(
        "the leader was lost before it confirmed this write, which may or may not have been applied: read before you retry"
    )]
    Unknown,
    /// This server failed or stopped while it processed the write. A retry may apply the write
    /// twice.
    #[error("this write may or may not have been applied, read before you retry: {0}")]
    Unconfirmed(String),
    /// The disk is full or has failed. Reads still work, but writes do not.
    #[error("this server does not accept writes: {0}")]
    Storage(String),
    /// The command exceeds the size limit.
    #[error("the command has {bytes} bytes, more than the {bytes_max} that are allowed")]
    TooLarge {
        /// Size of the encoded command.
        bytes: usize,
        bytes_max: usize,
    },
    /// The token does not allow the request.
    #[error(transparent)]
    Unauthorized(#[from] Denial),
    /// `Unauthorized` without its reason, as servers send it to client agents.
    #[error("{PERMISSION_DENIED}")]
    Denied,
    /// The servers refused the request, for example because a Raft membership change is not
    /// possible, or because one server runs a lictor version too old for this command. The message
    /// has the reason.
    #[error("{0}")]
    Peers(String),
    #[error("the server is shutting down")]
    Stopping,
    /// The leader's write rate is exceeded. Only `propose_rate_limited` gets this. The message
    /// matches Consul's.
    #[error(
        "rate limit exceeded for operation that can only be performed by the leader, try again later"
    )]
    RateLimited,
}

impl ProposeError {
    /// Builds the error for a command that the lictor version of `server` is too old to apply.
    #[must_use]
    pub fn outdated_server(server: &NodeName) -> Self {
        Self::Peers(format!(
            "server `{server}` does not support this write: upgrade it, or remove it from the cluster"
        ))
    }
}
