//! Lists the keys under a prefix, and finds their last change, without visiting every subfolder's keys.
//!
//! A folder is a prefix that ends in `/`. The catalog tracks the last change of a folder once it has
//! had a key from a pseudorandom sample. Large folders thus have an entry, and few small ones do. No
//! result depends on which folders are tracked.

use std::ops::Bound;

use imbl::OrdMap;
use lictor_base::model::name::KvKey;
use lictor_base::model::number::Revision;

use crate::catalog::state::Catalog;

/// How a walk over the keys continues.
#[derive(Clone, Copy)]
pub enum WalkStep {
    Next,
    /// Skips the keys that begin with this many bytes of the current one.
    SkipPrefix(usize),
}

impl Catalog {
    /// Visits the keys with `prefix` in ascending order.
    pub fn walk_keys<'a>(&'a self, prefix: &[u8], mut visit: impl FnMut(&'a KvKey) -> WalkStep) {
        walk(&self.kv, prefix, |key, _| visit(key));
    }

    /// Returns the highest revision of the keys and tombstones with `prefix`, or that of a later
    /// tombstone which has been reaped.
    pub(in crate::catalog) fn find_last_key_change(&self, prefix: &[u8]) -> Option<Revision> {
        let set = self.find_highest_revision(&self.kv, prefix, |pair| pair.modify_revision);
        set.max(self.find_highest_revision(&self.tombstones, prefix, |revision| *revision))
    }

    fn find_highest_revision<V>(
        &self,
        table: &OrdMap<KvKey, V>,
        prefix: &[u8],
        revision_of: impl Fn(&V) -> Revision,
    ) -> Option<Revision> {
        let mut highest = None;
        walk(table, prefix, |key, value| {
            let mut folders = list_folders(key).filter(|folder| folder.len() >= prefix.len());
            let tracked = folders.find_map(|it| Some((it.len(), *self.folder_revisions.get(it)?)));
            highest = highest.max(Some(tracked.map_or_else(|| revision_of(value), |it| it.1)));
            tracked.map_or(WalkStep::Next, |(length, _)| WalkStep::SkipPrefix(length))
        });
        highest
    }

    /// Stores the tombstone of a key, or of a prefix whose keys have all been deleted.
    pub(in crate::catalog) fn put_tombstone(&mut self, key: &KvKey, revision: Revision) {
        self.tombstones.insert(key.clone(), revision);
        self.record_change_in_folders(key, revision);
    }

    /// Must follow each insertion of a key or a tombstone.
    pub(in crate::catalog) fn record_change_in_folders(&mut self, key: &KvKey, revision: Revision) {
        let is_sampled = crc32fast::hash(key.as_bytes()).is_multiple_of(SAMPLED_KEY_DIVISOR);
        for folder in list_folders(key) {
            if let Some(tracked) = self.folder_revisions.get(folder).copied() {
                if tracked < revision
                    && let Some(tracked) = self.folder_revisions.get_mut(folder)
                {
                    *tracked = revision;
                }
            } else if is_sampled
                && let Some(last) = self.find_last_key_change(folder)
                && let Ok(folder) = KvKey::new(folder)
            {
                self.folder_revisions.insert(folder, last);
            }
        }
    }

    /// Stops tracking the folders that have neither a key nor a tombstone.
    pub(in crate::catalog) fn forget_empty_folders(&mut self) {
        for folder in self.folder_revisions.clone().keys() {
            if self.find_last_key_change(folder.as_bytes()).is_none() {
                self.folder_revisions.remove(folder);
            }
        }
    }

    pub(in crate::catalog) fn check_folder_invariants(&self, violations: &mut Vec<String>) {
        let reaped = self.tables.tombstones_reaped;
        for (folder, tracked) in &self.folder_revisions {
            let set = self.kv_pairs_with_prefix(folder.as_bytes()).map(|it| it.modify_revision);
            let deleted = self.tombstones_with_prefix(folder.as_bytes()).map(|it| *it.1);
            if set.chain(deleted).max().is_some_and(|it| it.max(reaped) != reaped.max(*tracked)) {
                violations.push(format!("folder {folder:?} has a wrong revision"));
            }
        }
    }
}

/// Returns the folders that contain `key`. The outermost comes first.
fn list_folders(key: &KvKey) -> impl Iterator<Item = &[u8]> {
    let key = key.as_bytes();
    let slashes = key.iter().enumerate().filter(|(_, byte)| **byte == b'/');
    slashes.take(FOLDER_DEPTH_MAX).filter_map(|(at, _)| key.get(..=at))
}

