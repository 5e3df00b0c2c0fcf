mod persistence;

mod panics;

mod machine;

mod lifecycle;

mod sequences;

mod selection_fields;

mod repair;

use std::sync::atomic::Ordering;
use std::time::Duration;

use expect_test::{Expect, expect};
use fs_err as fs;
use lictor_base::model::address::Address;
use lictor_base::model::definition::CheckDefinition;
use lictor_base::model::health::HealthStatus;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::{CheckRegistration, NodeAttributes, Registration};

use crate::fixture::{
    AgentHarness, HarnessOptions, advance_time, alias_check, check_id, interval_check, node,
    node_info, script_check, service, service_id, ttl_check,
};
use crate::{AgentError, FileDefinitions, ScriptPolicy};

fn check(found: &str, expected: &Expect) {
    expected.assert_eq(found);
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn file_definitions(services: &[(&str, u16)]) -> FileDefinitions {
    let services = services.iter().map(|(id, port)| {
        let mut service = service(id, vec![ttl_check(&format!("service:{id}"), 30)]);
        service.port = *port;
        service
    });
    FileDefinitions { services: services.collect(), ..FileDefinitions::default() }
}

/// Returns a check's status in the agent's local view.
fn check_status(harness: &AgentHarness, id: &str) -> Option<HealthStatus> {
    harness.agent.local().checks.get(&check_id(id)).map(|check| check.status)
}

#[tokio::test(start_paused = true)]
async fn registration_is_in_catalog_when_call_returns() {
    let harness = AgentHarness::start(HarnessOptions::default());
    harness.agent.register_service(service("web", vec![ttl_check("w", 10)]), false).await.unwrap();
    check(
        &harness.format_catalog(),
        &expect![[r#"
            service web:80
            check w critical """#]],
    );
    harness
        .agent
        .update_ttl(&check_id("w"), HealthStatus::Passing, "fine".to_owned())
        .await
        .unwrap();
    harness.agent.register_check(ttl_check("n", 10)).await.unwrap();
    check(
        &harness.format_catalog(),
        &expect![[r#"
            service web:80
            check n critical ""
            check w passing "fine""#]],
    );
    harness.agent.deregister_check(&check_id("n")).await.unwrap();
    harness.agent.deregister_service(&service_id("web")).await.unwrap();
    check(&harness.format_catalog(), &expect![""]);
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn discard_check_output_drops_output() {
    let harness = AgentHarness::start(HarnessOptions {
        discard_check_output: true,
        ..HarnessOptions::default()
    });
    harness.agent.register_check(ttl_check("n", 10)).await.unwrap();
    harness
        .agent
        .update_ttl(&check_id("n"), HealthStatus::Passing, "fine".to_owned())
        .await
        .unwrap();
    check(&harness.format_catalog(), &expect![[r#"check n passing """#]]);
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn file_definitions_are_in_catalog_after_sync() {
    let harness = AgentHarness::start(HarnessOptions {
        files: file_definitions(&[("web", 1)]),
        ..HarnessOptions::default()
    });
    check(&harness.format_catalog(), &expect!["no node"]);
    harness.agent.wait_for_catalog_sync().await;
    check(
        &harness.format_catalog(),
        &expect![[r#"
            service web:1
            check service:web critical """#]],
    );
    let agent = harness.agent.clone();
    harness.shutdown().await;
    agent.wait_for_catalog_sync().await;
}

#[tokio::test(start_paused = true)]
async fn agent_is_not_synced_without_leader() {
    let setup = HarnessOptions {
        files: file_definitions(&[("web", 1)]),
        is_leaderless: true,
        ..HarnessOptions::default()
    };
    let harness = AgentHarness::start(setup);
    let waited = tokio::time::timeout(seconds(20), harness.agent.wait_for_catalog_sync()).await;
    assert!(waited.is_err(), "the sync cannot finish without a leader");
    check(&harness.format_catalog(), &expect!["no node"]);
    harness.cluster.has_leader.store(true, Ordering::SeqCst);
    harness.agent.wait_for_catalog_sync().await;
    check(
        &harness.format_catalog(),
        &expect![[r#"
            service web:1
            check service:web critical """#]],
    );
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn registration_without_leader_is_synced_later() {
    let harness =
        AgentHarness::start(HarnessOptions { is_leaderless: true, ..HarnessOptions::default() });
    harness.agent.register_service(service("web", Vec::new()), false).await.unwrap();
    check(&harness.format_catalog(), &expect!["no node"]);
    advance_time(seconds(600)).await;
    harness.cluster.has_leader.store(true, Ordering::SeqCst);
    let elapsed =
        harness.wait_until("synced", |harness| harness.format_catalog() == "service web:80").await;
    assert!(elapsed < seconds(3), "{elapsed:?}");
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn error_messages_match_consul() {
    let harness = AgentHarness::start(HarnessOptions {
        script_policy: Some(ScriptPolicy::LocalFiles),
        ..HarnessOptions::default()
    });
    let agent = &harness.agent;
    agent.register_check(interval_check("t", 10)).await.unwrap();
    let orphan = CheckDefinition { service_id: Some(service_id("no")), ..ttl_check("c", 1) };
    let update_ttl = async |id: &str| {
        agent.update_ttl(&check_id(id), HealthStatus::Passing, String::new()).await
    };
    let results = [
        agent.deregister_service(&service_id("no")).await,
        agent.deregister_check(&check_id("no")).await,
        update_ttl("no").await,
        update_ttl("t").await,
        agent.register_check(orphan).await,
        agent.register_check(script_check("s")).await,
        agent.register_service(service("s", vec![script_check("s")]), false).await,
        agent.set_service_maintenance(&service_id("no"), None).await,
    ];
    let lines =
        results.map(|result| result.map_or_else(|error| error.to_string(), |()| "ok".into()));
    check(
        &lines.join("\n"),
        &expect![[r#"
            No service registered with ID "no"
            Unknown check ID "no"
            Unknown check ID "no"
            CheckID "t" does not have associated TTL
            ServiceID "no" does not exist
            Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to true
            Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to true
            No service registered with ID "no""#]],
    );
    assert_eq!(
        harness.agent.local().checks.len(),
        1,
        "failed calls must not leave partial changes"
    );
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn ttl_check_expires_once_with_last_output() {
    let harness = AgentHarness::start(HarnessOptions::default());
    let quiet =
        CheckDefinition { initial_status: Some(HealthStatus::Passing), ..ttl_check("quiet", 3) };
    harness.agent.register_check(quiet).await.unwrap();
    harness.agent.register_check(ttl_check("spoken", 3)).await.unwrap();
    for _ in 0..4 {
        harness
            .agent
            .update_ttl(&check_id("spoken"), HealthStatus::Passing, "ok".into())
            .await
            .unwrap();
        advance_time(seconds(2)).await;
    }
    check(
        &harness.format_local(),
        &expect![[r#"
            check quiet Http critical "TTL expired"
            check spoken Http passing "ok""#]],
    );
    advance_time(seconds(2)).await;
    check(
        &harness.format_catalog(),
        &expect![[r#"
            check quiet critical "TTL expired"
            check spoken critical "TTL expired (last output before timeout follows): ok""#]],
    );
    advance_time(seconds(60)).await;
    assert!(
        !harness.format_local().contains("follows): TTL"),
        "expired twice: {}",
        harness.format_local()
    );
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn long_ttl_output_is_truncated_as_in_consul() {
    let harness = AgentHarness::start(HarnessOptions::default());
    let small = CheckDefinition { output_bytes_max: Some(10), ..ttl_check("c", 99) };
    harness.agent.register_check(small).await.unwrap();
    let text = "abcdefghijklmnopqrstuvwxyz".to_owned();
    harness.agent.update_ttl(&check_id("c"), HealthStatus::Passing, text).await.unwrap();
    check(
        &harness.format_local(),
        &expect![[r#"check c Http passing "abcdefghij ... (captured 10 of 26 bytes)""#]],
    );
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn check_cannot_raise_agent_output_limit() {
    let harness = AgentHarness::start(HarnessOptions::default());
    let greedy = CheckDefinition { output_bytes_max: Some(usize::MAX), ..ttl_check("c", 99) };
    harness.agent.register_check(greedy).await.unwrap();
    let text = "x".repeat(5_000);
    harness.agent.update_ttl(&check_id("c"), HealthStatus::Passing, text).await.unwrap();
    let rendered = harness.format_local();
    assert!(rendered.ends_with("x ... (captured 4096 of 5000 bytes)\""), "{rendered}");
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn reregistration_keeps_check_state() {
    let harness = AgentHarness::start(HarnessOptions::default());
    let agent = &harness.agent;
    agent
        .register_service(service("web", vec![ttl_check("a", 99), ttl_check("b", 99)]), false)
        .await
        .unwrap();
    agent.update_ttl(&check_id("a"), HealthStatus::Passing, "fine".into()).await.unwrap();
    let redefined =
        CheckDefinition { initial_status: Some(HealthStatus::Warning), ..ttl_check("a", 50) };
    agent.register_service(service("web", vec![redefined]), false).await.unwrap();
    check(
        &harness.format_local(),
        &expect![[r#"
            service web:80 Http
            check a Http passing "fine"
            check b Http critical """#]],
    );
    agent.register_service(service("web", vec![ttl_check("a", 50)]), true).await.unwrap();
    check(
        &harness.format_catalog(),
        &expect![[r#"
            service web:80
            check a passing "fine""#]],
    );
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn registration_is_rejected_if_persisting_fails() {
    let dir = tempfile::tempdir().unwrap();
    let harness = AgentHarness::start(HarnessOptions {
        data_dir: Some(dir.path()),
        ..HarnessOptions::default()
    });
    // Replace the directory with a file to make writes fail. Removing permissions would not work
    // for root.
    fs::remove_dir(dir.path().join("agent/definitions")).unwrap();
    fs::write(dir.path().join("agent/definitions"), "").unwrap();
    let result = harness.agent.register_service(service("web", Vec::new()), false).await;
    assert!(matches!(result, Err(AgentError::Storage(_))), "{result:?}");
    check(&harness.format_local(), &expect![""]);
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn reload_applies_diff_and_files_win() {
    let setup = HarnessOptions {
        files: file_definitions(&[("a", 1), ("b", 1)]),
        ..HarnessOptions::default()
    };
    let harness = AgentHarness::start(setup);
    let agent = &harness.agent;
    agent.update_ttl(&check_id("service:a"), HealthStatus::Passing, "up".into()).await.unwrap();
    agent.register_service(service("b", Vec::new()), false).await.unwrap();
    agent.register_service(service("http", Vec::new()), false).await.unwrap();
    agent.set_node_maintenance(Some(String::new())).await.unwrap();
    check(
        &harness.format_local(),
        &expect![[r#"
            service a:1 File
            service b:80 Http
            service http:80 Http
            check _node_maintenance Http critical ""
            check service:a File passing "up"
            check service:b File critical """#]],
    );
    agent.reload(file_definitions(&[("a", 2), ("b", 1), ("c", 1)])).await.unwrap();
    check(
        &harness.format_catalog(),
        &expect![[r#"
            service a:2
            service b:1
            service c:1
            service http:80
            check _node_maintenance critical ""
            check service:a passing "up"
            check service:b critical ""
            check service:c critical """#]],
    );
    let count = harness.cluster.applied_count();
    agent.reload(file_definitions(&[("a", 2), ("b", 1), ("c", 1)])).await.unwrap();
    assert_eq!(harness.cluster.applied_count(), count, "nothing differed");
    agent.reload(file_definitions(&[])).await.unwrap();
    check(
        &harness.format_catalog(),
        &expect![[r#"
            service http:80
            check _node_maintenance critical """#]],
    );
    let mut bad = file_definitions(&[("d", 1)]);
    bad.checks.push(script_check("s"));
    assert_eq!(agent.reload(bad).await, Err(AgentError::ScriptsDisabled));
    assert!(
        !harness.format_local().contains("service d"),
        "a rejected reload must not apply any change"
    );
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn maintenance_is_critical_check_with_reason_in_notes() {
    let harness = AgentHarness::start(HarnessOptions {
        files: file_definitions(&[("web", 1)]),
        ..HarnessOptions::default()
    });
    let web = service_id("web");
    harness.agent.set_service_maintenance(&web, Some("upgrade".into())).await.unwrap();
    harness.agent.set_node_maintenance(Some(String::new())).await.unwrap();
    let view = harness.reader.load_full();
    let entry = view.node("n1").unwrap();
    let lines: Vec<String> = entry
        .checks
        .values()
        .map(|check| format!("{} {:?} {:?} {}", check.id, check.name, check.notes, check.kind))
        .collect();
    check(
        &lines.join("\n"),
        &expect![[r#"
            _node_maintenance "Node Maintenance Mode" "Maintenance mode is enabled for this node, but no reason was provided. This is a default message." maintenance
            _service_maintenance:web "Service Maintenance Mode" "upgrade" maintenance
            service:web "service:web" "" ttl"#]],
    );
    harness.agent.set_service_maintenance(&web, None).await.unwrap();
    harness.agent.set_service_maintenance(&web, None).await.unwrap();
    harness.agent.set_node_maintenance(None).await.unwrap();
    check(
        &harness.format_catalog(),
        &expect![[r#"
            service web:1
            check service:web critical """#]],
    );
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn service_critical_for_too_long_is_reaped() {
    let harness = AgentHarness::start(HarnessOptions::default());
    let reaped = CheckDefinition { deregister_after: Some(seconds(60)), ..ttl_check("c", 10) };
    harness.agent.register_service(service("web", vec![reaped]), false).await.unwrap();
    harness
        .agent
        .register_service(service("stays", vec![ttl_check("d", 10)]), false)
        .await
        .unwrap();
    advance_time(seconds(50)).await;
    harness.agent.update_ttl(&check_id("c"), HealthStatus::Passing, String::new()).await.unwrap();
    advance_time(seconds(65)).await;
    assert!(harness.format_local().contains("service web"), "critical for 55 s only");
    let elapsed =
        harness.wait_until("reaped", |harness| !harness.format_local().contains("web")).await;
    assert!(elapsed <= seconds(40), "{elapsed:?}");
    // Check `d` was already critical when it expired, so only its output changed. Failure output is
    // synced immediately.
    check(
        &harness.format_catalog(),
        &expect![[r#"
            service stays:80
            check d critical "TTL expired""#]],
    );
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn hanging_probe_does_not_delay_others() {
    let harness = AgentHarness::start(HarnessOptions::default());
    harness.agent.register_check(interval_check("hang", 1)).await.unwrap();
    for number in 0..100 {
        harness.agent.register_check(interval_check(&format!("c{number}"), 10)).await.unwrap();
    }
    advance_time(seconds(100)).await;
    for number in 0..100 {
        let id = format!("c{number}");
        let count = harness.prober.run_count(&id);
        assert!((10..=11).contains(&count), "{id} ran {count} times in 100 s");
        assert_eq!(check_status(&harness, &id), Some(HealthStatus::Passing));
    }
    assert_eq!(harness.prober.run_count("hang"), 1, "two runs of one check at once");
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn removed_or_changed_check_cancels_its_run() {
    let harness = AgentHarness::start(HarnessOptions::default());
    harness.agent.register_check(interval_check("hang", 1)).await.unwrap();
    harness.wait_until("running", |harness| harness.prober.run_count("hang") == 1).await;
    harness.agent.register_check(interval_check("hang", 2)).await.unwrap();
    // Redefining the check cancels the hung run, so a second run can start.
    harness.wait_until("running again", |harness| harness.prober.run_count("hang") == 2).await;
    harness.agent.deregister_check(&check_id("hang")).await.unwrap();
    advance_time(seconds(10)).await;
    assert_eq!(harness.prober.run_count("hang"), 2);
    check(&harness.format_local(), &expect![""]);
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn views_distinguish_new_output_from_a_new_status() {
    let harness = AgentHarness::start(HarnessOptions::default());
    harness
        .agent
        .register_service(service("web", vec![interval_check("c", 10)]), false)
        .await
        .unwrap();
    advance_time(seconds(40)).await;
    for (status, is_output) in [(HealthStatus::Passing, true), (HealthStatus::Warning, false)] {
        let before = harness.agent.local();
        harness.prober.set_result("c", status, "new");
        advance_time(seconds(20)).await;
        assert_eq!(before.differs_only_in_output(&harness.agent.local()), is_output);
    }
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn output_sync_is_deferred_but_status_is_not() {
    let harness = AgentHarness::start(HarnessOptions::default());
    harness.prober.set_result("c", HealthStatus::Passing, "one");
    harness.agent.register_check(interval_check("c", 10)).await.unwrap();
    harness
        .wait_until("synced", |harness| harness.format_catalog() == r#"check c passing "one""#)
        .await;
    harness.prober.set_result("c", HealthStatus::Passing, "two");
    harness.wait_until("updated locally", |harness| harness.format_local().contains("two")).await;
    let elapsed =
        harness.wait_until("synced", |harness| harness.format_catalog().contains("two")).await;
    assert!(seconds(150) <= elapsed && elapsed <= seconds(150 + 300 + 130), "{elapsed:?}");
    harness.prober.set_result("c", HealthStatus::Warning, "three");
    let elapsed =
        harness.wait_until("synced", |harness| harness.format_catalog().contains("three")).await;
    assert!(elapsed <= seconds(11), "{elapsed:?}");
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn failure_output_is_synced_at_once_then_throttled() {
    let harness = AgentHarness::start(HarnessOptions::default());
    harness.prober.set_result("c", HealthStatus::Critical, "refused");
    harness.agent.register_check(interval_check("c", 10)).await.unwrap();
    // The first result and the first change of its output are not delayed.
    for output in ["refused", "unreachable"] {
        harness.prober.set_result("c", HealthStatus::Critical, output);
        let elapsed = harness.wait_until("synced", |it| it.format_catalog().contains(output)).await;
        assert!(elapsed <= seconds(11), "{elapsed:?}");
    }
    harness.prober.set_result("c", HealthStatus::Critical, "timed out");
    let elapsed = harness
        .wait_until("synced", |harness| harness.format_catalog().contains("timed out"))
        .await;
    assert!(seconds(130) <= elapsed && elapsed <= seconds(450), "{elapsed:?}");
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn zero_update_interval_syncs_output_at_once() {
    let harness = AgentHarness::start(HarnessOptions {
        check_update_interval_s: Some(0),
        ..HarnessOptions::default()
    });
    harness.agent.register_check(interval_check("c", 10)).await.unwrap();
    harness.wait_until("synced", |harness| harness.format_catalog().contains("passing")).await;
    harness.prober.set_result("c", HealthStatus::Passing, "two");
    let elapsed =
        harness.wait_until("synced", |harness| harness.format_catalog().contains("two")).await;
    assert!(elapsed <= seconds(11), "{elapsed:?}");
    harness.shutdown().await;
}

/// Returns a catalog check that is not registered with the agent.
fn foreign_check() -> CheckRegistration {
    CheckRegistration::new(check_id("foreign"), HealthStatus::Critical)
}

#[tokio::test(start_paused = true)]
async fn services_wait_during_node_name_conflict() {
    let setup = HarnessOptions {
        files: file_definitions(&[("web", 1)]),
        is_leaderless: true,
        ..HarnessOptions::default()
    };
    let harness = AgentHarness::start(setup);
    let register_other_node = |status| {
        let other =
            NodeAttributes { id: "22222222-2222-3333-4444-555555555555".to_owned(), ..node_info() };
        let health = CheckRegistration { id: check_id("serfHealth"), status, ..foreign_check() };
        let registration = Registration {
            node: node("n1"),
            node_info: Some(other),
            service: None,
            checks: vec![health],
        };
        assert!(
            harness.cluster.apply(Command::Register(Box::new(registration))).into_result().unwrap()
        );
    };
    register_other_node(HealthStatus::Passing);
    harness.cluster.has_leader.store(true, Ordering::SeqCst);
    advance_time(seconds(600)).await;
    check(&harness.format_catalog(), &expect![[r#"check serfHealth passing """#]]);
    register_other_node(HealthStatus::Critical);
    harness
        .wait_until("synced", |harness| harness.format_catalog().contains("service web:1"))
        .await;
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn aliases_follow_local_and_remote_checks() {
    let harness = AgentHarness::start(HarnessOptions::default());
    let agent = &harness.agent;
    agent.register_service(service("web", vec![ttl_check("w", 999)]), false).await.unwrap();
    let aliases =
        vec![alias_check("here", None, Some("web")), alias_check("there", Some("n2"), Some("db"))];
    agent.register_service(service("proxy", aliases), false).await.unwrap();
    check(
        &harness.format_local(),
        &expect![[r#"
            service proxy:80 Http
            service web:80 Http
            check here Http critical "Aliased check \"w\" failing: "
            check there Http critical "Node n2 could not be found"
            check w Http critical """#]],
    );
    agent.update_ttl(&check_id("w"), HealthStatus::Passing, String::new()).await.unwrap();
    assert_eq!(check_status(&harness, "here"), Some(HealthStatus::Passing));
    harness.cluster.apply(Command::Register(Box::new(Registration {
        node: node("n2"),
        node_info: Some(NodeAttributes {
            id: String::new(),
            address: Address::new("10.0.0.2").unwrap(),
            tagged_addresses: [].into(),
            meta: [].into(),
            locality: None,
        }),
        service: None,
        checks: Vec::new(),
    })));
    harness
        .wait_until("seen", |harness| {
            harness.format_local().contains("Service db could not be found")
        })
        .await;
    assert_eq!(*harness.cluster.subscribed_nodes.lock(), [node("n2")].into());
    agent.deregister_check(&check_id("there")).await.unwrap();
    assert!(harness.cluster.subscribed_nodes.lock().is_empty());
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn leave_deregisters_node_permanently() {
    let harness = AgentHarness::start(HarnessOptions {
        files: file_definitions(&[("web", 1)]),
        ..HarnessOptions::default()
    });
    harness.wait_until("synced", |harness| harness.format_catalog().contains("web")).await;
    harness.agent.leave(false).await.unwrap();
    check(&harness.format_catalog(), &expect!["no node"]);
    harness.agent.register_service(service("late", Vec::new()), false).await.unwrap();
    harness.agent.leave(false).await.unwrap_err();
    advance_time(seconds(300)).await;
    check(&harness.format_catalog(), &expect!["no node"]);
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn leave_does_not_wait_for_a_backlog_of_writes() {
    let services = (0..1_000).map(|it| service(&format!("s{it}"), Vec::new())).collect();
    let files = FileDefinitions { services, ..FileDefinitions::default() };
    let harness = AgentHarness::start(HarnessOptions { files, ..HarnessOptions::default() });
    *harness.cluster.latency.lock() = Some(seconds(1));
    harness.wait_until("syncing", |harness| harness.format_catalog().contains("service")).await;
    assert!(harness.format_catalog().lines().count() < 500);
    tokio::time::timeout(seconds(3), harness.agent.leave(false)).await.unwrap().unwrap();
    advance_time(seconds(30)).await;
    check(&harness.format_catalog(), &expect!["no node"]);
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn rejected_file_definition_fails_startup() {
    let files = FileDefinitions { checks: vec![script_check("s")], ..FileDefinitions::default() };
    let result = AgentHarness::try_start(HarnessOptions { files, ..HarnessOptions::default() });
    assert_eq!(result.err(), Some(AgentError::ScriptsDisabled));
}

#[tokio::test(start_paused = true)]
async fn stopped_agent_returns_error() {
    let harness = AgentHarness::start(HarnessOptions::default());
    let agent = harness.agent.clone();
    harness.shutdown().await;
    let result = agent.register_check(ttl_check("c", 1)).await;
    assert_eq!(result, Err(AgentError::Storage("the agent is shutting down".into())));
}
