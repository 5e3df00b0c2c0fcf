//! Tests a single Raft node in memory and on disk, including crashes, corruption, and full or
//! failing disks.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use fs_err as fs;
use lictor_base::model::limits::{COMMAND_BYTES_MAX, PROPOSED_BYTES_MAX};
use lictor_base::model::name::{KvKey, NodeName};
use lictor_base::model::principal::Principal;
use lictor_base::model::session::SessionId;
use lictor_base::model::time::Now;
use lictor_state::catalog::command::KvSet;
use lictor_state::catalog::{Command, Reply, View};
use lictor_state::cluster::{NullTransport, ProposeError, Proposer, ReadConsistency};
use lictor_state::publish::{ViewReader, view_channel};

use crate::raft::data_dir::{DataDir, OpenedLog};
use crate::raft::health::DiskHealth;
use crate::raft::log::LogStore;
use crate::raft::log::backend::{CommitGroup, LogBackend};
use crate::raft::log::disk::DiskLogBackend;
use crate::raft::node::{open_storage, spawn_log_writer, start_with_storage};
use crate::raft::store::bytes_on_disk;
use crate::raft::watermark::DurableMarks;
use crate::raft::{RaftNode, RaftOptions, start};

fn test_options(data_dir: Option<&Path>) -> RaftOptions {
    RaftOptions {
        data_dir: data_dir.map(|path| DataDir::open(path).unwrap()),
        node: NodeName::new("n1").unwrap(),
        transport: Arc::new(NullTransport),
        address: SocketAddr::from(([127, 0, 0, 1], 8300)),
        bootstrap: true,
        leader_timeout: Duration::from_millis(300),
        multiplier_min: 1,
        tokens: Arc::new(lictor_state::acl::AclsDisabled),
        clock: || Now(7),
        // These tests copy a live data directory, in which the history would rename its database.
        key_history: None,
    }
}

pub(super) async fn start_node(data_dir: Option<&Path>) -> (RaftNode, ViewReader) {
    let (publisher, reader) = view_channel();
    (start(test_options(data_dir), publisher).await.unwrap(), reader)
}

pub(super) fn kv_set(key: &str, value: &str) -> Command {
    let key = KvKey::new(key).unwrap();
    let value = value.to_owned().into();
    Command::KvSet(KvSet { key, value, flags: 0, cas: None })
}

pub(super) async fn write_keys(node: &RaftNode, numbers: Range<u32>) {
    for number in numbers {
        node.propose(&Principal::Agent, kv_set(&format!("k{number}"), &format!("v{number}")))
            .await
            .unwrap();
    }
}

/// Returns all catalog rows of a `View`. The log position is excluded, because an election changes
/// it.
fn rows(view: &View) -> Vec<(Vec<u8>, Vec<u8>)> {
    view.rows().map(|(key, value)| (key.to_bytes(), value)).collect()
}

/// A copy of a file in a data dir. `bytes` omits trailing zeros, and `length` is the full file
/// size.
struct CapturedFile {
    path: PathBuf,
    bytes: Vec<u8>,
    length: u64,
}

/// Captures the files of a live data dir, as `kill -9` would leave them.
fn capture_dir(dir: &Path) -> Vec<CapturedFile> {
    let mut files = Vec::new();
    let mut pending_dirs = vec![dir.to_owned()];
    while let Some(next) = pending_dirs.pop() {
        for entry in fs::read_dir(next).unwrap() {
            let entry = entry.unwrap();
            if entry.file_type().unwrap().is_dir() {
                pending_dirs.push(entry.path());
                continue;
            }
            let path = entry.path().strip_prefix(dir).unwrap().to_owned();
            let mut bytes = fs::read(entry.path()).unwrap();
            let length = bytes.len() as u64;
            // Journals are large and mostly zeros, so trim whole zero pages first for speed.
            while bytes.len() % 4096 == 0 && bytes.ends_with(&[0; 4096]) {
                bytes.truncate(bytes.len() - 4096);
            }
            bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
            files.push(CapturedFile { path, bytes, length });
        }
    }
    files
}

impl CapturedFile {
    fn write_to(&self, dir: &Path) {
        let path = dir.join(&self.path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, &self.bytes).unwrap();
        fs::OpenOptions::new().write(true).open(&path).unwrap().set_len(self.length).unwrap();
    }
}

