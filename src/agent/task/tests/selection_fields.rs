//! Tests that the fields that old servers cannot store reach the catalog after an upgrade.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use lictor_base::model::check::Check;
use lictor_base::model::definition::ServiceDefinition;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::locality::Locality;
use lictor_base::model::number::Priority;
use lictor_base::model::service::Service;
use lictor_state::catalog::CommandLevel;
use lictor_state::catalog::fields::VersionedRow as _;

use super::seconds;
use crate::fixture::{
    AgentHarness, HarnessOptions, advance_time, check_id, interval_check, service, service_id,
    ttl_check,
};

fn stored_service(harness: &AgentHarness) -> Arc<Service> {
    Arc::clone(harness.reader.load().node("n1").unwrap().services.get("db").unwrap())
}

#[tokio::test(start_paused = true)]
async fn fields_reach_the_catalog_after_the_last_server_is_upgraded() {
    let locality = Locality::new("eu", "a").unwrap();
    let options = HarnessOptions { locality: locality.clone(), ..HarnessOptions::default() };
    let harness = AgentHarness::start(options);
    *harness.cluster.level.lock().unwrap() = CommandLevel::RECORD_CASE;
    let checks = vec![ttl_check("c", 999)];
    let standby = ServiceDefinition { priority: Priority(2), ..service("db", checks) };
    harness.agent.register_service(standby, false).await.unwrap();
    assert_eq!(stored_service(&harness).versioned_fields().next(), None);
    // Changes of the output cause incremental syncs, but no writes of their own.
    let change_output_for_two_minutes = async || {
        for number in 0..120 {
            let id = check_id("c");
            let output = number.to_string();
            harness.agent.update_ttl(&id, HealthStatus::Passing, output).await.unwrap();
            advance_time(seconds(1)).await;
        }
    };
    let before = harness.cluster.applied_count();
    change_output_for_two_minutes().await;
    let writes = harness.cluster.applied_count() - before;
    assert!(writes <= 8, "{writes} writes");
    *harness.cluster.level.lock().unwrap() = CommandLevel::CURRENT;
    change_output_for_two_minutes().await;
    let stored = stored_service(&harness);
    assert_eq!((stored.priority, &stored.locality), (Priority(2), &locality));
    assert_eq!(harness.reader.load().node("n1").unwrap().node.locality, locality);
    let local = harness.agent.local();
    assert_eq!(local.services.get(&service_id("db")).unwrap().definition.locality, None);
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn check_history_survives_a_restart_with_an_empty_catalog() {
    let dir = tempfile::tempdir().unwrap();
    let start = || {
        AgentHarness::start(HarnessOptions {
            data_dir: Some(dir.path()),
            ..HarnessOptions::default()
        })
    };
    let harness = start();
    let definition = service("db", vec![ttl_check("failed", 999), ttl_check("never", 999)]);
    harness.agent.register_service(definition.clone(), false).await.unwrap();
    for status in [HealthStatus::Passing, HealthStatus::Critical] {
        harness.agent.update_ttl(&check_id("failed"), status, String::new()).await.unwrap();
    }
    harness.agent.register_service(definition, false).await.unwrap();
    harness.shutdown().await;
    let harness = start();
    harness.agent.wait_for_catalog_sync().await;
    let view = harness.reader.load_full();
    let checks = view.node("n1").unwrap().checks.values();
    assert_eq!(checks.map(|check| check.has_passed()).collect::<Vec<_>>(), [true, false]);
    harness.shutdown().await;
}

fn stored_check(harness: &AgentHarness) -> Arc<Check> {
    Arc::clone(harness.reader.load().node("n1").unwrap().checks.get("c").unwrap())
}

async fn pass_and_fail_check(harness: &AgentHarness) {
    for status in [HealthStatus::Passing, HealthStatus::Critical] {
        harness.agent.update_ttl(&check_id("c"), status, String::new()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn check_history_reaches_the_catalog_after_the_last_server_is_upgraded() {
    let harness = AgentHarness::start(HarnessOptions::default());
    *harness.cluster.level.lock().unwrap() = CommandLevel::RECORD_CASE;
    harness.agent.register_service(service("db", vec![ttl_check("c", 999)]), false).await.unwrap();
    pass_and_fail_check(&harness).await;
    let before = harness.cluster.applied_count();
    // Changes of the output cause incremental syncs, which must not resend the history.
    for number in 0..120 {
        let id = check_id("c");
        let output = number.to_string();
        harness.agent.update_ttl(&id, HealthStatus::Critical, output).await.unwrap();
        advance_time(seconds(1)).await;
    }
    let writes = harness.cluster.applied_count() - before;
    assert!(writes <= 8, "{writes} writes");
    assert!(!stored_check(&harness).has_passed());
    *harness.cluster.level.lock().unwrap() = CommandLevel::CURRENT;
    let waited = harness.wait_until("the history is stored", |it| stored_check(it).has_passed());
    assert!(waited.await < seconds(70));
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn check_settings_are_resent_rarely_until_the_last_server_is_upgraded() {
    let harness = AgentHarness::start(HarnessOptions::default());
    *harness.cluster.level.lock().unwrap() = CommandLevel::SELECTION;
    let definition = service("db", vec![interval_check("c", 10)]);
    harness.agent.register_service(definition, false).await.unwrap();
    advance_time(seconds(30)).await;
    let before = harness.cluster.applied_count();
    advance_time(seconds(600)).await;
    let writes = harness.cluster.applied_count() - before;
    assert!(writes <= 1, "{writes} writes");
    assert_eq!(stored_check(&harness).settings, None);
    *harness.cluster.level.lock().unwrap() = CommandLevel::CURRENT;
    advance_time(seconds(600)).await;
    assert_eq!(&*stored_check(&harness).settings.as_ref().unwrap().interval, "10s");
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn service_with_a_socket_path_is_registered_with_an_old_server() {
    let harness = AgentHarness::start(HarnessOptions::default());
    *harness.cluster.level.lock().unwrap() = CommandLevel::SELECTION;
    let socket_path = "/run/db".to_owned();
    let priority = Priority(2);
    let definition = ServiceDefinition { priority, socket_path, ..service("db", Vec::new()) };
    harness.agent.register_service(definition, false).await.unwrap();
    let stored = stored_service(&harness);
    assert_eq!((stored.priority, stored.socket_path.as_str()), (priority, ""));
    *harness.cluster.level.lock().unwrap() = CommandLevel::CURRENT;
    let is_stored = |it: &AgentHarness| stored_service(it).socket_path == "/run/db";
    harness.wait_until("the socket path is stored", is_stored).await;
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn check_that_passed_between_two_syncs_counts_as_passed() {
    let harness = AgentHarness::start(HarnessOptions::default());
    harness.agent.register_service(service("db", vec![ttl_check("c", 999)]), false).await.unwrap();
    harness.cluster.has_leader.store(false, Ordering::SeqCst);
    pass_and_fail_check(&harness).await;
    harness.cluster.has_leader.store(true, Ordering::SeqCst);
    let waited = harness.wait_until("the history is stored", |it| stored_check(it).has_passed());
    assert!(waited.await < seconds(5));
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn transient_refusal_does_not_register_a_standby_as_a_primary() {
    let harness = AgentHarness::start(HarnessOptions::default());
    harness.agent.wait_for_catalog_sync().await;
    harness.cluster.should_refuse.store(true, Ordering::SeqCst);
    let standby = ServiceDefinition { priority: Priority(2), ..service("db", Vec::new()) };
    harness.agent.register_service(standby, false).await.unwrap();
    let is_registered = |it: &AgentHarness| {
        it.reader.load().node("n1").is_some_and(|entry| entry.services.contains_key("db"))
    };
    harness.wait_until("the service is registered", is_registered).await;
    assert_eq!(stored_service(&harness).priority, Priority(2));
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn unreached_server_does_not_register_a_standby_as_a_primary() {
    let harness = AgentHarness::start(HarnessOptions::default());
    harness.agent.wait_for_catalog_sync().await;
    harness.cluster.is_level_assumed.store(true, Ordering::SeqCst);
    publish_level(&harness, CommandLevel::ZONES);
    let checks = vec![ttl_check("c", 999)];
    let standby = ServiceDefinition { priority: Priority(2), ..service("db", checks) };
    harness.agent.register_service(standby, false).await.unwrap();
    let is_registered = |it: &AgentHarness| it.reader.load().service("db").is_some();
    advance_time(seconds(10)).await;
    assert!(!is_registered(&harness));
    publish_level(&harness, CommandLevel::CURRENT);
    harness.wait_until("the service is registered", is_registered).await;
    assert_eq!(stored_service(&harness).priority, Priority(2));
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn old_server_does_not_erase_a_stored_priority() {
    for published in [CommandLevel::CURRENT, CommandLevel::RECORD_CASE] {
        check_stored_priority_is_retained(published).await;
    }
}

async fn check_stored_priority_is_retained(published: CommandLevel) {
    let harness = AgentHarness::start(HarnessOptions::default());
    let checks = vec![ttl_check("c", 999)];
    let standby = ServiceDefinition { priority: Priority(2), ..service("db", checks) };
    harness.agent.register_service(standby.clone(), false).await.unwrap();
    *harness.cluster.level.lock().unwrap() = CommandLevel::RECORD_CASE;
    *harness.cluster.published_level.lock().unwrap() = published;
    let moved = ServiceDefinition { port: 5433, ..standby };
    harness.agent.register_service(moved, false).await.unwrap();
    harness.agent.update_ttl(&check_id("c"), HealthStatus::Passing, String::new()).await.unwrap();
    harness.wait_until("the check passes", |it| stored_check(it).has_passed()).await;
    assert_eq!(stored_service(&harness).priority, Priority(2));
    publish_level(&harness, CommandLevel::CURRENT);
    harness.wait_until("the port is stored", |it| stored_service(it).port == 5433).await;
    harness.shutdown().await;
}

fn publish_level(harness: &AgentHarness, level: CommandLevel) {
    *harness.cluster.level.lock().unwrap() = level;
    *harness.cluster.published_level.lock().unwrap() = level;
}

#[tokio::test(start_paused = true)]
async fn fields_above_the_published_level_are_omitted_until_it_rises() {
    let locality = Locality::new("eu", "a").unwrap();
    let options = HarnessOptions { locality: locality.clone(), ..HarnessOptions::default() };
    let harness = AgentHarness::start(options);
    publish_level(&harness, CommandLevel::RECORD_CASE);
    let socket_path = "/run/db".to_owned();
    let priority = Priority(2);
    let checks = vec![ttl_check("c", 99_999), interval_check("i", 10)];
    let standby = ServiceDefinition { priority, socket_path, ..service("db", checks) };
    harness.agent.register_service(standby, false).await.unwrap();
    pass_and_fail_check(&harness).await;
    let proposal_count = || harness.cluster.proposal_count.load(Ordering::SeqCst);
    // Whether the catalog has the fields of `SELECTION`, and those of `EXTENDED_FIELDS`.
    for (level, has_selection, has_extended) in [
        (CommandLevel::RECORD_CASE, false, false),
        (CommandLevel::SELECTION, true, false),
        (CommandLevel::CURRENT, true, true),
    ] {
        publish_level(&harness, level);
        advance_time(seconds(2)).await;
        let view = harness.reader.load_full();
        let stored = stored_service(&harness);
        let entry = view.node("n1").unwrap();
        let selection = [
            stored.priority == priority,
            stored.locality == locality,
            entry.node.locality == locality,
            stored_check(&harness).has_passed(),
        ];
        assert_eq!(selection, [has_selection; 4], "{level:?}");
        let settings = &entry.checks.get("i").unwrap().settings;
        assert_eq!([!stored.socket_path.is_empty(), settings.is_some()], [has_extended; 2]);
        // Let the interval check report its first result.
        advance_time(seconds(30)).await;
        let before = proposal_count();
        advance_time(seconds(1_200)).await;
        assert_eq!(proposal_count(), before, "writes at rest with {level:?}");
    }
    assert_eq!(proposal_count(), harness.cluster.applied_count(), "a write was refused");
    harness.shutdown().await;
}
