//! Tests for data dirs that are locked, belong to Consul, have a newer format or have lost data.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use expect_test::{Expect, expect};
use fs_err as fs;

use crate::raft::data_dir::{DataDir, verify_log_against_watermark};
use crate::raft::log::backend::{CommitGroup, LogBackend};
use crate::raft::log::disk::{LogExtent, LogMeta};
use crate::raft::state_machine::mirror::CatalogMirror;
use crate::raft::types::{LeaderId, LogId, Vote};
use crate::raft::watermark::DurableMarks;

/// Creates a data dir, applies `change`, reopens it, and compares the resulting error chain with
/// `expected`.
fn check(change: impl FnOnce(&Path), expected: &Expect) {
    let dir = tempfile::tempdir().unwrap();
    drop(DataDir::open(dir.path()).unwrap().open_log().unwrap());
    change(dir.path());
    expected.assert_eq(&open_result(dir.path()));
}

fn open_result(path: &Path) -> String {
    let opened = DataDir::open(path).and_then(|data_dir| data_dir.open_log());
    let Err(error) = opened else { return "opened".to_owned() };
    let mut text = error.to_string();
    let mut source = std::error::Error::source(&error);
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    let pid = std::process::id().to_string();
    text.replace(&path.display().to_string(), "DIR").replace(&pid, "PID")
}

#[test]
fn data_dir_reopens() {
    check(|_| {}, &expect!["opened"]);
}

#[test]
fn locked_data_dir_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let owner = DataDir::open(dir.path()).unwrap();
    expect!["the data dir `DIR` is owned by another process (pid PID): stop that one, or choose another `-data-dir`"]
        .assert_eq(&open_result(dir.path()));
    drop(owner);
    assert_eq!(open_result(dir.path()), "opened");
}

#[test]
fn consul_data_dir_is_rejected_unmodified() {
    for file in ["raft/raft.db", "serf/local.snapshot"] {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(file);
        fs::create_dir(file.parent().unwrap()).unwrap();
        fs::write(&file, "").unwrap();
        let result = open_result(dir.path());
        assert!(result.starts_with("the data dir `DIR` belongs to Consul"), "{result}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing was written");
    }
}

#[test]
fn data_dir_is_private_to_its_owner() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("new");
    let data_dir = DataDir::open(&path).unwrap();
    drop(data_dir.open_log().unwrap());
    drop(CatalogMirror::open(&data_dir.catalog_database_path()).unwrap());
    let names = ["", "raft", "state", "LOCK", "format", "watermark"];
    for (name, mode) in names.into_iter().zip([0o700, 0o700, 0o700, 0o600, 0o600, 0o600]) {
        let found = fs::metadata(path.join(name)).unwrap().permissions().mode() & 0o777;
        assert_eq!(found, mode, "`{name}` has {found:o}");
    }
}

#[test]
fn newer_format_is_rejected() {
    let newer = |dir: &Path| fs::write(dir.join("format"), "lictor 2\n").unwrap();
    check(
        newer,
        &expect![
            "the data dir `DIR` has format 2, but this version supports formats up to 1: start the newer version that wrote it, or choose an empty `-data-dir`"
        ],
    );
}

#[test]
fn invalid_format_file_is_rejected() {
    let refuse = |change: &dyn Fn(&Path)| {
        check(
            change,
            &expect![
                "`DIR/format` does not say which format the data dir has: it is damaged, or this is not a lictor data dir; choose an empty `-data-dir`, or restore the file from a backup"
            ],
        );
    };
    for text in [&b"consul 1\n"[..], b"", b"lictor -1", b"lictor 0", b"\xff\xfe"] {
        refuse(&|dir| fs::write(dir.join("format"), text).unwrap());
    }
    refuse(&|dir| fs::remove_file(dir.join("format")).unwrap());
}

#[test]
fn log_without_watermark_is_rejected() {
    let remove = |dir: &Path| fs::remove_file(dir.join("watermark")).unwrap();
    check(
        remove,
        &expect![
            "the log in `DIR/raft` is damaged: this server cannot use it; move the data dir away and join the cluster as a new server, or restore the whole data dir from a file system backup: `DIR/watermark` is missing"
        ],
    );
}

#[test]
fn wiped_log_opens_if_nothing_was_acknowledged() {
    // No vote or entry was ever acknowledged, so no data is lost and the Raft ID is kept.
    check(|dir| fs::remove_dir_all(dir.join("raft")).unwrap(), &expect!["opened"]);
}

#[test]
fn file_as_data_dir_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    fs::write(&path, "x").unwrap();
    expect!["cannot create `DIR`: not a directory"].assert_eq(&open_result(&path));
}

