//! Implements the log thread, which writes queued jobs in groups with one sync each and
//! acknowledges them in order.
//!
//! The next group accumulates while a sync is running, so throughput is the group size divided by
//! the sync time.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use openraft::storage::IOFlushed;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use crate::raft::error::catch_io_panic;
use crate::raft::health::DiskHealth;
use crate::raft::log::backend::{CommitGroup, LogBackend};
use crate::raft::log::shared::SharedLog;
use crate::raft::telemetry::record_append_time;
use crate::raft::types::{LogId, TypeConfig, Vote};
use crate::raft::watermark::DurableMarks;

/// A request to the log thread. Jobs become durable in the order they were queued.
pub(in crate::raft) enum LogJob {
    Append {
        /// Encoded entries with their indexes.
        rows: Vec<(u64, bytes::Bytes)>,
        /// The ID of the last entry in `rows`.
        last: LogId,
        flushed: IOFlushed<TypeConfig>,
        /// Counts `rows` against the size limit of the job queue.
        permit: OwnedSemaphorePermit,
    },
    Vote(Vote, CompletionSender),
    /// Removes all entries at or after an index. The log ID identifies the new last entry.
    Truncate(u64, Option<LogId>, CompletionSender),
    /// Purges all entries up to and including the given one.
    Purge(LogId, CompletionSender),
    /// Completes when all earlier jobs are durable and the watermark file has been synced.
    Flush(CompletionSender),
}

/// Notifies the caller when its job is durable or has failed.
pub(in crate::raft) type CompletionSender = oneshot::Sender<io::Result<()>>;

pub(in crate::raft) struct LogWriter<J: LogBackend> {
    pub(in crate::raft) shared: Arc<SharedLog>,
    backend: J,
    health: Arc<DiskHealth>,
    /// When the watermark file was first written after its last sync, or `None` if it is synced.
    unsynced_since: Option<Instant>,
    /// The indexes of durably purged entries whose rows may not have been deleted yet.
    pending_deletes: Range<u64>,
    /// The start of the idle period after which the log is compacted: the time of the last write,
    /// or of startup. `None` if there is nothing to compact, because no entries were deleted since
    /// the last compaction.
    uncompacted_since: Option<Instant>,
}

/// A unit of work for the log thread.
pub(in crate::raft) enum LogOperation {
    Commit(CommitGroup),
    /// Removes all entries at or after an index. The log ID identifies the new last entry.
    Truncate(u64, Option<LogId>),
    /// Deletes the rows of purged entries below this index.
    DeletePurged(u64),
    SyncWatermark,
    /// Reclaims the disk space of deleted entries.
    Compact,
}

impl<J: LogBackend> LogWriter<J> {
    pub(in crate::raft) fn new(
        shared: Arc<SharedLog>,
        backend: J,
        health: Arc<DiskHealth>,
        pending_deletes: Range<u64>,
    ) -> Self {
        let uncompacted_since = Some(Instant::now());
        Self { shared, backend, health, unsynced_since: None, pending_deletes, uncompacted_since }
    }

    /// Executes operations until the log is closed.
    pub(in crate::raft) fn run(mut self) {
        let mut number = 0;
        let mut is_busy = false;
        while let Some(operation) = self.wait_for_next_operation(is_busy) {
            is_busy = matches!(&operation, LogOperation::Commit(group) if 1 < group.rows.len());
            number += 1;
            self.shared.current_operation.store(number, Ordering::Release);
            let result = self.execute_if_disk_healthy(operation);
            self.shared.current_operation.store(0, Ordering::Release);
            self.complete_jobs(&result);
        }
    }

    /// Executes an operation unless the disk has already failed, and records any new failure.
    pub(in crate::raft) fn execute_if_disk_healthy(
        &mut self,
        operation: LogOperation,
    ) -> io::Result<()> {
        let result = match self.health.failure() {
            Some(reason) => Err(io::Error::other(reason)),
            None => catch_io_panic(|| self.execute(operation)),
        };
        // Record the failure before completing the jobs, so that their callers can look up the
        // cause.
        result.inspect_err(|error| self.health.record_io_error("a write to the log", error))
    }

