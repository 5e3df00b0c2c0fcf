//! The mirror after random commands, after a delete of very many keys, and after a start.

use std::path::{Path, PathBuf};

use lictor_base::model::name::{KvKey, KvPrefix};
use lictor_base::model::time::Now;
use lictor_state::catalog::Command;
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::command::{KvDeleteTree, KvSet};
use lictor_state::catalog::fixture::random_command;
use lictor_state::catalog::reply::Changes;

use crate::raft::health::Health;
use crate::raft::machine::mirror::{BLOAT_BYTES, Mirror, ROWS_FEW, Stale};
use crate::raft::machine::state::Replica;
use crate::raft::store::bytes_on_disk;

/// A state with its mirror.
struct Pair {
    state: Replica,
    stale: Stale,
    mirror: Option<Mirror>,
    health: Health,
    dir: tempfile::TempDir,
}

impl Pair {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (mirror, state) = Mirror::open(&dir.path().join("state")).unwrap();
        let (stale, health) = (Stale::default(), Health::new(None, 0));
        Self { state, stale, mirror: Some(mirror), health, dir }
    }

    fn apply(&mut self, command: &Command) {
        let revision = self.state.position.revision(self.state.catalog.tables().applied.0);
        let (_, changes) = apply(&mut self.state.catalog, revision, Now(0), command);
        self.note(changes);
    }

    fn note(&mut self, changes: Changes) {
        self.stale.add(changes, &self.state, &self.health);
    }

    fn write(&mut self) {
        let (mirror, stale) = (self.mirror.take().unwrap(), std::mem::take(&mut self.stale));
        self.mirror = Some(mirror.write(&self.state, &stale, &self.health).unwrap());
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("state")
    }

    /// Closes the mirror and compares what a start reads.
    #[track_caller]
    fn check(mut self, what: &str) -> Self {
        drop(self.mirror.take());
        let (mirror, read) = Mirror::open(&self.path()).unwrap();
        assert!(self.state.catalog.rows().eq(read.catalog.rows()), "{what}");
        assert_eq!(self.state.position, read.position, "{what}");
        self.mirror = Some(mirror);
        self
    }
}

fn set(key: &str) -> Command {
    Command::KvSet(KvSet { key: KvKey::new(key).unwrap(), value: "x".into(), flags: 0, cas: None })
}

fn delete_tree(prefix: &str) -> Command {
    Command::KvDeleteTree(KvDeleteTree { prefix: KvPrefix::new(prefix) })
}

fn journals(path: &Path) -> Vec<PathBuf> {
    let paths = fs_err::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|ending| ending == "jnl")).collect()
}

#[test]
fn a_start_reads_what_random_commands_left() {
    for seed in 0..8 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut pair = Pair::new();
        for _ in 0..20 {
            for _ in 0..rng.usize(1..20) {
                pair.apply(&random_command(&mut rng));
            }
            pair.write();
        }
        pair.check(&format!("seed {seed}"));
    }
}

#[test]
fn deleting_very_many_keys_leaves_nothing_behind() {
    let mut pair = Pair::new();
    for number in 0..=ROWS_FEW {
        pair.apply(&set(&format!("big/{number}")));
    }
    pair.apply(&set("kept"));
    pair.write();
    pair = pair.check("written");
    let before = journals(&pair.path());
    pair.apply(&delete_tree("big/"));
    pair.apply(&set("big/again"));
    pair.write();
    let taken = bytes_on_disk(&pair.path()).unwrap();
    assert!(taken < 1024 * 1024, "{taken} bytes for two keys");
    assert_eq!(journals(&pair.path()), before, "a new database begins with its first journal");
    pair.apply(&set("later"));
    pair.write();
    let pair = pair.check("deleted");
    assert_eq!(pair.state.catalog.keys().count(), 3);
    assert_eq!(fs_err::read_dir(pair.dir.path()).unwrap().count(), 1, "nothing stands beside it");
}

#[test]
fn a_mirror_of_little_that_grew_is_written_anew() {
    let mut pair = Pair::new();
    let value = "x".repeat(256 * 1024);
    let tidy = |pair: &mut Pair| {
        let mirror = pair.mirror.take().unwrap().tidy(&pair.state, &pair.health).unwrap();
        pair.mirror = Some(mirror);
        bytes_on_disk(&pair.path()).unwrap()
    };
    let mut taken = 0;
    while taken <= BLOAT_BYTES + 1024 * 1024 {
        let (key, value) = (KvKey::new("a").unwrap(), value.clone().into());
        let revision = pair.state.catalog.tables().applied.0;
        pair.apply(&Command::KvSet(KvSet { key, value, flags: revision, cas: None }));
        pair.write();
        taken = bytes_on_disk(&pair.path()).unwrap();
    }
    let tidied = tidy(&mut pair);
    assert!(tidied < 1024 * 1024, "{taken} bytes became {tidied}");
    pair.check("written anew");
}
