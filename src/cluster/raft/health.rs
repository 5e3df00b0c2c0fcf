//! Whether the disk can be written to: the first failure, and the room that is left.
//!
//! After a failed write or sync nobody knows what is on disk (the kernel drops the dirty pages), so nothing is tried
//! again: the server goes on reading and refuses writes until the log is read anew. That takes a restart of the agent.
//! Where the disk was only full, room on it is enough: then the consensus starts again by itself. So it does where the
//! database gave up and does not say why, as it does after a thread of its own met a full disk. A full disk is noticed
//! before a client's write fails, and forgiven as soon as there is room. The room is counted now and then; in between,
//! what writers were let through with is taken off, and where that comes near the floor, the room is counted anew.

use std::error::Error;
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use fs_err::{self as fs, File};
use lictor_base::model::limits::PROPOSED_BYTES_MAX;
use lictor_base::model::lock::lock;
use lictor_state::cluster::ProposeError;
use nix::sys::statvfs::statvfs;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::raft::stall::{Stalls, hang_reason};
use crate::raft::store::GaveUp;

/// What is known of the disk.
pub(in crate::raft) struct Health {
    /// The first failure since the log was read.
    failure: watch::Sender<Option<DiskFailure>>,
    pub(in crate::raft) stalls: Stalls,
    /// Where to try whether there is room; nothing without a disk.
    data_dir: Option<PathBuf>,
    /// Counts the room, in bytes; nothing where it cannot be told.
    count: Box<dyn Fn() -> Option<u64> + Send + Sync>,
    /// The room that has to be left, in bytes.
    free_bytes_min: u64,
    /// When the room was last counted, and how much of it is not promised to a writer since.
    counted: Mutex<Option<(Instant, u64)>>,
}

/// Why the disk cannot be written to.
struct DiskFailure {
    reason: String,
    at: Instant,
    cure: Cure,
}

/// What has to happen before the disk is written to again.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::raft) enum Cure {
    /// There is room on it.
    Room,
    /// The consensus opens the database anew.
    Reopening,
    /// The agent starts again.
    Restart,
}

impl Health {
    pub(in crate::raft) fn new(data_dir: Option<PathBuf>, free_bytes_min: u64) -> Self {
        let counted = data_dir.clone();
        let health = Self::counting(free_bytes_min, move || {
            // A file system that cannot say lets the write try.
            let space = statvfs(counted.as_ref()?).ok()?;
            Some(space.blocks_available().saturating_mul(space.fragment_size()))
        });
        Self { data_dir, ..health }
    }

    fn counting(
        free_bytes_min: u64,
        count: impl Fn() -> Option<u64> + Send + Sync + 'static,
    ) -> Self {
        let (failure, counted) = (watch::Sender::new(None), Mutex::new(None));
        Self {
            failure,
            stalls: Stalls::default(),
            data_dir: None,
            count: Box::new(count),
            free_bytes_min,
            counted,
        }
    }

    /// Notes a failure; only the first one counts, the others follow from it.
    pub(in crate::raft) fn fail(&self, reason: String) {
        self.note(DiskFailure { reason, at: Instant::now(), cure: Cure::Restart });
    }

    /// Stops all writes until a restart although the disk works.
    pub(in crate::raft) fn halt(&self, reason: String) {
        tracing::error!("stopped applying the log; reads go on: {reason}");
        let cure = Cure::Restart;
        self.failure.send_replace(Some(DiskFailure { reason, at: Instant::now(), cure }));
    }

    /// Notes that `what` failed, and what makes it work again.
    pub(in crate::raft) fn fail_by(&self, what: &str, error: &io::Error) {
        let gave_up = error.get_ref().is_some_and(<dyn Error + Send + Sync>::is::<GaveUp>);
        let cure = if is_full(error) || gave_up && !self.has_room(0) {
            Cure::Room
        } else if gave_up {
            Cure::Reopening
        } else {
            Cure::Restart
        };
        self.note(DiskFailure {
            reason: format!("{what} failed: {error}"),
            at: Instant::now(),
            cure,
        });
    }

    fn note(&self, failure: DiskFailure) {
        self.failure.send_if_modified(|first| {
            if first.is_some() {
                return false;
            }
            let (reason, until) = (&failure.reason, failure.cure.until());
            tracing::error!(reason, "the disk failed: reads go on, writes {until}");
            *first = Some(failure);
            true
        });
    }

    pub(in crate::raft) fn failure(&self) -> Option<String> {
        self.failure.borrow().as_ref().map(|failure| failure.reason.clone())
    }

