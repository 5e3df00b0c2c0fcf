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

use crate::raft::stall::{StallTracker, hang_message};
use crate::raft::store::DatabasePoisonedError;

/// What is known of the disk.
pub(in crate::raft) struct DiskHealth {
    /// The first failure since the log was read.
    failure: watch::Sender<Option<DiskFailure>>,
    pub(in crate::raft) stalls: StallTracker,
    /// Where to try whether there is room; nothing without a disk.
    data_dir: Option<PathBuf>,
    /// Counts the room, in bytes; nothing where it cannot be told.
    free_space: Box<dyn Fn() -> Option<u64> + Send + Sync>,
    /// The room that has to be left, in bytes.
    free_bytes_min: u64,
    /// When the room was last counted, and how much of it is not promised to a writer since.
    free_space_cache: Mutex<Option<(Instant, u64)>>,
}

/// Why the disk cannot be written to.
struct DiskFailure {
    reason: String,
    at: Instant,
    recovery: DiskRecovery,
}

/// What has to happen before the disk is written to again.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::raft) enum DiskRecovery {
    /// There is room on it.
    FreeSpace,
    /// The consensus opens the database anew.
    Reopen,
    /// The agent starts again.
    Restart,
}

impl DiskHealth {
    pub(in crate::raft) fn new(data_dir: Option<PathBuf>, free_bytes_min: u64) -> Self {
        let cached = data_dir.clone();
        let health = Self::with_free_space_probe(free_bytes_min, move || {
            // A file system that cannot say lets the write try.
            let space = statvfs(cached.as_ref()?).ok()?;
            Some(space.blocks_available().saturating_mul(space.fragment_size()))
        });
        Self { data_dir, ..health }
    }

    fn with_free_space_probe(
        free_bytes_min: u64,
        free_space: impl Fn() -> Option<u64> + Send + Sync + 'static,
    ) -> Self {
        let (failure, cached) = (watch::Sender::new(None), Mutex::new(None));
        Self {
            failure,
            stalls: StallTracker::default(),
            data_dir: None,
            free_space: Box::new(free_space),
            free_bytes_min,
            free_space_cache: cached,
        }
    }

    /// Notes a failure; only the first one counts, the others follow from it.
    pub(in crate::raft) fn record_failure(&self, reason: String) {
        self.set_first_failure(DiskFailure {
            reason,
            at: Instant::now(),
            recovery: DiskRecovery::Restart,
        });
    }

    /// Stops all writes until a restart although the disk works.
    pub(in crate::raft) fn halt_writes(&self, reason: String) {
        tracing::error!("stopped applying the log; reads go on: {reason}");
        let recovery = DiskRecovery::Restart;
        self.failure.send_replace(Some(DiskFailure { reason, at: Instant::now(), recovery }));
    }

    /// Notes that `what` failed, and what makes it work again.
    pub(in crate::raft) fn record_io_error(&self, operation: &str, error: &io::Error) {
        let is_poisoned =
            error.get_ref().is_some_and(<dyn Error + Send + Sync>::is::<DatabasePoisonedError>);
        let recovery = if is_storage_full(error) || is_poisoned && !self.has_free_space(0) {
            DiskRecovery::FreeSpace
        } else if is_poisoned {
            DiskRecovery::Reopen
        } else {
            DiskRecovery::Restart
        };
        self.set_first_failure(DiskFailure {
            reason: format!("{operation} failed: {error}"),
            at: Instant::now(),
            recovery,
        });
    }

