//! Stores the audit records of one category as JSON lines, in files that are deleted oldest first.
//!
//! Lines that cannot be saved stay in memory, and count towards the same size limit.

use std::collections::VecDeque;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use fs_err::OpenOptions;
use fs_err::os::unix::fs::OpenOptionsExt as _;
use lictor_base::model::report::audit::AuditRecord;
use lictor_base::model::time::Now;
use lictor_state::audit::{AuditCategory, RecordSummary};

use crate::diagnostics::audit::search::{LineSearch, Targets};

pub(super) struct SegmentedLog {
    pub(super) category: AuditCategory,
    /// `None` without a data directory.
    dir: Option<PathBuf>,
    bytes_max: u64,
    /// Oldest first.
    segments: VecDeque<Segment>,
    /// The size of all segments.
    bytes: u64,
    next_number: u64,
    is_loaded: bool,
}

#[derive(Default)]
pub(super) struct Segment {
    path: Option<PathBuf>,
    pub(super) summary: RecordSummary,
    pub(super) targets: Targets,
    saved_bytes: u64,
    unsaved: Vec<u8>,
    /// Covers the saved and the unsaved bytes.
    checksum: crc32fast::Hasher,
}

impl SegmentedLog {
    pub(super) fn new(category: AuditCategory, dir: Option<PathBuf>, bytes_max: u64) -> Self {
        let segments = VecDeque::new();
        Self { category, dir, bytes_max, segments, bytes: 0, next_number: 1, is_loaded: false }
    }

    /// Finds this category's files among `paths`, and puts them before the segments in memory.
    pub(super) fn load(&mut self, paths: &[PathBuf]) -> io::Result<()> {
        if self.is_loaded {
            return Ok(());
        }
        let parse_number = |path: &Path| -> Option<u64> {
            let name = path.file_name()?.to_str()?.strip_prefix(self.category.as_str())?;
            name.strip_prefix('.')?.strip_suffix(".jsonl")?.parse().ok()
        };
        let mut files: Vec<_> =
            paths.iter().filter_map(|path| Some((parse_number(path)?, path))).collect();
        files.sort();
        let mut loaded = VecDeque::new();
        for (_, path) in &files {
            let lines = fs_err::read(path)?;
            let mut summary = RecordSummary::default();
            let mut targets = Targets::default();
            for (record, _) in parse_lines(&lines) {
                summary.add(&record);
                targets.add(&record);
            }
            // A crash may have torn the last line, which must not damage the next.
            let unsaved = Vec::from_iter(lines.last().filter(|it| **it != b'\n').map(|_| b'\n'));
            let path = Some((*path).clone());
            let saved_bytes = lines.len() as u64;
            let mut checksum = crc32fast::Hasher::new();
            checksum.update(&lines);
            checksum.update(&unsaved);
            loaded.push_back(Segment { path, summary, targets, saved_bytes, unsaved, checksum });
        }
        self.next_number = files.last().map_or(1, |(number, _)| number.saturating_add(1));
        self.is_loaded = true;
        loaded.append(&mut self.segments);
        self.bytes = loaded.iter().map(Segment::bytes).sum();
        self.segments = loaded;
        Ok(())
    }

    /// Starts a new segment if the last one is full, or began more than `span_max` ago.
    pub(super) fn append(&mut self, record: &AuditRecord, span_max: Duration) {
        let has_space = |it: &Segment| {
            it.bytes() < self.bytes_max / SEGMENTS_PER_LOG
                && record.time.0.since(it.summary.first) < span_max
        };
        if !self.segments.back().is_some_and(has_space) {
            self.segments.push_back(Segment::default());
        }
        let Some(segment) = self.segments.back_mut() else { return };
        let mut line = serde_json::to_vec(record).unwrap_or_default();
        line.push(b'\n');
        segment.checksum.update(&line);
        segment.unsaved.extend(&line);
        segment.summary.add(record);
        segment.targets.add(record);
        self.bytes += line.len() as u64;
    }

    /// Deletes the oldest segment if the log is too large, or if all its records are before `cutoff`.
    pub(super) fn delete_oldest(&mut self, cutoff: Now) -> Option<RecordSummary> {
        let is_due = self.bytes_max < self.bytes || self.segments.front()?.summary.last < cutoff;
        let oldest = is_due.then(|| self.segments.pop_front())??;
        self.bytes -= oldest.bytes();
        // After a failure, the next start finds the file and tries again.
        let _ = oldest.path.map(fs_err::remove_file);
        Some(oldest.summary)
    }

    pub(super) fn save(&mut self) -> io::Result<()> {
        let Some(dir) = &self.dir else { return Ok(()) };
        for segment in self.segments.iter_mut().filter(|it| !it.unsaved.is_empty()) {
            let path = segment.path.get_or_insert_with(|| {
                self.next_number += 1;
                dir.join(format!("{}.{:06}.jsonl", self.category.as_str(), self.next_number - 1))
            });
            let mut options = OpenOptions::new();
            let mut file = options.write(true).create(true).mode(0o600).open(&*path)?;
            // This overwrites what a failed attempt has left, and follows a deletion of the file.
            let offset = file.metadata()?.len().min(segment.saved_bytes);
            file.seek(SeekFrom::Start(offset))?;
            file.write_all(&segment.unsaved)?;
            self.bytes -= segment.saved_bytes - offset;
            segment.saved_bytes = offset + std::mem::take(&mut segment.unsaved).len() as u64;
        }
        Ok(())
    }

    pub(super) fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.segments.iter()
    }
}

impl Segment {
    /// Passes each record to `visit` with the length of its line. Returns the number of changes that
    /// could not be read. It may skip the lines that `search` does not find.
    pub(super) fn read(
        &self,
        search: Option<&LineSearch>,
        mut visit: impl FnMut(AuditRecord, usize),
    ) -> u64 {
        let mut lines = Vec::with_capacity(usize::try_from(self.bytes() + 1).unwrap_or(0));
        if let Some(Ok(file)) = self.path.as_ref().map(fs_err::File::open) {
            // The returned count reveals an error.
            let _ = file.take(self.saved_bytes).read_to_end(&mut lines);
        }
        let mut checksum = crc32fast::Hasher::new();
        checksum.update(&lines);
        checksum.update(&self.unsaved);
        lines.push(b'\n');
        lines.extend(&self.unsaved);
        // Only a damaged segment needs a count of all its records.
        let is_intact = checksum.finalize() == self.checksum.clone().finalize();
        if let Some(search) = search.filter(|_| is_intact) {
            search
                .find_lines(&lines)
                .flat_map(parse_lines)
                .for_each(|(it, bytes)| visit(it, bytes));
            return 0;
        }
        let mut missing = self.summary.count;
        for (record, bytes) in parse_lines(&lines) {
            missing = missing.saturating_sub(record.count);
            visit(record, bytes);
        }
        missing
    }

    fn bytes(&self) -> u64 {
        self.saved_bytes + self.unsaved.len() as u64
    }
}

fn parse_lines(lines: &[u8]) -> impl Iterator<Item = (AuditRecord, usize)> {
    let lines = lines.split(|byte| *byte == b'\n');
    lines.filter_map(|line| Some((serde_json::from_slice(line).ok()?, line.len())))
}

/// A full log drops this fraction of its records at once.
const SEGMENTS_PER_LOG: u64 = 8;
