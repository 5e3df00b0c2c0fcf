//! Operation: one step of a transaction; what it finds, and why it cannot be done.
//!
//! Operations are part of the log's format, as Commands are: a variant may be added, since an older peer reads
//! it as [`TxnOperation::Unknown`], with which no transaction is done.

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

/// One step of a transaction. Each sees what those before it did.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum TxnOperation {
    /// Finds the entry under a key.
    KvGet {
        key: KvKey,
    },
    /// The same, but finds an empty entry where there is none.
    KvGetOrEmpty {
        key: KvKey,
    },
    /// Finds the entries whose keys begin with a text.
    KvGetTree {
        prefix: KvPrefix,
    },
    /// Wants a key to have a revision.
    KvCheckIndex {
        key: KvKey,
        revision: Revision,
    },
    /// Wants a key's lock to be held by a session, or by none.
    KvCheckSession {
        key: KvKey,
        session: Option<SessionId>,
    },
    /// Wants a key not to be there.
    KvCheckNotExists {
        key: KvKey,
    },
    /// Puts a value under a key.
    KvSet(KvSet),
    /// Puts a value under a key and takes its lock.
    KvAcquire(KvLock),
    /// Puts a value under a key and gives its lock back.
    KvRelease(KvLock),
    /// Takes a key away.
    KvDelete(KvDelete),
    /// Takes all keys away that begin with a text.
    KvDeleteTree(KvDeleteTree),
    /// Finds a node, a service or a check.
    Get {
        subject: TxnSubject,
    },
    /// Finds the node that has a UUID.
    GetNodeById {
        /// The UUID.
        id: String,
    },
    /// Puts a node, a service or a check in place.
    Register {
        subject: TxnSubject,
        /// What is to be known of it.
        registration: Box<Registration>,
        /// Check-and-set: the revision that it must have, 0 for "must not exist".
        #[serde(default)]
        cas: Option<Revision>,
    },
    /// Takes a node, a service or a check away.
    Deregister {
        subject: TxnSubject,
        /// Check-and-set: the revision that it must have.
        #[serde(default)]
        cas: Option<Revision>,
    },
    SessionDestroy(SessionDestroy),
    /// Can never be done. It is tried with the others, so that each tells what is wrong with it, and is never replicated.
    Impossible {
        /// Why, in Consul's words.
        what: String,
    },
    /// A newer peer's operation.
    #[serde(other)]
    Unknown,
}

impl TxnOperation {
    /// Whether it changes nothing, so that a transaction of such ones needs no place in the log.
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

/// What an operation on nodes, services and checks is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TxnSubject {
    Node(NodeName),
    /// A service of a node.
    Service(NodeName, ServiceId),
    /// A check of a node.
    Check(NodeName, CheckId),
}

impl TxnSubject {
    /// What takes it away.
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

/// As errors call it.
impl fmt::Display for TxnSubject {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => write!(out, "node {node:?}"),
            Self::Service(node, id) => write!(out, "service {id:?} on node {node:?}"),
            Self::Check(node, id) => write!(out, "check {id:?} on node {node:?}"),
        }
    }
}

/// What an operation found or made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnOutcome {
    /// An entry of the key/value store; without its value where that was not asked for.
    Key(KvPair),
    Node(Node),
    /// A service of the node.
    Service(NodeName, Service),
    Check(Check),
}

impl TxnOutcome {
    /// When it last changed.
    #[must_use]
    pub fn modify_revision(&self) -> Revision {
        match self {
            Self::Key(pair) => pair.modify_revision,
            Self::Node(node) => node.modify_revision,
            Self::Service(_, service) => service.modify_revision,
            Self::Check(check) => check.modify_revision,
        }
    }

    /// What it adds to an answer, in bytes. Of what is registered about as much is counted as it takes at most: only
    /// keys come by the thousand.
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

/// An operation that cannot be done, for which the whole transaction is not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnFailure {
    /// Its place among the operations, from 0.
    #[serde(rename = "place")]
    pub index: usize,
    pub conflict: TxnConflict,
}

/// Why an operation cannot be done. The texts are Consul's, since clients search for them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnConflict {
    /// A key is not there that was to be found.
    KeyMissing(KvKey),
    /// A key is there that must not be.
    KeyExists(KvKey),
    /// A key is not there that must have a revision.
    IndexMissing(KvKey),
    /// A key has another revision than it must have.
    IndexDiffers {
        key: KvKey,
        /// The revision that it has.
        found: Revision,
        /// The one that it must have.
        wanted: Revision,
    },
    /// A key is not there whose lock a session must hold.
    HolderMissing(KvKey),
    /// A key's lock is held by another session than the one that must hold it.
    HolderDiffers { key: KvKey, found: Option<SessionId>, wanted: Option<SessionId> },
    /// A check-and-set on a key found another revision than it named.
    KeySetStale(KvKey),
    /// A check-and-delete on a key found another revision than it named.
    KeyDeleteStale(KvKey),
    /// A lock is held by another session.
    LockHeld(KvKey),
    /// A lock may not be taken yet, since its holder ended so recently.
    LockDelayed(KvKey),
    /// A lock is given back by who does not hold it.
    LockNotHeld(KvKey),
    /// A node, service or check is not there that was to be found.
    Missing(TxnSubject),
    /// No node has this UUID.
    NodeIdMissing(String),
    /// A check-and-set on a node, service or check found another revision than it named.
    SetStale(TxnSubject),
    /// A check-and-delete on one found another revision than it named.
    DeleteStale(TxnSubject),
    /// A rule forbids it.
    Rejected(Rejection),
    /// It and those before it find more than [`TRANSACTION_RESULT_BYTES_MAX`].
    FoundTooMuch,
    /// It never can be done.
    Impossible(String),
    /// A newer peer's operation, which this one does not know.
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
                let format_id = |id: &Option<SessionId>| id.map(String::from).unwrap_or_default();
                let (found, wanted) = (format_id(found), format_id(wanted));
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
                "the transaction finds more than {TRANSACTION_RESULT_BYTES_MAX} bytes; read them with \
                 `GET /v1/kv/PREFIX?recurse`"
            ),
            Self::Impossible(what) => out.write_str(what),
            Self::Unknown => out.write_str("a newer server's operation, unknown here"),
        }
    }
}

/// What stands around a key and its value in an answer, in bytes.
const KV_OUTCOME_OVERHEAD_BYTES: usize = 128;

/// What a node, a service or a check takes in an answer, in bytes.
const CATALOG_OUTCOME_BYTES: usize = 4096;
