//! Applies committed log entries to the catalog.
//!
//! Entries are applied in batches. One `View` is published per batch before the replies are sent,
//! so clients can read their own writes. Publishing is disabled until
//! [`StateMachine::start_publishing`] is called, so that readers never see older data than before a
//! restart.

pub(in crate::raft) mod state;

pub(in crate::raft) mod mirror;

pub(in crate::raft) mod mirror_writer;

mod log_sizes;

mod authors;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use lictor_base::supervise::block_in_place;
use lictor_state::catalog::apply::apply_at_level;
use lictor_state::catalog::history::CatalogVersion;
use lictor_state::catalog::reply::{Changes, Topic};
use lictor_state::catalog::{Catalog, Command, Reply};
use lictor_state::publish::ViewPublisher;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot, SnapshotMeta};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::raft::state_machine::authors::AuthorCache;
use crate::raft::state_machine::mirror_writer::MirrorWriter;
pub use crate::raft::state_machine::state::CatalogSnapshot;
use crate::raft::state_machine::state::Replica;
use crate::raft::telemetry::{SaturationMeter, record_apply_time};
use crate::raft::types::{Entry, LogId, StoredMembership, TypeConfig};

/// The state machine that openraft drives. It is owned by a single task and needs no lock.
pub(in crate::raft) struct StateMachine {
    state: Replica,
    publisher: Arc<ViewPublisher>,
    /// Whether applied entries are made visible to readers. It is `false` after startup, until the
    /// catalog has caught up.
    is_publishing: bool,
    /// The index of the last log entry in the catalog `View` that readers currently see.
    published_index: watch::Sender<u64>,
    /// Advances before readers can see an entry, whereas `published_index` advances afterwards.
    pub(in crate::raft) applying_index: Arc<AtomicU64>,
    mirror_writer: Arc<MirrorWriter>,
    authors: AuthorCache,
    saturation: SaturationMeter,
}

type RaftSnapshot = openraft::alias::SnapshotOf<TypeConfig, CatalogSnapshot>;

/// The effects of entries that have been applied but are not yet visible to readers.
#[derive(Default)]
struct ApplyBatch {
    changes: Changes,
    replies: Vec<(ApplyResponder<TypeConfig>, Reply)>,
    /// The number of entries in the batch.
    entries: u64,
    /// The total encoded size of the batch's commands.
    bytes: usize,
}

impl StateMachine {
    pub(in crate::raft) fn new(
        state: Replica,
        publisher: Arc<ViewPublisher>,
        mirror_writer: Arc<MirrorWriter>,
    ) -> Self {
        publisher.queue_version(CatalogVersion::from_snapshot(&state.catalog));
        Self {
            state,
            publisher,
            is_publishing: false,
            published_index: watch::Sender::new(0),
            applying_index: Arc::default(),
            mirror_writer,
            authors: AuthorCache::default(),
            saturation: SaturationMeter::new("consul.raft.thread.fsm.saturation"),
        }
    }

    /// Subscribes to the index of the last log entry that the published `View` contains.
    pub(in crate::raft) fn published_index(&self) -> watch::Receiver<u64> {
        self.published_index.subscribe()
    }

    /// Makes the current catalog, and every later change to it, visible to readers.
    pub(in crate::raft) fn start_publishing(&mut self) {
        self.is_publishing = true;
        self.publisher.publish_and_wake_all(self.state.view());
        self.update_published_index();
    }

    fn update_published_index(&self) {
        self.published_index
            .send_replace(self.state.position.applied.map_or(0, |applied| applied.index));
    }

