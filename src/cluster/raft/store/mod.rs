//! Wraps a fjall database with one keyspace for rows and one for metadata, as used for `raft/`,
//! `state/` and `key-history/`.
//!
//! The design works around these fjall behaviors:
//!
//! - `clear()` on a keyspace pins its journals forever (fjall#288), so it is never called.
//! - Recovery re-encodes journal entries to verify them, so journal compression is disabled.
//! - Compaction rewrites all rows between the deleted ones, which for a log is most of it. Large
//!   values are therefore stored in separate blob files, which are deleted once they are mostly
//!   stale.
//! - A journal is freed only after 64 MB of writes, and deleted rows stay in their tables until
//!   they are compacted. An idle database therefore never shrinks, and is replaced instead
//!   ([`FjallStore::replace`]).
//! - fjall rejects a journal with a torn write, so the torn write is truncated first ([`journal`]).
//! - After a failed sync, fjall reads its journal from the page cache and appends after pages that
//!   never reached the disk. A failed disk cannot record its failure, so a clean close is recorded
//!   instead: if the file `closed` is missing, the journals are rewritten before the database is
//!   opened.
//! - fjall can neither complete nor open a partially created database, so even the first one is
//!   created in a temporary directory and renamed.

pub(in crate::raft) mod journal;

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fjall::compaction::Leveled;
use fjall::{
    AbstractTree as _, CompressionType, Database, Keyspace, KeyspaceCreateOptions,
    KvSeparationOptions, PersistMode,
};
use fs_err as fs;
use lictor_base::model::limits::STORE_TABLES_OPEN_MAX;

use crate::raft::data_dir::{create_private_dir, sync_dir};
use crate::raft::dir_swap;
use crate::raft::store::journal::JournalScan;

#[derive(Clone, Debug)]
pub(in crate::raft) struct StoreOptions {
    pub(in crate::raft) path: PathBuf,
    pub(in crate::raft) rows_keyspace: &'static str,
    /// The size of the block cache.
    pub(in crate::raft) cache_bytes: u64,
    /// The number of new tables with rows at which fjall merges them into the older ones.
    pub(in crate::raft) new_tables_max: u8,
}

impl StoreOptions {
    pub(in crate::raft) fn new(path: &Path, rows_keyspace: &'static str, cache_bytes: u64) -> Self {
        Self { path: path.into(), rows_keyspace, cache_bytes, new_tables_max: NEW_TABLES_MAX }
    }
}

pub(in crate::raft) struct FjallStore {
    pub(in crate::raft) database: Database,
    pub(in crate::raft) rows: Keyspace,
    pub(in crate::raft) meta: Keyspace,
    options: StoreOptions,
}

impl FjallStore {
    /// Opens or creates the database.
    pub(in crate::raft) fn open(options: StoreOptions) -> Result<Self, fjall::Error> {
        let (store, last) = Self::recover_and_open(options)?;
        // fjall syncs the journal before it writes the same rows to a table file, so a crash cannot
        // leave a table newer than the journal. If one is newer, the journal has lost synced
        // batches and the tables may hold only parts of them, so refuse to open the database.
        let tables = [&store.rows, &store.meta].map(|rows| rows.tree.get_highest_persisted_seqno());
        if last.is_some() && last < tables.into_iter().max().flatten() {
            return Err(fjall::Error::Unrecoverable);
        }
        Ok(store)
    }

    /// Opens or creates a database whose tables may be newer than its journal.
    pub(in crate::raft) fn open_with_ingested_rows(
        options: StoreOptions,
    ) -> Result<Self, fjall::Error> {
        Ok(Self::recover_and_open(options)?.0)
    }

    /// Also returns the journal's last sequence number.
    fn recover_and_open(options: StoreOptions) -> Result<(Self, Option<u64>), fjall::Error> {
        dir_swap::recover_interrupted_swap(&options.path)?;
        if !options.path.exists() {
            Self::create_replacement_database(&options, |_new| Ok(()))?;
            dir_swap::swap_in_replacement_dir(&options.path)?;
        }
        let JournalScan { last_seqno: last, end_offset: end } =
            journal::truncate_torn_write(&options.path)?;
        if !options.path.join(CLOSED_FILE).exists() {
            journal::rewrite_journals(&options.path, end)?;
        }
        // Sync the parent directory, in case an earlier replacement failed between its rename and
        // its sync.
        options.path.parent().map_or(Ok(()), sync_dir)?;
        Ok((Self::open_database(options)?, last))
    }

    /// Durably replaces this database with a new one, which `fill(old, new)` populates. The caller
    /// must have exclusive access.
    pub(in crate::raft) fn replace(
        self,
        fill: impl FnOnce(&Self, &Self) -> Result<(), fjall::Error>,
    ) -> Result<Self, fjall::Error> {
        let options = self.options.clone();
        Self::create_replacement_database(&options, |new| fill(&self, new)).inspect_err(|_| {
            // Remove the partial database to free its disk space.
            let _ = dir_swap::prepare_replacement_path(&options.path);
        })?;
        drop(self);
        dir_swap::swap_in_replacement_dir(&options.path)?;
        Self::open_database(options)
    }

