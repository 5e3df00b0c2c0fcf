//! Tests the limits of the history, and what it retains after restarts and failures.

use std::cell::Cell;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};

use expect_test::expect;
use fs_err as fs;
use lictor_base::model::name::KvPrefix;
use lictor_base::model::report::key_history::{KeyVersions, UndoPage, UndoStep};
use lictor_base::util::base64::decode_base64;
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::command::{KvDeleteTree, KvForget, KvSet};
use tempfile::TempDir;

use super::*;
use crate::raft::store::bytes_on_disk;

#[test]
fn busy_key_displaces_only_its_own_versions() {
    let mut server =
        TestServer::start(KeyHistorySettings { bytes_max: 16 << 20, ..limit_versions(2) });
    server.set("quiet", "1");
    server.set("quiet", "2");
    for number in 0..500 {
        server.set("busy", format!("{number:100}").repeat(1_000));
        server.save();
        assert!(server.bytes_on_disk() < 16 << 20);
    }
    expect!["2 1"].assert_eq(&server.describe("quiet"));
    assert_eq!(server.list_versions("busy").versions.len(), 3);
    assert_eq!(server.list_versions("busy").gap.unwrap().cause, KeyGapCause::VersionLimit);
}

#[test]
fn flood_drops_the_oldest_changes_and_names_the_gap() {
    let mut server =
        TestServer::start(KeyHistorySettings { bytes_max: 16 << 20, ..Default::default() });
    let start = now();
    let mut late = start;
    for number in 0..600 {
        if number == 590 {
            late = now();
        }
        server.set(&format!("k{number}"), vec![b'x'; 50_000]);
        server.set(&format!("k{number}"), "");
        server.save();
        assert!(server.bytes_on_disk() < 16 << 20);
    }
    assert_eq!(list_causes(&server.plan_undo(start)), [KeyGapCause::SizeLimit]);
    let page = server.plan_undo(late);
    assert_eq!((page.keys.len(), list_causes(&page)), (10, vec![]));
}

/// fjall stores values of this size in its tables, which it copies in the background.
#[test]
fn files_stay_within_the_limit_during_compactions() {
    let bytes_max = 32 << 20;
    let mut server = TestServer::start(KeyHistorySettings { bytes_max, ..Default::default() });
    let dir = server.dir.path().to_owned();
    let peak = std::thread::scope(|scope| {
        let flood = scope.spawn(|| {
            for number in 0..60_000 {
                server.set(&format!("k{}", number % 5_000), format!("{number:850}"));
                if number % 1_200 == 0 {
                    server.save();
                }
            }
        });
        let mut peak = 0;
        while !flood.is_finished() {
            // A scan fails if a compaction renames a directory.
            peak = peak.max(bytes_on_disk(&dir).unwrap_or(0));
            std::thread::sleep(Duration::from_millis(2));
        }
        peak
    });
    assert!((bytes_max / 2..bytes_max).contains(&peak), "{peak}");
}

