//! Tests restoring a backup that is uploaded in chunks: multiple chunks, out-of-order chunks,
//! corrupt data, and the resulting revisions.

use lictor_base::model::number::Revision;

use crate::catalog::backup::encode;
use crate::catalog::command::{AbortRestore, Command};
use crate::catalog::fixture::restore::{
    apply_and_check, catalog_at_revision, commit_restore_command, kv_delete, kv_set,
    upload_backup_chunk_command,
};
use crate::catalog::{Catalog, Rejection, Reply};

/// Splits a backup into `parts` chunks, uploads them and commits the restore.
fn restore_in_parts(catalog: &mut Catalog, bytes: &[u8], parts: u32) -> Reply {
    let size = bytes.len().div_ceil(parts as usize);
    for (number, bytes) in (0..).zip(bytes.chunks(size)) {
        let reply = apply_and_check(catalog, &upload_backup_chunk_command("r", number, bytes));
        assert!(matches!(reply, Reply::Done(_)), "{reply:?}");
    }
    apply_and_check(catalog, &commit_restore_command("r", parts))
}

#[test]
fn restore_replaces_state_with_the_backup() {
    let saved = catalog_at_revision(9);
    for parts in [1, 2, 7] {
        let mut catalog = saved.clone();
        for command in [kv_set("a", "new"), kv_delete("b"), kv_set("c", "new")] {
            apply_and_check(&mut catalog, &command);
        }
        let before = catalog.table_revisions().applied;
        let Reply::Done(at) = restore_in_parts(&mut catalog, &encode(&saved), parts) else {
            panic!()
        };
        assert!(before < at);
        let entries = |catalog: &Catalog| -> Vec<_> {
            catalog.kv_pairs_with_prefix("").map(|entry| (**entry).clone()).collect()
        };
        assert_eq!(entries(&catalog), entries(&saved), "revisions of entries included");
        assert!(catalog.restore_in_progress().is_none());
        assert_eq!(catalog.tombstone_count(), 0);
    }
}

/// Every revision increases after a restore, even if the backup's revision is higher than the
/// current catalog's.
#[test]
fn restore_advances_every_revision() {
    for last in [5, 1_000] {
        let saved = catalog_at_revision(last);
        let mut catalog = Catalog::default();
        for command in [kv_set("a", "x"), kv_set("d", "x"), kv_delete("d"), kv_set("e", "x")] {
            apply_and_check(&mut catalog, &command);
        }
        let before = catalog.table_revisions().applied;
        let Reply::Done(at) = restore_in_parts(&mut catalog, &encode(&saved), 3) else { panic!() };
        assert!(before < at && Revision(last) < at, "{at}");
        let revisions = [
            catalog.key_revision("a"),
            catalog.key_revision("d"),
            catalog.key_revision("never"),
            catalog.kv_prefix_revision("a"),
            catalog.kv_prefix_revision(""),
            catalog.node_revision("n"),
            catalog.service_revision("web"),
            catalog.table_revisions().nodes,
            catalog.table_revisions().services,
            catalog.table_revisions().checks,
        ];
        assert_eq!(revisions, [at; 10]);
        apply_and_check(&mut catalog, &kv_set("a", "y"));
        assert_eq!(catalog.key_revision("a"), Revision(at.0 + 1));
    }
}

#[test]
fn mismatched_parts_are_rejected() {
    let lost = || Reply::Rejected(Rejection::RestoreLost);
    let bytes = encode(&catalog_at_revision(9));
    let (first, last) = bytes.split_at(100);
    let mut catalog = Catalog::default();
    apply_and_check(&mut catalog, &kv_set("a", "kept"));
    assert_eq!(
        apply_and_check(&mut catalog, &upload_backup_chunk_command("r", 1, last)),
        lost(),
        "the first one is missing"
    );
    assert_eq!(apply_and_check(&mut catalog, &commit_restore_command("r", 0)), lost());
    apply_and_check(&mut catalog, &upload_backup_chunk_command("r", 0, first));
    assert_eq!(
        apply_and_check(&mut catalog, &upload_backup_chunk_command("r", 2, last)),
        lost(),
        "one is missing between"
    );
    assert_eq!(
        apply_and_check(&mut catalog, &upload_backup_chunk_command("other", 1, last)),
        lost()
    );
    assert_eq!(apply_and_check(&mut catalog, &commit_restore_command("r", 2)), lost());
    assert_eq!(apply_and_check(&mut catalog, &commit_restore_command("other", 1)), lost());
    apply_and_check(
        &mut catalog,
        &Command::DropStaged(AbortRestore { restore: "other".to_owned() }),
    );
    assert!(
        catalog.restore_in_progress().is_some(),
        "aborting another restore does not abort this one"
    );
    apply_and_check(&mut catalog, &upload_backup_chunk_command("other", 0, first));
    assert_eq!(
        apply_and_check(&mut catalog, &upload_backup_chunk_command("r", 1, last)),
        lost(),
        "another one began meanwhile"
    );
    apply_and_check(
        &mut catalog,
        &Command::DropStaged(AbortRestore { restore: "other".to_owned() }),
    );
    assert!(catalog.restore_in_progress().is_none());
    assert_eq!(catalog.kv_pair("a").unwrap().value, "kept");
}

#[test]
fn corrupt_backup_is_rejected_and_unstaged() {
    let mut bytes = encode(&catalog_at_revision(9));
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    let mut catalog = Catalog::default();
    apply_and_check(&mut catalog, &kv_set("a", "kept"));
    let reply = restore_in_parts(&mut catalog, &bytes, 2);
    assert!(matches!(reply, Reply::Rejected(Rejection::RestoreDamaged(_))), "{reply:?}");
    assert!(catalog.restore_in_progress().is_none());
    assert_eq!(catalog.kv_pair("a").unwrap().value, "kept");
}

/// A server that installs a Raft snapshot in the middle of a restore finishes the restore like the
/// servers that applied every chunk from the log.
#[test]
fn staged_parts_are_included_in_backups() {
    let bytes = encode(&catalog_at_revision(9));
    let (first, last) = bytes.split_at(100);
    let mut one = Catalog::default();
    apply_and_check(&mut one, &upload_backup_chunk_command("r", 0, first));
    let mut other = crate::catalog::backup::decode(&encode(&one)).unwrap();
    for catalog in [&mut one, &mut other] {
        apply_and_check(catalog, &upload_backup_chunk_command("r", 1, last));
        assert!(matches!(
            apply_and_check(catalog, &commit_restore_command("r", 2)),
            Reply::Done(_)
        ));
    }
    assert_eq!(encode(&one), encode(&other));
}

/// A backup can contain the uploaded chunks of another backup. Decoding those recursively would let
/// a client with restore permission overflow the stack.
#[test]
fn nested_staged_backup_is_skipped() {
    let mut inner = catalog_at_revision(9);
    apply_and_check(
        &mut inner,
        &upload_backup_chunk_command("inner", 0, &encode(&catalog_at_revision(9))),
    );
    let mut catalog = Catalog::default();
    apply_and_check(&mut catalog, &upload_backup_chunk_command("r", 0, &encode(&inner)));
    let decoded = catalog.restore_in_progress().unwrap().decoder.clone().unwrap().finish().unwrap();
    assert!(decoded.restore_in_progress().is_none());
    assert!(matches!(
        apply_and_check(&mut catalog, &commit_restore_command("r", 1)),
        Reply::Done(_)
    ));
    assert_eq!(catalog.kv_pair("a").unwrap().value, "old");
}
