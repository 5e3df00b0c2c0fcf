use std::fmt::Write as _;
use std::time::Duration;

use expect_test::{Expect, expect};

use super::*;

/// Writes each line at its offset in seconds, and compares the resulting files with `expect`.
fn check(name: &str, rotation: LogRotation, lines: &[(u64, &str)], expect: &Expect) {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("agent-notes.log"), "not ours\n").unwrap();
    let path = LogPath::new(&format!("{}/{name}", dir.path().display()));
    let mut log = RotatingLogFile::open(&path, rotation, Now(0)).unwrap();
    for (second, line) in lines {
        log.write_line(Now(second * 1_000), format!("{line}\n").as_bytes()).unwrap();
    }
    let mut files: Vec<_> =
        fs::read_dir(dir.path()).unwrap().map(|it| it.unwrap().path()).collect();
    files.sort();
    let mut listing = String::new();
    for file in files {
        let text = fs::read_to_string(&file).unwrap().replace('\n', " ");
        writeln!(listing, "{}: {text}", file.file_name().unwrap().display()).unwrap();
    }
    expect.assert_eq(&listing);
}

const LINES: [(u64, &str); 6] =
    [(1, "one"), (2, "two"), (2, "three"), (3, "four"), (70, "five"), (80, "six")];

#[test]
fn directory_path_gets_a_timestamped_file() {
    check(
        "",
        LogRotation::default(),
        &LINES,
        &expect![[r#"
            agent-notes.log: not ours 
            consul-0.log: one two three four five six 
        "#]],
    );
}

#[test]
fn log_rotates_by_size() {
    let rotation = LogRotation { bytes_max: Some(8), ..LogRotation::default() };
    check(
        "",
        rotation,
        &LINES,
        &expect![[r#"
            agent-notes.log: not ours 
            consul-0.log: one two 
            consul-2000000000.log: three four 
            consul-70000000000.log: five six 
        "#]],
    );
    check(
        "agent.log",
        rotation,
        &LINES,
        &expect![[r#"
            agent-1.log: one two 
            agent-2000000000.log: three four 
            agent-notes.log: not ours 
            agent.log: five six 
        "#]],
    );
}

#[test]
fn log_rotates_by_age() {
    let rotation = LogRotation { age_max: Some(Duration::from_secs(60)), ..LogRotation::default() };
    check(
        "agent.log.txt",
        rotation,
        &LINES,
        &expect![[r#"
            agent-notes.log: not ours 
            agent.log-1.txt: one two three four 
            agent.log.txt: five six 
        "#]],
    );
}

#[test]
fn old_files_are_pruned_to_the_limit() {
    let rotation =
        |files| LogRotation { bytes_max: Some(1), files_max: Some(files), age_max: None };
    check(
        "",
        rotation(2),
        &LINES,
        &expect![[r#"
            agent-notes.log: not ours 
            consul-3000000000.log: four 
            consul-70000000000.log: five 
            consul-80000000000.log: six 
        "#]],
    );
    check(
        "agent",
        rotation(1),
        &LINES,
        &expect![[r#"
            agent: six 
            agent-70000000000.log: five 
            agent-notes.log: not ours 
        "#]],
    );
    check(
        "agent.log",
        rotation(0),
        &LINES,
        &expect![[r#"
            agent-notes.log: not ours 
            agent.log: six 
        "#]],
    );
}

#[test]
fn logging_continues_after_failed_rotation() {
    let dir = tempfile::tempdir().unwrap();
    let path = LogPath::new(&format!("{}/logs/", dir.path().display()));
    fs::create_dir(&path.dir).unwrap();
    let rotation = LogRotation { bytes_max: Some(1), ..LogRotation::default() };
    let mut log = RotatingLogFile::open(&path, rotation, Now(0)).unwrap();
    let moved = dir.path().join("moved");
    fs::rename(&path.dir, &moved).unwrap();
    for line in ["one\n", "two\n"] {
        log.write_line(Now(0), line.as_bytes()).unwrap();
    }
    let text = fs::read_to_string(moved.join("consul-0.log")).unwrap();
    assert!(
        text.starts_with("one\n==> cannot rotate the log file: ") && text.ends_with("\ntwo\n"),
        "{text}"
    );
}

#[test]
fn non_regular_file_is_not_rotated() {
    let rotation = LogRotation { bytes_max: Some(1), ..LogRotation::default() };
    let mut log = RotatingLogFile::open(&LogPath::new("/dev/null"), rotation, Now(0)).unwrap();
    assert_eq!(log.rotation, LogRotation::default());
    log.write_line(Now(0), b"one\n").unwrap();
}

#[test]
fn other_users_cannot_read_new_rotated_or_existing_files() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["agent.log", "agent-5.log", "unrelated.log"] {
        fs::write(dir.path().join(name), "old\n").unwrap();
        fs::set_permissions(dir.path().join(name), Permissions::from_mode(0o644)).unwrap();
    }
    let path = LogPath::new(&format!("{}/agent.log", dir.path().display()));
    let rotation = LogRotation { bytes_max: Some(1), ..LogRotation::default() };
    let mut log = RotatingLogFile::open(&path, rotation, Now(1)).unwrap();
    log.write_line(Now(2), b"one\n").unwrap();
    log.write_line(Now(3), b"two\n").unwrap();
    let files: Vec<_> = fs::read_dir(dir.path()).unwrap().map(Result::unwrap).collect();
    assert_eq!(files.len(), 5);
    for file in files {
        let is_public = file.metadata().unwrap().permissions().mode() & 0o007 != 0;
        assert_eq!(is_public, file.file_name() == "unrelated.log", "{file:?}");
    }
}
