//! Keeps one server's audit records within a size and an age, and answers queries for them.
//!
//! All methods may block on the disk.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::time::Duration;

use lictor_base::model::limits::AUDIT_PAGE_BYTES_MAX;
use lictor_base::model::name::NodeName;
use lictor_base::model::report::audit::{AuditGap, AuditQuery, AuditRecord, AuditReport, GapCause};
use lictor_base::model::time::{Now, Rfc3339Time};
use lictor_state::audit::{AuditCategory, QueuedRecords, RecordSummary};

use crate::diagnostics::audit::index::AuditIndex;
use crate::diagnostics::audit::repeats::RepeatCounter;
use crate::diagnostics::audit::search::LineSearch;
use crate::diagnostics::audit::segments::SegmentedLog;

pub(super) struct AuditStore {
    settings: StoreSettings,
    logs: Vec<(SegmentedLog, RepeatCounter)>,
    /// The empty buffers that replace the queues next.
    batches: [QueuedRecords; AuditCategory::ALL.len()],
    index: AuditIndex,
    saved_index: Option<AuditIndex>,
    /// Nothing is saved until the files have been read, or it could overwrite them.
    loaded: Option<io::Result<()>>,
}

#[derive(Clone)]
pub(super) struct StoreSettings {
    /// `None` to keep the records in memory.
    pub(super) dir: Option<PathBuf>,
    pub(super) server: NodeName,
    pub(super) bytes_max: u64,
    pub(super) retention: Duration,
    pub(super) started: Now,
}

/// The newest records that match a query, with the lengths of their lines.
#[derive(Default)]
struct Page {
    records: Vec<(AuditRecord, usize)>,
    bytes: usize,
    next_until: Option<Rfc3339Time>,
}

impl AuditStore {
    pub(super) fn new(settings: StoreSettings) -> Self {
        let bytes_max = settings.bytes_max.saturating_sub(INDEX_BYTES_MAX);
        let logs = AuditCategory::ALL.map(|it| {
            let log = SegmentedLog::new(it, settings.dir.clone(), it.share_of(bytes_max));
            (log, RepeatCounter::default())
        });
        let started = Rfc3339Time(settings.started);
        let index = AuditIndex { began: started, alive: started, ..AuditIndex::default() };
        let batches = Default::default();
        Self { settings, logs: logs.into(), batches, index, saved_index: None, loaded: None }
    }

    pub(super) fn load_once(&mut self) {
        if self.loaded.is_none() {
            self.loaded = Some(self.load());
            self.delete_old_segments(self.settings.started);
        }
    }

    pub(super) fn add_queued(&mut self, swap_queue: impl Fn(AuditCategory, &mut QueuedRecords)) {
        let span_max = self.segment_span_max();
        let mut latest = self.settings.started;
        for ((log, repeats), batch) in self.logs.iter_mut().zip(&mut self.batches) {
            swap_queue(log.category, batch);
            // This frees the buffer after a flood.
            batch.records.shrink_to(4 * batch.records.len());
            for record in batch.records.drain(..).filter_map(|it| repeats.add(it)) {
                latest = latest.max(record.time.0);
                log.append(&record, span_max);
            }
            if let Some(lost) = batch.overflow.take() {
                self.index.add_gap(self.settings.describe_loss(GapCause::Dropped, log, lost));
            }
        }
        self.delete_old_segments(latest);
    }

    /// A server that leaves the cluster takes its records along.
    pub(super) fn track_servers(&mut self, servers: BTreeSet<NodeName>, now: Now) {
        if servers.is_empty() {
            return;
        }
        for server in std::mem::replace(&mut self.index.servers, servers) {
            if !self.index.servers.contains(&server) {
                self.index.add_gap(AuditGap::new(&server, GapCause::Removed, now));
            }
        }
        // A server that has returned reports its own gaps.
        let AuditIndex { gaps, servers, .. } = &mut self.index;
        gaps.retain(|it| it.cause != GapCause::Removed || !servers.contains(&it.server));
    }

    /// Writes the counted repeats, deletes what has expired, and retries a failed load.
    pub(super) fn maintain(&mut self, now: Now) {
        self.loaded.take_if(|it| it.is_err());
        self.load_once();
        self.write_repeats(now);
        self.logs.iter_mut().for_each(|(_, repeats)| repeats.forget_idle());
        self.index.forget_gaps_before(now.before(self.settings.retention));
        self.index.alive = Rfc3339Time(now);
    }

    pub(super) fn close(&mut self, now: Now) {
        self.maintain(now);
        self.index.is_closed = true;
    }

    pub(super) fn save(&mut self, can_write: bool) -> io::Result<()> {
        if let Some(Err(error)) = &self.loaded {
            return Err(io::Error::new(error.kind(), error.to_string()));
        }
        if !can_write {
            return Ok(());
        }
        // An operator may have deleted the directory.
        self.save_files().or_else(|_| {
            self.saved_index = None;
            self.create_dir().and_then(|()| self.save_files())
        })
    }

