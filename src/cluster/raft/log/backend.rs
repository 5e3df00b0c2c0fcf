//! Defines the storage interface of the log thread, so that tests can substitute a failing disk.

use std::io;
use std::ops::Range;

use bytes::Bytes;

use crate::raft::health::DiskHealth;
use crate::raft::types::{LogId, Vote};
use crate::raft::watermark::DurableMarks;

/// A set of log changes that one sync makes durable.
#[derive(Default)]
pub(in crate::raft) struct CommitGroup {
    /// Encoded entries with their indexes.
    pub(in crate::raft) rows: Vec<(u64, Bytes)>,
    /// The ID of the last entry in `rows`.
    pub(in crate::raft) last: Option<LogId>,
    pub(in crate::raft) vote: Option<Vote>,
    pub(in crate::raft) committed: Option<LogId>,
    /// The last entry to purge.
    pub(in crate::raft) purged: Option<LogId>,
    /// Whether a caller has requested a flush. A flush also syncs the watermark file, which records
    /// the log's last durable entry.
    pub(in crate::raft) is_flush: bool,
}

/// Durable storage for the log. After any error, no further writes are attempted.
pub(in crate::raft) trait LogBackend: Send + 'static {
    /// Writes a batch of log changes, and makes it durable with one sync.
    fn write(&mut self, group: &CommitGroup) -> io::Result<()>;

    /// Durably removes all entries at or after index `from`.
    fn truncate(&mut self, from: u64) -> io::Result<()>;

    /// Deletes the rows of purged entries. The deletion need not be durable.
    fn delete_purged(&mut self, range: Range<u64>) -> io::Result<()>;

    /// Reclaims the disk space of deleted entries, if they take up much more space than the live
    /// ones and the disk has room for a copy of the log. Blocks the log while it runs.
    fn compact(&mut self, _health: &DiskHealth) -> io::Result<()> {
        Ok(())
    }

    /// Returns the log positions and the vote that were last written to the watermark file.
    fn watermark(&self) -> DurableMarks;

    /// Records the durable log positions and vote in the watermark file, without syncing it. The
    /// record survives a process crash but not a power loss.
    fn write_watermark(&mut self, marks: DurableMarks) -> io::Result<()>;

    /// Syncs the watermark file, which records the log's last durable entry, so that it survives a
    /// power loss.
    fn sync_watermark(&mut self) -> io::Result<()>;
}
