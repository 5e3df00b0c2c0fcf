//! The log: entries and votes → durable, then acknowledged; and back.
//!
//! `append` makes entries readable at once and queues them; a thread of its own writes all that waits as one
//! group with one sync, notes the watermark, and tells openraft in order. Votes go the same way and are awaited,
//! so a vote is durable before any entry of its term. A purge moves a durable mark and returns; the rows are
//! removed in small portions when nothing else is to do, because openraft waits inside its core for these calls. Once
//! nothing was written for some seconds, what they took on disk is given back.
//!
//! Without a data dir (`-dev`) the tail is the whole log and everything counts as durable at once.

pub(in crate::raft) mod entry;

pub(in crate::raft) mod backend;

pub(in crate::raft) mod shared;

pub(in crate::raft) mod writer;

pub(in crate::raft) mod disk;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{Stream, stream};
use lictor_base::model::limits::{PROPOSED_BYTES_MAX, RAFT_APPEND_BYTES_MAX};
use lictor_base::model::lock::lock;
use lictor_base::supervise::spawn_blocking;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use tokio::sync::{Semaphore, oneshot};

use crate::raft::health::DiskHealth;
use crate::raft::log::backend::LogBackend;
use crate::raft::log::disk::{LogExtent, LogMeta, SharedLogDatabase};
use crate::raft::log::shared::{SharedLog, SharedLogState, TAIL_BYTES_MAX};
use crate::raft::log::writer::{CompletionSender, LogJob, LogWriter, log_closed_error};
use crate::raft::stall::STALL_THRESHOLD_MIN;
use crate::raft::types::{Entry, LogId, TypeConfig, Vote};

/// The log; clones are the same one.
#[derive(Clone)]
pub(in crate::raft) struct LogStore {
    /// The queue and the readable tail.
    shared: Arc<SharedLog>,
    /// Where entries are read that are not in the tail; nothing without a data dir.
    db: Option<SharedLogDatabase>,
    /// The bytes that may wait for the log thread.
    queue_permits: Arc<Semaphore>,
    /// Ends when the log thread has closed the files; nothing without one, and once somebody waits for it.
    writer_exit: Arc<Mutex<Option<oneshot::Receiver<()>>>>,
    /// Who is told that the disk does not answer.
    health: Arc<DiskHealth>,
}

impl LogStore {
    /// A log that forgets everything at the end of the process.
    pub(in crate::raft) fn in_memory() -> Self {
        let shared = Arc::new(SharedLog::default());
        {
            let mut state = shared.lock();
            state.is_in_memory = true;
            state.tail_bytes_max = usize::MAX;
        }
        Self::new(shared, None, Arc::new(DiskHealth::new(None, 0)))
    }

    /// A log on disk, with what was found there. Starts the log thread.
    ///
    /// # Errors
    /// The system's, where it gives no thread.
    pub(in crate::raft) fn on_disk(
        db: SharedLogDatabase,
        (meta, extent): (LogMeta, LogExtent),
        backend: impl LogBackend,
        health: Arc<DiskHealth>,
    ) -> io::Result<Self> {
        let (log, writer) = Self::with_writer(db, (meta, extent), backend, health);
        let (ended, end) = oneshot::channel();
        *lock(&log.writer_exit) = Some(end);
        let run = move || {
            writer.run();
            // Dropped after the writer, whatever ends it.
            drop(ended);
        };
        std::thread::Builder::new().name("log".to_owned()).spawn(run)?;
        Ok(log)
    }

