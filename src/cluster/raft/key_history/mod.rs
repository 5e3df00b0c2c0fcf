//! Stores this server's [history of keys](lictor_state::key_history) in the database `key-history/`.
//!
//! ```text
//! apply ─► ChangeQueue ─► HistoryStore ─► Rows: fjall, or a map with `-dev`
//! ```
//!
//! # Invariants
//!
//! - A write only adds to the queue. It never waits for the database, and never fails because of it.
//! - The history is synced before the mirror is written, so the log entries that a restart applies
//!   again include every change that the history lacks. The mirror waits only briefly for that.
//! - A history that has missed a change is discarded, and names that gap.

mod queue;
mod rows;
mod store;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::kv::KvPair;
use lictor_base::model::name::KvKey;
use lictor_base::model::number::Revision;
use lictor_base::model::report::key_history::{
    KeyAction, KeyGapCause, KeyHistoryGap, KeyHistoryQuery, KeyHistoryReport, KeyScope,
};
use lictor_base::model::report::recent_changes::Attribution;
use lictor_base::model::time::Now;
use lictor_base::supervise::spawn_blocking;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::{Catalog, Command};
use lictor_state::key_history::{KeyChange, KeyHistorySettings, Retention, derive_changes};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use self::queue::ChangeQueue;
use self::store::{Compaction, HistoryStore, StoreLocation};
use crate::raft::health::DiskHealth;

#[derive(Clone)]
pub(in crate::raft) struct KeyHistoryOptions {
    pub(in crate::raft) settings: KeyHistorySettings,
    pub(in crate::raft) clock: fn() -> Now,
}

pub(in crate::raft) struct KeyHistory {
    options: KeyHistoryOptions,
    queue: Mutex<ChangeQueue>,
    /// Locked for the duration of a disk operation.
    store: Mutex<HistoryStore>,
    /// Wakes the task that saves the queue, which otherwise waits for the mirror's next write.
    save_due: Notify,
}

impl KeyHistory {
    /// Continues the history after `catalog`. The database is opened with the first save, so that it
    /// does not delay the server's start.
    pub(in crate::raft) fn on_disk(
        options: KeyHistoryOptions,
        catalog: &Catalog,
        (data_dir, raft_id): (&Path, u64),
        health: Arc<DiskHealth>,
    ) -> Self {
        let location = StoreLocation { path: data_dir.join(DIR_NAME), raft_id, health };
        Self::new(options, catalog, Some(location))
    }

    pub(in crate::raft) fn in_memory(mut options: KeyHistoryOptions) -> Self {
        options.settings.bytes_max = options.settings.bytes_max.min(MEMORY_BYTES_MAX);
        Self::new(options, &Catalog::default(), None)
    }

    fn new(options: KeyHistoryOptions, catalog: &Catalog, location: Option<StoreLocation>) -> Self {
        let mut queue = ChangeQueue::default();
        queue.skip_to(catalog, KeyGapCause::Interrupted);
        let store = Mutex::new(HistoryStore::new(location));
        Self { options, queue: Mutex::new(queue), store, save_due: Notify::new() }
    }

    /// Queues the effects of `command`, which is the last that `catalog` has applied.
    pub(in crate::raft) fn record_command(
        &self,
        catalog: &Catalog,
        command: &Command,
        replaced_keys: Vec<(KvKey, Option<Arc<KvPair>>)>,
        by: Option<Arc<Attribution>>,
    ) {
        let mut queue = self.queue.lock();
        if !queue.is_behind(catalog) {
            return;
        }
        match command {
            Command::Restore(_) => queue.skip_to(catalog, KeyGapCause::Restored),
            Command::KvLossRecord(_) => queue.skip_to(catalog, KeyGapCause::Recovered),
            Command::KvForget(forget) => {
                let change = KeyChange::new(catalog, KeyAction::Forget, by);
                queue.push_forget(catalog, forget.scope.clone(), change);
            }
            _ => {
                if queue.should_condense() {
                    queue.condense(&self.retention());
                }
                let changes = derive_changes(catalog, replaced_keys, by);
                queue.push(
                    catalog,
                    changes.filter(|(key, _)| !self.options.settings.is_excluded(key)),
                );
                if queue.is_small() {
                    return;
                }
            }
        }
        self.save_due.notify_one();
    }

