//! Tests database compaction, recovery from interrupted creation and torn journals, and fjall's
//! journal format.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use expect_test::expect;
use fjall::PersistMode;
use fs_err as fs;

use crate::raft::store::{CLOSED_FILE, FjallStore, StoreOptions, journal};

fn open_store(dir: &Path) -> Result<FjallStore, fjall::Error> {
    FjallStore::open(StoreOptions::new(&dir.join("store"), "rows", 1024 * 1024))
}

fn write_keys(store: &FjallStore, keys: impl IntoIterator<Item = u8>, value: &[u8]) {
    for key in keys {
        let mut batch = store.database.batch().durability(Some(PersistMode::Buffer));
        batch.insert(&store.rows, [key], value);
        batch.insert(&store.meta, "last", [key]);
        batch.commit().unwrap();
    }
}

/// Applies `edit` to the journal's contents, excluding its trailing zeros.
fn edit_journal(dir: &Path, edit: impl FnOnce(&mut Vec<u8>)) {
    let path = dir.join("store/0.jnl");
    let mut bytes = fs::read(&path).unwrap();
    bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1);
    edit(&mut bytes);
    fs::write(&path, &bytes).unwrap();
}

/// Returns the keys of all rows, and the most recently written key.
fn read_keys(store: &FjallStore) -> (Vec<u8>, u8) {
    let keys = store.rows.iter().map(|row| row.key().unwrap()[0]).collect();
    (keys, store.meta.get("last").unwrap().unwrap()[0])
}

#[test]
fn rewrite_reclaims_space_of_removed_rows() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_store(dir.path()).unwrap();
    write_keys(&store, 0..24, &vec![7; 1024 * 1024]);
    let mut batch = store.database.batch();
    (1..24).for_each(|key| batch.remove(&store.rows, [key]));
    batch.commit().unwrap();
    let before = store.bytes_on_disk().unwrap();
    let store = store.rewrite().unwrap();
    let after = store.bytes_on_disk().unwrap();
    assert!(24 * 1024 * 1024 <= before && after < 2 * 1024 * 1024, "{before} became {after}");
    assert_eq!(read_keys(&store), (vec![0], 23));
    // Writes after the rewrite must supersede the copied rows, even after reopening.
    write_keys(&store, [0, 5], b"new");
    drop(store);
    let store = open_store(dir.path()).unwrap();
    assert_eq!(read_keys(&store), (vec![0, 5], 5));
    assert_eq!(*store.rows.get([0]).unwrap().unwrap(), *b"new");
}

#[test]
fn store_can_be_rewritten_repeatedly() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open_store(dir.path()).unwrap();
    for key in 0..4 {
        store = store.rewrite().unwrap();
        write_keys(&store, [key], b"x");
    }
    assert_eq!(read_keys(&store.rewrite().unwrap()), (vec![0, 1, 2, 3], 3));
}

/// fjall can neither complete nor open a partially created database.
#[test]
fn interrupted_creation_is_restarted() {
    let dir = tempfile::tempdir().unwrap();
    let half = dir.path().join("store.new");
    fs::create_dir(&half).unwrap();
    fs::write(half.join("0.jnl"), "").unwrap();
    write_keys(&open_store(dir.path()).unwrap(), [1], b"x");
    assert_eq!(read_keys(&open_store(dir.path()).unwrap()), (vec![1], 1));
    assert!(!half.exists());
}

#[test]
fn torn_write_is_truncated() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_store(dir.path()).unwrap();
    write_keys(&store, 0..3, &[7; 16 * 1024]);
    drop(store);
    edit_journal(dir.path(), |bytes| {
        let end = bytes.len() - 1024;
        bytes[end - 4096..end].fill(0);
    });
    let store = open_store(dir.path()).unwrap();
    assert_eq!(read_keys(&store), (vec![0, 1], 1));
    write_keys(&store, [9], b"x");
    drop(store);
    assert_eq!(read_keys(&open_store(dir.path()).unwrap()), (vec![0, 1, 9], 9));
}

/// A journal that ends before the table files indicates corruption: fjall syncs the journal before
/// it writes the rows to a table, so a crash alone cannot cause that.
#[test]
fn journal_behind_tables_is_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_store(dir.path()).unwrap();
    write_keys(&store, 0..9, b"x");
    store.rows.rotate_memtable_and_wait().unwrap();
    drop(store);
    edit_journal(dir.path(), |bytes| bytes.truncate(bytes.len() / 2));
    assert!(open_store(dir.path()).is_err());
}

#[test]
fn cleanly_closed_store_is_not_rewritten() {
    let dir = tempfile::tempdir().unwrap();
    let inode = || fs::metadata(dir.path().join("store/0.jnl")).unwrap().ino();
    write_keys(&open_store(dir.path()).unwrap(), 0..3, b"x");
    let before = inode();
    let _store = open_store(dir.path()).unwrap();
    assert_eq!(inode(), before);
    assert!(!dir.path().join("store").join(CLOSED_FILE).exists(), "a crash would go unnoticed");
}