pub(super) fn copy_dir(source: &Path, target: &Path) {
    for file in capture_dir(source) {
        file.write_to(target);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_leader_accepts_session_renewals() {
    let session = SessionId::parse("00000000-0000-0000-0000-000000000001").unwrap();
    let (node, _reader) = start_node(None).await;
    node.renew_session(&Principal::Agent, session).await.unwrap();
    assert_eq!(node.renewals().take_renewed_sessions(), BTreeSet::from([session]));
    node.shutdown().await.unwrap();
    assert_eq!(node.renew_session(&Principal::Agent, session).await, Err(ProposeError::Stopping));
    let (publisher, _reader) = view_channel();
    let alone =
        start(RaftOptions { bootstrap: false, ..test_options(None) }, publisher).await.unwrap();
    assert_eq!(alone.renew_session(&Principal::Agent, session).await, Err(ProposeError::NoLeader));
    assert_eq!(alone.renewals().take_renewed_sessions(), BTreeSet::new());
    alone.shutdown().await.unwrap();
}

#[tokio::test]
async fn sole_voter_leads_at_once_and_reads_its_write() {
    let (node, reader) = start_node(None).await;
    assert!(reader.load().is_ready());
    assert!(node.cluster_status().is_leader);
    let Reply::Done(revision) = node.propose(&Principal::Agent, kv_set("a", "1")).await.unwrap()
    else {
        panic!()
    };
    assert_eq!(reader.load().kv_pair("a").unwrap().modify_revision, revision);
    for consistency in
        [ReadConsistency::Stale, ReadConsistency::Lease, ReadConsistency::Linearizable]
    {
        node.read_barrier(consistency).await.unwrap();
    }
    node.shutdown().await.unwrap();
    assert_eq!(
        node.propose(&Principal::Agent, kv_set("a", "2")).await,
        Err(ProposeError::Stopping)
    );
    assert_eq!(node.read_barrier(ReadConsistency::Lease).await, Err(ProposeError::Stopping));
}

#[tokio::test]
async fn server_without_bootstrap_stays_unready() {
    let (publisher, reader) = view_channel();
    let options = RaftOptions { bootstrap: false, ..test_options(None) };
    let node = start(options, publisher).await.unwrap();
    assert!(!reader.load().is_ready());
    let started = tokio::time::Instant::now();
    assert_eq!(
        node.propose(&Principal::Agent, kv_set("a", "1")).await,
        Err(ProposeError::NoLeader)
    );
    assert_eq!(node.read_barrier(ReadConsistency::Lease).await, Err(ProposeError::NoLeader));
    let waited = started.elapsed();
    assert!(Duration::from_millis(600) <= waited, "an election may be under way: {waited:?}");
    assert_eq!(node.read_barrier(ReadConsistency::Stale).await, Ok(()));
    assert_eq!(node.cluster_status().leader, None);
    let stop = async { node.shutdown().await.unwrap() };
    let (result, ()) = tokio::join!(node.propose(&Principal::Agent, kv_set("a", "1")), stop);
    let is_stopped = matches!(result, Err(ProposeError::Stopping | ProposeError::Unconfirmed(_)));
    assert!(is_stopped, "a stop does not wait for a leader: {result:?}");
}

#[tokio::test]
async fn oversized_command_is_rejected() {
    let (node, _) = start_node(None).await;
    let error = node
        .propose(&Principal::Agent, kv_set("a", &"x".repeat(COMMAND_BYTES_MAX)))
        .await
        .unwrap_err();
    assert!(matches!(error, ProposeError::TooLarge { .. }), "{error}");
    node.propose(&Principal::Agent, kv_set("a", &"x".repeat(COMMAND_BYTES_MAX - 100)))
        .await
        .unwrap();
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn writes_survive_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let (node, reader) = start_node(Some(dir.path())).await;
    write_keys(&node, 0..100).await;
    let cluster = node.cluster_status();
    let before = rows(&reader.load());
    node.shutdown().await.unwrap();
    let (node, reader) = start_node(Some(dir.path())).await;
    assert_eq!(rows(&reader.load()), before);
    assert_eq!(node.cluster_status().peers, cluster.peers);
    assert!(cluster.term < node.cluster_status().term);
    node.read_barrier(ReadConsistency::Linearizable).await.unwrap();
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn state_shrinks_while_the_end_of_a_burst_awaits_its_flush() {
    let dir = tempfile::tempdir().unwrap();
    let value = "x".repeat(300_000);
    let (node, _reader) = start_node(Some(dir.path())).await;
    for number in 0..100 {
        node.propose(&Principal::Agent, kv_set(&format!("k{number}"), &value)).await.unwrap();
    }
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(30)).await;
    let bytes = bytes_on_disk(&dir.path().join("state")).unwrap();
    assert!(bytes < 37_500_000, "30 MB of values take {bytes} bytes");
}

#[tokio::test]
async fn acknowledged_writes_survive_kill_9() {
    let dir = tempfile::tempdir().unwrap();
    let (node, reader) = start_node(Some(dir.path())).await;
    for round in 0..5 {
        write_keys(&node, round * 20..round * 20 + 20).await;
        let copy = tempfile::tempdir().unwrap();
        copy_dir(dir.path(), copy.path());
        let (restarted, restarted_reader) = start_node(Some(copy.path())).await;
        assert_eq!(rows(&restarted_reader.load()), rows(&reader.load()));
        assert_eq!(restarted.id(), node.id());
        restarted.shutdown().await.unwrap();
    }
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn state_survives_restart_after_log_purge() {
    let dir = tempfile::tempdir().unwrap();
    let (node, reader) = start_node(Some(dir.path())).await;
    let writes: Vec<_> = (0..3_000).map(|n| (n % 700, n)).collect();
    for chunk in writes.chunks(500) {
        let proposed = chunk.iter().map(|(key, n)| {
            node.propose(&Principal::Agent, kv_set(&format!("k{key}"), &n.to_string()))
        });
        futures_util::future::try_join_all(proposed).await.unwrap();
    }
    let purged = purge_log(&node).await;
    assert!(1_000 < purged, "{purged}");
    write_keys(&node, 0..10).await;
    let before = rows(&reader.load());
    let copy = tempfile::tempdir().unwrap();
    copy_dir(dir.path(), copy.path());
    node.shutdown().await.unwrap();
    for dir in [dir.path(), copy.path()] {
        let (node, reader) = start_node(Some(dir)).await;
        assert_eq!(rows(&reader.load()), before);
        assert_eq!(reader.load().find_violations(), Vec::<String>::new());
        write_keys(&node, 10..20).await;
        node.shutdown().await.unwrap();
    }
}

/// Triggers a snapshot, waits for the log to be purged, and returns the last purged index.
async fn purge_log(node: &RaftNode) -> u64 {
    use openraft::async_runtime::watch::WatchReceiver;
    node.consensus().raft.trigger().snapshot().await.unwrap();
    let mut metrics = node.consensus().raft.metrics();
    loop {
        let purged = metrics.borrow_watched().purged;
        if let Some(purged) = purged {
            return purged.index;
        }
        metrics.changed().await.unwrap();
    }
}

#[tokio::test]
async fn mirror_behind_purged_log_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _) = start_node(Some(dir.path())).await;
    for chunk in 0..4 {
        let proposed = (0..500)
            .map(|n| node.propose(&Principal::Agent, kv_set(&format!("k{n}"), &chunk.to_string())));
        futures_util::future::try_join_all(proposed).await.unwrap();
    }
    purge_log(&node).await;
    node.shutdown().await.unwrap();
    fs::remove_dir_all(dir.path().join("state")).unwrap();
    let error = start(test_options(Some(dir.path())), view_channel().0).await.err().unwrap();
    let message = format!("{error}: {}", std::error::Error::source(&error).unwrap());
    assert!(message.contains("/state` is damaged"), "{message}");
    assert!(
        message.contains("it ends at entry (none), but the log begins after entry"),
        "{message}"
    );
}

#[tokio::test]
async fn changed_address_updates_membership() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _) = start_node(Some(dir.path())).await;
    node.shutdown().await.unwrap();
    let address = SocketAddr::from(([127, 0, 0, 1], 9300));
    let moved = RaftOptions { address, ..test_options(Some(dir.path())) };
    let node = start(moved, view_channel().0).await.unwrap();
    assert_eq!(node.cluster_status().leader_address(), Some(address));
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn corrupt_journal_opens_intact_or_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _) = start_node(Some(dir.path())).await;
    write_keys(&node, 0..30).await;
    let acknowledged = node.cluster_status().last_log;
    let files = capture_dir(dir.path());
    node.shutdown().await.unwrap();

    let is_journal = |file: &&CapturedFile| {
        file.path.starts_with("raft") && file.path.extension().is_some_and(|e| e == "jnl")
    };
    let journal = files.iter().find(is_journal).unwrap();
    let mut intact = 0;
    let mut rejected = 0;
    for step in 0..40 {
        let at = journal.bytes.len() * step / 40;
        for corruption in [Corruption::FlipByte, Corruption::Truncate, Corruption::ZeroPage] {
            let copy = tempfile::tempdir().unwrap();
            for file in &files {
                file.write_to(copy.path());
            }
            corruption.apply(journal, at).write_to(copy.path());
            match DataDir::open(copy.path()).and_then(|data_dir| data_dir.open_log()) {
                Ok(log) => {
                    let last = log.extent.last.map_or(0, |last| last.index);
                    assert!(
                        acknowledged <= last,
                        "{corruption:?} at {at} lost entries after {last}"
                    );
                    intact += 1;
                }
                Err(_error) => rejected += 1,
            }
        }
    }
    // The node must refuse to start from nearly all corrupted copies of the data dir. Otherwise the
    // test has corrupted only unused bytes.
    assert!(100 < rejected, "only {rejected} rejected, {intact} intact");
}

