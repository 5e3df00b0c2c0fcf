//! Defines the results of applying a command: a `Reply` for the caller, and `Changes` for blocking
//! queries and the on-disk copy of the catalog.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use imbl::OrdSet;
use lictor_base::model::cluster::enrolment::EnrolmentError;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::kv::KvPair;
use lictor_base::model::limits::{COORDINATE_SEGMENTS_MAX, MAINTENANCE_RECORDS_MAX};
use lictor_base::model::maintenance::MaintenanceTarget;
use lictor_base::model::marker::BOOTSTRAP_DONE;
use lictor_base::model::name::{CheckId, KvKey, KvPrefix, NodeName, ServiceId, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::PreparedQueryId;
use lictor_base::model::session::{Session, SessionId};
use lictor_base::model::zone_update::UpdateOutcome;
use serde::{Deserialize, Serialize};

use crate::acl::Authorizer;
use crate::acl::stored::SecretHash;
use crate::catalog::operation::{TxnFailure, TxnOutcome};
use crate::catalog::row::RowKey;

/// The result of a command, returned to its proposer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The command succeeded at this revision.
    Done(Revision),
    /// A check-and-set found a different revision. Nothing was changed.
    CasMismatch,
    /// A lock could not be acquired or released. Nothing was changed.
    #[serde(rename = "NoLock")]
    LockFailed(LockFailure),
    /// The command failed validation. Nothing was changed.
    Rejected(Rejection),
    /// The transaction succeeded with these results, in operation order.
    Transacted(Vec<TxnOutcome>),
    /// The transaction was rolled back because these operations failed.
    Aborted(Vec<TxnFailure>),
    /// The result of a dynamic DNS update.
    Updated(UpdateOutcome),
}

impl Reply {
    /// Returns `true` if the command took effect, or `false` if a check-and-set, lock, transaction
    /// or zone update failed.
    ///
    /// # Errors
    /// Returns the `Rejection` if the command was rejected.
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

/// The reason why a lock could not be acquired or released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockFailure {
    /// Another session holds the lock.
    Held,
    /// The session tried to release a lock that it does not hold.
    NotHeld,
    /// The key is in its lock delay: the session that last held the lock was invalidated too
    /// recently for another to acquire it.
    Delayed,
}

/// The reason why a command was rejected. The messages match Consul's, because clients search for
/// them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// A service or check was registered on an unknown node, without the attributes needed to
    /// create the node.
    NodeUnknown(NodeName),
    /// A check refers to a service that is not registered on its node.
    ServiceUnknown {
        node: NodeName,
        service_id: ServiceId,
    },
    /// The node has coordinates in too many network segments.
    CoordinateSegments(NodeName),
    /// The node name belongs to a live node with a different UUID.
    NodeNameReserved {
        node: NodeName,
        /// The UUID of the node that owns the name.
        owner_id: String,
        owner_address: String,
    },
    /// The session's node does not exist.
    SessionNodeUnknown,
    /// The session depends on a check that is not registered on its node.
    SessionCheckUnknown(CheckId),
    /// The session depends on a critical check.
    SessionCheckCritical(CheckId),
    /// A lock or prepared query refers to an unknown session.
    SessionUnknown(SessionId),
    /// Uploaded chunks of the backup are missing, because the restore was aborted or another
    /// restore has started.
    RestoreLost,
    /// The uploaded chunks of the backup do not decode to a valid catalog.
    RestoreDamaged(String),
    /// No prepared query has this ID.
    PreparedQueryUnknown(PreparedQueryId),
    /// Another prepared query has this name.
    PreparedNameTaken(String),
    /// A prepared query template with an empty name, which matches every requested name, already
    /// exists.
    PreparedTemplateTaken,
    /// The name of the new prepared query equals the ID of an existing one, which would make
    /// lookups ambiguous.
    PreparedNameIsId(String),
    /// Another policy or role has this name.
    AclNameTaken {
        /// Either `Policy` or `Role`.
        kind: String,
        name: String,
    },
    /// Another token has the same secret.
    AclSecretTaken,
    /// A token or binding rule refers to an unknown auth method.
    AuthMethodUnknown(String),
    /// The auth method was changed or deleted during a login.
    AuthMethodChanged(String),
    /// ACLs were already bootstrapped at this revision.
    AclBootstrapped(Revision),
    /// An enrolment or a change to the join tokens was refused.
    Enrolment(EnrolmentError),
    MaintenanceTargetUnknown(MaintenanceTarget),
    MaintenanceLimit,
}

impl Rejection {
    /// Removes the details that the caller's token may not read.
    pub fn redact_for(&mut self, acl: &Authorizer) {
        if let Self::NodeNameReserved { node, owner_id, owner_address } = self
            && !acl.can_read_node(node)
        {
            [*owner_id, *owner_address] = ["<hidden>"; 2].map(str::to_owned);
        }
    }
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
                "node {node:?} already has coordinates in {COORDINATE_SEGMENTS_MAX} network segments, which is the maximum"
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
                "the restore was aborted: another restore started, or it took too long; nothing was replaced",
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
                write!(out, "the auth method {name:?} changed during the login: log in again")
            }
            Self::AclBootstrapped(revision) => write!(
                out,
                "Permission denied: {BOOTSTRAP_DONE} (reset index: {revision})"
            ),
            Self::MaintenanceTargetUnknown(target) => write!(out, "Unknown {target}"),
            Self::MaintenanceLimit => write!(out, "the cluster already stores {MAINTENANCE_RECORDS_MAX} maintenance records, which is the maximum"),
            Self::Enrolment(error) => write!(out, "{error}"),
        }
    }
}

