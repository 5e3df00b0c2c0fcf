//! Tests that a cluster with high latency or slow disks keeps a stable leader and replaces a failed
//! one.

use std::time::Duration;

use lictor_cluster::raft::RaftNode;
use lictor_state::cluster::Proposer as _;
use tokio::time::Instant;

use crate::sim::SimServers;

/// Writes through all servers for a while, asserting that no write fails and the term does not
/// change.
async fn assert_steady_writes(servers: &SimServers) {
    let term = servers.raft_node(1).cluster_status().term;
    let end = Instant::now() + Duration::from_secs(60);
    let mut numbers = (1..=3).cycle();
    while let Some(number) = numbers.next()
        && Instant::now() < end
    {
        servers.set_key(number, &format!("k{number}")).await.unwrap();
    }
    assert_eq!(servers.raft_node(1).cluster_status().term, term);
}

/// Waits for the servers to adapt their timeouts to the network's random latency.
async fn wait_for_timing_to_adapt() {
    tokio::time::sleep(Duration::from_secs(90)).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn leader_is_stable_with_high_latency() {
    let servers = SimServers::default();
    servers.net.set_delay_max(Duration::from_millis(300));
    for number in 1..=3 {
        servers.start(number).await;
    }
    servers.bootstrap(&[1, 2, 3]).await;
    let started = Instant::now();
    while servers.set_key(2, "first").await.is_err() {}
    assert!(started.elapsed() < Duration::from_secs(15), "{:?}", started.elapsed());
    // Round trips of 400 to 500 ms all need the same timeouts. With more jitter, a chance series of
    // samples changes the timeouts, which transfers the leadership.
    servers.net.set_delay_max(Duration::from_millis(50));
    for number in 1..=3 {
        servers.net.set_lag(servers.ip(number), Duration::from_millis(100));
    }
    wait_for_timing_to_adapt().await;
    assert_steady_writes(&servers).await;
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn rising_latency_causes_at_most_one_election() {
    let servers = SimServers::start_cluster(3).await;
    servers.net.set_delay_max(Duration::from_millis(300));
    wait_for_timing_to_adapt().await;
    assert_steady_writes(&servers).await;
    // Once the latency is low again, a failed leader must be replaced as quickly as before.
    servers.net.set_delay_max(Duration::ZERO);
    // The servers shorten their Raft timeouts again after `SPEED_UP_DELAY`, which is 30 s.
    tokio::time::sleep(Duration::from_secs(90)).await;
    let leader = servers.wait_for_leader().await;
    let killed = Instant::now();
    servers.kill(leader);
    // Retry, because a write forwarded to the killed leader fails with an unknown outcome.
    while servers.set_key(leader % 3 + 1, "after").await.is_err() {}
    assert!(killed.elapsed() < Duration::from_millis(700), "{:?}", killed.elapsed());
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn slow_disks_cause_no_election() {
    let servers = SimServers::start_cluster(3).await;
    for number in 1..=3 {
        servers.disk(number).unwrap().set_sync_latency(Duration::from_millis(500));
    }
    for number in 0..200 {
        let _ = servers.set_key(number % 3 + 1, "warm").await;
    }
    assert_steady_writes(&servers).await;
    let leader = servers.wait_for_leader().await;
    servers.kill(leader);
    let killed = Instant::now();
    while servers.set_key(leader % 3 + 1, "after").await.is_err() {}
    assert!(killed.elapsed() < Duration::from_secs(15), "{:?}", killed.elapsed());
    servers.stop().await;
}

/// After losing the leader, the server with the highest ID must start an election first. openraft
/// favours the higher ID among candidates of the same term, so a lower ID would lose.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn server_with_the_highest_id_campaigns_first() {
    let servers = SimServers::start_cluster(3).await;
    let mut nodes = [1, 2, 3].map(|number| servers.raft_node(number));
    nodes.sort_by_key(RaftNode::id);
    let turns = nodes.map(|node| node.test_hooks().election_delay());
    assert!(turns.is_sorted_by(|lower, higher| higher < lower), "{turns:?}");
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
async fn restarted_cluster_elects_a_leader_when_the_lease_expires() {
    let servers = SimServers::start_cluster(3).await;
    let leader = servers.wait_for_leader().await;
    for number in 1..=3 {
        servers.set_key(number, "before").await.unwrap();
    }
    (1..=3).for_each(|number| servers.kill(number));
    let started = Instant::now();
    // The followers cannot know that the leader is down, and must respect its lease.
    tokio::join!(servers.start(leader % 3 + 1), servers.start((leader + 1) % 3 + 1));
    servers.wait_for_leader().await;
    assert!((500..700).contains(&started.elapsed().as_millis()), "{:?}", started.elapsed());
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
async fn pending_write_completes_as_soon_as_the_quorum_returns() {
    let servers = SimServers::start_cluster(3).await;
    let leader = servers.wait_for_leader().await;
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    servers.kill(followers[0]);
    servers.kill(followers[1]);
    let restart = async {
        // The leader has now paused its heartbeats.
        tokio::time::sleep(Duration::from_millis(600)).await;
        tokio::join!(servers.start(followers[0]), servers.start(followers[1]));
    };
    let started = Instant::now();
    let (written, ()) = tokio::join!(servers.set_key(leader, "pending"), restart);
    written.unwrap();
    assert!(started.elapsed() < Duration::from_secs(1), "{:?}", started.elapsed());
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
async fn late_commit_resumes_the_heartbeats() {
    let servers = SimServers::start_cluster(3).await;
    let leader = servers.wait_for_leader().await;
    servers.set_key(leader, "before").await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let pause = |number| servers.process(number).unwrap().pause(Duration::from_millis(650));
    let first = pause(leader % 3 + 1);
    let second = pause((leader + 1) % 3 + 1);
    tokio::join!(first, second, servers.set_key(leader, "pending")).2.unwrap();
    let resumed = Instant::now();
    servers.set_key(leader, "next").await.unwrap();
    assert!(resumed.elapsed() < Duration::from_millis(150), "{:?}", resumed.elapsed());
    servers.stop().await;
}
