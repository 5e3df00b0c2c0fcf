//! Tests what the loss of the leader means for blocking queries.

use std::time::Duration;

use futures_util::future::{join_all, select_all};
use lictor_state::cluster::Proposer;
use tokio::time::timeout;

use crate::sim::SimServers;

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn every_server_in_a_minority_reports_the_loss_within_ten_seconds() {
    let servers = SimServers::start_cluster(5).await;
    let leader = servers.wait_for_leader().await;
    let follower = leader % 5 + 1;
    servers.isolate(leader);
    servers.isolate(follower);
    // This follower keeps receiving heartbeats from a leader that has no quorum.
    servers.reconnect(leader, follower);
    assert_loss_is_reported(&servers, &[leader, follower]).await;
    servers.net.heal();
    servers.set_key(follower, "healed").await.unwrap();
    let follower = servers.wait_for_leader().await % 5 + 1;
    servers.isolate(follower);
    assert_loss_is_reported(&servers, &[follower]).await;
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn election_is_not_a_loss_of_the_leader() {
    let servers = SimServers::start_cluster(3).await;
    let leader = servers.wait_for_leader().await;
    let others = [leader % 3 + 1, (leader + 1) % 3 + 1].map(|number| servers.raft_node(number));
    let lost = select_all(others.iter().map(Proposer::wait_for_leader_loss));
    servers.isolate(leader);
    assert!(timeout(Duration::from_secs(20), lost).await.is_err());
    servers.stop().await;
}

async fn assert_loss_is_reported(servers: &SimServers, numbers: &[u8]) {
    let nodes: Vec<_> = numbers.iter().map(|number| servers.raft_node(*number)).collect();
    let lost = join_all(nodes.iter().map(Proposer::wait_for_leader_loss));
    timeout(Duration::from_secs(10), lost).await.unwrap();
}
