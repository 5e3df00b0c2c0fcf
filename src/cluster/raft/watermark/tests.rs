//! Tests reading a watermark file in which one or both copies of the record are corrupt.

use std::path::Path;

use expect_test::{Expect, expect};
use fs_err as fs;

use crate::raft::types::{LeaderId, LogId};
use crate::raft::watermark::{DurableMarks, WatermarkFile};

/// Writes watermarks for entries 1 to 3, applies `corrupt` to the file, and compares the result of
/// reopening it with `expected`.
fn check(corrupt: impl FnOnce(&mut Vec<u8>), expected: &Expect) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("watermark");
    let mut watermark = WatermarkFile::create(&path, marks_at(0)).unwrap();
    for index in 1..=3 {
        watermark.write(marks_at(index)).unwrap();
    }
    watermark.sync().unwrap();
    let mut bytes = fs::read(&path).unwrap();
    corrupt(&mut bytes);
    fs::write(&path, bytes).unwrap();
    expected.assert_eq(&describe_file(&path));
}

fn describe_file(path: &Path) -> String {
    match WatermarkFile::open(path) {
        Ok(None) => "no file".to_owned(),
        Ok(Some(watermark)) => format!("entry {}", watermark.marks().last.unwrap().index),
        Err(error) => error.to_string().replace(&path.display().to_string(), "FILE"),
    }
}

fn marks_at(index: u64) -> DurableMarks {
    let leader_id = LeaderId { term: 1, node_id: 7 };
    DurableMarks { node_id: 7, last: Some(LogId { leader_id, index }), ..DurableMarks::default() }
}

#[test]
fn newest_slot_wins() {
    check(|_| {}, &expect!["entry 3"]);
}

#[test]
fn torn_newest_slot_falls_back_to_previous() {
    check(|bytes| bytes[20] ^= 1, &expect!["entry 2"]);
}

#[test]
fn torn_older_slot_is_ignored() {
    check(|bytes| bytes[4096 + 20] ^= 1, &expect!["entry 3"]);
}

#[test]
fn two_torn_slots_are_rejected() {
    let both = |bytes: &mut Vec<u8>| {
        bytes[20] ^= 1;
        bytes[4096 + 20] ^= 1;
    };
    check(both, &expect!["`FILE` is damaged: neither of its two slots is intact"]);
}

#[test]
fn empty_file_is_rejected() {
    check(Vec::clear, &expect!["`FILE` is damaged: neither of its two slots is intact"]);
}

#[test]
fn oversized_length_counts_as_torn() {
    check(|bytes| bytes[..4].fill(0xff), &expect!["entry 2"]);
}

#[test]
fn missing_file_is_not_an_error() {
    expect!["no file"].assert_eq(&describe_file(Path::new("/nonexistent/watermark")));
}

#[test]
fn reopened_watermark_continues_sequence() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("watermark");
    drop(WatermarkFile::create(&path, marks_at(0)).unwrap());
    for index in 1..=5 {
        WatermarkFile::open(&path).unwrap().unwrap().write(marks_at(index)).unwrap();
        assert_eq!(describe_file(&path), format!("entry {index}"));
    }
}
