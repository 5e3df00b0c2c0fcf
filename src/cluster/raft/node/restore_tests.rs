//! Tests restoring a backup through the log, including crashes and backups with a higher revision.

use std::path::Path;

use bytes::Bytes;
use lictor_base::model::number::Revision;
use lictor_base::model::principal::Principal;
use lictor_base::model::time::Now;
use lictor_state::catalog::CommandLevel;
use lictor_state::catalog::backup::encode;
use lictor_state::catalog::command::{CommitRestore, StageRestorePart};
use lictor_state::catalog::{Command, Reply, View};
use lictor_state::cluster::Proposer;
use lictor_state::publish::ViewReader;

use crate::raft::RaftNode;
use crate::raft::node::tests::{copy_dir, kv_set, start_node, write_keys};

/// Returns a backup that contains the key `saved` and has revision `index`.
async fn backup_at_revision(index: u64) -> Vec<u8> {
    let (node, reader) = start_node(None).await;
    node.propose(&Principal::Agent, kv_set("saved", "1")).await.unwrap();
    let mut catalog = (**reader.load_full()).clone();
    node.shutdown().await.unwrap();
    let ahead = Command::Unknown;
    lictor_state::catalog::apply::apply(&mut catalog, Revision(index), Now(0), &ahead);
    encode(&catalog)
}

async fn stage_backup(node: &RaftNode, bytes: &[u8]) -> u32 {
    let mut count = 0;
    for (number, part) in (0..).zip(bytes.chunks(64)) {
        let bytes = Bytes::copy_from_slice(part);
        let part = StageRestorePart { restore: "r".to_owned(), number, bytes };
        let reply = node.propose(&Principal::Agent, Command::StagePart(part)).await.unwrap();
        assert!(matches!(reply, Reply::Done(_)), "{reply:?}");
        count = number + 1;
    }
    count
}

async fn restore(node: &RaftNode, part_count: u32) -> Revision {
    let restore = CommitRestore {
        restore: "r".to_owned(),
        parts: part_count,
        grace: None,
        level: CommandLevel::FLOOR,
        keeps_check_history: true,
        keeps_check_settings: true,
        has_failovers: false,
        revives_tokens: false,
        source: None,
    };
    match node.propose(&Principal::Agent, Command::Restore(restore)).await.unwrap() {
        Reply::Done(revision) => revision,
        other => panic!("{other:?}"),
    }
}

/// Writes the key `next` and returns its revision.
async fn write_next_key(node: &RaftNode, reader: &ViewReader) -> Revision {
    let value = format!("{}", reader.load().revision());
    let Reply::Done(revision) =
        node.propose(&Principal::Agent, kv_set("next", &value)).await.unwrap()
    else {
        panic!()
    };
    assert_eq!(reader.load().key_revision("next"), revision);
    revision
}

fn keys(view: &View) -> Vec<String> {
    view.kv_keys().map(|key| String::from_utf8_lossy(key.as_bytes()).into_owned()).collect()
}

/// Starts a node from a copy of a live data dir, which simulates a restart after `kill -9`.
async fn start_copy(dir: &Path) -> (tempfile::TempDir, RaftNode, ViewReader) {
    let copy = tempfile::tempdir().unwrap();
    copy_dir(dir, copy.path());
    let (node, reader) = start_node(Some(copy.path())).await;
    (copy, node, reader)
}

#[tokio::test]
async fn restore_and_revisions_survive_crashes() {
    let bytes = backup_at_revision(5_000).await;
    let dir = tempfile::tempdir().unwrap();
    let (node, reader) = start_node(Some(dir.path())).await;
    write_keys(&node, 0..3).await;
    let part_count = stage_backup(&node, &bytes).await;
    assert!(1 < part_count);

    // After a crash before the final `Restore` command, the old data is intact and the restore can
    // still be completed.
    let (_copy, other, other_reader) = start_copy(dir.path()).await;
    assert_eq!(keys(&other_reader.load()), ["k0", "k1", "k2"]);
    assert!(Revision(5_000) < restore(&other, part_count).await);
    assert_eq!(keys(&other_reader.load()), ["saved"]);
    other.shutdown().await.unwrap();

    let restored = restore(&node, part_count).await;
    assert_eq!(restored, Revision(5_001));
    assert_eq!(keys(&reader.load()), ["saved"]);
    assert!(reader.load().restore_in_progress().is_none());
    assert_eq!(write_next_key(&node, &reader).await, Revision(5_002));

    // Revisions keep increasing across two crashes after the restore.
    let (copy, other, other_reader) = start_copy(dir.path()).await;
    assert_eq!(keys(&other_reader.load()), ["next", "saved"]);
    let after = write_next_key(&other, &other_reader).await;
    assert!(Revision(5_002) < after);
    other.shutdown().await.unwrap();
    let (_copy, other, other_reader) = start_copy(copy.path()).await;
    assert!(after < write_next_key(&other, &other_reader).await);
    other.shutdown().await.unwrap();
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn in_memory_restore_wakes_waiters() {
    let bytes = backup_at_revision(2).await;
    let (node, reader) = start_node(None).await;
    write_keys(&node, 0..20).await;
    let before = reader.load().revision();
    let mut waiter = reader.register_waiter(vec![lictor_state::catalog::reply::Topic::Restore]);
    let part_count = stage_backup(&node, &bytes).await;
    assert!(before < restore(&node, part_count).await);
    waiter.changed().await;
    assert_eq!(keys(&reader.load()), ["saved"]);
    node.shutdown().await.unwrap();
}
