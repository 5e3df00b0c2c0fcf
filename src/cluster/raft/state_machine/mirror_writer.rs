//! Writes applied changes to the mirror (the on-disk copy of the catalog) in the background.
//!
//! Writes are already durable in the Raft log, and the mirror only saves startup from replaying the
//! whole log. Changes can therefore be batched, so that a row that changes a hundred times is
//! written once. A larger batch delays the next one for longer. The mirror is synced before a
//! snapshot is reported to openraft, which allows the log to be purged up to that point.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::supervise::spawn_blocking;
use lictor_state::catalog::reply::Changes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::raft::error::catch_io_panic;
use crate::raft::health::DiskHealth;
use crate::raft::key_history::KeyHistory;
use crate::raft::state_machine::log_sizes::LogSizeIndex;
use crate::raft::state_machine::mirror::{CatalogMirror, DirtyRows};
use crate::raft::state_machine::state::Replica;
use crate::raft::types::Raft;

/// Buffers the state machine's changes and writes them to the on-disk catalog.
pub(in crate::raft) struct MirrorWriter {
    pending: Mutex<PendingChanges>,
    /// Wakes the writer task when changes are pending.
    changed: Notify,
    /// Wakes the writer task when so many changes are pending that it should flush immediately.
    flush_due: Notify,
    /// Starts the delay before the next check whether the database needs compaction.
    compaction_due: Notify,
    /// Wakes the log purger after the catalog has been synced for a snapshot.
    pub(in crate::raft) snapshot_built: Notify,
    /// The on-disk catalog, or `None` without a data dir or after closing. Locked for the duration
    /// of a write.
    mirror: Mutex<Option<CatalogMirror>>,
    is_on_disk: bool,
    /// Saved before the mirror, so that the log can refill it. `None` if it is turned off.
    pub(in crate::raft) key_history: Option<Arc<KeyHistory>>,
    /// The fjall sequence number of the first unsynced write batch, which a simulated power loss
    /// may discard.
    first_unsynced_seqno: std::sync::atomic::AtomicU64,
    health: Arc<DiskHealth>,
    /// The number of applied entries that triggers a log purge.
    purge_entries: u64,
    /// The total size of applied commands that triggers a log purge.
    purge_bytes: usize,
    /// Two sizes in bytes: the amount of log that is always retained so that a restarting server
    /// can catch up, and the maximum amount retained for a lagging server.
    retention_bytes: (u64, u64),
}

/// Applied changes that have not been written to the on-disk catalog yet.
#[derive(Default)]
struct PendingChanges {
    state: Replica,
    dirty: DirtyRows,
    /// The number of entries applied since the last write to disk.
    entries: u64,
    /// The size of the commands applied since the last write to disk.
    bytes: usize,
    /// The number of entries applied since the last log purge.
    entries_in_log: u64,
    /// The size of the commands applied since the last log purge.
    bytes_in_log: usize,
    /// The size of the commands applied since the last check for compaction.
    recent_bytes: usize,
    sizes: LogSizeIndex,
}

impl MirrorWriter {
    pub(in crate::raft) fn new(
        mirror: Option<CatalogMirror>,
        state: Replica,
        health: Arc<DiskHealth>,
    ) -> Self {
        // An in-memory log is never replayed at startup, so it uses smaller limits.
        let is_on_disk = mirror.is_some();
        let ((purge_entries, purge_bytes), retention_bytes) = if is_on_disk {
            (PURGE_ON_DISK, RETENTION_ON_DISK)
        } else {
            (PURGE_IN_MEMORY, RETENTION_IN_MEMORY)
        };
        Self {
            first_unsynced_seqno: mirror.as_ref().map_or(0, CatalogMirror::next_seqno).into(),
            pending: Mutex::new(PendingChanges { state, ..PendingChanges::default() }),
            changed: Notify::new(),
            flush_due: Notify::new(),
            compaction_due: Notify::new(),
            snapshot_built: Notify::new(),
            mirror: Mutex::new(mirror),
            is_on_disk,
            key_history: None,
            health,
            purge_entries,
            purge_bytes,
            retention_bytes,
        }
    }

    pub(in crate::raft) fn with_key_history(self, history: Option<KeyHistory>) -> Self {
        Self { key_history: history.map(Arc::new), ..self }
    }

    /// Makes the log purge after only a few entries, for tests. With `purges_eagerly`, no entries
    /// are retained for other servers.
    pub(in crate::raft) fn with_test_purge_threshold(self, purges_eagerly: bool) -> Self {
        let retention_bytes = if purges_eagerly { (0, 0) } else { RETENTION_IN_MEMORY };
        Self { purge_entries: 50, retention_bytes, ..self }
    }

    /// Returns the most recently applied state.
    pub(in crate::raft) fn latest_applied_state(&self) -> Replica {
        self.pending.lock().state.clone()
    }

