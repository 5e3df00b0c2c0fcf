//! Defines the state that the thread that writes the Raft log shares with its callers: the job
//! queue, the newest entries cached in memory, and the log positions.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::raft::log::backend::CommitGroup;
use crate::raft::log::writer::{LogJob, LogOperation};
use crate::raft::types::{Entry, LogId, Vote};

#[derive(Default)]
pub(in crate::raft) struct SharedLog {
    /// The job queue and the cached log entries. Hold this lock only briefly, because async tasks
    /// take it too.
    state: Mutex<SharedLogState>,
    pub(in crate::raft) wake_writer: Condvar,
    /// Wakes the task that replaces the log thread in simulations.
    pub(in crate::raft) sim_wakeup: Notify,
    /// The sequence number of the operation that the log thread is executing, or 0 while it is
    /// idle.
    pub(in crate::raft) current_operation: AtomicU64,
}

impl SharedLog {
    pub(in crate::raft) fn lock(&self) -> MutexGuard<'_, SharedLogState> {
        self.state.lock()
    }

    pub(in crate::raft) fn wake_writer(&self) {
        self.wake_writer.notify_one();
        self.sim_wakeup.notify_one();
    }
}

#[derive(Default)]
pub(in crate::raft) struct SharedLogState {
    /// Jobs queued for the log thread. The queue is bounded: appends are limited by their total
    /// size, purges by the last snapshot, and the caller of any other job waits for it.
    pub(in crate::raft) jobs: VecDeque<LogJob>,
    /// The jobs that the log thread is currently writing.
    in_flight: Vec<LogJob>,
    /// The start of the current write, for measuring disk latency.
    in_flight_since: Option<Instant>,
    /// The durations of the most recent writes.
    write_latencies: VecDeque<Duration>,
    /// Whether new jobs are rejected.
    pub(in crate::raft) is_closed: bool,
    pub(in crate::raft) is_in_memory: bool,
    /// The newest entries with their encoded sizes, by index. Includes every entry that is not yet
    /// durable.
    tail: BTreeMap<u64, (Entry, usize)>,
    /// The total encoded size of the entries in `tail`.
    tail_bytes: usize,
    /// The size above which durable entries are evicted from `tail`. Unlimited for an in-memory
    /// log.
    pub(in crate::raft) tail_bytes_max: usize,
    pub(in crate::raft) vote: Option<Vote>,
    /// The last entry known to be committed.
    pub(in crate::raft) committed: Option<LogId>,
    /// The commit position that still has to be written to disk, or `None` once the log thread has
    /// taken it for writing.
    pub(in crate::raft) committed_unsaved: Option<LogId>,
    /// The index of the first entry. Meaningless if the log is empty.
    first_index: u64,
    pub(in crate::raft) last: Option<LogId>,
    /// The last purged entry.
    pub(in crate::raft) purged: Option<LogId>,
}

impl SharedLogState {
    /// Dequeues the jobs to write with one sync, stopping at `GROUP_BYTES_MAX` or before a
    /// truncation. A truncation is always executed alone.
    pub(in crate::raft) fn dequeue_next_operation(&mut self) -> LogOperation {
        let mut bytes = 0;
        let mut count = 0;
        for job in &self.jobs {
            let is_alone = matches!(job, LogJob::Truncate(..));
            if 0 < count && (is_alone || GROUP_BYTES_MAX < bytes) {
                break;
            }
            count += 1;
            bytes += job.size_bytes();
            if is_alone {
                break;
            }
        }
        self.in_flight = self.jobs.drain(..count).collect();
        self.in_flight_since = Some(Instant::now());
        let mut group = CommitGroup::default();
        for job in &mut self.in_flight {
            match job {
                LogJob::Append { rows, last, .. } => {
                    group.rows.append(rows);
                    group.last = Some(*last);
                }
                LogJob::Vote(vote, _) => group.vote = Some(*vote),
                LogJob::Purge(purged, _) => group.purged = Some(*purged),
                LogJob::Flush(_) => group.is_flush = true,
                LogJob::Truncate(from, last, _) => return LogOperation::Truncate(*from, *last),
            }
        }
        group.committed = self.committed_unsaved.take();
        LogOperation::Commit(group)
    }

