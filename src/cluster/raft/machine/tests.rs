//! A saved state on its way to a peer.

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

use crate::raft::health::Health;
use crate::raft::machine::keeper::Keeper;
use crate::raft::machine::mirror::Mirror;
use crate::raft::machine::state::{Position, Replica, SavedDecoder};
use crate::raft::machine::{Saved, StateMachine};
use crate::raft::types::{Entry, LeaderId, LogId, Membership, Proposal, StoredMembership};

fn saved() -> Saved {
    let mut catalog = Catalog::default();
    let key = KvKey::new("a").unwrap();
    let set = KvSet { key, value: "x".into(), flags: 7, cas: None };
    apply(&mut catalog, Revision(3), Now(0), &Command::KvSet(set));
    Saved { catalog, index_base: 1 << 40 }
}

fn encode(saved: &Saved) -> Vec<u8> {
    let mut bytes = Vec::new();
    saved.reader().read_to_end(&mut bytes).unwrap();
    bytes
}

fn decode(parts: &[&[u8]]) -> Result<Saved, BackupError> {
    let mut decoder = SavedDecoder::new();
    parts.iter().try_for_each(|part| decoder.push(part))?;
    decoder.finish()
}

#[test]
fn a_saved_state_arrives_as_it_was() {
    let before = saved();
    let after = decode(&[&encode(&before)]).unwrap();
    assert!(before.catalog.rows().eq(after.catalog.rows()));
    assert_eq!(after.index_base, 1 << 40);
}

#[test]
fn a_saved_state_that_is_cut_is_refused() {
    let bytes = encode(&saved());
    for end in 0..bytes.len() {
        assert!(decode(&[&bytes[..end]]).is_err(), "cut at {end}");
        assert!(decode(&[&bytes[..end], &bytes[end..]]).is_ok(), "in two parts at {end}");
    }
    assert!(matches!(decode(&[]), Err(BackupError::Truncated(0))));
}

#[test]
fn a_revision_is_a_log_position_and_what_a_restore_added() {
    let position = |index_base| Position { index_base, ..Position::default() };
    assert_eq!(position(0).revision(0), Revision(1));
    assert_eq!(position(100).revision(7), Revision(108));
    assert_eq!(position(u64::MAX).revision(7), Revision(u64::MAX));
}

/// Otherwise this server would give other revisions than the one that sent the state.
#[tokio::test]
async fn a_state_of_another_server_brings_its_position_along() {
    let dir = tempfile::tempdir().unwrap();
    let (mirror, state) = Mirror::open(&dir.path().join("state")).unwrap();
    let health = Arc::new(Health::new(None, 0));
    let keeper = Arc::new(Keeper::new(Some(mirror), state, health));
    let mut machine =
        StateMachine::new(Replica::default(), Arc::new(view_channel().0), Arc::clone(&keeper));
    let applied = Some(LogId { leader_id: LeaderId { term: 3, node_id: 9 }, index: 7 });
    let membership = StoredMembership::new(applied, Membership::new_with_defaults(vec![], [9]));
    let position = Position { applied, membership: membership.clone(), index_base: 1 << 40 };
    let meta = SnapshotMeta { last_log_id: applied, last_membership: membership };
    machine.install_snapshot(&meta, saved()).await.unwrap();
    assert_eq!(machine.state.position, position);
    // The log forgets all before it.
    keeper.lose_power();
    assert_eq!(Mirror::open(&dir.path().join("state")).unwrap().1.position, position);
}

#[test]
fn a_log_keeps_less_for_others_where_room_is_short() {
    let kept = |data_dir: Option<&Path>| {
        let dir = tempfile::tempdir().unwrap();
        let (mirror, mut state) = Mirror::open(&dir.path().join("state")).unwrap();
        let health = Health::new(data_dir.map(Path::to_owned), u64::MAX);
        let keeper = Keeper::new(Some(mirror), state.clone(), Arc::new(health));
        for index in 1..=3 {
            state.position.applied =
                Some(LogId { leader_id: LeaderId { term: 3, node_id: 9 }, index });
            keeper.note(state.clone(), Changes::default(), 1, 100 * 1024 * 1024);
        }
        keeper.kept()
    };
    assert_eq!(kept(Some(Path::new("/"))), (Some(2), Some(2)));
    // A server that is behind may need all of it.
    assert_eq!(kept(None), (Some(2), None));
}

#[tokio::test]
async fn the_state_machine_stops_before_a_command_or_field_of_a_newer_version() {
    let delete = |level| json!({"op": "kv_delete_tree", "prefix": "", "min_level": level});
    for (command, is_applied) in [
        (json!({"op": "frobnicate"}), false),
        (delete(CommandLevel::CURRENT.0 + 1), false),
        (delete(CommandLevel::CURRENT.0), true),
        (json!({"op": "unknown"}), true),
    ] {
        let health = Arc::new(Health::new(None, 0));
        let keeper = Arc::new(Keeper::new(None, Replica::default(), Arc::clone(&health)));
        let mut machine = StateMachine::new(Replica::default(), Arc::new(view_channel().0), keeper);
        let proposal = Proposal::decode(rmp_serde::to_vec_named(&command).unwrap().into(), Now(0));
        let payloads =
            [EntryPayload::Blank, EntryPayload::Normal(proposal.unwrap()), EntryPayload::Blank];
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
