//! Implements openraft's log storage, which makes entries and votes durable before acknowledging
//! them.
//!
//! `append` makes entries readable immediately and queues them. A dedicated log thread writes all
//! queued jobs as one group with a single sync, updates the watermark, and notifies openraft in
//! order. Votes use the same queue and are awaited, so a vote is durable before any entry of its
//! term.
//!
//! A purge only queues the new position, because openraft's core sends no heartbeats during the call.
//! Once that position is durable, the rows are deleted in small batches when the thread is idle. Their
//! disk space is reclaimed after a few seconds without writes.
//!
//! Without a data dir (`-dev`), the in-memory tail is the whole log and writes complete
//! immediately.

pub(in crate::raft) mod entry;

pub(in crate::raft) mod backend;

pub(in crate::raft) mod shared;

pub(in crate::raft) mod writer;

pub(in crate::raft) mod disk;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use lictor_base::model::limits::{PROPOSED_BYTES_MAX, RAFT_APPEND_BYTES_MAX};
use lictor_base::model::time::Now;
use lictor_base::supervise::spawn_blocking;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use crate::raft::health::DiskHealth;
use crate::raft::log::backend::LogBackend;
use crate::raft::log::disk::{LogExtent, LogMeta, SharedLogDatabase};
use crate::raft::log::shared::{SharedLog, SharedLogState, TAIL_BYTES_MAX};
use crate::raft::log::writer::{CompletionSender, LogJob, LogWriter, log_closed_error};
use crate::raft::stall::STALL_THRESHOLD_MIN;
use crate::raft::types::{Entry, LogId, TypeConfig, Vote};

/// A cloneable handle to the Raft log.
#[derive(Clone)]
pub(in crate::raft) struct LogStore {
    /// The job queue and the newest log entries, shared with the log thread.
    shared: Arc<SharedLog>,
    /// The source of entries that are no longer in memory, or `None` without a data dir.
    db: Option<SharedLogDatabase>,
    /// Limits the bytes queued for the log thread.
    queue_permits: Arc<Semaphore>,
    /// Completes when the log thread has closed its files. `None` if there is no thread or `close`
    /// has taken the receiver.
    writer_exit: Arc<Mutex<Option<oneshot::Receiver<()>>>>,
    health: Arc<DiskHealth>,
}

impl LogStore {
    pub(in crate::raft) fn in_memory() -> Self {
        let shared = Arc::new(SharedLog::default());
        {
            let mut state = shared.lock();
            state.is_in_memory = true;
            state.tail_bytes_max = usize::MAX;
        }
        Self::new(shared, None, Arc::new(DiskHealth::new(None, 0)))
    }

    /// Creates a disk-backed log from an opened database, and starts the log thread.
    ///
    /// # Errors
    /// Returns an error if the thread cannot be spawned.
    pub(in crate::raft) fn on_disk(
        db: SharedLogDatabase,
        (meta, extent): (LogMeta, LogExtent),
        backend: impl LogBackend,
        health: Arc<DiskHealth>,
    ) -> io::Result<Self> {
        let (log, writer) =
            Self::on_disk_with_unstarted_writer(db, (meta, extent), backend, health);
        let (ended, end) = oneshot::channel();
        *log.writer_exit.lock() = Some(end);
        let run = move || {
            writer.run();
            // Dropping `ended` signals that the thread has exited. Even after a panic, this happens
            // only after `writer` has been dropped and has closed its files.
            drop(ended);
        };
        std::thread::Builder::new().name("log".to_owned()).spawn(run)?;
        Ok(log)
    }

    /// Creates a disk-backed log and its `LogWriter`, which the caller must run.
    pub(in crate::raft) fn on_disk_with_unstarted_writer<J: LogBackend>(
        db: SharedLogDatabase,
        (meta, extent): (LogMeta, LogExtent),
        backend: J,
        health: Arc<DiskHealth>,
    ) -> (Self, LogWriter<J>) {
        let shared = Arc::new(SharedLog::default());
        {
            let mut state = shared.lock();
            state.tail_bytes_max = TAIL_BYTES_MAX;
            state.vote = meta.vote;
            state.committed = meta.committed;
            state.purged = meta.purged;
            state.last = extent.last;
        }
        let purged_end = meta.purged.map_or(0, |purged| purged.index + 1);
        let unswept = extent.first.unwrap_or(purged_end)..purged_end;
        let writer = LogWriter::new(Arc::clone(&shared), backend, Arc::clone(&health), unswept);
        (Self::new(shared, Some(db), health), writer)
    }

