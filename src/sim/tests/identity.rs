//! Empty servers start while those with the data are down, or after all have lost it.

use std::time::Duration;

use lictor_base::model::principal::Principal;
use lictor_cluster::remote::PrefetchState;
use lictor_state::cluster::Proposer as _;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::sim::agents::{Agent, Agents};
use crate::sim::servers::Servers;

/// Three servers with the key `old` and the service `web`, and a client agent that has prefetched it.
async fn start_site() -> (Servers, Agents) {
    let servers = Servers::new(1, 3);
    start(&servers, &[1, 2, 3]).await;
    let leader = servers.leader().await;
    servers.set(leader, "old").await.unwrap();
    register_web(&servers).await;
    let agents = Agents::new(&servers, 1, 1);
    agents.start(1);
    let is_ready = |it: Agent| {
        it.held.prefetch_state() == PrefetchState::Complete && it.held.cluster().is_some()
    };
    servers
        .wait_for("the client agent", || agents.agent(1).is_some_and(is_ready).then_some(()))
        .await;
    sleep(Duration::from_secs(2)).await;
    (servers, agents)
}

async fn start(servers: &Servers, numbers: &[u8]) {
    for number in numbers {
        servers.start(*number).await;
    }
}

async fn register_web(servers: &Servers) {
    let (machine, service) = (json!({"address": "10.3.0.1"}), json!({"id": "web", "name": "web"}));
    let command = json!({"op": "register", "node": "m0", "machine": machine, "service": service});
    let leader = servers.server(servers.leader().await).unwrap();
    let command = serde_json::from_value(command).unwrap();
    leader.call(leader.node.propose(&Principal::Agent, command)).await.unwrap().unwrap();
}

/// Kills the first servers, and starts three with other names that join the client agent.
async fn start_strangers(servers: &Servers, agents: &Agents) {
    (1..=3).for_each(|number| servers.kill(number));
    servers.replace_founders(4..=6, agents.ip(1));
    start(servers, &[4, 5, 6]).await;
}

/// Checks for `time` that the client agent resolves `web`.
async fn expect_web(agents: &Agents, time: Duration) {
    let end = Instant::now() + time;
    while Instant::now() < end {
        assert!(resolves_web(agents).await, "{:?} before the end", end - Instant::now());
        sleep(Duration::from_millis(250)).await;
    }
}

async fn resolves_web(agents: &Agents) -> bool {
    let agent = agents.agent(1).unwrap();
    let reply =
        agent.call(agent.running.query_dns("web.service.consul", "A")).await.flatten().unwrap();
    !hickory_proto::op::Message::from_vec(&reply).unwrap().answers.is_empty()
}

fn has_cluster(servers: &Servers) -> bool {
    servers.running().into_iter().any(|number| servers.node(number).cluster_id().is_some())
}

/// Waits until the client agent is bound to the cluster of the running servers.
async fn await_binding(servers: &Servers, agents: &Agents) {
    let id = servers.node(servers.leader().await).cluster_id();
    let is_bound = || agents.agent(1)?.held.cluster().filter(|it| Some(it.id) == id);
    servers.wait_for("the client agent's binding", is_bound).await;
}

#[tokio::test(start_paused = true)]
async fn empty_servers_wait_for_the_cluster_and_join_it() {
    let (servers, agents) = start_site().await;
    start_strangers(&servers, &agents).await;
    expect_web(&agents, Duration::from_secs(30)).await;
    assert!(!has_cluster(&servers));
    let notice = servers.server(4).unwrap().agent.role().notice().unwrap();
    assert!(
        notice.contains("(n1, n2, n3)") && notice.contains("`lictor operator start-over`"),
        "{notice}"
    );
    let notice = agents.agent(1).unwrap().running.role().notice().unwrap();
    assert!(notice.contains("(n1, n2, n3), and ignores n4, n5, n6"), "{notice}");
    start(&servers, &[1, 2, 3]).await;
    for number in 4..=6 {
        servers.shows(number, "old").await;
    }
    sleep(Duration::from_secs(2)).await;
    assert_eq!(servers.server(4).unwrap().agent.role().notice(), None);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_client_agent_prevents_a_bootstrap_until_the_operator_starts_over() {
    let (servers, agents) = start_site().await;
    agents.kill(1);
    (1..=3).for_each(|number| servers.kill(number));
    agents.start(1);
    sleep(Duration::from_secs(1)).await;
    start_strangers(&servers, &agents).await;
    expect_web(&agents, Duration::from_secs(30)).await;
    assert!(!has_cluster(&servers));
    let server = servers.server(6).unwrap();
    assert!(server.agent.role().notice().unwrap().contains("a client agent belongs to it"));
    assert_eq!(server.call(server.agent.role().start_over()).await, Some(Ok(())));
    await_binding(&servers, &agents).await;
}

#[tokio::test(start_paused = true)]
async fn empty_servers_bootstrap_after_the_documented_wait() {
    let (servers, agents) = start_site().await;
    start_strangers(&servers, &agents).await;
    sleep(Duration::from_secs(14 * 60)).await;
    assert!(!has_cluster(&servers));
    sleep(Duration::from_secs(70)).await;
    await_binding(&servers, &agents).await;
}

#[tokio::test(start_paused = true)]
async fn wiped_servers_start_over_by_themselves_without_a_gap_in_dns() {
    let (servers, agents) = start_site().await;
    for number in 1..=3 {
        servers.kill(number);
        servers.wipe(number);
    }
    expect_web(&agents, Duration::from_secs(5)).await;
    start(&servers, &[1, 2, 3]).await;
    let leader = servers.leader().await;
    let elected = Instant::now();
    await_binding(&servers, &agents).await;
    assert!(elected.elapsed() < Duration::from_secs(3), "{:?}", elected.elapsed());
    assert!(agents.agent(1).unwrap().servers.is_view_obsolete());
    expect_web(&agents, Duration::from_secs(4)).await;
    register_web(&servers).await;
    expect_web(&agents, Duration::from_secs(10)).await;
    assert_eq!(agents.agent(1).unwrap().held.age(), Duration::ZERO);
    let command =
        serde_json::from_value(json!({"op": "deregister", "node": "m0", "target": "node"}))
            .unwrap();
    servers.node(leader).propose(&Principal::Agent, command).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert!(!resolves_web(&agents).await, "the client agent follows the new cluster");
}