    fn apply_entry(&mut self, entry: Entry, batch: &mut ApplyBatch) -> Reply {
        self.applying_index.store(entry.log_id.index, Ordering::Release);
        let revision = self.state.position.revision_at(entry.log_id.index);
        batch.entries += 1;
        self.state.position.applied = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => Reply::Done(revision),
            EntryPayload::Membership(membership) => {
                self.state.position.membership =
                    StoredMembership::new(Some(entry.log_id), membership);
                Reply::Done(revision)
            }
            EntryPayload::Normal(encoded) => {
                let catalog = &mut self.state.catalog;
                let now = encoded.timestamp();
                let started = Instant::now();
                let command = encoded.command();
                let level = encoded.level();
                let by = encoded.changed_by().map(|by| self.authors.describe(catalog, by));
                let (reply, mut changes) = if matches!(command, Command::Restore(_)) {
                    free_in_background(catalog);
                    self.authors = AuthorCache::default();
                    block_in_place(|| apply_at_level(catalog, revision, now, command, level))
                } else {
                    apply_at_level(catalog, revision, now, command, level)
                };
                if let Some(names) = command.metrics() {
                    record_apply_time(names, started.elapsed());
                }
                self.state
                    .position
                    .raise_revision_offset(revision, self.state.catalog.table_revisions().applied);
                let replaced_keys = std::mem::take(&mut changes.replaced_keys);
                if let Some(history) = &self.mirror_writer.key_history {
                    history.record_command(&self.state.catalog, command, replaced_keys, by.clone());
                }
                let has_rows = changes.topics.iter().any(|it| {
                    matches!(it, Topic::Node(_) | Topic::Service(_) | Topic::Maintenance)
                });
                if has_rows || changes.is_full_reset || !changes.invalidated_sessions.is_empty() {
                    let by = by.map(Arc::unwrap_or_clone);
                    let version = CatalogVersion::after_command(&self.state.catalog, &changes, by);
                    self.publisher.queue_version(version);
                }
                batch.changes.merge(changes);
                batch.bytes += encoded.bytes().len();
                reply
            }
        }
    }

    /// Makes the batch's changes visible to readers, sends its replies, and only then queues the
    /// changes for the on-disk catalog. Replies therefore never wait for that disk write.
    fn publish_batch_and_reply(&mut self, batch: ApplyBatch) {
        let ApplyBatch { changes, replies, entries, bytes } = batch;
        let count = u32::try_from(entries).unwrap_or(u32::MAX);
        metrics::gauge!("consul.raft.commitNumLogs").set(f64::from(count));
        if self.is_publishing {
            self.publisher.publish_changes(self.state.view(), &changes);
            self.update_published_index();
        }
        for (responder, reply) in replies {
            responder.send(reply);
        }
        self.mirror_writer.queue_applied_changes(self.state.clone(), changes, entries, bytes);
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = CatalogSnapshot;
    type SnapshotBuilder = CatalogSnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let position = &self.state.position;
        Ok((position.applied, position.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let started = Instant::now();
        let mut batch = ApplyBatch::default();
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            if matches!(&entry.payload, EntryPayload::Normal(encoded) if !encoded.is_supported()) {
                // Stop at an unsupported command. Skipping it would make this replica diverge
                // permanently.
                self.publish_batch_and_reply(batch);
                let reason = format!(
                    "log entry {} was written by a newer version of lictor: upgrade this server",
                    entry.log_id.index
                );
                self.mirror_writer.health().halt_writes(reason.clone());
                return Err(io::Error::other(reason));
            }
            let reply = self.apply_entry(entry, &mut batch);
            if let Some(responder) = responder {
                batch.replies.push((responder, reply));
            }
            if BATCH_ENTRIES_MAX <= batch.entries {
                self.publish_batch_and_reply(std::mem::take(&mut batch));
            }
        }
        if 0 < batch.entries {
            self.publish_batch_and_reply(batch);
        }
        self.saturation.record_busy_since(started);
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> CatalogSnapshotBuilder {
        CatalogSnapshotBuilder {
            state: self.state.clone(),
            mirror_writer: Arc::clone(&self.mirror_writer),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &openraft::alias::SnapshotMetaOf<TypeConfig>,
        snapshot: CatalogSnapshot,
    ) -> io::Result<()> {
        let mut state = Replica { catalog: snapshot.catalog, ..Replica::default() };
        state.position.applied = meta.last_log_id;
        state.position.membership = meta.last_membership.clone();
        state.position.index_base = snapshot.index_base;
        if let Some(history) = &self.mirror_writer.key_history {
            history.record_snapshot(&state.catalog);
        }
        self.mirror_writer.install_snapshot(state.clone()).await?;
        free_in_background(&self.state.catalog);
        self.state = state;
        self.authors = AuthorCache::default();
        self.publisher.queue_version(CatalogVersion::from_snapshot(&self.state.catalog));
        if self.is_publishing {
            self.publisher.publish_and_wake_all(self.state.view());
            self.update_published_index();
        }
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        // Return the current state rather than the last saved snapshot, which would keep deleted
        // data in memory.
        Ok(self.state.position.applied.is_some().then(|| self.state.clone().into_snapshot()))
    }
}

/// Builds a snapshot, first making its state durable on disk so that the log can be purged up to
/// it.
pub(in crate::raft) struct CatalogSnapshotBuilder {
    /// The state at the time the snapshot was requested.
    state: Replica,
    mirror_writer: Arc<MirrorWriter>,
}

impl RaftSnapshotBuilder<TypeConfig> for CatalogSnapshotBuilder {
    type SnapshotData = CatalogSnapshot;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        // The on-disk catalog may be newer than this snapshot, but must never be older.
        self.mirror_writer.flush_and_sync().await?;
        self.mirror_writer.snapshot_built.notify_one();
        Ok(self.state.clone().into_snapshot())
    }
}

impl Replica {
    fn into_snapshot(self) -> RaftSnapshot {
        let Self { catalog, position } = self;
        let meta =
            SnapshotMeta { last_log_id: position.applied, last_membership: position.membership };
        Snapshot { meta, snapshot: CatalogSnapshot { catalog, index_base: position.index_base } }
    }
}

/// Holds a large catalog that is about to be replaced until its readers have finished. Freeing it
/// takes seconds, which would otherwise stall the last reader: Raft, or a DNS thread.
fn free_in_background(catalog: &Catalog) {
    if LARGE_CATALOG_ROWS < catalog.object_count()
        || catalog.has_more_rows_than(LARGE_CATALOG_ROWS, &Topic::Services)
    {
        let catalog = catalog.clone();
        // Without a thread, the last reader frees the catalog.
        let _ = std::thread::Builder::new().name("free-catalog".to_owned()).spawn(move || {
            std::thread::sleep(READERS_GRACE);
            drop(catalog);
        });
    }
}

const LARGE_CATALOG_ROWS: usize = 20_000;

const READERS_GRACE: Duration = Duration::from_secs(5);

/// The maximum number of entries applied before their changes become visible to readers and their
/// replies are sent. It bounds the latency of the first write in a batch.
const BATCH_ENTRIES_MAX: u64 = 512;

#[cfg(test)]
mod tests;