    fn set_first_failure(&self, failure: DiskFailure) {
        self.failure.send_if_modified(|first| {
            if first.is_some() {
                return false;
            }
            let (reason, until) = (&failure.reason, failure.recovery.resume_condition());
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
        self.has_failed() || self.stalls.longest_stall().is_some()
    }

    /// How long ago it was.
    pub(in crate::raft) fn time_since_failure(&self) -> Option<Duration> {
        self.failure.borrow().as_ref().map(|failure| failure.at.elapsed())
    }

    /// Waits until the disk fails.
    pub(in crate::raft) async fn wait_for_failure(&self) {
        // The sender lives as long as this.
        let _ = self.failure.subscribe().wait_for(Option::is_some).await;
    }

    /// What makes the disk work again, where it failed.
    pub(in crate::raft) fn recovery(&self) -> Option<DiskRecovery> {
        self.failure.borrow().as_ref().map(|failure| failure.recovery)
    }

    /// Whether writes are refused for want of room.
    pub(in crate::raft) fn is_disk_full(&self) -> bool {
        self.recovery() == Some(DiskRecovery::FreeSpace) || !self.has_free_space(0)
    }

    /// Waits until the consensus can start again on a disk that was full. As a follower it needs less room than a leader
    /// asks for.
    pub(in crate::raft) async fn wait_for_space(&self) {
        loop {
            tokio::time::sleep(SPACE_POLL_INTERVAL).await;
            if (self.free_space)().is_some_and(|free_bytes| free_bytes < self.free_bytes_min / 4) {
                continue;
            }
            let Some(data_dir) = self.data_dir.clone() else { return };
            if matches!(
                tokio::task::spawn_blocking(move || probe_write(&data_dir)).await,
                Ok(Ok(()))
            ) {
                return;
            }
        }
    }

    /// Leaves the disk to a restart of the agent, if it failed.
    pub(in crate::raft) fn require_restart(&self) {
        self.failure.send_modify(|failure| {
            if let Some(failure) = failure {
                failure.recovery = DiskRecovery::Restart;
            }
        });
    }

    /// Forgets the failure, because the log is about to be read anew.
    pub(in crate::raft) fn clear_failure(&self) {
        self.failure.send_replace(None);
    }

    /// Whether the disk can be written to at all.
    ///
    /// # Errors
    /// [`ProposeError::Storage`], where it failed or hangs.
    pub(in crate::raft) fn ensure_writable(&self) -> Result<(), ProposeError> {
        self.write_error().map_or(Ok(()), Err)
    }

    /// The error for a writer after a failure, or while the disk hangs.
    pub(in crate::raft) fn write_error(&self) -> Option<ProposeError> {
        let failure = self.failure.borrow();
        let failed = failure
            .as_ref()
            .map(|failure| storage_error(&failure.reason, failure.recovery.resume_condition()));
        failed.or_else(|| self.stalls.is_hung().then(disk_hung_error))
    }

    /// Whether so many bytes can be written without need, and the room that writers need is left.
    pub(in crate::raft) fn has_free_space(&self, bytes: u64) -> bool {
        self.ensure_free_space(bytes).is_ok()
    }

    /// Looks for so many bytes of room besides what writers need.
    ///
    /// # Errors
    /// [`ProposeError::Storage`], where there is less.
    pub(in crate::raft) fn ensure_free_space(&self, bytes: u64) -> Result<(), ProposeError> {
        let needed_bytes = self.free_bytes_min.saturating_add(bytes);
        match (self.free_space)() {
            Some(free_bytes) if free_bytes < needed_bytes => {
                Err(disk_full_error(free_bytes, needed_bytes))
            }
            _ => Ok(()),
        }
    }

    /// Lets a command of so many bytes through.
    ///
    /// # Errors
    /// [`ProposeError::Storage`], where the disk failed or is full.
    pub(in crate::raft) fn reserve_space(&self, bytes: usize) -> Result<(), ProposeError> {
        self.ensure_writable()?;
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX).saturating_mul(WRITE_AMPLIFICATION);
        let mut cached = lock(&self.free_space_cache);
        let fresh = cached.filter(|(at, free_bytes)| {
            at.elapsed() < FREE_SPACE_CACHE_TTL
                && self.free_bytes_min <= free_bytes.saturating_sub(bytes)
        });
        let Some((at, free_bytes)) = fresh.or_else(|| Some((Instant::now(), (self.free_space)()?)))
        else {
            return Ok(());
        };
        let remaining = free_bytes.saturating_sub(bytes);
        if remaining < self.free_bytes_min {
            return Err(disk_full_error(free_bytes, self.free_bytes_min));
        }
        *cached = Some((at, remaining));
        Ok(())
    }
}

/// Whether the file system has no room, or none for this program.
pub(in crate::raft) fn is_storage_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Writes a file and removes it: a quota and a lack of file entries leave space free that nobody gets.
fn probe_write(data_dir: &Path) -> io::Result<()> {
    let path = data_dir.join("room");
    let written = File::create(&path).and_then(|mut file| {
        file.write_all(&vec![0; PROBE_FILE_BYTES])?;
        file.sync_data()
    });
    fs::remove_file(&path).and(written)
}

/// What a writer is told where only a restart of the agent helps.
pub(in crate::raft) fn restart_required_error(reason: &str) -> ProposeError {
    storage_error(reason, AFTER_RESTART)
}

/// The error for a writer while the disk hangs.
fn disk_hung_error() -> ProposeError {
    storage_error(&hang_message(), "as soon as it answers")
}

fn storage_error(reason: &str, until: &str) -> ProposeError {
    ProposeError::Storage(format!("{reason}; reads go on, writes {until}"))
}

impl DiskRecovery {
    /// When writes go on.
    fn resume_condition(self) -> &'static str {
        match self {
            Self::FreeSpace => "as soon as there is room",
            Self::Reopen => "as soon as the database is open again",
            Self::Restart => AFTER_RESTART,
        }
    }
}