    fn new(shared: Arc<SharedLog>, db: Option<SharedLogDatabase>, health: Arc<DiskHealth>) -> Self {
        let queue_permits = Arc::new(Semaphore::new(PROPOSED_BYTES_MAX));
        Self { shared, db, queue_permits, writer_exit: Arc::default(), health }
    }

    /// Reports a disk stall whenever a write by the log thread is overdue. Runs until it is
    /// dropped.
    pub(in crate::raft) async fn monitor_disk_stalls(self) {
        let current_operation = || self.shared.current_operation.load(Ordering::Acquire);
        loop {
            let operation = current_operation();
            let ended = async {
                while operation != 0 && current_operation() == operation {
                    tokio::time::sleep(STALL_CHECK_INTERVAL).await;
                }
            };
            // A write counts as stalled only after four times the usual write latency, so that a
            // consistently slow disk is not reported.
            self.health
                .stalls
                .await_with_stall_detection(
                    ended,
                    STALL_THRESHOLD_MIN.max(4 * self.write_latency()),
                )
                .await;
            tokio::time::sleep(STALL_CHECK_INTERVAL).await;
        }
    }

    /// Flushes all queued jobs and waits until the files are closed. Later writes fail.
    pub(in crate::raft) async fn close(&self) {
        let flushed = self.flush().await;
        self.shared.lock().is_closed = true;
        self.shared.wake_writer();
        let end = self.writer_exit.lock().take();
        if let Some(end) = end {
            // The log thread signals its exit by dropping the sender, so the receive error is
            // expected.
            let _ = end.await;
        }
        if let Err(error) = flushed {
            tracing::warn!(%error, "the log was closed without a last flush");
        }
    }

    /// Waits until all queued jobs are durable.
    pub(in crate::raft) async fn flush(&self) -> io::Result<()> {
        self.submit_job_and_wait(LogJob::Flush).await
    }

    /// Returns the typical time to write and sync one batch of log changes.
    pub(in crate::raft) fn write_latency(&self) -> Duration {
        self.shared.lock().write_latency()
    }

    pub(in crate::raft) fn last_log_id(&self) -> Option<LogId> {
        self.shared.lock().last
    }

    pub(in crate::raft) fn vote(&self) -> Option<Vote> {
        self.shared.lock().vote
    }

    /// Returns the time at which the oldest command in the log was proposed. Blank and membership
    /// entries have no timestamp, so a limited number of them are skipped.
    pub(in crate::raft) async fn oldest_command_time(&self) -> io::Result<Option<Now>> {
        const SKIPPED_ENTRIES_MAX: u64 = 256;
        let first = self.shared.lock().first_retained_index();
        for index in first..=first + SKIPPED_ENTRIES_MAX {
            let entry =
                self.read_entries(to_index_range(&(index..=index)), usize::MAX).await?.pop();
            if let Some(EntryPayload::Normal(encoded)) = entry.map(|entry| entry.payload) {
                return Ok(Some(encoded.timestamp()));
            }
        }
        Ok(None)
    }

    /// Returns the time at which the entry `id` was proposed, or `None` if the log does not hold it.
    pub(in crate::raft) async fn read_proposal_time(&self, id: LogId) -> Option<Now> {
        let entries = self.read_entries(to_index_range(&(id.index..=id.index)), usize::MAX).await;
        entries.ok()?.first().filter(|entry| entry.log_id == id).map(entry::proposal_time)
    }

    /// Queues a job for the log thread and waits until it is durable.
    async fn submit_job_and_wait(
        &self,
        job: impl FnOnce(CompletionSender) -> LogJob,
    ) -> io::Result<()> {
        let Some(completion) = self.submit_job(job)? else { return Ok(()) };
        completion.await.map_err(|_| log_closed_error())?
    }

    /// Queues a job for the log thread. Returns `None` if there is no thread.
    fn submit_job(
        &self,
        job: impl FnOnce(CompletionSender) -> LogJob,
    ) -> io::Result<Option<oneshot::Receiver<io::Result<()>>>> {
        let (done, completion) = oneshot::channel();
        {
            let mut state = self.shared.lock();
            if state.is_in_memory {
                return Ok(None);
            }
            enqueue(&mut state, job(done))?;
        }
        self.shared.wake_writer();
        Ok(Some(completion))
    }

