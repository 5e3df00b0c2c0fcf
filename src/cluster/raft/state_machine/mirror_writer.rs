//! Keeper: applied changes → the mirror, some time after the writers got their answers.
//!
//! The log is what makes a write durable; the mirror only saves a start from applying all of it. So changes are
//! gathered, the longer the larger they are, and a row that changed a hundred times is written once. The mirror is synced
//! before openraft is told that a state is saved, which is what allows the log to be purged up to there.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lictor_base::model::lock::lock;
use lictor_base::supervise::spawn_blocking;
use lictor_state::catalog::reply::Changes;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::raft::error::catch_io_panic;
use crate::raft::health::DiskHealth;
use crate::raft::state_machine::log_sizes::LogSizeIndex;
use crate::raft::state_machine::mirror::{CatalogMirror, DirtyRows};
use crate::raft::state_machine::state::Replica;
use crate::raft::types::Raft;

/// What stands between machine and mirror; shared by both.
pub(in crate::raft) struct MirrorWriter {
    /// What is not in the mirror yet.
    pending: Mutex<PendingChanges>,
    /// Wakes the task: something is pending.
    changed: Notify,
    /// Wakes the task: so much is pending that it should not wait.
    flush_due: Notify,
    /// Wakes whoever has the log forget entries: the mirror contains more of them durably.
    pub(in crate::raft) snapshot_built: Notify,
    /// The mirror; nothing without a data dir and once closed. Held while it is written to.
    mirror: Mutex<Option<CatalogMirror>>,
    /// Whether there is a data dir.
    is_on_disk: bool,
    /// The number of the first batch of the mirror that a power loss may take.
    first_unsynced_seqno: std::sync::atomic::AtomicU64,
    /// Who is told that the disk failed.
    health: Arc<DiskHealth>,
    /// How many applied entries stay in the log before it is purged.
    purge_entries: u64,
    /// How many bytes of applied commands stay in the log before it is purged.
    purge_bytes: usize,
    /// How many bytes stay in the log for servers that are away briefly, and at most for any server.
    retention_bytes: (u64, u64),
}

/// What is not in the mirror yet.
#[derive(Default)]
struct PendingChanges {
    state: Replica,
    /// What changed since the last write.
    dirty: DirtyRows,
    /// Entries applied since the last write.
    entries: u64,
    /// Bytes of their commands.
    bytes: usize,
    /// Entries applied since the log was last purged.
    entries_in_log: u64,
    /// Bytes of commands applied since the log was last purged.
    bytes_in_log: usize,
    /// The sizes of entries.
    sizes: LogSizeIndex,
}

