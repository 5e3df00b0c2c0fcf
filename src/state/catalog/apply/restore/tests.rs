//! Restores: in parts, in disorder, of damaged bytes, and what revisions readers are told afterwards.

use lictor_base::model::number::Revision;

use crate::catalog::backup::encode;
use crate::catalog::command::{Command, DropStaged};
use crate::catalog::fixture::restore::{delete, part, restore, run, saved_at, set};
use crate::catalog::{Catalog, Reject, Reply};

/// Cuts a backup into this many parts and restores it.
fn restore_all(catalog: &mut Catalog, bytes: &[u8], parts: u32) -> Reply {
    let size = bytes.len().div_ceil(parts as usize);
    for (number, bytes) in (0..).zip(bytes.chunks(size)) {
        let reply = run(catalog, &part("r", number, bytes));
        assert!(matches!(reply, Reply::Done(_)), "{reply:?}");
    }
    run(catalog, &restore("r", parts))
}

#[test]
fn a_restore_brings_back_what_was_saved_and_nothing_else() {
    let saved = saved_at(9);
    for parts in [1, 2, 7] {
        let mut catalog = saved.clone();
        for command in [set("a", "new"), delete("b"), set("c", "new")] {
            run(&mut catalog, &command);
        }
        let before = catalog.tables().applied;
        let Reply::Done(at) = restore_all(&mut catalog, &encode(&saved), parts) else { panic!() };
        assert!(before < at);
        let entries = |catalog: &Catalog| -> Vec<_> {
            catalog.keys_with_prefix("").map(|entry| (**entry).clone()).collect()
        };
        assert_eq!(entries(&catalog), entries(&saved), "revisions of entries included");
        assert!(catalog.staged().is_none());
        assert_eq!(catalog.tombstone_count(), 0);
    }
}

/// Whatever a reader asks for, the answer after a restore is newer than any before: also where the backup is from
/// a longer log than ours.
#[test]
fn every_revision_is_that_of_the_restore() {
    for last in [5, 1_000] {
        let saved = saved_at(last);
        let mut catalog = Catalog::default();
        for command in [set("a", "x"), set("d", "x"), delete("d"), set("e", "x")] {
            run(&mut catalog, &command);
        }
        let before = catalog.tables().applied;
        let Reply::Done(at) = restore_all(&mut catalog, &encode(&saved), 3) else { panic!() };
        assert!(before < at && Revision(last) < at, "{at}");
        let told = [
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
        assert_eq!(told, [at; 10]);
        run(&mut catalog, &set("a", "y"));
        assert_eq!(catalog.key_revision("a"), Revision(at.0 + 1));
    }
}

#[test]
fn parts_that_do_not_belong_together_restore_nothing() {
    let lost = || Reply::Rejected(Reject::RestoreLost);
    let bytes = encode(&saved_at(9));
    let (first, last) = bytes.split_at(100);
    let mut catalog = Catalog::default();
    run(&mut catalog, &set("a", "kept"));
    assert_eq!(run(&mut catalog, &part("r", 1, last)), lost(), "the first one is missing");
    assert_eq!(run(&mut catalog, &restore("r", 0)), lost());
    run(&mut catalog, &part("r", 0, first));
    assert_eq!(run(&mut catalog, &part("r", 2, last)), lost(), "one is missing between");
    assert_eq!(run(&mut catalog, &part("other", 1, last)), lost());
    assert_eq!(run(&mut catalog, &restore("r", 2)), lost());
    assert_eq!(run(&mut catalog, &restore("other", 1)), lost());
    run(&mut catalog, &Command::DropStaged(DropStaged { restore: "other".to_owned() }));
    assert!(catalog.staged().is_some(), "another restore's end does not end this one");
    run(&mut catalog, &part("other", 0, first));
    assert_eq!(run(&mut catalog, &part("r", 1, last)), lost(), "another one began meanwhile");
    run(&mut catalog, &Command::DropStaged(DropStaged { restore: "other".to_owned() }));
    assert!(catalog.staged().is_none());
    assert_eq!(catalog.key("a").unwrap().value, "kept");
}

#[test]
fn a_damaged_backup_restores_nothing_and_is_forgotten() {
    let mut bytes = encode(&saved_at(9));
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    let mut catalog = Catalog::default();
    run(&mut catalog, &set("a", "kept"));
    let reply = restore_all(&mut catalog, &bytes, 2);
    assert!(matches!(reply, Reply::Rejected(Reject::RestoreDamaged(_))), "{reply:?}");
    assert!(catalog.staged().is_none());
    assert_eq!(catalog.key("a").unwrap().value, "kept");
}

/// A peer that is sent the state in the middle of a restore ends it as those that saw all of it.
#[test]
fn what_is_set_aside_travels_with_the_state() {
    let bytes = encode(&saved_at(9));
    let (first, last) = bytes.split_at(100);
    let mut one = Catalog::default();
    run(&mut one, &part("r", 0, first));
    let mut other = crate::catalog::backup::decode(&encode(&one)).unwrap();
    for catalog in [&mut one, &mut other] {
        run(catalog, &part("r", 1, last));
        assert!(matches!(run(catalog, &restore("r", 2)), Reply::Done(_)));
    }
    assert_eq!(encode(&one), encode(&other));
}

/// Whoever may restore could otherwise exhaust the stack with a backup in a backup in a backup.
#[test]
fn a_backup_within_a_backup_is_not_read() {
    let mut inner = saved_at(9);
    run(&mut inner, &part("inner", 0, &encode(&saved_at(9))));
    let mut catalog = Catalog::default();
    run(&mut catalog, &part("r", 0, &encode(&inner)));
    let decoded = catalog.staged().unwrap().decoded.clone().unwrap().finish().unwrap();
    assert!(decoded.staged().is_none());
    assert!(matches!(run(&mut catalog, &restore("r", 1)), Reply::Done(_)));
    assert_eq!(catalog.key("a").unwrap().value, "old");
}
