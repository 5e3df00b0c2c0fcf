//! Servers that are far from each other, or have slow disks: they keep a leader, and replace a lost one.

use std::time::Duration;

use lictor_cluster::raft::RaftNode;
use lictor_state::cluster::Proposer as _;
use tokio::time::Instant;

use crate::sim::Servers;

/// Writes through all servers for a minute. None may fail, and no leader may go.
async fn work_steadily(servers: &Servers) {
    let term = servers.node(1).cluster_status().term;
    let begun = Instant::now();
    let mut numbers = (1..=3).cycle();
    while let Some(number) = numbers.next().filter(|_| begun.elapsed() < Duration::from_secs(60)) {
        servers.set(number, &format!("k{number}")).await.unwrap();
    }
    assert_eq!(servers.node(1).cluster_status().term, term);
}

/// Lets the servers find out what the network is like, on which messages take any time up to the longest.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(90)).await;
}

#[tokio::test(start_paused = true)]
async fn servers_that_are_far_from_each_other_keep_a_leader() {
    let servers = Servers::default();
    servers.net.delay(Duration::from_millis(300));
    for number in 1..=3 {
        servers.start(number).await;
    }
    servers.found(&[1, 2, 3]).await;
    let begun = Instant::now();
    while servers.set(2, "first").await.is_err() {}
    assert!(begun.elapsed() < Duration::from_secs(15), "{:?}", begun.elapsed());
    settle().await;
    work_steadily(&servers).await;
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_network_that_gets_slow_costs_a_leader_at_most_once() {
    let servers = Servers::founded(3).await;
    servers.net.delay(Duration::from_millis(300));
    settle().await;
    work_steadily(&servers).await;
    // Some time later, a lost leader is replaced as fast as before.
    servers.net.delay(Duration::ZERO);
    settle().await;
    let leader = servers.leader().await;
    let killed = Instant::now();
    servers.kill(leader);
    // One that was on its way to the lost leader may have been made.
    while servers.set(leader % 3 + 1, "after").await.is_err() {}
    assert!(killed.elapsed() < Duration::from_millis(700), "{:?}", killed.elapsed());
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
async fn slow_disks_cost_no_leader() {
    let servers = Servers::founded(3).await;
    for number in 1..=3 {
        servers.disk(number).unwrap().set_sync_latency(Duration::from_millis(500));
    }
    for number in 0..200 {
        let _ = servers.set(number % 3 + 1, "warm").await;
    }
    work_steadily(&servers).await;
    let leader = servers.leader().await;
    servers.kill(leader);
    let killed = Instant::now();
    while servers.set(leader % 3 + 1, "after").await.is_err() {}
    assert!(killed.elapsed() < Duration::from_secs(15), "{:?}", killed.elapsed());
    servers.stop().await;
}

/// openraft prefers it: one that asked before it would lose to it.
#[tokio::test(start_paused = true)]
async fn the_server_with_the_highest_number_asks_for_votes_first() {
    let servers = Servers::founded(3).await;
    let mut nodes = [1, 2, 3].map(|number| servers.node(number));
    nodes.sort_by_key(RaftNode::id);
    let turns = nodes.map(|node| node.test_hooks().election_delay());
    assert!(turns.is_sorted_by(|lower, higher| higher < lower), "{turns:?}");
    servers.stop().await;
}
