//! Runs of the consensus that a panic or the disk ends.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt as _;
use lictor_base::model::principal::Principal;
use lictor_state::cluster::Proposer as _;

use crate::raft::RaftNode;
use crate::raft::node::tests::{set, start_failing, start_guarded, start_in, write};
use crate::raft::store::plain;

/// Gives the task that applies entries something that panics there.
async fn panic_in_machine(node: &RaftNode) {
    let raft = node.consensus().raft.clone();
    let given = raft.with_state_machine(|_| Box::pin(async { panic!("a bug of the machine") }));
    assert!(given.await.is_err());
}

#[tokio::test]
async fn a_core_that_panics_is_noticed() {
    let (node, reader) = start_in(None).await;
    write(&node, 0..3).await;
    assert!(node.ended().now_or_never().is_none());
    node.inside().panic_in_core().await;
    assert_eq!(node.ended().await, "panicked");
    assert!(node.propose(&Principal::Agent, set("a", "1")).await.is_err());
    assert_eq!(reader.load().keys().count(), 3);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_machine_that_panics_is_noticed_without_another_write() {
    let (node, _reader) = start_in(None).await;
    panic_in_machine(&node).await;
    assert_eq!(node.ended().await, "the task that applies entries is gone");
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_consensus_that_a_failed_disk_ended_is_left_to_reads() {
    let dir = tempfile::tempdir().unwrap();
    let is_broken = Arc::new(AtomicBool::new(false));
    let (node, reader) = start_failing(dir.path(), &is_broken).await;
    write(&node, 0..3).await;
    is_broken.store(true, Ordering::Release);
    assert!(node.propose(&Principal::Agent, set("a", "1")).await.is_err());
    node.inner.ended.cancelled().await;
    assert!(node.ended().now_or_never().is_none());
    assert_eq!(reader.load().keys().count(), 3);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_consensus_that_a_full_disk_ended_starts_again_once_there_is_room() {
    let dir = tempfile::tempdir().unwrap();
    let is_full = Arc::new(AtomicBool::new(false));
    let full = Arc::clone(&is_full);
    let guard = move || {
        let is_full = full.load(Ordering::Acquire);
        if is_full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    };
    let (node, reader) = start_guarded(dir.path(), guard).await;
    write(&node, 0..3).await;
    is_full.store(true, Ordering::Release);
    let refused = node.propose(&Principal::Agent, set("lost", "x")).await.unwrap_err().to_string();
    let text = "no storage space; reads go on, writes as soon as there is room";
    assert!(refused.ends_with(text), "{refused}");
    assert_eq!(reader.load().keys().count(), 3);
    while node.propose(&Principal::Agent, set("after", "1")).await.is_err() {
        tokio::task::yield_now().await;
    }
    assert_eq!(reader.load().keys().count(), 4);
    assert!(node.ended().now_or_never().is_none());
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_database_that_gave_up_is_opened_again() {
    let dir = tempfile::tempdir().unwrap();
    let has_failed = Arc::new(AtomicBool::new(false));
    let failed = Arc::clone(&has_failed);
    let guard = move || {
        let has_failed = failed.load(Ordering::Acquire);
        if has_failed { Err(plain(fjall::Error::Poisoned)) } else { Ok(()) }
    };
    let (node, reader) = start_guarded(dir.path(), guard).await;
    write(&node, 0..3).await;
    has_failed.store(true, Ordering::Release);
    assert!(node.propose(&Principal::Agent, set("lost", "x")).await.is_err());
    while node.propose(&Principal::Agent, set("after", "1")).await.is_err() {
        tokio::task::yield_now().await;
    }
    assert_eq!(reader.load().keys().count(), 4);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_consensus_on_disk_starts_again_after_a_bug() {
    let dir = tempfile::tempdir().unwrap();
    let (node, reader) = start_in(Some(dir.path())).await;
    write(&node, 0..3).await;
    for round in 0..3 {
        let begun = tokio::time::Instant::now();
        if round == 1 {
            panic_in_machine(&node).await;
        } else {
            node.inside().panic_in_core().await;
        }
        // Readers go on, and writers wait.
        assert_eq!(reader.load().keys().count(), 3 + round);
        let key = format!("after{round}");
        while node.propose(&Principal::Agent, set(&key, "1")).await.is_err() {}
        assert!(begun.elapsed() < std::time::Duration::from_secs(5), "{:?}", begun.elapsed());
        assert_eq!(reader.load().keys().count(), 4 + round);
    }
    assert!(node.ended().now_or_never().is_none());
    node.shutdown().await.unwrap();
    let (node, reader) = start_in(Some(dir.path())).await;
    assert_eq!(reader.load().keys().count(), 6);
    node.shutdown().await.unwrap();
}