#[derive(Debug)]
enum Corruption {
    FlipByte,
    Truncate,
    ZeroPage,
}

impl Corruption {
    fn apply(&self, file: &CapturedFile, at: usize) -> CapturedFile {
        let CapturedFile { path, mut bytes, mut length } = CapturedFile {
            path: file.path.clone(),
            bytes: file.bytes.clone(),
            length: file.length,
        };
        match self {
            Self::FlipByte => bytes[at] ^= 0x55,
            Self::Truncate => {
                bytes.truncate(at);
                length = at as u64;
            }
            Self::ZeroPage => bytes.iter_mut().skip(at).take(4096).for_each(|byte| *byte = 0),
        }
        CapturedFile { path, bytes, length }
    }
}

/// A log backend that calls a hook before each write.
struct HookedBackend<F> {
    inner: DiskLogBackend,
    before_write: F,
}

impl<F: FnMut() -> io::Result<()> + Send + 'static> LogBackend for HookedBackend<F> {
    fn write(&mut self, group: &CommitGroup) -> io::Result<()> {
        (self.before_write)()?;
        self.inner.write(group)
    }
    fn truncate(&mut self, from: u64) -> io::Result<()> {
        (self.before_write)()?;
        self.inner.truncate(from)
    }
    fn delete_purged(&mut self, range: Range<u64>) -> io::Result<()> {
        (self.before_write)()?;
        self.inner.delete_purged(range)
    }
    fn watermark(&self) -> DurableMarks {
        self.inner.watermark()
    }
    fn write_watermark(&mut self, marks: DurableMarks) -> io::Result<()> {
        self.inner.write_watermark(marks)
    }
    fn sync_watermark(&mut self) -> io::Result<()> {
        self.inner.sync_watermark()
    }
}

