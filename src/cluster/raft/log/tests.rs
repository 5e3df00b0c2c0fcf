//! The log against openraft's own suite, in memory and on disk, and on a disk that does not answer; entries as bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, Mutex, mpsc};

use lictor_base::model::limits::RAFT_APPEND_BYTES_MAX;
use lictor_base::model::lock::lock;
use lictor_base::model::name::KvKey;
use lictor_base::model::time::Now;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::KvSet;
use lictor_state::publish::view_channel;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use openraft::{EntryPayload, RaftLogReader as _, StorageError};
use tempfile::TempDir;

use crate::raft::data_dir::{DataDir, OpenLog};
use crate::raft::health::Health;
use crate::raft::log::journal::{CommitGroup, Journal};
use crate::raft::log::shared::SharedLog;
use crate::raft::log::writer::{Work, Writer};
use crate::raft::log::{LogStore, entry};
use crate::raft::machine::StateMachine;
use crate::raft::machine::keeper::Keeper;
use crate::raft::machine::state::Replica;
use crate::raft::node::{Parts, on_disk, serve};
use crate::raft::store::bytes_on_disk;
use crate::raft::types::{
    Entry, LeaderId, LogId, Membership, PeerNode, Proposal, TypeConfig, Vote,
};
use crate::raft::watermark::Marks;

/// Makes stores without a data dir.
struct InMemory;

impl StoreBuilder<TypeConfig, LogStore, StateMachine> for InMemory {
    async fn build(&self) -> Result<((), LogStore, StateMachine), StorageError<TypeConfig>> {
        let keeper = Keeper::new(None, Replica::default(), Arc::new(Health::new(None, 0)));
        let publisher = Arc::new(view_channel().0);
        Ok((
            (),
            LogStore::in_memory(),
            StateMachine::new(Replica::default(), publisher, Arc::new(keeper)),
        ))
    }
}

/// Makes stores with a data dir each.
struct OnDisk;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for OnDisk {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let home = DataDir::open(dir.path()).unwrap();
        let health = Arc::new(Health::new(None, 0));
        let Parts { log, state, keeper, .. } = on_disk(home, health, serve).unwrap();
        Ok((dir, log, StateMachine::new(state, Arc::new(view_channel().0), keeper)))
    }
}

#[tokio::test]
async fn openraft_accepts_the_log_in_memory() {
    Suite::test_all(InMemory).await.unwrap();
}

#[tokio::test]
async fn openraft_accepts_the_log_on_disk() {
    Suite::test_all(OnDisk).await.unwrap();
}

/// A journal that keeps only the marks, and writes when its other end lets it.
struct Gate {
    marks: Marks,
    opened: mpsc::Receiver<()>,
}

