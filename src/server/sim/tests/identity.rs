//! Tests new servers without data that start while the cluster's original servers are down, or
//! after all data has been lost.

use std::time::Duration;

use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::principal::Principal;
use lictor_cluster::remote::PrefetchState;
use lictor_state::cluster::Proposer as _;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::sim::agents::{SimAgent, SimAgents};
use crate::sim::servers::SimServers;
use crate::sim::site::Site;

/// Starts three servers with the key `old` and the service `web`, and a client agent that has
/// prefetched the service.
async fn start_cluster() -> (SimServers, SimAgents) {
    let servers = SimServers::new(1, 3);
    start_servers(&servers, &[1, 2, 3]).await;
    let leader = servers.wait_for_leader().await;
    servers.set_key(leader, "old").await.unwrap();
    register_web(&servers).await;
    let agents = SimAgents::new(&servers, 1, 1);
    agents.start(1);
    let is_ready = |it: SimAgent| {
        it.cache.prefetch_state() == PrefetchState::Complete && it.cache.cluster().is_some()
    };
    servers
        .wait_for("the client agent", || agents.agent(1).is_some_and(is_ready).then_some(()))
        .await;
    sleep(Duration::from_secs(2)).await;
    (servers, agents)
}

async fn start_servers(servers: &SimServers, numbers: &[u8]) {
    for number in numbers {
        servers.start(*number).await;
    }
}

async fn register_web(servers: &SimServers) {
    let machine = json!({"address": "10.3.0.1"});
    let service = json!({"id": "web", "name": "web"});
    let command = json!({"op": "register", "node": "m0", "machine": machine, "service": service});
    let leader = servers.server(servers.wait_for_leader().await).unwrap();
    let command = serde_json::from_value(command).unwrap();
    leader.run_in_process(leader.node.propose(&Principal::Agent, command)).await.unwrap().unwrap();
}

/// Kills the original servers and starts three new ones with different names, which join the client
/// agent.
async fn start_replacement_servers(servers: &SimServers, agents: &SimAgents) {
    (1..=3).for_each(|number| servers.kill(number));
    servers.configure_replacement_servers(4..=6, agents.ip(1));
    start_servers(servers, &[4, 5, 6]).await;
}

/// Asserts that the client agent keeps resolving `web` for the given duration.
async fn assert_web_resolves_for(agents: &SimAgents, time: Duration) {
    let end = Instant::now() + time;
    while Instant::now() < end {
        assert!(can_resolve_web(agents).await, "{:?} before the end", end - Instant::now());
        sleep(Duration::from_millis(250)).await;
    }
}

async fn can_resolve_web(agents: &SimAgents) -> bool {
    let agent = agents.agent(1).unwrap();
    let reply = agent
        .run_in_process(agent.agent.query_dns("web.service.consul", "A"))
        .await
        .flatten()
        .unwrap();
    !hickory_proto::op::Message::from_vec(&reply).unwrap().answers.is_empty()
}

fn has_cluster(servers: &SimServers) -> bool {
    servers
        .running_numbers()
        .into_iter()
        .any(|number| servers.raft_node(number).cluster_id().is_some())
}

/// Waits until the client agent has recorded the cluster ID of the running servers as its own.
async fn await_binding(servers: &SimServers, agents: &SimAgents) {
    let id = servers.raft_node(servers.wait_for_leader().await).cluster_id();
    let is_bound = || agents.agent(1)?.cache.cluster().filter(|it| Some(it.id) == id);
    servers.wait_for("the client agent's binding", is_bound).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn empty_servers_wait_for_the_cluster_and_join_it() {
    let (servers, agents) = start_cluster().await;
    start_replacement_servers(&servers, &agents).await;
    assert_web_resolves_for(&agents, Duration::from_secs(30)).await;
    assert!(!has_cluster(&servers));
    let notice = servers.server(4).unwrap().agent.role().problem().unwrap().to_string();
    assert!(
        notice.contains("(n1, n2, n3)") && notice.contains("`lictor operator start-over`"),
        "{notice}"
    );
    let notice = agents.agent(1).unwrap().agent.role().problem().unwrap().to_string();
    assert!(notice.contains("(n1, n2, n3), and ignores n4, n5, n6"), "{notice}");
    start_servers(&servers, &[1, 2, 3]).await;
    for number in 4..=6 {
        servers.wait_for_key(number, "old").await;
    }
    sleep(Duration::from_secs(2)).await;
    assert_eq!(servers.server(4).unwrap().agent.role().problem(), None);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn restarted_agent_blocks_bootstrap_until_start_over() {
    let (servers, agents) = start_cluster().await;
    agents.kill(1);
    (1..=3).for_each(|number| servers.kill(number));
    agents.start(1);
    sleep(Duration::from_secs(1)).await;
    start_replacement_servers(&servers, &agents).await;
    assert_web_resolves_for(&agents, Duration::from_secs(30)).await;
    assert!(!has_cluster(&servers));
    let server = servers.server(6).unwrap();
    assert!(
        server
            .agent
            .role()
            .problem()
            .map(|it| it.to_string())
            .unwrap()
            .contains("a client agent belongs to it")
    );
    assert_eq!(
        server.run_in_process(server.agent.role().abandon_earlier_cluster()).await,
        Some(Ok(()))
    );
    await_binding(&servers, &agents).await;

    // The decision also applies to an old server that gossip reports only afterwards.
    let has_status = |status| {
        let is_match = |it: &Member| it.name.as_str() == "n1" && it.status == status;
        server.agent.members().iter().any(is_match).then_some(())
    };
    servers.start(1).await;
    servers.wait_for("the old server to join", || has_status(MemberStatus::Alive)).await;
    servers.kill(1);
    servers.wait_for("the old server to be removed", || has_status(MemberStatus::Left)).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn empty_servers_bootstrap_after_the_documented_wait() {
    let (servers, agents) = start_cluster().await;
    // The default `bootstrap_wait` is 15 minutes.
    servers.set_site(Site { server_config: String::new(), ..servers.site() });
    start_replacement_servers(&servers, &agents).await;
    sleep(Duration::from_mins(14)).await;
    assert!(!has_cluster(&servers));
    sleep(Duration::from_secs(70)).await;
    await_binding(&servers, &agents).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn wiped_servers_bootstrap_again_without_a_dns_gap() {
    let (servers, agents) = start_cluster().await;
    for number in 1..=3 {
        servers.kill(number);
        servers.wipe_disk(number);
    }
    assert_web_resolves_for(&agents, Duration::from_secs(5)).await;
    start_servers(&servers, &[1, 2, 3]).await;
    let leader = servers.wait_for_leader().await;
    let elected = Instant::now();
    await_binding(&servers, &agents).await;
    assert!(elected.elapsed() < Duration::from_secs(3), "{:?}", elected.elapsed());
    assert!(agents.agent(1).unwrap().proposer.is_view_from_previous_cluster());
    assert_web_resolves_for(&agents, Duration::from_secs(4)).await;
    register_web(&servers).await;
    assert_web_resolves_for(&agents, Duration::from_secs(10)).await;
    assert_eq!(agents.agent(1).unwrap().cache.time_since_last_confirmation(), Duration::ZERO);
    let command =
        serde_json::from_value(json!({"op": "deregister", "node": "m0", "target": "node"}))
            .unwrap();
    servers.raft_node(leader).propose(&Principal::Agent, command).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert!(!can_resolve_web(&agents).await, "the client agent follows the new cluster");
}
