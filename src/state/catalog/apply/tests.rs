//! Table-driven tests of commands, and randomized tests that replicas stay byte-identical.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use expect_test::{Expect, expect};
use fastrand::Rng;
use lictor_base::model::check::SERF_HEALTH;
use lictor_base::model::name::{KvKey, KvPrefix, NodeName};
use lictor_base::model::number::Revision;
use lictor_base::model::session::SessionId;
use lictor_base::model::time::Now;

use crate::catalog::apply::{apply, transaction};
use crate::catalog::command::Command;
use crate::catalog::fixture::{parse_command, random_command};
use crate::catalog::reply::Topic;
use crate::catalog::row::kv_and_tombstone_row_prefixes;
use crate::catalog::{Catalog, Reply};

/// Applies one command per line, starting at revision 1 and time 0. Compares the replies and the
/// output of `inspect` with `expected`.
pub(super) fn check(lines: &str, inspect: impl FnOnce(&Catalog) -> String, expected: &Expect) {
    let mut catalog = Catalog::default();
    let mut output = String::new();
    let mut now = Now(0);
    for (revision, line) in (1..).zip(lines.lines().map(str::trim)) {
        let command = match line.strip_prefix('@').and_then(|rest| rest.split_once(' ')) {
            Some((seconds, rest)) => {
                now = Now(seconds.parse::<u64>().unwrap() * 1000);
                parse_command(rest)
            }
            None => parse_command(line),
        };
        let (reply, changes) = apply(&mut catalog, Revision(revision), now, &command);
        let reply = match reply {
            Reply::Done(_) => "done".to_owned(),
            Reply::Updated(outcome) => format!("{outcome:?}"),
            Reply::CasMismatch => "mismatch".to_owned(),
            Reply::LockFailed(reason) => format!("{reason:?}"),
            Reply::Rejected(reject) => reject.to_string(),
            Reply::Transacted(found) => transaction::tests::format_outcomes(&found),
            Reply::Aborted(failures) => transaction::tests::format_failures(&failures),
        };
        let wakes = if changes.topics.is_empty() { "" } else { ", wakes" };
        writeln!(output, "{revision} {line}: {reply}{wakes}").unwrap();
        assert_eq!(catalog.find_violations(), Vec::<String>::new(), "after {line}");
    }
    expected.assert_eq(&format!("{output}{}\n", inspect(&catalog)));
}

fn no_summary(_: &Catalog) -> String {
    String::new()
}

