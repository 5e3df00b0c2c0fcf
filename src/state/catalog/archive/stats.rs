//! Computes row counts and sizes for each table of the catalog, and for key prefixes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::catalog::state::Catalog;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableStats {
    /// The table's display name, such as `services`.
    pub name: &'static str,
    pub count: usize,
    /// Total serialized size of the rows.
    pub bytes: usize,
}

/// Returns statistics for each non-empty table, in row order.
#[must_use]
pub fn table_stats(catalog: &Catalog) -> Vec<TableStats> {
    let mut tables: Vec<TableStats> = Vec::new();
    for (key, value) in catalog.rows() {
        let Some(name) = key.label() else { continue };
        let bytes = key.to_bytes().len() + value.len();
        match tables.iter_mut().find(|table| table.name == name) {
            Some(table) => {
                table.count += 1;
                table.bytes += bytes;
            }
            None => tables.push(TableStats { name, count: 1, bytes }),
        }
    }
    tables
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPrefixStats {
    pub prefix: String,
    pub count: usize,
    /// Total size of the keys and their values.
    pub bytes: usize,
}

/// Groups the keys that start with `filter` by their first `depth` path segments. The largest group
/// comes first.
#[must_use]
pub fn key_prefix_stats(catalog: &Catalog, filter: &str, depth: usize) -> Vec<KeyPrefixStats> {
    let mut groups: BTreeMap<String, (usize, usize)> = BTreeMap::new();
    for pair in catalog.kv_pairs_with_prefix(filter) {
        let key = String::from_utf8_lossy(pair.key.as_bytes());
        let segments: Vec<&str> = key.split('/').take(depth).collect();
        let (count, bytes) = groups.entry(segments.join("/")).or_default();
        *count += 1;
        *bytes += pair.key.as_bytes().len() + pair.value.len();
    }
    let mut stats: Vec<_> = groups
        .into_iter()
        .map(|(prefix, (count, bytes))| KeyPrefixStats { prefix, count, bytes })
        .collect();
    stats.sort_by_key(|group| Reverse(group.bytes));
    stats
}