/// Starts a node whose log calls `before_write` before each write.
pub(super) async fn start_with_write_hook(
    dir: &Path,
    before_write: impl FnMut() -> io::Result<()> + Send + 'static,
) -> (RaftNode, ViewReader) {
    let health = Arc::new(DiskHealth::new(Some(dir.to_owned()), 0));
    let data_dir = DataDir::open(dir).unwrap();
    let spawn_writer = |OpenedLog { db, journal, meta, extent, .. }: OpenedLog, health| {
        LogStore::on_disk(
            db,
            (meta, extent),
            HookedBackend { inner: journal, before_write },
            health,
        )
    };
    let storage = open_storage(data_dir, Arc::clone(&health), None, spawn_writer).unwrap();
    let (publisher, reader) = view_channel();
    (
        Box::pin(start_with_storage(test_options(None), publisher, health, storage)).await.unwrap(),
        reader,
    )
}

/// Starts a node whose log writes fail while `is_broken` is set.
pub(super) async fn start_with_failing_disk(
    dir: &Path,
    is_broken: &Arc<AtomicBool>,
) -> (RaftNode, ViewReader) {
    let is_broken = Arc::clone(is_broken);
    let before_write = move || {
        let is_broken = is_broken.load(Ordering::Acquire);
        if is_broken { Err(io::Error::other("input/output error")) } else { Ok(()) }
    };
    start_with_write_hook(dir, before_write).await
}

