//! Tests a cluster whose leader is reachable only on its RPC port.

use std::time::Duration;

use tokio::time::sleep;

use crate::sim::SimServers;
use crate::sim::agents::SimAgents;
use crate::sim::network::FirewallRule;

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn followers_report_the_port_and_a_new_node_can_still_fail() {
    let servers = SimServers::new(1, 3);
    let agents = SimAgents::new(&servers, 1, 1);
    for number in 1..=3 {
        servers.start(number).await;
    }
    sleep(Duration::from_secs(5)).await;
    let leader = servers.wait_for_leader().await;
    for other in (1..=3).map(|number| servers.ip(number)).chain([agents.ip(1)]) {
        servers.net.add_firewall(FirewallRule::DropGossip, [servers.ip(leader), other]);
    }
    let follower = servers.server(leader % 3 + 1).unwrap();
    let (_, problem) =
        servers.wait_for("a problem", || follower.agent.problems().own.all().pop()).await;
    assert!(problem.next_step.contains("port 8301"), "{problem}");

    agents.start(1);
    let node = || follower.reader.load().node("a1").cloned();
    servers.wait_for("serfHealth", || node()?.serf_health().map(drop)).await;
    sleep(Duration::from_secs(12)).await;
    assert!(!node().unwrap().is_marked_failed());
    agents.kill(1);
    sleep(Duration::from_secs(10)).await;
    assert!(node().unwrap().is_marked_failed());
    servers.stop().await;
}