impl Journal for Gate {
    fn write(&mut self, _group: &CommitGroup) -> io::Result<()> {
        // An error says that the other end is gone, which lets everything through.
        let _ = self.opened.recv();
        Ok(())
    }
    fn truncate(&mut self, _from: u64) -> io::Result<()> {
        Ok(())
    }
    fn sweep(&mut self, _range: Range<u64>) -> io::Result<()> {
        Ok(())
    }
    fn marks(&self) -> Marks {
        self.marks.clone()
    }
    fn note(&mut self, marks: Marks) -> io::Result<()> {
        self.marks = marks;
        Ok(())
    }
    fn sync_notes(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A journal that keeps only the marks, and says what was done in which order.
#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<(Marks, Vec<&'static str>)>>);

impl Recorder {
    fn record(&self, what: &'static str) {
        lock(&self.0).1.push(what);
    }
}

impl Journal for Recorder {
    fn write(&mut self, _group: &CommitGroup) -> io::Result<()> {
        self.record("write");
        Ok(())
    }
    fn truncate(&mut self, _from: u64) -> io::Result<()> {
        self.record("truncate");
        Ok(())
    }
    fn sweep(&mut self, _range: Range<u64>) -> io::Result<()> {
        self.record("sweep");
        Ok(())
    }
    fn marks(&self) -> Marks {
        lock(&self.0).0.clone()
    }
    fn note(&mut self, marks: Marks) -> io::Result<()> {
        lock(&self.0).0 = marks;
        self.record("note");
        Ok(())
    }
    fn sync_notes(&mut self) -> io::Result<()> {
        self.record("sync");
        Ok(())
    }
}

/// Whatever a power loss interrupts, the watermark may not say more than the log has.
#[test]
fn the_watermark_is_durable_before_it_matters() {
    let recorder = Recorder::default();
    let health = Arc::new(Health::new(None, 0));
    let mut writer = Writer::new(Arc::default(), recorder.clone(), health, 0..0);
    let mut perform = |work| {
        writer.perform(work).unwrap();
        std::mem::take(&mut lock(&recorder.0).1).join(" ")
    };
    let [last, purged] = [2, 5].map(|index| command_entry(index).log_id);
    assert_eq!(perform(Work::Truncate(3, Some(last))), "note sync truncate");
    let group = CommitGroup { vote: Some(Vote::new(1, 1)), ..CommitGroup::default() };
    assert_eq!(perform(Work::Group(group)), "write note sync");
    let group = CommitGroup { purged: Some(purged), ..CommitGroup::default() };
    assert_eq!(perform(Work::Group(group)), "write note sync");
    // A state from the leader reached beyond the log.
    assert_eq!(recorder.marks().last, Some(purged));
}

/// A log whose first rows are gone, but not purged, is refused by the next start.
#[test]
fn only_what_is_durably_purged_is_swept() {
    let (open, opened) = mpsc::channel();
    drop(open);
    let shared = Arc::new(SharedLog::default());
    let journal = Gate { marks: Marks::default(), opened };
    let health = Arc::new(Health::new(None, 0));
    let mut writer = Writer::new(Arc::clone(&shared), journal, health, 0..0);
    let purged = command_entry(5).log_id;
    shared.lock().purge(purged);
    assert!(!matches!(writer.upkeep(), Some((_, Work::Sweep(_)))), "swept before it was purged");
    writer
        .perform(Work::Group(CommitGroup { purged: Some(purged), ..Default::default() }))
        .unwrap();
    assert!(matches!(writer.upkeep(), Some((_, Work::Sweep(6)))));
}

/// Until an entry is on disk, it can be read nowhere else.
#[test]
fn only_what_is_durable_leaves_the_memory() {
    let shared = SharedLog::default();
    let mut content = shared.lock();
    content.tail_bytes_max = 100;
    (0..4).for_each(|index| content.push(command_entry(index), 100));
    content.advance(Some(command_entry(1).log_id));
    let (missing, read) = content.read(0..4);
    assert_eq!((missing, read.len()), (0..2, 2));
}

#[tokio::test]
async fn a_log_whose_end_was_taken_back_opens_again() {
    let dir = tempfile::tempdir().unwrap();
    let open = || {
        let home = DataDir::open(dir.path()).unwrap();
        on_disk(home, Arc::new(Health::new(None, 0)), serve).unwrap()
    };
    let parts = open();
    let mut log = parts.log.clone();
    let (flushed, written) = TypeConfig::oneshot();
    log.append((0..6).map(command_entry), IOFlushed::signal(flushed)).await.unwrap();
    written.await.unwrap().unwrap();
    let last = Some(command_entry(2).log_id);
    log.truncate_after(last).await.unwrap();
    log.close().await;
    parts.keeper.close().await.unwrap();
    drop(parts);
    assert_eq!(open().log.last(), last);
}

/// A power loss may take entries that the leader had called agreed on.
#[tokio::test]
async fn only_what_is_in_the_log_is_agreed_on() {
    let mut log = LogStore::in_memory();
    let (flushed, _written) = TypeConfig::oneshot();
    log.append([command_entry(0)], IOFlushed::signal(flushed)).await.unwrap();
    log.save_committed(Some(command_entry(5).log_id)).await.unwrap();
    assert_eq!(log.read_committed().await.unwrap(), Some(command_entry(0).log_id));
}

#[tokio::test]
async fn one_message_carries_a_few_large_entries() {
    let mut log = LogStore::in_memory();
    let (flushed, _written) = TypeConfig::oneshot();
    let large = |index| {
        let (key, value) = (KvKey::new("a").unwrap(), vec![7_u8; RAFT_APPEND_BYTES_MAX / 3].into());
        let set = Command::KvSet(KvSet { key, value, flags: 0, cas: None });
        let payload = EntryPayload::Normal(Proposal::new(set, Now(7)).unwrap());
        Entry { payload, ..command_entry(index) }
    };
    log.append((0..9).map(large), IOFlushed::signal(flushed)).await.unwrap();
    assert_eq!(log.limited_get_log_entries(1, 9).await.unwrap().len(), 2);
}

/// To rewrite the log costs as much as all of it has, whenever the cluster rests.
#[test]
fn a_log_is_rewritten_for_its_garbage_only() {
    let dir = tempfile::tempdir().unwrap();
    let home = DataDir::open(dir.path()).unwrap();
    let health = Health::new(None, 0);
    let mib = 1024 * 1024;
    let OpenLog { mut journal, .. } = home.open_log().unwrap();
    for index in 0..40 {
        let rows = vec![(index, vec![7_u8; mib].into())];
        journal.write(&CommitGroup { rows, ..CommitGroup::default() }).unwrap();
    }
    // A database that was rewritten is in another folder.
    let folder = || fs_err::metadata(dir.path().join("raft")).unwrap().ino();
    let before = folder();
    journal.shrink(&health).unwrap();
    assert_eq!(folder(), before);
    journal.sweep(0..38).unwrap();
    journal.shrink(&health).unwrap();
    assert_ne!(folder(), before);
    let taken = bytes_on_disk(&dir.path().join("raft")).unwrap();
    assert!(taken < 4 * mib as u64, "{taken} bytes for two entries of a mebibyte");
}

#[tokio::test(start_paused = true)]
async fn a_write_to_a_stalled_disk_completes_when_the_disk_does() {
    let dir = tempfile::tempdir().unwrap();
    let OpenLog { disk, meta, extent, .. } = DataDir::open(dir.path()).unwrap().open_log().unwrap();
    let (open, opened) = mpsc::channel();
    let journal = Gate { marks: Marks::default(), opened };
    let health = Arc::new(Health::new(None, 0));
    let log = LogStore::on_disk(disk, (meta, extent), journal, Arc::clone(&health)).unwrap();
    let mut writer = log.clone();
    let (flushed, written) = TypeConfig::oneshot();
    writer.append([command_entry(0)], IOFlushed::signal(flushed)).await.unwrap();
    let hang = async {
        health.stalls.stalled().await;
        assert_eq!(health.check(), Ok(()));
        tokio::time::advance(std::time::Duration::from_secs(60)).await;
        assert!(health.check().is_err());
        tokio::time::resume();
        drop(open);
        written.await.unwrap().unwrap();
    };
    tokio::select! {
        () = hang => {}
        () = log.clone().watch() => panic!("the watch ended"),
    }
    assert_eq!(health.check(), Ok(()));
    writer.save_vote(&Vote::new(1, 1)).await.unwrap();
    log.close().await;
}

/// An entry that carries a command.
fn command_entry(index: u64) -> Entry {
    let set = KvSet { key: KvKey::new("a").unwrap(), value: "x".into(), flags: 0, cas: None };
    let proposal = Proposal::new(Command::KvSet(set), Now(7)).unwrap();
    let log_id = LogId { leader_id: LeaderId { term: 3, node_id: 9 }, index };
    Entry { log_id, payload: EntryPayload::Normal(proposal) }
}

#[test]
fn entries_come_back_as_they_were() {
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
fn an_entry_with_one_other_bit_or_cut_is_refused() {
    let whole = entry::encode(&command_entry(5)).to_vec();
    for at in 0..whole.len() {
        let mut bytes = whole.clone();
        bytes[at] ^= 1 << (at % 8);
        assert!(entry::decode(5, &bytes).is_err(), "bit flipped at {at}");
        assert!(entry::decode(5, &whole[..at]).is_err(), "cut at {at}");
    }
}

#[test]
fn an_entry_in_another_place_is_refused() {
    let fault = entry::decode(6, &entry::encode(&command_entry(5))).unwrap_err();
    assert_eq!(fault.to_string(), "log entry 5 stands where log entry 6 belongs");
}

#[test]
fn an_entry_of_a_newer_format_is_refused() {
    let mut bytes = entry::encode(&command_entry(5)).to_vec();
    bytes[4] = 2;
    let checksum = crc32fast::hash(&bytes[4..]).to_le_bytes();
    bytes[..4].copy_from_slice(&checksum);
    let fault = entry::decode(5, &bytes).unwrap_err();
    assert_eq!(fault.to_string(), "log entry 5 has format 2; this version reads format 1");
}

/// The first versions did not write when an entry was proposed.
#[test]
fn an_entry_without_a_time_is_read() {
    #[derive(serde::Serialize)]
    struct First {
        index: u64,
        term: u64,
        leader: u64,
        payload: BTreeMap<&'static str, bytes::Bytes>,
    }
    let EntryPayload::Normal(proposal) = command_entry(5).payload else { panic!("no command") };
    let payload = BTreeMap::from([("command", proposal.bytes().clone())]);
    let mut bytes = vec![0, 0, 0, 0, 1];
    rmp_serde::encode::write_named(&mut bytes, &First { index: 5, term: 3, leader: 9, payload })
        .unwrap();
    let checksum = crc32fast::hash(&bytes[4..]).to_le_bytes();
    bytes[..4].copy_from_slice(&checksum);
    let EntryPayload::Normal(read) = entry::decode(5, &bytes).unwrap().payload else {
        panic!("no command")
    };
    assert_eq!((read.command(), read.at()), (proposal.command(), Now(0)));
}

#[test]
fn a_command_of_a_newer_peer_keeps_its_bytes() {
    let bytes = rmp_serde::to_vec_named(&BTreeMap::from([("op", "frobnicate")])).unwrap();
    let proposal = Proposal::decode(bytes.clone().into(), Now(7)).unwrap();
    assert_eq!(proposal.command(), &Command::Unknown);
    let before = Entry { payload: EntryPayload::Normal(proposal), ..command_entry(5) };
    let EntryPayload::Normal(after) = entry::decode(5, &entry::encode(&before)).unwrap().payload
    else {
        panic!("no command")
    };
    assert_eq!(after.bytes(), &bytes);
}