#[test]
fn wiped_data_dir_gets_new_node_id() {
    let dir = tempfile::tempdir().unwrap();
    let id = || DataDir::open(dir.path()).unwrap().open_log().unwrap().node_id;
    let first = id();
    assert_eq!(id(), first);
    for name in ["format", "watermark", "LOCK"] {
        fs::remove_file(dir.path().join(name)).unwrap();
    }
    fs::remove_dir_all(dir.path().join("raft")).unwrap();
    assert_ne!(id(), first);
}

#[test]
fn interrupted_first_start_is_recoverable() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("format"), "lictor 1\n").unwrap();
    fs::write(dir.path().join("watermark.new"), "half").unwrap();
    assert_eq!(open_result(dir.path()), "opened");
    assert!(!dir.path().join("watermark.new").exists());
}

/// After a restart, openraft treats the whole log as acknowledged. Startup must therefore record
/// the log's last entry in the watermark file, so that a later loss of entries is detected.
#[test]
fn open_advances_watermark_to_log() {
    let dir = tempfile::tempdir().unwrap();
    let open = || DataDir::open(dir.path()).unwrap().open_log().unwrap();
    let vote = Some(Vote::new(1, 1));
    let mut log = open();
    log.journal.write(&CommitGroup { vote, ..CommitGroup::default() }).unwrap();
    assert_eq!(log.journal.watermark().vote, None);
    drop(log);
    assert_eq!(open().journal.watermark().vote, vote);
}

/// Verifies a log that ends at `log` against a watermark file that records `marks` as the last
/// durable entry. Both are `(term, index)` pairs.
fn check_watermark(marks: (u64, u64), log: (u64, u64), expected: &Expect) {
    let id = |(term, index)| LogId { leader_id: LeaderId { term, node_id: 1 }, index };
    let last = Some(id(marks)).filter(|id| 0 < id.index);
    let found = Some(id(log)).filter(|id| 0 < id.index);
    let marks = DurableMarks { node_id: 1, last, ..DurableMarks::default() };
    let meta = LogMeta { node_id: Some(1), ..LogMeta::default() };
    // In this test, all entries have the same term as the last one.
    let at = marks.last.map(|mark| id((log.0, mark.index)));
    let at_watermark = at.filter(|at| found.is_some_and(|found| at.index <= found.index));
    let extent = LogExtent { first: Some(0), last: found, at_watermark, bytes: 0 };
    let result = match verify_log_against_watermark(&marks, &meta, &extent) {
        Ok(()) => "whole".to_owned(),
        Err(error) => error.to_string(),
    };
    expected.assert_eq(&result);
}

#[test]
fn log_ahead_of_watermark_is_accepted() {
    check_watermark((1, 5), (1, 5), &expect!["whole"]);
    check_watermark((1, 5), (1, 9), &expect!["whole"]);
    check_watermark((0, 0), (1, 9), &expect!["whole"]);
}

#[test]
fn log_behind_watermark_is_rejected() {
    check_watermark(
        (1, 5),
        (1, 4),
        &expect![
            "it lost acknowledged data: it ends at entry 4 of term 1, but entry 5 of term 1 was durable"
        ],
    );
    check_watermark(
        (1, 5),
        (0, 0),
        &expect![
            "it lost acknowledged data: it ends at entry (none), but entry 5 of term 1 was durable"
        ],
    );
    check_watermark(
        (2, 5),
        (1, 6),
        &expect![
            "it lost acknowledged data: it ends at entry 5 of term 1, but entry 5 of term 2 was durable"
        ],
    );
}

#[test]
fn vote_older_than_watermark_is_rejected() {
    let result = |expected: Option<Vote>, vote: Option<Vote>| {
        let marks = DurableMarks { node_id: 1, vote: expected, ..DurableMarks::default() };
        let meta = LogMeta { node_id: Some(1), vote, ..LogMeta::default() };
        verify_log_against_watermark(&marks, &meta, &LogExtent::default())
            .map_err(|error| error.to_string())
    };
    let older = Vote::new(1, 1);
    let newer = Vote::new_committed(2, 1);
    assert_eq!(result(None, None), Ok(()));
    assert_eq!(result(Some(older), Some(newer)), Ok(()));
    assert_eq!(result(Some(newer), Some(newer)), Ok(()));
    expect!["it lost acknowledged data: its vote is <T1-N1:->, but <T2-N1:Q> was durable"]
        .assert_eq(&result(Some(newer), Some(older)).unwrap_err());
    expect!["it lost acknowledged data: its vote is (none), but <T2-N1:Q> was durable"]
        .assert_eq(&result(Some(newer), None).unwrap_err());
}
