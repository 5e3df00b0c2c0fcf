//! Tests Raft replication, leader failover, membership changes and recovery on a simulated network.

use std::time::Duration;

use lictor_base::model::principal::Principal;
use lictor_state::catalog::Reply;
use lictor_state::catalog::fixture::kv_set;
use lictor_state::cluster::{PeerChange, ProposeError, Proposer as _, ReadConsistency};
use tokio::time::{Instant, timeout};

use crate::sim::SimServers;

async fn change_peers(servers: &SimServers, via: u8, change: PeerChange) {
    servers.raft_node(via).change_raft_peers(&Principal::Agent, change).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn servers_agree_and_read_their_own_writes() {
    let servers = SimServers::start_cluster(3).await;
    for number in 1..=3 {
        let key = format!("k{number}");
        assert!(matches!(servers.set_key(number, &key).await, Ok(Reply::Done(_))));
        assert!(servers.kv_keys(number).contains(&key), "{number} does not see its own write");
    }
    for number in 1..=3 {
        servers.raft_node(number).read_barrier(ReadConsistency::Linearizable).await.unwrap();
        assert_eq!(servers.kv_keys(number), ["k1", "k2", "k3"]);
    }
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn follower_read_sees_the_last_write() {
    let servers = SimServers::start_cluster(3).await;
    let leader = servers.wait_for_leader().await;
    let follower = leader % 3 + 1;
    for number in 0..20 {
        let key = format!("k{number}");
        servers.set_key(leader, &key).await.unwrap();
        servers.raft_node(follower).read_barrier(ReadConsistency::Lease).await.unwrap();
        assert!(servers.kv_keys(follower).contains(&key));
    }
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn isolated_leader_is_replaced_and_reports_no_leader() {
    let servers = SimServers::start_cluster(3).await;
    let old = servers.wait_for_leader().await;
    let other = old % 3 + 1;
    servers.set_key(old, "before").await.unwrap();
    servers.isolate(old);
    // The isolated leader accepts the first write while its lease lasts, but cannot commit it.
    assert_eq!(servers.set_key(old, "lost").await, Err(ProposeError::Unknown));
    assert_eq!(servers.set_key(old, "refused").await, Err(ProposeError::NoLeader));
    let contact = servers.raft_node(old).leader_contact();
    assert!(!contact.has_leader && Duration::from_secs(10) < contact.last_contact, "{contact:?}");
    assert_eq!(servers.raft_node(old).cluster_status().leader, None);
    assert!(matches!(
        servers.raft_node(old).read_barrier(ReadConsistency::Lease).await,
        Err(ProposeError::NoLeader)
    ));
    servers.set_key(other, "after").await.unwrap();
    servers.net.heal();
    servers.wait_for_key(old, "after").await;
    assert_eq!(servers.kv_keys(old), ["after", "before"]);
    servers.stop().await;
}

/// When a deposed leader's uncommitted write is truncated from its log, the write must fail with an
/// unknown outcome instead of being retried. Another server may still commit its copy, and a retry
/// would then apply it twice.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn truncated_write_is_not_retried() {
    let servers = SimServers::start_cluster(3).await;
    let old = servers.wait_for_leader().await;
    let other = old % 3 + 1;
    servers.isolate(old);
    let replaced = async {
        // A write that is forwarded to the old leader would have an unknown outcome too.
        tokio::time::sleep(Duration::from_millis(1_200)).await;
        servers.set_key(other, "after").await.unwrap();
        servers.net.heal();
    };
    let (dropped, ()) = tokio::join!(servers.set_key(old, "dropped"), replaced);
    assert_eq!(dropped, Err(ProposeError::Unknown));
    assert_eq!(servers.kv_keys(other), ["after"]);
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn killed_leader_is_replaced_after_its_lease() {
    let mut worst = Duration::ZERO;
    for _ in 0..10 {
        let servers = SimServers::start_cluster(3).await;
        let leader = servers.wait_for_leader().await;
        let other = leader % 3 + 1;
        servers.set_key(leader, "before").await.unwrap();
        let killed = Instant::now();
        servers.kill(leader);
        // A write that leaves before the follower sees its connection close has an unknown outcome.
        tokio::time::sleep(Duration::from_millis(2)).await;
        servers.set_key(other, "after").await.unwrap();
        worst = worst.max(killed.elapsed());
        assert_eq!(servers.kv_keys(other), ["after", "before"]);
        servers.stop().await;
    }
    assert!(worst < Duration::from_millis(700), "{worst:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn leader_with_a_failed_state_write_is_replaced() {
    let servers = SimServers::start_cluster(3).await;
    let leader = servers.wait_for_leader().await;
    let other = leader % 3 + 1;
    servers.set_key(leader, "before").await.unwrap();
    // Only the state store fails. The Raft log is intact, and no write to it is pending.
    servers.raft_node(leader).test_hooks().fail_disk("a write to the state failed");
    servers.set_key(other, "after").await.unwrap();
    assert_eq!(servers.kv_keys(other), ["after", "before"]);
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn write_during_leader_crash_is_applied_or_unknown() {
    let servers = SimServers::start_cluster(3).await;
    let leader = servers.wait_for_leader().await;
    let other = leader % 3 + 1;
    let mut acknowledged = Vec::new();
    for number in 0..40 {
        let key = format!("k{number:02}");
        if number == 20 {
            let node = servers.raft_node(other);
            // Kill the leader while this write is in flight.
            let write = node.propose(&Principal::Agent, kv_set(&key, "x", None));
            let killed = async { servers.kill(leader) };
            let (written, ()) = tokio::join!(write, killed);
            match written {
                Ok(_) => acknowledged.push(key),
                Err(error) => assert_eq!(error, ProposeError::Unknown),
            }
            continue;
        }
        servers.set_key(other, &key).await.unwrap();
        acknowledged.push(key);
    }
    let keys = servers.kv_keys(other);
    assert!(acknowledged.iter().all(|key| keys.contains(key)), "{keys:?}");
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
async fn killing_all_servers_loses_nothing() {
    let servers = SimServers::start_cluster(3).await;
    for number in 0..30 {
        servers.set_key(number % 3 + 1, &format!("k{number:02}")).await.unwrap();
    }
    let before = servers.kv_keys(1);
    for number in 1..=3 {
        servers.kill(number);
    }
    for number in 1..=3 {
        servers.start(number).await;
    }
    for number in 1..=3 {
        servers.wait_for_key(number, "k29").await;
        assert_eq!(servers.kv_keys(number), before);
    }
    servers.set_key(2, "after").await.unwrap();
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn cluster_recovers_after_all_addresses_change() {
    let servers = SimServers::start_cluster(3).await;
    servers.set_key(1, "before").await.unwrap();
    for number in 1..=3 {
        servers.kill(number);
    }
    for number in 1..=3 {
        servers.assign_new_ip(number);
    }
    for number in 1..=3 {
        servers.start(number).await;
    }
    // Let the servers retry the old addresses for a while.
    tokio::time::sleep(Duration::from_secs(20)).await;
    let peers: Vec<_> = (1..=3).map(|number| servers.raft_peer(number).unwrap()).collect();
    let located = Instant::now();
    (1..=3).for_each(|number| servers.raft_node(number).update_peer_addresses(&peers));
    servers.set_key(2, "after").await.unwrap();
    assert!(located.elapsed() < Duration::from_secs(2), "{:?}", located.elapsed());
    assert_eq!(servers.kv_keys(2), ["after", "before"]);
    servers.stop().await;
}

/// Once a new leader holds the leader lease, the catalog that it serves to readers must contain
/// every committed write.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn new_leader_is_up_to_date_once_it_has_a_lease() {
    let servers = SimServers::start_cluster(3).await;
    servers.set_key(1, "before").await.unwrap();
    for _ in 0..10 {
        for number in 1..=3 {
            servers.kill(number);
        }
        for number in 1..=3 {
            servers.start(number).await;
        }
        let leader = servers.wait_for_leader().await;
        assert_eq!(servers.kv_keys(leader), ["before"]);
    }
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn wiped_server_has_a_new_identity() {
    let servers = SimServers::start_cluster(3).await;
    let leader = servers.wait_for_leader().await;
    let wiped = leader % 3 + 1;
    servers.set_key(leader, "before").await.unwrap();
    let old = servers.raft_node(wiped).id();
    servers.kill(wiped);
    servers.wipe_disk(wiped);
    servers.start(wiped).await;
    // The wiped server gets a new Raft ID and rejects messages addressed to the old one, so it
    // receives no data until it is added to the cluster again.
    servers.set_key(leader, "meanwhile").await.unwrap();
    assert!(!servers.reader(wiped).load().is_ready());
    change_peers(&servers, leader, PeerChange::Remove(old)).await;
    change_peers(&servers, leader, PeerChange::Add(servers.raft_peer(wiped).unwrap())).await;
    servers.wait_for_key(wiped, "meanwhile").await;
    change_peers(&servers, wiped, PeerChange::Promote(servers.raft_node(wiped).id())).await;
    let cluster = servers.raft_node(wiped).cluster_status();
    assert!(cluster.peers.iter().all(|peer| peer.is_voter && peer.id != old), "{cluster:?}");
    assert_eq!(cluster.peers.len(), 3);
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
async fn new_server_gets_a_snapshot_after_a_log_purge() {
    let servers = SimServers::default();
    servers.enable_early_raft_log_purge();
    servers.start(1).await;
    servers.bootstrap(&[1]).await;
    for number in 0..200 {
        servers.set_key(1, &format!("k{}", number % 100)).await.unwrap();
    }
    let cluster = servers.raft_node(1).cluster_status();
    assert!(0 < cluster.snapshot_index, "the log was never purged: {cluster:?}");
    servers.start(2).await;
    change_peers(&servers, 1, PeerChange::Add(servers.raft_peer(2).unwrap())).await;
    servers.wait_for_key(2, "k99").await;
    servers.set_key(2, "new").await.unwrap();
    assert_eq!(servers.kv_keys(2), servers.kv_keys(1));
    servers.stop().await;
}

/// A follower that lags only slightly when the log is purged must not need a snapshot.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn briefly_absent_server_catches_up_from_the_log() {
    let servers = SimServers::start_cluster(3).await;
    let leader = servers.wait_for_leader().await;
    let away = leader % 3 + 1;
    servers.kill(away);
    for number in 0..200 {
        servers.set_key(leader, &format!("k{}", number % 100)).await.unwrap();
    }
    assert!(0 < servers.raft_node(leader).cluster_status().snapshot_index);
    servers.start(away).await;
    servers.set_key(leader, "last").await.unwrap();
    servers.wait_for_key(away, "last").await;
    assert!(!servers.raft_node(leader).test_hooks().is_sending_snapshot());
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn new_server_catches_up_under_steady_writes() {
    let servers = SimServers::start_cluster(1).await;
    let value = "x".repeat(100_000);
    let write = async |servers: &SimServers, number: u32| {
        let set = kv_set(format!("k{}", number % 200), &value, None);
        servers.raft_node(1).propose(&Principal::Agent, set).await.unwrap();
    };
    for number in 0..400 {
        write(&servers, number).await;
    }
    servers.start(2).await;
    change_peers(&servers, 1, PeerChange::Add(servers.raft_peer(2).unwrap())).await;
    for number in 0.. {
        write(&servers, number).await;
        if servers.reader(2).load().is_ready() {
            break;
        }
        assert!(number < 5_000, "{:?}", servers.raft_node(1).cluster_status());
    }
    servers.set_key(1, "last").await.unwrap();
    servers.wait_for_key(2, "last").await;
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn removed_server_does_not_disrupt_the_cluster() {
    let servers = SimServers::start_cluster(3).await;
    let leader = servers.wait_for_leader().await;
    let removed = leader % 3 + 1;
    let term = servers.raft_node(leader).cluster_status().term;
    // Isolate the server so that it does not learn of its removal.
    servers.isolate(removed);
    change_peers(&servers, leader, PeerChange::Remove(servers.raft_node(removed).id())).await;
    servers.net.heal();
    timeout(Duration::from_secs(10), servers.raft_node(removed).test_hooks().wait_until_removed())
        .await
        .unwrap();
    assert_eq!(servers.raft_node(leader).cluster_status().term, term);
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn leadership_transfer_ends_the_lease() {
    let servers = SimServers::start_cluster(3).await;
    let leader = servers.wait_for_leader().await;
    servers.set_key(leader, "before").await.unwrap();
    let leader = servers.raft_node(leader);
    assert!(leader.test_hooks().holds_lease());
    leader.test_hooks().begin_leadership_transfer();
    assert!(!leader.test_hooks().holds_lease(), "its successor may lead before the lease is over");
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leadership_can_be_transferred() {
    let servers = SimServers::start_cluster(3).await;
    let leader = servers.wait_for_leader().await;
    let started = Instant::now();
    change_peers(&servers, leader % 3 + 1, PeerChange::Lead(None)).await;
    assert_ne!(servers.wait_for_leader().await, leader);
    servers.set_key(leader, "after").await.unwrap();
    assert!(started.elapsed() < Duration::from_millis(200), "a voter waited for the lease");
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn transfer_to_a_dead_server_succeeds_only_if_the_leader_changes() {
    let servers = SimServers::start_cluster(3).await;
    let leader = servers.wait_for_leader().await;
    let dead = leader % 3 + 1;
    let transfer = PeerChange::Lead(Some(servers.raft_node(dead).id()));
    tokio::time::sleep(Duration::from_secs(2)).await;
    servers.kill(dead);
    let result = servers.raft_node(leader).change_raft_peers(&Principal::Agent, transfer).await;
    assert_eq!(result.is_ok(), servers.wait_for_leader().await != leader, "{result:?}");
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn membership_change_waits_for_the_first_commit_of_a_new_leader() {
    let servers = SimServers::start_cluster(3).await;
    let leader = servers.wait_for_leader().await;
    let successor = leader % 3 + 1;
    servers.start(4).await;
    for number in 1..=3 {
        servers.disk(number).unwrap().set_sync_latency(Duration::from_millis(60));
    }
    change_peers(&servers, leader, PeerChange::Lead(Some(servers.raft_node(successor).id()))).await;
    change_peers(&servers, successor, PeerChange::Add(servers.raft_peer(4).unwrap())).await;
    assert_eq!(servers.raft_node(successor).cluster_status().peers.len(), 4);
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn overlapping_bootstraps_form_one_cluster() {
    let servers = SimServers::default();
    for number in 1..=5 {
        servers.start(number).await;
    }
    let set = |numbers: [u8; 3]| numbers.map(|number| servers.raft_peer(number).unwrap()).to_vec();
    let one = servers.raft_node(1);
    let two = servers.raft_node(2);
    let (first, second) =
        tokio::join!(one.bootstrap_cluster(set([1, 3, 5])), two.bootstrap_cluster(set([2, 3, 4])));
    assert!(first.is_ok(), "{first:?}");
    let error = second.unwrap_err().to_string();
    assert!(error.starts_with("cannot bootstrap a cluster: "), "{error}");
    servers.wait_for_leader().await;
    // Server 2 cannot bootstrap a second cluster, because server 3 now belongs to the first.
    let error =
        servers.raft_node(2).bootstrap_cluster(set([2, 3, 4])).await.unwrap_err().to_string();
    assert_eq!(error, "cannot bootstrap a cluster: n3 already belongs to a cluster");
    for number in [2, 4] {
        change_peers(&servers, 1, PeerChange::Add(servers.raft_peer(number).unwrap())).await;
    }
    servers.set_key(4, "one").await.unwrap();
    servers.stop().await;
}

/// If the old leader has lost its majority but still reaches one follower, its heartbeats must not
/// stop that follower from voting for a new leader (openraft#2080).
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn leader_that_reaches_only_one_server_is_replaced() {
    let servers = SimServers::start_cluster(5).await;
    let leader = servers.wait_for_leader().await;
    let bridge = leader % 5 + 1;
    servers.isolate(leader);
    servers.reconnect(leader, bridge);
    let other = bridge % 5 + 1;
    // Retry, because writes forwarded to the old leader are lost.
    let written = async { while servers.set_key(other, "after").await.is_err() {} };
    timeout(Duration::from_secs(10), written).await.unwrap();
    assert_ne!(
        servers.raft_node(other).cluster_status().leader,
        Some(servers.raft_node(leader).id())
    );
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn removing_the_leader_elects_a_new_one() {
    let servers = SimServers::start_cluster(3).await;
    let leader = servers.wait_for_leader().await;
    let other = leader % 3 + 1;
    change_peers(&servers, other, PeerChange::Remove(servers.raft_node(leader).id())).await;
    servers.set_key(other, "after").await.unwrap();
    let cluster = servers.raft_node(other).cluster_status();
    assert_eq!(cluster.peers.len(), 2);
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn membership_change_completes_after_leader_crash() {
    for delay_us in (0..6_000).step_by(500) {
        let servers = SimServers::start_cluster(3).await;
        let leader = servers.wait_for_leader().await;
        servers.start(4).await;
        change_peers(&servers, leader, PeerChange::Add(servers.raft_peer(4).unwrap())).await;
        let node = servers.raft_node(leader);
        let promoted = PeerChange::Promote(servers.raft_node(4).id());
        let changed = node.change_raft_peers(&Principal::Agent, promoted);
        let killed = async {
            tokio::time::sleep(Duration::from_micros(delay_us)).await;
            servers.kill(leader);
        };
        let (_changed_or_unknown, ()) = tokio::join!(changed, killed);
        let next = servers.wait_for_leader().await;
        servers.set_key(next, "after").await.unwrap();
        let finished = async {
            while servers.raft_node(next).test_hooks().is_joint_consensus() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        assert!(timeout(Duration::from_secs(10), finished).await.is_ok(), "after {delay_us} µs");
        servers.stop().await;
    }
}