/// A category of change that a blocking query can wait for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Topic {
    /// A node was registered, deregistered or had its attributes changed.
    Nodes,
    /// This node, its services or its checks changed.
    Node(NodeName),
    /// The network coordinates of any node changed.
    Coordinates,
    /// The network coordinates of this node changed.
    NodeCoordinates(NodeName),
    /// A service instance was registered, deregistered or had its definition changed.
    Services,
    /// An instance of this service, its node or its checks changed.
    Service(ServiceName),
    /// Like `Service`, but new output of a check does not count.
    Instances(ServiceName),
    /// Any node, service or check changed in more than a check's output.
    Discovery,
    /// A check changed that is or was failing, or the service instance of such a check changed.
    FailingChecks,
    /// Any check was registered, deregistered or updated.
    Checks,
    Key(KvKey),
    /// A key with this prefix changed. `Changes` lists only the changed keys themselves; the
    /// `publish` module then wakes the waiters for each of their prefixes.
    KeyPrefix(KvPrefix),
    /// All keys with this prefix were deleted. Blocking queries never wait on this topic itself:
    /// the `publish` module wakes the waiters for the affected keys and prefixes.
    KeyTree(KvPrefix),
    /// Any session was created or destroyed.
    Sessions,
    /// A session on this node was created or destroyed.
    NodeSessions(NodeName),
    /// This session was created or destroyed.
    Session(SessionId),
    /// A restore replaced the entire catalog. Wait on this topic to be woken by restores only: no
    /// command lists it in `Changes`, but a restore wakes every waiter.
    Restore,
    /// Any prepared query was created, updated or deleted.
    PreparedQueries,
    /// This prepared query was updated or deleted.
    PreparedQuery(PreparedQueryId),
    /// Any token, policy, role, auth method or binding rule was created, updated or deleted.
    Acl,
    /// The token with this secret was created or deleted, or its permissions may have changed.
    Token(SecretHash),
    /// The records of any dynamic zone changed.
    Zones,
    /// The cluster CA, a join token, a machine or a revoked key changed.
    Pki,
    /// A maintenance that the cluster stores has started, changed or ended.
    Maintenance,
}

impl Topic {
    /// Returns the narrowest topic that covers the checks with `status`, or else all checks.
    #[must_use]
    pub fn for_check_status(status: Option<&str>) -> Self {
        let is_failing = status.is_some_and(|it| it != HealthStatus::Passing.as_str());
        if is_failing { Self::FailingChecks } else { Self::Checks }
    }
}

/// What a command changed: the rows to write to disk, the blocking queries to wake, and the events
/// to log.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    /// Rows to rewrite in the on-disk copy of the catalog, or to delete from it if they no longer
    /// exist.
    pub rows: BTreeSet<RowKey>,
    /// Key prefixes that were deleted recursively. Their keys are not listed in `rows`, since there
    /// may be a million of them.
    pub deleted_trees: BTreeSet<KvPrefix>,
    pub topics: BTreeSet<Topic>,
    /// Whether the entire state was replaced. If so, all rows must be rewritten and all waiters
    /// woken.
    pub is_full_reset: bool,
    /// Sessions that were invalidated while holding locks, for logging.
    pub invalidated_sessions: Vec<InvalidatedSession>,
    /// The entry that each write or deletion of a key has replaced, in their order.
    pub replaced_keys: Vec<(KvKey, Option<Arc<KvPair>>)>,
}

/// A session that was invalidated while it held locks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidatedSession {
    pub session: Arc<Session>,
    /// The keys that the session had locked.
    pub locks: OrdSet<KvKey>,
    pub cause: InvalidationCause,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InvalidationCause {
    /// A client destroyed the session.
    Destroyed,
    /// The session was not renewed within its TTL.
    Expired,
    NodeDeregistered,
    /// One of the session's checks became critical or was deleted.
    CheckFailed(CheckId),
}

impl Changes {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.deleted_trees.is_empty()
    }

    /// Merges in the changes of a later command.
    pub fn merge(&mut self, later: Self) {
        merge_sets(&mut self.rows, later.rows);
        self.deleted_trees.extend(later.deleted_trees);
        merge_sets(&mut self.topics, later.topics);
        self.is_full_reset |= later.is_full_reset;
        self.invalidated_sessions.extend(later.invalidated_sessions);
        self.replaced_keys.extend(later.replaced_keys);
    }
}

/// Adds `more` to `set`, in a time that depends on the smaller of them.
pub fn merge_sets<T: Ord>(set: &mut BTreeSet<T>, mut more: BTreeSet<T>) {
    if set.len() < more.len() {
        std::mem::swap(set, &mut more);
    }
    set.extend(more);
}
