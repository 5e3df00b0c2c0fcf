//! RowKey → the bytes by which a row is stored and sorted.

use lictor_base::model::name::{CheckId, Key, KeyPrefix, NodeName, ServiceId, ServiceName};
use lictor_base::model::prepared_query::PreparedQueryId;
use lictor_base::model::session::SessionId;
use lictor_base::model::uuid_text::UuidText;

/// The identity of a row. The order of the variants is the order of loading: a service's node comes
/// before it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RowKey {
    /// When the tables last changed.
    Tables,
    /// What the leader does with servers by itself.
    Autopilot,
    /// A policy of access control.
    AclPolicy(UuidText),
    /// A role of access control.
    AclRole(UuidText),
    AclToken(UuidText),
    /// An auth method, by its folded name.
    AuthMethod(String),
    BindingRule(UuidText),
    /// A node with its revision.
    Node(NodeName),
    /// Where a node is in the network.
    Coordinates(NodeName),
    PreparedQuery(PreparedQueryId),
    Service(NodeName, ServiceId),
    Check(NodeName, CheckId),
    /// When a service last changed.
    ServiceRevision(ServiceName),
    Key(Key),
    Tombstone(Key),
    Session(SessionId),
    /// Until when nobody may have the lock of a key.
    LockDelay(Key),
    /// A part of a backup that is about to be restored.
    Staged(u32),
}

impl RowKey {
    /// The key's bytes. Sorting them sorts the rows into loading order.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let session;
        let (letter, first, second) = match self {
            Self::Tables => (b'A', &[][..], None),
            Self::Autopilot => (b'B', &[][..], None),
            Self::Node(node) => (b'N', node.folded().as_bytes(), None),
            Self::Coordinates(node) => (b'O', node.folded().as_bytes(), None),
            Self::PreparedQuery(id) => (b'Q', id.as_str().as_bytes(), None),
            Self::AclPolicy(id) => (b'C', id.as_str().as_bytes(), None),
            Self::AclRole(id) => (b'D', id.as_str().as_bytes(), None),
            Self::AclToken(id) => (b'E', id.as_str().as_bytes(), None),
            Self::AuthMethod(name) => (b'F', name.as_bytes(), None),
            Self::BindingRule(id) => (b'G', id.as_str().as_bytes(), None),
            Self::Service(node, id) => (b'S', node.folded().as_bytes(), Some(id.folded())),
            Self::Check(node, id) => (b'T', node.folded().as_bytes(), Some(id.folded())),
            Self::ServiceRevision(name) => (b'U', name.folded().as_bytes(), None),
            Self::Key(key) => (KEYS, key.as_bytes(), None),
            Self::Tombstone(key) => (TOMBSTONES, key.as_bytes(), None),
            Self::Session(id) => {
                session = id.to_string();
                (b'X', session.as_bytes(), None)
            }
            Self::LockDelay(key) => (b'Y', key.as_bytes(), None),
            Self::Staged(number) => return [&[STAGED][..], &number.to_be_bytes()].concat(),
        };
        let mut bytes = vec![letter];
        bytes.extend_from_slice(first);
        if let Some(second) = second {
            bytes.push(0);
            bytes.extend_from_slice(second.as_bytes());
        }
        bytes
    }
}

/// How the rows begin that a deleted tree of keys may leave behind: those of its keys and of their tombstones.
#[must_use]
pub fn tree_rows(prefix: &KeyPrefix) -> [Vec<u8>; 2] {
    [KEYS, TOMBSTONES].map(|table| [&[table], prefix.as_bytes()].concat())
}

/// Whether a row is a part of a backup that is set aside.
#[must_use]
pub fn is_staged(row: &[u8]) -> bool {
    row.first() == Some(&STAGED)
}

/// The table of keys.
pub(super) const KEYS: u8 = b'V';

/// The table of deleted keys.
pub(super) const TOMBSTONES: u8 = b'W';

/// The table of parts that are set aside.
pub(super) const STAGED: u8 = b'Z';
