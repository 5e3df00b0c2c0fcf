//! Principal and Command → Reply, wherever the leader is; and who that leader is.

use std::pin::Pin;

use lictor_base::model::principal::Principal;
use lictor_base::model::session::SessionId;
use serde::{Deserialize, Serialize};

use crate::catalog::{Command, Reply};
use crate::cluster::{ClusterStatus, LeaderContact, PeerChange, ReadConsistency};

/// The result of a write, or of a wait for a fresh View, once it is known.
pub type ProposeFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, ProposeError>> + Send + 'a>>;

/// The servers, as the rest of the program uses them: every write goes through here.
///
/// Each write names the [`Principal`] that asks for it, so that a server which gets it over the network can decide
/// whether to allow it. The consensus of this process does not ask again: its callers have vetted the write with the
/// same tokens.
pub trait Proposer: Send + Sync + 'static {
    /// Gets a Command agreed on and applied. When this returns the Reply, the write is durable and the local View
    /// shows it.
    fn propose<'a>(
        &'a self,
        principal: &'a Principal,
        command: Command,
    ) -> ProposeFuture<'a, Reply>;

    /// Has the leader start the TTL of a session anew. The session must exist.
    fn renew_session<'a>(
        &'a self,
        principal: &'a Principal,
        session: SessionId,
    ) -> ProposeFuture<'a, ()>;

    /// Changes the servers, or makes another one the leader.
    fn change_peers<'a>(
        &'a self,
        principal: &'a Principal,
        change: PeerChange,
    ) -> ProposeFuture<'a, ()>;

    /// Waits until the local View is as fresh as `consistency` demands.
    fn read_barrier(&self, consistency: ReadConsistency) -> ProposeFuture<'_, ()>;

    /// The servers, their leader, and how far each log has come.
    fn cluster_status(&self) -> ClusterStatus;

    /// Whether there is a leader, and when this machine last heard it. Every read asks this, so it must be cheap.
    fn leader_contact(&self) -> LeaderContact;

    /// Whether the local View still shows a cluster that has been replaced, and so does not show what is registered.
    fn is_view_obsolete(&self) -> bool {
        false
    }
}

/// Why the servers did not do what was asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ProposeError {
    /// There is no leader. Clients search for this text of Consul's.
    #[error("No cluster leader")]
    NoLeader,
    /// The leader was lost while it worked on a write. A repetition may write twice.
    #[error(
        "the leader was lost before it confirmed this write, which may have been made or not: read before you repeat it"
    )]
    Unknown,
    /// This server failed or stopped while it worked on a write. A repetition may write twice.
    #[error("this write may have been made or not, read before you repeat it: {0}")]
    Unconfirmed(String),
    /// The disk is full or failed: reads go on, writes do not.
    #[error("this server does not accept writes: {0}")]
    Storage(String),
    /// Larger than one command may be.
    #[error("the command has {bytes} bytes, more than the {bytes_max} that are allowed")]
    TooLarge {
        /// The length of the encoded command.
        bytes: usize,
        bytes_max: usize,
    },
    /// The token does not allow it.
    #[error("Permission denied")]
    Denied,
    /// A change of the servers that is not possible, or a write that one of them does not support.
    #[error("{0}")]
    Peers(String),
    /// The server is about to stop.
    #[error("the server is shutting down")]
    Stopping,
}
