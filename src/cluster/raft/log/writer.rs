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

use crate::raft::fault::guarded;
use crate::raft::health::Health;
use crate::raft::log::journal::{CommitGroup, Journal};
use crate::raft::log::shared::SharedLog;
use crate::raft::meter::time_entries;
use crate::raft::types::{LogId, TypeConfig, Vote};
use crate::raft::watermark::Marks;

/// Something to be made durable, in the order of asking.
pub(in crate::raft) enum Job {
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
    Vote(Vote, Done),
    /// Everything from an index on goes; the entry before it is now the last.
    Truncate(u64, Option<LogId>, Done),
    /// Everything up to an entry is not needed any more.
    Purge(LogId, Done),
    /// Everything before this is durable, the watermark included.
    Flush(Done),
}

/// Told when a job is durable.
pub(in crate::raft) type Done = oneshot::Sender<io::Result<()>>;

pub(in crate::raft) struct Writer<J: Journal> {
    /// Where the jobs are.
    pub(in crate::raft) shared: Arc<SharedLog>,
    journal: J,
    /// Who is told that the disk failed.
    health: Arc<Health>,
    /// When the first note was written that is not synced yet.
    unsynced_since: Option<Instant>,
    /// Entries that are durably purged and may still have rows.
    unswept: Range<u64>,
    /// When the thread last wrote, or began; nothing, if no row was swept since the database last gave back its room.
    unshrunk_since: Option<Instant>,
}

/// What to do next.
pub(in crate::raft) enum Work {
    /// Write what was asked for.
    Group(CommitGroup),
    /// Remove everything from an index on; the entry before it is now the last.
    Truncate(u64, Option<LogId>),
    /// Remove purged entries below this index.
    Sweep(u64),
    Sync,
    /// Give back what removed entries take on disk.
    Shrink,
}

impl<J: Journal> Writer<J> {
    pub(in crate::raft) fn new(
        shared: Arc<SharedLog>,
        journal: J,
        health: Arc<Health>,
        unswept: Range<u64>,
    ) -> Self {
        let unshrunk_since = Some(Instant::now());
        Self { shared, journal, health, unsynced_since: None, unswept, unshrunk_since }
    }

    /// Works until the log is closed.
    pub(in crate::raft) fn run(mut self) {
        let mut number = 0;
        while let Some(work) = self.next() {
            number += 1;
            self.shared.at_work.store(number, Ordering::Release);
            let result = self.attempt(work);
            self.shared.at_work.store(0, Ordering::Release);
            self.finish(&result);
        }
    }

    /// Does a piece of work, unless the disk has failed.
    pub(in crate::raft) fn attempt(&mut self, work: Work) -> io::Result<()> {
        let result = match self.health.failure() {
            Some(reason) => Err(io::Error::other(reason)),
            None => guarded(|| self.perform(work)),
        };
        // Known before anybody is told, so that whoever is told finds the reason.
        result.inspect_err(|error| self.health.fail_by("a write to the log", error))
    }

    /// Tells who waits for the last piece of work what became of it.
    pub(in crate::raft) fn finish(&self, result: &io::Result<()>) {
        let written = {
            let mut state = self.shared.lock();
            state.advance(self.journal.marks().last);
            state.take_written()
        };
        for job in written {
            job.complete(again(result));
        }
    }

