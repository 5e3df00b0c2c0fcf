//! Tests that a cache which differs from the servers' data is downloaded again, and only once.

use serde_json::json;

use super::large_services::cluster_with_instances;
use super::prefetch::scope_with_limit;
use super::*;

#[tokio::test(start_paused = true)]
async fn restarted_agent_notices_a_rollback_at_equal_and_higher_revisions() {
    // These sizes select updates by node, deltas and packs.
    for count in [3, 40, 260] {
        for later_changes in [0, 1] {
            let cluster = cluster_with_instances(count);
            let dir = tempfile::tempdir().unwrap();
            let file = Some(dir.path().join("held"));
            let agent = start_subscribed_agent(&cluster, file.clone()).await;
            cluster.register("n0", "web", "critical");
            wait_for_updates().await;
            assert_eq!(agent.cache.mismatch_count(), 0);
            agent.stop().await;

            let cluster = cluster_with_instances(count);
            cluster.register("n0", "web", "warning");
            for _ in 0..later_changes {
                cluster.register("n1", "web", "warning");
            }
            let agent = start_subscribed_agent(&cluster, file).await;
            agent.assert_has_current_web(&cluster);
            agent.assert_prefetched_all(&cluster);
            // The prefetch needs no repair if the server sends it the whole service anyway.
            assert!((1..=2).contains(&agent.cache.mismatch_count()));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn restarted_agent_downloads_its_tokens_again() {
    let cluster = FakeCluster::new();
    let dir = tempfile::tempdir().unwrap();
    let file = Some(dir.path().join("held"));
    let secret = SecretHash::from_secret("a1");
    let set_token = |accessor: u8| {
        *cluster.catalog.lock() = Catalog::default();
        let accessor = format!("{accessor:0>8}-0000-0000-0000-000000000001");
        cluster.apply(json!({"op": "acl_token_set", "accessor": accessor, "secret": "a1"}));
    };
    set_token(1);
    let agent = cluster.start_agent(file.clone(), Now(0));
    agent.cache.subscribe(&ExcerptKey::Token(secret)).await.unwrap();
    agent.stop().await;
    set_token(2);
    let agent = cluster.start_agent(file, Now(0));
    wait_for_updates().await;
    let expected = cluster.catalog.lock().grants_for_secret(secret);
    assert_eq!(agent.cache.reader().load().grants_for_secret(secret), expected);
}

#[tokio::test(start_paused = true)]
async fn download_after_a_mismatch_does_not_use_a_lagging_server() {
    let cluster = cluster_with_instances(3);
    let lagging = cluster.catalog.lock().clone();
    let agent = start_subscribed_agent(&cluster, None).await;
    cluster.register("n0", "web", "critical");
    wait_for_updates().await;
    cluster.servers[&server_address(1)].is_up.send_replace(false);
    cluster.servers[&server_address(2)].publisher.publish_and_wake_all(View::new(lagging));
    let request = message::SubscribeRequest::default();
    agent.cache.shared.state.lock().handle_rejected_digest(&request);
    agent.cache.shared.resubscribe.notify_one();
    let _ = agent.cache.fetch_at_least_revision(&service_key("web"), Revision(0)).await;
    sleep(Duration::from_secs(30)).await;
    agent.assert_has_current_web(&cluster);
}

#[tokio::test(start_paused = true)]
async fn missing_or_incompatible_digests_cause_no_repeated_downloads() {
    let incompatible: DigestFilter = |digest| Some(Digest::default() - digest);
    for filter in [|_| None, incompatible] {
        let cluster = cluster_with_instances(40);
        let agent = start_subscribed_agent(&cluster, None).await;
        *cluster.digest_filter.lock() = Some(filter);
        // The pending call still has the previous filter.
        for status in ["warning", "critical"] {
            cluster.register("n0", "web", status);
            wait_for_updates().await;
        }
        cluster.take_response_bytes();
        let calls = cluster.call_count();
        let mismatches = agent.cache.mismatch_count();
        for number in 1..=5 {
            cluster.register(&format!("n{number}"), "web", "critical");
            sleep(Duration::from_secs(10)).await;
        }
        agent.assert_has_current_web(&cluster);
        agent.assert_prefetched_all(&cluster);
        let calls = cluster.call_count() - calls;
        let bytes = cluster.take_response_bytes();
        assert_eq!(agent.cache.mismatch_count(), mismatches);
        assert!(calls < 15 && bytes < 10_000, "{calls} calls, {bytes} bytes");
    }
}

#[tokio::test(start_paused = true)]
async fn digest_that_a_download_does_not_change_is_rejected_only_once() {
    let cluster = cluster_with_instances(3);
    let agent = start_subscribed_agent(&cluster, None).await;
    cluster.rejects_digests.store(true, Ordering::Relaxed);
    agent.cache.shared.resubscribe.notify_one();
    sleep(Duration::from_secs(60)).await;
    assert_eq!(agent.cache.mismatch_count(), 1);
}

/// Agents and servers of different versions compare their digests.
#[test]
fn digests_are_stable_and_ignore_check_output() {
    let cluster = FakeCluster::new();
    let digests = |output: &str| {
        cluster.apply(json!({
            "op": "register", "node": "n1", "machine": {"address": "10.0.0.9", "meta": {"a": "b"}},
            "service": {"id": "web1", "name": "web", "tags": ["v1"], "port": 80},
            "checks": [
                {"id": "c", "status": "passing", "output": output, "service_id": "web1"},
                {"id": "disk", "status": "warning", "output": output},
            ],
        }));
        let catalog = cluster.catalog.lock();
        [service_key("web"), node_key("n1")].map(|it| catalog.digest_for_cache_key(&it).unwrap())
    };
    let first = digests("one");
    assert_eq!(first, digests("two"));
    expect!["[Digest(10870197656752990701), Digest(10870197656752990701)]"]
        .assert_eq(&format!("{first:?}"));
}

async fn start_subscribed_agent(
    cluster: &Arc<FakeCluster>,
    file: Option<PathBuf>,
) -> TestClientAgent {
    let agent = cluster.start_prefetching_agent(file, scope_with_limit(1_000)).await;
    assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Cached));
    wait_for_updates().await;
    agent
}
