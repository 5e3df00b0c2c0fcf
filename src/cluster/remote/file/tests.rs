use lictor_base::model::name::ServiceName;
use tempfile::TempDir;

use super::*;

fn excerpt_change(name: &str, revision: u64) -> ExcerptChange {
    let excerpt = Excerpt { revision: Revision(revision), ..Excerpt::default() };
    let key = ExcerptKey::Service(ServiceName::new(name).unwrap());
    ExcerptChange::new(key, Revision(0), Some(excerpt))
}

fn log_entry(revision: u64) -> CacheLogEntry {
    let servers = vec![([10, 0, 0, 1], 8300).into()];
    CacheLogEntry {
        revision_min: Revision(revision),
        confirmed: Now(revision),
        changes: vec![excerpt_change("web", revision)],
        servers,
        is_outage: false,
        pages: Vec::new(),
        level: Some(CommandLevel::CURRENT),
    }
}

fn cache_snapshot(revision: u64) -> CacheSnapshot {
    let ExcerptChange { key, excerpt, .. } = excerpt_change("db", revision);
    let excerpts = vec![(key, excerpt.unwrap())];
    CacheSnapshot { confirmed: Now(revision), excerpts, ..CacheSnapshot::default() }
}

/// Creates a directory with a snapshot at revision 1 and log entries for revisions 2 and 3.
fn create_cache_files() -> (TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("held");
    let (mut file, snapshot, log) = CacheFile::open(path.clone());
    assert_eq!((snapshot, log), (CacheSnapshot::default(), Vec::new()));
    assert!(file.needs_snapshot(), "there is no snapshot to append to");
    file.write_snapshot_or_log_entry(&CacheWrite::Snapshot(cache_snapshot(1))).unwrap();
    for revision in [2, 3] {
        assert!(!file.needs_snapshot());
        file.write_snapshot_or_log_entry(&CacheWrite::Append(log_entry(revision))).unwrap();
    }
    (dir, path)
}

#[test]
fn log_entries_are_read_after_snapshot() {
    let (_dir, path) = create_cache_files();
    let (mut file, snapshot, log) = CacheFile::open(path.clone());
    assert_eq!((snapshot, log), (cache_snapshot(1), vec![log_entry(2), log_entry(3)]));
    file.write_snapshot_or_log_entry(&CacheWrite::Append(log_entry(4))).unwrap();
    assert_eq!(CacheFile::open(path).2, [log_entry(2), log_entry(3), log_entry(4)]);
}

#[test]
fn torn_log_entry_is_discarded() {
    let (_dir, path) = create_cache_files();
    let log_path = path.with_extension("log");
    let full_log = fs_err::read(&log_path).unwrap();
    let count_entries = |bytes: &[u8]| {
        fs_err::write(&log_path, bytes).unwrap();
        CacheFile::open(path.clone()).2.len()
    };
    let counts: Vec<usize> =
        (0..=full_log.len()).map(|end| count_entries(&full_log[..end])).collect();
    assert!(counts.is_sorted() && counts[full_log.len() - 1] == 1 && counts[full_log.len()] == 2);
    // A new entry is appended after the last complete one.
    fs_err::write(&log_path, &full_log[..full_log.len() - 1]).unwrap();
    let (mut file, _, _) = CacheFile::open(path.clone());
    file.write_snapshot_or_log_entry(&CacheWrite::Append(log_entry(4))).unwrap();
    assert_eq!(CacheFile::open(path).2, [log_entry(2), log_entry(4)]);
}

#[test]
fn log_of_older_snapshot_is_ignored() {
    let (_dir, path) = create_cache_files();
    let (mut file, _, _) = CacheFile::open(path.clone());
    file.write_snapshot_or_log_entry(&CacheWrite::Snapshot(cache_snapshot(5))).unwrap();
    let (_, snapshot, log) = CacheFile::open(path);
    assert_eq!((snapshot, log), (cache_snapshot(5), Vec::new()));
}

#[test]
fn snapshot_is_needed_once_log_outgrows_it() {
    let (_dir, path) = create_cache_files();
    let (mut file, _, _) = CacheFile::open(path);
    let large = CacheLogEntry {
        changes: vec![excerpt_change("web", 1); 10_000],
        ..CacheLogEntry::default()
    };
    let mut writes = 0;
    while !file.needs_snapshot() {
        file.write_snapshot_or_log_entry(&CacheWrite::Append(large.clone())).unwrap();
        writes += 1;
    }
    assert_eq!(writes, 1, "the log is now longer than the snapshot");
    let excerpts = large.changes.into_iter().map(|change| (change.key, change.excerpt.unwrap()));
    let excerpts = excerpts.collect::<Vec<_>>();
    file.write_snapshot_or_log_entry(&CacheWrite::Snapshot(CacheSnapshot {
        excerpts,
        ..CacheSnapshot::default()
    }))
    .unwrap();
    for revision in 0..100 {
        assert!(!file.needs_snapshot());
        file.write_snapshot_or_log_entry(&CacheWrite::Append(log_entry(revision))).unwrap();
    }
}

#[test]
fn write_error_forces_snapshot() {
    let (dir, path) = create_cache_files();
    let (mut file, _, _) = CacheFile::open(path.clone());
    file.write_snapshot_or_log_entry(&CacheWrite::Snapshot(cache_snapshot(6))).unwrap();
    // Put a directory at the log's path, so that creating the log fails.
    fs_err::remove_file(path.with_extension("log")).unwrap();
    fs_err::create_dir(path.with_extension("log")).unwrap();
    file.write_snapshot_or_log_entry(&CacheWrite::Append(log_entry(7))).unwrap_err();
    assert!(file.needs_snapshot());
    fs_err::remove_dir(path.with_extension("log")).unwrap();
    file.write_snapshot_or_log_entry(&CacheWrite::Snapshot(cache_snapshot(7))).unwrap();
    file.write_snapshot_or_log_entry(&CacheWrite::Append(log_entry(8))).unwrap();
    assert_eq!(CacheFile::open(path).2, [log_entry(8)]);
    drop(dir);
}
