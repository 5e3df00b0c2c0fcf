//! Compares two versions of a persistent map, without visiting the subtrees that they share.

use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

/// Returns each key that differs, with its old and its new value.
pub fn diff_maps<'a, K: Ord, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    after: &'a OrdMap<K, V>,
) -> impl Iterator<Item = (&'a K, Option<&'a V>, Option<&'a V>)> {
    before.diff(after).map(|item| match item {
        DiffItem::Add(key, new) => (key, None, Some(new)),
        DiffItem::Update { old: (_, old), new: (key, new) } => (key, Some(old), Some(new)),
        DiffItem::Remove(key, old) => (key, Some(old), None),
    })
}

/// Compares only the `touched` keys if they are known, which is much cheaper in a large map.
pub(super) fn diff_rows<'a, K: Ord, V: Eq>(
    before: &'a OrdMap<K, Arc<V>>,
    after: &'a OrdMap<K, Arc<V>>,
    touched: Option<&'a [K]>,
) -> impl Iterator<Item = (&'a K, Option<&'a V>, Option<&'a V>)> {
    let known = touched.into_iter().flatten().map(|key| (key, before.get(key), after.get(key)));
    let rows =
        known.chain(touched.is_none().then(|| diff_maps(before, after)).into_iter().flatten());
    rows.map(|(key, old, new)| (key, old.map(Arc::as_ref), new.map(Arc::as_ref)))
}
