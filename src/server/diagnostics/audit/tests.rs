//! Tests the store of the audit log: its limits, its gaps and its recovery from damage.

use std::path::Path;
use std::time::Duration;

use expect_test::expect;
use fs_err as fs;
use lictor_base::model::name::NodeName;
use lictor_base::model::report::audit::{
    AuditCaller, AuditKind, AuditQuery, AuditRecord, AuditReport, AuditResult, AuditedChange,
    GapCause,
};
use lictor_base::model::time::{Now, Rfc3339Time};
use lictor_state::audit::AuditCategory::{self, Keys, Policies};

use super::store::{AuditStore, StoreSettings};

#[test]
fn flood_displaces_only_its_own_category_and_is_counted() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path(), 1, 0);
    add(&mut store, Policies, [record("billing", 1)]);
    for category in AuditCategory::ALL.into_iter().filter(|it| *it != Policies) {
        for batch in 0..10 {
            add(&mut store, category, (0..500).map(|it| record(&format!("{batch}/{it}"), 2)));
            store.save(true).unwrap();
            assert!(size_on_disk(dir.path()) <= 1 << 20);
        }
    }
    store.close(second(3));
    store.save(true).unwrap();
    let report = read(&mut open(dir.path(), 1, 4), 5);
    assert_eq!(report.records[0].change.target, "billing");
    let dropped: u64 = report.gaps.iter().filter_map(|it| it.count).sum();
    assert_eq!(dropped + report.records.len() as u64, 1 + 7 * 5_000);
    assert_eq!(report.gaps.iter().filter(|it| it.cause == GapCause::Dropped).count(), 7);
}

#[test]
fn full_queue_is_saved_and_counted_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path(), 1, 0);
    store.add_queued(|category, batch| {
        if category == Keys {
            batch.records.push(record("queued", 1));
            batch.overflow.get_or_insert_default().add(&record("lost", 2));
        }
    });
    store.add_queued(|_, batch| assert!(batch.records.is_empty() && batch.overflow.is_none()));
    let report = read(&mut store, 3);
    assert_eq!(report.records, [record("queued", 1)]);
    let lost: Vec<_> = report.gaps.iter().filter_map(|it| Some((it.cause, it.count?))).collect();
    assert_eq!(lost, [(GapCause::Dropped, 1)]);
}

#[test]
fn repeats_share_one_line_per_period() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path(), 1, 0);
    for minute in [0, 1, 3] {
        add(&mut store, Keys, (1..=50).map(|it| record("a", minute * 60 + it)));
        store.maintain(second(minute * 60 + 60));
        if minute == 1 {
            store.maintain(second(180));
        }
    }
    let counts: Vec<_> = read(&mut store, 240).records.iter().map(|it| it.count).collect();
    assert_eq!(counts, [1, 49, 50, 1, 49]);
}

#[test]
fn pages_return_each_record_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path(), 64, 0);
    let key = |number: u64| format!("{number:01000}");
    add(&mut store, Keys, (0..5_000).map(|it| record(&key(2 * it), it / 7)));
    add(&mut store, Policies, (0..3_000).map(|it| record(&key(2 * it + 1), it / 3)));
    let mut query = AuditQuery::default();
    let mut pages = 0;
    let mut targets = Vec::new();
    loop {
        let page = store.read(&query, second(2_000), true, |_| true);
        targets.extend(page.records.into_iter().map(|it| it.change.target));
        pages += 1;
        let Some(Rfc3339Time(until)) = page.next_until else { break };
        query.until = Some(until);
    }
    let count = targets.len();
    targets.sort();
    targets.dedup();
    assert_eq!((pages, count, targets.len()), (3, 8_000, 8_000));
}

#[test]
fn search_for_a_key_parses_only_the_lines_that_can_match() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path(), 64, 0);
    let change = AuditedChange::new(AuditKind::Key, AuditedChange::DELETE_TREE, "a");
    add(&mut store, Keys, [record("a\"(b/c", 1), AuditRecord { change, ..record("", 2) }]);
    add(&mut store, Keys, (0..100).map(|it| record(&format!("other/{it}"), 3)));
    store.save(true).unwrap();
    let query = AuditQuery { key_prefix: Some("a\"(b".to_owned()), ..AuditQuery::default() };
    let mut search = |sees_all| {
        let mut parsed = 0;
        let report = store.read(&query, second(4), sees_all, |_| {
            parsed += 1;
            true
        });
        (report.records.len(), parsed, report.gaps.iter().find_map(|it| it.count))
    };
    assert_eq!([search(true), search(false)], [(2, 2, None), (2, 102, None)]);
    let path = dir.path().join("audit/keys.000001.jsonl");
    fs::write(&path, fs::read_to_string(&path).unwrap().replace("other/99", "\"")).unwrap();
    assert_eq!(search(true), (2, 101, Some(1)));
}

