//! Tests that a client agent denies a frequently requested name locally, but never after a write that
//! creates the name has been acknowledged.

use std::time::Duration;

use futures_util::future::join_all;
use hickory_proto::op::{Message, ResponseCode};
use lictor_base::model::limits::ABSENCE_LEASE;
use lictor_state::cluster::PeerChange;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::sim::network::FirewallRule;
use crate::sim::process::AgentHandle;
use crate::sim::site::{OPERATOR_TOKEN, Protection};
use crate::sim::tests::cluster::change_peers;
use crate::sim::tests::outage::{TestCluster, wait};

#[tokio::test(start_paused = true)]
async fn acknowledged_name_resolves_at_every_agent_that_denied_it() {
    let cluster = start_with_slow_agents().await;
    let agents: Vec<_> = (1..=3).map(|number| cluster.agent(number)).collect();
    let servers = (1..=3).map(|number| cluster.servers.server(number).unwrap().handle);
    for (number, writer) in (1..).zip(servers.chain([cluster.agent(1), cluster.agent(4)])) {
        join_all(agents.iter().map(|agent| query_until_denied_locally(agent, number))).await;
        let time = register_during_queries(&writer, &agents, number).await;
        assert!(time < ABSENCE_LEASE, "the write through {} took {time:?}", writer.name());
        for rcodes in join_all(agents.iter().map(|agent| query(agent, number))).await {
            assert_eq!(rcodes, [ResponseCode::NoError; 3], "written through {}", writer.name());
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn unreachable_agent_delays_one_write_until_its_denials_have_expired() {
    let cluster = start_with_slow_agents().await;
    let (agent, servers) = (cluster.agent(1), &cluster.servers);
    let leader = servers.server(servers.wait_for_leader().await).unwrap().handle;
    query_until_denied_locally(&agent, 1).await;
    for number in 1..=3 {
        servers.net.add_firewall(FirewallRule::Drop, [cluster.agents.ip(1), servers.ip(number)]);
    }
    let time = register_during_queries(&leader, &[], 1).await;
    assert!((ABSENCE_LEASE..ABSENCE_LEASE * 3 / 2).contains(&time), "{time:?}");
    assert_eq!(query(&agent, 1).await, [ResponseCode::ServFail; 3]);
    assert!(register_during_queries(&leader, &[], 2).await < ABSENCE_LEASE / 2);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn change_of_the_leader_ends_local_denials_until_the_new_one_watches_the_name() {
    let cluster = start_with_slow_agents().await;
    let agents: Vec<_> = (1..=4).map(|number| cluster.agent(number)).collect();
    join_all(agents.iter().map(|agent| query_until_denied_locally(agent, 1))).await;
    // A watch that is still in transit could reach the new leader, which would continue it.
    sleep(ABSENCE_LEASE).await;
    let old_leader = cluster.servers.wait_for_leader().await;
    change_peers(&cluster.servers, old_leader, PeerChange::Lead(None)).await;
    sleep(ABSENCE_LEASE).await;
    for agent in &agents {
        query(agent, 1).await;
        assert!(!is_denied_locally(agent, 1).await, "{}", agent.name());
    }
    wait(21).await;
    join_all(agents.iter().map(|agent| query_until_denied_locally(agent, 1))).await;
    register_during_queries(&cluster.server(), &agents, 1).await;
    for rcodes in join_all(agents.iter().map(|agent| query(agent, 1))).await {
        assert_eq!(rcodes, [ResponseCode::NoError; 3]);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn query_after_a_write_does_not_share_an_earlier_denial() {
    let cluster = TestCluster::start(1, Protection::None).await;
    let agent = cluster.agent(1);
    cluster.servers.net.set_lag(cluster.agents.ip(1), Duration::from_millis(50));
    let write_and_query = async {
        // The server's denial of the first query is now on its way to the agent.
        sleep(Duration::from_millis(60)).await;
        register_during_queries(&cluster.server(), &[], 1).await;
        query(&agent, 1).await
    };
    let rcodes = tokio::join!(query(&agent, 1), write_and_query);
    assert_eq!(rcodes, (vec![ResponseCode::NXDomain; 3], vec![ResponseCode::NoError; 3]));
}

/// News of a write reaches these client agents later than its acknowledgement reaches the writer.
async fn start_with_slow_agents() -> TestCluster {
    let cluster = TestCluster::start(3, Protection::None).await;
    for number in 1..=3 {
        cluster.servers.net.set_lag(cluster.agents.ip(number), Duration::from_millis(10));
    }
    cluster
}

/// Creates the names with `number`, and returns the duration of the write. The queries at `agents`
/// renew their denials in the meantime.
async fn register_during_queries(
    writer: &AgentHandle,
    agents: &[AgentHandle],
    number: u8,
) -> Duration {
    let body = json!({
        "Node": format!("host{number}"), "Address": format!("192.0.2.{number}"),
        "Service": {"Service": format!("new{number}")},
    });
    let (body, started) = (body.to_string(), Instant::now());
    let keep_querying = async {
        loop {
            join_all(agents.iter().map(|agent| query(agent, number))).await;
            sleep(QUERY_INTERVAL).await;
        }
    };
    let response = tokio::select! {
        biased;
        response = writer.send_as(OPERATOR_TOKEN, "PUT /v1/catalog/register", body.as_bytes()) => response,
        never = keep_querying => never,
    };
    assert_eq!(response.unwrap().status, 200);
    started.elapsed()
}

async fn query_until_denied_locally(agent: &AgentHandle, number: u8) {
    let querying = async {
        while !is_denied_locally(agent, number).await {
            sleep(QUERY_INTERVAL).await;
        }
    };
    timeout(Duration::from_secs(1), querying).await.expect("the agent keeps asking a server");
}

/// A local answer takes no simulated time.
async fn is_denied_locally(agent: &AgentHandle, number: u8) -> bool {
    let started = Instant::now();
    assert_eq!(query(agent, number).await, [ResponseCode::NXDomain; 3]);
    started.elapsed().is_zero()
}

/// Asks for the service, the node and the reverse name with `number` at the same time.
async fn query(agent: &AgentHandle, number: u8) -> Vec<ResponseCode> {
    let questions = [
        (format!("new{number}.service.consul"), "A"),
        (format!("host{number}.node.consul"), "A"),
        (format!("{number}.2.0.192.in-addr.arpa"), "PTR"),
    ];
    let ask = async |(name, qtype): &(String, &str)| {
        let reply = agent.run_in_process(agent.agent.query_dns(name, qtype)).await;
        Message::from_vec(&reply.flatten().unwrap()).unwrap().metadata.response_code
    };
    join_all(questions.iter().map(ask)).await
}

const QUERY_INTERVAL: Duration = Duration::from_millis(2);
