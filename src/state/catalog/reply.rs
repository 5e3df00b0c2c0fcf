//! Reply: what the caller of a Command is told. Changes: what readers and the mirror on disk are told.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use imbl::OrdSet;
use lictor_base::model::history::HistoryEntry;
use lictor_base::model::limits::COORDINATE_SEGMENTS_MAX;
use lictor_base::model::name::{CheckId, KvKey, KvPrefix, NodeName, ServiceId, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::PreparedQueryId;
use lictor_base::model::session::{Session, SessionId};
use lictor_base::model::zone_update::UpdateOutcome;
use serde::{Deserialize, Serialize};

use crate::catalog::operation::{TxnFailure, TxnOutcome};
use crate::catalog::row::RowKey;

/// What became of a Command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// It is done; this is the log position at which it was.
    Done(Revision),
    /// A check-and-set found another revision than it named; nothing changed.
    CasMismatch,
    /// A lock could not be taken or given back; nothing changed.
    #[serde(rename = "NoLock")]
    LockFailed(LockFailure),
    /// A rule forbids it; nothing changed.
    Rejected(Rejection),
    /// All operations of a transaction are done; what they found, in their order.
    Transacted(Vec<TxnOutcome>),
    /// These operations of a transaction cannot be done; nothing changed.
    Aborted(Vec<TxnFailure>),
    /// What became of a dynamic update of a zone.
    Updated(UpdateOutcome),
}

impl Reply {
    /// Whether it is done; if not, a comparison, a lock or an operation stood against it.
    ///
    /// # Errors
    /// The rule that forbids it.
    pub fn into_result(self) -> Result<bool, Rejection> {
        match self {
            Self::Done(_) | Self::Transacted(_) => Ok(true),
            Self::CasMismatch | Self::LockFailed(_) | Self::Aborted(_) => Ok(false),
            Self::Updated(outcome) => {
                Ok(matches!(outcome, UpdateOutcome::Done | UpdateOutcome::DoneWithout(_)))
            }
            Self::Rejected(reject) => Err(reject),
        }
    }
}

/// Why a lock could not be taken or given back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockFailure {
    /// Another session holds it.
    Held,
    /// The session that would give it back does not hold it.
    NotHeld,
    /// Its holder ended so recently that nobody may have it yet.
    Delayed,
}

/// The rule that forbids a Command. The texts are Consul's, since clients search for them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// A service or check for a node that is not there, without what would create it.
    NodeUnknown(NodeName),
    /// A check about a service that its node does not have.
    ServiceUnknown {
        node: NodeName,
        /// What it does not have.
        service_id: ServiceId,
    },
    /// A node says where it is in too many network segments.
    CoordinateSegments(NodeName),
    /// The name belongs to a node with another UUID that is alive.
    NodeNameReserved {
        node: NodeName,
        /// The UUID that it belongs to.
        owner_id: String,
        /// Where the owner is.
        owner_address: String,
    },
    /// A session on a node that is not there.
    SessionNodeUnknown,
    /// A session that depends on a check that its node does not have.
    SessionCheckUnknown(CheckId),
    /// A session that depends on a check that is critical.
    SessionCheckCritical(CheckId),
    /// A lock or a prepared query for a session that is not there.
    SessionUnknown(SessionId),
    /// Parts of a restore that are not there: another one began meanwhile, or this one was given up.
    RestoreLost,
    /// The parts of a restore make no catalog.
    RestoreDamaged(String),
    /// No prepared query has this id.
    PreparedQueryUnknown(PreparedQueryId),
    /// Another prepared query has this name.
    PreparedNameTaken(String),
    /// Another template answers all names.
    PreparedTemplateTaken,
    /// Another prepared query has this name as its id.
    PreparedNameIsId(String),
    /// Another policy or role has this name.
    AclNameTaken {
        /// `Policy` or `Role`.
        kind: String,
        name: String,
    },
    /// Another token has this secret.
    AclSecretTaken,
    /// A token or binding rule of an auth method that is not there.
    AuthMethodUnknown(String),
    /// An auth method that changed or went while somebody logged in by it.
    AuthMethodChanged(String),
    /// The first token that may do everything was stored at this revision.
    AclBootstrapped(Revision),
}