fn disk_full_error(free_bytes: u64, needed_bytes: u64) -> ProposeError {
    let (free, needed) = (free_bytes / MIB, needed_bytes / MIB);
    ProposeError::Storage(format!("disk is full: {free} MiB free, {needed} MiB needed"))
}

/// When writes go on after most failures.
const AFTER_RESTART: &str = "only after a restart";

/// How often a byte of a command is written before all older copies of it are gone: to the journal and to a table,
/// both of the log and of the state.
const WRITE_AMPLIFICATION: u64 = 4;

/// The room below which writes are refused, in bytes: a count does not see what writers before it were let through
/// with, and they may have as much in flight as may be proposed at one time.
pub(in crate::raft) const FREE_BYTES_MIN: u64 = WRITE_AMPLIFICATION * PROPOSED_BYTES_MAX as u64;

/// The length of the file that is written to see whether there is room.
const PROBE_FILE_BYTES: usize = 1024 * 1024;

/// How often a disk that was full is looked at.
const SPACE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a count of the free room is good for, as far as others fill the disk.
const FREE_SPACE_CACHE_TTL: Duration = Duration::from_millis(250);

const MIB: u64 = 1024 * 1024;

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;
    use crate::raft::store::to_io_error;

    /// A disk of which so many MiB are free, and who sets that.
    fn disk_with_free_mib(free: u64) -> (DiskHealth, Arc<AtomicU64>) {
        let free = Arc::new(AtomicU64::new(free * MIB));
        let cached = Arc::clone(&free);
        (
            DiskHealth::with_free_space_probe(100 * MIB, move || {
                Some(cached.load(Ordering::Relaxed))
            }),
            free,
        )
    }

    #[test]
    fn disk_filling_between_probes_rejects_writes() {
        let mib = 1024 * 1024;
        let (health, free) = disk_with_free_mib(150);
        assert_eq!(health.reserve_space(10 * mib), Ok(()));
        free.store(101 * MIB, Ordering::Relaxed);
        let message = "disk is full: 101 MiB free, 100 MiB needed".to_owned();
        assert_eq!(health.reserve_space(10 * mib), Err(ProposeError::Storage(message)));
    }

    /// What makes a disk work again after the database said this.
    fn recovery_after(health: &DiskHealth, error: fjall::Error) -> Option<DiskRecovery> {
        health.clear_failure();
        health.record_io_error("a write", &to_io_error(error));
        health.recovery()
    }

    #[test]
    fn database_errors_map_to_recovery_actions() {
        let (health, free) = disk_with_free_mib(99);
        let full = || io::Error::from(ErrorKind::StorageFull);
        assert_eq!(
            recovery_after(&health, fjall::Error::Io(full())),
            Some(DiskRecovery::FreeSpace)
        );
        let by_a_table = fjall::Error::Storage(fjall::LsmError::Io(full()));
        assert_eq!(recovery_after(&health, by_a_table), Some(DiskRecovery::FreeSpace));
        assert_eq!(recovery_after(&health, fjall::Error::Poisoned), Some(DiskRecovery::FreeSpace));
        // There may be room again before the next write finds out.
        free.store(101 * MIB, Ordering::Relaxed);
        assert_eq!(recovery_after(&health, fjall::Error::Poisoned), Some(DiskRecovery::Reopen));
        assert_eq!(
            recovery_after(&health, fjall::Error::Unrecoverable),
            Some(DiskRecovery::Restart)
        );
        let broken = io::Error::other("input/output error");
        assert_eq!(recovery_after(&health, fjall::Error::Io(broken)), Some(DiskRecovery::Restart));
    }

    #[test]
    fn writes_resume_when_space_is_freed() {
        let (health, free) = disk_with_free_mib(99);
        assert!(health.reserve_space(1).is_err());
        free.store(101 * MIB, Ordering::Relaxed);
        assert_eq!(health.reserve_space(1), Ok(()));
    }
}
