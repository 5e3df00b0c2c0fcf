//! Tests that registrations, check states and remaining TTLs survive a restart.

use expect_test::{Expect, expect};
use fs_err as fs;
use lictor_base::model::definition::CheckDefinition;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::time::Now;
use lictor_base::supervise::process::wall_time;

use crate::FileDefinitions;
use crate::fixture::{
    AgentHarness, HarnessOptions, advance_time, check_id, service, service_id, ttl_check,
};
use crate::task::tests::{check, check_status, file_definitions, seconds};

#[tokio::test(start_paused = true)]
async fn restart_restores_registrations_and_check_states() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = Some(dir.path());
    let setup = || HarnessOptions {
        data_dir,
        files: file_definitions(&[("file", 1)]),
        ..HarnessOptions::default()
    };
    let harness = AgentHarness::start(setup());
    harness.agent.register_service(service("a/b", vec![ttl_check("c", 30)]), false).await.unwrap();
    harness.agent.register_service(service("gone", vec![ttl_check("g", 30)]), false).await.unwrap();
    harness.agent.deregister_service(&service_id("gone")).await.unwrap();
    harness.agent.register_check(ttl_check("n", 30)).await.unwrap();
    for id in ["c", "service:file"] {
        harness.agent.update_ttl(&check_id(id), HealthStatus::Passing, "up".into()).await.unwrap();
    }
    harness.agent.set_service_maintenance(&service_id("a/b"), Some("why".into())).await.unwrap();
    let before = harness.format_local();
    harness.shutdown().await;
    let harness = AgentHarness::start(setup());
    assert_eq!(harness.format_local(), before);
    check(
        &before,
        &expect![[r#"
            service a/b:80 Http
            service file:1 File
            check _service_maintenance:a/b Http critical ""
            check c Http passing "up"
            check n Http critical ""
            check service:file File passing "up""#]],
    );
    // Almost no wall-clock time has passed, so the full TTL remains.
    advance_time(seconds(29)).await;
    assert_eq!(check_status(&harness, "c"), Some(HealthStatus::Passing));
    advance_time(seconds(2)).await;
    assert_eq!(check_status(&harness, "c"), Some(HealthStatus::Critical));
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn check_state_is_persisted_soon_after_change() {
    let dir = tempfile::tempdir().unwrap();
    let harness = AgentHarness::start(HarnessOptions {
        data_dir: Some(dir.path()),
        ..HarnessOptions::default()
    });
    harness.agent.register_check(ttl_check("c", 99)).await.unwrap();
    harness.agent.update_ttl(&check_id("c"), HealthStatus::Warning, "hm".into()).await.unwrap();
    let states = dir.path().join("agent/states.json");
    let elapsed = harness.wait_until("written", |_| states.exists()).await;
    assert!(elapsed < seconds(1) / 2, "{elapsed:?}");
    let text = fs::read_to_string(states).unwrap();
    let (prefix, until) = text.split_once(r#","until":"#).unwrap();
    assert!(prefix.ends_with(r#""kept":{"c":{"status":"warning","output":"hm""#), "{prefix}");
    let until = Now(until.trim_end_matches('}').parse().unwrap());
    let remaining = until.since(wall_time());
    assert!(seconds(60) < remaining && remaining <= seconds(99), "{remaining:?}");
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn status_change_writes_only_the_state_of_its_check() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("agent");
    let harness = AgentHarness::start(HarnessOptions {
        data_dir: Some(dir.path()),
        ..HarnessOptions::default()
    });
    let checks = (0..50).map(|number| ttl_check(&format!("c{number}"), 999)).collect();
    harness.agent.register_service(service("web", checks), false).await.unwrap();
    harness.wait_until("written", |_| root.join("states.json").exists()).await;
    let all = fs::read(root.join("states.json")).unwrap();
    harness.agent.update_ttl(&check_id("c7"), HealthStatus::Warning, String::new()).await.unwrap();
    let is_stored = || crate::store::states::load(&root)["c7"].status == HealthStatus::Warning;
    harness.wait_until("appended", |_| is_stored()).await;
    assert_eq!(fs::read(root.join("states.json")).unwrap(), all);
    assert!(fs::read(root.join("states.journal")).unwrap().len() < 200);
    harness.shutdown().await;
    assert!(is_stored() && !root.join("states.journal").exists());
}

#[tokio::test(start_paused = true)]
async fn unchanged_heartbeat_is_persisted_within_ttl() {
    let dir = tempfile::tempdir().unwrap();
    let harness = AgentHarness::start(HarnessOptions {
        data_dir: Some(dir.path()),
        ..HarnessOptions::default()
    });
    harness.agent.register_check(ttl_check("c", 100)).await.unwrap();
    let states = dir.path().join("agent/states.json");
    for _ in 0..2 {
        harness.agent.update_ttl(&check_id("c"), HealthStatus::Warning, "hm".into()).await.unwrap();
        let elapsed = harness.wait_until("written", |_| states.exists()).await;
        assert!(elapsed < seconds(27), "{elapsed:?}");
        fs::remove_file(&states).unwrap();
    }
    advance_time(seconds(50)).await;
    assert!(!states.exists(), "states were written without a TTL update");
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn new_registration_replaces_the_persisted_state_of_a_removed_check() {
    let dir = tempfile::tempdir().unwrap();
    let harness = AgentHarness::start(HarnessOptions {
        data_dir: Some(dir.path()),
        ..HarnessOptions::default()
    });
    let states = dir.path().join("agent/states.json");
    let is_persisted = |status| fs::read_to_string(&states).is_ok_and(|it| it.contains(status));
    let register =
        || harness.agent.register_service(service("web", vec![ttl_check("c", 999)]), false);
    register().await.unwrap();
    harness.agent.update_ttl(&check_id("c"), HealthStatus::Warning, String::new()).await.unwrap();
    harness.wait_until("written", |_| is_persisted("warning")).await;
    harness.agent.deregister_service(&service_id("web")).await.unwrap();
    register().await.unwrap();
    let elapsed = harness.wait_until("written again", |_| is_persisted("critical")).await;
    assert!(elapsed < seconds(2), "{elapsed:?}");
    harness.shutdown().await;
}

/// Restarts an agent with a persisted state for the 30-second TTL check `c` that expires in
/// `remaining_s` seconds. Asserts the check's state immediately and 29 seconds later.
async fn check_restored_state(
    status: &str,
    remaining_s: Option<i64>,
    at_once: &Expect,
    later: &Expect,
) {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = Some(dir.path());
    let harness = AgentHarness::start(HarnessOptions { data_dir, ..HarnessOptions::default() });
    harness.agent.register_check(ttl_check("c", 30)).await.unwrap();
    harness.shutdown().await;
    let until =
        remaining_s.map(|remaining_s| wall_time().0.saturating_add_signed(remaining_s * 1_000));
    let state = serde_json::json!({ "status": status, "output": "up", "until": until });
    let persisted = serde_json::json!({ "version": 1, "kept": { "c": state } });
    fs::write(dir.path().join("agent/states.json"), persisted.to_string()).unwrap();
    let harness = AgentHarness::start(HarnessOptions { data_dir, ..HarnessOptions::default() });
    check(&harness.format_local(), at_once);
    advance_time(seconds(29)).await;
    check(&harness.format_local(), later);
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn restart_does_not_extend_ttl() {
    let up = expect![[r#"check c Http passing "up""#]];
    let expired = expect![[
        r#"check c Http critical "TTL expired (last output before timeout follows): up""#
    ]];
    check_restored_state("passing", Some(-1), &expired, &expired).await;
    check_restored_state("passing", Some(-1_000_000), &expired, &expired).await;
    check_restored_state("passing", Some(10), &up, &expired).await;
    // If the clock was set back, or the file has no expiry time, the check gets exactly one full
    // TTL.
    check_restored_state("passing", Some(1_000_000), &up, &up).await;
    check_restored_state("passing", None, &up, &up).await;
    let down = expect![[r#"check c Http critical "up""#]];
    check_restored_state("critical", None, &down, &down).await;
}

#[tokio::test(start_paused = true)]
async fn orphaned_file_check_does_not_fail_start_or_reload() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = Some(dir.path());
    let with_check = |services| {
        let web_check =
            CheckDefinition { service_id: Some(service_id("web")), ..ttl_check("c", 99) };
        FileDefinitions { checks: vec![web_check], ..file_definitions(services) }
    };
    let harness = AgentHarness::start(HarnessOptions { data_dir, ..HarnessOptions::default() });
    harness.agent.register_service(service("web", Vec::new()), false).await.unwrap();
    harness.agent.reload(with_check(&[])).await.unwrap();
    let before = harness.format_local();
    harness.shutdown().await;
    let harness = AgentHarness::start(HarnessOptions {
        data_dir,
        files: with_check(&[]),
        ..HarnessOptions::default()
    });
    assert_eq!(harness.format_local(), before);
    check(
        &before,
        &expect![[r#"
            service web:80 Http
            check c File critical """#]],
    );
    harness.agent.deregister_service(&service_id("web")).await.unwrap();
    harness.agent.reload(with_check(&[("other", 1)])).await.unwrap();
    let expected = expect![[r#"
        service other:1 File
        check service:other File critical """#]];
    check(&harness.format_local(), &expected);
    harness.shutdown().await;
    let files = with_check(&[("other", 1)]);
    let harness =
        AgentHarness::start(HarnessOptions { data_dir, files, ..HarnessOptions::default() });
    check(&harness.format_local(), &expected);
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn definitions_with_leader_owned_ids_are_persisted() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = Some(dir.path());
    let harness = AgentHarness::start(HarnessOptions { data_dir, ..HarnessOptions::default() });
    harness.agent.register_service(service("Consul", Vec::new()), false).await.unwrap();
    harness.agent.register_check(ttl_check("serfhealth", 30)).await.unwrap();
    harness.agent.register_check(ttl_check("mine", 30)).await.unwrap();
    harness.shutdown().await;
    let harness = AgentHarness::start(HarnessOptions { data_dir, ..HarnessOptions::default() });
    check(
        &harness.format_local(),
        &expect![[r#"
        service Consul:80 Http
        check mine Http critical ""
        check serfhealth Http critical """#]],
    );
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn cache_from_before_an_outage_does_not_override_persisted_status() {
    let dir = tempfile::tempdir().unwrap();
    let setup = || HarnessOptions { data_dir: Some(dir.path()), ..HarnessOptions::default() };
    let harness = AgentHarness::start(setup());
    let agent = &harness.agent;
    let id = check_id("c");
    agent.register_check(ttl_check("c", 999)).await.unwrap();
    agent.update_ttl(&id, HealthStatus::Passing, String::new()).await.unwrap();
    let cache = Some(harness.cluster.catalog());
    agent.update_ttl(&id, HealthStatus::Critical, String::new()).await.unwrap();
    harness.shutdown().await;
    let harness = AgentHarness::start(HarnessOptions { cache, is_leaderless: true, ..setup() });
    assert_eq!(check_status(&harness, "c"), Some(HealthStatus::Critical));
    harness.shutdown().await;
}
