//! Servers that know less than others, or no leader.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_server_that_is_behind_is_asked_no_more() {
    let world = World::new();
    let agent = world.agent(None, Now(0));
    let revision = world.register("n1", "web", "passing");
    let behind = agent.held.shared.route.current().unwrap();
    world.servers[&behind].publisher.replace(View::new(Catalog::default()));
    assert_eq!(agent.held.refresh(&service("web"), revision).await, Ok(Followed::Held));
}

#[tokio::test(start_paused = true)]
async fn servers_without_a_leader_answer_and_say_how_old_they_are() {
    let world = World::new();
    world.register("n1", "web", "passing");
    let agent = world.agent(None, Now(0));
    settle().await;
    assert_eq!(agent.held.age(), Duration::ZERO);
    *world.age.lock().unwrap() = Duration::from_secs(60);
    sleep(Duration::from_secs(10)).await;
    assert!((60..62).contains(&agent.held.age().as_secs()), "{:?}", agent.held.age());
    assert_eq!(agent.held.follow(&service("web")).await, Ok(Followed::Held));
    *world.age.lock().unwrap() = Duration::ZERO;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(agent.held.age(), Duration::ZERO);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_began_anew_is_followed() {
    let world = World::new();
    for _ in 0..9 {
        world.register("n1", "web", "passing");
        world.register("n1", "web", "critical");
    }
    let agent = world.agent(None, Now(0));
    assert_eq!(agent.held.follow(&service("web")).await, Ok(Followed::Held));
    settle().await;
    world.set_up(false);
    *world.catalog.lock().unwrap() = Catalog::default();
    world.register("n2", "web", "passing");
    world.set_up(true);
    sleep(Duration::from_secs(60)).await;
    agent.check(expect![[r#"
        web: n2 passing
    "#]]);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn agent_that_saw_an_instance_go_believes_no_server_that_still_has_it() {
    let world = World::new();
    world.register("n1", "web", "passing");
    let agent = world.agent(None, Now(0));
    assert_eq!(agent.held.follow(&node("n1")).await, Ok(Followed::Held));
    let before = View::new(world.catalog.lock().unwrap().clone());
    world.register("n2", "web", "passing");
    world.deregister("n1", "web");
    settle().await;
    agent.stop.cancel();
    settle().await;
    let server = &world.servers[&agent.held.shared.route.current().unwrap()];
    let now = server.reader.load_full();
    server.publisher.replace(before);
    let (key, catches_up) = (service("web"), async {
        sleep(Duration::from_millis(100)).await;
        server.publisher.replace((*now).clone());
    });
    assert_eq!(tokio::join!(agent.held.follow(&key), catches_up).0, Ok(Followed::Held));
    agent.check(expect![[r#"
        web: n2 passing
    "#]]);
}

#[tokio::test(start_paused = true)]
async fn a_server_without_a_leader_is_asked_no_more() {
    let world = World::new();
    let agent = world.agent(None, Now(0));
    settle().await;
    agent.stop.cancel();
    let route = &agent.held.shared.route;
    let first = route.current();
    assert_eq!(agent.held.follow(&service("web")).await, Ok(Followed::Absent));
    assert_eq!(route.current(), first);
    *world.age.lock().unwrap() = Duration::from_secs(60);
    assert_eq!(agent.held.follow(&service("web")).await, Ok(Followed::Absent));
    assert_ne!(route.current(), first);
}

#[tokio::test(start_paused = true)]
async fn servers_that_never_had_a_leader_are_as_old_as_can_be() {
    let world = World::new();
    *world.age.lock().unwrap() = Duration::MAX;
    let agent = world.agent(None, Now(0));
    settle().await;
    assert_eq!(agent.held.age(), Duration::MAX);
    agent.stop().await;
}
