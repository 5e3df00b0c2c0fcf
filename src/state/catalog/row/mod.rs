//! Converts the catalog to and from a sorted list of key/value rows, for its on-disk copy and for
//! backups.
//!
//! A row's key is the table's prefix byte followed by case-folded names, separated by zero bytes.
//! Node names cannot contain a zero byte; IDs can, so they come last. Values are MessagePack with
//! field names, and readers ignore unknown fields. Derived data, such as joined instances and
//! address indexes, is not stored.

/// Generates [`RowKey`] and the per-table methods from the list in [`mod@tables`].
macro_rules! tables {
    (|$catalog:ident| $(
        $(#[$doc:meta])*
        $table:ident $(($($part:ident: $type:ty),+))? {
            prefix: $prefix:tt,
            label: $label:expr,
            keys: $keys:expr,
            value: $value:expr,
            load: |$loaded:pat_param| $load:expr,
        }
    )+) => {
        /// Identifies a row of the catalog.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum RowKey {
            $($(#[$doc])* $table $(($($type),+))?,)+
        }

        impl RowKey {
            /// Encodes the row key for storage. Encoded keys sort in the order in which rows must
            /// be loaded, such as nodes before their services.
            #[must_use]
            pub fn to_bytes(&self) -> Vec<u8> {
                match self {
                    $(Self::$table $(($($part),+))? => join($prefix, &[$($($part),+)?]),)+
                }
            }

            /// Returns the display name of the row's table, or `None` for internal tables.
            #[must_use]
            pub fn label(&self) -> Option<&'static str> {
                match self {
                    $(Self::$table { .. } => $label,)+
                }
            }
        }

        impl Catalog {
            /// Returns the keys of all rows in the order in which they must be loaded. Some keys
            /// may have no row, such as that of an autopilot configuration that was never set.
            pub(in crate::catalog) fn row_keys(&self) -> impl Iterator<Item = RowKey> + Send + '_ {
                let $catalog = self;
                let tables: [Box<dyn Iterator<Item = RowKey> + Send>; _] =
                    [$(Box::new($keys.into_iter())),+];
                tables.into_iter().flatten()
            }

            /// Returns the encoded value of a row, or `None` if the row does not exist.
            #[must_use]
            pub fn row(&self, key: &RowKey) -> Option<Vec<u8>> {
                let $catalog = self;
                match key {
                    $(RowKey::$table $(($($part),+))? => Some(encode_row(&$value)),)+
                }
            }

            /// Loads a stored row into the catalog. Rows must be loaded in key order.
            ///
            /// # Errors
            /// Returns [`RowError`] if the table is unknown, the value is malformed, or the row's
            /// node is missing.
            pub fn load_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), RowError> {
                let $catalog = self;
                match key.first().copied() {
                    $(Some($prefix) => load(key, value, |$loaded| {
                        $load;
                        Some(())
                    }),)+
                    _ => Err(RowError::UnknownTable(key.to_vec())),
                }
            }
        }

        const _: () = assert!(super::key::is_strictly_ascending(&[$($prefix),+]), "tables must be sorted by prefix");
    };
}

mod tables;

mod key;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::catalog::row::key::{KV_TABLE, TOMBSTONE_TABLE};
pub use crate::catalog::row::key::{is_uploaded_backup_chunk_row, kv_and_tombstone_row_prefixes};
pub use crate::catalog::row::tables::RowKey;
use crate::catalog::state::Catalog;

#[derive(Debug, thiserror::Error)]
pub enum RowError {
    /// The key's prefix byte is not a table known to this version.
    #[error("a row of an unknown table: {0:?}")]
    UnknownTable(Vec<u8>),
    #[error("the row {key:?} cannot be read")]
    Decode { key: String, source: rmp_serde::decode::Error },
    /// The row refers to a node that does not exist.
    #[error("the row {0:?} belongs to a node that does not exist")]
    Orphan(String),
}

impl Catalog {
    /// Returns whether the catalog still contains the key/value pair or tombstone that is stored
    /// under the encoded row key `row`.
    #[must_use]
    pub fn has_kv_or_tombstone_row(&self, row: &[u8]) -> bool {
        match row.split_first() {
            Some((&KV_TABLE, key)) => self.kv.contains_key(key),
            Some((&TOMBSTONE_TABLE, key)) => self.tombstones.contains_key(key),
            _ => false,
        }
    }

    /// Estimates the serialized size of all rows without encoding them.
    #[must_use]
    pub fn estimated_bytes(&self) -> u64 {
        let pairs = self.kv.values().map(|pair| 2 * pair.key.as_bytes().len() + pair.value.len());
        let parts = self.staged.iter().flat_map(|staged| staged.parts.values()).map(Bytes::len);
        let entries =
            self.nodes.values().map(|entry| 1 + entry.services.len() + entry.checks.len());
        let count = self.kv.len()
            + self.tombstones.len()
            + self.sessions.len()
            + self.revocations.row_count()
            + self.update_receipts.len();
        let zones =
            self.zones.values().map(|zone| zone.rdata_bytes + ROW_FIELDS_BYTES * zone.record_count);
        let payload = pairs.chain(parts).chain(zones).sum::<usize>() + self.acl.estimated_bytes();
        let fields = ROW_FIELDS_BYTES * count
            + ENTRY_BYTES * (entries.sum::<usize>() + self.pki.row_count());
        u64::try_from(payload + fields).unwrap_or(u64::MAX)
    }

    /// Returns all rows in loading order.
    pub fn rows(&self) -> impl Iterator<Item = (RowKey, Vec<u8>)> + '_ {
        self.row_keys().filter_map(|key| self.row(&key).map(|value| (key, value)))
    }
}

#[inline(never)]
fn encode_row<T: Serialize>(value: &T) -> Vec<u8> {
    match rmp_serde::to_vec_named(value) {
        Ok(bytes) => bytes,
        // Rows contain only strings, numbers and lists, and writing to a `Vec` cannot fail.
        Err(error) => unreachable!("failed to encode a row: {error}"),
    }
}

/// Deserializes a stored row and calls `put` to insert it into the catalog. `put` returns `None` if
/// the row belongs to a node that does not exist, which is an error.
// Inlined, all tables would form one function, which takes the optimizer far longer.
#[inline(never)]
fn load<'a, T: Deserialize<'a>>(
    key: &[u8],
    value: &'a [u8],
    put: impl FnOnce(T) -> Option<()>,
) -> Result<(), RowError> {
    let key_text = || String::from_utf8_lossy(key).into_owned();
    let value = rmp_serde::from_slice(value)
        .map_err(|source| RowError::Decode { key: key_text(), source })?;
    put(value).ok_or_else(|| RowError::Orphan(key_text()))
}

/// Estimated overhead of field names and numbers in a row, excluding its key and value.
const ROW_FIELDS_BYTES: usize = 80;

/// Estimated size of the row of a node, an instance, a check, a join token or a machine.
const ENTRY_BYTES: usize = 300;

#[cfg(test)]
mod tests;
