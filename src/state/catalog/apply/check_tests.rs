//! Tests the fields of a check that Consul lacks. They do not raise its `ModifyIndex`.

use std::sync::Arc;

use lictor_base::model::check::Check;
use serde_json::{Value, json};

use crate::catalog::fixture::restore::{
    apply_and_check, commit_restore_command, upload_backup_chunk_command,
};
use crate::catalog::{Catalog, Command, backup};

/// Applies a registration on the node `n1` as a server proposes it.
fn register(catalog: &mut Catalog, mut fields: Value) {
    fields["op"] = "register".into();
    fields["node"] = "n1".into();
    fields["machine"]["address"] = "192.0.2.1".into();
    let mut command: Command = serde_json::from_value(fields).unwrap();
    command.track_check_history();
    apply_and_check(catalog, &command);
}

/// Registers the check `c` of a live agent, and returns its stored form.
fn write_check(catalog: &mut Catalog, mut check: Value) -> Arc<Check> {
    check["id"] = "c".into();
    register(catalog, json!({"checks": [{"id": "serfHealth", "status": "passing"}, check]}));
    read_check(catalog)
}

fn read_check(catalog: &Catalog) -> Arc<Check> {
    Arc::clone(catalog.nodes.get("n1").unwrap().checks.get("c").unwrap())
}

/// Restores the catalog from its own backup, and returns the check `c`.
fn restore(catalog: &mut Catalog) -> Arc<Check> {
    let upload = upload_backup_chunk_command("r", 0, &backup::encode(catalog));
    apply_and_check(catalog, &upload);
    apply_and_check(catalog, &commit_restore_command("r", 1));
    read_check(catalog)
}

#[test]
fn check_remembers_a_pass_also_after_a_restore() {
    let mut catalog = Catalog::default();
    let found = ["critical", "critical", "warning", "critical", "critical"]
        .map(|status| write_check(&mut catalog, json!({"status": status})).has_passed());
    assert_eq!(found, [false, false, true, true, true]);
    assert!(restore(&mut catalog).has_passed());
}

#[test]
fn late_check_history_reaches_caches() {
    let mut catalog = Catalog::default();
    let mut write = |has_passed: bool| {
        let check = json!({"status": "critical", "has_passed": has_passed});
        let check = write_check(&mut catalog, check);
        assert_eq!(check.has_passed(), has_passed);
        (check.modify_revision, catalog.node_revision("n1"))
    };
    let before = write(false);
    let after = write(true);
    assert!(before.0 == after.0 && before.1 < after.1, "{before:?} {after:?}");
    assert_eq!(write(true), after);
}

#[test]
fn settings_survive_a_restore() {
    let mut catalog = Catalog::default();
    let revision = write_check(&mut catalog, json!({"status": "passing"})).modify_revision;
    for interval in ["1s", "2s"] {
        let check = json!({"status": "passing", "settings": {"interval": interval}});
        let check = write_check(&mut catalog, check);
        assert_eq!(&*check.settings.as_ref().unwrap().interval, interval);
        assert_eq!(check.modify_revision, revision);
    }
    assert!(restore(&mut catalog).settings.is_some());
}

#[test]
fn mark_of_a_first_result_ends_with_a_restore() {
    let mut catalog = Catalog::default();
    let revision = write_check(&mut catalog, json!({"status": "critical"})).modify_revision;
    for has_result in [false, true] {
        let check = json!({"status": "critical", "has_result": has_result});
        let check = write_check(&mut catalog, check);
        assert_eq!((check.has_result, check.modify_revision), (Some(has_result), revision));
    }
    let check = restore(&mut catalog);
    assert_eq!((check.has_result, check.modify_revision), (None, revision));
}

#[test]
fn mark_of_a_move_ends_with_the_move_or_a_restore() {
    let mark = json!({"status": "passing", "service_id": "web", "awaits_new_address": true});
    let service = |port: u16, tag: &str| json!({"service": {"id": "web", "name": "web", "port": port, "tags": [tag]}});
    let state = |check: Arc<Check>| (check.awaits_new_address, check.modify_revision);
    let mut catalog = Catalog::default();
    register(&mut catalog, service(80, "a"));
    write_check(&mut catalog, mark.clone());
    register(&mut catalog, service(80, "b"));
    let (is_marked, revision) = state(read_check(&catalog));
    assert!(is_marked);
    register(&mut catalog, service(81, "b"));
    assert_eq!(state(read_check(&catalog)), (false, revision));
    assert_eq!(state(write_check(&mut catalog, mark)), (true, revision));
    assert_eq!(state(restore(&mut catalog)), (false, revision));
}
