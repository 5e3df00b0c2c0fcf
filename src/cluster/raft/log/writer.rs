//! The log thread: jobs → groups, each durable with one sync, then acknowledged in order.
//!
//! While one sync runs the next group gathers, so the throughput is the group's size over the time of a sync.

use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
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

/// Something to be made durable, in the order of asking.
pub(in crate::raft) enum LogJob {
    /// Entries, and whom to tell.
    Append {
        /// Encoded entries by index.
        rows: Vec<(u64, bytes::Bytes)>,
        /// The last of them.
        last: LogId,
        flushed: IOFlushed<TypeConfig>,
        /// The bytes' share of what may wait.
        permit: OwnedSemaphorePermit,
    },
    Vote(Vote, CompletionSender),
    /// Everything from an index on goes; the entry before it is now the last.
    Truncate(u64, Option<LogId>, CompletionSender),
    /// Everything up to an entry is not needed any more.
    Purge(LogId, CompletionSender),
    /// Everything before this is durable, the watermark included.
    Flush(CompletionSender),
}

/// Told when a job is durable.
pub(in crate::raft) type CompletionSender = oneshot::Sender<io::Result<()>>;

pub(in crate::raft) struct LogWriter<J: LogBackend> {
    /// Where the jobs are.
    pub(in crate::raft) shared: Arc<SharedLog>,
    backend: J,
    /// Who is told that the disk failed.
    health: Arc<DiskHealth>,
    /// When the first note was written that is not synced yet.
    unsynced_since: Option<Instant>,
    /// Entries that are durably purged and may still have rows.
    pending_deletes: Range<u64>,
    /// When the thread last wrote, or began; nothing, if no row was swept since the database last gave back its room.
    uncompacted_since: Option<Instant>,
}

/// What to do next.
pub(in crate::raft) enum LogOperation {
    /// Write what was asked for.
    Commit(CommitGroup),
    /// Remove everything from an index on; the entry before it is now the last.
    Truncate(u64, Option<LogId>),
    /// Remove purged entries below this index.
    DeletePurged(u64),
    SyncWatermark,
    /// Give back what removed entries take on disk.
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

    /// Works until the log is closed.
    pub(in crate::raft) fn run(mut self) {
        let mut number = 0;
        while let Some(operation) = self.next_operation() {
            number += 1;
            self.shared.current_operation.store(number, Ordering::Release);
            let result = self.execute_checked(operation);
            self.shared.current_operation.store(0, Ordering::Release);
            self.complete_jobs(&result);
        }
    }

    /// Does a piece of work, unless the disk has failed.
    pub(in crate::raft) fn execute_checked(&mut self, operation: LogOperation) -> io::Result<()> {
        let result = match self.health.failure() {
            Some(reason) => Err(io::Error::other(reason)),
            None => catch_io_panic(|| self.execute(operation)),
        };
        // Known before anybody is told, so that whoever is told finds the reason.
        result.inspect_err(|error| self.health.record_io_error("a write to the log", error))
    }

    /// Tells who waits for the last piece of work what became of it.
    pub(in crate::raft) fn complete_jobs(&self, result: &io::Result<()>) {
        let written = {
            let mut state = self.shared.lock();
            state.evict_durable(self.backend.watermark().last);
            state.take_in_flight()
        };
        for job in written {
            job.complete(clone_result(result));
        }
    }

