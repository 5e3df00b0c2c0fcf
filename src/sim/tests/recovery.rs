//! What `operator recover` reads from the data dirs of servers whose logs have forgotten entries.

use std::time::Duration;

use lictor_cluster::raft::{LostEntries, StoppedServer};
use tokio::time::sleep;

use crate::sim::Servers;

/// A majority had agreed on it.
#[tokio::test(start_paused = true)]
async fn what_a_log_has_forgotten_is_not_called_lost() {
    let servers = Servers::default();
    servers.forget_soon();
    for number in 1..=3 {
        servers.start(number).await;
    }
    servers.found(&[1, 2, 3]).await;
    let ahead = servers.leader().await;
    let behind = ahead % 3 + 1;
    for number in 0..220 {
        if number == 20 {
            servers.kill(behind);
        }
        servers.set(ahead, &format!("k{number}")).await.unwrap();
    }
    while servers.node(ahead).test_hooks().purged_index().is_none() {
        sleep(Duration::from_millis(100)).await;
    }
    servers.kill(ahead);
    let read = |number| StoppedServer::open(servers.disk(number).unwrap().data_dir()).unwrap();
    let (ahead, behind) = (read(ahead), read(behind));
    assert!(behind.end_index() < ahead.first_index());
    assert_eq!(behind.entries_missing_from(&ahead).unwrap(), LostEntries::default());
    assert_eq!(
        ahead.entries_missing_from(&behind).unwrap().count,
        ahead.end_index() - behind.end_index()
    );
}

#[tokio::test(start_paused = true)]
async fn a_server_whose_log_is_empty_has_what_it_forgot() {
    let servers = Servers::default();
    servers.forget_soon();
    servers.start(1).await;
    servers.found(&[1]).await;
    servers.leader().await;
    let node = servers.node(1);
    while node.test_hooks().purged_index() != node.test_hooks().last_index() {
        servers.set(1, "k").await.unwrap();
        sleep(Duration::from_millis(300)).await;
    }
    let purged = node.test_hooks().purged_index().unwrap();
    drop(node);
    servers.kill(1);
    let stopped = StoppedServer::open(servers.disk(1).unwrap().data_dir()).unwrap();
    assert_eq!((stopped.first_index(), stopped.end_index()), (purged + 1, purged + 1));
}
