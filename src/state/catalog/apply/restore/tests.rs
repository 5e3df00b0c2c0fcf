//! Tests restores: multiple parts, out-of-order parts, corrupt data, and the resulting revisions.

use lictor_base::model::number::Revision;

use crate::catalog::backup::encode;
use crate::catalog::command::{AbortRestore, Command};
use crate::catalog::fixture::restore::{
    apply_and_audit, catalog_at_revision, commit_restore, kv_delete, kv_set, stage_part,
};
use crate::catalog::{Catalog, Rejection, Reply};

/// Splits a backup into `parts` parts and restores it.
fn restore_in_parts(catalog: &mut Catalog, bytes: &[u8], parts: u32) -> Reply {
    let size = bytes.len().div_ceil(parts as usize);
    for (number, bytes) in (0..).zip(bytes.chunks(size)) {
        let reply = apply_and_audit(catalog, &stage_part("r", number, bytes));
        assert!(matches!(reply, Reply::Done(_)), "{reply:?}");
    }
    apply_and_audit(catalog, &commit_restore("r", parts))
}

#[test]
fn restore_replaces_state_with_the_backup() {
    let saved = catalog_at_revision(9);
    for parts in [1, 2, 7] {
        let mut catalog = saved.clone();
        for command in [kv_set("a", "new"), kv_delete("b"), kv_set("c", "new")] {
            apply_and_audit(&mut catalog, &command);
        }
        let before = catalog.tables().applied;
        let Reply::Done(at) = restore_in_parts(&mut catalog, &encode(&saved), parts) else {
            panic!()
        };
        assert!(before < at);
        let entries = |catalog: &Catalog| -> Vec<_> {
            catalog.pairs_with_prefix("").map(|entry| (**entry).clone()).collect()
        };
        assert_eq!(entries(&catalog), entries(&saved), "revisions of entries included");
        assert!(catalog.staged_restore().is_none());
        assert_eq!(catalog.tombstone_count(), 0);
    }
}

/// Every revision increases after a restore, even if the backup comes from a longer log than the
/// current one.
#[test]
fn restore_advances_every_revision() {
    for last in [5, 1_000] {
        let saved = catalog_at_revision(last);
        let mut catalog = Catalog::default();
        for command in [kv_set("a", "x"), kv_set("d", "x"), kv_delete("d"), kv_set("e", "x")] {
            apply_and_audit(&mut catalog, &command);
        }
        let before = catalog.tables().applied;
        let Reply::Done(at) = restore_in_parts(&mut catalog, &encode(&saved), 3) else { panic!() };
        assert!(before < at && Revision(last) < at, "{at}");
        let revisions = [
            catalog.key_revision("a"),
            catalog.key_revision("d"),
            catalog.key_revision("never"),
            catalog.prefix_revision("a"),
            catalog.prefix_revision(""),
            catalog.node_revision("n"),
            catalog.service_revision("web"),
            catalog.tables().nodes,
            catalog.tables().services,
            catalog.tables().checks,
        ];
        assert_eq!(revisions, [at; 10]);
        apply_and_audit(&mut catalog, &kv_set("a", "y"));
        assert_eq!(catalog.key_revision("a"), Revision(at.0 + 1));
    }
}

#[test]
fn mismatched_parts_are_rejected() {
    let lost = || Reply::Rejected(Rejection::RestoreLost);
    let bytes = encode(&catalog_at_revision(9));
    let (first, last) = bytes.split_at(100);
    let mut catalog = Catalog::default();
    apply_and_audit(&mut catalog, &kv_set("a", "kept"));
    assert_eq!(
        apply_and_audit(&mut catalog, &stage_part("r", 1, last)),
        lost(),
        "the first one is missing"
    );
    assert_eq!(apply_and_audit(&mut catalog, &commit_restore("r", 0)), lost());
    apply_and_audit(&mut catalog, &stage_part("r", 0, first));
    assert_eq!(
        apply_and_audit(&mut catalog, &stage_part("r", 2, last)),
        lost(),
        "one is missing between"
    );
    assert_eq!(apply_and_audit(&mut catalog, &stage_part("other", 1, last)), lost());
    assert_eq!(apply_and_audit(&mut catalog, &commit_restore("r", 2)), lost());
    assert_eq!(apply_and_audit(&mut catalog, &commit_restore("other", 1)), lost());
    apply_and_audit(
        &mut catalog,
        &Command::DropStaged(AbortRestore { restore: "other".to_owned() }),
    );
    assert!(catalog.staged_restore().is_some(), "aborting another restore does not abort this one");
    apply_and_audit(&mut catalog, &stage_part("other", 0, first));
    assert_eq!(
        apply_and_audit(&mut catalog, &stage_part("r", 1, last)),
        lost(),
        "another one began meanwhile"
    );
    apply_and_audit(
        &mut catalog,
        &Command::DropStaged(AbortRestore { restore: "other".to_owned() }),
    );
    assert!(catalog.staged_restore().is_none());
    assert_eq!(catalog.kv_pair("a").unwrap().value, "kept");
}

#[test]
fn corrupt_backup_is_rejected_and_unstaged() {
    let mut bytes = encode(&catalog_at_revision(9));
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    let mut catalog = Catalog::default();
    apply_and_audit(&mut catalog, &kv_set("a", "kept"));
    let reply = restore_in_parts(&mut catalog, &bytes, 2);
    assert!(matches!(reply, Reply::Rejected(Rejection::RestoreDamaged(_))), "{reply:?}");
    assert!(catalog.staged_restore().is_none());
    assert_eq!(catalog.kv_pair("a").unwrap().value, "kept");
}

/// A server that installs a Raft snapshot in the middle of a restore finishes the restore like the
/// servers that applied every chunk from the log.
#[test]
fn staged_parts_are_included_in_backups() {
    let bytes = encode(&catalog_at_revision(9));
    let (first, last) = bytes.split_at(100);
    let mut one = Catalog::default();
    apply_and_audit(&mut one, &stage_part("r", 0, first));
    let mut other = crate::catalog::backup::decode(&encode(&one)).unwrap();
    for catalog in [&mut one, &mut other] {
        apply_and_audit(catalog, &stage_part("r", 1, last));
        assert!(matches!(apply_and_audit(catalog, &commit_restore("r", 2)), Reply::Done(_)));
    }
    assert_eq!(encode(&one), encode(&other));
}

/// Decoding nested backups would let a client with restore permission overflow the stack.
#[test]
fn nested_staged_backup_is_skipped() {
    let mut inner = catalog_at_revision(9);
    apply_and_audit(&mut inner, &stage_part("inner", 0, &encode(&catalog_at_revision(9))));
    let mut catalog = Catalog::default();
    apply_and_audit(&mut catalog, &stage_part("r", 0, &encode(&inner)));
    let decoded = catalog.staged_restore().unwrap().decoder.clone().unwrap().finish().unwrap();
    assert!(decoded.staged_restore().is_none());
    assert!(matches!(apply_and_audit(&mut catalog, &commit_restore("r", 1)), Reply::Done(_)));
    assert_eq!(catalog.kv_pair("a").unwrap().value, "old");
}