    /// The same log, and what its thread has to run.
    pub(in crate::raft) fn with_writer<J: LogBackend>(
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

    /// Reports a stall while a write of the log thread is overdue. Works for as long as it is polled.
    pub(in crate::raft) async fn monitor_stalls(self) {
        let current_operation = || self.shared.current_operation.load(Ordering::Acquire);
        loop {
            let operation = current_operation();
            let ended = async {
                while operation != 0 && current_operation() == operation {
                    tokio::time::sleep(STALL_CHECK_INTERVAL).await;
                }
            };
            // A disk that is always slow is not stalled.
            self.health
                .stalls
                .track(ended, STALL_THRESHOLD_MIN.max(4 * self.write_latency()))
                .await;
            tokio::time::sleep(STALL_CHECK_INTERVAL).await;
        }
    }

    /// Waits until all that was asked for is durable and the files are closed. Later calls fail.
    pub(in crate::raft) async fn close(&self) {
        let flushed = self.flush().await;
        self.shared.lock().is_closed = true;
        self.shared.wake_writer();
        let end = lock(&self.writer_exit).take();
        if let Some(end) = end {
            // An error is all that it ever says.
            let _ = end.await;
        }
        if let Err(error) = flushed {
            tracing::warn!(%error, "the log was closed without a last flush");
        }
    }

    /// Waits until all that was asked for is durable.
    pub(in crate::raft) async fn flush(&self) -> io::Result<()> {
        self.submit(LogJob::Flush).await
    }

    /// How long the disk takes for a group of entries or votes.
    pub(in crate::raft) fn write_latency(&self) -> Duration {
        self.shared.lock().write_latency()
    }

    pub(in crate::raft) fn last_log_id(&self) -> Option<LogId> {
        self.shared.lock().last
    }

    pub(in crate::raft) fn vote(&self) -> Option<Vote> {
        self.shared.lock().vote
    }

    /// Hands a job to the log thread and waits until it is durable.
    async fn submit(&self, job: impl FnOnce(CompletionSender) -> LogJob) -> io::Result<()> {
        let (done, completion) = oneshot::channel();
        {
            let mut state = self.shared.lock();
            if state.is_in_memory {
                return Ok(());
            }
            enqueue(&mut state, job(done))?;
        }
        self.shared.wake_writer();
        completion.await.map_err(|_| log_closed_error())?
    }

    /// Reads all entries of a range, or the first of them that have `bytes_max` bytes together, but at least
    /// one.
    async fn read_entries(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let (missing, recent) = self.shared.lock().read_tail(range);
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

    // Keeps replication within what one message may carry: openraft does not split what is too large.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read_entries(start..end, RAFT_APPEND_BYTES_MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.vote())
    }

    // Applying a long log must not hold all of it in memory.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let batches =
            stream::try_unfold((self.clone(), to_index_range(&range)), |(log, range)| async move {
                let entries = log.read_entries(range.clone(), RAFT_APPEND_BYTES_MAX).await?;
                let Some(last) = entries.last() else { return Ok::<_, io::Error>(None) };
                let rest = last.log_id.index + 1..range.end;
                Ok(Some((stream::iter(entries.into_iter().map(Ok)), (log, rest))))
            });
        Box::pin(futures_util::TryStreamExt::try_flatten(batches))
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
        self.submit(|done| LogJob::Vote(vote, done)).await?;
        self.shared.lock().vote = Some(vote);
        Ok(())
    }

    // Goes to disk with the next group: an older one costs a start some more entries to apply, no truth.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let mut state = self.shared.lock();
        state.committed = committed;
        state.committed_unsaved = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let state = self.shared.lock();
        // What was lost with a log that is not durable cannot be applied.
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
                state.push(entry, bytes);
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
                state.push(entry, bytes.len());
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
        self.submit(|done| LogJob::Truncate(from, last, done)).await
    }

    async fn purge(&mut self, purged: LogId) -> io::Result<()> {
        self.shared.lock().purge(purged);
        self.submit(|done| LogJob::Purge(purged, done)).await
    }
}

fn enqueue(state: &mut SharedLogState, job: LogJob) -> io::Result<()> {
    if state.is_closed {
        return Err(log_closed_error());
    }
    state.jobs.push_back(job);
    Ok(())
}

/// About what an entry takes, in bytes.
fn entry_size(entry: &Entry) -> usize {
    let command = match &entry.payload {
        openraft::EntryPayload::Normal(encoded) => encoded.bytes().len(),
        openraft::EntryPayload::Blank | openraft::EntryPayload::Membership(_) => 0,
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

/// How often to look whether the log thread still gets on.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What an entry takes besides its command, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 64;

#[cfg(test)]
mod tests;
