//! Tracks disk failures and free space to decide whether writes are allowed.
//!
//! After a failed write or sync, the contents of the disk are unknown because the kernel drops the
//! dirty pages. The write is therefore not retried: the server keeps serving reads and rejects
//! writes until the log is reopened. That normally requires an agent restart. openraft restarts
//! automatically in two cases:
//!
//! - The disk was full, and space is available again.
//! - The database was poisoned without reporting a cause, as happens when one of its background
//!   threads hits a full disk.
//!
//! Writes are rejected before the disk is completely full, and accepted again once space is freed.
//! Free space is measured periodically. In between, admitted writes are subtracted from the last
//! measurement, which is repeated when the estimate reaches the minimum.

use std::error::Error;
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use fs_err::{self as fs, File};
use lictor_base::model::limits::PROPOSED_BYTES_MAX;
use lictor_base::platform::files::disk_usage;
use lictor_state::cluster::ProposeError;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::raft::stall::{StallTracker, disk_hung_message};
use crate::raft::store::DatabasePoisonedError;

pub(in crate::raft) struct DiskHealth {
    /// The first failure since the log was opened.
    failure: watch::Sender<Option<DiskFailure>>,
    pub(in crate::raft) stalls: StallTracker,
    /// The directory for test writes that check for free space, or `None` if there is no disk.
    data_dir: Option<PathBuf>,
    /// Measures the free space in bytes. Returns `None` if it cannot be determined.
    free_space: Box<dyn Fn() -> Option<u64> + Send + Sync>,
    /// Writes are rejected if they would leave less free space than this.
    free_bytes_min: u64,
    /// When the free disk space was last measured, and the measured bytes minus those reserved for
    /// commands since then.
    free_space_cache: Mutex<Option<(Instant, u64)>>,
}

struct DiskFailure {
    reason: String,
    at: Instant,
    recovery: DiskRecovery,
}

/// The condition for resuming writes after a disk failure.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::raft) enum DiskRecovery {
    /// Disk space must be freed.
    FreeSpace,
    /// The database must be reopened. The server does that itself, without an agent restart.
    Reopen,
    /// The agent must be restarted.
    Restart,
}

impl DiskHealth {
    pub(in crate::raft) fn new(data_dir: Option<PathBuf>, free_bytes_min: u64) -> Self {
        let cached = data_dir.clone();
        let health = Self::with_free_space_probe(free_bytes_min, move || {
            // Writes are allowed while the free space is unknown.
            disk_usage(cached.as_ref()?).ok()?.known_available_bytes()
        });
        Self { data_dir, ..health }
    }

    pub(in crate::raft) fn with_free_space_probe(
        free_bytes_min: u64,
        free_space: impl Fn() -> Option<u64> + Send + Sync + 'static,
    ) -> Self {
        let failure = watch::Sender::new(None);
        let cached = Mutex::new(None);
        Self {
            failure,
            stalls: StallTracker::default(),
            data_dir: None,
            free_space: Box::new(free_space),
            free_bytes_min,
            free_space_cache: cached,
        }
    }

    /// Records a disk failure after which writes resume only when the agent restarts. Only the
    /// first failure is kept, because later ones are its consequences.
    pub(in crate::raft) fn record_failure_requiring_restart(&self, reason: String) {
        self.store_failure_if_first(DiskFailure {
            reason,
            at: Instant::now(),
            recovery: DiskRecovery::Restart,
        });
    }

    /// Stops all writes until the agent restarts, for a reason other than a disk failure.
    pub(in crate::raft) fn halt_writes(&self, reason: String) {
        tracing::error!("stopped applying the log; reads continue: {reason}");
        let recovery = DiskRecovery::Restart;
        self.failure.send_replace(Some(DiskFailure { reason, at: Instant::now(), recovery }));
    }

