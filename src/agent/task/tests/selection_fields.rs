//! Tests that the fields by which DNS selects instances reach the catalog.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use lictor_base::model::check::Check;
use lictor_base::model::definition::ServiceDefinition;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::number::Priority;
use lictor_base::model::service::Service;

use super::seconds;
use crate::fixture::{AgentHarness, HarnessOptions, check_id, service, ttl_check};

fn stored_service(harness: &AgentHarness) -> Arc<Service> {
    Arc::clone(harness.reader.load().node("n1").unwrap().services.get("db").unwrap())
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
