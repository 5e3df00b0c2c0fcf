//! The copy of all services that answers first queries during an outage.

use fastrand::Rng;
use lictor_base::model::limits::{EXCERPT_INSTANCES_MAX, PREFETCH_FALLBACK_AFTER};
use lictor_state::acl::{AccessLevel, Authorizer, DefaultPolicy, NamedResource, RuleSet};
use lictor_state::catalog::fixture::random_command;

use super::*;

fn scope(instances_max: u32) -> PrefetchScope {
    PrefetchScope { rules: Authorizer::allow_all().catalog_rules(), instances_max, agent_count: 1 }
}

fn scope_of_prefix(prefix: &str) -> PrefetchScope {
    let rules = RuleSet::new(DefaultPolicy::Deny).with_prefix_rule(
        NamedResource::Service,
        prefix,
        AccessLevel::Read,
    );
    PrefetchScope { rules: Authorizer::from_rules(rules).catalog_rules(), ..scope(100) }
}

impl World {
    async fn prefetching_agent(
        self: &Arc<Self>,
        file: Option<PathBuf>,
        scope: PrefetchScope,
    ) -> Agent {
        let agent = self.agent(file, Now(0));
        agent.held.prefetch(scope);
        sleep(Duration::from_secs(5)).await;
        agent
    }

    fn take_answer_bytes(&self) -> usize {
        self.answer_bytes.swap(0, Ordering::Relaxed)
    }
}

impl Agent {
    /// The nodes of a service in the prefetched copy.
    fn prefetched(&self, name: &str) -> Vec<String> {
        let state = self.held.shared.state.lock().unwrap();
        let excerpt = state.prefetcher.store.excerpt(&ServiceName::new(name).unwrap());
        excerpt.into_iter().flat_map(|it| it.nodes).map(|it| it.node.name.to_string()).collect()
    }

