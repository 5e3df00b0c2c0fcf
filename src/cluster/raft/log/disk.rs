//! The log on disk: two keyspaces of the database `raft/`. `log` holds entries by index (u64, big endian), `meta`
//! what is known beside them.

use std::io;
use std::ops::{Bound, Range};
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock};

use fjall::PersistMode;
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use crate::raft::error::CorruptionError;
use crate::raft::health::DiskHealth;
use crate::raft::log::backend::{CommitGroup, LogBackend};
use crate::raft::log::entry;
use crate::raft::log::writer::log_closed_error;
use crate::raft::meta;
use crate::raft::store::{FjallStore, StoreOptions, to_io_error};
use crate::raft::types::{Entry, LogId, Membership, StoredMembership, Vote};
use crate::raft::watermark::{DurableMarks, WatermarkFile};

pub(in crate::raft) struct LogDatabase(FjallStore);

/// The database as its readers and the log thread share it; clones are the same one. Empty once it is closed.
#[derive(Clone)]
pub(in crate::raft) struct SharedLogDatabase(Arc<RwLock<Option<LogDatabase>>>);

/// What the log holds besides its entries.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::raft) struct LogMeta {
    /// The number of this peer.
    pub(in crate::raft) node_id: Option<u64>,
    pub(in crate::raft) vote: Option<Vote>,
    /// The last entry that is known to be agreed on.
    pub(in crate::raft) committed: Option<LogId>,
    /// The last entry that was purged.
    pub(in crate::raft) purged: Option<LogId>,
}

/// The entries that a log holds, as a start finds them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::raft) struct LogExtent {
    /// The first index that has a row, purged or not.
    pub(in crate::raft) first: Option<u64>,
    /// The last entry, or the last purged one.
    pub(in crate::raft) last: Option<LogId>,
    /// The entry at the watermark, if it is there.
    pub(in crate::raft) at_watermark: Option<LogId>,
    /// What all rows have, purged or not.
    pub(in crate::raft) bytes: u64,
}

impl LogDatabase {
    /// Opens or creates the database.
    pub(in crate::raft) fn open(path: &Path) -> Result<Self, fjall::Error> {
        let options =
            StoreOptions { path: path.into(), rows_keyspace: "log", cache_bytes: CACHE_BYTES };
        FjallStore::open(options).map(Self)
    }

    /// Reads what is known beside the entries.
    pub(in crate::raft) fn read_meta(&self) -> Result<LogMeta, CorruptionError> {
        Ok(LogMeta {
            node_id: meta::get(&self.0.meta, NODE_ID_KEY)?,
            vote: meta::get(&self.0.meta, VOTE_KEY)?,
            committed: meta::get(&self.0.meta, COMMITTED_KEY)?,
            purged: meta::get(&self.0.meta, PURGED_KEY)?,
        })
    }

    /// Writes this peer's number, durably.
    pub(in crate::raft) fn write_node_id(&self, node_id: u64) -> Result<(), fjall::Error> {
        let mut batch = self.0.database.batch().durability(Some(PersistMode::SyncAll));
        batch.insert(&self.0.meta, NODE_ID_KEY, meta::encode(&node_id));
        batch.commit()
    }

    /// Reads every entry after `purged`: each has to be whole, and none may be missing between two.
    pub(in crate::raft) fn scan_extent(
        &self,
        purged: Option<LogId>,
        watermark: Option<LogId>,
    ) -> Result<LogExtent, CorruptionError> {
        let mut extent = LogExtent { last: purged, ..LogExtent::default() };
        let start = purged.map_or(0, |id| id.index + 1);
        for row in self.0.rows.iter() {
            let (index, bytes) = split_row(row)?;
            extent.first = extent.first.or(Some(index));
            extent.bytes += bytes.len() as u64;
            if index < start {
                continue;
            }
            let id = entry::decode(index, &bytes)?.log_id;
            let expected = extent.last.map_or(0, |last| last.index + 1);
            if index != expected {
                return Err(CorruptionError::Gap { expected, found: index });
            }
            extent.last = Some(id);
            if watermark.is_some_and(|mark| mark.index == index) {
                extent.at_watermark = Some(id);
            }
        }
        Ok(extent)
    }