    /// Completes the in-flight jobs with the result of the last operation.
    pub(in crate::raft) fn complete_jobs(&self, result: &io::Result<()>) {
        let written = {
            let mut state = self.shared.lock();
            state.evict_durable_entries(self.backend.watermark().last);
            state.take_in_flight_jobs()
        };
        for job in written {
            job.complete(clone_result(result));
        }
    }

    /// Waits for the log thread's next operation. Queued jobs take priority over cleanup such as
    /// compaction. Returns `None` once the log is closed.
    fn wait_for_next_operation(&self, is_busy: bool) -> Option<LogOperation> {
        let shared = Arc::clone(&self.shared);
        let mut state = shared.lock();
        loop {
            if !state.jobs.is_empty() {
                drop(state);
                // Let other threads add jobs first, because a larger group still needs only one
                // sync. With a single writer, that would only delay the sync.
                if is_busy {
                    thread::yield_now();
                }
                return Some(shared.lock().dequeue_next_operation());
            }
            if state.is_closed {
                return None;
            }
            let Some((wait, operation)) = self.next_maintenance_operation() else {
                shared.wake_writer.wait(&mut state);
                continue;
            };
            if wait.is_zero() {
                return Some(operation);
            }
            shared.wake_writer.wait_for(&mut state, wait);
        }
    }

    /// Returns the next operation to run while no jobs are queued (deleting purged entries, syncing
    /// the watermark file or compacting), and how long to wait for new jobs first.
    pub(in crate::raft) fn next_maintenance_operation(&self) -> Option<(Duration, LogOperation)> {
        if self.health.has_failed() {
            return None;
        }
        if !self.pending_deletes.is_empty() {
            let end = self
                .pending_deletes
                .end
                .min(self.pending_deletes.start.saturating_add(DELETE_BATCH_MAX));
            return Some((Duration::ZERO, LogOperation::DeletePurged(end)));
        }
        if let Some(since) = self.unsynced_since {
            return Some((
                WATERMARK_SYNC_DELAY.saturating_sub(since.elapsed()),
                LogOperation::SyncWatermark,
            ));
        }
        let since = self.uncompacted_since?;
        Some((COMPACT_AFTER_IDLE.saturating_sub(since.elapsed()), LogOperation::Compact))
    }

    pub(in crate::raft::log) fn execute(&mut self, operation: LogOperation) -> io::Result<()> {
        match operation {
            LogOperation::Commit(group) => self.write_and_sync_batch(&group),
            LogOperation::Truncate(from, last) => self.truncate(from, last),
            LogOperation::DeletePurged(end) => {
                self.backend.delete_purged(self.pending_deletes.start..end)?;
                self.pending_deletes.start = end;
                self.uncompacted_since = Some(Instant::now());
                Ok(())
            }
            LogOperation::SyncWatermark => {
                // If the commit index has changed since the last log write, store it in the
                // watermark file. A server that restarts without a leader applies entries only up
                // to the stored commit index.
                let committed = self.shared.lock().committed_unsaved.take();
                if committed.is_some() {
                    self.backend
                        .write_watermark(DurableMarks { committed, ..self.backend.watermark() })?;
                }
                self.sync_watermark()
            }
            LogOperation::Compact => {
                self.uncompacted_since = None;
                self.backend.compact(&self.health)
            }
        }
    }

