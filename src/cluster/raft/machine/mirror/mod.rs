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

use crate::raft::fault::{DamageFault, RaftFault, open_guarded};
use crate::raft::health::Health;
use crate::raft::machine::state::Replica;
use crate::raft::meta;
use crate::raft::store::{Store, StoreOptions, plain};

/// The open database: the catalog's rows, in their order of loading, and the position in the log.
pub(in crate::raft) struct Mirror(Store);

/// The rows that a mirror does not have as the state has them.
#[derive(Default)]
pub(in crate::raft) struct Stale {
    /// These, changed or gone.
    rows: BTreeSet<RowKey>,
    /// Some below these beginnings of keys, which are gone.
    trees: BTreeSet<KvPrefix>,
    /// All of them, and the others are not counted.
    is_everything: bool,
}

impl Stale {
    /// Adds what commands changed, of which `state` came out.
    pub(in crate::raft) fn add(&mut self, changes: Changes, state: &Replica, health: &Health) {
        self.is_everything |= changes.is_full_reset;
        self.rows.extend(changes.rows);
        self.trees.extend(changes.deleted_trees);
        if self.is_everything || are_many(self.rows.len(), state, health) {
            *self = Self { is_everything: true, ..Self::default() };
        }
    }
}

/// Whether so many rows are better not written or removed one by one: beyond a quarter of all, a new database costs no
/// more, if there is room for it beside the old one.
fn are_many(rows: usize, state: &Replica, health: &Health) -> bool {
    ROWS_FEW.max(state.catalog.object_count() / 4) < rows
        && health.has_room(state.catalog.estimated_bytes())
}

impl Mirror {
    /// Opens or creates the database and reads what it holds.
    ///
    /// # Errors
    /// [`RaftFault`], where it cannot be read.
    pub(in crate::raft) fn open(path: &Path) -> Result<(Self, Replica), RaftFault> {
        let open =
            |source: fjall::Error| RaftFault::Open { path: path.into(), source: source.into() };
        let damage = |source| RaftFault::Mirror { path: path.into(), source: Box::new(source) };
        open_guarded(path, || {
            let options =
                StoreOptions { path: path.into(), rows: "rows", cache_bytes: CACHE_BYTES };
            let mirror = Self(Store::open(options).map_err(open)?);
            let state = mirror.load().map_err(damage)?;
            Ok((mirror, state))
        })
    }

    fn load(&self) -> Result<Replica, DamageFault> {
        let mut state = Replica::default();
        if let Some(position) = meta::get(&self.0.meta, POSITION)? {
            state.position = position;
        }
        for row in self.0.rows.iter() {
            let (key, value) = row.into_inner().map_err(|source| DamageFault::Read { source })?;
            state.catalog.load_row(&key, &value)?;
        }
        Ok(state)
    }

    /// Writes stale rows and the position; survives the end of the process. Returns the mirror that has them.
    pub(in crate::raft) fn write(
        self,
        state: &Replica,
        stale: &Stale,
        health: &Health,
    ) -> io::Result<Self> {
        if stale.is_everything {
            return self.replace(state);
        }
        let Some(mut gone) = self.gone(state, &stale.trees, health)? else {
            return self.replace(state);
        };
        let mut batch = self.0.database.batch().durability(Some(PersistMode::Buffer));
        for key in &stale.rows {
            match state.catalog.row(key) {
                Some(value) => batch.insert(&self.0.rows, key.to_bytes(), value),
                None => {
                    gone.insert(key.to_bytes());
                }
            }
        }
        // A key may stand in a batch only once.
        for key in gone {
            batch.remove(&self.0.rows, key);
        }
        batch.insert(&self.0.meta, POSITION, meta::encode(&state.position));
        batch.commit().map_err(plain)?;
        Ok(self)
    }

    /// The rows below these beginnings that the state does not have any more; nothing where they are too many to be
    /// removed one by one.
    fn gone(
        &self,
        state: &Replica,
        trees: &BTreeSet<KvPrefix>,
        health: &Health,
    ) -> io::Result<Option<BTreeSet<Vec<u8>>>> {
        let mut gone = BTreeSet::new();
        for beginning in trees.iter().flat_map(kv_row_prefixes) {
            for row in self.0.rows.prefix(beginning) {
                let key = row.key().map_err(plain)?;
                if state.catalog.has_kv_row(&key) {
                    continue;
                }
                // A copy: the key as it comes keeps its whole block in memory.
                gone.insert(key.to_vec());
                if gone.len() % ROWS_FEW == 0 && are_many(gone.len() + 1, state, health) {
                    return Ok(None);
                }
            }
        }
        Ok(Some(gone))
    }

    /// Puts a new database with the rows of a state in the place of this one, durably.
    fn replace(self, state: &Replica) -> io::Result<Self> {
        let fill = |_old: &Store, new: &Store| {
            let mut rows = new.rows.start_ingestion()?;
            for (key, value) in state.catalog.rows() {
                rows.write(key.to_bytes(), value)?;
            }
            rows.finish()?;
            new.meta.insert(POSITION, meta::encode(&state.position))
        };
        self.0.replace(fill).map(Self).map_err(plain)
    }

    /// Replaces the database where most of what it takes on disk is out of date.
    pub(in crate::raft) fn tidy(self, state: &Replica, health: &Health) -> io::Result<Self> {
        let taken = self.0.bytes_on_disk()?;
        if taken <= BLOAT_BYTES {
            return Ok(self);
        }
        let is_bloated = |needed: u64| 2 * needed + BLOAT_BYTES < taken;
        if !is_bloated(state.catalog.estimated_bytes()) {
            return Ok(self);
        }
        // That was an estimate. The rows are made one by one only where it says so.
        let rows = state.catalog.rows().map(|(key, value)| key.to_bytes().len() + value.len());
        let needed = u64::try_from(rows.sum::<usize>()).unwrap_or(u64::MAX);
        if is_bloated(needed) && health.has_room(needed) { self.replace(state) } else { Ok(self) }
    }

    /// The number that the next write gets.
    pub(in crate::raft) fn next_batch(&self) -> u64 {
        self.0.database.seqno()
    }

    /// Makes all that was written survive a power loss.
    pub(in crate::raft) fn sync(&self) -> io::Result<()> {
        self.0.database.persist(PersistMode::SyncAll).map_err(plain)
    }
}

/// Key of the position in the log; data dirs know it by this name.
const POSITION: &str = "place";

/// Blocks kept in memory: rows are read once, at start.
const CACHE_BYTES: u64 = 256 * 1024;

/// How many rows are always written or removed one by one.
const ROWS_FEW: usize = 100_000;

/// What a mirror may take on disk besides twice its rows.
const BLOAT_BYTES: u64 = 24 * 1024 * 1024;

#[cfg(test)]
mod tests;
