//! Table-driven tests of transactions.

use bytes::Bytes;
use expect_test::expect;
use lictor_base::model::name::KvKey;
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;

use crate::catalog::Catalog;
use crate::catalog::apply::apply;
use crate::catalog::apply::tests::check;
use crate::catalog::command::{Command, KvSet, Transaction};
use crate::catalog::fixture::transaction::parse_operation;
use crate::catalog::operation::{TxnConflict, TxnFailure, TxnOperation, TxnOutcome};
use crate::catalog::reply::Reply;

pub(in crate::catalog::apply) fn format_outcomes(found: &[TxnOutcome]) -> String {
    let format_one = |found: &TxnOutcome| match found {
        TxnOutcome::Key(pair) => {
            let value = String::from_utf8_lossy(&pair.value).into_owned();
            format!("{}={value}@{}", pair.key, pair.modify_revision.0)
        }
        TxnOutcome::Node(node) => format!("node {}@{}", node.name, node.modify_revision.0),
        TxnOutcome::Service(node, service) => {
            format!("service {} on {node}@{}", service.id, service.modify_revision.0)
        }
        TxnOutcome::Check(check) => format!("check {}@{}", check.id, check.modify_revision.0),
    };
    format!("found [{}]", found.iter().map(format_one).collect::<Vec<_>>().join(", "))
}

pub(in crate::catalog::apply) fn format_failures(failures: &[TxnFailure]) -> String {
    let format_one = |failure: &TxnFailure| format!("\n    {} {}", failure.index, failure.conflict);
    failures.iter().map(format_one).collect()
}

/// Lists the catalog's keys, nodes and services on one line.
fn format_catalog(catalog: &Catalog) -> String {
    let keys = catalog.kv_keys().map(ToString::to_string);
    let nodes = catalog.nodes().map(|entry| entry.node.name.to_string());
    let services = catalog.services().map(|entry| entry.name.to_string());
    let names: Vec<String> = keys.chain(nodes).chain(services).collect();
    names.join(" ")
}