    /// Records that the disk operation `operation` failed. `error` determines whether writes resume
    /// after space is freed, after the database is reopened, or only after an agent restart.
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
        self.store_failure_if_first(DiskFailure {
            reason: format!("{operation} failed: {error}"),
            at: Instant::now(),
            recovery,
        });
    }

    fn store_failure_if_first(&self, failure: DiskFailure) {
        self.failure.send_if_modified(|first| {
            if first.is_some() {
                return false;
            }
            let reason = &failure.reason;
            let until = failure.recovery.when_writes_resume_text();
            tracing::error!(reason, "the disk failed: reads continue, writes resume {until}");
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

    /// Returns whether the disk has failed or is stalled.
    pub(in crate::raft) fn is_failed_or_stalled(&self) -> bool {
        self.has_failed() || self.stalls.longest_current_stall().is_some()
    }

    pub(in crate::raft) fn time_since_failure(&self) -> Option<Duration> {
        self.failure.borrow().as_ref().map(|failure| failure.at.elapsed())
    }

    pub(in crate::raft) async fn wait_for_failure(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.failure.subscribe().wait_for(Option::is_some).await;
    }

    pub(in crate::raft) async fn wait_for_failure_or_stall(&self) {
        tokio::select! {
            biased;
            () = self.wait_for_failure() => {}
            () = self.stalls.wait_for_stall() => {}
        }
    }

    /// Returns the condition for resuming writes, or `None` if the disk has not failed.
    pub(in crate::raft) fn required_recovery(&self) -> Option<DiskRecovery> {
        self.failure.borrow().as_ref().map(|failure| failure.recovery)
    }

    /// Returns whether writes are being rejected for lack of disk space.
    pub(in crate::raft) fn is_disk_full(&self) -> bool {
        self.required_recovery() == Some(DiskRecovery::FreeSpace) || !self.has_free_space(0)
    }

    /// Waits until a full disk has a quarter of `free_bytes_min` free and accepts a test write.
    /// That is enough to restart openraft; the whole `free_bytes_min` is needed only to accept new
    /// writes as the leader.
    pub(in crate::raft) async fn wait_for_free_space(&self) {
        loop {
            tokio::time::sleep(SPACE_POLL_INTERVAL).await;
            if (self.free_space)().is_some_and(|free_bytes| free_bytes < self.free_bytes_min / 4) {
                continue;
            }
            let Some(data_dir) = self.data_dir.clone() else { return };
            if matches!(
                tokio::task::spawn_blocking(move || verify_free_space_by_writing(&data_dir)).await,
                Ok(Ok(()))
            ) {
                return;
            }
        }
    }

    /// Marks the current failure, if any, as requiring an agent restart.
    pub(in crate::raft) fn mark_failure_as_needing_restart(&self) {
        self.failure.send_modify(|failure| {
            if let Some(failure) = failure {
                failure.recovery = DiskRecovery::Restart;
            }
        });
    }

    /// Clears the failure before the log is reopened.
    pub(in crate::raft) fn clear_failure(&self) {
        self.failure.send_replace(None);
    }

    /// Checks that the disk is writable.
    ///
    /// # Errors
    /// Returns [`ProposeError::Storage`] if the disk has failed or is hung.
    pub(in crate::raft) fn ensure_writable(&self) -> Result<(), ProposeError> {
        self.write_rejection_error().map_or(Ok(()), Err)
    }

    /// Returns the error for a rejected write if the disk has failed or is hung.
    pub(in crate::raft) fn write_rejection_error(&self) -> Option<ProposeError> {
        let failure = self.failure.borrow();
        let failed = failure.as_ref().map(|failure| {
            storage_error(&failure.reason, failure.recovery.when_writes_resume_text())
        });
        failed.or_else(|| self.stalls.is_hung().then(disk_hung_error))
    }

    /// Returns whether `bytes` can be written while leaving the minimum free space.
    pub(in crate::raft) fn has_free_space(&self, bytes: u64) -> bool {
        self.ensure_free_space(bytes).is_ok()
    }

    /// Checks that `bytes` can be written while leaving the minimum free space.
    ///
    /// # Errors
    /// Returns [`ProposeError::Storage`] if there is not enough space.
    pub(in crate::raft) fn ensure_free_space(&self, bytes: u64) -> Result<(), ProposeError> {
        let needed_bytes = self.free_bytes_min.saturating_add(bytes);
        match (self.free_space)() {
            Some(free_bytes) if free_bytes < needed_bytes => {
                Err(disk_full_error(free_bytes, needed_bytes))
            }
            _ => Ok(()),
        }
    }

    /// Reserves disk space for a command of the given size.
    ///
    /// # Errors
    /// Returns [`ProposeError::Storage`] if the disk has failed or is full.
    pub(in crate::raft) fn reserve_space(&self, bytes: usize) -> Result<(), ProposeError> {
        self.ensure_writable()?;
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX).saturating_mul(WRITE_AMPLIFICATION);
        let mut cached = self.free_space_cache.lock();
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

/// Returns whether `error` means that the disk is full or a quota is exceeded.
pub(in crate::raft) fn is_storage_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Writes and removes a test file, to check that the reported free space is usable. A quota or a
/// lack of inodes can make it unusable.
fn verify_free_space_by_writing(data_dir: &Path) -> io::Result<()> {
    let path = data_dir.join("room");
    let written = File::create(&path).and_then(|mut file| {
        file.write_all(&vec![0; PROBE_FILE_BYTES])?;
        file.sync_data()
    });
    fs::remove_file(&path).and(written)
}

/// Builds the write error for a failure that requires an agent restart.
pub(in crate::raft) fn restart_required_error(reason: &str) -> ProposeError {
    storage_error(reason, AFTER_RESTART)
}

fn disk_hung_error() -> ProposeError {
    storage_error(&disk_hung_message(), "as soon as it answers")
}

fn storage_error(reason: &str, until: &str) -> ProposeError {
    ProposeError::Storage(format!("{reason}; reads continue, writes resume {until}"))
}

impl DiskRecovery {
    /// Returns the phrase that completes "writes resume …" in error messages.
    fn when_writes_resume_text(self) -> &'static str {
        match self {
            Self::FreeSpace => "as soon as there is space",
            Self::Reopen => "as soon as the database is open again",
            Self::Restart => AFTER_RESTART,
        }
    }
}

fn disk_full_error(free_bytes: u64, needed_bytes: u64) -> ProposeError {
    let free = free_bytes / MIB;
    let needed = needed_bytes / MIB;
    ProposeError::Storage(format!("disk is full: {free} MiB free, {needed} MiB needed"))
}

const AFTER_RESTART: &str = "only after a restart";

/// The number of copies of a command that can be on disk at once. The log and the catalog database
/// each write it to a journal and to a table.
const WRITE_AMPLIFICATION: u64 = 4;

/// The free disk space below which writes are rejected. It leaves room for all commands that have
/// been accepted but not yet written, which a free space measurement does not reflect.
pub(in crate::raft) const FREE_BYTES_MIN: u64 = WRITE_AMPLIFICATION * PROPOSED_BYTES_MAX as u64;

/// The size of the test file that checks for usable disk space.
const PROBE_FILE_BYTES: usize = 1024 * 1024;

/// How often a full disk is checked for free space.
const SPACE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a free space measurement stays valid. Other processes may fill the disk in the
/// meantime.
const FREE_SPACE_CACHE_TTL: Duration = Duration::from_millis(250);

const MIB: u64 = 1024 * 1024;

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;
    use crate::raft::store::to_io_error;

    /// Returns a `DiskHealth` with `free` MiB of free space, and a handle for changing that value.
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

    /// Returns the recovery action that `health` selects for a database error.
    fn recovery_after(health: &DiskHealth, error: fjall::Error) -> Option<DiskRecovery> {
        health.clear_failure();
        health.record_io_error("a write", &to_io_error(error));
        health.required_recovery()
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
        // A full disk makes fjall reject all later writes as "poisoned", and space may have been
        // freed by the time that error is seen.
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
