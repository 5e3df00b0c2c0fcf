//! RowKey → the bytes by which a row is stored and sorted.

use lictor_base::model::name::{CheckId, KvKey, KvPrefix, NodeName, ServiceId, ServiceName};
use lictor_base::model::prepared_query::PreparedQueryId;
use lictor_base::model::session::SessionId;
use lictor_base::model::uuid_text::UuidText;
use lictor_base::model::zone_update::UpdateReceipt;

/// The letter of a table, then the parts of a key with a zero byte between them.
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

/// What the key of a row may consist of.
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
    KvKey, String => as_bytes;
    SessionId => to_string;
    u32 => to_be_bytes;
}

impl RowKeyPart for UpdateReceipt {
    fn append_to(&self, bytes: &mut Vec<u8>) {
        bytes.extend([self.until.0, self.mac].map(u64::to_be_bytes).as_flattened());
    }
}

/// Whether each letter comes after the one before it.
pub(super) const fn ascend(letters: &[u8]) -> bool {
    match letters {
        [first, rest @ ..] => !matches!(rest, [second, ..] if *second <= *first) && ascend(rest),
        [] => true,
    }
}

/// How the rows begin that a deleted tree of keys may leave behind: those of its keys and of their tombstones.
#[must_use]
pub fn kv_row_prefixes(prefix: &KvPrefix) -> [Vec<u8>; 2] {
    [KV_TABLE, TOMBSTONE_TABLE].map(|table| [&[table], prefix.as_bytes()].concat())
}

/// Whether a row is a part of a backup that is set aside.
#[must_use]
pub fn is_staged_row(row: &[u8]) -> bool {
    row.first() == Some(&STAGED_TABLE)
}

/// The table of keys.
pub(super) const KV_TABLE: u8 = b'V';

/// The table of deleted keys.
pub(super) const TOMBSTONE_TABLE: u8 = b'W';

/// The table of parts that are set aside.
pub(super) const STAGED_TABLE: u8 = b'Z';