    /// Closes the catalog database without flushing it, as a power loss would. Returns the fjall
    /// sequence number of the first write batch that was not synced.
    pub(in crate::raft) fn simulate_power_loss(&self) -> u64 {
        self.close_databases();
        self.first_unsynced_seqno.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Queues the changes of a batch of applied entries for writing to disk.
    pub(in crate::raft) fn queue_applied_changes(
        &self,
        state: Replica,
        changes: Changes,
        entries: u64,
        bytes: usize,
    ) {
        let mut pending = self.pending.lock();
        pending.dirty.mark_changed_rows(changes, &state, &self.health);
        let index = state.position.applied.map_or(0, |applied| applied.index);
        let size =
            u64::try_from(bytes).unwrap_or(u64::MAX).saturating_add(entries * ENTRY_OVERHEAD_BYTES);
        pending.sizes.record_applied_bytes(index, size);
        pending.state = state;
        pending.entries += entries;
        pending.bytes += bytes;
        pending.entries_in_log += entries;
        pending.bytes_in_log += bytes;
        pending.recent_bytes += bytes;
        let is_over_threshold = FLUSH_ENTRIES <= pending.entries || FLUSH_BYTES <= pending.bytes;
        let is_due = is_over_threshold || self.should_purge_log(&pending);
        drop(pending);
        self.changed.notify_one();
        if is_due {
            self.flush_due.notify_one();
        }
    }

    /// Returns two log indexes that limit purging, derived from the sizes in `retention_bytes`.
    ///
    /// Entries after the first index are always retained, so that a restarting server can catch up.
    /// Entries up to the second index are purged even if a lagging server needs them. An index is
    /// `None` if the log is smaller than the corresponding size.
    pub(in crate::raft) fn soft_and_hard_purge_indexes(&self) -> (Option<u64>, Option<u64>) {
        let (tail_bytes, bytes_max) = self.retention_bytes;
        // If disk space is low, do not retain extra entries for a lagging server.
        let bytes_max = if self.health.has_free_space(bytes_max) { bytes_max } else { tail_bytes };
        let pending = self.pending.lock();
        (
            pending.sizes.purge_index_retaining_bytes(tail_bytes),
            pending.sizes.purge_index_retaining_bytes(bytes_max),
        )
    }

    pub(in crate::raft) fn health(&self) -> &Arc<DiskHealth> {
        &self.health
    }

    /// Writes the pending changes to the database without syncing it.
    async fn flush(self: &Arc<Self>) -> io::Result<()> {
        self.save_key_history().await;
        self.run_on_catalog_database(Self::write_pending).await
    }

    /// Writes the pending changes to the database and syncs it.
    pub(in crate::raft) async fn flush_and_sync(self: &Arc<Self>) -> io::Result<()> {
        self.save_key_history().await;
        self.run_on_catalog_database(|writer, mirror| {
            let mirror = writer.write_pending(mirror)?;
            mirror.sync()?;
            writer.record_sync(&mirror);
            Ok(mirror)
        })
        .await
    }

    /// Durably replaces the whole on-disk catalog with a snapshot received from another server.
    pub(in crate::raft) async fn install_snapshot(
        self: &Arc<Self>,
        state: Replica,
    ) -> io::Result<()> {
        let changes = Changes { is_full_reset: true, ..Changes::default() };
        self.queue_applied_changes(state, changes, 0, 0);
        self.flush_and_sync().await
    }

    /// Persists the pending changes, unless the disk has failed, and closes the database.
    pub(in crate::raft) async fn close(self: &Arc<Self>) -> io::Result<()> {
        let result = if self.health.has_failed() { Ok(()) } else { self.flush_and_sync().await };
        if !self.is_on_disk {
            return result;
        }
        let writer = Arc::clone(self);
        let close = spawn_blocking(move || writer.close_databases());
        close.await.map_err(io::Error::other)?;
        result
    }

    fn close_databases(&self) {
        drop(self.mirror.lock().take());
        self.key_history.iter().for_each(|it| it.close());
    }

    async fn save_key_history(&self) {
        if let Some(history) = &self.key_history {
            history.save_before_mirror().await;
        }
    }

    /// Flushes changes, triggers log purges and compacts the database, until it is dropped or an
    /// operation fails.
    pub(in crate::raft) async fn run(self: Arc<Self>, raft: Raft) {
        tokio::select! {
            biased;
            () = self.compact_after_flushes() => {}
            () = self.flush_after_changes(raft) => {}
        }
    }

    async fn flush_after_changes(self: &Arc<Self>, raft: Raft) {
        let mut next_flush_at = Instant::now();
        loop {
            self.changed.notified().await;
            // Let changes accumulate until the deadline, unless a flush becomes due earlier.
            let end = next_flush_at.max(Instant::now() + FLUSH_DELAY);
            let _ = tokio::time::timeout_at(end, self.flush_due.notified()).await;
            let bytes = u64::try_from(self.pending.lock().bytes).unwrap_or(u64::MAX);
            next_flush_at = Instant::now() + Duration::from_secs(bytes / FLUSH_BYTES_PER_SECOND);
            if self.flush().await.is_err() {
                return;
            }
            self.compaction_due.notify_one();
            if self.reset_counters_if_purge_due() && raft.trigger().snapshot().await.is_err() {
                return;
            }
        }
    }

    async fn compact_after_flushes(self: &Arc<Self>) {
        loop {
            self.compaction_due.notified().await;
            tokio::time::sleep(COMPACT_DELAY).await;
            let is_quiet = std::mem::take(&mut self.pending.lock().recent_bytes) <= QUIET_BYTES_MAX;
            if self.compact(is_quiet).await.is_err() {
                return;
            }
            if !is_quiet {
                self.compaction_due.notify_one();
            }
        }
    }

    fn should_purge_log(&self, pending: &PendingChanges) -> bool {
        self.purge_entries <= pending.entries_in_log || self.purge_bytes <= pending.bytes_in_log
    }

    fn reset_counters_if_purge_due(&self) -> bool {
        let mut pending = self.pending.lock();
        let should_purge = self.should_purge_log(&pending);
        if should_purge {
            pending.entries_in_log = 0;
            pending.bytes_in_log = 0;
        }
        should_purge
    }

    /// Runs `operation` on a blocking thread, or does nothing if there is no database. If
    /// `operation` fails, the database stays closed.
    async fn run_on_catalog_database<F>(self: &Arc<Self>, operation: F) -> io::Result<()>
    where
        F: FnOnce(&Self, CatalogMirror) -> io::Result<CatalogMirror> + Send + 'static,
    {
        if !self.is_on_disk {
            self.pending.lock().take_dirty_rows();
            return self.health.failure().map_or(Ok(()), |reason| Err(io::Error::other(reason)));
        }
        let writer = Arc::clone(self);
        let locked = move || {
            let mut slot = writer.mirror.lock();
            // Check for a disk failure while holding the lock. A failed operation leaves `None` in
            // `mirror`, and without this check the code below would treat that as "nothing to
            // write" and report success.
            if let Some(reason) = writer.health.failure() {
                return Err(io::Error::other(reason));
            }
            let Some(mirror) = slot.take() else {
                writer.pending.lock().take_dirty_rows();
                return Ok(());
            };
            let mirror = catch_io_panic(|| operation(&writer, mirror)).inspect_err(|error| {
                // Record a failed catalog write as a disk failure, which stops all writes.
                // Otherwise the log, which can be purged only up to the on-disk catalog, would grow
                // until the disk is full.
                writer.health.record_io_error("a write to the state", error);
            })?;
            *slot = Some(mirror);
            Ok(())
        };
        // Any operation may rewrite the whole database, so the time after which it counts as
        // stalled depends on the catalog's size.
        let bytes = || self.latest_applied_state().catalog.estimated_bytes();
        let done =
            self.health.stalls.await_write_and_detect_stall(spawn_blocking(locked), bytes).await;
        done.map_err(io::Error::other)?
    }

    fn write_pending(&self, mirror: CatalogMirror) -> io::Result<CatalogMirror> {
        let (state, dirty) = {
            let mut pending = self.pending.lock();
            let dirty = pending.take_dirty_rows();
            (pending.state.clone(), dirty)
        };
        self.key_history.iter().for_each(|it| it.sync_before_mirror());
        let mirror = mirror.write(&state, &dirty, &self.health)?;
        if dirty.is_all_dirty {
            // The new database is synced, and has its own sequence numbers.
            self.record_sync(&mirror);
        }
        Ok(mirror)
    }

    fn record_sync(&self, mirror: &CatalogMirror) {
        self.first_unsynced_seqno.store(mirror.next_seqno(), std::sync::atomic::Ordering::Relaxed);
    }

    async fn compact(self: &Arc<Self>, is_quiet: bool) -> io::Result<()> {
        self.run_on_catalog_database(move |writer, mirror| {
            let state = writer.latest_applied_state();
            writer.key_history.iter().for_each(|it| it.sync_before_mirror());
            let health = &writer.health;
            let mirror = if is_quiet { mirror.shrink(&state, health)? } else { mirror };
            mirror.compact_if_bloated(&state, health)
        })
        .await
    }
}

impl PendingChanges {
    /// Takes the dirty rows and resets the flush counters.
    fn take_dirty_rows(&mut self) -> DirtyRows {
        self.entries = 0;
        self.bytes = 0;
        std::mem::take(&mut self.dirty)
    }
}

/// How long changes accumulate before they are written to disk.
const FLUSH_DELAY: Duration = Duration::from_millis(500);

/// The number of pending entries that triggers an immediate flush.
const FLUSH_ENTRIES: u64 = 2_000;

/// The total size of pending commands that triggers an immediate flush.
const FLUSH_BYTES: usize = 4 * 1024 * 1024;

/// Sets the pause after writing changes to the on-disk catalog: one second per this many bytes,
/// unless `FLUSH_ENTRIES` or `FLUSH_BYTES` is reached first. Pausing avoids writing values that are
/// soon overwritten.
const FLUSH_BYTES_PER_SECOND: u64 = 4 * 1024;

/// How long after a change to check whether the catalog database needs compaction.
const COMPACT_DELAY: Duration = Duration::from_secs(10);

/// A server is quiet if its commands have at most this size within `COMPACT_DELAY`.
const QUIET_BYTES_MAX: usize = 256 * 1024;

/// The entry count and total command size at which an on-disk log is purged.
const PURGE_ON_DISK: (u64, usize) = (8_192, 16 * 1024 * 1024);

/// The entry count and total command size at which an in-memory log is purged.
const PURGE_IN_MEMORY: (u64, usize) = (2_048, 4 * 1024 * 1024);

/// The bytes of an on-disk log that are always retained so that a restarting server can catch up,
/// and the most that are retained for a lagging server. The maximum exceeds the writes expected
/// during a large snapshot transfer.
const RETENTION_ON_DISK: (u64, u64) = (16 * 1024 * 1024, LogSizeIndex::BYTES_MAX);

/// The bytes of an in-memory log that are always retained so that a restarting server can catch up,
/// and the most that are retained for a lagging server.
const RETENTION_IN_MEMORY: (u64, u64) = (4 * 1024 * 1024, 64 * 1024 * 1024);

/// The approximate size of a log entry without its command.
const ENTRY_OVERHEAD_BYTES: u64 = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn database_panic_is_a_disk_failure() {
        let dir = tempfile::tempdir().unwrap();
        let (mirror, state) = CatalogMirror::open(&dir.path().join("state")).unwrap();
        let health = Arc::new(DiskHealth::new(None, 0));
        let writer = Arc::new(MirrorWriter::new(Some(mirror), state, Arc::clone(&health)));
        writer
            .run_on_catalog_database(|_, _| panic!("a table that makes no sense"))
            .await
            .unwrap_err();
        let reason = health.failure().unwrap();
        assert!(reason.contains("a table that makes no sense"), "{reason}");
        writer.close().await.unwrap();
    }

