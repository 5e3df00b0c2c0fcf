//! Catalog ⇄ rows: the state as a sorted list of keys and values, for the mirror on disk and backups.
//!
//! A row's key is a table's letter and the folded names, parted by a zero byte, which no node's can hold; ids may, and
//! come last. A value is MessagePack with field names: a reader ignores fields that it does not know. What can be
//! derived from other rows (joined instances, reverse addresses) is not stored.

/// Makes [`RowKey`] and all that differs between tables of the list in [`mod@tables`].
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
        /// The identity of a row.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum RowKey {
            $($(#[$doc])* $table $(($($type),+))?,)+
        }

        impl RowKey {
            /// The key's bytes. Sorting them sorts the rows into loading order.
            #[must_use]
            pub fn to_bytes(&self) -> Vec<u8> {
                match self {
                    $(Self::$table $(($($part),+))? => join($prefix, &[$($($part),+)?]),)+
                }
            }

            /// What people call the rows of its table.
            #[must_use]
            pub fn label(&self) -> Option<&'static str> {
                match self {
                    $(Self::$table { .. } => $label,)+
                }
            }
        }

        impl Catalog {
            /// The keys that may have a row, in loading order.
            pub(in crate::catalog) fn row_keys(&self) -> impl Iterator<Item = RowKey> + Send + '_ {
                let $catalog = self;
                let tables: [Box<dyn Iterator<Item = RowKey> + Send>; _] =
                    [$(Box::new($keys.into_iter())),+];
                tables.into_iter().flatten()
            }

            /// The value of a row, or nothing where the row is gone.
            #[must_use]
            pub fn row(&self, key: &RowKey) -> Option<Vec<u8>> {
                let $catalog = self;
                match key {
                    $(RowKey::$table $(($($part),+))? => Some(encode_row(&$value)),)+
                }
            }

            /// Puts a stored row back. Rows must come in the order of their keys.
            ///
            /// # Errors
            /// [`RowError`], where the row is none that [`Catalog::rows`] could have written here.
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

        const _: () = assert!(super::key::ascend(&[$($prefix),+]), "tables stand in the order of their letters");
    };
}

mod tables;

mod key;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::catalog::row::key::{KV_TABLE, TOMBSTONE_TABLE};
pub use crate::catalog::row::key::{is_staged_row, kv_row_prefixes};
pub use crate::catalog::row::tables::RowKey;
use crate::catalog::state::Catalog;

/// What a row could not be read for.
#[derive(Debug, thiserror::Error)]
pub enum RowError {
    /// The key is none that this version writes.
    #[error("a row of an unknown table: {0:?}")]
    UnknownTable(Vec<u8>),
    /// The value does not decode.
    #[error("the row {key:?} cannot be read")]
    Decode { key: String, source: rmp_serde::decode::Error },
    /// A service or check without its node.
    #[error("the row {0:?} belongs to a node that is not there")]
    Orphan(String),
}

impl Catalog {
    /// Whether there is a row of a key or tombstone, by the row's own key.
    #[must_use]
    pub fn has_kv_row(&self, row: &[u8]) -> bool {
        match row.split_first() {
            Some((&KV_TABLE, key)) => self.kv.contains_key(key),
            Some((&TOMBSTONE_TABLE, key)) => self.tombstones.contains_key(key),
            _ => false,
        }
    }

    /// About how many bytes all rows have, without making them.
    #[must_use]
    pub fn estimated_bytes(&self) -> u64 {
        let pairs = self.kv.values().map(|pair| 2 * pair.key.as_bytes().len() + pair.value.len());
        let parts = self.staged.iter().flat_map(|staged| staged.parts.values()).map(Bytes::len);
        let entries =
            self.nodes.values().map(|entry| 1 + entry.services.len() + entry.checks.len());
        let count = self.kv.len()
            + self.tombstones.len()
            + self.sessions.len()
            + self.update_receipts.len();
        let zones =
            self.zones.values().map(|zone| zone.rdata_bytes + ROW_FIELDS_BYTES * zone.record_count);
        let payload = pairs.chain(parts).chain(zones).sum::<usize>() + self.acl.estimated_bytes();
        let fields = ROW_FIELDS_BYTES * count + ENTRY_BYTES * entries.sum::<usize>();
        u64::try_from(payload + fields).unwrap_or(u64::MAX)
    }

    /// All rows, in loading order.
    pub fn rows(&self) -> impl Iterator<Item = (RowKey, Vec<u8>)> + '_ {
        self.row_keys().filter_map(|key| self.row(&key).map(|value| (key, value)))
    }
}

fn encode_row<T: Serialize>(value: &T) -> Vec<u8> {
    match rmp_serde::to_vec_named(value) {
        Ok(bytes) => bytes,
        // These types hold only text, numbers and lists, and a Vec takes every write.
        Err(error) => unreachable!("a row did not encode: {error}"),
    }
}

/// Decodes a row's value and hands it to `put`, which returns nothing where the row's node is missing.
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

/// About what a key's row has besides key and value: names of fields and numbers.
const ROW_FIELDS_BYTES: usize = 80;

/// About what the row of a node, an instance or a check has.
const ENTRY_BYTES: usize = 300;

#[cfg(test)]
mod tests;