fn walk<'a, V>(
    table: &'a OrdMap<KvKey, V>,
    prefix: &[u8],
    mut visit: impl FnMut(&'a KvKey, &'a V) -> WalkStep,
) {
    let seek = |start: &[u8]| table.range::<_, [u8]>((Bound::Included(start), Bound::Unbounded));
    let mut entries = seek(prefix);
    let mut next = entries.next();
    while let Some((key, value)) = next.filter(|(key, _)| key.starts_with(prefix)) {
        let WalkStep::SkipPrefix(length) = visit(key, value) else {
            next = entries.next();
            continue;
        };
        let skipped = key.as_bytes().get(..length).unwrap_or(key.as_bytes());
        next = entries.by_ref().take(STEPS_PER_SEEK).find(|(key, _)| !key.starts_with(skipped));
        if next.is_none() {
            let Some(end) = find_end_of_prefix(skipped) else { return };
            entries = seek(&end);
            next = entries.next();
        }
    }
}

/// Returns the lowest key after all those with `prefix`.
fn find_end_of_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    let mut end = prefix.get(..=last)?.to_vec();
    *end.last_mut()? += 1;
    Some(end)
}

/// One in this many keys makes the catalog track its folders.
const SAMPLED_KEY_DIVISOR: u32 = 32;

/// Limits the cost of writing a key with many slashes.
const FOLDER_DEPTH_MAX: usize = 16;

/// A seek takes about as long as this many steps.
const STEPS_PER_SEEK: usize = 16;

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use lictor_base::model::name::KvPrefix;
    use lictor_base::model::time::Now;

    use super::*;
    use crate::catalog::Command;
    use crate::catalog::apply::apply;
    use crate::catalog::command::{KvDelete, KvDeleteTree, KvSet, ReapTombstones};

    fn run(catalog: &mut Catalog, command: &Command) {
        apply(catalog, Revision(catalog.tables.applied.0 + 1), Now(0), command);
    }

    fn set(key: &str) -> Command {
        let key = KvKey::new(key).unwrap();
        Command::KvSet(KvSet { key, value: Vec::new().into(), flags: 0, cas: None })
    }

    #[test]
    fn large_folders_are_not_scanned() {
        let mut catalog = Catalog::default();
        for number in 0..10_000 {
            run(&mut catalog, &set(&format!("app/{}/{number}/value", number % 10)));
        }
        assert!(catalog.folder_revisions.len() < 500);
        let visits = Cell::new(0);
        let revision = catalog.find_highest_revision(&catalog.kv, b"ap", |pair| {
            visits.update(|count| count + 1);
            pair.modify_revision
        });
        assert_eq!((revision, visits.get()), (Some(Revision(10_000)), 0));
        catalog.walk_keys(b"app/", |_| {
            visits.update(|count| count + 1);
            WalkStep::SkipPrefix("app/0/".len())
        });
        assert_eq!(visits.get(), 10);
    }

    #[test]
    fn revision_of_a_prefix_equals_that_of_a_scan() {
        let mut catalog = Catalog::default();
        let mut state = 1_u32;
        let mut pick_key = |length_max: u32| -> String {
            let mut below = |limit: u32| {
                state = crc32fast::hash(&state.to_be_bytes());
                state % limit
            };
            (0..=below(length_max)).map(|_| ['a', 'b', '/'][below(3) as usize]).collect()
        };
        for step in 1..3_000 {
            let command = match step {
                _ if step % 211 == 0 => {
                    Command::ReapTombstones(ReapTombstones { revision: Revision(step - 50) })
                }
                _ if step % 41 == 0 => {
                    Command::KvDeleteTree(KvDeleteTree { prefix: KvPrefix::new(pick_key(4)) })
                }
                _ if step % 3 == 0 => {
                    Command::KvDelete(KvDelete { key: KvKey::new(pick_key(6)).unwrap(), cas: None })
                }
                _ => set(&pick_key(7)),
            };
            run(&mut catalog, &command);
            let untracked = Catalog { folder_revisions: OrdMap::new(), ..catalog.clone() };
            let prefix = pick_key(4);
            assert_eq!(catalog.kv_prefix_revision(&prefix), untracked.kv_prefix_revision(&prefix));
        }
        assert!(!catalog.folder_revisions.is_empty());
        assert_eq!(catalog.find_violations(), Vec::<String>::new());
    }
}