    fn write_and_sync_batch(&mut self, group: &CommitGroup) -> io::Result<()> {
        let started = Instant::now();
        self.backend.write(group)?;
        if !group.rows.is_empty() {
            record_append_time(started.elapsed(), group.rows.len());
        }
        if let Some(purged) = group.purged {
            // Delete rows only after the purge is durable. Otherwise the next startup could find a
            // gap and reject the log.
            self.pending_deletes.end = self.pending_deletes.end.max(purged.index + 1);
        }
        let mut marks = self.backend.watermark();
        marks.last = group.last.or(marks.last);
        marks.vote = group.vote.or(marks.vote);
        marks.purged = group.purged.or(marks.purged);
        // A snapshot from the leader may move the purge position past the end of the log.
        if marks.last.map(|last| last.index) < marks.purged.map(|purged| purged.index) {
            marks.last = marks.purged;
        }
        self.backend.write_watermark(marks)?;
        self.unsynced_since = self.unsynced_since.or_else(|| Some(Instant::now()));
        self.uncompacted_since = self.uncompacted_since.map(|_| Instant::now());
        // Sync the watermark file immediately only for votes, purges and flushes, which are rare.
        // Syncing it after every append would double the cost of a write, and would help only if a
        // power loss also corrupted journal data synced within the last second.
        let is_urgent = group.vote.is_some() || group.purged.is_some() || group.is_flush;
        let is_due =
            self.unsynced_since.is_some_and(|since| WATERMARK_SYNC_DELAY <= since.elapsed());
        if is_urgent || is_due { self.sync_watermark() } else { Ok(()) }
    }

    /// Removes the entries at or after `from`, after recording `last` as the last durable entry in
    /// the watermark file. A crash between the two steps leaves extra entries, which openraft
    /// truncates again. In the opposite order, the log would appear to have lost entries.
    fn truncate(&mut self, from: u64, last: Option<LogId>) -> io::Result<()> {
        let mut marks = self.backend.watermark();
        marks.last = last;
        self.backend.write_watermark(marks)?;
        self.sync_watermark()?;
        self.backend.truncate(from)
    }

    fn sync_watermark(&mut self) -> io::Result<()> {
        self.unsynced_since = None;
        self.backend.sync_watermark()
    }
}

impl<J: LogBackend> Drop for LogWriter<J> {
    /// Fails all outstanding jobs so that no caller waits forever, even if the thread panicked.
    fn drop(&mut self) {
        let jobs = {
            let mut state = self.shared.lock();
            if !state.is_closed {
                self.health.record_failure_requiring_restart("the log thread stopped".to_owned());
            }
            state.close_and_take_jobs()
        };
        for job in jobs {
            job.complete(Err(log_closed_error()));
        }
        self.sync_watermark()
            .unwrap_or_else(|error| tracing::warn!(%error, "cannot sync the watermark"));
    }
}

impl LogJob {
    /// Returns the size of this job, which counts toward the limit for the jobs written with one
    /// sync.
    pub(in crate::raft) fn size_bytes(&self) -> usize {
        match self {
            Self::Append { rows, .. } => rows.iter().map(|(_, bytes)| bytes.len()).sum(),
            Self::Vote(..) | Self::Truncate(..) | Self::Purge(..) | Self::Flush(_) => 0,
        }
    }

    /// Sends `result` to the job's caller.
    pub(in crate::raft) fn complete(self, result: io::Result<()>) {
        match self {
            Self::Append { flushed, permit, .. } => {
                drop(permit);
                flushed.io_completed(result);
            }
            Self::Vote(_, done)
            | Self::Truncate(_, _, done)
            | Self::Purge(_, done)
            | Self::Flush(done) => {
                // The caller may have been cancelled.
                let _ = done.send(result);
            }
        }
    }
}

pub(in crate::raft) fn log_closed_error() -> io::Error {
    io::Error::other("the log is closed")
}

/// Copies a result for each job in a group, since `io::Error` is not `Clone`.
fn clone_result(result: &io::Result<()>) -> io::Result<()> {
    match result {
        Ok(()) => Ok(()),
        Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
    }
}

/// The longest delay between writing the watermark file, which records the log's last durable
/// entry, and syncing it.
const WATERMARK_SYNC_DELAY: Duration = Duration::from_secs(1);

/// The number of purged entries deleted per batch, which bounds how long a deletion can delay a
/// vote.
const DELETE_BATCH_MAX: u64 = 1_000;

/// How long the log must be idle before it is compacted, since compaction blocks new writes.
const COMPACT_AFTER_IDLE: Duration = Duration::from_secs(5);
