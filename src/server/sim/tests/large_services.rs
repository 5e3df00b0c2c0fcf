//! Tests that client agents follow a large service through its deltas and packs, while servers and
//! agents crash. A restarted server remembers fewer changes than the others, and does not know which of
//! them only replaced a check's output.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::ServiceName;
use lictor_base::model::principal::Principal;
use lictor_state::catalog::state::Instance;
use lictor_state::catalog::{ExcerptKey, View};
use lictor_state::cluster::Proposer as _;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::sim::SimServers;
use crate::sim::agents::SimAgents;

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn cached_and_prefetched_copies_match_the_catalog_after_crashes() {
    let servers = SimServers::new(1, 3);
    let mut rng = fastrand::Rng::with_seed(1);
    tokio::join!(servers.start(1), servers.start(2), servers.start(3));
    let agents = SimAgents::new(&servers, 2, 1);
    agents.start(1);
    agents.start(2);
    for node in 0..300 {
        write(&servers, registration(node, 1)).await;
    }
    let mut expected = BTreeMap::new();
    for round in 2..10 {
        let server = rng.u8(1..=3);
        let agent = rng.u8(1..=2);
        for step in 0..12 {
            match step {
                2 => servers.kill(server),
                4 => agents.kill(agent),
                6 => servers.start(server).await,
                8 => drop(agents.start(agent)),
                _ => {}
            }
            let node = rng.u16(..330);
            let is_removed = rng.u8(..4) == 0;
            let removal = json!({"op": "deregister", "node": format!("x{node}"), "target": "node"});
            write(&servers, if is_removed { removal } else { registration(node, round) }).await;
            for _ in 0..rng.u8(..4) {
                write(&servers, random_check_result(&mut rng)).await;
            }
            sleep(Duration::from_millis(100)).await;
        }
        sleep(Duration::from_secs(3)).await;
        expected = list_instances(&servers.reader(1).load());
        assert_eq!(query_instances(&agents, 1).await, expected, "round {round}");
        assert!((1..=2).all(|it| agents.agent(it).unwrap().cache.mismatch_count() == 0));
    }
    (1..=3).for_each(|server| servers.kill(server));
    agents.kill(2);
    agents.start(2);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(query_instances(&agents, 2).await, expected, "this agent was never asked before");
}

fn registration(node: u16, port: u16) -> Value {
    json!({
        "op": "register", "node": format!("x{node}"), "machine": {"address": "192.0.2.1"},
        "service": {"id": "big", "name": "big", "port": port},
    })
}

/// Most results have only new output. The first one for a node adds its check.
fn random_check_result(rng: &mut fastrand::Rng) -> Value {
    let status = if rng.u8(..8) == 0 { "critical" } else { "passing" };
    json!({
        "op": "register", "node": format!("x{}", rng.u8(..4)), "machine": {"address": "192.0.2.1"},
        "checks": [{"id": "disk", "status": status, "output": rng.u32(..).to_string()}],
    })
}

async fn write(servers: &SimServers, command: Value) {
    let leader = servers.raft_node(servers.wait_for_leader().await);
    leader.propose(&Principal::Agent, serde_json::from_value(command).unwrap()).await.unwrap();
}

async fn query_instances(agents: &SimAgents, number: u8) -> BTreeMap<String, (u16, bool)> {
    let agent = agents.agent(number).unwrap();
    let key = ExcerptKey::Service(ServiceName::new("big").unwrap());
    agent.run_in_process(agent.cache.subscribe(&key)).await.unwrap().unwrap();
    list_instances(&agent.cache.reader().load())
}

/// Returns the port and the health of the instance on each node.
fn list_instances(view: &View) -> BTreeMap<String, (u16, bool)> {
    let instances = view.service("big").unwrap().instances.values();
    let is_healthy = |it: &Instance| it.checks().all(|it| it.status == HealthStatus::Passing);
    instances.map(|it| (it.node.name.to_string(), (it.service.port, is_healthy(it)))).collect()
}
