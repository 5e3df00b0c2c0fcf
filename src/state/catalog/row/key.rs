//! Encodes row keys as the bytes by which rows are stored and sorted.

use lictor_base::model::cluster::enrolment::Digest;
use lictor_base::model::maintenance::MaintenanceTarget;
use lictor_base::model::name::{CheckId, KvKey, KvPrefix, NodeName, ServiceId, ServiceName};
use lictor_base::model::prepared_query::PreparedQueryId;
use lictor_base::model::session::SessionId;
use lictor_base::model::uuid_text::UuidText;
use lictor_base::model::zone_update::UpdateReceipt;

use crate::acl::stored::SecretHash;

/// Builds a row key from the table's prefix byte and `parts`, separating the parts with zero bytes.
pub(super) fn join(table: u8, parts: &[&dyn RowKeyPart]) -> Vec<u8> {
    let mut bytes = vec![table];
    for (index, part) in parts.iter().enumerate() {
        if 0 < index {
            bytes.push(0);
        }
        part.append_to(&mut bytes);
    }
    bytes
}

/// A type that can be a component of a row key.
pub(super) trait RowKeyPart {
    fn append_to(&self, bytes: &mut Vec<u8>);
}

macro_rules! key_parts {
    ($($($type:ty),+ => $method:ident;)+) => {$($(
        impl RowKeyPart for $type {
            fn append_to(&self, bytes: &mut Vec<u8>) {
                bytes.extend_from_slice(self.$method().as_ref());
            }
        }
    )+)+};
}

key_parts! {
    NodeName, ServiceId, ServiceName, CheckId => folded;
    UuidText, PreparedQueryId => as_str;
    KvKey, String, SecretHash => as_bytes;
    SessionId, Digest => to_string;
    u32 => to_be_bytes;
}

impl RowKeyPart for MaintenanceTarget {
    fn append_to(&self, bytes: &mut Vec<u8>) {
        bytes.extend(match self {
            Self::Node(node) => join(1, &[node]),
            Self::Instance(node, id) => join(2, &[node, id]),
            Self::Service(name) => join(3, &[name]),
        });
    }
}

impl RowKeyPart for UpdateReceipt {
    fn append_to(&self, bytes: &mut Vec<u8>) {
        bytes.extend([self.until.0, self.mac].map(u64::to_be_bytes).as_flattened());
    }
}

/// Returns whether the bytes are in strictly ascending order.
pub(super) const fn is_strictly_ascending(prefixes: &[u8]) -> bool {
    match prefixes {
        [first, rest @ ..] => {
            !matches!(rest, [second, ..] if *second <= *first) && is_strictly_ascending(rest)
        }
        [] => true,
    }
}

/// Returns the two storage key prefixes to scan when all keys under `prefix` are deleted: one in
/// the key/value table and one in the tombstone table.
#[must_use]
pub fn kv_and_tombstone_row_prefixes(prefix: &KvPrefix) -> [Vec<u8>; 2] {
    [KV_TABLE, TOMBSTONE_TABLE].map(|table| [&[table], prefix.as_bytes()].concat())
}

/// Returns whether a row key belongs to a backup chunk that was uploaded for a restore in progress.
#[must_use]
pub fn is_uploaded_backup_chunk_row(row: &[u8]) -> bool {
    row.first() == Some(&STAGED_TABLE)
}

/// Row key prefix of key/value pairs.
pub(super) const KV_TABLE: u8 = b'V';

/// Row key prefix of tombstones.
pub(super) const TOMBSTONE_TABLE: u8 = b'W';

/// Row key prefix of the backup chunks uploaded for a restore in progress.
pub(super) const STAGED_TABLE: u8 = b'Z';
