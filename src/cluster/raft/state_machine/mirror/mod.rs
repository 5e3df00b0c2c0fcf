//! Stores the mirror, an on-disk copy of the catalog, in the database `state/`.
//!
//! Changed rows and their log position are written in one atomic batch. Startup loads the mirror
//! and applies the rest of the log.
//!
//! If a large part of the rows changed, or the files are mostly garbage, the database is replaced
//! by a new one. That is cheaper than deleting a million rows individually, and leaves no garbage
//! behind.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use fjall::PersistMode;
use lictor_base::model::name::KvPrefix;
use lictor_state::catalog::reply::{Changes, merge_sets};
use lictor_state::catalog::row::{RowKey, kv_and_tombstone_row_prefixes};

use crate::raft::error::{CorruptionError, RaftNodeError, catch_open_panic};
use crate::raft::health::DiskHealth;
use crate::raft::meta;
use crate::raft::state_machine::state::Replica;
use crate::raft::store::{FjallStore, StoreOptions, to_io_error};

/// The on-disk copy of the catalog: its rows, sorted in load order, and its log position.
pub(in crate::raft) struct CatalogMirror(FjallStore);

/// The catalog rows that have changed since they were last written to disk.
#[derive(Default)]
pub(in crate::raft) struct DirtyRows {
    /// The keys of changed or deleted rows.
    rows: BTreeSet<RowKey>,
    /// KV prefixes that were deleted recursively.
    deleted_prefixes: BTreeSet<KvPrefix>,
    /// Whether the whole database must be rewritten. The other fields are then empty.
    pub(super) is_all_dirty: bool,
}

impl DirtyRows {
    /// Marks the rows in `changes` as dirty. `state` is the result of those changes.
    pub(in crate::raft) fn mark_changed_rows(
        &mut self,
        changes: Changes,
        state: &Replica,
        health: &DiskHealth,
    ) {
        self.is_all_dirty |= changes.is_full_reset;
        merge_sets(&mut self.rows, changes.rows);
        self.deleted_prefixes.extend(changes.deleted_trees);
        if self.is_all_dirty || should_rewrite_database(self.rows.len(), state, health) {
            *self = Self { is_all_dirty: true, ..Self::default() };
        }
    }
}

/// Returns whether to write a new database instead of updating `rows` rows individually. Once a
/// quarter of all rows have changed, a new database is no slower, but it needs disk space for a
/// second copy of the catalog.
fn should_rewrite_database(rows: usize, state: &Replica, health: &DiskHealth) -> bool {
    REWRITE_ROWS_MIN.max(state.catalog.object_count() / 4) < rows
        && health.has_free_space(state.catalog.estimated_bytes())
}

impl CatalogMirror {
    /// Opens or creates the database and loads the catalog from it.
    ///
    /// # Errors
    /// Returns an error if the database cannot be read.
    pub(in crate::raft) fn open(path: &Path) -> Result<(Self, Replica), RaftNodeError> {
        let open_error = |source: fjall::Error| RaftNodeError::OpenDatabase {
            path: path.into(),
            source: source.into(),
        };
        let corruption_error =
            |source| RaftNodeError::CorruptMirror { path: path.into(), source: Box::new(source) };
        catch_open_panic(path, || {
            let options = StoreOptions::new(path, "rows", CACHE_BYTES);
            let mirror = Self(FjallStore::open(options).map_err(open_error)?);
            let state = mirror.load().map_err(corruption_error)?;
            Ok((mirror, state))
        })
    }

    fn load(&self) -> Result<Replica, CorruptionError> {
        let mut state = Replica::default();
        if let Some(position) = meta::read_value(&self.0.meta, POSITION_KEY)? {
            state.position = position;
        }
        for row in self.0.rows.iter() {
            let (key, value) =
                row.into_inner().map_err(|source| CorruptionError::Read { source })?;
            state.catalog.load_row(&key, &value)?;
        }
        Ok(state)
    }

    /// Writes the dirty rows and the log position, and returns the updated mirror. The write
    /// survives a process crash, but not a power loss until `sync` is called.
    pub(in crate::raft) fn write(
        self,
        state: &Replica,
        dirty: &DirtyRows,
        health: &DiskHealth,
    ) -> io::Result<Self> {
        if dirty.is_all_dirty {
            return self.rewrite(state);
        }
        let Some(mut deleted) = self.find_deleted_rows(state, &dirty.deleted_prefixes, health)?
        else {
            return self.rewrite(state);
        };
        let mut batch = self.0.database.batch().durability(Some(PersistMode::Buffer));
        for key in &dirty.rows {
            match state.catalog.row(key) {
                Some(value) => batch.insert(&self.0.rows, key.to_bytes(), value),
                None => {
                    deleted.insert(key.to_bytes());
                }
            }
        }
        // Deletions are deduplicated, because a key may appear only once in a batch.
        for key in deleted {
            batch.remove(&self.0.rows, key);
        }
        batch.insert(&self.0.meta, POSITION_KEY, meta::encode(&state.position));
        batch.commit().map_err(to_io_error)?;
        Ok(self)
    }