#[tokio::test]
async fn cancelled_command_holds_permits_until_applied() {
    let dir = tempfile::tempdir().unwrap();
    let (release, released) = mpsc::channel::<()>();
    let is_slow = Arc::new(AtomicBool::new(false));
    let slow = Arc::clone(&is_slow);
    let before_write = move || {
        // Block until the test drops the sender.
        let _ = slow.load(Ordering::Acquire).then(|| released.recv());
        Ok(())
    };
    let (node, reader) = start_with_write_hook(dir.path(), before_write).await;
    is_slow.store(true, Ordering::Release);
    let mut proposed = node.propose(&Principal::Agent, kv_set("a", &"x".repeat(100_000)));
    assert!(futures_util::poll!(&mut proposed).is_pending());
    drop(proposed);
    assert!(node.inner.command_permits.available_permits() < PROPOSED_BYTES_MAX - 100_000);
    drop(release);
    let all = u32::try_from(PROPOSED_BYTES_MAX).unwrap();
    drop(node.inner.command_permits.acquire_many(all).await.unwrap());
    assert!(reader.load().kv_pair("a").is_some());
    node.shutdown().await.unwrap();
}

/// Starts a node, writes three keys, and pauses the clock. Further log writes hang until the
/// returned sender is dropped.
async fn start_with_hanging_disk(dir: &Path) -> (RaftNode, ViewReader, mpsc::Sender<()>) {
    let (release, released) = mpsc::channel::<()>();
    let is_stuck = Arc::new(AtomicBool::new(false));
    let stuck = Arc::clone(&is_stuck);
    let before_write = move || {
        // Block until the test drops the sender.
        let _ = stuck.load(Ordering::Acquire).then(|| released.recv());
        Ok(())
    };
    let (node, reader) = start_with_write_hook(dir, before_write).await;
    write_keys(&node, 0..3).await;
    is_stuck.store(true, Ordering::Release);
    tokio::time::pause();
    (node, reader, release)
}

#[tokio::test]
async fn hung_disk_rejects_writes_until_it_recovers() {
    let dir = tempfile::tempdir().unwrap();
    let (node, reader, release) = start_with_hanging_disk(dir.path()).await;
    let message =
        "the disk did not answer for 60 s; reads continue, writes resume as soon as it answers";
    let rejected = ProposeError::Storage(message.to_owned());
    // The write's outcome is reported as unknown rather than as a failure, because the hung disk
    // may still complete it.
    let unconfirmed = ProposeError::Unconfirmed(rejected.to_string());
    assert_eq!(node.propose(&Principal::Agent, kv_set("lost", "x")).await, Err(unconfirmed));
    assert_eq!(node.propose(&Principal::Agent, kv_set("a", "1")).await, Err(rejected));
    assert_eq!(reader.load().kv_keys().count(), 3);
    assert_eq!(node.read_barrier(ReadConsistency::Linearizable).await, Ok(()));
    assert!(
        !*node.subscribe_should_redirect_clients().borrow(),
        "client agents have no other server"
    );
    tokio::time::resume();
    drop(release);
    let recovered = async {
        while node.inner.health.is_failed_or_stalled() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), recovered).await.expect("the stall ends");
    write_keys(&node, 3..6).await;
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn hung_disk_does_not_block_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _reader, _release) = start_with_hanging_disk(dir.path()).await;
    node.shutdown().await.unwrap_err();
    assert!(DataDir::open(dir.path()).is_err(), "the log thread still uses the data dir");
}

