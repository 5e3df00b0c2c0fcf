//! Tests for log storage and entry encoding, including openraft's storage test suite.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, mpsc};

use lictor_base::model::limits::RAFT_APPEND_BYTES_MAX;
use lictor_base::model::name::KvKey;
use lictor_base::model::time::Now;
use lictor_state::catalog::Command;
use lictor_state::catalog::CommandLevel;
use lictor_state::catalog::command::KvSet;
use parking_lot::Mutex;

use lictor_state::publish::view_channel;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use openraft::{EntryPayload, RaftLogReader as _, StorageError};
use tempfile::TempDir;

use crate::raft::data_dir::{DataDir, OpenedLog};
use crate::raft::health::DiskHealth;
use crate::raft::log::backend::{CommitGroup, LogBackend};
use crate::raft::log::shared::SharedLog;
use crate::raft::log::writer::{LogOperation, LogWriter};
use crate::raft::log::{LogStore, entry};
use crate::raft::node::{RaftStorage, open_storage, spawn_log_writer};
use crate::raft::state_machine::StateMachine;
use crate::raft::state_machine::mirror_writer::MirrorWriter;
use crate::raft::state_machine::state::Replica;
use crate::raft::store::bytes_on_disk;
use crate::raft::types::{
    EncodedCommand, Entry, LeaderId, LogId, Membership, PeerNode, TypeConfig, Vote,
};
use crate::raft::watermark::DurableMarks;

struct MemoryStoreBuilder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine> for MemoryStoreBuilder {
    async fn build(&self) -> Result<((), LogStore, StateMachine), StorageError<TypeConfig>> {
        let mirror_writer =
            MirrorWriter::new(None, Replica::default(), Arc::new(DiskHealth::new(None, 0)));
        let publisher = Arc::new(view_channel().0);
        Ok((
            (),
            LogStore::in_memory(),
            StateMachine::new(Replica::default(), publisher, Arc::new(mirror_writer)),
        ))
    }
}

struct DiskStoreBuilder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for DiskStoreBuilder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(dir.path()).unwrap();
        let health = Arc::new(DiskHealth::new(None, 0));
        let RaftStorage { log, state, mirror_writer, .. } =
            open_storage(data_dir, health, None, spawn_log_writer).unwrap();
        Ok((dir, log, StateMachine::new(state, Arc::new(view_channel().0), mirror_writer)))
    }
}

#[tokio::test]
async fn memory_log_passes_openraft_suite() {
    Suite::test_all(MemoryStoreBuilder).await.unwrap();
}

#[tokio::test]
async fn disk_log_passes_openraft_suite() {
    Suite::test_all(DiskStoreBuilder).await.unwrap();
}

/// A backend that stores only the watermark, and blocks each write until the test releases it.
struct GatedBackend {
    marks: DurableMarks,
    opened: mpsc::Receiver<()>,
}

