//! Catalog → how much of what is in it.

use crate::catalog::state::Catalog;

/// How much there is of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableStats {
    /// What: `services`.
    pub name: &'static str,
    pub count: usize,
    /// How many bytes they take as they are stored.
    pub bytes: usize,
}

/// Counts what is in a catalog, by kind, those that are there in the order of their rows.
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