#[test]
fn cas_requires_matching_revision() {
    let lines = "set a 1 cas 7
        set a 1 cas 0
        set a 2 cas 0
        set a 2 cas 2
        delete a cas 2
        delete a cas 4
        delete a cas 4";
    check(
        lines,
        no_summary,
        &expect![[r"
        1 set a 1 cas 7: mismatch
        2 set a 1 cas 0: done, wakes
        3 set a 2 cas 0: mismatch
        4 set a 2 cas 2: done, wakes
        5 delete a cas 2: mismatch
        6 delete a cas 4: done, wakes
        7 delete a cas 4: done

    "]],
    );
}

#[test]
fn no_op_set_keeps_revision_and_wakes_no_watcher() {
    let inspect = |catalog: &Catalog| catalog.key_revision("a").to_string();
    check(
        "set a 1\nset a 1\nset b 1",
        inspect,
        &expect![[r"
        1 set a 1: done, wakes
        2 set a 1: done
        3 set b 1: done, wakes
        1
    "]],
    );
}

#[test]
fn prefix_revision_is_monotonic_across_deletes() {
    let lines = "set a/1 x
        set a/2 x
        set b x
        delete a/2
        reap 3
        reap 4
        set a/2 x";
    let inspect = |catalog: &Catalog| {
        format!("a/ {}, b {}", catalog.kv_prefix_revision("a/"), catalog.kv_prefix_revision("b"))
    };
    check(
        lines,
        inspect,
        &expect![[r"
        1 set a/1 x: done, wakes
        2 set a/2 x: done, wakes
        3 set b x: done, wakes
        4 delete a/2: done, wakes
        5 reap 3: done
        6 reap 4: done
        7 set a/2 x: done, wakes
        a/ 7, b 4
    "]],
    );
}

#[test]
fn deleted_tree_leaves_one_tombstone() {
    let lines = "set a/1 x\nset a/2 x\nset b x\ndelete a/2\ndelete-tree a/\ndelete-tree nothing";
    let inspect = |catalog: &Catalog| {
        let keys: Vec<_> = catalog.kv_keys().map(KvKey::to_string).collect();
        format!("{keys:?}, tombstones {}", catalog.tombstone_count())
    };
    check(
        lines,
        inspect,
        &expect![[r#"
            1 set a/1 x: done, wakes
            2 set a/2 x: done, wakes
            3 set b x: done, wakes
            4 delete a/2: done, wakes
            5 delete-tree a/: done, wakes
            6 delete-tree nothing: done
            ["b"], tombstones 1
        "#]],
    );
}

#[test]
fn unknown_service_has_revision_of_last_extinction() {
    let lines = "node n
        service n web1 web
        service n web2 web
        service n db db
        gone n service web1
        gone n service web2
        set a 1";
    let inspect = |catalog: &Catalog| {
        let revision_of = |name| catalog.service_revision(name);
        format!(
            "web {}, db {}, never {}",
            revision_of("web"),
            revision_of("db"),
            revision_of("never")
        )
    };
    check(
        lines,
        inspect,
        &expect![[r"
        1 node n: done, wakes
        2 service n web1 web: done, wakes
        3 service n web2 web: done, wakes
        4 service n db db: done, wakes
        5 gone n service web1: done, wakes
        6 gone n service web2: done, wakes
        7 set a 1: done, wakes
        web 6, db 4, never 6
    "]],
    );
}

#[test]
fn check_follows_service_rename() {
    let lines = "node n
        service n s1 web v1
        check n c passing s1
        service n s1 api v2";
    let inspect = |catalog: &Catalog| {
        let entry = catalog.node("n").unwrap();
        let check = entry.checks.get("c").unwrap();
        let service = check.service.as_ref().unwrap();
        let web = catalog.service("web").is_some();
        let api = catalog.service("api").is_some();
        let name = &service.name;
        let tags = &service.tags;
        let at = check.modify_revision;
        format!("{name} {tags:?} at {at}, web {web}, api {api}")
    };
    check(
        lines,
        inspect,
        &expect![[r#"
        1 node n: done, wakes
        2 service n s1 web v1: done, wakes
        3 check n c passing s1: done, wakes
        4 service n s1 api v2: done, wakes
        api ["v2"] at 4, web false, api true
    "#]],
    );
}

#[test]
fn orphan_service_or_check_is_rejected() {
    let lines = "service n web web
        check n c passing
        node n
        check n c passing web
        gone n service web
        gone m";
    check(
        lines,
        no_summary,
        &expect![[r#"
        1 service n web web: failed inserting service: Missing node registration for "n"
        2 check n c passing: failed inserting service: Missing node registration for "n"
        3 node n: done, wakes
        4 check n c passing web: failed inserting check: Missing service registration on node "n" for service "web"
        5 gone n service web: done
        6 gone m: done

    "#]],
    );
}

#[test]
fn node_name_is_reserved_while_owner_is_alive() {
    let lines = &format!(
        "node n id-1
        check n {SERF_HEALTH} passing
        node n id-2
        check n {SERF_HEALTH} critical
        node n id-2
        node N"
    );
    let inspect = |catalog: &Catalog| {
        let node = &catalog.node("n").unwrap().node;
        let has_id = |id| catalog.node_by_id(id).is_some();
        format!("{} {}, id-1 {}, id-2 {}", node.name, node.id, has_id("id-1"), has_id("id-2"))
    };
    check(
        lines,
        inspect,
        &expect![[r#"
            1 node n id-1: done, wakes
            2 check n serfHealth passing: done, wakes
            3 node n id-2: failed inserting node: Error while renaming Node: Node name n is reserved by node id-1 with name n (10.0.0.1)
            4 check n serfHealth critical: done, wakes
            5 node n id-2: done, wakes
            6 node N: done, wakes
            N id-2, id-1 false, id-2 true
        "#]],
    );
}

#[test]
fn renaming_node_removes_old_entry() {
    let lines = "node old id-1\nservice old web web\nnode new id-1";
    let inspect = |catalog: &Catalog| {
        let names: Vec<_> = catalog.nodes().map(|entry| entry.node.name.as_str()).collect();
        format!("{names:?}, web {}", catalog.service("web").is_some())
    };
    check(
        lines,
        inspect,
        &expect![[r#"
        1 node old id-1: done, wakes
        2 service old web web: done, wakes
        3 node new id-1: done, wakes
        ["new"], web false
    "#]],
    );
}

#[test]
fn welcome_leaves_existing_node_unchanged() {
    let lines = "welcome n1 id1 2\nwelcome n1 id1 3";
    let address = |catalog: &Catalog| catalog.node("n1").unwrap().node.address.to_string();
    check(
        lines,
        address,
        &expect![[r#"
        1 welcome n1 id1 2: done, wakes
        2 welcome n1 id1 3: done
        10.0.0.2
    "#]],
    );
}

#[test]
fn names_are_case_insensitive() {
    let lines = "node Alpha\nservice ALPHA Web Web\ncheck alpha c warning web";
    let inspect = |catalog: &Catalog| {
        let instances = &catalog.service("web").unwrap().instances;
        let states: Vec<_> = instances.values().map(|i| i.status().as_str()).collect();
        format!("{} node, {states:?}", catalog.nodes().count())
    };
    check(
        lines,
        inspect,
        &expect![[r#"
        1 node Alpha: done, wakes
        2 service ALPHA Web Web: done, wakes
        3 check alpha c warning web: done, wakes
        1 node, ["warning"]
    "#]],
    );
}

#[test]
fn tree_delete_publishes_one_topic() {
    let mut catalog = Catalog::default();
    for (revision, line) in (1..).zip(["set a/1 x", "set a/2 x", "set b x"]) {
        apply(&mut catalog, Revision(revision), Now(0), &parse_command(line));
    }
    let mut topics = |line| apply(&mut catalog, Revision(9), Now(0), &parse_command(line)).1.topics;
    assert_eq!(topics("delete-tree a/"), BTreeSet::from([Topic::KeyTree(KvPrefix::new("a/"))]));
    assert_eq!(topics("delete-tree a/"), BTreeSet::new(), "a no-op wakes no watchers");
}

#[test]
fn every_change_of_a_failing_check_or_its_instance_wakes_its_watchers() {
    let watched = |catalog: &Catalog| -> Vec<_> {
        let with_service = catalog.failing_checks().map(|(entry, check)| {
            let service = check.service.as_ref().and_then(|it| entry.services.get(&it.id));
            (check.clone(), service.map(|it| it.modify_revision))
        });
        with_service.collect()
    };
    let mut catalog = Catalog::default();
    let mut rng = Rng::with_seed(1);
    let mut wakeups = 0;
    for revision in (2..10_000).map(Revision) {
        let before = watched(&catalog);
        let command = random_command(&mut rng);
        let (_, changes) = apply(&mut catalog, revision, Now(revision.0), &command);
        if before != watched(&catalog) && !changes.is_full_reset {
            assert!(changes.topics.contains(&Topic::FailingChecks), "{command:?}");
            wakeups += 1;
        }
    }
    assert!(wakeups > 100, "only {wakeups} commands have changed a failing check");
}

#[test]
fn unknown_command_is_a_no_op() {
    #[derive(serde::Serialize)]
    #[serde(tag = "op", rename_all = "snake_case")]
    enum Newer {
        Frobnicate { node: String, how: Vec<u64> },
    }
    let newer = Newer::Frobnicate { node: "n".to_owned(), how: vec![1, 2] };
    let bytes = rmp_serde::to_vec_named(&newer).unwrap();
    let command: Command = rmp_serde::from_slice(&bytes).unwrap();
    assert_eq!(command, Command::Unknown);
    let mut catalog = Catalog::default();
    let (reply, changes) = apply(&mut catalog, Revision(9), Now(0), &command);
    assert_eq!((reply, changes.topics.len()), (Reply::Done(Revision(9)), 0));
}

/// Returns a random time within a window three times as long as the maximum lock delay. A later
/// call may return an earlier time, which simulates clock skew.
fn random_now(rng: &mut Rng) -> Now {
    Now(rng.u64(0..180_000))
}

/// One replica applies the original commands; the other applies them after a serialization round
/// trip.
#[test]
fn replicas_stay_byte_identical_under_random_commands() {
    for seed in 0..40 {
        let mut rng = Rng::with_seed(seed);
        let mut one = Catalog::default();
        let mut other = Catalog::default();
        for _ in 1..250 {
            let revision = Revision(one.table_revisions().applied.0 + 1);
            let now = random_now(&mut rng);
            let command = random_command(&mut rng);
            let bytes = rmp_serde::to_vec_named(&command).unwrap();
            let read: Command = rmp_serde::from_slice(&bytes).unwrap();
            assert_eq!(read, command, "seed {seed}");
            let (reply, changes) = apply(&mut one, revision, now, &command);
            let (other_reply, other_changes) = apply(&mut other, revision, now, &read);
            assert_eq!(reply, other_reply, "seed {seed}");
            assert_eq!(changes.rows, other_changes.rows, "seed {seed}");
            assert_eq!(changes.deleted_trees, other_changes.deleted_trees, "seed {seed}");
            assert_eq!(
                one.find_violations(),
                Vec::<String>::new(),
                "seed {seed}, {revision}: {command:?}"
            );
        }
        assert!(one.rows().eq(other.rows()), "seed {seed}");
    }
}

/// A command must list every row that it changes in `Changes`, because only those rows are written
/// to disk.
#[test]
fn changes_list_every_changed_row() {
    for seed in 100..140 {
        let mut rng = Rng::with_seed(seed);
        let mut catalog = Catalog::default();
        let mut mirror = BTreeMap::new();
        for _ in 1..250 {
            let revision = Revision(catalog.table_revisions().applied.0 + 1);
            let now = random_now(&mut rng);
            let command = random_command(&mut rng);
            let (_, changes) = apply(&mut catalog, revision, now, &command);
            if changes.is_full_reset {
                mirror = catalog.rows().map(|(key, value)| (key.to_bytes(), value)).collect();
            }
            for prefix in changes.deleted_trees.iter().flat_map(kv_and_tombstone_row_prefixes) {
                mirror.retain(|key, _| {
                    !key.starts_with(&prefix) || catalog.has_kv_or_tombstone_row(key)
                });
            }
            for key in &changes.rows {
                match catalog.row(key) {
                    Some(value) => mirror.insert(key.to_bytes(), value),
                    None => mirror.remove(&key.to_bytes()),
                };
            }
            let rows = catalog.rows().map(|(key, value)| (key.to_bytes(), value));
            assert!(rows.eq(mirror.clone()), "seed {seed}, {revision}: {command:?}");
        }
    }
}

/// Revisions must never decrease, or blocking queries would miss changes.
#[test]
fn revisions_are_monotonic() {
    for seed in 200..240 {
        let mut rng = Rng::with_seed(seed);
        let mut catalog = Catalog::default();
        let mut before = [Revision(0); 13];
        for _ in 1..250 {
            let revision = Revision(catalog.table_revisions().applied.0 + 1);
            let now = random_now(&mut rng);
            let command = random_command(&mut rng);
            apply(&mut catalog, revision, now, &command);
            let after = [
                catalog.key_revision("a"),
                catalog.kv_prefix_revision("a"),
                catalog.kv_prefix_revision(""),
                catalog.service_revision("web"),
                catalog.node_revision("n1"),
                catalog.service_revision("never"),
                catalog.service_blocking_query_index("never"),
                catalog.node_checks_blocking_query_index("n1"),
                catalog.table_revisions().sessions,
                catalog.session_revision(SessionId::from_bits(1)),
                catalog.node_session_revision(&NodeName::new("n1").unwrap()),
                catalog.node_coordinates_revision("n1"),
                catalog.table_revisions().coordinates,
            ];
            for (at, (before, after)) in before.iter().zip(&after).enumerate() {
                assert!(before <= after, "seed {seed}, {revision}, number {at}: {command:?}");
            }
            before = after;
        }
    }
}
