//! Tests the return of agents that have missed a rotation of the gossip key.

use std::time::Duration;

use lictor_base::model::cluster::gossip_key::GossipKey;
use lictor_state::cluster::Proposer as _;
use serde_json::json;
use tokio::time::sleep;

use crate::sim::SimServers;
use crate::sim::agents::SimAgents;
use crate::sim::network::FirewallRule;
use crate::sim::operator::{NEW_GOSSIP_KEY, rotate_gossip_key};
use crate::sim::process::AgentHandle;
use crate::sim::site::{OPERATOR_TOKEN, Protection, Site};
use crate::sim::tests::outage::{TestCluster, wait};
use crate::sim::tests::succession::lose_quorum_and_recover;

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn enrolled_agents_return_after_a_missed_rotation() {
    // The three absent agents can still gossip with each other, and their certificates expire.
    let cluster = start_enrolled_servers(5).await;
    cluster.agents.kill(1);
    cluster.servers.kill(4);
    cluster.servers.kill(5);
    wait(15).await;
    rotate_gossip_key(&cluster.servers).await.unwrap();
    cluster.servers.start(4).await;
    cluster.servers.start(5).await;
    cluster.agents.start(1).unwrap().wait_for_startup().await;
    wait(40).await;
    let servers = (1..=5).map(|number| cluster.servers.server(number).unwrap().handle);
    for agent in servers.chain([cluster.agent(1)]) {
        assert_eq!(agent.agent.gossip_keys(), [new_key()], "{}", agent.name());
        assert_eq!(count_alive(&agent).await, 9, "{}", agent.name());
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn enrolled_agent_finds_a_server_that_moved_during_the_missed_rotation() {
    let cluster = miss_move_and_rotation().await;
    cluster.agents.start(1).unwrap().wait_for_startup().await;
    wait(40).await;
    assert_eq!(cluster.agent(1).agent.gossip_keys(), [new_key()]);
    assert_eq!(count_alive(&cluster.server()).await, 5);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn enrolled_agent_returns_after_one_call_of_a_server_among_other_calls() {
    let cluster = miss_move_and_rotation().await;
    // The members no longer call an agent that has left.
    cluster.run("n1 agent/force-leave/a1").await;
    let ip = cluster.agents.ip(1);
    cluster.servers.net.add_firewall(FirewallRule::DropRpc, [ip, cluster.agents.ip(2)]);
    cluster.agents.start(1).unwrap().wait_for_startup().await;
    for caller in [cluster.agent(2), cluster.server(), cluster.agent(3)] {
        call_first_agent(&cluster, &caller).await;
    }
    wait(40).await;
    assert_eq!(cluster.agent(1).agent.gossip_keys(), [new_key()]);
    assert_eq!(count_alive(&cluster.server()).await, 5);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn call_of_a_server_that_provides_no_keys_does_not_cancel_an_earlier_call() {
    let cluster = miss_move_and_rotation().await;
    cluster.run("n1 agent/force-leave/a1").await;
    cluster.servers.set_site(Site { seeds: vec!["n1".to_owned()], ..cluster.servers.site() });
    cluster.servers.start(2).await;
    cluster.servers.start(3).await;
    wait(30).await;
    cluster.servers.set_site(Site { seeds: Vec::new(), ..cluster.servers.site() });
    cluster.agents.start(1).unwrap().wait_for_startup().await;
    for number in [1, 2] {
        call_first_agent(&cluster, &cluster.servers.server(number).unwrap().handle).await;
        sleep(Duration::from_millis(100)).await;
    }
    cluster.servers.kill(2);
    wait(40).await;
    assert_eq!(cluster.agent(1).agent.gossip_keys(), [new_key()]);
}

/// Runs `lictor join` on `caller`, which fails because the two agents have different keys.
async fn call_first_agent(cluster: &TestCluster, caller: &AgentHandle) {
    let request = format!("PUT /v1/agent/join/{}", cluster.agents.ip(1));
    assert_eq!(caller.send_as(OPERATOR_TOKEN, &request, &[]).await.unwrap().status, 500);
}

/// Kills the first client agent, and then moves the server and rotates the key. Without `retry_join`,
/// that agent knows only the server's old address. Its certificate has expired too.
async fn miss_move_and_rotation() -> TestCluster {
    let cluster = TestCluster::start(1, Protection::Enrolled).await;
    cluster.agents.kill(1);
    cluster.servers.kill(1);
    cluster.servers.assign_new_ip(1);
    cluster.servers.start(1).await;
    wait(20).await;
    rotate_gossip_key(&cluster.servers).await.unwrap();
    cluster.servers.set_site(Site { seeds: Vec::new(), ..cluster.servers.site() });
    cluster
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn enrolled_agent_completes_a_partly_missed_rotation() {
    for steps_seen in [1, 2] {
        let cluster = TestCluster::start(1, Protection::Enrolled).await;
        let old_key = cluster.server().agent.gossip_keys()[0].to_string();
        let steps = [("POST", NEW_GOSSIP_KEY), ("PUT", NEW_GOSSIP_KEY), ("DELETE", &old_key)];
        for (index, (method, key)) in steps.into_iter().enumerate() {
            if index == steps_seen {
                cluster.agents.kill(1);
                wait(15).await;
            }
            assert_eq!(change_keyring(&cluster.server(), method, key).await, 200);
        }
        cluster.agents.start(1).unwrap().wait_for_startup().await;
        wait(20).await;
        assert_eq!(cluster.agent(1).agent.gossip_keys(), [new_key()], "{steps_seen}");
        assert_eq!(count_alive(&cluster.server()).await, 5, "{steps_seen}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn keys_come_from_a_recovered_cluster_but_never_from_its_predecessor() {
    let TestCluster { servers, agents } = start_enrolled_servers(3).await;
    let keys_of_agent = |number| agents.agent(number).unwrap().handle.agent.gossip_keys();
    agents.kill(1);
    lose_quorum_and_recover(&servers).await;
    wait(30).await;
    rotate_gossip_key(&servers).await.unwrap();
    agents.start(1).unwrap().wait_for_startup().await;
    wait(40).await;
    assert_eq!(keys_of_agent(1), [new_key()]);

    // The old servers have a quorum, the same CA, and the removed key.
    let seeds = ["n1", "n2", "n3"].map(str::to_owned).into();
    servers.set_site(Site { seeds, ..servers.site() });
    servers.kill(1);
    servers.start(2).await;
    servers.start(3).await;
    agents.kill(1);
    agents.start(1).unwrap().wait_for_startup().await;
    wait(60).await;
    assert!(servers.raft_node(2).leader_contact().has_leader);
    for number in agents.numbers() {
        assert_eq!(keys_of_agent(number), [new_key()], "a{number}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn removed_machine_does_not_get_the_new_key() {
    let cluster = TestCluster::start(1, Protection::Enrolled).await;
    let old_keys = cluster.agent(1).agent.gossip_keys();
    cluster.agents.kill(1);
    wait(15).await;
    let request = "DELETE /v1/operator/machine/a1";
    let removal = cluster.server().send_as(OPERATOR_TOKEN, request, &[]).await;
    assert_eq!(removal.unwrap().status, 200);
    rotate_gossip_key(&cluster.servers).await.unwrap();
    cluster.agents.start(1).unwrap().wait_for_startup().await;
    wait(60).await;
    assert_eq!(cluster.agent(1).agent.gossip_keys(), old_keys);
    assert_eq!(count_alive(&cluster.server()).await, 4);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn minority_of_the_servers_cannot_change_the_keyring() {
    let cluster = start_enrolled_servers(3).await;
    cluster.servers.kill(2);
    cluster.servers.kill(3);
    wait(15).await;
    assert_eq!(change_keyring(&cluster.server(), "POST", NEW_GOSSIP_KEY).await, 500);
    assert!(!cluster.server().agent.gossip_keys().contains(&new_key()));
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn agent_without_enrolment_gets_the_remedy_at_both_ends() {
    let servers = SimServers::new(1, 1);
    let common_config = r#"encrypt = "MDEyMzQ1Njc4OWFiY2RlZg==""#.to_owned();
    servers.set_site(Site { common_config, ..servers.site() });
    servers.start(1).await;
    servers.wait_for_leader().await;
    let cluster = TestCluster { agents: SimAgents::new(&servers, 1, 1), servers };
    cluster.agents.start(1).unwrap().wait_for_startup().await;
    wait(30).await;
    cluster.agents.kill(1);
    wait(10).await;
    rotate_gossip_key(&cluster.servers).await.unwrap();
    cluster.agents.start(1).unwrap().wait_for_startup().await;
    wait(30).await;
    let problems = |agent: &AgentHandle| json!(agent.agent.problems().own.to_report()).to_string();
    for text in [problems(&cluster.server()), problems(&cluster.agent(1))] {
        assert!(text.contains("serf/*.keyring") && !text.contains("open port"), "{text}");
        assert!(!text.contains(NEW_GOSSIP_KEY), "{text}");
    }
}

/// Starts a cluster with `count` voters and four client agents.
async fn start_enrolled_servers(count: u8) -> TestCluster {
    let cluster = TestCluster::start(1, Protection::Enrolled).await;
    for number in 2..=count {
        cluster.servers.start(number).await;
    }
    wait(30).await;
    cluster
}

/// Returns the status of the response.
async fn change_keyring(server: &AgentHandle, method: &str, key: &str) -> u16 {
    let request = format!("{method} /v1/operator/keyring");
    let body = json!({"Key": key}).to_string();
    server.send_as(OPERATOR_TOKEN, &request, body.as_bytes()).await.unwrap().status
}

async fn count_alive(agent: &AgentHandle) -> usize {
    let members = agent.send_as(OPERATOR_TOKEN, "GET /v1/agent/members", &[]).await.unwrap().json();
    members.as_array().unwrap().iter().filter(|it| it["Status"] == 1).count()
}

fn new_key() -> GossipKey {
    GossipKey::new(NEW_GOSSIP_KEY).unwrap()
}
