//! Tests old servers that return after `operator recover`, and recoveries beside a live cluster.

use std::time::Duration;

use hickory_proto::op::{Message, ResponseCode};
use lictor_base::model::report::agent_problem::ProblemSeverity;
use lictor_cluster::raft::StoppedServer;
use serde_json::Value;
use tokio::time::sleep;

use crate::sim::agents::SimAgents;
use crate::sim::servers::SimServers;

#[tokio::test(start_paused = true)]
async fn old_servers_are_superseded_until_the_operator_keeps_them() {
    let servers = start_cluster().await;
    let agents = SimAgents::new(&servers, 1, 1);
    agents.start(1);
    wait_for_binding(&servers, &agents).await;
    sleep(SETTLE_TIME).await;
    agents.kill(1);
    lose_quorum_and_recover(&servers).await;

    // The old servers elect a leader and regain their client agent before they reach the successor.
    start_apart_from(&servers, 2, &[1]).await;
    start_apart_from(&servers, 3, &[1]).await;
    servers.net.cut_link(agents.ip(1), servers.ip(1));
    agents.start(1);
    servers.set_key(2, "apart").await.unwrap();
    sleep(SETTLE_TIME).await;
    servers.net.restore_link(agents.ip(1), servers.ip(1));
    for number in [2, 3] {
        servers.reconnect(1, number);
        wait_for_superseded(&servers, number, true).await;
    }
    wait_for_binding(&servers, &agents).await;
    assert_refuses_requests(&servers, 2).await;
    assert_excluded_and_reported(&servers, 1, "n2, n3", 1).await;

    servers.kill(1);
    restart(&servers, 2).await;
    assert_refuses_requests(&servers, 2).await;

    servers.start(1).await;
    assert_eq!(send(&servers, 2, "PUT /v1/agent/start-over").await, 200);
    wait_for_superseded(&servers, 3, false).await;
    servers.set_key(3, "kept").await.unwrap();
    assert_eq!(query(&servers, 2, "db").await.metadata.response_code, ResponseCode::NXDomain);

    // The decision outlasts a cold start, and applies to the successor's own successor.
    lose_quorum_and_recover(&servers).await;
    servers.start(2).await;
    restart(&servers, 3).await;
    servers.set_key(3, "later").await.unwrap();
    assert_eq!(servers.kv_keys(3), ["apart", "kept", "later", "old"]);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn second_recovery_supersedes_both_predecessors() {
    let servers = start_cluster().await;
    lose_quorum_and_recover(&servers).await;
    servers.wipe_disk(2);
    servers.start(2).await;
    servers.wait_for_key(2, "old").await;
    sleep(SETTLE_TIME).await;
    servers.kill(1);
    recover(&servers, 2).await;
    for number in [3, 1] {
        servers.start(number).await;
        wait_for_superseded(&servers, number, true).await;
        assert_refuses_requests(&servers, number).await;
    }
    for number in [3, 1] {
        servers.kill(number);
        servers.wipe_disk(number);
        servers.start(number).await;
        servers.wait_for_key(number, "old").await;
    }
    sleep(SETTLE_TIME).await;
    assert_eq!(query(&servers, 2, "consul").await.answers.len(), 3);
    assert_eq!(servers.server(2).unwrap().agent.role().problem(), None);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn cluster_with_a_quorum_is_not_superseded_after_a_rolling_restart() {
    let servers = start_cluster_with_isolated_rehearsal().await;
    for number in 1..=3 {
        restart(&servers, number).await;
    }
    (1..=3).for_each(|number| servers.reconnect(4, number));
    restart(&servers, 4).await;
    servers.set_key(1, "rolled").await.unwrap();
    let leader = servers.wait_for_leader().await;
    assert_excluded_and_reported(&servers, leader, "n4", 3).await;

    // After a restart, the servers must still know that the recovered server has not superseded them.
    (1..=3).for_each(|number| servers.kill(number));
    for number in 1..=3 {
        restart(&servers, number).await;
        assert_eq!(servers.raft_node(number).superseded_by(), None);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn peers_with_a_quorum_refute_a_successor() {
    let servers = start_cluster_with_isolated_rehearsal().await;
    servers.kill(1);
    // Without its own record, the server depends on its peers.
    fs_err::remove_file(servers.disk(1).unwrap().data_dir().join("quorum-periods")).unwrap();
    servers.reconnect(1, 4);
    start_apart_from(&servers, 1, &[2, 3]).await;
    wait_for_superseded(&servers, 1, true).await;
    servers.set_key(2, "meanwhile").await.unwrap();
    (2..=3).for_each(|number| servers.reconnect(1, number));
    wait_for_superseded(&servers, 1, false).await;
    servers.wait_for_key(1, "meanwhile").await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn cluster_that_outlasted_a_rehearsal_is_not_superseded_after_a_cold_start() {
    let servers = start_cluster_with_isolated_rehearsal().await;
    (1..=3).for_each(|number| servers.kill(number));
    (1..=3).for_each(|number| servers.reconnect(4, number));
    for number in 1..=3 {
        restart(&servers, number).await;
    }
    restart(&servers, 4).await;
    servers.set_key(1, "rebooted").await.unwrap();
    assert_excluded_and_reported(&servers, servers.wait_for_leader().await, "n4", 3).await;
    assert!(servers.server(4).unwrap().agent.role().problem().is_some());
}

/// The gossip tags are the same as after a recovery, but no server confirms one.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn unrelated_cluster_supersedes_no_server() {
    let servers = start_cluster().await;
    lose_quorum_and_recover(&servers).await;
    fs_err::remove_file(servers.disk(1).unwrap().data_dir().join("lineage")).unwrap();
    for number in 1..=3 {
        restart(&servers, number).await;
    }
    servers.set_key(2, "unaffected").await.unwrap();
    assert_excluded_and_reported(&servers, 1, "n2, n3", 1).await;
}

/// Starts three servers with the key `old`.
async fn start_cluster() -> SimServers {
    let servers = SimServers::new(1, 3);
    for number in 1..=3 {
        servers.start(number).await;
    }
    servers.set_key(servers.wait_for_leader().await, "old").await.unwrap();
    sleep(SETTLE_TIME).await;
    servers
}

/// Recovers a fourth server while it cannot reach the other three.
async fn start_cluster_with_isolated_rehearsal() -> SimServers {
    let servers = start_cluster().await;
    restart(&servers, 4).await;
    servers.isolate(4);
    recover(&servers, 4).await;
    // Autopilot removes the fourth server in this time.
    sleep(Duration::from_secs(30)).await;
    servers
}

pub(super) async fn lose_quorum_and_recover(servers: &SimServers) {
    (2..=3).for_each(|number| servers.kill(number));
    recover(servers, 1).await;
}

async fn recover(servers: &SimServers, number: u8) {
    servers.kill(number);
    let stopped = StoppedServer::open(servers.disk(number).unwrap().data_dir()).unwrap();
    stopped.write_single_server_peers_file().unwrap();
    drop(stopped);
    restart(servers, number).await;
}

async fn restart(servers: &SimServers, number: u8) {
    servers.kill(number);
    servers.start(number).await;
    sleep(SETTLE_TIME).await;
}

async fn start_apart_from(servers: &SimServers, number: u8, others: &[u8]) {
    for other in others {
        servers.net.cut_link(servers.ip(number), servers.ip(*other));
        servers.net.cut_link(servers.ip(*other), servers.ip(number));
    }
    servers.start(number).await;
}

async fn wait_for_superseded(servers: &SimServers, number: u8, expected: bool) {
    let is_reached = || servers.raft_node(number).superseded_by().is_some() == expected;
    let condition = format!("n{number} to have superseded = {expected}");
    servers.wait_for(&condition, || is_reached().then_some(())).await;
    sleep(SETTLE_TIME).await;
}

/// Waits until the client agent belongs to the cluster of the first server.
async fn wait_for_binding(servers: &SimServers, agents: &SimAgents) {
    let id = servers.raft_node(1).cluster_id();
    let find = || agents.agent(1)?.cache.cluster().filter(|it| Some(it.id) == id);
    servers.wait_for("the client agent's binding", find).await;
}

async fn assert_refuses_requests(servers: &SimServers, number: u8) {
    let error = servers.set_key(number, "lost").await.unwrap_err().to_string();
    assert!(error.contains("superseded"), "{error}");
    assert_eq!(send(servers, number, "GET /v1/kv/missing").await, 500);
    assert_eq!(send(servers, number, "GET /v1/kv/old?stale").await, 200);
    assert_eq!(query(servers, number, "db").await.metadata.response_code, ResponseCode::ServFail);
    let problem = servers.server(number).unwrap().agent.role().problem().unwrap();
    assert_eq!(problem.severity, ProblemSeverity::Critical);
    assert!(problem.next_step.contains("`lictor operator start-over`"), "{problem}");
}

async fn assert_excluded_and_reported(servers: &SimServers, leader: u8, names: &str, own: usize) {
    assert_eq!(query(servers, leader, "consul").await.answers.len(), own);
    let problem = servers.server(leader).unwrap().agent.role().problem().unwrap();
    assert_eq!(problem.severity, ProblemSeverity::Critical);
    assert!(problem.cause.contains(names), "{problem}");
}

async fn query(servers: &SimServers, number: u8, service: &str) -> Message {
    let server = servers.server(number).unwrap();
    let name = format!("{service}.service.consul");
    let reply = server.run_in_process(server.agent.query_dns(&name, "A")).await.flatten();
    Message::from_vec(&reply.unwrap()).unwrap()
}

/// Returns the status code of the response.
async fn send(servers: &SimServers, number: u8, request: &str) -> u16 {
    servers.server(number).unwrap().send(request, &Value::Null).await.unwrap().status
}

/// The simulated time in which gossip and the servers' reports spread.
const SETTLE_TIME: Duration = Duration::from_secs(5);