impl MirrorWriter {
    pub(in crate::raft) fn new(
        mirror: Option<CatalogMirror>,
        state: Replica,
        health: Arc<DiskHealth>,
    ) -> Self {
        // A log in memory is kept small; nobody starts from it.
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
            snapshot_built: Notify::new(),
            mirror: Mutex::new(mirror),
            is_on_disk,
            health,
            purge_entries,
            purge_bytes,
            retention_bytes,
        }
    }

    /// The same with a log that is purged after few entries, and perhaps of what other servers need.
    pub(in crate::raft) fn with_early_purge(self, purges_eagerly: bool) -> Self {
        let retention_bytes = if purges_eagerly { (0, 0) } else { RETENTION_IN_MEMORY };
        Self { purge_entries: 50, retention_bytes, ..self }
    }

    /// The newest applied state.
    pub(in crate::raft) fn latest_replica(&self) -> Replica {
        lock(&self.pending).state.clone()
    }

    /// Closes the mirror as it is. Returns the number of its first batch that a power loss may take.
    pub(in crate::raft) fn simulate_power_loss(&self) -> u64 {
        drop(lock(&self.mirror).take());
        self.first_unsynced_seqno.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Takes note of what applied entries changed.
    pub(in crate::raft) fn record_applied(
        &self,
        state: Replica,
        changes: Changes,
        entries: u64,
        bytes: usize,
    ) {
        let mut pending = lock(&self.pending);
        pending.dirty.add(changes, &state, &self.health);
        let index = state.position.applied.map_or(0, |applied| applied.index);
        let size =
            u64::try_from(bytes).unwrap_or(u64::MAX).saturating_add(entries * ENTRY_OVERHEAD_BYTES);
        pending.sizes.record(index, size);
        pending.state = state;
        pending.entries += entries;
        pending.bytes += bytes;
        pending.entries_in_log += entries;
        pending.bytes_in_log += bytes;
        let is_over_threshold = FLUSH_ENTRIES <= pending.entries || FLUSH_BYTES <= pending.bytes;
        let is_due = is_over_threshold || self.should_purge(&pending);
        drop(pending);
        self.changed.notify_one();
        if is_due {
            self.flush_due.notify_one();
        }
    }

    /// The last entries that the log may forget although other servers may need them: because servers that were away
    /// briefly do not, and because nobody may need more.
    pub(in crate::raft) fn purge_bounds(&self) -> (Option<u64>, Option<u64>) {
        let (tail_bytes, bytes_max) = self.retention_bytes;
        // A server that is behind is no reason to fill the disk.
        let bytes_max = if self.health.has_free_space(bytes_max) { bytes_max } else { tail_bytes };
        let pending = lock(&self.pending);
        (pending.sizes.index_before_tail(tail_bytes), pending.sizes.index_before_tail(bytes_max))
    }

    /// Whether the disk works that it writes to.
    pub(in crate::raft) fn health(&self) -> &Arc<DiskHealth> {
        &self.health
    }

    /// Writes what is pending to the mirror.
    async fn flush(self: &Arc<Self>) -> io::Result<()> {
        self.with_mirror(Self::write_pending).await
    }

    /// Writes what is pending to the mirror and makes it survive a power loss.
    pub(in crate::raft) async fn persist(self: &Arc<Self>) -> io::Result<()> {
        self.with_mirror(|writer, mirror| {
            let mirror = writer.write_pending(mirror)?;
            mirror.sync()?;
            writer
                .first_unsynced_seqno
                .store(mirror.next_seqno(), std::sync::atomic::Ordering::Relaxed);
            Ok(mirror)
        })
        .await
    }

    /// Takes a state that another server sent in the place of everything, durably.
    pub(in crate::raft) async fn install_snapshot(
        self: &Arc<Self>,
        state: Replica,
    ) -> io::Result<()> {
        let changes = Changes { is_full_reset: true, ..Changes::default() };
        self.record_applied(state, changes, 0, 0);
        self.persist().await
    }

    /// Closes the mirror with all that is pending in it.
    pub(in crate::raft) async fn close(self: &Arc<Self>) -> io::Result<()> {
        let result = if self.health.has_failed() { Ok(()) } else { self.persist().await };
        if !self.is_on_disk {
            return result;
        }
        let writer = Arc::clone(self);
        let close = spawn_blocking(move || drop(lock(&writer.mirror).take()));
        close.await.map_err(io::Error::other)?;
        result
    }

    /// Works for as long as it is polled: flushes, has the log purged, and keeps the mirror small.
    pub(in crate::raft) async fn run(self: Arc<Self>, raft: Raft) {
        let mut uncompacted_since = None;
        let mut next_flush_at = Instant::now();
        loop {
            let due = uncompacted_since.map_or_else(Instant::now, |since| since + COMPACT_DELAY);
            tokio::select! {
                // The clock first: there may always be another change.
                biased;
                () = tokio::time::sleep_until(due), if uncompacted_since.is_some() => {
                    if self.with_mirror(Self::compact).await.is_err() {
                        return;
                    }
                    uncompacted_since = None;
                    continue;
                }
                () = self.changed.notified() => {}
            }
            // Gathers for a while; an error here is the elapsed time.
            let end = next_flush_at.max(Instant::now() + FLUSH_DELAY);
            let _ = tokio::time::timeout_at(end, self.flush_due.notified()).await;
            let bytes = u64::try_from(lock(&self.pending).bytes).unwrap_or(u64::MAX);
            next_flush_at = Instant::now() + Duration::from_secs(bytes / FLUSH_BYTES_PER_SECOND);
            if self.flush().await.is_err() {
                return;
            }
            uncompacted_since.get_or_insert_with(Instant::now);
            if self.take_purge_due() && raft.trigger().snapshot().await.is_err() {
                return;
            }
        }
    }

    fn should_purge(&self, pending: &PendingChanges) -> bool {
        self.purge_entries <= pending.entries_in_log || self.purge_bytes <= pending.bytes_in_log
    }

    fn take_purge_due(&self) -> bool {
        let mut pending = lock(&self.pending);
        let should_purge = self.should_purge(&pending);
        if should_purge {
            pending.entries_in_log = 0;
            pending.bytes_in_log = 0;
        }
        should_purge
    }

    /// Runs `work` on a thread that may block; nothing to do without a mirror. After a fault there is none any more.
    async fn with_mirror<F>(self: &Arc<Self>, operation: F) -> io::Result<()>
    where
        F: FnOnce(&Self, CatalogMirror) -> io::Result<CatalogMirror> + Send + 'static,
    {
        if !self.is_on_disk {
            lock(&self.pending).take_dirty();
            return self.health.failure().map_or(Ok(()), |reason| Err(io::Error::other(reason)));
        }
        let writer = Arc::clone(self);
        let locked = move || {
            let mut slot = lock(&writer.mirror);
            // Under the lock: who waited for it behind a fault must not take the lost mirror for none.
            if let Some(reason) = writer.health.failure() {
                return Err(io::Error::other(reason));
            }
            let Some(mirror) = slot.take() else {
                lock(&writer.pending).take_dirty();
                return Ok(());
            };
            let mirror = catch_io_panic(|| operation(&writer, mirror)).inspect_err(|error| {
                // The log would go on, but could never be purged again and would fill the disk.
                writer.health.record_io_error("a write to the state", error);
            })?;
            *slot = Some(mirror);
            Ok(())
        };
        // All rows may have to be written.
        let bytes = || self.latest_replica().catalog.estimated_bytes();
        let done = self.health.stalls.track_bulk(spawn_blocking(locked), bytes).await;
        done.map_err(io::Error::other)?
    }

    fn write_pending(&self, mirror: CatalogMirror) -> io::Result<CatalogMirror> {
        let (state, dirty) = {
            let mut pending = lock(&self.pending);
            let dirty = pending.take_dirty();
            (pending.state.clone(), dirty)
        };
        mirror.write(&state, &dirty, &self.health)
    }

    fn compact(&self, mirror: CatalogMirror) -> io::Result<CatalogMirror> {
        mirror.compact_if_bloated(&self.latest_replica(), &self.health)
    }
}

