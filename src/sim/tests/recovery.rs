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
    while servers.node(ahead).inside().purged().is_none() {
        sleep(Duration::from_millis(100)).await;
    }
    servers.kill(ahead);
    let read = |number| StoppedServer::read(servers.disk(number).unwrap().data_dir()).unwrap();
    let (ahead, behind) = (read(ahead), read(behind));
    assert!(behind.end() < ahead.first());
    assert_eq!(behind.beyond(&ahead).unwrap(), LostEntries::default());
    assert_eq!(ahead.beyond(&behind).unwrap().count, ahead.end() - behind.end());
}

#[tokio::test(start_paused = true)]
async fn a_server_whose_log_is_empty_has_what_it_forgot() {
    let servers = Servers::default();
    servers.forget_soon();
    servers.start(1).await;
    servers.found(&[1]).await;
    servers.leader().await;
    let node = servers.node(1);
    while node.inside().purged() != node.inside().last_index() {
        servers.set(1, "k").await.unwrap();
        sleep(Duration::from_millis(300)).await;
    }
    let purged = node.inside().purged().unwrap();
    drop(node);
    servers.kill(1);
    let stopped = StoppedServer::read(servers.disk(1).unwrap().data_dir()).unwrap();
    assert_eq!((stopped.first(), stopped.end()), (purged + 1, purged + 1));
}