impl fmt::Display for Rejection {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NodeUnknown(node) => {
                write!(out, "failed inserting service: Missing node registration for {node:?}")
            }
            Self::ServiceUnknown { node, service_id } => write!(
                out,
                "failed inserting check: Missing service registration on node {node:?} for service {service_id:?}"
            ),
            Self::CoordinateSegments(node) => write!(
                out,
                "node {node:?} has coordinates in {COORDINATE_SEGMENTS_MAX} network segments already, as many as a node may have"
            ),
            Self::NodeNameReserved { node, owner_id, owner_address } => write!(
                out,
                "failed inserting node: Error while renaming Node: Node name {node} is reserved by node {owner_id} with name {node} ({owner_address})"
            ),
            Self::SessionNodeUnknown => out.write_str("Missing node registration"),
            Self::SessionCheckUnknown(check) => write!(out, "Missing check '{check}' registration"),
            Self::SessionCheckCritical(check) => {
                write!(out, "Check '{check}' is in critical state")
            }
            Self::SessionUnknown(session) => write!(out, "invalid session \"{session}\""),
            Self::RestoreLost => out.write_str(
                "the restore was given up: another one began, or it took too long; nothing was replaced",
            ),
            Self::RestoreDamaged(reason) => {
                write!(out, "the snapshot cannot be restored: {reason}; nothing was replaced")
            }
            Self::PreparedQueryUnknown(id) => {
                write!(out, "Cannot modify non-existent prepared query: '{id}'")
            }
            Self::PreparedNameTaken(name) => {
                write!(out, "name '{name}' aliases an existing query name")
            }
            Self::PreparedTemplateTaken => {
                out.write_str("a query template with an empty name already exists")
            }
            Self::PreparedNameIsId(name) => {
                write!(out, "name '{name}' aliases an existing query ID")
            }
            Self::AclNameTaken { kind, name } => {
                write!(out, "Invalid {kind}: A {kind} with Name {name:?} already exists")
            }
            Self::AclSecretTaken => {
                out.write_str("Invalid Token: SecretID is already in use")
            }
            Self::AuthMethodUnknown(name) => {
                write!(out, "cannot find auth method with name {name:?}")
            }
            Self::AuthMethodChanged(name) => {
                write!(out, "the auth method {name:?} changed meanwhile: log in again")
            }
            Self::AclBootstrapped(revision) => write!(
                out,
                "Permission denied: ACL bootstrap no longer allowed (reset index: {revision})"
            ),
        }
    }
}

/// What a blocking query may wait for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Topic {
    /// Any node came, went or changed itself.
    Nodes,
    /// Something on this node changed.
    Node(NodeName),
    /// It changed where some node is in the network.
    Coordinates,
    /// It changed where this node is in the network.
    NodeCoordinates(NodeName),
    /// Any service instance came, went or changed itself.
    Services,
    /// An instance of this service, its node or its checks changed.
    Service(ServiceName),
    Checks,
    Key(KvKey),
    /// A key that begins so changed. Waited for, never announced: `publish` derives it.
    KeyPrefix(KvPrefix),
    /// Every key that begins so went. Announced, never waited for: `publish` finds who it concerns.
    KeyTree(KvPrefix),
    /// Any session began or ended.
    Sessions,
    /// A session on this node began or ended.
    NodeSessions(NodeName),
    /// This session began or ended.
    Session(SessionId),
    /// Everything was replaced. Never announced: that wakes everybody anyway.
    Restore,
    /// Any prepared query came, went or changed.
    PreparedQueries,
    /// This prepared query changed or went.
    PreparedQuery(PreparedQueryId),
    /// Any token, policy, role, auth method or binding rule changed, came or went.
    Acl,
    /// The records of any zone that takes updates changed.
    Zones,
}

/// What a Command touched.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    /// Rows of the mirror that have to be written anew, or removed where they are gone.
    pub rows: BTreeSet<RowKey>,
    /// Beginnings of keys that were deleted at once. `rows` does not name them: there may be a million.
    pub deleted_trees: BTreeSet<KvPrefix>,
    pub topics: BTreeSet<Topic>,
    /// Whether everything was replaced: then every row has to be written anew, and everybody woken.
    pub is_full_reset: bool,
    /// Sessions that ended while they held locks, for the log.
    pub invalidated_sessions: Vec<InvalidatedSession>,
    /// What came, went or changed its health, for the history.
    pub history: Vec<HistoryEntry>,
}

/// A session that ended while it held locks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidatedSession {
    pub session: Arc<Session>,
    /// The keys that it held the locks of.
    pub locks: OrdSet<KvKey>,
    pub cause: InvalidationCause,
}

/// Why a session ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InvalidationCause {
    /// A client ended it.
    Destroyed,
    /// Nobody renewed it in time.
    Expired,
    /// Its node is gone.
    NodeDeregistered,
    /// A check that it depends on is critical or gone.
    CheckFailed(CheckId),
}

impl Changes {
    /// Whether nothing was touched.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.deleted_trees.is_empty()
    }

    /// Adds what a later Command touched.
    pub fn merge(&mut self, later: Self) {
        self.rows.extend(later.rows);
        self.deleted_trees.extend(later.deleted_trees);
        self.topics.extend(later.topics);
        self.is_full_reset |= later.is_full_reset;
        self.invalidated_sessions.extend(later.invalidated_sessions);
        self.history.extend(later.history);
    }
}
