//! Catalog → how much of what is in it.

use crate::catalog::state::Catalog;

/// How much there is of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KindCount {
    /// What: `services`.
    pub name: &'static str,
    pub count: usize,
    /// How many bytes they take as they are stored.
    pub bytes: usize,
}

/// Counts what is in a catalog, by kind, those that are there in the order of their rows.
#[must_use]
pub fn inventory(catalog: &Catalog) -> Vec<KindCount> {
    let mut kinds: Vec<KindCount> = Vec::new();
    for (key, value) in catalog.rows() {
        let Some(name) = key.called() else { continue };
        let bytes = key.to_bytes().len() + value.len();
        match kinds.iter_mut().find(|kind| kind.name == name) {
            Some(kind) => {
                kind.count += 1;
                kind.bytes += bytes;
            }
            None => kinds.push(KindCount { name, count: 1, bytes }),
        }
    }
    kinds
}