    /// Copies all rows into a new database, which reclaims the disk space of deleted rows and the
    /// journal.
    pub(in crate::raft) fn rewrite(self) -> Result<Self, fjall::Error> {
        self.replace(|old, new| {
            for (source, target) in [(&old.rows, &new.rows), (&old.meta, &new.meta)] {
                let mut rows = target.start_ingestion()?;
                for row in source.iter() {
                    let (key, value) = row.into_inner()?;
                    rows.write(key, value)?;
                }
                rows.finish()?;
            }
            Ok(())
        })
    }

    /// Creates a database in the replacement directory (`NAME.new`), then fills, syncs and closes
    /// it.
    fn create_replacement_database(
        options: &StoreOptions,
        fill: impl FnOnce(&Self) -> Result<(), fjall::Error>,
    ) -> Result<(), fjall::Error> {
        let path = dir_swap::prepare_replacement_path(&options.path)?;
        create_private_dir(&path).map_err(io::Error::other)?;
        let new = Self::open_database(StoreOptions { path: path.clone(), ..options.clone() })?;
        fill(&new)?;
        new.database.persist(PersistMode::SyncAll)?;
        // fjall syncs the contents of each keyspace directory, but not the directory entry itself.
        Ok(sync_dir(&path.join("keyspaces"))?)
    }

    fn open_database(options: StoreOptions) -> Result<Self, fjall::Error> {
        // Remove `CLOSED_FILE`, so that the next startup rewrites the journals unless the database
        // is closed cleanly. The removal needs no sync. Only a reboot could undo it, and the
        // rewrite is unnecessary after a reboot, because its purpose is to save data that exists
        // only in the page cache.
        match fs::remove_file(options.path.join(CLOSED_FILE)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
            Ok(()) | Err(_) => {}
        }
        let database = Database::builder(&options.path)
            .cache_size(options.cache_bytes)
            .max_cached_files(Some(STORE_TABLES_OPEN_MAX))
            .worker_threads(1)
            .max_journaling_size(JOURNAL_BYTES_MAX)
            .journal_compression(CompressionType::None)
            .manual_journal_persist(true)
            .open()?;
        let keyspace = || KeyspaceCreateOptions::default().max_memtable_size(MEMTABLE_BYTES);
        // Store large values in separate blob files (key-value separation). A database created by
        // an earlier version starts doing so only when it is rewritten.
        let large = KvSeparationOptions::default().file_target_size(BLOB_FILE_BYTES);
        let merges = Arc::new(Leveled::default().with_l0_threshold(options.new_tables_max));
        let separate = || keyspace().with_kv_separation(Some(large)).compaction_strategy(merges);
        let rows = database.keyspace(options.rows_keyspace, separate)?;
        let meta = database.keyspace("meta", keyspace)?;
        Ok(Self { database, rows, meta, options })
    }

    pub(in crate::raft) fn bytes_on_disk(&self) -> io::Result<u64> {
        bytes_on_disk(&self.options.path)
    }
}

impl Drop for FjallStore {
    fn drop(&mut self) {
        // Create `CLOSED_FILE` only if all data is on disk. The `persist` call fails after any
        // failed write or sync.
        if !std::thread::panicking() && self.database.persist(PersistMode::SyncAll).is_ok() {
            // A failure is harmless: without `CLOSED_FILE`, the next startup only takes longer,
            // because it rewrites the journals.
            let _ = fs::File::create(self.options.path.join(CLOSED_FILE));
        }
    }
}

/// Converts a fjall error to an I/O error, unwrapping the underlying OS error if there is one. That
/// error may come from a fjall background thread.
pub(in crate::raft) fn to_io_error(fault: fjall::Error) -> io::Error {
    match fault {
        fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error)) => error,
        fjall::Error::Poisoned => io::Error::other(DatabasePoisonedError),
        other => io::Error::other(other),
    }
}

/// The error with which fjall rejects all writes after an earlier write or a background thread has
/// failed. The original cause appears only in fjall's log output.
#[derive(Debug, thiserror::Error)]
#[error("the database rejects writes after an earlier failure")]
pub(in crate::raft) struct DatabasePoisonedError;

/// Returns the disk space allocated to the files under `dir`, which for sparse files is less than
/// their length.
pub(in crate::raft) fn bytes_on_disk(dir: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let metadata = match entry.metadata() {
            Ok(metadata) => metadata,
            // fjall may delete files during the scan.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        bytes +=
            if metadata.is_dir() { bytes_on_disk(&entry.path())? } else { metadata.blocks() * 512 };
    }
    Ok(bytes)
}

/// The name of an empty file that records a clean close. It exists only while the database is
/// closed and all its syncs have succeeded.
const CLOSED_FILE: &str = "closed";

const MEMTABLE_BYTES: u64 = 4 * 1024 * 1024;

/// This is fjall's default.
const NEW_TABLES_MAX: u8 = 4;

/// The target size of the blob files that hold large values.
const BLOB_FILE_BYTES: u64 = 8 * 1024 * 1024;

/// The size limit for the journals, which startup reads in full. This is the lowest value that
/// fjall allows.
const JOURNAL_BYTES_MAX: u64 = 64 * 1024 * 1024;

#[cfg(test)]
mod tests;
