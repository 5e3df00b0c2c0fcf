//! Tests prefetching, which lets a client agent answer queries during an outage even for services
//! that were never queried before.

use fastrand::Rng;
use lictor_base::model::limits::{PREFETCH_FALLBACK_AFTER, SUBSCRIPTION_WAIT_MAX};
use lictor_state::acl::{AccessLevel, Authorizer, DefaultPolicy, NamedResource, RuleSet};
use lictor_state::catalog::excerpt::NodeExcerpt;
use lictor_state::catalog::fixture::random_command;

use super::*;
use crate::remote::pack::strip_for_dns;

pub(super) fn scope_with_limit(instances_max: u32) -> PrefetchScope {
    PrefetchScope {
        rules: Authorizer::allow_all().node_and_service_rules(),
        instances_max,
        agent_count: 1,
    }
}

fn scope_with_prefix(prefix: &str) -> PrefetchScope {
    let rules = RuleSet::new(DefaultPolicy::Deny).with_prefix_rule(
        NamedResource::Service,
        prefix,
        AccessLevel::Read,
    );
    PrefetchScope {
        rules: Authorizer::from_rules(rules).node_and_service_rules(),
        ..scope_with_limit(100)
    }
}

impl FakeCluster {
    pub(super) async fn start_prefetching_agent(
        self: &Arc<Self>,
        file: Option<PathBuf>,
        scope: PrefetchScope,
    ) -> TestClientAgent {
        let agent = self.start_agent(file, Now(0));
        agent.cache.configure_prefetch(scope);
        sleep(Duration::from_secs(5)).await;
        agent
    }

    pub(super) fn take_response_bytes(&self) -> usize {
        self.response_bytes.swap(0, Ordering::Relaxed)
    }
}

impl TestClientAgent {
    /// Returns the names of the nodes on which a service runs, according to the agent's prefetched
    /// data.
    pub(super) fn prefetched_nodes(&self, name: &str) -> Vec<String> {
        let state = self.cache.shared.state.lock();
        let excerpt = state.prefetcher.store.decode_service(&ServiceName::new(name).unwrap());
        excerpt.into_iter().flat_map(|it| it.nodes).map(|it| it.node.name.to_string()).collect()
    }

    #[track_caller]
    pub(super) fn assert_prefetched_all(&self, cluster: &FakeCluster) {
        let state = self.cache.shared.state.lock();
        let catalog = cluster.catalog.lock();
        let names = catalog.services().map(|service| service.name.clone());
        for name in names.chain(["web", "db"].map(|name| ServiceName::new(name).unwrap())) {
            let copy = state.prefetcher.store.decode_service(&name).map_or_default(|it| it.nodes);
            let original =
                catalog.collect_for_client_cache(&ExcerptKey::Service(name), Revision(0));
            let mut both = [copy, original.nodes];
            both.iter_mut().flatten().for_each(strip_for_dns);
            both.iter_mut().flatten().for_each(clear_check_revisions);
            assert_eq!(both[0], both[1]);
        }
    }
}

/// A write that changes nothing else in a copy still advances these revisions.
pub(super) fn clear_check_revisions(node: &mut NodeExcerpt) {
    for check in &mut node.checks {
        Arc::make_mut(check).modify_revision = Revision(0);
    }
}