    /// Reads the entries in `range`, up to a total of `bytes_max`. The first entry is returned even
    /// if it is larger.
    async fn read_entries(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let (missing, recent) = self.shared.lock().read_cached_entries(range);
        let mut entries = if missing.is_empty() {
            Vec::new()
        } else {
            let db = self.db.clone().ok_or_else(log_closed_error)?;
            let end = missing.end;
            let read = move || db.with_db(|db| db.read_entries(missing, bytes_max));
            let entries = spawn_blocking(read).await.map_err(io::Error::other)??;
            if entries.last().is_none_or(|entry| entry.log_id.index + 1 < end) {
                return Ok(entries);
            }
            entries
        };
        let mut bytes: usize = entries.iter().map(entry_size).sum();
        for entry in recent {
            bytes = bytes.saturating_add(entry_size(&entry));
            if bytes_max < bytes && !entries.is_empty() {
                break;
            }
            entries.push(entry);
        }
        Ok(entries)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.read_entries(to_index_range(&range), usize::MAX).await
    }

    // Limits a batch to the maximum RPC message size, because openraft does not split oversized
    // batches.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read_entries(start..end, RAFT_APPEND_BYTES_MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.vote())
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let state = self.shared.lock();
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        self.submit_job_and_wait(|done| LogJob::Vote(vote, done)).await?;
        self.shared.lock().vote = Some(vote);
        Ok(())
    }

    // The commit index is written to disk only with the next batch of log writes. If a crash loses
    // it, a restarted server applies the remaining entries once a leader reports them as committed.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let mut state = self.shared.lock();
        state.committed = committed;
        state.committed_unsaved = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let state = self.shared.lock();
        // The commit index may refer to entries that were lost before they became durable, so cap
        // it at the last entry.
        Ok(state.committed.min(state.last))
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let Some(last) = entries.last().map(|entry| entry.log_id) else {
            flushed.io_completed(Ok(()));
            return Ok(());
        };
        if self.shared.lock().is_in_memory {
            let mut state = self.shared.lock();
            for entry in entries {
                let bytes = entry_size(&entry);
                state.append_to_cache(entry, bytes);
            }
            drop(state);
            flushed.io_completed(Ok(()));
            return Ok(());
        }
        let rows: Vec<_> =
            entries.iter().map(|found| (found.log_id.index, entry::encode(found))).collect();
        let bytes: usize = rows.iter().map(|(_, bytes)| bytes.len()).sum();
        let permits = u32::try_from(bytes.min(PROPOSED_BYTES_MAX)).unwrap_or(u32::MAX);
        let queue_permits = Arc::clone(&self.queue_permits);
        let permit = queue_permits.acquire_many_owned(permits).await.map_err(io::Error::other)?;
        {
            let mut state = self.shared.lock();
            for (entry, (_, bytes)) in entries.into_iter().zip(&rows) {
                state.append_to_cache(entry, bytes.len());
            }
            enqueue(&mut state, LogJob::Append { rows, last, flushed, permit })?;
        }
        self.shared.wake_writer();
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.index + 1);
        {
            let mut state = self.shared.lock();
            if state.last.is_none_or(|newest| newest.index < from) {
                return Ok(());
            }
            state.truncate(from, last);
        }
        self.submit_job_and_wait(|done| LogJob::Truncate(from, last, done)).await
    }

    async fn purge(&mut self, purged: LogId) -> io::Result<()> {
        let follows_snapshot = self.last_log_id() < Some(purged);
        self.shared.lock().purge(purged);
        let job = |done| LogJob::Purge(purged, done);
        if follows_snapshot {
            // A snapshot from the leader moves the end of the log, which this server acknowledges.
            return self.submit_job_and_wait(job).await;
        }
        // If a crash loses the job, the log merely retains more entries.
        self.submit_job(job).map(drop)
    }
}

fn enqueue(state: &mut SharedLogState, job: LogJob) -> io::Result<()> {
    if state.is_closed {
        return Err(log_closed_error());
    }
    state.jobs.push_back(job);
    Ok(())
}

/// Estimates the encoded size of an entry in bytes.
fn entry_size(entry: &Entry) -> usize {
    let command = match &entry.payload {
        EntryPayload::Normal(encoded) => encoded.bytes().len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    };
    command + ENTRY_OVERHEAD_BYTES
}

fn to_index_range(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

/// How often to check that the log thread is making progress.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The approximate size of an entry without its command.
const ENTRY_OVERHEAD_BYTES: usize = 64;

#[cfg(test)]
mod tests;