    /// Waits for work; jobs come before upkeep. Nothing, once the log is closed.
    fn next_operation(&self) -> Option<LogOperation> {
        let shared = Arc::clone(&self.shared);
        let mut state = shared.lock();
        loop {
            if !state.jobs.is_empty() {
                drop(state);
                // Whoever is about to add to the group does so first: a larger one costs the same sync.
                thread::yield_now();
                return Some(shared.lock().take_group());
            }
            if state.is_closed {
                return None;
            }
            let Some((wait, operation)) = self.next_maintenance() else {
                state = shared.wake_writer.wait(state).unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            if wait.is_zero() {
                return Some(operation);
            }
            let waited = shared.wake_writer.wait_timeout(state, wait);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// What to do if no job comes, and after which time.
    pub(in crate::raft) fn next_maintenance(&self) -> Option<(Duration, LogOperation)> {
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
            LogOperation::Commit(group) => self.write_group(&group),
            LogOperation::Truncate(from, last) => self.truncate(from, last),
            LogOperation::DeletePurged(end) => {
                self.backend.delete_purged(self.pending_deletes.start..end)?;
                self.pending_deletes.start = end;
                self.uncompacted_since = Some(Instant::now());
                Ok(())
            }
            LogOperation::SyncWatermark => {
                // Until now it waited for the next group. A start without a leader applies no more than this.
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

    fn write_group(&mut self, group: &CommitGroup) -> io::Result<()> {
        let started = Instant::now();
        self.backend.write(group)?;
        if !group.rows.is_empty() {
            record_append_time(started.elapsed(), group.rows.len());
        }
        if let Some(purged) = group.purged {
            // Only now: a log whose first rows are gone, but not purged, is refused by the next start.
            self.pending_deletes.end = self.pending_deletes.end.max(purged.index + 1);
        }
        let mut marks = self.backend.watermark();
        marks.last = group.last.or(marks.last);
        marks.vote = group.vote.or(marks.vote);
        marks.purged = group.purged.or(marks.purged);
        // A snapshot from the leader may reach beyond the log.
        if marks.last.map(|last| last.index) < marks.purged.map(|purged| purged.index) {
            marks.last = marks.purged;
        }
        self.backend.write_watermark(marks)?;
        self.unsynced_since = self.unsynced_since.or_else(|| Some(Instant::now()));
        self.uncompacted_since = self.uncompacted_since.map(|_| Instant::now());
        // A sync for each group would double the cost of a write. What it would add: a power loss that at the
        // same moment damages synced journal bytes of the last second. A vote is rare and gets it.
        let is_urgent = group.vote.is_some() || group.purged.is_some() || group.is_flush;
        let is_due =
            self.unsynced_since.is_some_and(|since| WATERMARK_SYNC_DELAY <= since.elapsed());
        if is_urgent || is_due { self.sync_watermark() } else { Ok(()) }
    }

    /// Lowers the watermark first: a crash between the two leaves too many entries, which openraft truncates
    /// again, and not a log that looks damaged.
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
    /// Nobody may wait for a thread that is gone, however it went.
    fn drop(&mut self) {
        let jobs = {
            let mut state = self.shared.lock();
            if !state.is_closed {
                self.health.record_failure("the log thread stopped".to_owned());
            }
            state.close()
        };
        for job in jobs {
            job.complete(Err(log_closed_error()));
        }
        self.sync_watermark()
            .unwrap_or_else(|error| tracing::warn!(%error, "cannot sync the watermark"));
    }
}

impl LogJob {
    /// What it counts towards a group's size.
    pub(in crate::raft) fn size_bytes(&self) -> usize {
        match self {
            Self::Append { rows, .. } => rows.iter().map(|(_, bytes)| bytes.len()).sum(),
            Self::Vote(..) | Self::Truncate(..) | Self::Purge(..) | Self::Flush(_) => 0,
        }
    }

    /// Tells who waits what became of it.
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
                // Who asked may have gone.
                let _ = done.send(result);
            }
        }
    }
}

/// What is said to who comes after the end.
pub(in crate::raft) fn log_closed_error() -> io::Error {
    io::Error::other("the log is closed")
}

/// The same result for each job of a group.
fn clone_result(result: &io::Result<()>) -> io::Result<()> {
    match result {
        Ok(()) => Ok(()),
        Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
    }
}

/// How long notes may be in the kernel only.
const WATERMARK_SYNC_DELAY: Duration = Duration::from_secs(1);

/// Purged entries that are removed at a time: a vote waits no longer than for that.
const DELETE_BATCH_MAX: u64 = 1_000;

/// How long the log rests before it gives back its room on disk: a write that comes meanwhile would wait for that.
const COMPACT_AFTER_IDLE: Duration = Duration::from_secs(5);
