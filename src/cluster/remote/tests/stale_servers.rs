//! Tests the catalog cache against servers that lag behind or have no leader.

use super::*;

#[tokio::test(start_paused = true)]
async fn lagging_server_causes_failover() {
    let cluster = FakeCluster::new();
    let agent = cluster.start_agent(None, Now(0));
    let revision = cluster.register("n1", "web", "passing");
    let behind = agent.cache.shared.route.current().unwrap();
    cluster.servers[&behind].publisher.publish_and_wake_all(View::new(Catalog::default()));
    assert_eq!(
        agent.cache.fetch_at_least_revision(&service_key("web"), revision).await,
        Ok(SubscribeOutcome::Cached)
    );
}

#[tokio::test(start_paused = true)]
async fn leaderless_servers_respond_and_report_age() {
    let cluster = FakeCluster::new();
    cluster.register("n1", "web", "passing");
    let agent = cluster.start_agent(None, Now(0));
    wait_for_updates().await;
    assert_eq!(agent.cache.time_since_last_confirmation(), Duration::ZERO);
    *cluster.age.lock() = Duration::from_secs(60);
    sleep(Duration::from_secs(10)).await;
    assert!(
        (60..62).contains(&agent.cache.time_since_last_confirmation().as_secs()),
        "{:?}",
        agent.cache.time_since_last_confirmation()
    );
    assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Cached));
    *cluster.age.lock() = Duration::ZERO;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(agent.cache.time_since_last_confirmation(), Duration::ZERO);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn only_a_leader_makes_the_cache_go_back() {
    let cluster = FakeCluster::new();
    cluster.register("own", "web", "critical");
    let before = cluster.catalog.lock().clone();
    cluster.register("own", "web", "passing");
    let agent = cluster.start_agent(None, Now(0));
    assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Cached));
    restart_without_a_leader(&cluster, before).await;
    assert_eq!(agent.format_services(), "web: own passing\n");
    assert_eq!(agent.cache.time_since_last_confirmation().as_secs(), 61);
    *cluster.age.lock() = Duration::ZERO;
    sleep(Duration::from_secs(30)).await;
    assert_eq!(agent.format_services(), "web: own critical\n");
    assert!(agent.cache.is_confirmed());
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn revoked_token_stays_revoked_across_a_restart() {
    let cluster = FakeCluster::new();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("held");
    let secret = SecretHash::from_secret("a");
    cluster.set_token("a", true);
    let before = cluster.catalog.lock().clone();
    let agent = cluster.start_agent(Some(file.clone()), Now(0));
    agent.cache.subscribe(&ExcerptKey::Token(secret)).await.unwrap();
    cluster.revoke_token("a");
    restart_without_a_leader(&cluster, before).await;
    agent.stop().await;
    let agent = cluster.start_agent(Some(file), Now(70_000));
    sleep(Duration::from_secs(60)).await;
    assert!(agent.cache.is_cached(&ExcerptKey::Token(secret)));
    assert!(agent.cache.reader().load().grants_for_secret(secret).is_none());
    agent.stop().await;
}

/// Restarts the servers with an older catalog, and lets them run for a minute.
async fn restart_without_a_leader(cluster: &FakeCluster, catalog: Catalog) {
    wait_for_updates().await;
    cluster.set_servers_up(false);
    wait_for_updates().await;
    *cluster.age.lock() = Duration::from_secs(3_600);
    for server in cluster.servers.values() {
        server.publisher.publish_and_wake_all(View::new(catalog.clone()));
    }
    *cluster.catalog.lock() = catalog;
    cluster.set_servers_up(true);
    sleep(Duration::from_secs(60)).await;
}

#[tokio::test(start_paused = true)]
async fn leaderless_server_causes_failover() {
    let cluster = FakeCluster::new();
    let agent = cluster.start_agent(None, Now(0));
    wait_for_updates().await;
    agent.stop.cancel();
    let route = &agent.cache.shared.route;
    let first = route.current();
    assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Absent));
    assert_eq!(route.current(), first);
    *cluster.age.lock() = Duration::from_secs(60);
    assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Absent));
    assert_ne!(route.current(), first);
}

#[tokio::test(start_paused = true)]
async fn age_is_max_if_servers_never_had_leader() {
    let cluster = FakeCluster::new();
    *cluster.age.lock() = Duration::MAX;
    let agent = cluster.start_agent(None, Now(0));
    wait_for_updates().await;
    assert_eq!(agent.cache.time_since_last_confirmation(), Duration::MAX);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn restarted_agent_doubts_failures_only_if_its_outage_began_before() {
    for is_outage in [false, true] {
        let cluster = FakeCluster::new();
        let dir = tempfile::tempdir().unwrap();
        let revision = cluster.register("own", "web", "passing");
        let file = dir.path().join("held");
        let agent = cluster.start_agent(Some(file.clone()), Now(0));
        wait_for_updates().await;
        cluster.set_servers_up(!is_outage);
        wait_for_updates().await;
        agent.stop().await;
        cluster.set_servers_up(false);
        let agent = cluster.start_agent(Some(file), Now(60_000));
        let baseline = agent.cache.age_and_outage_baseline().1.unwrap();
        assert_eq!(baseline.revision == revision, is_outage);
        agent.stop().await;
    }
}