    /// The last entry about the servers, if the log has one.
    pub(in crate::raft) fn last_membership(
        &self,
    ) -> Result<Option<StoredMembership>, CorruptionError> {
        for row in self.0.rows.iter().rev() {
            let (index, bytes) = split_row(row)?;
            let entry = entry::decode(index, &bytes)?;
            if let EntryPayload::Membership(membership) = entry.payload {
                return Ok(Some(StoredMembership::new(Some(entry.log_id), membership)));
            }
        }
        Ok(None)
    }

    /// Has every entry about the servers name these, durably.
    pub(in crate::raft) fn replace_membership(&self, membership: &Membership) -> io::Result<()> {
        let mut batch = self.0.database.batch().durability(Some(PersistMode::SyncAll));
        for row in self.0.rows.iter() {
            let (index, bytes) = split_row(row).map_err(io::Error::other)?;
            let mut entry = entry::decode(index, &bytes).map_err(io::Error::other)?;
            if let EntryPayload::Membership(stored) = &mut entry.payload {
                stored.clone_from(membership);
                batch.insert(&self.0.rows, index.to_be_bytes(), &*entry::encode(&entry));
            }
        }
        batch.commit().map_err(to_io_error)
    }

    /// Reads all entries of a range, or the first of them that have `bytes_max` bytes together, but at least
    /// one.
    pub(in crate::raft) fn read_entries(
        &self,
        range: Range<u64>,
        bytes_max: usize,
    ) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut bytes_read = 0;
        for (expected, row) in (range.start..).zip(self.0.rows.range(key_range(&range))) {
            let (index, bytes) = split_row(row).map_err(io::Error::other)?;
            if index != expected {
                return Err(io::Error::other(CorruptionError::Gap { expected, found: index }));
            }
            bytes_read += bytes.len();
            if bytes_max < bytes_read && !entries.is_empty() {
                return Ok(entries);
            }
            entries.push(entry::decode(index, &bytes).map_err(io::Error::other)?);
        }
        if entries.last().map_or(range.start, |entry| entry.log_id.index + 1) < range.end {
            let expected = range.start + entries.len() as u64;
            return Err(io::Error::other(CorruptionError::Gap { expected, found: range.end }));
        }
        Ok(entries)
    }
}

impl SharedLogDatabase {
    pub(in crate::raft) fn new(db: LogDatabase) -> Self {
        Self(Arc::new(RwLock::new(Some(db))))
    }

    /// Works with the database; several may do so at a time.
    pub(in crate::raft) fn with_db<T>(
        &self,
        operation: impl FnOnce(&LogDatabase) -> io::Result<T>,
    ) -> io::Result<T> {
        let db = self.0.read().unwrap_or_else(PoisonError::into_inner);
        operation(db.as_ref().ok_or_else(log_closed_error)?)
    }

    /// The number that the next write gets.
    pub(in crate::raft) fn next_seqno(&self) -> io::Result<u64> {
        self.with_db(|LogDatabase(store)| Ok(store.database.seqno()))
    }

    /// Closes the database, if it is open.
    pub(in crate::raft) fn close(&self) {
        drop(self.0.write().unwrap_or_else(PoisonError::into_inner).take());
    }

    /// Takes the database away from all others, and puts back what `work` makes of it.
    fn replace(
        &self,
        operation: impl FnOnce(LogDatabase) -> io::Result<LogDatabase>,
    ) -> io::Result<()> {
        let mut db = self.0.write().unwrap_or_else(PoisonError::into_inner);
        *db = Some(operation(db.take().ok_or_else(log_closed_error)?)?);
        Ok(())
    }
}

/// The log thread's end of the database, with the watermark beside it. The database is closed when this is dropped.
pub(in crate::raft) struct DiskLogBackend {
    pub(in crate::raft) db: SharedLogDatabase,
    /// What is said to be durable.
    pub(in crate::raft) watermark: WatermarkFile,
    /// What all rows have.
    pub(in crate::raft) row_bytes: u64,
}

