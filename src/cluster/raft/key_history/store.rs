//! Saves the queued changes, and keeps the history within its limits.
//!
//! Rows are only ever inserted, which needs no lookup. A compaction copies the retained ones to a new
//! database, so it also erases the others' bytes. It starts before the files can reach half of the
//! configured size, and copies at most three eighths. It usually retains a quarter.

use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::name::KvPrefix;
use lictor_base::model::number::Revision;
use lictor_base::model::report::key_history::{
    KeyGapCause, KeyHistoryGap, KeyHistoryQuery, KeyHistoryReport, KeyScope,
};
use lictor_base::model::time::Now;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::Catalog;
use lictor_state::key_history::{
    Coverage, HistoryReader, KeyHistorySettings, Retention, SizeCutoff,
};
use serde::{Deserialize, Serialize};

use crate::raft::error::catch_io_panic;
use crate::raft::health::DiskHealth;
use crate::raft::key_history::queue::ChangeQueue;
use crate::raft::key_history::rows::{Rows, remove_database};

pub(super) struct HistoryStore {
    /// `None` if the history is in memory.
    location: Option<StoreLocation>,
    /// `None` until the first save, and after an error.
    rows: Option<Rows>,
    meta: StoreMeta,
    is_synced: bool,
    is_closed: bool,
    /// Whether a query has failed. A compaction then shows whether the rows are damaged.
    is_suspect: bool,
    failing_since: Option<Now>,
}

