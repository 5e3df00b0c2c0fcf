//! Tests that a change of a large service costs only what has changed, and still gives the same copy.

use fastrand::Rng;
use serde_json::json;

use super::prefetch::{clear_check_revisions, scope_with_limit};
use super::*;

pub(super) fn cluster_with_instances(count: usize) -> Arc<FakeCluster> {
    let cluster = FakeCluster::new();
    for number in 0..count {
        cluster.register(&format!("n{number}"), "web", "passing");
    }
    cluster
}

impl TestClientAgent {
    #[track_caller]
    pub(super) fn assert_has_current_web(&self, cluster: &FakeCluster) {
        let list = |catalog: &Catalog| {
            let mut nodes =
                catalog.collect_for_client_cache(&service_key("web"), Revision(0)).nodes;
            nodes.iter_mut().for_each(clear_check_revisions);
            nodes
        };
        assert_eq!(list(&self.cache.reader().load()), list(&cluster.catalog.lock()));
    }
}

/// Changes an instance, its node or a check. Nodes have several instances, which may change their name.
fn change_randomly(cluster: &FakeCluster, rng: &mut Rng) {
    let node = format!("n{}", rng.u8(..50));
    let id = format!("i{}", rng.u8(..3));
    let status = rng.choice(["passing", "warning", "critical"]);
    let machine = json!({"address": format!("10.0.0.{}", rng.u8(..8) / 7)});
    cluster.apply(match rng.u8(..12) {
        0 => json!({"op": "deregister", "node": node, "target": "node"}),
        1 => json!({"op": "deregister", "node": node, "target": {"service": id}}),
        2 => json!({"op": "deregister", "node": node, "target": {"check": "disk"}}),
        3 => json!({"op": "register", "node": node, "machine": machine, "checks": [{"id": "disk", "status": status}]}),
        kind => json!({
            "op": "register", "node": node, "machine": machine,
            "service": {"id": id, "name": if kind == 4 { "db" } else { "web" }},
            "checks": [{"id": format!("c{}", rng.u8(..4)), "status": status, "service_id": id}],
        }),
    });
}

#[tokio::test(start_paused = true)]
async fn copies_follow_random_changes_through_crashes() {
    for count in [40, 260] {
        check_random_changes(count).await;
    }
}

async fn check_random_changes(count: usize) {
    let cluster = cluster_with_instances(count);
    let dir = tempfile::tempdir().unwrap();
    let file = Some(dir.path().join("held"));
    let mut rng = Rng::with_seed(1);
    for _ in 0..4 {
        let agent = cluster.start_prefetching_agent(file.clone(), scope_with_limit(1_000)).await;
        assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Cached));
        for _ in 0..20 {
            for _ in 0..rng.choice([1, 1, 1, 2, 8, 80]).unwrap() {
                change_randomly(&cluster, &mut rng);
            }
            wait_for_updates().await;
            agent.assert_has_current_web(&cluster);
            agent.assert_prefetched_all(&cluster);
        }
        assert_eq!(agent.cache.mismatch_count(), 0);
        cluster.set_servers_up(false);
        agent.kill().await;
        let agent = cluster.start_agent(file.clone(), Now(0));
        agent.assert_has_current_web(&cluster);
        agent.assert_prefetched_all(&cluster);
        agent.stop().await;
        cluster.set_servers_up(true);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn service_on_every_machine_is_cached_and_its_changes_are_small() {
    let cluster = cluster_with_instances(5_000);
    let agent = cluster.start_prefetching_agent(None, scope_with_limit(10_000)).await;
    assert!(cluster.take_response_bytes() < 5_000 * 50);
    assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Cached));
    wait_for_updates().await;
    cluster.take_response_bytes();
    cluster.register("n7", "web", "critical");
    cluster.deregister("n8", "web");
    wait_for_updates().await;
    let bytes = cluster.take_response_bytes();
    assert!(bytes < 2_000, "the subscription and the prefetch took {bytes} bytes");
    agent.assert_has_current_web(&cluster);
    agent.assert_prefetched_all(&cluster);
}

/// Registers `s0` to `s7`, which fill more than one page.
fn cluster_with_incompressible_services() -> Arc<FakeCluster> {
    let cluster = FakeCluster::new();
    let mut rng = Rng::with_seed(1);
    for number in 0..8 {
        let tags: Vec<String> =
            (0..500).map(|_| (0..200).map(|_| rng.alphanumeric()).collect()).collect();
        let service =
            json!({"id": format!("s{number}"), "name": format!("s{number}"), "tags": tags});
        cluster.apply(json!({"op": "register", "node": "n1", "machine": {"address": "10.0.0.9"}, "service": service}));
    }
    cluster
}

#[tokio::test(start_paused = true)]
async fn delayed_download_is_reported_and_includes_the_changes_meanwhile() {
    let cluster = cluster_with_incompressible_services();
    *cluster.prefetch_pause.lock() = Duration::from_secs(10);
    let agent = cluster.start_prefetching_agent(None, scope_with_limit(20)).await;
    assert_eq!(agent.cache.prefetch_state(), PrefetchState::Delayed);
    assert_eq!(["s0", "s7"].map(|it| agent.prefetched_nodes(it).len()), [1, 0]);
    for service in ["db", "s0", "s7"] {
        cluster.register("n2", service, "passing");
    }
    sleep(Duration::from_secs(60)).await;
    assert_eq!(agent.cache.prefetch_state(), PrefetchState::Complete);
    agent.assert_prefetched_all(&cluster);
}

#[tokio::test(start_paused = true)]
async fn packed_services_span_several_pages() {
    let cluster = cluster_with_incompressible_services();
    cluster
        .start_prefetching_agent(None, scope_with_limit(10))
        .await
        .assert_prefetched_all(&cluster);
    assert!((600_000..650_000).contains(&cluster.take_response_bytes()));
}
