//! Tests how client agents and Raft leadership react when a server's disk hangs.

use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::name::KvKey;
use lictor_base::model::principal::Principal;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::KvSet;
use lictor_state::cluster::Proposer as _;
use tokio::time::{sleep, timeout};

use crate::sim::SimServers;
use crate::sim::agents::{SimAgent, SimAgents};
use crate::sim::servers::RPC_PORT;

/// Starts three servers and one client agent, and also returns the leader's number.
async fn start_cluster() -> (SimServers, u8, SimAgents) {
    let servers = SimServers::new(1, 3);
    tokio::join!(servers.start(1), servers.start(2), servers.start(3));
    let leader = servers.wait_for_leader().await;
    let agents = SimAgents::new(&servers, 1, 1);
    agents.start(1);
    sleep(Duration::from_secs(5)).await;
    (servers, leader, agents)
}

/// Routes the client agent to `server`, as periodic rebalancing might.
fn route_to(agent: &SimAgent, server: SocketAddr) {
    for _ in 0..3 {
        let current = agent.route.current().unwrap();
        if current != server {
            agent.route.fail_over(current);
        }
    }
    assert_eq!(agent.route.current(), Some(server));
}

async fn assert_fast_write(agent: &SimAgent) {
    let set = KvSet { key: KvKey::new("k").unwrap(), value: "v".into(), flags: 0, cas: None };
    let write =
        agent.run_in_process(agent.proposer.propose(&Principal::Agent, Command::KvSet(set)));
    timeout(Duration::from_millis(500), write).await.unwrap().unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn short_pause_of_the_leaders_disk_causes_no_election() {
    let servers = SimServers::new(1, 3);
    servers.enable_early_raft_log_purge();
    tokio::join!(servers.start(1), servers.start(2), servers.start(3));
    let leader = servers.wait_for_leader().await;
    let term = servers.raft_node(leader).cluster_status().term;
    for number in 0..600 {
        if number % 31 == 30 {
            servers.disk(leader).unwrap().hang_for(Duration::from_secs(2));
        }
        servers.set_key(leader, &format!("k{number}")).await.unwrap();
    }
    assert_eq!(servers.raft_node(leader).cluster_status().term, term);
}

#[tokio::test(start_paused = true)]
async fn agents_and_leadership_avoid_a_hung_disk() {
    for is_leader in [false, true] {
        let (servers, leader, agents) = start_cluster().await;
        let agent = agents.agent(1).unwrap();
        let hung = if is_leader { leader } else { leader % 3 + 1 };
        let address = SocketAddr::new(servers.ip(hung), RPC_PORT);
        servers.disk(hung).unwrap().hang_for(Duration::from_secs(21));
        servers.set_key(leader, "first").await.unwrap();
        sleep(Duration::from_secs(9)).await;
        assert_ne!(servers.wait_for_leader().await, hung);
        assert!(Duration::from_secs(5) <= servers.raft_node(hung).leader_contact().last_contact);
        for _ in 0..2 {
            route_to(&agent, address);
            assert_fast_write(&agent).await;
            assert_ne!(agent.route.current(), Some(address));
            sleep(Duration::from_secs(6)).await;
        }
        sleep(Duration::from_secs(3)).await;
        route_to(&agent, address);
        assert_fast_write(&agent).await;
        assert_eq!(agent.route.current(), Some(address), "the server has recovered");
        assert_eq!(servers.kv_keys(hung), ["first", "k"]);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn leader_and_agents_stay_when_all_disks_hang() {
    let (servers, leader, _agents) = start_cluster().await;
    let term = servers.raft_node(leader).cluster_status().term;
    (1..=3).for_each(|number| servers.disk(number).unwrap().hang_for(Duration::from_secs(12)));
    let check = async {
        sleep(Duration::from_secs(10)).await;
        assert!((1..=3).all(|number| {
            !*servers.raft_node(number).subscribe_should_redirect_clients().borrow()
        }));
    };
    tokio::join!(servers.set_key(leader, "slow"), check).0.unwrap();
    assert_eq!(servers.raft_node(leader).cluster_status().term, term);
}
