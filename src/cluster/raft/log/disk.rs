//! Stores the Raft log in the database `raft/`.
//!
//! The keyspace `log` holds entries by index (big-endian `u64`), and the keyspace `meta` holds the
//! [`LogMeta`] fields.

use std::io;
use std::ops::{Bound, Range};
use std::path::Path;
use std::sync::Arc;

use fjall::PersistMode;
use openraft::EntryPayload;
use parking_lot::RwLock;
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

/// A cloneable handle to the log database, shared by readers and the log thread. Holds `None` once
/// closed.
#[derive(Clone)]
pub(in crate::raft) struct SharedLogDatabase(Arc<RwLock<Option<LogDatabase>>>);

/// The metadata stored alongside the log entries.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::raft) struct LogMeta {
    pub(in crate::raft) node_id: Option<u64>,
    pub(in crate::raft) vote: Option<Vote>,
    /// The last entry known to be committed.
    pub(in crate::raft) committed: Option<LogId>,
    /// The last purged entry.
    pub(in crate::raft) purged: Option<LogId>,
}

/// The range and size of the log entries found at startup.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::raft) struct LogExtent {
    /// The index of the first entry in the database. Raft may already have purged that entry,
    /// because rows are deleted some time after a purge.
    pub(in crate::raft) first: Option<u64>,
    /// The last entry, or the last purged entry if the log is empty.
    pub(in crate::raft) last: Option<LogId>,
    /// The ID of the entry at the index that the watermark file records as the last durable one, if
    /// the log contains that index.
    pub(in crate::raft) at_watermark: Option<LogId>,
    /// The total size of all stored entries, including those that are purged but not yet deleted.
    pub(in crate::raft) bytes: u64,
}

impl LogDatabase {
    /// Opens or creates the database.
    pub(in crate::raft) fn open(path: &Path) -> Result<Self, fjall::Error> {
        let options = StoreOptions::new(path, "log", CACHE_BYTES);
        FjallStore::open(options).map(Self)
    }

    pub(in crate::raft) fn read_meta(&self) -> Result<LogMeta, CorruptionError> {
        Ok(LogMeta {
            node_id: meta::read_value(&self.0.meta, NODE_ID_KEY)?,
            vote: meta::read_value(&self.0.meta, VOTE_KEY)?,
            committed: meta::read_value(&self.0.meta, COMMITTED_KEY)?,
            purged: meta::read_value(&self.0.meta, PURGED_KEY)?,
        })
    }

    /// Durably stores a vote in a log that has no writer.
    pub(in crate::raft) fn write_vote(&self, vote: &Vote) -> Result<(), fjall::Error> {
        let mut batch = self.0.database.batch().durability(Some(PersistMode::SyncAll));
        batch.insert(&self.0.meta, VOTE_KEY, meta::encode(vote));
        batch.commit()
    }

    /// Durably stores this server's Raft ID.
    pub(in crate::raft) fn write_node_id(&self, node_id: u64) -> Result<(), fjall::Error> {
        let mut batch = self.0.database.batch().durability(Some(PersistMode::SyncAll));
        batch.insert(&self.0.meta, NODE_ID_KEY, meta::encode(&node_id));
        batch.commit()
    }