    /// Returns the stored rows under `prefixes` that no longer exist in `state`, or `None` if there
    /// are too many to delete individually.
    fn find_deleted_rows(
        &self,
        state: &Replica,
        prefixes: &BTreeSet<KvPrefix>,
        health: &DiskHealth,
    ) -> io::Result<Option<BTreeSet<Vec<u8>>>> {
        let mut deleted = BTreeSet::new();
        for prefix in prefixes.iter().flat_map(kv_and_tombstone_row_prefixes) {
            for row in self.0.rows.prefix(prefix) {
                let key = row.key().map_err(to_io_error)?;
                if state.catalog.has_kv_or_tombstone_row(&key) {
                    continue;
                }
                // Copy the key, because fjall's slice would keep the whole database block that
                // contains it in memory.
                deleted.insert(key.to_vec());
                if deleted.len() % REWRITE_ROWS_MIN == 0
                    && should_rewrite_database(deleted.len() + 1, state, health)
                {
                    return Ok(None);
                }
            }
        }
        Ok(Some(deleted))
    }

    /// Durably replaces the database with a new one that contains the rows of `state`.
    fn rewrite(self, state: &Replica) -> io::Result<Self> {
        let fill = |_old: &FjallStore, new: &FjallStore| {
            let mut rows = new.rows.start_ingestion()?;
            for (key, value) in state.catalog.rows() {
                rows.write(key.to_bytes(), value)?;
            }
            rows.finish()?;
            new.meta.insert(POSITION_KEY, meta::encode(&state.position))
        };
        self.0.replace(fill).map(Self).map_err(to_io_error)
    }

    /// Rewrites the database if most of its disk usage is garbage.
    pub(in crate::raft) fn compact_if_bloated(
        self,
        state: &Replica,
        health: &DiskHealth,
    ) -> io::Result<Self> {
        let disk_bytes = self.0.bytes_on_disk()?;
        if disk_bytes <= BLOAT_BYTES {
            return Ok(self);
        }
        let is_bloated = |needed: u64| 2 * needed + BLOAT_BYTES < disk_bytes;
        if !is_bloated(state.catalog.estimated_bytes()) {
            return Ok(self);
        }
        // The estimated catalog size suggests that the files are mostly garbage. Confirm that with
        // the exact size, which is expensive because it encodes every row.
        let rows = state.catalog.rows().map(|(key, value)| key.to_bytes().len() + value.len());
        let needed = u64::try_from(rows.sum::<usize>()).unwrap_or(u64::MAX);
        if is_bloated(needed) && health.has_free_space(needed) {
            self.rewrite(state)
        } else {
            Ok(self)
        }
    }

    /// Rewrites the database if its journals and obsolete files add more than a quarter to its tables.
    /// fjall would delete those only after many more writes.
    pub(in crate::raft) fn shrink(self, state: &Replica, health: &DiskHealth) -> io::Result<Self> {
        let total = self.0.bytes_on_disk()?;
        let tables = self.0.rows.disk_space();
        let is_due = tables + SHRINK_BYTES_MIN.max(tables / 4) < total;
        if is_due && health.has_free_space(total) { self.rewrite(state) } else { Ok(self) }
    }

    /// Returns the fjall sequence number of the next write.
    pub(in crate::raft) fn next_seqno(&self) -> u64 {
        self.0.database.seqno()
    }

    /// Syncs all writes so that they survive a power loss.
    pub(in crate::raft) fn sync(&self) -> io::Result<()> {
        self.0.database.persist(PersistMode::SyncAll).map_err(to_io_error)
    }
}

/// The metadata key of the log position. Existing data dirs depend on this name.
const POSITION_KEY: &str = "place";

/// The block cache size. It is small because rows are read only once, at startup.
const CACHE_BYTES: u64 = 256 * 1024;

/// Up to this many dirty rows are always updated individually rather than by rewriting the
/// database.
const REWRITE_ROWS_MIN: usize = 100_000;

/// The catalog database is compacted once its files exceed twice the size of the live rows plus
/// this many bytes.
const BLOAT_BYTES: u64 = 24 * 1024 * 1024;

/// A smaller gain does not justify a rewrite.
const SHRINK_BYTES_MIN: u64 = 16 * 1024 * 1024;

#[cfg(test)]
mod tests;