#[test]
fn oversized_deletion_retains_the_small_values() {
    let mut server =
        TestServer::start(KeyHistorySettings { bytes_max: 16 << 20, ..Default::default() });
    server.set("small", "1");
    for number in 0..3 {
        server.set(&format!("large{number}"), vec![0; (3 << 19) + number]);
    }
    let since = now();
    server.apply(&Command::KvDeleteTree(KvDeleteTree { prefix: KvPrefix::new("") }));
    let mut steps = Vec::new();
    let mut after = None;
    loop {
        let query = KeyHistoryQuery::Undo { scope: all_keys(), since, after };
        let KeyHistoryReport::Undo(page) = server.query(&query) else { panic!() };
        after = page.keys.last().map(|it| it.key.clone());
        steps.extend(
            page.keys
                .iter()
                .map(|it| (it.key.to_string(), matches!(it.step, UndoStep::Set { .. }))),
        );
        if page.next.is_none() {
            break;
        }
    }
    expect![[r#"[("large0", true), ("large1", true), ("large2", false), ("small", true)]"#]]
        .assert_eq(&format!("{steps:?}"));
}

#[test]
fn large_deletion_survives_later_compactions() {
    let mut server =
        TestServer::start(KeyHistorySettings { bytes_max: 16 << 20, ..Default::default() });
    for number in 0..41 {
        server.set(&format!("old{number}"), vec![0; 100_000]);
        server.set(&format!("old{number}"), "");
        server.set(&format!("tree/{number}"), vec![0; 100_000]);
    }
    server.save();
    let since = now();
    server.apply(&Command::KvDeleteTree(KvDeleteTree { prefix: KvPrefix::new("tree/") }));
    server.save();
    for number in 0..15 {
        server.set("other", vec![number; 100_000]);
        server.save();
    }
    server.forget("old0");
    assert_eq!(list_causes(&server.plan_undo(since)), []);
    assert_eq!(
        list_causes(&server.plan_undo(since.before(Duration::from_secs(1)))),
        [KeyGapCause::SizeLimit]
    );
}

#[test]
fn replayed_commands_fill_the_history_once() {
    let mut server = TestServer::start(KeyHistorySettings::default());
    server.set("k", "1");
    let mirror = server.catalog.clone();
    server.set("k", "2");
    server.save();
    server.set("k", "3");
    server.restart_from(mirror);
    server.set("k", "2");
    server.set("k", "3");
    expect!["3 2 1"].assert_eq(&server.describe("k"));
}

#[test]
fn missed_change_discards_the_history() {
    let mut server = TestServer::start(KeyHistorySettings::default());
    server.set("k", "secret");
    server.set("k", "2");
    server.save();
    server.forget("k");
    server.restart_from(server.catalog.clone());
    expect!["2 (Interrupted)"].assert_eq(&server.describe("k"));
    assert!(!server.has_bytes_on_disk("secret"));
}

#[test]
fn history_of_another_log_is_discarded() {
    let mut server = TestServer::start(KeyHistorySettings::default());
    server.set("k", "1");
    server.set("k", "2");
    server.save();
    server.raft_id += 1;
    server.restart_from(Catalog::default());
    server.set("k", "new");
    expect!["new"].assert_eq(&server.describe("k"));
}

#[test]
fn forgotten_expired_and_excluded_values_leave_the_disk() {
    let mut server = TestServer::start(KeyHistorySettings::default());
    for key in ["forgotten", "excluded", "expired"] {
        server.set(key, format!("{key} secret"));
        server.set(key, "new");
    }
    server.save();
    assert!(server.has_bytes_on_disk("forgotten secret"));
    server.forget("forgotten");
    expect!["forget new (Forgotten)"].assert_eq(&server.describe("forgotten"));
    assert!(!server.has_bytes_on_disk("forgotten secret"));

    server.settings.excluded_prefixes = vec!["excl".to_owned()];
    server.restart_from(server.catalog.clone());
    expect!["new (Excluded)"].assert_eq(&server.describe("excluded"));
    assert!(!server.has_bytes_on_disk("excluded secret"));
    let while_excluded = now();
    server.set("excluded", "unrecorded");
    server.save();
    server.settings.excluded_prefixes.clear();
    server.restart_from(server.catalog.clone());
    assert_eq!(list_causes(&server.plan_undo(while_excluded)), [KeyGapCause::Excluded]);

    assert!(server.has_bytes_on_disk("expired secret"));
    advance(Duration::from_hours(8 * 24));
    expect!["new (Expired)"].assert_eq(&server.describe("expired"));
    assert!(!server.has_bytes_on_disk("expired secret"));
}

#[test]
fn full_disk_loses_nothing_at_first_and_then_frees_the_space() {
    let mut server = TestServer::start(KeyHistorySettings::default());
    server.set("k", "1");
    server.save();
    for (value, outage, expected) in [("2", 10, "2 1"), ("3", 70, "3 (StorageFailed)")] {
        server.free_bytes.store(RESERVE_BYTES, Ordering::Relaxed);
        server.set("k", value);
        server.history.list_gaps(&all_keys()).unwrap_err();
        advance(Duration::from_secs(outage));
        server.history.list_gaps(&all_keys()).unwrap_err();
        server.free_bytes.store(u64::MAX, Ordering::Relaxed);
        assert_eq!(server.describe("k"), expected);
    }
}

#[test]
fn damaged_database_is_replaced() {
    let mut server = TestServer::start(KeyHistorySettings::default());
    server.set("k", "1");
    server.save();
    server.restart_from(server.catalog.clone());
    fs::write(server.dir.path().join(DIR_NAME).join("version"), "damaged").unwrap();
    server.history.list_gaps(&all_keys()).unwrap_err();
    advance(Duration::from_secs(70));
    server.history.list_gaps(&all_keys()).unwrap_err();
    server.set("k", "2");
    expect!["2 1 (StorageFailed)"].assert_eq(&server.describe("k"));
}

#[test]
fn keys_with_zero_bytes_stay_apart() {
    let mut server = TestServer::start(KeyHistorySettings::default());
    let keys = ["a", "a\0", "a\0\0", "a\0\u{1}", "a\u{1}", &"\0".repeat(32_000)];
    for round in 0..2 {
        for (number, key) in keys.iter().enumerate() {
            server.set(key, format!("{number}.{round}"));
        }
    }
    for (number, key) in keys.iter().enumerate() {
        assert_eq!(server.describe(key), format!("{number}.1 {number}.0"));
    }
}

struct TestServer {
    history: KeyHistory,
    catalog: Catalog,
    settings: KeyHistorySettings,
    raft_id: u64,
    free_bytes: Arc<AtomicU64>,
    dir: TempDir,
}

impl TestServer {
    fn start(settings: KeyHistorySettings) -> Self {
        let mut server = Self {
            history: KeyHistory::in_memory(KeyHistoryOptions {
                settings: settings.clone(),
                clock: now,
            }),
            catalog: Catalog::default(),
            settings,
            raft_id: 1,
            free_bytes: Arc::new(AtomicU64::new(u64::MAX)),
            dir: tempfile::tempdir().unwrap(),
        };
        server.restart_from(Catalog::default());
        server
    }

    /// Loses the queue, like a crash.
    fn restart_from(&mut self, mirror: Catalog) {
        self.history.close();
        self.catalog = mirror;
        let free_bytes = Arc::clone(&self.free_bytes);
        let health = DiskHealth::with_free_space_probe(RESERVE_BYTES, move || {
            Some(free_bytes.load(Ordering::Relaxed))
        });
        let options = KeyHistoryOptions { settings: self.settings.clone(), clock: now };
        self.history = KeyHistory::on_disk(
            options,
            &self.catalog,
            (self.dir.path(), self.raft_id),
            Arc::new(health),
        );
    }

    fn apply(&mut self, command: &Command) {
        let revision = Revision(self.catalog.table_revisions().applied.0 + 1);
        let (_, changes) = apply(&mut self.catalog, revision, now(), command);
        self.history.record_command(&self.catalog, command, changes.replaced_keys, None);
        advance(Duration::from_millis(1));
    }

    fn set(&mut self, key: &str, value: impl Into<Vec<u8>>) {
        let key = KvKey::new(key).unwrap();
        self.apply(&Command::KvSet(KvSet { key, value: value.into().into(), flags: 0, cas: None }));
    }

    fn forget(&mut self, key: &str) {
        self.apply(&Command::KvForget(KvForget { scope: KeyScope::Key(KvKey::new(key).unwrap()) }));
    }

    fn save(&self) {
        self.history.list_gaps(&all_keys()).unwrap();
    }

    fn query(&self, query: &KeyHistoryQuery) -> KeyHistoryReport {
        self.history.answer(query, &self.catalog, &Authorizer::allow_all()).unwrap()
    }

    fn list_versions(&self, key: &str) -> KeyVersions {
        let query = KeyHistoryQuery::Versions { key: KvKey::new(key).unwrap(), index: None };
        let KeyHistoryReport::Versions(versions) = self.query(&query) else { panic!() };
        versions
    }

    fn plan_undo(&self, since: Now) -> UndoPage {
        let query = KeyHistoryQuery::Undo { scope: all_keys(), since, after: None };
        let KeyHistoryReport::Undo(page) = self.query(&query) else { panic!() };
        page
    }

    /// Formats the values, and the cause of the gap.
    fn describe(&self, key: &str) -> String {
        let KeyVersions { versions, gap, .. } = self.list_versions(key);
        let values = versions.iter().map(|it| match &it.value {
            Some(value) => String::from_utf8(decode_base64(value).unwrap()).unwrap(),
            None => it.action.to_string(),
        });
        let mut text = values.collect::<Vec<_>>().join(" ");
        if let Some(gap) = gap {
            write!(text, " ({:?})", gap.cause).unwrap();
        }
        text
    }

    fn bytes_on_disk(&self) -> u64 {
        bytes_on_disk(self.dir.path()).unwrap()
    }

    fn has_bytes_on_disk(&self, text: &str) -> bool {
        has_bytes(self.dir.path(), text.as_bytes())
    }
}

fn has_bytes(path: &Path, bytes: &[u8]) -> bool {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().any(|entry| has_bytes(&entry.unwrap().path(), bytes));
    }
    // The rest of a journal is empty.
    let mut content = Vec::new();
    io::Read::read_to_end(
        &mut io::Read::take(fs::File::open(path).unwrap(), 64 << 10),
        &mut content,
    )
    .unwrap();
    content.windows(bytes.len()).any(|window| window == bytes)
}

fn limit_versions(versions_max: usize) -> KeyHistorySettings {
    KeyHistorySettings { versions_max, ..KeyHistorySettings::default() }
}

fn list_causes(page: &UndoPage) -> Vec<KeyGapCause> {
    page.gaps.iter().map(|gap| gap.cause).collect()
}

fn all_keys() -> KeyScope {
    KeyScope::Prefix(KvPrefix::new(""))
}

fn now() -> Now {
    CLOCK.get()
}

fn advance(duration: Duration) {
    CLOCK.set(now().after(duration));
}

thread_local! {
    static CLOCK: Cell<Now> = const { Cell::new(Now(1_800_000_000_000)) };
}

const RESERVE_BYTES: u64 = 1 << 20;
