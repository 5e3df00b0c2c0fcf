//! Tests how `operator recover` reads the data directories of servers with purged Raft logs.

use std::time::Duration;

use lictor_cluster::raft::{LostEntries, StoppedServer};
use tokio::time::sleep;

use crate::sim::SimServers;

/// All log entries of a lagging server have been purged on an up-to-date server. `operator recover`
/// must not report them as lost if it keeps the up-to-date server, because only committed entries
/// are purged.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn purged_entries_are_not_reported_as_lost() {
    let servers = SimServers::default();
    servers.enable_early_raft_log_purge();
    for number in 1..=3 {
        servers.start(number).await;
    }
    servers.bootstrap(&[1, 2, 3]).await;
    let ahead = servers.wait_for_leader().await;
    let behind = ahead % 3 + 1;
    for number in 0..220 {
        if number == 20 {
            servers.kill(behind);
        }
        servers.set_key(ahead, &format!("k{number}")).await.unwrap();
    }
    while servers.raft_node(ahead).test_hooks().purged_index().is_none() {
        sleep(Duration::from_millis(100)).await;
    }
    servers.kill(ahead);
    let read = |number| StoppedServer::open(servers.disk(number).unwrap().data_dir()).unwrap();
    let ahead = read(ahead);
    let behind = read(behind);
    assert!(behind.end_index() < ahead.first_index());
    assert_eq!(behind.entries_missing_from(&ahead).unwrap(), LostEntries::default());
    assert_eq!(
        ahead.entries_missing_from(&behind).unwrap().count,
        ahead.end_index() - behind.end_index()
    );
}

#[tokio::test(start_paused = true)]
async fn fully_purged_log_ends_after_the_purged_index() {
    let servers = SimServers::default();
    servers.enable_early_raft_log_purge();
    servers.start(1).await;
    servers.bootstrap(&[1]).await;
    servers.wait_for_leader().await;
    let node = servers.raft_node(1);
    while node.test_hooks().purged_index() != node.test_hooks().last_index() {
        servers.set_key(1, "k").await.unwrap();
        sleep(Duration::from_millis(300)).await;
    }
    let purged = node.test_hooks().purged_index().unwrap();
    drop(node);
    servers.kill(1);
    let stopped = StoppedServer::open(servers.disk(1).unwrap().data_dir()).unwrap();
    assert_eq!((stopped.first_index(), stopped.end_index()), (purged + 1, purged + 1));
}
