//! A database that gives back its room, one whose creation was interrupted, and one whose journal was torn or cut.

use std::path::Path;

use fjall::PersistMode;
use fs_err as fs;

use crate::raft::store::{Store, StoreOptions};

fn open(dir: &Path) -> Result<Store, fjall::Error> {
    Store::open(StoreOptions { path: dir.join("store"), rows: "rows", cache_bytes: 1024 * 1024 })
}

fn write(store: &Store, keys: impl IntoIterator<Item = u8>, value: &[u8]) {
    for key in keys {
        let mut batch = store.database.batch().durability(Some(PersistMode::Buffer));
        batch.insert(&store.rows, [key], value);
        batch.insert(&store.meta, "last", [key]);
        batch.commit().unwrap();
    }
}

/// Changes what is written in the journal, without the zeros behind.
fn edit_journal(dir: &Path, edit: impl FnOnce(&mut Vec<u8>)) {
    let path = dir.join("store/0.jnl");
    let mut bytes = fs::read(&path).unwrap();
    bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1);
    edit(&mut bytes);
    fs::write(&path, &bytes).unwrap();
}

/// The keys of all rows, and the one that was written last.
fn read(store: &Store) -> (Vec<u8>, u8) {
    let keys = store.rows.iter().map(|row| row.key().unwrap()[0]).collect();
    (keys, store.meta.get("last").unwrap().unwrap()[0])
}

#[test]
fn a_database_gives_back_what_removed_rows_took() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).unwrap();
    write(&store, 0..24, &vec![7; 1024 * 1024]);
    let mut batch = store.database.batch();
    (1..24).for_each(|key| batch.remove(&store.rows, [key]));
    batch.commit().unwrap();
    let before = store.bytes_on_disk().unwrap();
    let store = store.rewrite().unwrap();
    let after = store.bytes_on_disk().unwrap();
    assert!(24 * 1024 * 1024 <= before && after < 2 * 1024 * 1024, "{before} became {after}");
    assert_eq!(read(&store), (vec![0], 23));
    // What is written now has to count as newer than what was there, also after a start.
    write(&store, [0, 5], b"new");
    drop(store);
    let store = open(dir.path()).unwrap();
    assert_eq!(read(&store), (vec![0, 5], 5));
    assert_eq!(*store.rows.get([0]).unwrap().unwrap(), *b"new");
}

#[test]
fn a_database_is_rewritten_as_often_as_one_likes() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path()).unwrap();
    for key in 0..4 {
        store = store.rewrite().unwrap();
        write(&store, [key], b"x");
    }
    assert_eq!(read(&store.rewrite().unwrap()), (vec![0, 1, 2, 3], 3));
}

/// fjall neither finishes nor opens such a database.
#[test]
fn a_creation_that_was_interrupted_is_begun_anew() {
    let dir = tempfile::tempdir().unwrap();
    let half = dir.path().join("store.new");
    fs::create_dir(&half).unwrap();
    fs::write(half.join("0.jnl"), "").unwrap();
    write(&open(dir.path()).unwrap(), [1], b"x");
    assert_eq!(read(&open(dir.path()).unwrap()), (vec![1], 1));
    assert!(!half.exists());
}

#[test]
fn a_write_of_which_a_page_is_missing_is_cut_off() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).unwrap();
    write(&store, 0..3, &[7; 16 * 1024]);
    drop(store);
    edit_journal(dir.path(), |bytes| {
        let end = bytes.len() - 1024;
        bytes[end - 4096..end].fill(0);
    });
    let store = open(dir.path()).unwrap();
    assert_eq!(read(&store), (vec![0, 1], 1));
    write(&store, [9], b"x");
    drop(store);
    assert_eq!(read(&open(dir.path()).unwrap()), (vec![0, 1, 9], 9));
}

/// What is gone was synced before its rows went to a table: no crash does that.
#[test]
fn a_journal_that_ends_before_its_tables_is_damage() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).unwrap();
    write(&store, 0..9, b"x");
    store.rows.rotate_memtable_and_wait().unwrap();
    drop(store);
    edit_journal(dir.path(), |bytes| bytes.truncate(bytes.len() / 2));
    assert!(open(dir.path()).is_err());
}