#[test]
fn every_missing_period_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path(), 1, 0);
    store.track_servers(["s1", "s2", "s3"].map(node).into(), second(0));
    add(&mut store, Keys, [record("a", 1), record("b", 2)]);
    store.close(second(10));
    store.save(true).unwrap();

    let mut store = open(dir.path(), 1, 20);
    store.track_servers(["s1", "s2"].map(node).into(), second(21));
    store.maintain(second(80));
    store.save(true).unwrap();
    let path = dir.path().join("audit/keys.000001.jsonl");
    fs::write(&path, fs::read_to_string(&path).unwrap() + "{\"Time\":\"torn").unwrap();

    let mut store = open(dir.path(), 1, 100);
    add(&mut store, Keys, [record("c", 101)]);
    store.save(true).unwrap();
    fs::write(&path, fs::read_to_string(&path).unwrap().replace("\"a\"", "'a'")).unwrap();
    let report = read(&mut store, 102);
    assert!(report.records.iter().map(|it| &it.change.target).eq(["b", "c"]));
    expect![[r#"
        The audit log of s1 begins at 2024-10-04T00:00:00Z.
        s1 was stopped, or ran without the audit log, from 2024-10-04T00:00:10Z to 2024-10-04T00:00:20Z.
        s1 crashed, and may lack records from 2024-10-04T00:01:20Z to 2024-10-04T00:01:40Z.
        s1 cannot read 1 record of the category `keys`, from 2024-10-04T00:00:01Z to 2024-10-04T00:01:41Z.
        The records of s3 are missing: it left the cluster before 2024-10-04T00:00:21Z.
    "#]]
        .assert_eq(&report.gaps.iter().map(|it| format!("{it}\n")).collect::<Vec<_>>().concat());
}

#[test]
fn records_expire_on_disk_too() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path(), 1, 0);
    add(&mut store, Keys, [record("old", 0), record("new", DAY / 2)]);
    store.save(true).unwrap();
    store.maintain(second(DAY + 1));
    let report = read(&mut store, DAY + 1);
    assert!(report.records.iter().map(|it| &it.change.target).eq(["new"]));
    assert!(report.gaps.iter().map(|it| it.cause).eq([GapCause::Expired]));
    assert!(!dir.path().join("audit/keys.000001.jsonl").exists());
}

#[test]
fn period_that_expired_under_a_wrong_clock_is_named() {
    let dir = tempfile::tempdir().unwrap();
    // The first period ends with a record, and the second with the gap of the restart.
    for (started, last) in [(0, 5), (20, 20)] {
        let mut store = open(dir.path(), 1, started);
        add(&mut store, Keys, [record("a", 5)]);
        store.maintain(second(400 * DAY));
        store.close(second(started + 10));
        store.save(true).unwrap();
        let report = read(&mut open(dir.path(), 1, 40), 50);
        assert!(report.records.is_empty());
        let expected =
            format!("The records of s1 before 2024-10-04T00:00:{last:02}Z have expired.");
        assert_eq!(report.gaps[0].to_string(), expected);
    }
}

#[test]
fn records_wait_in_memory_while_the_disk_is_unusable() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit");
    let moved = dir.path().join("moved");
    let mut store = open(dir.path(), 1, 0);
    add(&mut store, Keys, [record("a", 1)]);
    store.save(false).unwrap();
    assert_eq!(size_on_disk(dir.path()), 0);
    store.save(true).unwrap();

    fs::rename(&path, &moved).unwrap();
    fs::write(&path, "").unwrap();
    let mut store = open(dir.path(), 1, 2);
    add(&mut store, Keys, [record("b", 3)]);
    assert!(store.save(true).is_err());
    assert_eq!(read(&mut store, 4).records.len(), 1);
    fs::remove_file(&path).unwrap();
    fs::rename(&moved, &path).unwrap();
    store.maintain(second(5));
    store.save(true).unwrap();
    assert_eq!(read(&mut open(dir.path(), 1, 6), 7).records.len(), 2);

    fs::remove_dir_all(&path).unwrap();
    add(&mut store, Keys, [record("c", 8)]);
    store.save(true).unwrap();
    assert_eq!(read(&mut store, 9).gaps.iter().filter_map(|it| it.count).sum::<u64>(), 2);
    assert_eq!(read(&mut open(dir.path(), 1, 10), 11).records.len(), 1);
}

fn open(dir: &Path, size_mib: u64, started: u64) -> AuditStore {
    let mut store = AuditStore::new(StoreSettings {
        dir: Some(dir.join("audit")),
        server: node("s1"),
        bytes_max: size_mib << 20,
        retention: Duration::from_secs(DAY),
        started: second(started),
    });
    store.load_once();
    store
}

fn add(
    store: &mut AuditStore,
    category: AuditCategory,
    records: impl IntoIterator<Item = AuditRecord>,
) {
    let records: Vec<_> = records.into_iter().collect();
    store.add_queued(|it, batch| {
        if it == category {
            batch.records.clone_from(&records);
        }
    });
}

fn read(store: &mut AuditStore, now: u64) -> AuditReport {
    AuditReport::merge([store.read(&AuditQuery::default(), second(now), true, |_| true)])
}

fn record(key: &str, time: u64) -> AuditRecord {
    AuditRecord {
        time: Rfc3339Time(second(time)),
        server: node("s1"),
        caller: AuditCaller::default(),
        agent: None,
        address: None,
        stated_author: None,
        change: AuditedChange::new(AuditKind::Key, "set key", key),
        result: AuditResult::Ok,
        count: 1,
        last_time: None,
    }
}

fn size_on_disk(dir: &Path) -> u64 {
    fs::read_dir(dir.join("audit")).unwrap().map(|it| it.unwrap().metadata().unwrap().len()).sum()
}

fn second(number: u64) -> Now {
    Now((20_000 * DAY + number) * 1_000)
}

fn node(name: &str) -> NodeName {
    NodeName::new(name).unwrap()
}

const DAY: u64 = 86_400;
