//! The mirror on disk: catalog rows ⇄ the database `state/`, changed rows and their position in the log in one
//! atomic batch. A start reads it and applies the rest of the log.
//!
//! Where most of it changed, or most of what it takes on disk is out of date, a new database with the rows of now takes
//! its place: that costs less than removing a million rows one by one, and leaves nothing behind.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use fjall::PersistMode;
use lictor_base::model::name::KvPrefix;
use lictor_state::catalog::reply::Changes;
use lictor_state::catalog::row::{RowKey, kv_row_prefixes};

use crate::raft::error::{CorruptionError, RaftNodeError, catch_open_panic};
use crate::raft::health::DiskHealth;
use crate::raft::meta;
use crate::raft::state_machine::state::Replica;
use crate::raft::store::{FjallStore, StoreOptions, to_io_error};

/// The open database: the catalog's rows, in their order of loading, and the position in the log.
pub(in crate::raft) struct CatalogMirror(FjallStore);

/// The rows that a mirror does not have as the state has them.
#[derive(Default)]
pub(in crate::raft) struct DirtyRows {
    /// These, changed or gone.
    rows: BTreeSet<RowKey>,
    /// Some below these beginnings of keys, which are gone.
    deleted_prefixes: BTreeSet<KvPrefix>,
    /// All of them, and the others are not counted.
    is_all_dirty: bool,
}

impl DirtyRows {
    /// Adds what commands changed, of which `state` came out.
    pub(in crate::raft) fn add(&mut self, changes: Changes, state: &Replica, health: &DiskHealth) {
        self.is_all_dirty |= changes.is_full_reset;
        self.rows.extend(changes.rows);
        self.deleted_prefixes.extend(changes.deleted_trees);
        if self.is_all_dirty || should_rewrite(self.rows.len(), state, health) {
            *self = Self { is_all_dirty: true, ..Self::default() };
        }
    }
}

/// Whether so many rows are better not written or removed one by one: beyond a quarter of all, a new database costs no
/// more, if there is room for it beside the old one.
fn should_rewrite(rows: usize, state: &Replica, health: &DiskHealth) -> bool {
    REWRITE_ROWS_MIN.max(state.catalog.object_count() / 4) < rows
        && health.has_free_space(state.catalog.estimated_bytes())
}

impl CatalogMirror {
    /// Opens or creates the database and reads what it holds.
    ///
    /// # Errors
    /// [`RaftNodeError`], where it cannot be read.
    pub(in crate::raft) fn open(path: &Path) -> Result<(Self, Replica), RaftNodeError> {
        let open_error = |source: fjall::Error| RaftNodeError::OpenDatabase {
            path: path.into(),
            source: source.into(),
        };
        let corruption_error =
            |source| RaftNodeError::CorruptMirror { path: path.into(), source: Box::new(source) };
        catch_open_panic(path, || {
            let options =
                StoreOptions { path: path.into(), rows_keyspace: "rows", cache_bytes: CACHE_BYTES };
            let mirror = Self(FjallStore::open(options).map_err(open_error)?);
            let state = mirror.load().map_err(corruption_error)?;
            Ok((mirror, state))
        })
    }

    fn load(&self) -> Result<Replica, CorruptionError> {
        let mut state = Replica::default();
        if let Some(position) = meta::get(&self.0.meta, POSITION_KEY)? {
            state.position = position;
        }
        for row in self.0.rows.iter() {
            let (key, value) =
                row.into_inner().map_err(|source| CorruptionError::Read { source })?;
            state.catalog.load_row(&key, &value)?;
        }
        Ok(state)
    }

    /// Writes stale rows and the position; survives the end of the process. Returns the mirror that has them.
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
        // A key may stand in a batch only once.
        for key in deleted {
            batch.remove(&self.0.rows, key);
        }
        batch.insert(&self.0.meta, POSITION_KEY, meta::encode(&state.position));
        batch.commit().map_err(to_io_error)?;
        Ok(self)
    }

    /// The rows below these beginnings that the state does not have any more; nothing where they are too many to be
    /// removed one by one.
    fn find_deleted_rows(
        &self,
        state: &Replica,
        prefixes: &BTreeSet<KvPrefix>,
        health: &DiskHealth,
    ) -> io::Result<Option<BTreeSet<Vec<u8>>>> {
        let mut deleted = BTreeSet::new();
        for prefix in prefixes.iter().flat_map(kv_row_prefixes) {
            for row in self.0.rows.prefix(prefix) {
                let key = row.key().map_err(to_io_error)?;
                if state.catalog.has_kv_row(&key) {
                    continue;
                }
                // A copy: the key as it comes keeps its whole block in memory.
                deleted.insert(key.to_vec());
                if deleted.len() % REWRITE_ROWS_MIN == 0
                    && should_rewrite(deleted.len() + 1, state, health)
                {
                    return Ok(None);
                }
            }
        }
        Ok(Some(deleted))
    }

    /// Puts a new database with the rows of a state in the place of this one, durably.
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

    /// Replaces the database where most of what it takes on disk is out of date.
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
        // That was an estimate. The rows are made one by one only where it says so.
        let rows = state.catalog.rows().map(|(key, value)| key.to_bytes().len() + value.len());
        let needed = u64::try_from(rows.sum::<usize>()).unwrap_or(u64::MAX);
        if is_bloated(needed) && health.has_free_space(needed) {
            self.rewrite(state)
        } else {
            Ok(self)
        }
    }

    /// The number that the next write gets.
    pub(in crate::raft) fn next_seqno(&self) -> u64 {
        self.0.database.seqno()
    }

    /// Makes all that was written survive a power loss.
    pub(in crate::raft) fn sync(&self) -> io::Result<()> {
        self.0.database.persist(PersistMode::SyncAll).map_err(to_io_error)
    }
}

/// Key of the position in the log; data dirs know it by this name.
const POSITION_KEY: &str = "place";

/// Blocks kept in memory: rows are read once, at start.
const CACHE_BYTES: u64 = 256 * 1024;

/// How many rows are always written or removed one by one.
const REWRITE_ROWS_MIN: usize = 100_000;

/// What a mirror may take on disk besides twice its rows.
const BLOAT_BYTES: u64 = 24 * 1024 * 1024;

#[cfg(test)]
mod tests;
