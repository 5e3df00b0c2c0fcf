//! Tests that the on-disk catalog matches the in-memory one after random commands, mass deletes and
//! compaction.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use lictor_base::model::name::{KvKey, KvPrefix};
use lictor_base::model::time::Now;
use lictor_state::catalog::Command;
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::command::{KvDeleteTree, KvSet};
use lictor_state::catalog::fixture::random_command;
use lictor_state::catalog::reply::Changes;

use crate::raft::health::DiskHealth;
use crate::raft::state_machine::mirror::{BLOAT_BYTES, CatalogMirror, DirtyRows, REWRITE_ROWS_MIN};
use crate::raft::state_machine::state::Replica;
use crate::raft::store::bytes_on_disk;

/// An in-memory catalog and its on-disk copy.
struct MirrorFixture {
    state: Replica,
    dirty: DirtyRows,
    mirror: Option<CatalogMirror>,
    health: DiskHealth,
    dir: tempfile::TempDir,
}

impl MirrorFixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (mirror, state) = CatalogMirror::open(&dir.path().join("state")).unwrap();
        let dirty = DirtyRows::default();
        let health = DiskHealth::new(None, 0);
        Self { state, dirty, mirror: Some(mirror), health, dir }
    }

    fn apply(&mut self, command: &Command) {
        let revision =
            self.state.position.revision_at(self.state.catalog.table_revisions().applied.0);
        let (_, changes) = apply(&mut self.state.catalog, revision, Now(0), command);
        self.mark_dirty(changes);
    }

    fn mark_dirty(&mut self, changes: Changes) {
        self.dirty.mark_changed_rows(changes, &self.state, &self.health);
    }

    fn flush(&mut self) {
        let mirror = self.mirror.take().unwrap();
        let dirty = std::mem::take(&mut self.dirty);
        self.mirror = Some(mirror.write(&self.state, &dirty, &self.health).unwrap());
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("state")
    }

    /// Reopens the database and asserts that it matches the in-memory catalog.
    #[track_caller]
    fn reopen_and_compare(mut self, label: &str) -> Self {
        drop(self.mirror.take());
        let (mirror, read) = CatalogMirror::open(&self.path()).unwrap();
        assert!(self.state.catalog.rows().eq(read.catalog.rows()), "{label}");
        assert_eq!(self.state.position, read.position, "{label}");
        self.mirror = Some(mirror);
        self
    }
}

fn kv_set(key: &str) -> Command {
    Command::KvSet(KvSet { key: KvKey::new(key).unwrap(), value: "x".into(), flags: 0, cas: None })
}

fn delete_tree(prefix: &str) -> Command {
    Command::KvDeleteTree(KvDeleteTree { prefix: KvPrefix::new(prefix) })
}

fn journal_files(path: &Path) -> Vec<PathBuf> {
    let paths = fs_err::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "jnl")).collect()
}

#[test]
fn mirror_matches_state_after_random_commands() {
    for seed in 0..8 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut fixture = MirrorFixture::new();
        for _ in 0..20 {
            for _ in 0..rng.usize(1..20) {
                fixture.apply(&random_command(&mut rng));
            }
            fixture.flush();
        }
        fixture.reopen_and_compare(&format!("seed {seed}"));
    }
}

#[test]
#[ignore = "slow"]
fn mass_delete_frees_disk_space() {
    let mut fixture = MirrorFixture::new();
    for number in 0..=REWRITE_ROWS_MIN {
        fixture.apply(&kv_set(&format!("big/{number}")));
    }
    fixture.apply(&kv_set("kept"));
    fixture.flush();
    fixture = fixture.reopen_and_compare("written");
    let before = journal_files(&fixture.path());
    fixture.apply(&delete_tree("big/"));
    fixture.apply(&kv_set("big/again"));
    fixture.flush();
    let disk_bytes = bytes_on_disk(&fixture.path()).unwrap();
    assert!(disk_bytes < 1024 * 1024, "{disk_bytes} bytes for two keys");
    assert_eq!(
        journal_files(&fixture.path()),
        before,
        "a new database begins with its first journal"
    );
    fixture.apply(&kv_set("later"));
    fixture.flush();
    let fixture = fixture.reopen_and_compare("deleted");
    assert_eq!(fixture.state.catalog.kv_keys().count(), 3);
    assert_eq!(
        fs_err::read_dir(fixture.dir.path()).unwrap().count(),
        1,
        "no temporary directory is left"
    );
}

#[test]
fn bloated_mirror_is_compacted() {
    let mut fixture = MirrorFixture::new();
    let value = "x".repeat(256 * 1024);
    let compact = |fixture: &mut MirrorFixture| {
        let mirror = fixture
            .mirror
            .take()
            .unwrap()
            .compact_if_bloated(&fixture.state, &fixture.health)
            .unwrap();
        fixture.mirror = Some(mirror);
        bytes_on_disk(&fixture.path()).unwrap()
    };
    let mut disk_bytes = 0;
    while disk_bytes <= BLOAT_BYTES + 1024 * 1024 {
        let key = KvKey::new("a").unwrap();
        let value = value.clone().into();
        let revision = fixture.state.catalog.table_revisions().applied.0;
        fixture.apply(&Command::KvSet(KvSet { key, value, flags: revision, cas: None }));
        fixture.flush();
        disk_bytes = bytes_on_disk(&fixture.path()).unwrap();
    }
    let compacted = compact(&mut fixture);
    assert!(compacted < 1024 * 1024, "{disk_bytes} bytes became {compacted}");
    fixture.reopen_and_compare("compacted");
}

#[test]
fn shrinking_frees_the_journal_once() {
    let mut fixture = MirrorFixture::new();
    for number in 0..80 {
        let key = KvKey::new(format!("k{number}")).unwrap();
        let value = vec![1; 1 << 18].into();
        fixture.apply(&Command::KvSet(KvSet { key, value, flags: 0, cas: None }));
        fixture.flush();
    }
    let directories = [(); 2].map(|()| {
        let before = fs_err::metadata(fixture.path()).unwrap().ino();
        let mirror = fixture.mirror.take().unwrap();
        fixture.mirror = Some(mirror.shrink(&fixture.state, &fixture.health).unwrap());
        (before, fs_err::metadata(fixture.path()).unwrap().ino())
    });
    assert_eq!(directories.map(|(before, after)| before == after), [false, true]);
    assert!(bytes_on_disk(&fixture.path()).unwrap() < 22 << 20);
    fixture.reopen_and_compare("shrunk");
}
