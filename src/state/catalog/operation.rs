//! Defines the operations of a transaction, their results and their errors.
//!
//! Like commands, operations are part of the log format. Variants may be added: an older server
//! decodes them as [`TxnOperation::Unknown`], which fails the transaction.

use std::fmt;

use lictor_base::model::check::Check;
use lictor_base::model::kv::KvPair;
use lictor_base::model::limits::TRANSACTION_RESULT_BYTES_MAX;
use lictor_base::model::name::{CheckId, KvKey, KvPrefix, NodeName, ServiceId};
use lictor_base::model::node::Node;
use lictor_base::model::number::Revision;
use lictor_base::model::service::Service;
use lictor_base::model::session::SessionId;
use serde::{Deserialize, Serialize};

use crate::catalog::command::{
    Deregistration, DeregistrationTarget, KvDelete, KvDeleteTree, KvLock, KvSet, Registration,
    SessionDestroy,
};
use crate::catalog::reply::Rejection;

/// One operation of a transaction. It sees the effects of the operations before it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum TxnOperation {
    /// Reads a key. Fails if the key does not exist.
    KvGet {
        key: KvKey,
    },
    /// Reads a key, returning an empty pair if it does not exist.
    KvGetOrEmpty {
        key: KvKey,
    },
    /// Reads all keys with a given prefix.
    KvGetTree {
        prefix: KvPrefix,
    },
    /// Fails unless the key's modify revision equals `revision`.
    KvCheckIndex {
        key: KvKey,
        revision: Revision,
    },
    /// Fails unless the key is locked by `session`, or is unlocked if `session` is `None`.
    KvCheckSession {
        key: KvKey,
        session: Option<SessionId>,
    },
    /// Fails if the key exists.
    KvCheckNotExists {
        key: KvKey,
    },
    KvSet(KvSet),
    /// Sets a key's value and acquires its lock.
    KvAcquire(KvLock),
    /// Sets a key's value and releases its lock.
    KvRelease(KvLock),
    KvDelete(KvDelete),
    /// Deletes all keys with a given prefix.
    KvDeleteTree(KvDeleteTree),
    /// Reads a node, a service or a check.
    Get {
        subject: TxnSubject,
    },
    /// Reads a node by its UUID.
    GetNodeById {
        id: String,
    },
    /// Creates or updates a node, a service or a check.
    Register {
        subject: TxnSubject,
        registration: Box<Registration>,
        /// Check-and-set: the revision that the node, service or check must have. 0 means that it
        /// must not exist.
        #[serde(default)]
        cas: Option<Revision>,
    },
    /// Deletes a node, a service or a check.
    Deregister {
        subject: TxnSubject,
        /// Check-and-set: the revision that the node, service or check must have.
        #[serde(default)]
        cas: Option<Revision>,
    },
    SessionDestroy(SessionDestroy),
    /// Placeholder for an operation that the request got wrong. It always fails, so that its error
    /// is reported together with those of the other operations. A transaction that contains it is
    /// never written to the Raft log.
    Impossible {
        /// The error message, in Consul's wording.
        what: String,
    },
    /// An operation from a newer version.
    #[serde(other)]
    Unknown,
}

impl TxnOperation {
    /// Returns whether the operation only reads. A transaction of only reads needs no log entry.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        match self {
            Self::KvGet { .. }
            | Self::KvGetOrEmpty { .. }
            | Self::KvGetTree { .. }
            | Self::KvCheckIndex { .. }
            | Self::KvCheckSession { .. }
            | Self::KvCheckNotExists { .. }
            | Self::Get { .. }
            | Self::GetNodeById { .. } => true,
            Self::KvSet(_)
            | Self::KvAcquire(_)
            | Self::KvRelease(_)
            | Self::KvDelete(_)
            | Self::KvDeleteTree(_)
            | Self::Register { .. }
            | Self::Deregister { .. }
            | Self::SessionDestroy(_)
            | Self::Impossible { .. }
            | Self::Unknown => false,
        }
    }
}

/// The node, service or check that a transaction operation targets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TxnSubject {
    Node(NodeName),
    Service(NodeName, ServiceId),
    Check(NodeName, CheckId),
}

impl TxnSubject {
    #[must_use]
    pub fn to_deregistration(&self) -> Deregistration {
        let (node, target) = match self.clone() {
            Self::Node(node) => (node, DeregistrationTarget::Node),
            Self::Service(node, id) => (node, DeregistrationTarget::Service(id)),
            Self::Check(node, id) => (node, DeregistrationTarget::Check(id)),
        };
        Deregistration { node, target }
    }
}

/// Formats the subject for error messages.
impl fmt::Display for TxnSubject {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => write!(out, "node {node:?}"),
            Self::Service(node, id) => write!(out, "service {id:?} on node {node:?}"),
            Self::Check(node, id) => write!(out, "check {id:?} on node {node:?}"),
        }
    }
}

/// An object read or written by a transaction operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnOutcome {
    /// A key/value pair. The value is empty unless the operation was a get.
    Key(KvPair),
    Node(Node),
    /// A service and the name of its node.
    Service(NodeName, Service),
    Check(Check),
}

impl TxnOutcome {
    #[must_use]
    pub fn modify_revision(&self) -> Revision {
        match self {
            Self::Key(pair) => pair.modify_revision,
            Self::Node(node) => node.modify_revision,
            Self::Service(_, service) => service.modify_revision,
            Self::Check(check) => check.modify_revision,
        }
    }

