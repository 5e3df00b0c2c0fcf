//! Table-driven tests of sessions and locks.

use std::fmt::Write as _;

use expect_test::expect;
use lictor_base::model::session::SessionId;

use crate::catalog::Catalog;
use crate::catalog::apply::tests::check;

/// Formats each key with its lock holder, lock index and modify revision, followed by the session
/// IDs.
fn format_locks(catalog: &Catalog) -> String {
    let mut text = String::new();
    for entry in catalog.kv_pairs_with_prefix("") {
        let holder = entry.session.map_or_else(|| "free".to_owned(), short_id);
        let index = entry.lock_index;
        let at = entry.modify_revision;
        let value = String::from_utf8_lossy(&entry.value);
        writeln!(text, "{} = {value}: {holder}, locked {index}, at {at}", entry.key).unwrap();
    }
    let ids: Vec<String> = catalog.sessions().map(|session| short_id(session.id)).collect();
    write!(text, "sessions {}, at {}", ids.join(" "), catalog.table_revisions().sessions).unwrap();
    text
}

fn short_id(id: SessionId) -> String {
    id.to_string().trim_start_matches(['0', '-']).to_owned()
}

#[test]
fn lock_has_one_holder() {
    let lines = "node n
        session 1 n
        session 2 n
        acquire k a 1
        acquire k b 2
        acquire k a 1
        acquire k b 1
        set k c
        release k d 2
        release k d 1
        release k d 1
        release other x 1
        acquire k d 2";
    check(
        lines,
        format_locks,
        &expect![[r#"
        1 node n: done, wakes
        2 session 1 n: done, wakes
        3 session 2 n: done, wakes
        4 acquire k a 1: done, wakes
        5 acquire k b 2: Held
        6 acquire k a 1: done
        7 acquire k b 1: done, wakes
        8 set k c: done, wakes
        9 release k d 2: NotHeld
        10 release k d 1: done, wakes
        11 release k d 1: NotHeld
        12 release other x 1: NotHeld
        13 acquire k d 2: done, wakes
        k = d: 2, locked 2, at 13
        sessions 1 2, at 3
    "#]],
    );
}

#[test]
fn lock_requires_a_session() {
    check(
        "node n\nacquire k a 7\nrelease k a 7",
        format_locks,
        &expect![[r#"
        1 node n: done, wakes
        2 acquire k a 7: invalid session "00000000-0000-0000-0000-000000000007"
        3 release k a 7: NotHeld
        sessions , at 0
    "#]],
    );
}

#[test]
fn destroyed_session_frees_locks_after_lock_delay() {
    let lines = "node n
        session 1 n
        session 2 n
        acquire k a 1
        acquire j a 1
        @100 destroy 1
        destroy 1
        set k b
        acquire k c 2
        delete j
        @114 acquire j c 2
        @115 acquire k c 2
        acquire j c 2";
    check(
        lines,
        format_locks,
        &expect![[r#"
        1 node n: done, wakes
        2 session 1 n: done, wakes
        3 session 2 n: done, wakes
        4 acquire k a 1: done, wakes
        5 acquire j a 1: done, wakes
        6 @100 destroy 1: done, wakes
        7 destroy 1: done
        8 set k b: done, wakes
        9 acquire k c 2: Delayed
        10 delete j: done, wakes
        11 @114 acquire j c 2: Delayed
        12 @115 acquire k c 2: done, wakes
        13 acquire j c 2: done, wakes
        j = c: 2, locked 1, at 13
        k = c: 2, locked 2, at 12
        sessions 2, at 6
    "#]],
    );
}

#[test]
fn delete_behavior_deletes_locked_keys() {
    let lines = "node n
        session 1 n delete
        acquire a/k a 1
        set a/other x
        destroy 1";
    let inspect = |catalog: &Catalog| {
        format!("{}, a/ at {}", format_locks(catalog), catalog.kv_prefix_revision("a/"))
    };
    check(
        lines,
        inspect,
        &expect![[r#"
        1 node n: done, wakes
        2 session 1 n delete: done, wakes
        3 acquire a/k a 1: done, wakes
        4 set a/other x: done, wakes
        5 destroy 1: done, wakes
        a/other = x: free, locked 0, at 4
        sessions , at 5, a/ at 5
    "#]],
    );
}

#[test]
fn released_lock_has_no_lock_delay() {
    let lines = "node n
        session 1 n
        session 2 n
        acquire k a 1
        release k a 1
        acquire k a 2
        delete k
        acquire k a 1";
    check(
        lines,
        format_locks,
        &expect![[r#"
        1 node n: done, wakes
        2 session 1 n: done, wakes
        3 session 2 n: done, wakes
        4 acquire k a 1: done, wakes
        5 release k a 1: done, wakes
        6 acquire k a 2: done, wakes
        7 delete k: done, wakes
        8 acquire k a 1: done, wakes
        k = a: 1, locked 1, at 8
        sessions 1 2, at 3
    "#]],
    );
}

#[test]
fn lock_delay_from_skewed_clock_is_dropped() {
    let lines = "node n
        session 1 n
        session 2 n
        acquire k a 1
        @5000 destroy 1
        @4956 acquire k b 2
        @4954 acquire k b 2";
    check(
        lines,
        format_locks,
        &expect![[r#"
        1 node n: done, wakes
        2 session 1 n: done, wakes
        3 session 2 n: done, wakes
        4 acquire k a 1: done, wakes
        5 @5000 destroy 1: done, wakes
        6 @4956 acquire k b 2: Delayed
        7 @4954 acquire k b 2: done, wakes
        k = b: 2, locked 2, at 7
        sessions 2, at 5
    "#]],
    );
}

#[test]
fn session_is_invalidated_by_its_node_or_checks() {
    let lines = "node n
        check n c passing
        service n web web
        check n w warning web
        session 1 n release c
        session 2 n release w
        session 3 n release C
        session 4 n
        acquire k a 2
        check n c warning
        check n c critical
        session 5 n release c
        gone n service web
        session 6 n release w
        gone n
        session 7 n";
    check(
        lines,
        format_locks,
        &expect![[r#"
        1 node n: done, wakes
        2 check n c passing: done, wakes
        3 service n web web: done, wakes
        4 check n w warning web: done, wakes
        5 session 1 n release c: done, wakes
        6 session 2 n release w: done, wakes
        7 session 3 n release C: done, wakes
        8 session 4 n: done, wakes
        9 acquire k a 2: done, wakes
        10 check n c warning: done, wakes
        11 check n c critical: done, wakes
        12 session 5 n release c: Check 'c' is in critical state
        13 gone n service web: done, wakes
        14 session 6 n release w: Missing check 'w' registration
        15 gone n: done, wakes
        16 session 7 n: Missing node registration
        k = a: free, locked 1, at 13
        sessions , at 15
    "#]],
    );
}

#[test]
fn deregistering_check_invalidates_its_sessions() {
    let lines = "node n
        check n c passing
        session 1 n release c
        session 2 n
        gone n check c";
    check(
        lines,
        format_locks,
        &expect![[r#"
        1 node n: done, wakes
        2 check n c passing: done, wakes
        3 session 1 n release c: done, wakes
        4 session 2 n: done, wakes
        5 gone n check c: done, wakes
        sessions 2, at 5
    "#]],
    );
}

#[test]
fn renaming_node_invalidates_its_sessions() {
    check(
        "node old id-1\nsession 1 old\nnode new id-1",
        format_locks,
        &expect![[r#"
        1 node old id-1: done, wakes
        2 session 1 old: done, wakes
        3 node new id-1: done, wakes
        sessions , at 3
    "#]],
    );
}

#[test]
fn session_create_is_idempotent() {
    check(
        "node n\nsession 1 n\nsession 1 n delete",
        format_locks,
        &expect![[r#"
        1 node n: done, wakes
        2 session 1 n: done, wakes
        3 session 1 n delete: done
        sessions 1, at 2
    "#]],
    );
}
