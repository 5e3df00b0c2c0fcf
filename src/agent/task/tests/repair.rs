//! Tests that the agent repairs its catalog entry after other writers have changed it.

use lictor_state::catalog::command::{Deregistration, DeregistrationTarget};

use super::*;

#[tokio::test(start_paused = true)]
async fn each_external_change_is_reverted_within_two_seconds() {
    let harness = start_with_web().await;
    let expected = harness.format_catalog();
    for _ in 0..5 {
        for command in [
            register_check(foreign_check()),
            deregister(DeregistrationTarget::Node),
            deregister_web(),
        ] {
            harness.cluster.apply(command);
            assert_ne!(harness.format_catalog(), expected);
            let elapsed =
                harness.wait_until("repaired", |it| it.format_catalog() == expected).await;
            assert!(elapsed < seconds(2), "{elapsed:?}");
            advance_time(seconds(3)).await;
        }
    }
    let proposals = count_proposals(&harness);
    advance_time(seconds(600)).await;
    assert_eq!(count_proposals(&harness), proposals, "nothing is written at rest");
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn added_entry_stays_for_a_second_and_delays_no_other_repair() {
    let harness = start_with_web().await;
    let expected = harness.format_catalog();
    harness.cluster.apply(register_check(foreign_check()));
    assert!(time_repair_of_web(&harness).await < Duration::from_millis(100));
    let elapsed = harness.wait_until("removed", |it| it.format_catalog() == expected).await;
    assert!((900..1_200).contains(&elapsed.as_millis()), "{elapsed:?}");
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn registration_that_commits_after_its_deregistration_is_removed() {
    let harness = start_with_web().await;
    harness.agent.register_service(service("job", Vec::new()), false).await.unwrap();
    let late = harness.cluster.applied.lock().last().cloned().unwrap();
    harness.agent.deregister_service(&service_id("job")).await.unwrap();
    harness.cluster.apply(late);
    assert!(harness.format_catalog().contains("job"));
    let elapsed = harness.wait_until("removed", |it| !it.format_catalog().contains("job")).await;
    assert!(elapsed < seconds(2), "{elapsed:?}");
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn repairs_back_off_until_the_other_writer_stops() {
    let harness = start_with_web().await;
    let mut waits_s = Vec::new();
    for _ in 0..9 {
        waits_s.push(time_repair_of_web(&harness).await.as_secs());
    }
    assert_eq!(waits_s, [0, 0, 0, 0, 0, 1, 3, 4, 4]);
    let mut repairs = 0;
    while time_repair_of_web(&harness).await < seconds(55) {
        repairs += 1;
        assert!(repairs < 12, "a conflict that lasts for a minute is repaired once a minute");
    }
    advance_time(seconds(2)).await;
    assert!(time_repair_of_web(&harness).await < Duration::from_millis(100));
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn denied_write_is_not_retried_on_changes_and_does_not_delay_repairs() {
    let harness = start_with_web().await;
    *harness.cluster.denied_service.lock() = Some(service_id("db"));
    harness.agent.register_service(service("db", Vec::new()), false).await.unwrap();
    advance_time(seconds(60)).await;
    // Start just after a retry, so that the next one is at least 15 seconds away.
    let proposals = count_proposals(&harness);
    harness.wait_until("retried", |it| proposals < count_proposals(it)).await;
    let proposals = count_proposals(&harness);
    for number in 0..20 {
        let id = check_id("serfHealth");
        let output = number.to_string();
        harness.cluster.apply(register_check(CheckRegistration { id, output, ..foreign_check() }));
        advance_time(Duration::from_millis(500)).await;
    }
    assert_eq!(count_proposals(&harness), proposals);
    assert!(time_repair_of_web(&harness).await < Duration::from_millis(100));
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn comparison_without_leader_does_not_count_as_synced() {
    let harness = start_with_web().await;
    harness.cluster.has_leader.store(false, Ordering::SeqCst);
    harness.agent.register_service(service("job", Vec::new()), false).await.unwrap();
    harness.agent.deregister_service(&service_id("job")).await.unwrap();
    let synced = || tokio::time::timeout(seconds(3), harness.agent.wait_for_catalog_sync());
    assert!(synced().await.is_err());
    harness.cluster.has_leader.store(true, Ordering::SeqCst);
    assert!(synced().await.is_ok());
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn check_is_removed_if_its_service_returns_before_its_deregistration_is_synced() {
    let harness = start_with_web().await;
    let job = service("job", vec![ttl_check("obsolete", 9_999)]);
    harness.agent.register_service(job, false).await.unwrap();
    harness.cluster.has_leader.store(false, Ordering::SeqCst);
    harness.agent.deregister_service(&service_id("job")).await.unwrap();
    harness.cluster.has_leader.store(true, Ordering::SeqCst);
    harness.agent.register_service(service("job", Vec::new()), false).await.unwrap();
    let elapsed =
        harness.wait_until("removed", |it| !it.format_catalog().contains("obsolete")).await;
    assert!(elapsed < seconds(2), "{elapsed:?}");
    harness.shutdown().await;
}

async fn start_with_web() -> AgentHarness {
    let services = vec![service("web", vec![ttl_check("c", 9_999)])];
    let files = FileDefinitions { services, ..FileDefinitions::default() };
    let harness = AgentHarness::start(HarnessOptions { files, ..HarnessOptions::default() });
    harness.agent.wait_for_catalog_sync().await;
    harness
}

/// Deregisters `web` from the catalog, and returns the time until it is registered again.
async fn time_repair_of_web(harness: &AgentHarness) -> Duration {
    harness.cluster.apply(deregister_web());
    harness.wait_until("repaired", |it| it.format_catalog().contains("service web")).await
}

fn count_proposals(harness: &AgentHarness) -> usize {
    harness.cluster.proposal_count.load(Ordering::SeqCst)
}

fn register_check(check: CheckRegistration) -> Command {
    let checks = vec![check];
    let registration = Registration { node: node("n1"), node_info: None, service: None, checks };
    Command::Register(Box::new(registration))
}

fn deregister_web() -> Command {
    deregister(DeregistrationTarget::Service(service_id("web")))
}

fn deregister(target: DeregistrationTarget) -> Command {
    Command::Deregister(Deregistration { node: node("n1"), target })
}