#[tokio::test(start_paused = true)]
async fn prefetch_answers_first_query_in_outage_after_restart() {
    let cluster = FakeCluster::new();
    let dir = tempfile::tempdir().unwrap();
    let file = Some(dir.path().join("held"));
    cluster.register("n1", "web", "passing");
    cluster.register("n3", "old", "passing");
    let agent = cluster.start_prefetching_agent(file.clone(), scope_with_limit(10)).await;
    cluster.register("n2", "web", "warning");
    cluster.register("n4", "db", "passing");
    cluster.deregister("n3", "old");
    wait_for_updates().await;
    assert!(
        !agent.cache.is_cached(&service_key("web")),
        "prefetching does not subscribe to the service"
    );
    cluster.set_servers_up(false);
    agent.kill().await;
    let agent = cluster.start_agent(file, Now(60_000));
    let started = Instant::now();
    assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Cached));
    assert!(started.elapsed() <= PREFETCH_FALLBACK_AFTER);
    assert_eq!(agent.cache.subscribe(&node_key("n4")).await, Ok(SubscribeOutcome::Cached));
    assert!(
        agent.cache.subscribe(&service_key("old")).await.is_err(),
        "a stale copy must not report a name as absent"
    );
    agent.assert_services(expect![[r#"
        web: n1 passing n2 warning
    "#]]);
    cluster.deregister("n1", "web");
    cluster.set_servers_up(true);
    sleep(Duration::from_secs(2)).await;
    agent.assert_services(expect![[r#"
        db (in part): n4 passing
        web: n2 warning
    "#]]);
}

#[tokio::test(start_paused = true)]
async fn prefetch_tracks_random_changes_without_polling() {
    for seed in 0..20 {
        let cluster = FakeCluster::new();
        let mut rng = Rng::with_seed(seed);
        let agent = cluster.start_prefetching_agent(None, scope_with_limit(1_000)).await;
        for _ in 0..20 {
            for _ in 0..rng.u8(1..8) {
                let mut catalog = cluster.catalog.lock();
                let revision = Revision(catalog.table_revisions().applied.0.max(1) + 1);
                let (_, changes) = apply(&mut catalog, revision, Now(0), &random_command(&mut rng));
                for server in cluster.servers.values() {
                    server.publisher.publish_changes(View::new(catalog.clone()), &changes);
                }
            }
            wait_for_updates().await;
            agent.assert_prefetched_all(&cluster);
        }
        let calls = cluster.call_count();
        sleep(Duration::from_secs(250)).await;
        assert_eq!(cluster.call_count(), calls);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn multi_page_service_converges_while_changing() {
    let cluster = FakeCluster::new();
    let mut rng = Rng::with_seed(1);
    // Random tags cannot be compressed, so the service is too large for a pack.
    for number in 0..=3_000 {
        let tags: Vec<String> =
            (0..4).map(|_| (0..200).map(|_| rng.alphanumeric()).collect()).collect();
        cluster.apply(serde_json::json!({
            "op": "register", "node": format!("n{number}"), "machine": {"address": "10.0.0.9"},
            "service": {"id": "web", "name": "web", "tags": tags},
        }));
    }
    let agent = cluster.start_agent(None, Now(0));
    agent.cache.configure_prefetch(scope_with_limit(10_000));
    for number in 0..30 {
        sleep(Duration::from_millis(10)).await;
        cluster.deregister(&format!("n{}", number * 100), "web");
        cluster.register(&format!("a{number}"), "web", "warning");
    }
    wait_for_updates().await;
    agent.assert_prefetched_all(&cluster);
    let full_bytes = cluster.take_response_bytes();
    cluster.register("n7", "web", "critical");
    wait_for_updates().await;
    assert!(
        cluster.take_response_bytes() < full_bytes / 50,
        "a change costs one node and the names of the others"
    );
    cluster.set_servers_up(false);
    assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Cached));
}

#[tokio::test(start_paused = true)]
async fn only_services_visible_to_token_are_prefetched() {
    let cluster = FakeCluster::new();
    cluster.register("n1", "web", "passing");
    for number in 0..100 {
        cluster.register(&format!("n{number}"), "db", "passing");
    }
    let agent = cluster.start_prefetching_agent(None, scope_with_prefix("w")).await;
    assert_eq!((agent.prefetched_nodes("web").len(), agent.prefetched_nodes("db").len()), (1, 0));
    agent.cache.configure_prefetch(scope_with_prefix("d"));
    wait_for_updates().await;
    assert_eq!((agent.prefetched_nodes("web").len(), agent.prefetched_nodes("db").len()), (0, 100));
}

#[tokio::test(start_paused = true)]
async fn prefetch_is_dropped_while_it_cannot_be_updated() {
    let cluster = FakeCluster::new();
    cluster.register("n1", "web", "passing");
    let agent = cluster.start_prefetching_agent(None, scope_with_limit(1)).await;
    let check = async |state, nodes: &[&str]| {
        sleep(Duration::from_secs(6)).await;
        assert_eq!(agent.cache.prefetch_state(), state);
        assert_eq!(agent.prefetched_nodes("web"), nodes);
    };
    check(PrefetchState::Complete, &["n1"]).await;
    cluster.register("n2", "web", "passing");
    check(PrefetchState::TooManyInstances, &[]).await;
    cluster.deregister("n1", "web");
    check(PrefetchState::Complete, &["n2"]).await;
    cluster.set_servers_up(false);
    check(PrefetchState::Complete, &["n2"]).await;
    agent.cache.configure_prefetch(scope_with_limit(0));
    check(PrefetchState::Off, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn prefetch_is_throttled_but_subscriptions_are_not() {
    let cluster = FakeCluster::new();
    cluster.register("n1", "web", "passing");
    let agent = cluster
        .start_prefetching_agent(
            None,
            PrefetchScope { agent_count: 1_000, ..scope_with_limit(1_000) },
        )
        .await;
    assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Cached));
    wait_for_updates().await;
    let calls = cluster.call_count();
    for number in 0..100 {
        cluster.register(&format!("n{number}"), "db", "passing");
        sleep(Duration::from_millis(100)).await;
    }
    assert!(cluster.call_count() - calls <= 12, "two calls in two seconds");
    cluster.register("n1", "web", "critical");
    sleep(Duration::from_millis(50)).await;
    agent.assert_services(expect![[r#"
        web: n1 critical
    "#]]);
    sleep(Duration::from_secs(3)).await;
    agent.assert_prefetched_all(&cluster);
}

#[tokio::test(start_paused = true)]
async fn prefetch_from_another_cluster_is_replaced() {
    // Test a new cluster whose revision is below that of the prefetched data, and one whose
    // revision is above it.
    for changes in [0, 20] {
        let cluster = FakeCluster::new();
        for status in ["passing", "critical"].repeat(5) {
            cluster.register("n1", "web", status);
        }
        let agent = cluster.start_prefetching_agent(None, scope_with_limit(10)).await;
        cluster.set_servers_up(false);
        wait_for_updates().await;
        *cluster.catalog.lock() = Catalog::default();
        cluster.register("n2", "web", "passing");
        for status in ["passing", "critical"].repeat(changes) {
            cluster.register("n3", "db", status);
        }
        cluster.set_servers_up(true);
        sleep(Duration::from_secs(60)).await;
        assert_eq!(agent.prefetched_nodes("web"), ["n2"]);
    }
}

#[tokio::test(start_paused = true)]
async fn lagging_server_cannot_deny_prefetched_service() {
    let cluster = FakeCluster::new();
    cluster.register("n1", "db", "passing");
    let before = View::new(cluster.catalog.lock().clone());
    cluster.register("n1", "web", "passing");
    let agent = cluster.start_prefetching_agent(None, scope_with_limit(10)).await;
    cluster.set_servers_up(false);
    wait_for_updates().await;
    cluster
        .servers
        .values()
        .for_each(|server| server.publisher.publish_and_wake_all(before.clone()));
    cluster.set_servers_up(true);
    assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Cached));
}

#[tokio::test(start_paused = true)]
async fn superseded_prefetched_service_is_not_used() {
    let cluster = FakeCluster::new();
    cluster.register("own", "web", "passing");
    let agent = cluster.start_agent(None, Now(0));
    agent.cache.configure_prefetch(PrefetchScope { agent_count: 5_000, ..scope_with_limit(10) });
    wait_for_updates().await;
    cluster.register("n1", "web", "passing");
    cluster.deregister("own", "web");
    wait_for_updates().await;
    cluster.set_servers_up(false);
    assert_eq!(agent.prefetched_nodes("web"), ["own"]);
    assert!(
        agent.cache.subscribe(&service_key("web")).await.is_err(),
        "it would look like NXDOMAIN"
    );
}

#[tokio::test(start_paused = true)]
async fn own_service_that_is_newer_than_the_prefetch_is_used_in_an_outage() {
    let cluster = FakeCluster::new();
    cluster.register("own", "hidden", "passing");
    cluster.register("n1", "hidden", "passing");
    let agent = cluster.start_agent(None, Now(0));
    agent.cache.configure_prefetch(PrefetchScope { agent_count: 5_000, ..scope_with_prefix("w") });
    wait_for_updates().await;
    cluster.register("own", "web", "passing");
    cluster.register("n1", "web", "warning");
    wait_for_updates().await;
    cluster.set_servers_up(false);
    assert!(agent.prefetched_nodes("web").is_empty());
    assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Cached));
    assert!(agent.cache.subscribe(&service_key("hidden")).await.is_err());
    assert!(agent.cache.reader().load().is_service_incomplete("web"));
    cluster.set_servers_up(true);
    sleep(Duration::from_secs(2)).await;
    assert!(!agent.cache.reader().load().is_service_incomplete("web"));
    agent.assert_services(expect![[r#"
        hidden (in part): own passing
        web: n1 warning own passing
    "#]]);
}

#[tokio::test(start_paused = true)]
async fn own_instance_is_not_used_in_an_outage_if_it_may_be_a_standby() {
    let cluster = FakeCluster::new();
    let agent = cluster.start_agent(None, Now(0));
    agent.cache.configure_prefetch(PrefetchScope { agent_count: 5_000, ..scope_with_prefix("") });
    wait_for_updates().await;
    cluster.register("own", "web", "passing");
    cluster.apply(serde_json::json!({
        "op": "register", "node": "own",
        "service": {"id": "pg", "name": "pg", "priority": 2, "failback": false},
    }));
    wait_for_updates().await;
    cluster.set_servers_up(false);
    assert_eq!(agent.cache.subscribe(&service_key("web")).await, Ok(SubscribeOutcome::Cached));
    assert!(agent.prefetched_nodes("pg").is_empty());
    assert!(agent.cache.subscribe(&service_key("pg")).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn smallest_services_are_kept_above_the_limit() {
    let cluster = FakeCluster::new();
    let mut rng = Rng::with_seed(1);
    let agent = cluster.start_prefetching_agent(None, scope_with_limit(12)).await;
    for _ in 0..300 {
        let node = format!("n{}", rng.u8(..6));
        let service = format!("s{}", rng.u8(..5));
        cluster.register(&node, &service, "passing");
        if rng.bool() {
            cluster.deregister(&node, &service);
        }
        let calls = cluster.call_count();
        wait_for_updates().await;
        assert!(cluster.call_count() - calls <= 2, "the agent has fetched everything again");
        let catalog = cluster.catalog.lock();
        let mut services = catalog.services().collect::<Vec<_>>();
        let mut total = 0;
        services.sort_by_key(|it| it.instances.len());
        for service in services {
            total += service.instances.len();
            let expected = if total <= 12 { service.instances.len() } else { 0 };
            assert_eq!(agent.prefetched_nodes(service.name.as_str()).len(), expected);
            assert!(!agent.cache.is_service_known_absent(&service.name));
        }
        assert_eq!(agent.cache.prefetch_state() == PrefetchState::Complete, total <= 12);
    }
}

#[tokio::test(start_paused = true)]
async fn query_for_a_failed_node_does_not_revive_its_prefetched_instances() {
    let mut keys = [service_key("web"), node_key("n1")];
    for _ in 0..2 {
        let cluster = FakeCluster::new();
        cluster.register("n1", "web", "passing");
        let checks = serde_json::json!([{"id": "disk", "status": "critical"}]);
        cluster.apply(serde_json::json!({"op": "register", "node": "n1", "checks": checks}));
        let agent = cluster.start_prefetching_agent(None, scope_with_limit(10)).await;
        cluster.set_servers_up(false);
        for key in &keys {
            assert_eq!(agent.cache.subscribe(key).await, Ok(SubscribeOutcome::Cached));
        }
        assert_eq!(agent.format_services(), "web: n1 critical\n");
        keys.reverse();
    }
}

#[tokio::test(start_paused = true)]
async fn new_output_causes_no_response_and_no_write() {
    let cluster = FakeCluster::new();
    let dir = tempfile::tempdir().unwrap();
    let print = |node: &str, service: &str, output: u32| {
        let check = serde_json::json!({
            "id": service, "status": "passing", "output": output.to_string(), "service_id": service,
        });
        cluster.apply(serde_json::json!({"op": "register", "node": node, "checks": [check]}))
    };
    let instances = [("n1", "web"), ("own", "web"), ("n2", "db"), ("n3", "mail")];
    for (node, service) in instances {
        cluster.register(node, service, "passing");
    }
    let agent =
        cluster.start_prefetching_agent(Some(dir.path().join("held")), scope_with_limit(10)).await;
    agent.cache.subscribe(&service_key("web")).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    let count_file_bytes = || -> u64 {
        let files = fs_err::read_dir(dir.path()).unwrap();
        files.map(|it| it.unwrap().metadata().unwrap().len()).sum()
    };
    let file_bytes = count_file_bytes();
    cluster.take_response_bytes();
    for output in 0..50 {
        print("n1", "web", output);
        print("n2", "db", output);
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(cluster.take_response_bytes(), 0);

    // The call times out, and returns the new revisions.
    sleep(SUBSCRIPTION_WAIT_MAX).await;
    assert!((1..600).contains(&cluster.take_response_bytes()));
    assert_eq!(count_file_bytes(), file_bytes);

    let revision = print("own", "web", 99);
    cluster.register("n1", "web", "critical");
    cluster.register("n3", "mail", "critical");
    wait_for_updates().await;
    agent.assert_services(expect![[r#"
        web: n1 critical own passing
    "#]]);
    let view = agent.cache.reader().load_full();
    let own = view.node("own").unwrap().checks.values().next().unwrap();
    assert_eq!((&*own.output, own.modify_revision), ("99", revision));
    agent.assert_prefetched_all(&cluster);
    assert_eq!(agent.cache.shared.state.lock().mismatch_count, 0);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn own_node_corrects_an_older_prefetched_copy() {
    let cluster = FakeCluster::new();
    cluster.register("own", "web", "passing");
    cluster.register("n1", "web", "passing");
    cluster.register("n1", "db", "passing");
    let agent = cluster.start_agent(None, Now(0));
    agent.cache.configure_prefetch(PrefetchScope { agent_count: 5_000, ..scope_with_limit(10) });
    wait_for_updates().await;
    cluster.register("own", "web", "critical");
    cluster.register("own", "db", "passing");
    wait_for_updates().await;
    cluster.set_servers_up(false);
    assert_eq!(agent.prefetched_nodes("db"), ["n1"]);
    for name in ["web", "db"] {
        assert_eq!(agent.cache.subscribe(&service_key(name)).await, Ok(SubscribeOutcome::Cached));
    }
    assert_eq!(
        agent.format_services(),
        "db: n1 passing own passing\nweb: n1 passing own critical\n"
    );
}