/// Checks that opening the database rewrites its journal, by zeroing the old journal file
/// afterwards and reading the data back.
#[track_caller]
fn check_old_pages_are_not_needed(dir: &Path) {
    let old = dir.join("old");
    fs::hard_link(dir.join("store/0.jnl"), &old).unwrap();
    write_keys(&open_store(dir).unwrap(), [9], b"x");
    fs::write(old, [0; 4096]).unwrap();
    assert_eq!(read_keys(&open_store(dir).unwrap()), (vec![0, 1, 2, 9], 9));
}

/// Startup must rewrite the journal after any unclean exit, because the process may have been
/// killed right after a failed sync.
#[test]
fn journal_is_rewritten_after_crash() {
    let dir = tempfile::tempdir().unwrap();
    write_keys(&open_store(dir.path()).unwrap(), 0..3, b"x");
    fs::remove_file(dir.path().join("store").join(CLOSED_FILE)).unwrap();
    // Simulate the leftover file of an interrupted rewrite.
    fs::write(dir.path().join("store/0.new"), [7; 4096]).unwrap();
    check_old_pages_are_not_needed(dir.path());
}

#[tokio::test]
async fn journal_is_rewritten_after_database_failure() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_store(dir.path()).unwrap();
    write_keys(&store, 0..3, b"x");
    // Move the `tables` directory away, so that the next memtable flush fails.
    let tables = store.rows.path().join("tables");
    let aside = dir.path().join("aside");
    fs::rename(&tables, &aside).unwrap();
    store.rows.rotate_memtable().unwrap();
    let failed = async {
        while store.database.persist(PersistMode::Buffer).is_ok() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), failed).await.expect("the flush fails");
    fs::rename(&aside, &tables).unwrap();
    drop(store);
    check_old_pages_are_not_needed(dir.path());
}

#[test]
fn sealed_journal_is_rewritten_completely() {
    let dir = tempfile::tempdir().unwrap();
    let [sealed, newest, old] = ["9.jnl", "10.jnl", "old"].map(|name| dir.path().join(name));
    fs::write(&sealed, "sealed").unwrap();
    fs::write(&newest, "newest").unwrap();
    fs::hard_link(&sealed, &old).unwrap();
    journal::rewrite_journals(dir.path(), 3).unwrap();
    fs::write(old, "lost").unwrap();
    assert_eq!([sealed, newest].map(|path| fs::read_to_string(path).unwrap()), ["sealed", "new"]);
}

/// Startup truncates the journal at the first record that [`journal`] cannot parse. If this test
/// fails after a fjall upgrade, adapt the parser but keep it able to read the bytes below, because
/// existing data dirs contain them.
#[test]
fn fjall_journal_format_matches_parser() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_store(dir.path()).unwrap();
    let path = journal::newest_journal_path(&dir.path().join("store")).unwrap().unwrap();
    let mut start = 0;
    let mut batches = Vec::new();
    let mut parse = |name: &str, write: &dyn Fn()| {
        let number = store.database.seqno();
        write();
        store.database.persist(PersistMode::Buffer).unwrap();
        let scan = journal::scan_intact_batches(&path, u64::MAX).unwrap();
        assert_eq!(scan.last_seqno, Some(number), "{name}");
        let bytes = fs::read(&path).unwrap();
        let end = usize::try_from(scan.end_offset).unwrap();
        assert!(bytes[end..].iter().take(4096).all(|byte| *byte == 0), "{name} has more records");
        let escaped =
            bytes[start..end].escape_ascii().to_string().replace(&"L".repeat(70_000), "…");
        batches.push(format!("{name}: {}", escaped.replace("\\x", " ")));
        start = end;
    };
    parse("batch", &|| write_keys(&store, *b"K", b"VALUE"));
    parse("insert", &|| store.meta.insert("KEY", "").unwrap());
    // The value is large enough to qualify for compression and a blob file, and to need a
    // three-byte length.
    parse("large", &|| store.rows.insert("KEY", "L".repeat(70_000)).unwrap());
    parse("remove", &|| store.rows.remove("KEY").unwrap());
    parse("clear", &|| store.meta.clear().unwrap());
    expect![[r#"
        batch:  01 02 00 00 00 03 00 00 00 00 00 00 00 02 00 00 01 00 00 00 00 00 00 00 01 00 05 00 00 00 05 00 00 00KVALUE 02 00 00 02 00 00 00 00 00 00 00 04 00 01 00 00 00 01 00 00 00lastK 03 c0# bd ad f2 dc` 98FJL 03
        insert:  01 01 00 00 00 04 00 00 00 00 00 00 00 02 00 00 02 00 00 00 00 00 00 00 03 00 00 00 00 00 00 00 00 00KEY 03h 89 ab 9dp: f1%FJL 03
        large:  01 01 00 00 00 05 00 00 00 00 00 00 00 02 00 00 01 00 00 00 00 00 00 00 03 00p 11 01 00p 11 01 00KEY… 03 a5 cb8P 02 e8 00 0bFJL 03
        remove:  01 01 00 00 00 06 00 00 00 00 00 00 00 02 01 00 01 00 00 00 00 00 00 00 03 00 00 00 00 00 00 00 00 00KEY 03 10 02 02u:Q 07 f1FJL 03
        clear:  01 01 00 00 00 07 00 00 00 00 00 00 00 04 02 00 00 00 00 00 00 00 03 b9 96 1fa b7 81 0c?FJL 03"#]].assert_eq(&batches.join("\n"));
}