#[tokio::test]
async fn failed_disk_rejects_writes_but_serves_reads() {
    let dir = tempfile::tempdir().unwrap();
    let is_broken = Arc::new(AtomicBool::new(false));
    let (node, reader) = start_with_failing_disk(dir.path(), &is_broken).await;
    write_keys(&node, 0..3).await;
    is_broken.store(true, Ordering::Release);
    let message = "a write to the log failed: input/output error; reads continue, writes resume only after a restart";
    let rejected = ProposeError::Storage(message.to_owned());
    let proposed = futures_util::future::join_all(
        (0..8).map(|n| node.propose(&Principal::Agent, kv_set(&format!("lost{n}"), "x"))),
    );
    let unconfirmed = ProposeError::Unconfirmed(rejected.to_string());
    assert_eq!(proposed.await, vec![Err(unconfirmed); 8]);
    // Even if the disk recovers, writes are rejected until the agent restarts.
    is_broken.store(false, Ordering::Release);
    assert_eq!(node.propose(&Principal::Agent, kv_set("a", "1")).await, Err(rejected));
    assert_eq!(reader.load().kv_keys().count(), 3);
    for consistency in
        [ReadConsistency::Stale, ReadConsistency::Lease, ReadConsistency::Linearizable]
    {
        assert_eq!(node.read_barrier(consistency).await, Ok(()));
    }
    assert_eq!((node.cluster_status().leader, node.cluster_status().is_leader), (None, false));
    node.shutdown().await.unwrap();
    let (node, reader) = start_node(Some(dir.path())).await;
    assert_eq!(reader.load().kv_keys().count(), 3);
    write_keys(&node, 3..6).await;
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn database_panic_fails_pending_writes() {
    let dir = tempfile::tempdir().unwrap();
    let is_broken = Arc::new(AtomicBool::new(false));
    let broken = Arc::clone(&is_broken);
    let before_write = move || {
        assert!(!broken.load(Ordering::Acquire), "a journal that makes no sense");
        Ok(())
    };
    let (node, reader) = start_with_write_hook(dir.path(), before_write).await;
    write_keys(&node, 0..3).await;
    is_broken.store(true, Ordering::Release);
    let result = tokio::time::timeout(
        Duration::from_secs(10),
        node.propose(&Principal::Agent, kv_set("lost", "x")),
    )
    .await;
    let error = result.expect("the write should fail without timing out").unwrap_err().to_string();
    assert!(error.contains("a journal that makes no sense"), "{error}");
    assert_eq!(reader.load().kv_keys().count(), 3);
    assert_eq!(node.read_barrier(ReadConsistency::Linearizable).await, Ok(()));
    node.shutdown().await.unwrap();
    let (node, reader) = start_node(Some(dir.path())).await;
    assert_eq!(reader.load().kv_keys().count(), 3);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn disk_failure_at_startup_still_serves_reads() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _) = start_node(Some(dir.path())).await;
    write_keys(&node, 0..3).await;
    node.shutdown().await.unwrap();
    let (node, reader) =
        start_with_failing_disk(dir.path(), &Arc::new(AtomicBool::new(true))).await;
    assert_eq!(reader.load().kv_keys().count(), 3);
    assert!(reader.load().is_ready());
    assert!(matches!(
        node.propose(&Principal::Agent, kv_set("a", "1")).await,
        Err(ProposeError::Storage(_))
    ));
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn full_disk_rejects_writes_before_failing() {
    let dir = tempfile::tempdir().unwrap();
    let health = Arc::new(DiskHealth::new(Some(dir.path().to_owned()), u64::MAX));
    let data_dir = DataDir::open(dir.path()).unwrap();
    let storage = open_storage(data_dir, Arc::clone(&health), None, spawn_log_writer).unwrap();
    let (publisher, reader) = view_channel();
    let node =
        Box::pin(start_with_storage(test_options(None), publisher, health, storage)).await.unwrap();
    let error = node.propose(&Principal::Agent, kv_set("a", "1")).await.unwrap_err().to_string();
    assert!(error.starts_with("this server does not accept writes: disk is full: "), "{error}");
    assert!(error.ends_with(" MiB free, 17592186044415 MiB needed"), "{error}");
    assert!(reader.load().is_ready());
    assert_eq!(node.read_barrier(ReadConsistency::Linearizable).await, Ok(()));
    node.shutdown().await.unwrap();
}
