//! Store: a fjall database with two keyspaces, rows and what is known beside them, as `raft/` and `state/` are.
//!
//! The traps of fjall that shape this:
//! - `clear()` on a keyspace pins its journals for ever (fjall#288), so it is never called.
//! - A recovery encodes journal entries anew to check them, so the journal is not compressed.
//! - A compaction writes all rows anew that lie between those that were removed: most of a log each time. Large values
//!   are therefore kept apart, in files that go once most of them is out of date.
//! - A journal is freed only after 64 MB of writes, and removed rows stay in their tables until a compaction passes by:
//!   an idle database does not shrink by itself, so a new one takes its place ([`FjallStore::replace`]).
//! - It refuses a journal with a torn write in it, so that is cut off before ([`journal`]).
//! - After a failed sync it reads its journal from the page cache, and appends behind pages that are not on disk. A failure
//!   cannot be recorded on the disk that failed, so success is: a database without the file `closed` has its journals
//!   rewritten before it is opened.
//! - A creation that was interrupted is neither finished nor opened, so the first one is made beside its place too.

pub(in crate::raft) mod journal;

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use fjall::{
    AbstractTree as _, CompressionType, Database, Keyspace, KeyspaceCreateOptions,
    KvSeparationOptions, PersistMode,
};
use fs_err as fs;
use lictor_base::model::limits::STORE_TABLES_OPEN_MAX;

use crate::raft::data_dir::{create_private_dir, sync_dir};
use crate::raft::dir_swap;
use crate::raft::store::journal::JournalScan;

/// Which database it is.
#[derive(Clone, Debug)]
pub(in crate::raft) struct StoreOptions {
    pub(in crate::raft) path: PathBuf,
    /// The name of the keyspace with the rows.
    pub(in crate::raft) rows_keyspace: &'static str,
    /// Blocks that are kept in memory, in bytes.
    pub(in crate::raft) cache_bytes: u64,
}

pub(in crate::raft) struct FjallStore {
    pub(in crate::raft) database: Database,
    pub(in crate::raft) rows: Keyspace,
    /// What is known beside the rows.
    pub(in crate::raft) meta: Keyspace,
    /// Which one it is.
    options: StoreOptions,
}

impl FjallStore {
    /// Opens or creates the database.
    pub(in crate::raft) fn open(options: StoreOptions) -> Result<Self, fjall::Error> {
        dir_swap::recover(&options.path)?;
        if !options.path.exists() {
            Self::create(&options, |_new| Ok(()))?;
            dir_swap::commit(&options.path)?;
        }
        let JournalScan { last_seqno: last, end_offset: end } =
            journal::truncate_torn_write(&options.path)?;
        if !options.path.join(CLOSED_FILE).exists() {
            journal::rewrite_all(&options.path, end)?;
        }
        // A replacement may have failed between its rename and its sync.
        options.path.parent().map_or(Ok(()), sync_dir)?;
        let store = Self::open_database(options)?;
        // The journal is synced before its rows go to a table. If it ends before them it lost more than a torn write, and
        // the tables hold parts of what is gone.
        let tables = [&store.rows, &store.meta].map(|rows| rows.tree.get_highest_persisted_seqno());
        if last.is_some() && last < tables.into_iter().max().flatten() {
            return Err(fjall::Error::Unrecoverable);
        }
        Ok(store)
    }

    /// Puts a new database in the place of this one, durably. `fill` gets this one and the new one, and writes all that
    /// the new one shall hold. Nobody else may use this one meanwhile.
    pub(in crate::raft) fn replace(
        self,
        fill: impl FnOnce(&Self, &Self) -> Result<(), fjall::Error>,
    ) -> Result<Self, fjall::Error> {
        let options = self.options.clone();
        Self::create(&options, |new| fill(&self, new)).inspect_err(|_| {
            // Half a database takes room that others may wait for.
            let _ = dir_swap::prepare(&options.path);
        })?;
        drop(self);
        dir_swap::commit(&options.path)?;
        Self::open_database(options)
    }

    /// Puts a new database with the same rows in the place of this one, which gives back what removed rows and the journal
    /// take on disk.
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

    /// Writes a database beside its place, durably, and closes it.
    fn create(
        options: &StoreOptions,
        fill: impl FnOnce(&Self) -> Result<(), fjall::Error>,
    ) -> Result<(), fjall::Error> {
        let path = dir_swap::prepare(&options.path)?;
        create_private_dir(&path).map_err(io::Error::other)?;
        let new = Self::open_database(StoreOptions { path: path.clone(), ..options.clone() })?;
        fill(&new)?;
        new.database.persist(PersistMode::SyncAll)?;
        // fjall syncs what is in the folder of a keyspace, and not its name.
        Ok(sync_dir(&path.join("keyspaces"))?)
    }

    fn open_database(options: StoreOptions) -> Result<Self, fjall::Error> {
        // Needs no sync: a restart of the machine, which could undo it, also empties the page cache.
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
        // A database of an earlier version goes on without it until it is rewritten.
        let large = KvSeparationOptions::default().file_target_size(BLOB_FILE_BYTES);
        let separate = || keyspace().with_kv_separation(Some(large));
        let rows = database.keyspace(options.rows_keyspace, separate)?;
        let meta = database.keyspace("meta", keyspace)?;
        Ok(Self { database, rows, meta, options })
    }

    /// What the database takes on disk.
    pub(in crate::raft) fn bytes_on_disk(&self) -> io::Result<u64> {
        bytes_on_disk(&self.options.path)
    }
}

impl Drop for FjallStore {
    fn drop(&mut self) {
        // fjall refuses this after any failed write or sync.
        if !std::thread::panicking() && self.database.persist(PersistMode::SyncAll).is_ok() {
            // Without the file, the next start only takes longer.
            let _ = fs::File::create(self.options.path.join(CLOSED_FILE));
        }
    }
}

/// What the file system said, where it was that. It may have said so to a thread of the database.
pub(in crate::raft) fn to_io_error(fault: fjall::Error) -> io::Error {
    match fault {
        fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error)) => error,
        fjall::Error::Poisoned => io::Error::other(DatabasePoisonedError),
        other => io::Error::other(other),
    }
}

/// The database takes no writes any more, because an earlier one or a thread of its own failed. Only its own log says why.
#[derive(Debug, thiserror::Error)]
#[error("the database gave up after an earlier failure")]
pub(in crate::raft) struct DatabasePoisonedError;

/// What the files of a folder take on disk, which is less than their length where they have holes.
pub(in crate::raft) fn bytes_on_disk(dir: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let metadata = match entry.metadata() {
            Ok(metadata) => metadata,
            // The database removes files at any time.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        bytes +=
            if metadata.is_dir() { bytes_on_disk(&entry.path())? } else { metadata.blocks() * 512 };
    }
    Ok(bytes)
}

/// An empty file that exists while the database is closed, if all of its syncs have succeeded.
const CLOSED_FILE: &str = "closed";

/// Rows kept in memory until they go to a table, in bytes.
const MEMTABLE_BYTES: u64 = 4 * 1024 * 1024;

/// A file of large values, in bytes.
const BLOB_FILE_BYTES: u64 = 8 * 1024 * 1024;

/// Journals on disk, which a start reads through, in bytes; fjall's least.
const JOURNAL_BYTES_MAX: u64 = 64 * 1024 * 1024;

#[cfg(test)]
mod tests;
