//! Computes row counts and sizes for each table of the catalog.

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