impl LogBackend for DiskLogBackend {
    fn write(&mut self, group: &CommitGroup) -> io::Result<()> {
        self.db.with_db(|LogDatabase(store)| {
            let mut batch = store.database.batch().durability(Some(PersistMode::SyncData));
            for (index, bytes) in &group.rows {
                batch.insert(&store.rows, index.to_be_bytes(), &**bytes);
            }
            if let Some(vote) = &group.vote {
                batch.insert(&store.meta, VOTE_KEY, meta::encode(vote));
            }
            if let Some(committed) = &group.committed {
                batch.insert(&store.meta, COMMITTED_KEY, meta::encode(committed));
            }
            if let Some(purged) = &group.purged {
                batch.insert(&store.meta, PURGED_KEY, meta::encode(purged));
            }
            batch.commit().map_err(to_io_error)
        })?;
        self.row_bytes += group.rows.iter().map(|(_, bytes)| bytes.len() as u64).sum::<u64>();
        Ok(())
    }

    fn truncate(&mut self, from: u64) -> io::Result<()> {
        self.remove_entries(from..u64::MAX, PersistMode::SyncData)
    }

    fn delete_purged(&mut self, range: Range<u64>) -> io::Result<()> {
        // What is purged already stays purged: nothing is lost if this is forgotten.
        self.remove_entries(range, PersistMode::Buffer)
    }

    fn compact(&mut self, health: &DiskHealth) -> io::Result<()> {
        let needed = self.row_bytes;
        self.db.replace(|LogDatabase(store)| {
            let garbage = store.bytes_on_disk()?.saturating_sub(needed);
            // The rows are written once more for it: rarely, where they are many.
            let is_worth_it = GARBAGE_BYTES_MIN.max(2 * needed) <= garbage;
            let is_due = is_worth_it && health.has_free_space(needed);
            let store = if is_due { store.rewrite().map_err(to_io_error)? } else { store };
            Ok(LogDatabase(store))
        })
    }

    fn watermark(&self) -> DurableMarks {
        self.watermark.marks().clone()
    }

    fn write_watermark(&mut self, marks: DurableMarks) -> io::Result<()> {
        self.watermark.write(marks)
    }

    fn sync_watermark(&mut self) -> io::Result<()> {
        self.watermark.sync()
    }
}

impl DiskLogBackend {
    fn remove_entries(&mut self, range: Range<u64>, mode: PersistMode) -> io::Result<()> {
        let removed = self.db.with_db(|LogDatabase(store)| {
            let sizes = store.rows.range(key_range(&range)).map(|row| row.size().map(u64::from));
            let removed = sizes.sum::<Result<u64, _>>().map_err(to_io_error)?;
            let mut batch = store.database.batch().durability(Some(mode));
            for row in store.rows.range(key_range(&range)) {
                batch.remove(&store.rows, row.key().map_err(to_io_error)?);
            }
            batch.commit().map_err(to_io_error)?;
            Ok(removed)
        })?;
        self.row_bytes = self.row_bytes.saturating_sub(removed);
        Ok(())
    }
}

impl Drop for DiskLogBackend {
    fn drop(&mut self) {
        self.db.close();
    }
}

fn key_range(range: &Range<u64>) -> (Bound<[u8; 8]>, Bound<[u8; 8]>) {
    (Bound::Included(range.start.to_be_bytes()), Bound::Excluded(range.end.to_be_bytes()))
}

fn split_row(row: fjall::Guard) -> Result<(u64, fjall::Slice), CorruptionError> {
    let (key, bytes) = row.into_inner().map_err(|source| CorruptionError::Read { source })?;
    let key: [u8; 8] =
        (*key).try_into().map_err(|_| CorruptionError::MetaChecksum("a key of the log"))?;
    Ok((u64::from_be_bytes(key), bytes))
}

/// Key of the peer's number.
const NODE_ID_KEY: &str = "node_id";

/// Key of the vote.
const VOTE_KEY: &str = "vote";

/// Key of the last entry that is known to be agreed on.
const COMMITTED_KEY: &str = "committed";

/// Key of the last purged entry.
const PURGED_KEY: &str = "purged";

/// Blocks kept in memory: the tail serves nearly all reads.
const CACHE_BYTES: u64 = 512 * 1024;

/// What the database takes on disk besides its rows, in bytes, before it is worth shrinking.
const GARBAGE_BYTES_MIN: u64 = 16 * 1024 * 1024;