    /// If `sees_all`, then `is_visible` need not be called for the records of other targets.
    pub(super) fn read(
        &mut self,
        query: &AuditQuery,
        now: Now,
        sees_all: bool,
        mut is_visible: impl FnMut(&AuditRecord) -> bool,
    ) -> AuditReport {
        self.write_repeats(now);
        let server = &self.settings.server;
        let cutoff = now.before(self.settings.retention);
        let mut gaps = self.index.gaps.clone();
        let began = self.index.began.0;
        let expired = cutoff.max(self.index.expired.0);
        gaps.push(if expired < began {
            AuditGap::new(server, GapCause::NotStarted, began)
        } else {
            AuditGap::new(server, GapCause::Expired, expired)
        });
        gaps.retain(|it| query.overlaps(it.from.unwrap_or_default().0, it.until.0));
        let query = AuditQuery { from: query.from.max(cutoff), ..query.clone() };
        let all = self.logs.iter().flat_map(|(log, _)| log.segments().map(move |it| (log, it)));
        let mut segments: Vec<_> =
            all.filter(|(_, it)| query.overlaps(it.summary.first, it.summary.last)).collect();
        segments.retain(|(_, it)| it.targets.may_match(&query, sees_all));
        segments.sort_by_key(|(_, it)| Reverse(it.summary.last));
        let search = LineSearch::new(&query, sees_all);
        let mut page = Page::default();
        for (log, segment) in segments {
            if Some(Rfc3339Time(segment.summary.last)) <= page.next_until {
                break;
            }
            let count = segment.read(search.as_ref(), |record, bytes| {
                // The caller learns whether a record was hidden. That must not depend on the names
                // in the query, or it could guess a hidden one letter by letter.
                if query.matches_any_target(&record)
                    && is_visible(&record)
                    && query.matches_target(&record.change)
                {
                    page.add(record, bytes);
                }
            });
            if 0 < count {
                let lost = RecordSummary { count, ..segment.summary };
                gaps.push(self.settings.describe_loss(GapCause::Damaged, log, lost));
            }
            page.truncate();
        }
        let records = page.records.into_iter().map(|(record, _)| record).collect();
        AuditReport { records, gaps, next_until: page.next_until }
    }

    fn load(&mut self) -> io::Result<()> {
        self.create_dir()?;
        let Some(dir) = &self.settings.dir else { return Ok(()) };
        let paths: Vec<_> = fs_err::read_dir(dir)?.flatten().map(|it| it.path()).collect();
        let earlier = AuditIndex::load(dir)?;
        for (log, _) in &mut self.logs {
            log.load(&paths)?;
        }
        let Some(AuditIndex { began, alive, expired, is_closed, servers, gaps }) = earlier else {
            return Ok(());
        };
        let cause = if is_closed { GapCause::Stopped } else { GapCause::Crashed };
        let restart = AuditGap::new(&self.settings.server, cause, self.settings.started);
        let recent = std::mem::replace(&mut self.index.gaps, gaps);
        for gap in [AuditGap { from: Some(alive), ..restart }].into_iter().chain(recent) {
            self.index.add_gap(gap);
        }
        self.index.began = began;
        self.index.expired = self.index.expired.max(expired);
        self.index.servers.extend(servers);
        Ok(())
    }

    fn create_dir(&self) -> io::Result<()> {
        let Some(dir) = self.settings.dir.as_ref().filter(|it| !it.is_dir()) else { return Ok(()) };
        std::fs::DirBuilder::new().mode(0o700).create(dir).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot create `{}`: {error}", dir.display()))
        })
    }

    fn save_files(&mut self) -> io::Result<()> {
        let Some(dir) = &self.settings.dir else { return Ok(()) };
        // The index must not claim a clean stop unless the records have been saved.
        for (log, _) in &mut self.logs {
            log.save()?;
        }
        if self.saved_index.as_ref() != Some(&self.index) {
            self.index.save(dir)?;
            self.saved_index = Some(self.index.clone());
        }
        Ok(())
    }

    fn write_repeats(&mut self, now: Now) {
        let span_max = self.segment_span_max();
        for (log, repeats) in &mut self.logs {
            repeats.take_repeats().iter().for_each(|it| log.append(it, span_max));
        }
        self.delete_old_segments(now);
    }

    fn delete_old_segments(&mut self, now: Now) {
        let cutoff = now.before(self.settings.retention);
        for (log, _) in &mut self.logs {
            while let Some(deleted) = log.delete_oldest(cutoff) {
                if deleted.last < cutoff {
                    self.index.expired = self.index.expired.max(Rfc3339Time(deleted.last));
                } else {
                    let gap = self.settings.describe_loss(GapCause::Dropped, log, deleted);
                    self.index.add_gap(gap);
                }
            }
        }
    }

    /// An expired record stays on disk for at most this long.
    fn segment_span_max(&self) -> Duration {
        (self.settings.retention / 16).max(Duration::from_secs(1))
    }
}

impl StoreSettings {
    fn describe_loss(&self, cause: GapCause, log: &SegmentedLog, lost: RecordSummary) -> AuditGap {
        AuditGap {
            from: Some(Rfc3339Time(lost.first)),
            count: Some(lost.count),
            category: Some(log.category.as_str().to_owned()),
            ..AuditGap::new(&self.server, cause, lost.last)
        }
    }
}

impl Page {
    fn add(&mut self, record: AuditRecord, bytes: usize) {
        if self.next_until < Some(record.time) {
            self.records.push((record, bytes));
            self.bytes += bytes;
        }
    }

    /// Never separates the records of one millisecond, because the next page begins at a time.
    fn truncate(&mut self) {
        if self.bytes <= AUDIT_PAGE_BYTES_MAX {
            return;
        }
        self.records.sort_by_key(|(record, _)| record.time);
        let mut bytes = 0;
        let oldest = self.records.iter().rev().find(|(_, more)| {
            bytes += more;
            AUDIT_PAGE_BYTES_MAX < bytes
        });
        let Some(oldest) = oldest.map(|(record, _)| record.time) else { return };
        self.records.retain(|(record, _)| oldest <= record.time);
        self.bytes = self.records.iter().map(|(_, bytes)| bytes).sum();
        self.next_until = Some(Rfc3339Time(oldest.0.before(Duration::from_millis(1))));
    }
}

/// The part of the size limit that is left for the index and its temporary copy.
const INDEX_BYTES_MAX: u64 = 64 * 1024;