    /// A false success from `flush_and_sync` would let openraft purge entries that are not in the
    /// on-disk catalog.
    #[tokio::test]
    async fn persist_queued_behind_failure_fails() {
        let dir = tempfile::tempdir().unwrap();
        let (mirror, state) = CatalogMirror::open(&dir.path().join("state")).unwrap();
        let writer =
            Arc::new(MirrorWriter::new(Some(mirror), state, Arc::new(DiskHealth::new(None, 0))));
        let (entered, has_entered) = tokio::sync::oneshot::channel();
        let (release, released) = std::sync::mpsc::channel::<()>();
        let failing = writer.run_on_catalog_database(move |_, _| {
            entered.send(()).unwrap();
            let _ = released.recv();
            panic!("a table that makes no sense")
        });
        let waiting = async {
            has_entered.await.unwrap();
            let mut tasks = tokio::task::JoinSet::new();
            let persisting = Arc::clone(&writer);
            tasks.spawn(async move { persisting.flush_and_sync().await });
            tokio::task::yield_now().await;
            drop(release);
            tasks.join_next().await.unwrap().unwrap()
        };
        let (failed, persisted) = tokio::join!(failing, waiting);
        failed.unwrap_err();
        persisted.unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn hung_database_rejects_writes_until_it_recovers() {
        let dir = tempfile::tempdir().unwrap();
        let (mirror, state) = CatalogMirror::open(&dir.path().join("state")).unwrap();
        let health = Arc::new(DiskHealth::new(None, 0));
        let writer = Arc::new(MirrorWriter::new(Some(mirror), state, Arc::clone(&health)));
        let (entered, has_entered) = tokio::sync::oneshot::channel();
        let (release, released) = std::sync::mpsc::channel::<()>();
        let stuck = writer.run_on_catalog_database(move |_, mirror| {
            entered.send(()).unwrap();
            // Block until the test drops the sender.
            let _ = released.recv();
            Ok(mirror)
        });
        let hang = async {
            has_entered.await.unwrap();
            tokio::time::advance(Duration::from_secs(61)).await;
            health.stalls.wait_for_stall().await;
            assert!(health.ensure_writable().is_err());
            drop(release);
        };
        tokio::join!(stuck, hang).0.unwrap();
        assert_eq!(health.ensure_writable(), Ok(()));
        writer.close().await.unwrap();
    }
}