impl LogBackend for GatedBackend {
    fn write(&mut self, _group: &CommitGroup) -> io::Result<()> {
        // Once the sender is dropped, `recv` fails immediately and all writes proceed.
        let _ = self.opened.recv();
        Ok(())
    }
    fn truncate(&mut self, _from: u64) -> io::Result<()> {
        Ok(())
    }
    fn delete_purged(&mut self, _range: Range<u64>) -> io::Result<()> {
        Ok(())
    }
    fn watermark(&self) -> DurableMarks {
        self.marks.clone()
    }
    fn write_watermark(&mut self, marks: DurableMarks) -> io::Result<()> {
        self.marks = marks;
        Ok(())
    }
    fn sync_watermark(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A backend that stores only the watermark, and records the order of its operations.
#[derive(Clone, Default)]
struct RecordingBackend(Arc<Mutex<(DurableMarks, Vec<&'static str>)>>);

impl RecordingBackend {
    fn record(&self, operation: &'static str) {
        self.0.lock().1.push(operation);
    }
}

impl LogBackend for RecordingBackend {
    fn write(&mut self, _group: &CommitGroup) -> io::Result<()> {
        self.record("write");
        Ok(())
    }
    fn truncate(&mut self, _from: u64) -> io::Result<()> {
        self.record("truncate");
        Ok(())
    }
    fn delete_purged(&mut self, _range: Range<u64>) -> io::Result<()> {
        self.record("sweep");
        Ok(())
    }
    fn watermark(&self) -> DurableMarks {
        self.0.lock().0.clone()
    }
    fn write_watermark(&mut self, marks: DurableMarks) -> io::Result<()> {
        self.0.lock().0 = marks;
        self.record("note");
        Ok(())
    }
    fn sync_watermark(&mut self) -> io::Result<()> {
        self.record("sync");
        Ok(())
    }
}

/// After a power loss at any point, the watermark file must not record an entry as durable that the
/// log lacks.
#[test]
fn watermark_is_never_ahead_of_log() {
    let recorder = RecordingBackend::default();
    let health = Arc::new(DiskHealth::new(None, 0));
    let mut writer = LogWriter::new(Arc::default(), recorder.clone(), health, 0..0);
    let mut execute = |operation| {
        writer.execute(operation).unwrap();
        std::mem::take(&mut recorder.0.lock().1).join(" ")
    };
    let [last, purged] = [2, 5].map(|index| command_entry(index).log_id);
    assert_eq!(execute(LogOperation::Truncate(3, Some(last))), "note sync truncate");
    let group = CommitGroup { vote: Some(Vote::new(1, 1)), ..CommitGroup::default() };
    assert_eq!(execute(LogOperation::Commit(group)), "write note sync");
    let group = CommitGroup { purged: Some(purged), ..CommitGroup::default() };
    assert_eq!(execute(LogOperation::Commit(group)), "write note sync");
    // The purge position is past the end of the log, as after a snapshot from the leader.
    assert_eq!(recorder.watermark().last, Some(purged));
}

/// If rows were deleted before the purge is durable, the next startup could find a gap and reject
/// the log.
#[test]
fn rows_are_deleted_only_after_durable_purge() {
    let (open, opened) = mpsc::channel();
    drop(open);
    let shared = Arc::new(SharedLog::default());
    let backend = GatedBackend { marks: DurableMarks::default(), opened };
    let health = Arc::new(DiskHealth::new(None, 0));
    let mut writer = LogWriter::new(Arc::clone(&shared), backend, health, 0..0);
    let purged = command_entry(5).log_id;
    shared.lock().purge(purged);
    assert!(
        !matches!(writer.next_maintenance_operation(), Some((_, LogOperation::DeletePurged(_)))),
        "rows were deleted before the purge was durable"
    );
    writer
        .execute(LogOperation::Commit(CommitGroup { purged: Some(purged), ..Default::default() }))
        .unwrap();
    assert!(matches!(
        writer.next_maintenance_operation(),
        Some((_, LogOperation::DeletePurged(6)))
    ));
}

/// An entry that is not yet durable can only be read from memory.
#[test]
fn only_durable_entries_are_evicted() {
    let shared = SharedLog::default();
    let mut state = shared.lock();
    state.tail_bytes_max = 100;
    (0..4).for_each(|index| state.append_to_cache(command_entry(index), 100));
    state.evict_durable_entries(Some(command_entry(1).log_id));
    let (missing, read) = state.read_cached_entries(0..4);
    assert_eq!((missing, read.len()), (0..2, 2));
}

#[tokio::test]
async fn truncated_log_reopens() {
    let dir = tempfile::tempdir().unwrap();
    let open = || {
        let data_dir = DataDir::open(dir.path()).unwrap();
        open_storage(data_dir, Arc::new(DiskHealth::new(None, 0)), None, spawn_log_writer).unwrap()
    };
    let storage = open();
    let mut log = storage.log.clone();
    let (flushed, written) = TypeConfig::oneshot();
    log.append((0..6).map(command_entry), IOFlushed::signal(flushed)).await.unwrap();
    written.await.unwrap().unwrap();
    let last = Some(command_entry(2).log_id);
    log.truncate_after(last).await.unwrap();
    log.close().await;
    storage.mirror_writer.close().await.unwrap();
    drop(storage);
    assert_eq!(open().log.last_log_id(), last);
}

/// The stored commit index must not exceed the log: a power loss can discard unsynced local entries
/// that the leader had already reported as committed.
#[tokio::test]
async fn committed_index_is_capped_at_last_entry() {
    let mut log = LogStore::in_memory();
    let (flushed, _written) = TypeConfig::oneshot();
    log.append([command_entry(0)], IOFlushed::signal(flushed)).await.unwrap();
    log.save_committed(Some(command_entry(5).log_id)).await.unwrap();
    assert_eq!(log.read_committed().await.unwrap(), Some(command_entry(0).log_id));
}

#[tokio::test]
async fn replication_batch_is_limited_by_size() {
    let mut log = LogStore::in_memory();
    let (flushed, _written) = TypeConfig::oneshot();
    let large = |index| {
        let key = KvKey::new("a").unwrap();
        let value = vec![7_u8; RAFT_APPEND_BYTES_MAX / 3].into();
        let set = Command::KvSet(KvSet { key, value, flags: 0, cas: None });
        let payload = EntryPayload::Normal(
            EncodedCommand::new(set, CommandLevel::FLOOR, None, Now(7)).unwrap(),
        );
        Entry { payload, ..command_entry(index) }
    };
    log.append((0..9).map(large), IOFlushed::signal(flushed)).await.unwrap();
    assert_eq!(log.limited_get_log_entries(1, 9).await.unwrap().len(), 2);
}

/// An idle log must be compacted only if that frees much disk space, because compaction rewrites
/// the whole log.
#[test]
fn log_is_compacted_only_when_mostly_garbage() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(dir.path()).unwrap();
    let health = DiskHealth::new(None, 0);
    let mib = 1024 * 1024;
    let OpenedLog { journal: mut backend, .. } = data_dir.open_log().unwrap();
    for index in 0..40 {
        let rows = vec![(index, vec![7_u8; mib].into())];
        backend.write(&CommitGroup { rows, ..CommitGroup::default() }).unwrap();
    }
    // A rewrite replaces the database directory, which changes its inode.
    let inode = || fs_err::metadata(dir.path().join("raft")).unwrap().ino();
    let before = inode();
    backend.compact(&health).unwrap();
    assert_eq!(inode(), before);
    backend.delete_purged(0..38).unwrap();
    backend.compact(&health).unwrap();
    assert_ne!(inode(), before);
    let disk_bytes = bytes_on_disk(&dir.path().join("raft")).unwrap();
    assert!(disk_bytes < 4 * mib as u64, "{disk_bytes} bytes for two entries of a mebibyte");
}

#[tokio::test(start_paused = true)]
async fn stalled_write_completes_when_disk_recovers() {
    let dir = tempfile::tempdir().unwrap();
    let OpenedLog { db, meta, extent, .. } = DataDir::open(dir.path()).unwrap().open_log().unwrap();
    let (open, opened) = mpsc::channel();
    let backend = GatedBackend { marks: DurableMarks::default(), opened };
    let health = Arc::new(DiskHealth::new(None, 0));
    let log = LogStore::on_disk(db, (meta, extent), backend, Arc::clone(&health)).unwrap();
    let mut writer = log.clone();
    let (flushed, written) = TypeConfig::oneshot();
    writer.append([command_entry(0)], IOFlushed::signal(flushed)).await.unwrap();
    let hang = async {
        health.stalls.wait_for_stall().await;
        assert_eq!(health.ensure_writable(), Ok(()));
        tokio::time::advance(std::time::Duration::from_secs(60)).await;
        assert!(health.ensure_writable().is_err());
        tokio::time::resume();
        drop(open);
        written.await.unwrap().unwrap();
    };
    tokio::select! {
        () = hang => {}
        () = log.clone().monitor_disk_stalls() => panic!("the stall monitor exited"),
    }
    assert_eq!(health.ensure_writable(), Ok(()));
    writer.save_vote(&Vote::new(1, 1)).await.unwrap();
    log.close().await;
}

fn command_entry(index: u64) -> Entry {
    let set = KvSet { key: KvKey::new("a").unwrap(), value: "x".into(), flags: 0, cas: None };
    let encoded =
        EncodedCommand::new(Command::KvSet(set), CommandLevel::FLOOR, None, Now(7)).unwrap();
    let log_id = LogId { leader_id: LeaderId { term: 3, node_id: 9 }, index };
    Entry { log_id, payload: EntryPayload::Normal(encoded) }
}

#[test]
fn entries_round_trip() {
    let node = PeerNode::default();
    let membership = Membership::new(vec![BTreeSet::from([9])], BTreeMap::from([(9, node)]));
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Membership(membership.unwrap()),
        command_entry(5).payload,
    ];
    for payload in payloads {
        let before = Entry { payload, ..command_entry(5) };
        assert_eq!(entry::decode(5, &entry::encode(&before)).unwrap(), before);
    }
}

#[test]
fn corrupt_or_truncated_entry_is_rejected() {
    let intact = entry::encode(&command_entry(5)).to_vec();
    for at in 0..intact.len() {
        let mut bytes = intact.clone();
        bytes[at] ^= 1 << (at % 8);
        assert!(entry::decode(5, &bytes).is_err(), "bit flipped at {at}");
        assert!(entry::decode(5, &intact[..at]).is_err(), "cut at {at}");
    }
}

#[test]
fn entry_at_wrong_index_is_rejected() {
    let error = entry::decode(6, &entry::encode(&command_entry(5))).unwrap_err();
    assert_eq!(error.to_string(), "log entry 5 is stored at index 6");
}

#[test]
fn entry_of_newer_format_is_rejected() {
    let mut bytes = entry::encode(&command_entry(5)).to_vec();
    bytes[4] = 2;
    let checksum = crc32fast::hash(&bytes[4..]).to_le_bytes();
    bytes[..4].copy_from_slice(&checksum);
    let error = entry::decode(5, &bytes).unwrap_err();
    assert_eq!(error.to_string(), "log entry 5 has format 2; this version reads format 1");
}

/// Entries written by early versions have no timestamp.
#[test]
fn entry_without_timestamp_decodes() {
    #[derive(serde::Serialize)]
    struct LegacyEntry {
        index: u64,
        term: u64,
        leader: u64,
        payload: BTreeMap<&'static str, bytes::Bytes>,
    }
    let EntryPayload::Normal(encoded) = command_entry(5).payload else { panic!("no command") };
    let payload = BTreeMap::from([("command", encoded.bytes().clone())]);
    let mut bytes = vec![0, 0, 0, 0, 1];
    rmp_serde::encode::write_named(
        &mut bytes,
        &LegacyEntry { index: 5, term: 3, leader: 9, payload },
    )
    .unwrap();
    let checksum = crc32fast::hash(&bytes[4..]).to_le_bytes();
    bytes[..4].copy_from_slice(&checksum);
    let EntryPayload::Normal(read) = entry::decode(5, &bytes).unwrap().payload else {
        panic!("no command")
    };
    assert_eq!((read.command(), read.timestamp()), (encoded.command(), Now(0)));
}

#[test]
fn unknown_command_preserves_its_bytes() {
    let bytes = rmp_serde::to_vec_named(&BTreeMap::from([("op", "frobnicate")])).unwrap();
    let encoded = EncodedCommand::decode(bytes.clone().into(), Now(7)).unwrap();
    assert_eq!(encoded.command(), &Command::Unknown);
    let before = Entry { payload: EntryPayload::Normal(encoded), ..command_entry(5) };
    let EntryPayload::Normal(after) = entry::decode(5, &entry::encode(&before)).unwrap().payload
    else {
        panic!("no command")
    };
    assert_eq!(after.bytes(), &bytes);
}
