//! Tests the size of the cache, and that the agent's own data stays in it.

use super::*;

impl TestClientAgent {
    /// Looks up a service as DNS does, and returns whether the cache has answered.
    async fn answers_locally(&self, name: &str) -> bool {
        let key = service_key(name);
        if self.cache.subscribe(&key).await.unwrap() == SubscribeOutcome::Cached {
            return true;
        }
        let request = message::SubscribeRequest::default();
        let forwarded_query = self.cache.fetch_changes(&request);
        self.cache.call_or_use_prefetched(&key, forwarded_query, Result::is_ok).await.is_none()
    }
}

#[tokio::test(start_paused = true)]
async fn forwarded_query_costs_one_call() {
    let cluster = large_services::cluster_with_instances(20);
    let agent = cluster.start_prefetching_agent(None, prefetch::scope_with_limit(100)).await;
    agent.cache.shared.state.lock().bytes_max = 25_000;
    assert!(!agent.answers_locally("web").await);
    let before = cluster.call_count();
    for _ in 0..10 {
        assert!(!agent.answers_locally("web").await);
    }
    assert_eq!(cluster.call_count() - before, 10);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn idle_tokens_are_evicted_only_after_their_revocation() {
    let cluster = FakeCluster::new();
    let agent = cluster.start_agent(None, Now(0));
    agent.set_own_token("a");
    cluster.set_token("a", true);
    cluster.set_token("b", true);
    cluster.set_token("c", true);
    let keys = ["a", "b", "c"].map(|it| ExcerptKey::Token(SecretHash::from_secret(it)));
    for key in &keys {
        assert_eq!(agent.cache.subscribe(key).await, Ok(SubscribeOutcome::Cached));
    }
    cluster.revoke_token("a");
    cluster.revoke_token("b");
    sleep(Duration::from_hours(5)).await;
    assert_eq!(keys.map(|key| agent.cache.is_cached(&key)), [true, false, true]);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn large_cache_sends_short_calls_after_changes_and_during_an_outage() {
    let cluster = FakeCluster::new();
    let agent = cluster.start_agent(None, Now(0));
    for name in (0..500).map(|number| format!("s{number}")) {
        cluster.register(&name[..2], &name, "passing");
        agent.cache.subscribe(&service_key(&name)).await.unwrap();
    }
    sleep(Duration::from_secs(1)).await;
    cluster.calls.store(0, Ordering::Relaxed);
    cluster.request_bytes.store(0, Ordering::Relaxed);
    for status in ["critical", "passing"].repeat(5) {
        cluster.set_servers_up(status == "passing");
        cluster.register("s7", "s7", status);
        sleep(Duration::from_secs(5)).await;
        cluster.set_servers_up(true);
        sleep(Duration::from_secs(20)).await;
        assert!(agent.format_services().contains(&format!("s7: s7 {status}")));
    }
    // The list of all keys has about 9,000 bytes.
    let average = cluster.request_bytes.load(Ordering::Relaxed) / cluster.call_count();
    assert!(average < 500, "{average}");
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn large_service_is_forwarded_until_another_is_unused_or_the_servers_fail() {
    let cluster = FakeCluster::new();
    let names = ["a", "b", "c"];
    for (node, name) in (0..20).flat_map(|node| names.map(|name| (node, name))) {
        cluster.register(&format!("n{node}"), name, "passing");
    }
    let agent = cluster.start_prefetching_agent(None, prefetch::scope_with_limit(100)).await;
    // Two of the services fit.
    agent.cache.shared.state.lock().bytes_max = 120_000;
    let is_cached = async |name| agent.answers_locally(name).await;
    for round in 0..15 {
        assert!(is_cached("a").await && is_cached("b").await && !is_cached("c").await);
        sleep(Duration::from_secs(60)).await;
        assert!(round == 0 || cluster.response_bytes.load(Ordering::Relaxed) < 500);
        cluster.take_response_bytes();
    }
    for _ in 0..11 {
        assert!(is_cached("b").await);
        sleep(Duration::from_secs(60)).await;
    }
    assert!(is_cached("c").await && is_cached("b").await && !is_cached("a").await);

    cluster.set_servers_up(false);
    let started = Instant::now();
    assert!(is_cached("a").await && started.elapsed() < Duration::from_millis(400));
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn large_service_without_a_prefetched_copy_stays_forwarded_in_an_outage() {
    let cluster = large_services::cluster_with_instances(20);
    let agent = cluster.start_agent(None, Now(0));
    agent.cache.shared.state.lock().bytes_max = 25_000;
    for (is_up, seconds) in [(true, 5), (false, 5), (false, 700), (false, 0)] {
        cluster.set_servers_up(is_up);
        let outcome = agent.cache.subscribe(&service_key("web")).await;
        assert_eq!(outcome, Ok(SubscribeOutcome::TooLarge));
        sleep(Duration::from_secs(seconds)).await;
    }
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn forwarded_service_is_cached_after_it_has_shrunk() {
    let cluster = large_services::cluster_with_instances(20);
    let agent = cluster.start_prefetching_agent(None, prefetch::scope_with_limit(100)).await;
    agent.cache.shared.state.lock().bytes_max = 25_000;
    let key = service_key("web");
    assert_eq!(agent.cache.subscribe(&key).await, Ok(SubscribeOutcome::TooLarge));
    for node in 5..20 {
        cluster.deregister(&format!("n{node}"), "web");
    }
    sleep(Duration::from_secs(60)).await;
    assert_eq!(agent.cache.subscribe(&key).await, Ok(SubscribeOutcome::TooLarge));
    sleep(Duration::from_secs(600)).await;
    assert_eq!(agent.cache.subscribe(&key).await, Ok(SubscribeOutcome::Cached));
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn outage_displaces_few_large_services_and_none_that_the_prefetch_lacks() {
    let cluster = FakeCluster::new();
    let names = ["omitted", "a", "b", "c", "d", "e"];
    for (node, name) in (0..20).flat_map(|node| names.map(|name| (node, name))) {
        cluster.register(&format!("n{node}"), name, "passing");
    }
    let agent = cluster.start_prefetching_agent(None, prefetch::scope_with_limit(110)).await;
    // All but one of the services fit.
    agent.cache.shared.state.lock().bytes_max = 260_000;
    let mut misses = Vec::new();
    for is_up in [true, true, false, false, false, false] {
        cluster.set_servers_up(is_up);
        let mut missed = Vec::new();
        for name in names {
            sleep(Duration::from_secs(15)).await;
            missed.extend((!agent.cache.is_cached(&service_key(name))).then_some(name));
            agent.answers_locally(name).await;
        }
        misses.push(missed.join(" "));
    }
    assert_eq!(misses, ["omitted a b c d e", "e", "e", "a e", "a e", "a e"]);
    agent.stop().await;
}