    /// Estimates how many bytes this result adds to a transaction's response. A node, service or
    /// check counts as a fixed size: an operation returns only one of those, but may return any
    /// number of key/value pairs.
    #[must_use]
    pub fn estimated_bytes(&self) -> usize {
        match self {
            Self::Key(pair) => {
                pair.key.as_bytes().len() + pair.value.len() + KV_OUTCOME_OVERHEAD_BYTES
            }
            Self::Node(_) | Self::Service(..) | Self::Check(_) => CATALOG_OUTCOME_BYTES,
        }
    }
}

/// A failed operation, which aborts the whole transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnFailure {
    /// The zero-based position of the operation in the transaction.
    #[serde(rename = "place")]
    pub index: usize,
    pub conflict: TxnConflict,
}

/// The reason why a transaction operation failed. The messages match Consul's, because clients
/// search for them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnConflict {
    /// The key to read does not exist.
    KeyMissing(KvKey),
    /// A key that must be absent exists.
    KeyExists(KvKey),
    /// The key of a `check-index` operation does not exist.
    IndexMissing(KvKey),
    /// A `check-index` operation found a different revision.
    IndexDiffers { key: KvKey, found: Revision, wanted: Revision },
    /// The key of a `check-session` operation does not exist.
    HolderMissing(KvKey),
    /// A `check-session` operation found a different lock holder.
    HolderDiffers { key: KvKey, found: Option<SessionId>, wanted: Option<SessionId> },
    /// A check-and-set on a key found a different revision.
    KeySetStale(KvKey),
    /// A check-and-set delete of a key found a different revision.
    KeyDeleteStale(KvKey),
    /// Another session holds the lock.
    LockHeld(KvKey),
    /// The lock cannot be acquired until its lock delay expires.
    LockDelayed(KvKey),
    /// The session tried to release a lock that it does not hold.
    LockNotHeld(KvKey),
    /// The node, service or check to read does not exist.
    Missing(TxnSubject),
    /// No node has this UUID.
    NodeIdMissing(String),
    /// A check-and-set on a node, service or check found a different revision.
    SetStale(TxnSubject),
    /// A check-and-set delete of a node, service or check found a different revision.
    DeleteStale(TxnSubject),
    /// The write was rejected for the same reason as it would be outside a transaction, such as an
    /// unknown node or session.
    Rejected(Rejection),
    /// The total size of the transaction's results exceeds `TRANSACTION_RESULT_BYTES_MAX`.
    FoundTooMuch,
    /// The operation is invalid regardless of the catalog's state.
    Impossible(String),
    /// The operation is from a newer version.
    Unknown,
}

impl fmt::Display for TxnConflict {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::KeyMissing(key) => write!(out, "key {key:?} doesn't exist"),
            Self::KeyExists(key) => write!(out, "key {key:?} exists"),
            Self::IndexMissing(key) => {
                write!(out, "failed to check index, key {key:?} doesn't exist")
            }
            Self::IndexDiffers { key, found: Revision(found), wanted: Revision(wanted) } => write!(
                out,
                "failed index check for key {key:?}, current modify index {found} != {wanted}"
            ),
            Self::HolderMissing(key) => {
                write!(out, "failed to check session, key {key:?} doesn't exist")
            }
            Self::HolderDiffers { key, found, wanted } => {
                let format_id = |id: &Option<SessionId>| id.map_or_default(String::from);
                let found = format_id(found);
                let wanted = format_id(wanted);
                write!(
                    out,
                    "failed session check for key {key:?}, current session {found:?} != {wanted:?}"
                )
            }
            Self::KeySetStale(key) => write!(out, "failed to set key {key:?}, index is stale"),
            Self::KeyDeleteStale(key) => {
                write!(out, "failed to delete key {key:?}, index is stale")
            }
            Self::LockHeld(key) => write!(out, "failed to lock key {key:?}, lock is already held"),
            Self::LockDelayed(key) => write!(out, "failed to lock key {key:?} due to lock delay"),
            Self::LockNotHeld(key) => write!(
                out,
                "failed to unlock key {key:?}, lock isn't held, or is held by another session"
            ),
            Self::Missing(subject) => write!(out, "{subject} doesn't exist"),
            Self::NodeIdMissing(id) => write!(out, "node with ID {id:?} doesn't exist"),
            Self::SetStale(subject) => write!(out, "failed to set {subject}, index is stale"),
            Self::DeleteStale(subject) => {
                write!(out, "failed to delete {subject}, index is stale")
            }
            Self::Rejected(Rejection::NodeUnknown(_)) => out.write_str("Missing node registration"),
            Self::Rejected(Rejection::ServiceUnknown { .. }) => {
                out.write_str("Missing service registration")
            }
            Self::Rejected(reject) => reject.fmt(out),
            Self::FoundTooMuch => write!(
                out,
                "the transaction returns more than {TRANSACTION_RESULT_BYTES_MAX} bytes; read \
                 them with `GET /v1/kv/PREFIX?recurse`"
            ),
            Self::Impossible(what) => out.write_str(what),
            Self::Unknown => out.write_str("unknown operation from a newer server"),
        }
    }
}

/// Estimated size of a key/value pair in a response, excluding its key and value.
const KV_OUTCOME_OVERHEAD_BYTES: usize = 128;

/// Estimated size of a node, service or check in a response.
const CATALOG_OUTCOME_BYTES: usize = 4096;