    /// Waits for work; jobs come before upkeep. Nothing, once the log is closed.
    fn next(&self) -> Option<Work> {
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
            let Some((wait, work)) = self.upkeep() else {
                state = shared.wake.wait(state).unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            if wait.is_zero() {
                return Some(work);
            }
            let waited = shared.wake.wait_timeout(state, wait);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// What to do if no job comes, and after which time.
    pub(in crate::raft) fn upkeep(&self) -> Option<(Duration, Work)> {
        if self.health.has_failed() {
            return None;
        }
        if !self.unswept.is_empty() {
            let end = self.unswept.end.min(self.unswept.start.saturating_add(SWEEP_MAX));
            return Some((Duration::ZERO, Work::Sweep(end)));
        }
        if let Some(since) = self.unsynced_since {
            return Some((SYNC_NOTES_AFTER.saturating_sub(since.elapsed()), Work::Sync));
        }
        let since = self.unshrunk_since?;
        Some((SHRINK_AFTER.saturating_sub(since.elapsed()), Work::Shrink))
    }

    pub(in crate::raft::log) fn perform(&mut self, work: Work) -> io::Result<()> {
        match work {
            Work::Group(group) => self.write(&group),
            Work::Truncate(from, last) => self.truncate(from, last),
            Work::Sweep(end) => {
                self.journal.sweep(self.unswept.start..end)?;
                self.unswept.start = end;
                self.unshrunk_since = Some(Instant::now());
                Ok(())
            }
            Work::Sync => {
                // Until now it waited for the next group. A start without a leader applies no more than this.
                let committed = self.shared.lock().committed_unsaved.take();
                if committed.is_some() {
                    self.journal.note(Marks { committed, ..self.journal.marks() })?;
                }
                self.sync_notes()
            }
            Work::Shrink => {
                self.unshrunk_since = None;
                self.journal.shrink(&self.health)
            }
        }
    }

    fn write(&mut self, group: &CommitGroup) -> io::Result<()> {
        let begun = Instant::now();
        self.journal.write(group)?;
        if !group.rows.is_empty() {
            time_entries(begun.elapsed(), group.rows.len());
        }
        if let Some(purged) = group.purged {
            // Only now: a log whose first rows are gone, but not purged, is refused by the next start.
            self.unswept.end = self.unswept.end.max(purged.index + 1);
        }
        let mut marks = self.journal.marks();
        marks.last = group.last.or(marks.last);
        marks.vote = group.vote.or(marks.vote);
        marks.purged = group.purged.or(marks.purged);
        // A snapshot from the leader may reach beyond the log.
        if marks.last.map(|last| last.index) < marks.purged.map(|purged| purged.index) {
            marks.last = marks.purged;
        }
        self.journal.note(marks)?;
        self.unsynced_since = self.unsynced_since.or_else(|| Some(Instant::now()));
        self.unshrunk_since = self.unshrunk_since.map(|_| Instant::now());
        // A sync for each group would double the cost of a write. What it would add: a power loss that at the
        // same moment damages synced journal bytes of the last second. A vote is rare and gets it.
        let is_urgent = group.vote.is_some() || group.purged.is_some() || group.is_flush;
        let is_due = self.unsynced_since.is_some_and(|since| SYNC_NOTES_AFTER <= since.elapsed());
        if is_urgent || is_due { self.sync_notes() } else { Ok(()) }
    }

    /// Lowers the watermark first: a crash between the two leaves too many entries, which openraft truncates
    /// again, and not a log that looks damaged.
    fn truncate(&mut self, from: u64, last: Option<LogId>) -> io::Result<()> {
        let mut marks = self.journal.marks();
        marks.last = last;
        self.journal.note(marks)?;
        self.sync_notes()?;
        self.journal.truncate(from)
    }

    fn sync_notes(&mut self) -> io::Result<()> {
        self.unsynced_since = None;
        self.journal.sync_notes()
    }
}

impl<J: Journal> Drop for Writer<J> {
    /// Nobody may wait for a thread that is gone, however it went.
    fn drop(&mut self) {
        let jobs = {
            let mut state = self.shared.lock();
            if !state.is_closed {
                self.health.fail("the log thread stopped".to_owned());
            }
            state.close()
        };
        for job in jobs {
            job.complete(Err(closed()));
        }
        self.sync_notes()
            .unwrap_or_else(|error| tracing::warn!(%error, "cannot sync the watermark"));
    }
}

impl Job {
    /// What it counts towards a group's size.
    pub(in crate::raft) fn bytes(&self) -> usize {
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
pub(in crate::raft) fn closed() -> io::Error {
    io::Error::other("the log is closed")
}

/// The same result for each job of a group.
fn again(result: &io::Result<()>) -> io::Result<()> {
    match result {
        Ok(()) => Ok(()),
        Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
    }
}

/// How long notes may be in the kernel only.
const SYNC_NOTES_AFTER: Duration = Duration::from_secs(1);

/// Purged entries that are removed at a time: a vote waits no longer than for that.
const SWEEP_MAX: u64 = 1_000;

/// How long the log rests before it gives back its room on disk: a write that comes meanwhile would wait for that.
const SHRINK_AFTER: Duration = Duration::from_secs(5);