    /// Notes that a snapshot from the leader has replaced the catalog.
    pub(in crate::raft) fn record_snapshot(&self, catalog: &Catalog) {
        self.queue.lock().skip_to(catalog, KeyGapCause::Interrupted);
        self.save_due.notify_one();
    }

    /// Applies the settings, deletes expired changes, and saves a queue that cannot wait.
    pub(in crate::raft) async fn run(self: Arc<Self>) {
        let interval =
            (self.options.settings.retention / 8).clamp(RETRY_DELAY, EXPIRY_INTERVAL_MAX);
        loop {
            let history = Arc::clone(&self);
            let save = move || history.save(&mut history.store.lock(), Compaction::Allowed);
            if matches!(spawn_blocking(save).await, Ok(Ok(()))) {
                let _ = timeout(interval, self.save_due.notified()).await;
            } else {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Saves the queue before a write to the mirror. A long compaction continues in the background.
    pub(in crate::raft) async fn save_before_mirror(self: &Arc<Self>) {
        if self.queue.lock().is_empty() {
            return;
        }
        let history = Arc::clone(self);
        let save = spawn_blocking(move || {
            let mut store = history.store.try_lock_for(MIRROR_DELAY_MAX)?;
            history.save(&mut store, Compaction::Allowed).ok()
        });
        let _ = timeout(MIRROR_DELAY_MAX, save).await;
    }

    /// Makes the history durable, with the few changes since [`Self::save_before_mirror`]. The caller
    /// counts the time toward a stall of the disk, so this gives up rather than doing long work.
    pub(in crate::raft) fn sync_before_mirror(&self) {
        if let Some(mut store) = self.store.try_lock_for(SYNC_DELAY_MAX) {
            let is_small = self.queue.lock().is_small();
            if is_small && store.is_open() && self.save(&mut store, Compaction::Deferred).is_ok() {
                store.sync();
            }
        }
    }

    /// Returns the gaps in `scope`. The longest comes first. This blocks.
    pub(in crate::raft) fn list_gaps(&self, scope: &KeyScope) -> io::Result<Vec<KeyHistoryGap>> {
        let mut store = self.store.lock();
        self.save(&mut store, Compaction::Allowed)?;
        Ok(store.list_gaps(scope, &self.retention()))
    }

    /// Answers a query for `catalog`, which must have been published before the call. This blocks.
    pub(in crate::raft) fn answer(
        &self,
        query: &KeyHistoryQuery,
        catalog: &Catalog,
        acl: &Authorizer,
    ) -> io::Result<KeyHistoryReport> {
        let mut store = self.store.lock();
        self.save(&mut store, Compaction::Allowed)?;
        store
            .answer(query, catalog, acl, &self.retention())
            .inspect_err(|_| self.save_due.notify_one())
    }

    /// Closes the database for good. This blocks.
    pub(in crate::raft) fn close(&self) {
        self.store.lock().close();
    }

    /// Moves the queue to the store. After an error, the changes stay in the queue, unless the store
    /// has failed for so long that it is discarded.
    fn save(&self, store: &mut HistoryStore, compaction: Compaction) -> io::Result<()> {
        let retention = self.retention();
        let mut batch = self.queue.lock().take();
        store.save(&mut batch, &retention, compaction).inspect_err(|error| {
            let is_discarded = store.record_failure(error, retention.now);
            let mut queue = self.queue.lock();
            if is_discarded {
                queue.blame_start(KeyGapCause::StorageFailed);
            } else {
                queue.put_back(batch);
            }
            self.save_due.notify_one();
        })
    }

    fn retention(&self) -> Retention<'_> {
        let KeyHistoryOptions { settings, clock } = &self.options;
        Retention { settings, now: clock(), cutoff: Revision(0) }
    }
}

/// Deletes the history in `data_dir`, which must not be open.
pub(in crate::raft) fn remove_key_history(data_dir: &Path) -> io::Result<()> {
    rows::remove_database(&data_dir.join(DIR_NAME))
}

const DIR_NAME: &str = "key-history";

const MEMORY_BYTES_MAX: u64 = 64 << 20;

const MIRROR_DELAY_MAX: Duration = Duration::from_secs(2);

const SYNC_DELAY_MAX: Duration = Duration::from_millis(250);

const RETRY_DELAY: Duration = Duration::from_secs(5);

const EXPIRY_INTERVAL_MAX: Duration = Duration::from_hours(1);

#[cfg(test)]
mod tests;