    pub(in crate::raft) fn has_failed(&self) -> bool {
        self.failure.borrow().is_some()
    }

    /// Whether the disk has failed or is stalled.
    pub(in crate::raft) fn is_impaired(&self) -> bool {
        self.has_failed() || self.stalls.longest().is_some()
    }

    /// How long ago it was.
    pub(in crate::raft) fn failed_since(&self) -> Option<Duration> {
        self.failure.borrow().as_ref().map(|failure| failure.at.elapsed())
    }

    /// Waits until the disk fails.
    pub(in crate::raft) async fn failed(&self) {
        // The sender lives as long as this.
        let _ = self.failure.subscribe().wait_for(Option::is_some).await;
    }

    /// What makes the disk work again, where it failed.
    pub(in crate::raft) fn cure(&self) -> Option<Cure> {
        self.failure.borrow().as_ref().map(|failure| failure.cure)
    }

    /// Whether writes are refused for want of room.
    pub(in crate::raft) fn is_full(&self) -> bool {
        self.cure() == Some(Cure::Room) || !self.has_room(0)
    }

    /// Waits until the consensus can start again on a disk that was full. As a follower it needs less room than a leader
    /// asks for.
    pub(in crate::raft) async fn wait_for_room(&self) {
        loop {
            tokio::time::sleep(ROOM_INTERVAL).await;
            if (self.count)().is_some_and(|free_bytes| free_bytes < self.free_bytes_min / 4) {
                continue;
            }
            let Some(data_dir) = self.data_dir.clone() else { return };
            if matches!(tokio::task::spawn_blocking(move || try_room(&data_dir)).await, Ok(Ok(())))
            {
                return;
            }
        }
    }

    /// Leaves the disk to a restart of the agent, if it failed.
    pub(in crate::raft) fn give_up(&self) {
        self.failure.send_modify(|failure| {
            if let Some(failure) = failure {
                failure.cure = Cure::Restart;
            }
        });
    }

    /// Forgets the failure, because the log is about to be read anew.
    pub(in crate::raft) fn recover(&self) {
        self.failure.send_replace(None);
    }

    /// Whether the disk can be written to at all.
    ///
    /// # Errors
    /// [`ProposeError::Storage`], where it failed or hangs.
    pub(in crate::raft) fn check(&self) -> Result<(), ProposeError> {
        self.refusal().map_or(Ok(()), Err)
    }

    /// The error for a writer after a failure, or while the disk hangs.
    pub(in crate::raft) fn refusal(&self) -> Option<ProposeError> {
        let failure = self.failure.borrow();
        let failed = failure.as_ref().map(|failure| refused(&failure.reason, failure.cure.until()));
        failed.or_else(|| self.stalls.is_hung().then(hang_refusal))
    }

    /// Whether so many bytes can be written without need, and the room that writers need is left.
    pub(in crate::raft) fn has_room(&self, bytes: u64) -> bool {
        self.find_room(bytes).is_ok()
    }

    /// Looks for so many bytes of room besides what writers need.
    ///
    /// # Errors
    /// [`ProposeError::Storage`], where there is less.
    pub(in crate::raft) fn find_room(&self, bytes: u64) -> Result<(), ProposeError> {
        let needed_bytes = self.free_bytes_min.saturating_add(bytes);
        match (self.count)() {
            Some(free_bytes) if free_bytes < needed_bytes => Err(full(free_bytes, needed_bytes)),
            _ => Ok(()),
        }
    }

    /// Lets a command of so many bytes through.
    ///
    /// # Errors
    /// [`ProposeError::Storage`], where the disk failed or is full.
    pub(in crate::raft) fn admit(&self, bytes: usize) -> Result<(), ProposeError> {
        self.check()?;
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX).saturating_mul(WRITE_FACTOR);
        let mut counted = lock(&self.counted);
        let fresh = counted.filter(|(at, free_bytes)| {
            at.elapsed() < RECOUNT_AFTER && self.free_bytes_min <= free_bytes.saturating_sub(bytes)
        });
        let Some((at, free_bytes)) = fresh.or_else(|| Some((Instant::now(), (self.count)()?)))
        else {
            return Ok(());
        };
        let left = free_bytes.saturating_sub(bytes);
        if left < self.free_bytes_min {
            return Err(full(free_bytes, self.free_bytes_min));
        }
        *counted = Some((at, left));
        Ok(())
    }
}