    /// Takes the jobs that the log thread was writing, and records the write latency. Returns an
    /// empty list if they were already taken.
    pub(in crate::raft) fn take_in_flight_jobs(&mut self) -> Vec<LogJob> {
        if let Some(since) = self.in_flight_since.take() {
            self.write_latencies.push_front(since.elapsed());
            self.write_latencies.truncate(LATENCY_SAMPLES);
        }
        mem::take(&mut self.in_flight)
    }

    /// Closes the queue, and returns all in-flight and queued jobs.
    pub(in crate::raft) fn close_and_take_jobs(&mut self) -> Vec<LogJob> {
        self.is_closed = true;
        let mut waiting = self.take_in_flight_jobs();
        waiting.extend(self.jobs.drain(..));
        waiting
    }

    /// Returns the median of the recent write latencies, or zero if there are fewer than two
    /// samples.
    pub(in crate::raft) fn write_latency(&self) -> Duration {
        let mut latencies: Vec<Duration> = self.write_latencies.iter().copied().collect();
        latencies.sort_unstable();
        let median = latencies.len().saturating_sub(1) / 2;
        match latencies.get(median) {
            Some(latency) if 1 < latencies.len() => *latency,
            _ => Duration::ZERO,
        }
    }

    /// Appends an entry to the in-memory cache of the newest entries, so that it can be read before
    /// it is on disk.
    pub(in crate::raft) fn append_to_cache(&mut self, entry: Entry, bytes: usize) {
        if self.last == self.purged {
            self.first_index = entry.log_id.index;
        }
        self.last = Some(entry.log_id);
        self.tail_bytes += bytes;
        if let Some((_, bytes)) = self.tail.insert(entry.log_id.index, (entry, bytes)) {
            self.tail_bytes -= bytes;
        }
    }

    /// Evicts the oldest entries from the in-memory cache until it fits `tail_bytes_max`. Entries
    /// after `durable` are not on disk yet, and are never evicted.
    pub(in crate::raft) fn evict_durable_entries(&mut self, durable: Option<LogId>) {
        let Some(durable) = durable else { return };
        while self.tail_bytes_max < self.tail_bytes {
            let Some(first) = self.tail.first_entry() else { return };
            if durable.index < *first.key() {
                return;
            }
            self.tail_bytes -= first.remove().1;
        }
    }

    /// Removes the entries at or after index `from` from the in-memory cache, and makes `last` the
    /// log's last entry.
    pub(in crate::raft) fn truncate(&mut self, from: u64, last: Option<LogId>) {
        let removed = self.tail.split_off(&from);
        self.tail_bytes -= removed.values().map(|(_, bytes)| bytes).sum::<usize>();
        self.last = last;
    }

    /// Removes the entries up to and including `purged` from the in-memory cache, and records
    /// `purged` as the last purged entry.
    pub(in crate::raft) fn purge(&mut self, purged: LogId) {
        let retained = self.tail.split_off(&(purged.index + 1));
        self.tail = retained;
        self.tail_bytes = self.tail.values().map(|(_, bytes)| bytes).sum();
        self.purged = self.purged.max(Some(purged));
        self.last = self.last.max(self.purged);
    }

    /// Returns the index of the oldest entry that has not been purged, if the log is not empty.
    pub(in crate::raft) fn first_retained_index(&self) -> u64 {
        self.first_index.max(self.purged.map_or(0, |purged| purged.index + 1))
    }

    /// Splits `range` into the indexes that must be read from disk and the subsequent entries that
    /// are in memory.
    pub(in crate::raft) fn read_cached_entries(
        &self,
        range: Range<u64>,
    ) -> (Range<u64>, Vec<Entry>) {
        let start = range.start.max(self.first_retained_index());
        let end = range.end.min(self.last.map_or(0, |last| last.index + 1));
        if end <= start {
            return (start..start, Vec::new());
        }
        let entries: Vec<_> = self.tail.range(start..end).map(|(_, (entry, _))| entry).collect();
        let tail_start = entries.first().map_or(end, |entry| entry.log_id.index);
        (start..tail_start, entries.into_iter().cloned().collect())
    }
}

/// The number of recent writes used to estimate disk latency.
const LATENCY_SAMPLES: usize = 5;

/// The size limit of the jobs written with one sync, which bounds how long a vote queued behind
/// them must wait.
const GROUP_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The size of the in-memory cache of durable entries, which holds the entries that are applied
/// next.
pub(in crate::raft) const TAIL_BYTES_MAX: usize = 1024 * 1024;
