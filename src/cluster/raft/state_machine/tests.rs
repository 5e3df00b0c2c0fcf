//! Tests snapshot encoding and installation, log retention, and the handling of unsupported
//! commands.

use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use lictor_base::model::name::KvKey;
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::backup::BackupError;
use lictor_state::catalog::command::{Command, KvSet};
use lictor_state::catalog::reply::Changes;
use lictor_state::catalog::{Catalog, CommandLevel};
use lictor_state::publish::view_channel;
use openraft::storage::RaftStateMachine as _;
use openraft::{EntryPayload, SnapshotMeta};
use serde_json::json;

use crate::raft::health::DiskHealth;
use crate::raft::state_machine::mirror::CatalogMirror;
use crate::raft::state_machine::mirror_writer::MirrorWriter;
use crate::raft::state_machine::state::{AppliedPosition, Replica, SnapshotDecoder};
use crate::raft::state_machine::{CatalogSnapshot, StateMachine};
use crate::raft::types::{EncodedCommand, Entry, LeaderId, LogId, Membership, StoredMembership};

fn sample_snapshot() -> CatalogSnapshot {
    let mut catalog = Catalog::default();
    let key = KvKey::new("a").unwrap();
    let set = KvSet { key, value: "x".into(), flags: 7, cas: None };
    apply(&mut catalog, Revision(3), Now(0), &Command::KvSet(set));
    CatalogSnapshot { catalog, index_base: 1 << 40 }
}

fn encode(snapshot: &CatalogSnapshot) -> Vec<u8> {
    let mut bytes = Vec::new();
    snapshot.reader().read_to_end(&mut bytes).unwrap();
    bytes
}

fn decode(chunks: &[&[u8]]) -> Result<CatalogSnapshot, BackupError> {
    let mut decoder = SnapshotDecoder::new();
    chunks.iter().try_for_each(|chunk| decoder.push(chunk))?;
    decoder.finish()
}

#[test]
fn snapshot_round_trips() {
    let before = sample_snapshot();
    let after = decode(&[&encode(&before)]).unwrap();
    assert!(before.catalog.rows().eq(after.catalog.rows()));
    assert_eq!(after.index_base, 1 << 40);
}

#[test]
fn truncated_snapshot_is_rejected() {
    let bytes = encode(&sample_snapshot());
    for end in 0..bytes.len() {
        assert!(decode(&[&bytes[..end]]).is_err(), "cut at {end}");
        assert!(decode(&[&bytes[..end], &bytes[end..]]).is_ok(), "in two parts at {end}");
    }
    assert!(matches!(decode(&[]), Err(BackupError::Truncated(0))));
}

#[test]
fn revision_is_log_index_plus_base() {
    let position = |index_base| AppliedPosition { index_base, ..AppliedPosition::default() };
    assert_eq!(position(0).revision_at(0), Revision(1));
    assert_eq!(position(100).revision_at(7), Revision(108));
    assert_eq!(position(u64::MAX).revision_at(7), Revision(u64::MAX));
}

/// A snapshot must carry the sender's offset between log indexes and revisions (`index_base`), or
/// the receiver would assign different revisions to later writes.
#[tokio::test]
async fn installed_snapshot_persists_its_position() {
    let dir = tempfile::tempdir().unwrap();
    let (mirror, state) = CatalogMirror::open(&dir.path().join("state")).unwrap();
    let health = Arc::new(DiskHealth::new(None, 0));
    let mirror_writer = Arc::new(MirrorWriter::new(Some(mirror), state, health));
    let mut machine = StateMachine::new(
        Replica::default(),
        Arc::new(view_channel().0),
        Arc::clone(&mirror_writer),
    );
    let applied = Some(LogId { leader_id: LeaderId { term: 3, node_id: 9 }, index: 7 });
    let membership = StoredMembership::new(applied, Membership::new_with_defaults(vec![], [9]));
    let position = AppliedPosition { applied, membership: membership.clone(), index_base: 1 << 40 };
    let meta = SnapshotMeta { last_log_id: applied, last_membership: membership };
    machine.install_snapshot(&meta, sample_snapshot()).await.unwrap();
    assert_eq!(machine.state.position, position);
    // The position must survive a power loss, because the log is purged up to the snapshot.
    mirror_writer.simulate_power_loss();
    assert_eq!(CatalogMirror::open(&dir.path().join("state")).unwrap().1.position, position);
}

#[test]
fn low_disk_space_reduces_log_retention() {
    let purge_bounds = |data_dir: Option<&Path>| {
        let dir = tempfile::tempdir().unwrap();
        let (mirror, mut state) = CatalogMirror::open(&dir.path().join("state")).unwrap();
        let health = DiskHealth::new(data_dir.map(Path::to_owned), u64::MAX);
        let mirror_writer = MirrorWriter::new(Some(mirror), state.clone(), Arc::new(health));
        for index in 1..=3 {
            state.position.applied =
                Some(LogId { leader_id: LeaderId { term: 3, node_id: 9 }, index });
            mirror_writer.queue_applied_changes(
                state.clone(),
                Changes::default(),
                1,
                100 * 1024 * 1024,
            );
        }
        mirror_writer.soft_and_hard_purge_indexes()
    };
    assert_eq!(purge_bounds(Some(Path::new("/"))), (Some(2), Some(2)));
    // With enough disk space, all entries are retained for a lagging server.
    assert_eq!(purge_bounds(None), (Some(2), None));
}

#[tokio::test]
async fn apply_halts_at_command_of_newer_version() {
    let delete = |level| json!({"op": "kv_delete_tree", "prefix": "", "min_level": level});
    for (command, is_applied) in [
        (json!({"op": "frobnicate"}), false),
        (delete(CommandLevel::CURRENT.0 + 1), false),
        (delete(CommandLevel::CURRENT.0), true),
        (json!({"op": "unknown"}), true),
    ] {
        let health = Arc::new(DiskHealth::new(None, 0));
        let mirror_writer =
            Arc::new(MirrorWriter::new(None, Replica::default(), Arc::clone(&health)));
        let mut machine =
            StateMachine::new(Replica::default(), Arc::new(view_channel().0), mirror_writer);
        let encoded =
            EncodedCommand::decode(rmp_serde::to_vec_named(&command).unwrap().into(), Now(0));
        let payloads =
            [EntryPayload::Blank, EntryPayload::Normal(encoded.unwrap()), EntryPayload::Blank];
        let entries = (0..).zip(payloads).map(|(index, payload)| {
            let log_id = LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index };
            Ok((Entry { log_id, payload }, None))
        });
        let result = machine.apply(futures_util::stream::iter(entries)).await;
        let applied = machine.applied_state().await.unwrap().0.unwrap().index;
        assert_eq!(
            (result.is_ok(), applied),
            (is_applied, if is_applied { 2 } else { 0 }),
            "{command}"
        );
        let names_cause =
            health.failure().is_some_and(|it| it.contains("log entry 1 was written by a newer"));
        assert_eq!(names_cause, !is_applied, "{command}");
    }
}