    /// Returns the range and size of the stored log entries, and verifies that those after `purged`
    /// are intact and contiguous.
    pub(in crate::raft) fn scan_and_verify_entries(
        &self,
        purged: Option<LogId>,
        watermark: Option<LogId>,
    ) -> Result<LogExtent, CorruptionError> {
        let mut extent = LogExtent { last: purged, ..LogExtent::default() };
        let start = purged.map_or(0, |id| id.index + 1);
        for row in self.0.rows.iter() {
            let (index, bytes) = parse_log_row(row)?;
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

    /// Returns the last membership entry in the log, if any.
    pub(in crate::raft) fn last_membership(
        &self,
    ) -> Result<Option<StoredMembership>, CorruptionError> {
        for row in self.0.rows.iter().rev() {
            let (index, bytes) = parse_log_row(row)?;
            let entry = entry::decode(index, &bytes)?;
            if let EntryPayload::Membership(membership) = entry.payload {
                return Ok(Some(StoredMembership::new(Some(entry.log_id), membership)));
            }
        }
        Ok(None)
    }

    /// Durably overwrites every membership entry in the log with `membership`.
    pub(in crate::raft) fn overwrite_membership_entries(
        &self,
        membership: &Membership,
    ) -> io::Result<()> {
        let mut batch = self.0.database.batch().durability(Some(PersistMode::SyncAll));
        for row in self.0.rows.iter() {
            let (index, bytes) = parse_log_row(row).map_err(io::Error::other)?;
            let mut entry = entry::decode(index, &bytes).map_err(io::Error::other)?;
            if let EntryPayload::Membership(stored) = &mut entry.payload {
                stored.clone_from(membership);
                batch.insert(&self.0.rows, index.to_be_bytes(), &*entry::encode(&entry));
            }
        }
        batch.commit().map_err(to_io_error)
    }

    /// Reads the entries in `range`, up to a total of `bytes_max`. The first entry is returned even
    /// if it is larger.
    pub(in crate::raft) fn read_entries(
        &self,
        range: Range<u64>,
        bytes_max: usize,
    ) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut bytes_read = 0;
        for (expected, row) in (range.start..).zip(self.0.rows.range(key_range(&range))) {
            let (index, bytes) = parse_log_row(row).map_err(io::Error::other)?;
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

    /// Runs `operation` with shared access to the database.
    pub(in crate::raft) fn with_db<T>(
        &self,
        operation: impl FnOnce(&LogDatabase) -> io::Result<T>,
    ) -> io::Result<T> {
        let db = self.0.read();
        operation(db.as_ref().ok_or_else(log_closed_error)?)
    }

    /// Returns the fjall sequence number of the next write.
    pub(in crate::raft) fn next_seqno(&self) -> io::Result<u64> {
        self.with_db(|LogDatabase(store)| Ok(store.database.seqno()))
    }

    pub(in crate::raft) fn close(&self) {
        drop(self.0.write().take());
    }

    /// Replaces the database with the result of `operation`, holding the exclusive lock throughout.
    fn replace_database(
        &self,
        operation: impl FnOnce(LogDatabase) -> io::Result<LogDatabase>,
    ) -> io::Result<()> {
        let mut db = self.0.write();
        *db = Some(operation(db.take().ok_or_else(log_closed_error)?)?);
        Ok(())
    }
}

/// The log thread's write handle to the database and the watermark file. Dropping it closes the
/// database.
pub(in crate::raft) struct DiskLogBackend {
    pub(in crate::raft) db: SharedLogDatabase,
    pub(in crate::raft) watermark: WatermarkFile,
    /// The total size of all rows in the database.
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
        // No sync is needed: the last purged index is already durable, so if this deletion is lost,
        // the next startup repeats it.
        self.remove_entries(range, PersistMode::Buffer)
    }

    fn compact(&mut self, health: &DiskHealth) -> io::Result<()> {
        let needed = self.row_bytes;
        self.db.replace_database(|LogDatabase(store)| {
            let garbage = store.bytes_on_disk()?.saturating_sub(needed);
            // Compact only if the deleted data is at least twice the size of the live rows, because
            // compaction rewrites all live rows.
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

fn parse_log_row(row: fjall::Guard) -> Result<(u64, fjall::Slice), CorruptionError> {
    let (key, bytes) = row.into_inner().map_err(|source| CorruptionError::Read { source })?;
    let key: [u8; 8] =
        (*key).try_into().map_err(|_| CorruptionError::MetaChecksum("a key of the log"))?;
    Ok((u64::from_be_bytes(key), bytes))
}

const NODE_ID_KEY: &str = "node_id";

const VOTE_KEY: &str = "vote";

const COMMITTED_KEY: &str = "committed";

const PURGED_KEY: &str = "purged";

/// The size of fjall's block cache. It is small because nearly all reads are for the newest
/// entries, which the log keeps in memory.
const CACHE_BYTES: u64 = 512 * 1024;

/// The minimum reclaimable disk space that justifies compacting the log database.
const GARBAGE_BYTES_MIN: u64 = 16 * 1024 * 1024;