#[test]
fn kv_operations_apply_atomically() {
    check(
        "set a 1
         transact set b 2; get b; get a; delete b; get-or-empty b
         transact set a/x 1; set a/y 2; tree a; delete-tree a/; tree a
         transact index a 1; set a 2 cas 1; index a 4
         transact absent c; set c 1; get c
         set c 1
         node n1
         session 1 n1
         transact acquire l v 1; holder l 1; acquire l w 1; release l w 1; holder l -",
        format_catalog,
        &expect![[r#"
            1 set a 1: done, wakes
            2 transact set b 2; get b; get a; delete b; get-or-empty b: found [b=@2, b=2@2, a=1@1, b=@0], wakes
            3 transact set a/x 1; set a/y 2; tree a; delete-tree a/; tree a: found [a/x=@3, a/y=@3, a=1@1, a/x=1@3, a/y=2@3, a=1@1], wakes
            4 transact index a 1; set a 2 cas 1; index a 4: found [a=@1, a=@4, a=@4], wakes
            5 transact absent c; set c 1; get c: found [c=@5, c=1@5], wakes
            6 set c 1: done
            7 node n1: done, wakes
            8 session 1 n1: done, wakes
            9 transact acquire l v 1; holder l 1; acquire l w 1; release l w 1; holder l -: found [l=@9, l=@9, l=@9, l=@9, l=@9], wakes
            a c l n1
        "#]],
    );
}

#[test]
fn catalog_operations_apply_atomically() {
    check(
        "transact node n1 i1; service n1 s1 web; check n1 c1 passing s1; look n1; look-id i1
         transact node n2 cas 0; service n1 s2 web cas 0; check n1 c2 critical cas 0
         transact look n1 service s1; look n1 check c1; service n1 s1 web t cas 1
         transact gone n1 check c2 cas 2; gone n1 service s2; gone n2 cas 2
         transact gone n2; gone n9 service s9; gone n9 check c9",
        format_catalog,
        &expect![[r#"
            1 transact node n1 i1; service n1 s1 web; check n1 c1 passing s1; look n1; look-id i1: found [node n1@1, service s1 on n1@1, check c1@1, node n1@1, node n1@1], wakes
            2 transact node n2 cas 0; service n1 s2 web cas 0; check n1 c2 critical cas 0: found [node n2@2, service s2 on n1@2, check c2@2], wakes
            3 transact look n1 service s1; look n1 check c1; service n1 s1 web t cas 1: found [service s1 on n1@1, check c1@1, service s1 on n1@3], wakes
            4 transact gone n1 check c2 cas 2; gone n1 service s2; gone n2 cas 2: found [], wakes
            5 transact gone n2; gone n9 service s9; gone n9 check c9: found []
            n1 web
        "#]],
    );
}

#[test]
fn failure_rolls_back_and_all_failures_are_reported() {
    check(
        "set a 1
         node n1
         session 1 n1
         session 2 n1
         acquire l v 1
         transact set a 2; set b 1; set a 3 cas 1; get zz; delete a cas 1
         transact absent a; index a 9; index zz 1; holder a 1; holder zz 1; holder l 2
         transact acquire l w 2; release l w 2; release zz w 2; acquire l w 7
         transact node n2; service n3 s1 web; check n2 c1 passing; check n2 c2 passing s9
         transact look n9; look n1 service s9; look n1 check c9; look-id i9
         transact node n1 cas 0; node n9 cas 4; service n1 s1 web cas 3; check n1 c1 passing cas 9
         transact gone n1 cas 1; gone n9 cas 1; gone n1 service s9 cas 1; gone n1 check c9 cas 1
         transact set b 1; newer
         destroy 1
         transact acquire l w 2",
        format_catalog,
        &expect![[r#"
            1 set a 1: done, wakes
            2 node n1: done, wakes
            3 session 1 n1: done, wakes
            4 session 2 n1: done, wakes
            5 acquire l v 1: done, wakes
            6 transact set a 2; set b 1; set a 3 cas 1; get zz; delete a cas 1: 
                2 failed to set key "a", index is stale
                3 key "zz" doesn't exist
                4 failed to delete key "a", index is stale
            7 transact absent a; index a 9; index zz 1; holder a 1; holder zz 1; holder l 2: 
                0 key "a" exists
                1 failed index check for key "a", current modify index 1 != 9
                2 failed to check index, key "zz" doesn't exist
                3 failed session check for key "a", current session "" != "00000000-0000-0000-0000-000000000001"
                4 failed to check session, key "zz" doesn't exist
                5 failed session check for key "l", current session "00000000-0000-0000-0000-000000000001" != "00000000-0000-0000-0000-000000000002"
            8 transact acquire l w 2; release l w 2; release zz w 2; acquire l w 7: 
                0 failed to lock key "l", lock is already held
                1 failed to unlock key "l", lock isn't held, or is held by another session
                2 failed to unlock key "zz", lock isn't held, or is held by another session
                3 invalid session "00000000-0000-0000-0000-000000000007"
            9 transact node n2; service n3 s1 web; check n2 c1 passing; check n2 c2 passing s9: 
                1 Missing node registration
                3 Missing service registration
            10 transact look n9; look n1 service s9; look n1 check c9; look-id i9: 
                0 node "n9" doesn't exist
                1 service "s9" on node "n1" doesn't exist
                2 check "c9" on node "n1" doesn't exist
                3 node with ID "i9" doesn't exist
            11 transact node n1 cas 0; node n9 cas 4; service n1 s1 web cas 3; check n1 c1 passing cas 9: 
                0 failed to set node "n1", index is stale
                1 failed to set node "n9", index is stale
                2 failed to set service "s1" on node "n1", index is stale
                3 failed to set check "c1" on node "n1", index is stale
            12 transact gone n1 cas 1; gone n9 cas 1; gone n1 service s9 cas 1; gone n1 check c9 cas 1: 
                0 failed to delete node "n1", index is stale
                1 failed to delete node "n9", index is stale
                2 failed to delete service "s9" on node "n1", index is stale
                3 failed to delete check "c9" on node "n1", index is stale
            13 transact set b 1; newer: 
                1 unknown operation from a newer server
            14 destroy 1: done, wakes
            15 transact acquire l w 2: 
                0 failed to lock key "l" due to lock delay
            a l n1
        "#]],
    );
}

#[test]
fn no_op_transaction_wakes_no_watcher() {
    check(
        "set a 1
         transact get a; set a 1; delete zz
         transact get zz",
        format_catalog,
        &expect![[r#"
            1 set a 1: done, wakes
            2 transact get a; set a 1; delete zz: found [a=1@1, a=@1]
            3 transact get zz: 
                0 key "zz" doesn't exist
            a
        "#]],
    );
}

#[test]
fn read_only_transaction_needs_no_log_entry() {
    let inspect = |catalog: &Catalog| {
        let operations = ["get a", "look n1", "get zz", "absent a"].map(parse_operation);
        assert!(operations.iter().all(TxnOperation::is_read_only));
        let some =
            catalog.dry_run_transaction(&operations[..2]).map(|found| format_outcomes(&found));
        let all =
            catalog.dry_run_transaction(&operations).map_err(|failures| format_failures(&failures));
        format!("{}{}", some.unwrap(), all.unwrap_err())
    };
    check(
        "set a 1\nnode n1",
        inspect,
        &expect![[r#"
        1 set a 1: done, wakes
        2 node n1: done, wakes
        found [a=1@1, node n1@2]
            2 key "zz" doesn't exist
            3 key "a" exists
    "#]],
    );
}

#[test]
fn transaction_result_size_is_limited() {
    let mut catalog = Catalog::default();
    let value = Bytes::from(vec![b'x'; 1024 * 1024]);
    for (revision, key) in (1..).zip(["a/1", "a/2", "a/3"]) {
        let set =
            KvSet { key: KvKey::new(key).unwrap(), value: value.clone(), flags: 0, cas: None };
        apply(&mut catalog, Revision(revision), Now(0), &Command::KvSet(set));
    }
    let trees = |count: usize| vec![parse_operation("tree a/"); count];
    assert_eq!(catalog.dry_run_transaction(&trees(5)).map(|found| found.len()), Ok(15));
    let mut operations = trees(7);
    operations.push(parse_operation("get none"));
    let failure = TxnFailure { index: 5, conflict: TxnConflict::FoundTooMuch };
    assert_eq!(
        catalog.dry_run_transaction(&operations),
        Err(vec![failure.clone()]),
        "the remaining operations are skipped"
    );
    let reply =
        apply(&mut catalog, Revision(9), Now(0), &Command::Transact(Transaction { operations })).0;
    assert_eq!(reply, Reply::Aborted(vec![failure]));
}
