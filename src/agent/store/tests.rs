use std::path::Path;

use expect_test::{Expect, expect};
use fs_err as fs;
use lictor_base::model::definition::ServiceDefinition;

use super::{AgentStore, apply_writes_blocking};
use crate::fixture::{service, ttl_check};
use crate::local::{self, ExistingChecks};
use crate::{DefinitionSource, LocalView, ScriptPolicy};

/// Opens the store in `dir`, and compares the loaded state and the remaining files with `expected`.
fn check(dir: &Path, expected: &Expect) {
    let (_, persisted) = AgentStore::open(Some(dir)).unwrap();
    let mut lines: Vec<String> = Vec::new();
    lines.extend(
        persisted.services.iter().map(|service| format!("service {}:{}", service.id, service.port)),
    );
    lines.extend(
        persisted.checks.iter().map(|check| format!("check {} {:?}", check.id, check.probe)),
    );
    lines.extend(
        persisted.check_states.iter().map(|(id, state)| format!("state {id} {}", state.status)),
    );
    for subdir in ["agent", "agent/definitions"] {
        let entries = fs::read_dir(dir.join(subdir)).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        lines.push(format!("{subdir}: {names:?}"));
    }
    expected.assert_eq(&lines.join("\n"));
}

fn put_service(local: &mut LocalView, definition: ServiceDefinition, origin: DefinitionSource) {
    local::upsert_service(local, definition, origin, ExistingChecks::Keep, ScriptPolicy::Never)
        .unwrap();
}

#[test]
fn planned_writes_round_trip() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, _) = AgentStore::open(Some(dir.path())).unwrap();
    let mut one = LocalView::default();
    put_service(&mut one, service("web", vec![ttl_check("w", 3)]), DefinitionSource::Http);
    put_service(&mut one, service("../evil/\u{e9}", Vec::new()), DefinitionSource::Http);
    put_service(&mut one, service("file", vec![ttl_check("f", 3)]), DefinitionSource::File);
    apply_writes_blocking(&store.plan_writes(&LocalView::default(), &one).unwrap()).unwrap();
    let state = || serde_json::from_str(r#"{"status": "critical"}"#).unwrap();
    let states = one.checks.keys().map(|id| (id.clone(), state())).collect();
    store.check_state_files().unwrap().replace(&states).unwrap();
    check(
        dir.path(),
        &expect![[r#"
            service ../evil/é:80
            service web:80
            check w Ttl { ttl: 3s }
            state f critical
            state w critical
            agent: ["definitions", "states.json"]
            agent/definitions: ["1.json", "2.json", "3.json"]"#]],
    );
    let mut other = one.clone();
    put_service(
        &mut other,
        ServiceDefinition { port: 81, ..service("web", Vec::new()) },
        DefinitionSource::Http,
    );
    put_service(&mut other, service("../evil/\u{e9}", Vec::new()), DefinitionSource::File);
    let writes = store.plan_writes(&one, &other).unwrap();
    assert_eq!(writes.len(), 2, "expected one write and one removal: {writes:?}");
    apply_writes_blocking(&writes).unwrap();
    check(
        dir.path(),
        &expect![[r#"
            service web:81
            check w Ttl { ttl: 3s }
            state f critical
            state w critical
            agent: ["definitions", "states.json"]
            agent/definitions: ["2.json", "3.json"]"#]],
    );
}

#[test]
fn corrupt_files_are_quarantined_and_newer_ones_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let definitions = dir.path().join("agent/definitions");
    fs::create_dir_all(&definitions).unwrap();
    let (mut store, _) = AgentStore::open(Some(dir.path())).unwrap();
    let mut local = LocalView::default();
    put_service(&mut local, service("web", Vec::new()), DefinitionSource::Http);
    apply_writes_blocking(&store.plan_writes(&LocalView::default(), &local).unwrap()).unwrap();
    let valid = fs::read(definitions.join("1.json")).unwrap();
    fs::write(definitions.join("2.json"), &valid[..valid.len() / 2]).unwrap();
    fs::write(definitions.join("3.json"), b"\xff\x00binary").unwrap();
    fs::write(definitions.join("4.json"), b"").unwrap();
    fs::write(definitions.join("5.json"), br#"{"version":2,"kept":{"service":"other"}}"#).unwrap();
    fs::write(definitions.join("6.json"), "[".repeat(10_000)).unwrap();
    fs::write(definitions.join("7.tmp"), b"half").unwrap();
    fs::write(definitions.join("README"), b"mine").unwrap();
    fs::create_dir(definitions.join("8.json")).unwrap();
    fs::write(dir.path().join("agent/states.json"), b"{}").unwrap();
    check(
        dir.path(),
        &expect![[r#"
            service web:80
            agent: ["definitions", "states.json.damaged"]
            agent/definitions: ["1.json", "2.json.damaged", "3.json.damaged", "4.json.damaged", "5.json", "6.json.damaged", "8.json", "README"]"#]],
    );
}

#[test]
fn next_plan_cleans_up_after_failed_plan() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, _) = AgentStore::open(Some(dir.path())).unwrap();
    let empty = LocalView::default();
    let mut local = LocalView::default();
    put_service(&mut local, service("web", Vec::new()), DefinitionSource::Http);
    let undo = store.file_numbers();
    // Simulate a write that reached the disk but was reported as failed.
    apply_writes_blocking(&store.plan_writes(&empty, &local).unwrap()).unwrap();
    store.restore_file_numbers(undo);
    apply_writes_blocking(&store.plan_writes(&empty, &empty).unwrap()).unwrap();
    check(
        dir.path(),
        &expect![[r#"
            agent: ["definitions"]
            agent/definitions: []"#]],
    );
}

#[test]
fn nothing_is_written_without_data_dir() {
    let (mut store, persisted) = AgentStore::open(None).unwrap();
    let mut local = LocalView::default();
    put_service(&mut local, service("web", Vec::new()), DefinitionSource::Http);
    assert!(store.plan_writes(&LocalView::default(), &local).unwrap().is_empty());
    assert!(store.check_state_files().is_none());
    assert!(persisted.services.is_empty());
}

#[test]
fn unverified_token_of_an_earlier_release_becomes_the_definitions_token() {
    let dir = tempfile::tempdir().unwrap();
    let definitions = dir.path().join("agent/definitions");
    fs::create_dir_all(&definitions).unwrap();
    let files = [
        r#"{"service":{"id":"web","name":"web","token":"","unverified_token":"one"}}"#,
        r#"{"check":{"id":"c","name":"c","probe":"Maintenance","unverified_token":"two"}}"#,
    ];
    for (number, kept) in (1..).zip(files) {
        let path = super::definition_file(&definitions, number);
        fs::write(path, format!(r#"{{"version":1,"kept":{kept}}}"#)).unwrap();
    }
    let (_, persisted) = AgentStore::open(Some(dir.path())).unwrap();
    assert_eq!([&persisted.services[0].token, &persisted.checks[0].token], ["one", "two"]);
}