pub(super) struct StoreLocation {
    pub(super) path: PathBuf,
    pub(super) raft_id: u64,
    pub(super) health: Arc<DiskHealth>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Compaction {
    Allowed,
    Deferred,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct StoreMeta {
    /// A server gets a new ID with a new log, to which older rows do not belong.
    raft_id: u64,
    coverage: Coverage,
    /// The time of the oldest row.
    oldest: Option<Now>,
    /// The settings of the last compaction, or `None` if values have been forgotten since.
    compacted_with: Option<KeyHistorySettings>,
}

impl HistoryStore {
    pub(super) fn new(location: Option<StoreLocation>) -> Self {
        Self {
            location,
            rows: None,
            meta: StoreMeta::default(),
            is_synced: true,
            is_closed: false,
            is_suspect: false,
            failing_since: None,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.rows.is_some()
    }

    /// Saves `batch`. If that fails, `batch` can be saved again.
    pub(super) fn save(
        &mut self,
        batch: &mut ChangeQueue,
        retention: &Retention<'_>,
        compaction: Compaction,
    ) -> io::Result<()> {
        if self.is_closed {
            return Err(io::Error::other("the server is stopping"));
        }
        // An error drops the rows, so the next save reads them and the metadata from disk again.
        let rows = self.rows.take();
        self.rows = Some(catch_io_panic(|| {
            let mut rows = rows.map_or_else(|| self.open(retention), Ok)?;
            expand_forgets(&rows, batch, retention)?;
            batch.condense(retention);
            if self.meta.coverage.position < batch.start.revision {
                rows = self.restart(rows, batch)?;
            }
            if self.meta.coverage.position < batch.end.revision {
                rows = self.append(rows, batch, retention, compaction)?;
            }
            if compaction == Compaction::Allowed && self.is_compaction_due(retention) {
                let size = retention.settings.bytes_max / 8 * 3;
                rows = self.compact(rows, retention, &(size..=size))?;
            }
            Ok(rows)
        })?);
        if compaction == Compaction::Allowed {
            self.failing_since = None;
        }
        Ok(())
    }

    /// Makes the saved changes survive a power loss.
    pub(super) fn sync(&mut self) {
        if !std::mem::replace(&mut self.is_synced, true) {
            // The next save opens the database again, and notices what it has lost.
            self.rows.take_if(|rows| rows.sync().is_err());
        }
    }

    /// Discards the history once it has failed for a while, and returns whether it did.
    pub(super) fn record_failure(&mut self, error: &io::Error, now: Now) -> bool {
        if self.is_closed {
            return false;
        }
        let since = *self.failing_since.get_or_insert_with(|| {
            tracing::warn!(%error, "cannot save the history of keys");
            now
        });
        if now.since(since) < FAILURE_TIME_MAX {
            return false;
        }
        if self
            .location
            .as_ref()
            .is_some_and(|it| it.path.exists() && remove_database(&it.path).is_ok())
        {
            tracing::warn!(%error, "discarded the history of keys, which could not be saved");
        }
        self.is_suspect = false;
        true
    }

    pub(super) fn close(&mut self) {
        self.is_closed = true;
        self.rows = None;
    }

    pub(super) fn list_gaps(
        &self,
        scope: &KeyScope,
        retention: &Retention<'_>,
    ) -> Vec<KeyHistoryGap> {
        self.meta.coverage.list_gaps(scope, retention)
    }

    /// Must follow a successful save.
    pub(super) fn answer(
        &mut self,
        query: &KeyHistoryQuery,
        catalog: &Catalog,
        acl: &Authorizer,
        retention: &Retention<'_>,
    ) -> io::Result<KeyHistoryReport> {
        let is_current = catalog.table_revisions().kv <= self.meta.coverage.position;
        let rows = self.rows.as_ref().filter(|_| is_current);
        let rows = rows.ok_or_else(|| io::Error::other("it lacks the latest changes"))?;
        let scope = query.scope();
        let reader = HistoryReader { catalog, acl, gaps: self.list_gaps(&scope, retention) };
        let report = catch_io_panic(|| {
            let mut result = Ok(());
            let keys = rows.scan(&scope, query.cursor(), retention);
            let mut keys = keys.map_while(|it| it.map_err(|error| result = Err(error)).ok());
            let report = reader.answer(query, &mut keys);
            drop(keys);
            result.map(|()| report)
        });
        self.is_suspect |= report.is_err();
        report
    }

    /// The database is created only with the first change, because many clusters have no keys.
    fn open(&mut self, retention: &Retention<'_>) -> io::Result<Rows> {
        let raft_id = self.location.as_ref().map_or(0, |it| it.raft_id);
        let compacted_with = Some(retention.settings.clone());
        self.meta = StoreMeta { raft_id, compacted_with, ..StoreMeta::default() };
        let mut rows = Rows::default();
        if let Some(StoreLocation { path, .. }) = &self.location {
            match Rows::open::<StoreMeta>(path)?.filter(|(_, meta)| meta.raft_id == raft_id) {
                Some(stored) => (rows, self.meta) = stored,
                None => remove_database(path)?,
            }
        }
        self.meta.coverage.update_exclusions(retention.settings, retention.now);
        Ok(rows)
    }

    /// Discards the rows, which lack changes before `batch`.
    fn restart(&mut self, rows: Rows, batch: &ChangeQueue) -> io::Result<Rows> {
        drop(rows);
        self.location.as_ref().map_or(Ok(()), |it| remove_database(&it.path))?;
        let cause = match batch.start_cause {
            KeyGapCause::Interrupted if self.meta.coverage.position == Revision(0) => {
                KeyGapCause::NotStarted
            }
            cause => cause,
        };
        self.meta.coverage.restart(batch.start.revision, batch.start.time, cause);
        self.meta.oldest = None;
        Ok(Rows::default())
    }

    fn append(
        &mut self,
        mut rows: Rows,
        batch: &ChangeQueue,
        retention: &Retention<'_>,
        compaction: Compaction,
    ) -> io::Result<Rows> {
        let eighth = retention.settings.bytes_max / 8;
        let needed = Rows::estimate_growth(batch.bytes());
        let growth = needed + rows.estimate_background_growth();
        if compaction == Compaction::Allowed && rows.measure_bytes()? + growth > 4 * eighth {
            let size = (2 * eighth).saturating_sub(needed)..=(3 * eighth).saturating_sub(needed);
            rows = self.compact(rows, retention, &size)?;
        }
        self.ensure_free_space(needed + rows.estimate_background_growth())?;
        if let Some(location) = &self.location {
            rows = rows.move_to_disk(&location.path)?;
        }
        // After a restart, the log repeats changes that are stored already.
        let position = self.meta.coverage.position;
        let changes = batch.changes.iter().filter(|(_, it)| it.revision > position);
        self.meta.coverage.position = batch.end.revision;
        self.meta.oldest = changes.clone().map(|(_, it)| it.time).chain(self.meta.oldest).min();
        if batch.forgets.iter().any(|(_, it)| it.revision > position) {
            self.meta.compacted_with = None;
        }
        self.is_synced = false;
        rows.insert(&mut changes.clone(), batch.bytes(), &self.meta)?;
        Ok(rows)
    }

    fn is_compaction_due(&self, retention: &Retention<'_>) -> bool {
        let overdue = retention.expiry().before(retention.settings.retention / 8);
        self.is_suspect
            || self.meta.compacted_with.as_ref() != Some(retention.settings)
            || self.meta.oldest.is_some_and(|oldest| oldest < overdue)
    }

    /// Deletes the rows that are not retained, and then the oldest ones beyond `size`.
    fn compact(
        &mut self,
        rows: Rows,
        retention: &Retention<'_>,
        size: &RangeInclusive<u64>,
    ) -> io::Result<Rows> {
        self.ensure_free_space(rows.measure_bytes()?.min(*size.end()))?;
        let mut sizes = SizeCutoff::default();
        for stored in rows.scan(&KeyScope::Prefix(KvPrefix::new("")), None, retention) {
            let (key, changes) = stored?;
            for change in &changes {
                sizes.add(&key, change);
            }
        }
        let mut retention = *retention;
        let meta = &mut self.meta;
        meta.coverage.extend_gap(retention.expiry(), KeyGapCause::Expired);
        if let Some((revision, time)) = sizes.find(size) {
            retention.cutoff = revision;
            meta.coverage.extend_gap(time, KeyGapCause::SizeLimit);
        }
        meta.oldest = sizes.oldest;
        meta.compacted_with = Some(retention.settings.clone());
        let rows = rows.rewrite(&retention, meta)?;
        self.is_suspect = false;
        Ok(rows)
    }

    /// The disk's reserve belongs to Raft.
    fn ensure_free_space(&self, bytes: u64) -> io::Result<()> {
        let is_full = self.location.as_ref().is_some_and(|it| !it.health.has_free_space(bytes));
        if is_full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }
}

/// Adds a change to `batch` for each key whose values are to be forgotten.
fn expand_forgets(
    rows: &Rows,
    batch: &mut ChangeQueue,
    retention: &Retention<'_>,
) -> io::Result<()> {
    for (scope, forget) in &batch.forgets {
        let queued = batch
            .changes
            .iter()
            .filter(|(key, it)| scope.contains(key) && it.revision < forget.revision);
        let mut keys: BTreeSet<_> = queued.map(|(key, _)| key.clone()).collect();
        for stored in rows.scan(scope, None, retention) {
            keys.insert(stored?.0);
        }
        batch.changes.extend(keys.into_iter().map(|key| (key, forget.clone())));
    }
    Ok(())
}

/// A shorter failure, such as a lack of file descriptors, loses nothing.
const FAILURE_TIME_MAX: Duration = Duration::from_secs(60);
