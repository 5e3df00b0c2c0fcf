//! Tests how a node handles openraft stopping because of a panic or a disk failure.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use lictor_base::model::config::dns::STALE_AGE_MIN;
use lictor_base::model::principal::Principal;
use lictor_state::cluster::{ProposeError, Proposer as _};
use lictor_state::publish::ViewReader;

use crate::raft::RaftNode;
use crate::raft::node::tests::{
    copy_dir, kv_set, start_node, start_with_failing_disk, start_with_write_hook, write_keys,
};
use crate::raft::store::to_io_error;

/// Triggers a panic in openraft's state machine task.
async fn panic_in_state_machine(node: &RaftNode) {
    let raft = node.consensus().raft.clone();
    let result =
        raft.with_state_machine(|_| Box::pin(async { panic!("injected state machine panic") }));
    assert!(result.await.is_err());
}

/// Repeats a write until openraft has restarted. The deadline only ends a test that hangs.
async fn write_after_restart(node: &RaftNode, key: &str) {
    let written = async {
        while node.propose(&Principal::Agent, kv_set(key, "1")).await.is_err() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), written).await.expect("Raft did not restart");
}

#[tokio::test]
async fn core_panic_is_detected() {
    let (node, reader) = start_node(None).await;
    write_keys(&node, 0..3).await;
    assert!(node.wait_for_fatal_error().now_or_never().is_none());
    node.test_hooks().panic_in_core().await;
    assert_eq!(node.wait_for_fatal_error().await, "panicked");
    assert!(node.propose(&Principal::Agent, kv_set("a", "1")).await.is_err());
    assert_eq!(reader.load().kv_keys().count(), 3);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn idle_state_machine_panic_is_detected() {
    let (node, _reader) = start_node(None).await;
    panic_in_state_machine(&node).await;
    assert_eq!(node.wait_for_fatal_error().await, "the state machine task has exited");
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn reads_continue_after_disk_failure() {
    let dir = tempfile::tempdir().unwrap();
    let is_broken = Arc::new(AtomicBool::new(false));
    let (node, reader) = start_with_failing_disk(dir.path(), &is_broken).await;
    write_keys(&node, 0..3).await;
    is_broken.store(true, Ordering::Release);
    assert!(node.propose(&Principal::Agent, kv_set("a", "1")).await.is_err());
    node.inner.terminated.cancelled().await;
    assert!(node.wait_for_fatal_error().now_or_never().is_none());
    assert_eq!(reader.load().kv_keys().count(), 3);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn consensus_restarts_when_space_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    let is_full = Arc::new(AtomicBool::new(false));
    let full = Arc::clone(&is_full);
    let hook = move || {
        let is_full = full.load(Ordering::Acquire);
        if is_full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    };
    let (node, reader) = start_with_write_hook(dir.path(), hook).await;
    write_keys(&node, 0..3).await;
    is_full.store(true, Ordering::Release);
    let message =
        node.propose(&Principal::Agent, kv_set("lost", "x")).await.unwrap_err().to_string();
    let expected = "no storage space; reads continue, writes resume as soon as there is space";
    assert!(message.ends_with(expected), "{message}");
    assert_eq!(reader.load().kv_keys().count(), 3);
    write_after_restart(&node, "after").await;
    assert_eq!(reader.load().kv_keys().count(), 4);
    assert!(node.wait_for_fatal_error().now_or_never().is_none());
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn poisoned_database_is_reopened() {
    let dir = tempfile::tempdir().unwrap();
    let has_failed = Arc::new(AtomicBool::new(false));
    let failed = Arc::clone(&has_failed);
    let hook = move || {
        let has_failed = failed.load(Ordering::Acquire);
        if has_failed { Err(to_io_error(fjall::Error::Poisoned)) } else { Ok(()) }
    };
    let (node, reader) = start_with_write_hook(dir.path(), hook).await;
    write_keys(&node, 0..3).await;
    has_failed.store(true, Ordering::Release);
    assert!(node.propose(&Principal::Agent, kv_set("lost", "x")).await.is_err());
    write_after_restart(&node, "after").await;
    assert_eq!(reader.load().kv_keys().count(), 4);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn persistent_consensus_restarts_after_panic() {
    let dir = tempfile::tempdir().unwrap();
    let (node, reader) = start_node(Some(dir.path())).await;
    write_keys(&node, 0..3).await;
    for round in 0..3 {
        if round == 1 {
            panic_in_state_machine(&node).await;
        } else {
            node.test_hooks().panic_in_core().await;
        }
        // During the restart, reads continue and writes wait.
        assert_eq!(reader.load().kv_keys().count(), 3 + round);
        write_after_restart(&node, &format!("after{round}")).await;
        assert_eq!(reader.load().kv_keys().count(), 4 + round);
    }
    assert!(node.wait_for_fatal_error().now_or_never().is_none());
    node.shutdown().await.unwrap();
    let (node, reader) = start_node(Some(dir.path())).await;
    assert_eq!(reader.load().kv_keys().count(), 6);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn write_dropped_by_a_change_of_timeouts_demands_no_restart() {
    let (node, _reader) = start_node(None).await;
    write_keys(&node, 0..1).await;
    let inner = &node.inner;
    let running = node.consensus();
    let guard = inner.restart_lock.lock().await;
    let mut write = node.propose(&Principal::Agent, kv_set("a", "1"));
    let network = inner.network.clone();
    let publisher = Arc::clone(&inner.publisher);
    let mut restart =
        Box::pin(running.restart_with_timing(inner.id, network, publisher, running.timing));
    // A single poll queues the command, and another stops the queue while openraft keeps running.
    assert!((&mut write).now_or_never().is_none());
    assert!((&mut restart).now_or_never().is_none());
    assert_eq!(write.await.unwrap_err(), ProposeError::Unknown);
    inner.consensus.store(Arc::new(restart.await.unwrap()));
    drop(guard);
    node.shutdown().await.unwrap();
}

/// Starts a node on `dir` whose log writes fail for lack of space until it restarts openraft.
async fn start_on_full_disk(dir: &Path) -> (RaftNode, ViewReader) {
    start_with_write_hook(dir, || Err(io::ErrorKind::StorageFull.into())).await
}

#[tokio::test]
async fn sole_voter_on_full_disk_serves_every_acknowledged_write() {
    let dir = tempfile::tempdir().unwrap();
    let killed = tempfile::tempdir().unwrap();
    let (node, _reader) = start_node(Some(dir.path())).await;
    write_keys(&node, 0..3).await;
    // The commit index of the last write is not on disk yet.
    copy_dir(dir.path(), killed.path());
    node.shutdown().await.unwrap();
    let (node, reader) = start_on_full_disk(killed.path()).await;
    assert_eq!(reader.load().kv_keys().count(), 3);
    assert!(STALE_AGE_MIN <= node.leader_contact().last_contact);
    write_after_restart(&node, "after").await;
    assert_eq!(reader.load().kv_keys().count(), 4);
    assert_eq!(node.leader_contact().last_contact, Duration::ZERO);
    node.shutdown().await.unwrap();
}