    #[track_caller]
    fn assert_has_all_of(&self, world: &World) {
        let (state, catalog) =
            (self.held.shared.state.lock().unwrap(), world.catalog.lock().unwrap());
        let names = catalog.services().map(|service| service.name.clone());
        for name in names.chain(["web", "db"].map(|name| ServiceName::new(name).unwrap())) {
            let copy = state.prefetcher.store.excerpt(&name).map(|it| it.nodes).unwrap_or_default();
            assert_eq!(copy, catalog.excerpt(&ExcerptKey::Service(name), Revision(0)).nodes);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn first_query_in_an_outage_is_answered_also_after_a_restart() {
    let (world, folder) = (World::new(), tempfile::tempdir().unwrap());
    let file = Some(folder.path().join("held"));
    world.register("n1", "web", "passing");
    world.register("n3", "old", "passing");
    let agent = world.prefetching_agent(file.clone(), scope(10)).await;
    world.register("n2", "web", "warning");
    world.register("n4", "db", "passing");
    world.deregister("n3", "old");
    settle().await;
    assert!(!agent.held.is_held(&service("web")), "changes of it are not urgent yet");
    world.set_up(false);
    agent.kill().await;
    let agent = world.agent(file, Now(60_000));
    let begun = Instant::now();
    assert_eq!(agent.held.follow(&service("web")).await, Ok(Followed::Held));
    assert!(begun.elapsed() <= PREFETCH_FALLBACK_AFTER);
    assert_eq!(agent.held.follow(&node("n4")).await, Ok(Followed::Held));
    assert!(agent.held.follow(&service("old")).await.is_err(), "an old copy denies no name");
    agent.check(expect![[r#"
        web: n1 passing n2 warning
    "#]]);
    world.deregister("n1", "web");
    world.set_up(true);
    sleep(Duration::from_secs(2)).await;
    agent.check(expect![[r#"
        db (in part): n4 passing
        web: n2 warning
    "#]]);
}

#[tokio::test(start_paused = true)]
async fn copy_follows_any_changes_and_nobody_polls() {
    for seed in 0..20 {
        let (world, mut rng) = (World::new(), Rng::with_seed(seed));
        let agent = world.prefetching_agent(None, scope(1_000)).await;
        for _ in 0..20 {
            for _ in 0..rng.u8(1..8) {
                let mut catalog = world.catalog.lock().unwrap();
                let revision = Revision(catalog.tables().applied.0.max(1) + 1);
                let (_, changes) = apply(&mut catalog, revision, Now(0), &random_command(&mut rng));
                for server in world.servers.values() {
                    server.publisher.publish_changes(View::new(catalog.clone()), &changes);
                }
            }
            settle().await;
            agent.assert_has_all_of(&world);
        }
        let calls = world.call_count();
        sleep(Duration::from_secs(250)).await;
        assert_eq!(world.call_count(), calls);
    }
}

#[tokio::test(start_paused = true)]
async fn service_larger_than_a_page_arrives_whole_while_it_changes() {
    let world = World::new();
    for number in 0..=EXCERPT_INSTANCES_MAX {
        world.register(&format!("n{number}"), "web", "passing");
    }
    let agent = world.agent(None, Now(0));
    agent.held.prefetch(scope(10_000));
    for number in 0..30 {
        sleep(Duration::from_millis(10)).await;
        world.deregister(&format!("n{}", number * 100), "web");
        world.register(&format!("a{number}"), "web", "warning");
    }
    settle().await;
    agent.assert_has_all_of(&world);
    let whole = world.take_answer_bytes();
    world.register("n7", "web", "critical");
    settle().await;
    assert!(
        world.take_answer_bytes() < whole / 50,
        "a change costs one node and the names of the others"
    );
    assert_eq!(agent.held.follow(&service("web")).await, Ok(Followed::TooLarge));
    world.set_up(false);
    assert_eq!(agent.held.follow(&service("web")).await, Ok(Followed::Held));
}

#[tokio::test(start_paused = true)]
async fn only_services_that_the_token_can_see_are_copied_and_counted() {
    let world = World::new();
    world.register("n1", "web", "passing");
    for number in 0..100 {
        world.register(&format!("n{number}"), "db", "passing");
    }
    let agent = world.prefetching_agent(None, scope_of_prefix("w")).await;
    assert_eq!((agent.prefetched("web").len(), agent.prefetched("db").len()), (1, 0));
    agent.held.prefetch(scope_of_prefix("d"));
    settle().await;
    assert_eq!((agent.prefetched("web").len(), agent.prefetched("db").len()), (0, 100));
}

#[tokio::test(start_paused = true)]
async fn copy_is_dropped_while_it_cannot_be_updated() {
    let world = World::new();
    world.register("n1", "web", "passing");
    let agent = world.prefetching_agent(None, scope(1)).await;
    let check = async |state, nodes: &[&str]| {
        sleep(Duration::from_secs(6)).await;
        assert_eq!(agent.held.prefetch_state(), state);
        assert_eq!(agent.prefetched("web"), nodes);
    };
    check(PrefetchState::Complete, &["n1"]).await;
    world.register("n2", "web", "passing");
    check(PrefetchState::TooManyInstances, &[]).await;
    world.deregister("n1", "web");
    check(PrefetchState::Complete, &["n2"]).await;
    world.set_up(false);
    check(PrefetchState::Complete, &["n2"]).await;
    world.ignores_prefetch.store(true, Ordering::Relaxed);
    world.set_up(true);
    check(PrefetchState::Unsupported, &[]).await;
    assert_eq!(agent.held.follow(&service("web")).await, Ok(Followed::Held));
    world.ignores_prefetch.store(false, Ordering::Relaxed);
    check(PrefetchState::Complete, &["n2"]).await;
    agent.held.prefetch(scope(0));
    check(PrefetchState::Off, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn large_pool_is_paced_but_followed_services_are_not() {
    let world = World::new();
    world.register("n1", "web", "passing");
    let agent =
        world.prefetching_agent(None, PrefetchScope { agent_count: 1_000, ..scope(1_000) }).await;
    assert_eq!(agent.held.follow(&service("web")).await, Ok(Followed::Held));
    settle().await;
    let calls = world.call_count();
    for number in 0..100 {
        world.register(&format!("n{number}"), "db", "passing");
        sleep(Duration::from_millis(100)).await;
    }
    assert!(world.call_count() - calls <= 12, "two calls in two seconds");
    world.register("n1", "web", "critical");
    sleep(Duration::from_millis(50)).await;
    agent.check(expect![[r#"
        web: n1 critical
    "#]]);
    sleep(Duration::from_secs(3)).await;
    agent.assert_has_all_of(&world);
}

#[tokio::test(start_paused = true)]
async fn copy_of_another_cluster_is_replaced() {
    // The new cluster's revision is below that of the copy, or above it.
    for changes in [0, 20] {
        let world = World::new();
        for status in ["passing", "critical"].repeat(5) {
            world.register("n1", "web", status);
        }
        let agent = world.prefetching_agent(None, scope(10)).await;
        world.set_up(false);
        settle().await;
        *world.catalog.lock().unwrap() = Catalog::default();
        world.register("n2", "web", "passing");
        for status in ["passing", "critical"].repeat(changes) {
            world.register("n3", "db", status);
        }
        world.set_up(true);
        sleep(Duration::from_secs(60)).await;
        assert_eq!(agent.prefetched("web"), ["n2"]);
    }
}

#[tokio::test(start_paused = true)]
async fn server_that_is_older_than_the_copy_does_not_deny_a_service() {
    let world = World::new();
    world.register("n1", "db", "passing");
    let before = View::new(world.catalog.lock().unwrap().clone());
    world.register("n1", "web", "passing");
    let agent = world.prefetching_agent(None, scope(10)).await;
    world.set_up(false);
    settle().await;
    world.servers.values().for_each(|server| server.publisher.replace(before.clone()));
    world.set_up(true);
    assert_eq!(agent.held.follow(&service("web")).await, Ok(Followed::Held));
}

#[tokio::test(start_paused = true)]
async fn copy_whose_instances_have_all_left_is_not_used() {
    let world = World::new();
    world.register("own", "web", "passing");
    let agent = world.agent(None, Now(0));
    agent.held.prefetch(PrefetchScope { agent_count: 5_000, ..scope(10) });
    settle().await;
    world.register("n1", "web", "passing");
    world.deregister("own", "web");
    settle().await;
    world.set_up(false);
    assert_eq!(agent.prefetched("web"), ["own"]);
    assert!(agent.held.follow(&service("web")).await.is_err(), "it would look like NXDOMAIN");
}
