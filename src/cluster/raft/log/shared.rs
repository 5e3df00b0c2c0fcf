//! What the log thread and its users share: the queue, the readable tail, the marks.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::Duration;

use lictor_base::model::lock::lock;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::raft::log::backend::CommitGroup;
use crate::raft::log::writer::{LogJob, LogOperation};
use crate::raft::types::{Entry, LogId, Vote};

/// Shared between the log thread and its users.
#[derive(Default)]
pub(in crate::raft) struct SharedLog {
    /// All of it, held for moments only.
    state: Mutex<SharedLogState>,
    /// Wakes the log thread.
    pub(in crate::raft) wake_writer: Condvar,
    /// Wakes the task that a simulation has instead of the thread.
    pub(in crate::raft) sim_wakeup: Notify,
    /// The number of the piece of work that the log thread is at; 0 while it waits.
    pub(in crate::raft) current_operation: AtomicU64,
}

impl SharedLog {
    pub(in crate::raft) fn lock(&self) -> MutexGuard<'_, SharedLogState> {
        lock(&self.state)
    }

    /// Has the log thread look for work.
    pub(in crate::raft) fn wake_writer(&self) {
        self.wake_writer.notify_one();
        self.sim_wakeup.notify_one();
    }
}

#[derive(Default)]
pub(in crate::raft) struct SharedLogState {
    /// What waits for the log thread. Bounded: appends by their bytes, the others are awaited one at a time.
    pub(in crate::raft) jobs: VecDeque<LogJob>,
    /// What the log thread is writing.
    in_flight: Vec<LogJob>,
    /// When it began with that, to measure the disk.
    in_flight_since: Option<Instant>,
    /// How long the last groups took.
    write_latencies: VecDeque<Duration>,
    /// Whether nothing may be added.
    pub(in crate::raft) is_closed: bool,
    /// Whether nothing has to wait for a disk.
    pub(in crate::raft) is_in_memory: bool,
    /// The newest entries by index, with their encoded size: all that are not durable yet, and some that are.
    tail: BTreeMap<u64, (Entry, usize)>,
    /// The size of all of them.
    tail_bytes: usize,
    /// How many bytes of durable entries stay in the tail. Without a disk, the tail is all there is.
    pub(in crate::raft) tail_bytes_max: usize,
    pub(in crate::raft) vote: Option<Vote>,
    /// The last entry that is known to be agreed on.
    pub(in crate::raft) committed: Option<LogId>,
    /// The same, until it is on its way to the disk.
    pub(in crate::raft) committed_unsaved: Option<LogId>,
    /// The first entry's index, if there are entries.
    first_index: u64,
    pub(in crate::raft) last: Option<LogId>,
    /// The last purged entry.
    pub(in crate::raft) purged: Option<LogId>,
}

impl SharedLogState {
    /// Takes what is written together: everything up to a truncation or a size; a truncation comes by itself.
    pub(in crate::raft) fn take_group(&mut self) -> LogOperation {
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

    /// What the log thread was writing, for those who wait for it. Nothing, if they were told already.
    pub(in crate::raft) fn take_in_flight(&mut self) -> Vec<LogJob> {
        if let Some(since) = self.in_flight_since.take() {
            self.write_latencies.push_front(since.elapsed());
            self.write_latencies.truncate(LATENCY_SAMPLES);
        }
        mem::take(&mut self.in_flight)
    }

    /// Takes everything that waits for the log thread, and lets nothing more in.
    pub(in crate::raft) fn close(&mut self) -> Vec<LogJob> {
        self.is_closed = true;
        let mut waiting = self.take_in_flight();
        waiting.extend(self.jobs.drain(..));
        waiting
    }

    /// How long the disk takes for a group: the median of the last few times, once there are some.
    pub(in crate::raft) fn write_latency(&self) -> Duration {
        let mut latencies: Vec<Duration> = self.write_latencies.iter().copied().collect();
        latencies.sort_unstable();
        let median = latencies.len().saturating_sub(1) / 2;
        latencies.get(median).filter(|_| 1 < latencies.len()).copied().unwrap_or_default()
    }

    /// Makes an entry readable.
    pub(in crate::raft) fn push(&mut self, entry: Entry, bytes: usize) {
        if self.last == self.purged {
            self.first_index = entry.log_id.index;
        }
        self.last = Some(entry.log_id);
        self.tail_bytes += bytes;
        if let Some((_, bytes)) = self.tail.insert(entry.log_id.index, (entry, bytes)) {
            self.tail_bytes -= bytes;
        }
    }

    /// Everything up to `durable` can be read from the disk: keeps only the newest in memory.
    pub(in crate::raft) fn evict_durable(&mut self, durable: Option<LogId>) {
        let Some(durable) = durable else { return };
        while self.tail_bytes_max < self.tail_bytes {
            let Some(first) = self.tail.first_entry() else { return };
            if durable.index < *first.key() {
                return;
            }
            self.tail_bytes -= first.remove().1;
        }
    }

    /// Takes everything from an index on out of the tail.
    pub(in crate::raft) fn truncate(&mut self, from: u64, last: Option<LogId>) {
        let removed = self.tail.split_off(&from);
        self.tail_bytes -= removed.values().map(|(_, bytes)| bytes).sum::<usize>();
        self.last = last;
    }

    /// Takes everything up to an entry out of the tail.
    pub(in crate::raft) fn purge(&mut self, purged: LogId) {
        let retained = self.tail.split_off(&(purged.index + 1));
        self.tail = retained;
        self.tail_bytes = self.tail.values().map(|(_, bytes)| bytes).sum();
        self.purged = self.purged.max(Some(purged));
        self.last = self.last.max(self.purged);
    }

    /// The entries of a range that are in the tail, and the range before them that is not.
    pub(in crate::raft) fn read_tail(&self, range: Range<u64>) -> (Range<u64>, Vec<Entry>) {
        let purged_end = self.purged.map_or(0, |purged| purged.index + 1);
        let start = range.start.max(self.first_index).max(purged_end);
        let end = range.end.min(self.last.map_or(0, |last| last.index + 1));
        if end <= start {
            return (start..start, Vec::new());
        }
        let entries: Vec<_> = self.tail.range(start..end).map(|(_, (entry, _))| entry).collect();
        let tail_start = entries.first().map_or(end, |entry| entry.log_id.index);
        (start..tail_start, entries.into_iter().cloned().collect())
    }
}

/// Groups whose times are remembered.
const LATENCY_SAMPLES: usize = 5;

/// One group, in bytes: bounds the time that a vote behind it waits.
const GROUP_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Durable entries that are kept readable in memory, in bytes: what is applied next is among them.
pub(in crate::raft) const TAIL_BYTES_MAX: usize = 1024 * 1024;