impl PendingChanges {
    /// Counts everything as written; what was not.
    fn take_dirty(&mut self) -> DirtyRows {
        (self.entries, self.bytes) = (0, 0);
        std::mem::take(&mut self.dirty)
    }
}

/// How long changes gather before they are written.
const FLUSH_DELAY: Duration = Duration::from_millis(500);

/// How many entries gather before they are written.
const FLUSH_ENTRIES: u64 = 2_000;

/// How many bytes of commands gather before they are written.
const FLUSH_BYTES: usize = 4 * 1024 * 1024;

/// How many bytes are written in a second while nothing is urgent: what is overwritten meanwhile is never written here.
const FLUSH_BYTES_PER_SECOND: u64 = 4 * 1024;

/// How long after a change to look whether the mirror takes more of the disk than it should.
const COMPACT_DELAY: Duration = Duration::from_secs(10);

/// How many applied entries, and bytes of their commands, stay in a log on disk before it is purged.
const PURGE_ON_DISK: (u64, usize) = (8_192, 16 * 1024 * 1024);

/// The same for a log in memory.
const PURGE_IN_MEMORY: (u64, usize) = (2_048, 4 * 1024 * 1024);

/// How many bytes stay in a log on disk for servers that are away briefly, and at most for any server: more than others
/// write while a large state is sent.
const RETENTION_ON_DISK: (u64, u64) = (16 * 1024 * 1024, LogSizeIndex::BYTES_MAX);

/// The same for a log in memory.
const RETENTION_IN_MEMORY: (u64, u64) = (4 * 1024 * 1024, 64 * 1024 * 1024);

/// What an entry takes besides its command, in bytes.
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
        writer.with_mirror(|_, _| panic!("a table that makes no sense")).await.unwrap_err();
        let reason = health.failure().unwrap();
        assert!(reason.contains("a table that makes no sense"), "{reason}");
        writer.close().await.unwrap();
    }

    /// openraft has the log purged once a state counts as saved.
    #[tokio::test]
    async fn persist_queued_behind_failure_fails() {
        let dir = tempfile::tempdir().unwrap();
        let (mirror, state) = CatalogMirror::open(&dir.path().join("state")).unwrap();
        let writer =
            Arc::new(MirrorWriter::new(Some(mirror), state, Arc::new(DiskHealth::new(None, 0))));
        let (entered, has_entered) = tokio::sync::oneshot::channel();
        let (release, released) = std::sync::mpsc::channel::<()>();
        let failing = writer.with_mirror(move |_, _| {
            entered.send(()).unwrap();
            let _ = released.recv();
            panic!("a table that makes no sense")
        });
        let waiting = async {
            has_entered.await.unwrap();
            let mut tasks = tokio::task::JoinSet::new();
            let persisting = Arc::clone(&writer);
            tasks.spawn(async move { persisting.persist().await });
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
        let stuck = writer.with_mirror(move |_, mirror| {
            entered.send(()).unwrap();
            // Ends when the test drops the other end.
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