/// Whether the file system has no room, or none for this program.
pub(in crate::raft) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Writes a file and removes it: a quota and a lack of file entries leave space free that nobody gets.
fn try_room(data_dir: &Path) -> io::Result<()> {
    let path = data_dir.join("room");
    let written = File::create(&path).and_then(|mut file| {
        file.write_all(&vec![0; TRIED_BYTES])?;
        file.sync_data()
    });
    fs::remove_file(&path).and(written)
}

/// What a writer is told where only a restart of the agent helps.
pub(in crate::raft) fn refusal(reason: &str) -> ProposeError {
    refused(reason, AFTER_RESTART)
}

/// The error for a writer while the disk hangs.
fn hang_refusal() -> ProposeError {
    refused(&hang_reason(), "as soon as it answers")
}

fn refused(reason: &str, until: &str) -> ProposeError {
    ProposeError::Storage(format!("{reason}; reads go on, writes {until}"))
}

impl Cure {
    /// When writes go on.
    fn until(self) -> &'static str {
        match self {
            Self::Room => "as soon as there is room",
            Self::Reopening => "as soon as the database is open again",
            Self::Restart => AFTER_RESTART,
        }
    }
}

fn full(free_bytes: u64, needed_bytes: u64) -> ProposeError {
    let (free, needed) = (free_bytes / MIB, needed_bytes / MIB);
    ProposeError::Storage(format!("disk is full: {free} MiB free, {needed} MiB needed"))
}

/// When writes go on after most failures.
const AFTER_RESTART: &str = "only after a restart";

/// How often a byte of a command is written before all older copies of it are gone: to the journal and to a table,
/// both of the log and of the state.
const WRITE_FACTOR: u64 = 4;

/// The room below which writes are refused, in bytes: a count does not see what writers before it were let through
/// with, and they may have as much in flight as may be proposed at one time.
pub(in crate::raft) const FREE_BYTES_MIN: u64 = WRITE_FACTOR * PROPOSED_BYTES_MAX as u64;

/// The length of the file that is written to see whether there is room.
const TRIED_BYTES: usize = 1024 * 1024;

/// How often a disk that was full is looked at.
const ROOM_INTERVAL: Duration = Duration::from_secs(1);

/// How long a count of the free room is good for, as far as others fill the disk.
const RECOUNT_AFTER: Duration = Duration::from_millis(250);

const MIB: u64 = 1024 * 1024;

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;
    use crate::raft::store::plain;

    /// A disk of which so many MiB are free, and who sets that.
    fn disk(free: u64) -> (Health, Arc<AtomicU64>) {
        let free = Arc::new(AtomicU64::new(free * MIB));
        let counted = Arc::clone(&free);
        (Health::counting(100 * MIB, move || Some(counted.load(Ordering::Relaxed))), free)
    }

    #[test]
    fn a_disk_that_fills_between_two_counts_is_refused() {
        let mib = 1024 * 1024;
        let (health, free) = disk(150);
        assert_eq!(health.admit(10 * mib), Ok(()));
        free.store(101 * MIB, Ordering::Relaxed);
        let text = "disk is full: 101 MiB free, 100 MiB needed".to_owned();
        assert_eq!(health.admit(10 * mib), Err(ProposeError::Storage(text)));
    }

    /// What makes a disk work again after the database said this.
    fn cure(health: &Health, fault: fjall::Error) -> Option<Cure> {
        health.recover();
        health.fail_by("a write", &plain(fault));
        health.cure()
    }

    #[test]
    fn a_full_disk_is_known_by_whatever_the_database_makes_of_it() {
        let (health, free) = disk(99);
        let full = || io::Error::from(ErrorKind::StorageFull);
        assert_eq!(cure(&health, fjall::Error::Io(full())), Some(Cure::Room));
        let by_a_table = fjall::Error::Storage(fjall::LsmError::Io(full()));
        assert_eq!(cure(&health, by_a_table), Some(Cure::Room));
        assert_eq!(cure(&health, fjall::Error::Poisoned), Some(Cure::Room));
        // There may be room again before the next write finds out.
        free.store(101 * MIB, Ordering::Relaxed);
        assert_eq!(cure(&health, fjall::Error::Poisoned), Some(Cure::Reopening));
        assert_eq!(cure(&health, fjall::Error::Unrecoverable), Some(Cure::Restart));
        let broken = io::Error::other("input/output error");
        assert_eq!(cure(&health, fjall::Error::Io(broken)), Some(Cure::Restart));
    }

    #[test]
    fn a_full_disk_is_forgiven_as_soon_as_there_is_room() {
        let (health, free) = disk(99);
        assert!(health.admit(1).is_err());
        free.store(101 * MIB, Ordering::Relaxed);
        assert_eq!(health.admit(1), Ok(()));
    }
}
