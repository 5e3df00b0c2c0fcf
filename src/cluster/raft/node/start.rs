//! Starts a Raft node: opens and verifies its storage, applies the log, and makes the catalog
//! visible to readers.

use std::collections::BTreeMap;
use std::io;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread;

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use lictor_base::util::error_chain::causes;
use lictor_state::cluster::SessionRenewals;
use lictor_state::publish::ViewPublisher;
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::raft::cluster_id::ClusterIdStore;
use crate::raft::config::RaftTiming;
use crate::raft::data_dir::{DataDir, OpenedLog, random_node_id};
use crate::raft::error::{CorruptionError, RaftNodeError};
use crate::raft::health::{DiskHealth, FREE_BYTES_MIN};
use crate::raft::key_history::{KeyHistory, KeyHistoryOptions, remove_key_history};
use crate::raft::log::LogStore;
use crate::raft::network::PeerNetwork;
use crate::raft::node::bootstrap::ClusterBootstrapper;
use crate::raft::node::consensus::Consensus;
use crate::raft::node::contact::ContactTracker;
use crate::raft::node::monitor::PeerMonitor;
use crate::raft::node::progress::WriteCounters;
use crate::raft::node::quorum_record::QuorumRecord;
use crate::raft::node::shedding::LoadShedding;
use crate::raft::node::snapshot::SnapshotReceiver;
use crate::raft::node::stored_age::StoredAge;
use crate::raft::node::succession::QuorumAge;
use crate::raft::node::{RaftNode, RaftNodeInner, RaftOptions, new_command_permits};
use crate::raft::recovery::apply_peers_file;
use crate::raft::state_machine::mirror::CatalogMirror;
use crate::raft::state_machine::mirror_writer::MirrorWriter;
use crate::raft::state_machine::state::Replica;
use crate::raft::types::PeerNode;
use crate::raft_threads;

/// Opens or creates the log and the on-disk catalog, and starts a Raft node.
///
/// When this returns, a sole voter is the leader and has published all acknowledged writes. In a
/// multi-server cluster, the catalog is published once it has caught up with a leader.
///
/// The future is boxed, because the caller's crate would otherwise compile all of openraft again.
///
/// # Errors
/// Returns an error if the data dir is corrupt or has lost acknowledged data.
pub fn start(
    mut options: RaftOptions,
    publisher: ViewPublisher,
) -> BoxFuture<'static, Result<RaftNode, RaftNodeError>> {
    Box::pin(raft_threads::run(Box::pin(async move {
        let data_dir = options.data_dir.take();
        let path = data_dir.as_ref().map(|data_dir| data_dir.path().to_owned());
        let health = Arc::new(DiskHealth::new(path, FREE_BYTES_MIN));
        let history = options.key_history_options();
        let storage = match data_dir {
            None => create_memory_storage(&health, history),
            Some(data_dir) => {
                open_storage_async(apply_peers_file(data_dir).await?, &health, history).await?
            }
        };
        Box::pin(start_with_storage(options, publisher, health, storage)).await
    })))
}

/// The opened storage that openraft needs in order to start.
pub(in crate::raft) struct RaftStorage {
    /// This server's Raft ID.
    pub(in crate::raft) id: u64,
    pub(in crate::raft) cluster: Arc<ClusterIdStore>,
    /// `None` in memory. The simulator withholds it too, so that only a new process reopens the storage.
    pub(in crate::raft) data_dir: Option<DataDir>,
    /// `None` in memory.
    pub(in crate::raft) data_path: Option<PathBuf>,
    pub(in crate::raft) log: LogStore,
    /// The catalog and its log position, as loaded from disk.
    pub(in crate::raft) state: Replica,
    pub(in crate::raft) stored_age: StoredAge,
    pub(in crate::raft) mirror_writer: Arc<MirrorWriter>,
}

fn create_memory_storage(
    health: &Arc<DiskHealth>,
    history: Option<KeyHistoryOptions>,
) -> RaftStorage {
    let mirror_writer = MirrorWriter::new(None, Replica::default(), Arc::clone(health));
    let mirror_writer =
        Arc::new(mirror_writer.with_key_history(history.map(KeyHistory::in_memory)));
    let log = LogStore::in_memory();
    let state = Replica::default();
    RaftStorage {
        id: random_node_id(),
        cluster: Arc::default(),
        data_dir: None,
        data_path: None,
        log,
        state,
        stored_age: StoredAge::default(),
        mirror_writer,
    }
}

pub(super) async fn open_storage_async(
    data_dir: DataDir,
    health: &Arc<DiskHealth>,
    history: Option<KeyHistoryOptions>,
) -> Result<RaftStorage, RaftNodeError> {
    let health = Arc::clone(health);
    let open = move || open_storage(data_dir, health, history, spawn_log_writer);
    tokio::task::spawn_blocking(open).await.map_err(consensus_error)?
}

/// Starts the log thread for an opened log.
pub(in crate::raft) fn spawn_log_writer(
    opened: OpenedLog,
    health: Arc<DiskHealth>,
) -> io::Result<LogStore> {
    let OpenedLog { db, journal: backend, meta, extent, .. } = opened;
    LogStore::on_disk(db, (meta, extent), backend, health)
}

/// Opens the log and the catalog in a data dir. `spawn_writer` starts the thread or task that
/// writes the log.
pub(in crate::raft) fn open_storage(
    data_dir: DataDir,
    health: Arc<DiskHealth>,
    history: Option<KeyHistoryOptions>,
    spawn_writer: impl FnOnce(OpenedLog, Arc<DiskHealth>) -> io::Result<LogStore>,
) -> Result<RaftStorage, RaftNodeError> {
    data_dir.finish_discard()?;
    let path = data_dir.catalog_database_path();
    // Open the log database and the catalog database in parallel, because both are slow: creating
    // one takes dozens of syncs, and an existing one is read in full.
    let (log, mirror) = thread::scope(|scope| {
        let mirror = scope.spawn(|| CatalogMirror::open(&path));
        (data_dir.open_log(), mirror.join().unwrap_or_else(|panic| resume_unwind(panic)))
    });
    let log = log?;
    let id = log.node_id;
    let purged = log.meta.purged;
    let (mirror, state) = match mirror {
        // The log has never been purged, so the corrupt catalog can be rebuilt from it.
        Err(error) if purged.is_none() && error.is_corruption() => {
            let kept = data_dir.quarantine_corrupt_catalog()?;
            tracing::warn!(
                reason = format_error_sources(&error),
                "the state is damaged and will be rebuilt from the log; the old one is in {kept}"
            );
            CatalogMirror::open(&path)?
        }
        opened => opened?,
    };
    let applied = state.position.applied;
    if let Some(purged) = purged
        && applied.map(|id| id.index) < Some(purged.index)
    {
        let applied = applied.map_or_else(|| "(none)".to_owned(), |id| id.index.to_string());
        let source = Box::new(CorruptionError::MirrorBehindLog { applied, purged: purged.index });
        return Err(RaftNodeError::CorruptMirror { path, source });
    }
    let log = spawn_writer(log, Arc::clone(&health)).map_err(RaftNodeError::SpawnThread)?;
    let history = history.map(|options| {
        KeyHistory::on_disk(options, &state.catalog, (data_dir.path(), id), Arc::clone(&health))
    });
    if history.is_none() {
        remove_key_history(data_dir.path())?;
    }
    let mirror_writer = MirrorWriter::new(Some(mirror), state.clone(), health);
    let mirror_writer = Arc::new(mirror_writer.with_key_history(history));
    let cluster = Arc::new(ClusterIdStore::open(data_dir.path().to_owned())?);
    let stored_age = StoredAge::load(data_dir.path(), state.catalog.table_revisions().clock);
    let data_path = Some(data_dir.path().to_owned());
    let data_dir = Some(data_dir);
    Ok(RaftStorage { id, cluster, data_dir, data_path, log, state, stored_age, mirror_writer })
}

/// Starts a Raft node on storage that is already open.
pub(in crate::raft) async fn start_with_storage(
    options: RaftOptions,
    publisher: ViewPublisher,
    health: Arc<DiskHealth>,
    mut storage: RaftStorage,
) -> Result<RaftNode, RaftNodeError> {
    let id = storage.id;
    let data_dir = storage.data_dir.take();
    let data_path = storage.data_path.take();
    let key_history = options.key_history_options();
    let network =
        PeerNetwork::new(id, Arc::clone(&storage.cluster), Arc::clone(&options.transport));
    let publisher = Arc::new(publisher);
    let timing_min = RaftTiming::new(options.multiplier_min);
    let mut stored_age = std::mem::take(&mut storage.stored_age);
    let running =
        Box::pin(Consensus::start(storage, network.clone(), Arc::clone(&publisher), timing_min))
            .await?;
    let local_node = PeerNode { name: options.node, address: options.address };
    let bootstrapper = ClusterBootstrapper::new(local_node.clone(), network.clone());
    // A new server has no catalog, and that of a sole voter is always current.
    if running.initial_voters.iter().any(|voter| *voter != id) {
        stored_age.start((options.clock)());
    }
    let quorum_record = data_path.as_deref().map_or_default(QuorumRecord::load);
    let monitor =
        PeerMonitor::new(local_node.name.clone(), network.clone(), timing_min, data_path.clone());
    let node = RaftNode {
        inner: Arc::new(RaftNodeInner {
            id,
            local_node,
            bootstrap: options.bootstrap,
            network,
            consensus: ArcSwap::from_pointee(running),
            restart_lock: tokio::sync::Mutex::default(),
            contact: ContactTracker::new(Instant::now()),
            stored_age,
            quorum_age: QuorumAge::default(),
            quorum_record,
            data_path,
            is_diverged: tokio::sync::watch::Sender::new(false),
            lost_leader: Arc::default(),
            cut_off: tokio::sync::Notify::new(),
            leadership: tokio::sync::watch::Sender::default(),
            bootstrapper,
            membership_lock: Arc::default(),
            transfer_term: AtomicU64::new(0),
            snapshots: SnapshotReceiver::default(),
            monitor,
            progress: Mutex::default(),
            writes: WriteCounters::default(),
            publisher,
            health,
            shedding: LoadShedding::new(),
            is_on_disk: data_dir.is_some(),
            data_dir: Mutex::new(data_dir),
            command_permits: new_command_permits(),
            is_stopping: AtomicBool::new(false),
            leader_timeout: options.leader_timeout,
            clock: options.clock,
            key_history,
            tokens: options.tokens,
            renewals: SessionRenewals::default(),
            admit_forwarded_write: std::sync::OnceLock::new(),
            auditor: std::sync::OnceLock::new(),
            tasks: Mutex::default(),
            terminated: CancellationToken::new(),
        }),
    };
    node.inner.shedding.set_redirecting_clients(node.inner.lineage().is_superseded());
    let result = initialize_and_enable_elections(&node).await;
    if result.is_err() && node.shutdown().await.is_err() {
        tracing::warn!("cannot close the Raft files after a failed start");
    }
    result?;
    node.spawn_background_tasks();
    Ok(node)
}

/// Bootstraps the cluster if needed, applies as much of the log as possible without peers, and
/// publishes the catalog.
///
/// Timeout-driven elections are enabled last, so that they cannot disrupt the initial election.
pub(super) async fn initialize_and_enable_elections(node: &RaftNode) -> Result<(), RaftNodeError> {
    let running = node.consensus();
    let result = initialize_and_publish_catalog(node, &running).await;
    node.enable_elections();
    result
}

async fn initialize_and_publish_catalog(
    node: &RaftNode,
    running: &Consensus,
) -> Result<(), RaftNodeError> {
    let RaftNodeInner { id, local_node, bootstrap, .. } = &*node.inner;
    let raft = &running.raft;
    let voters = &running.initial_voters;
    let is_new = voters.is_empty();
    // A server that has discarded its log still has its vote, and belongs to a cluster.
    let may_bootstrap = *bootstrap && running.log.vote().is_none();
    if (is_new && !may_bootstrap) || voters.iter().any(|voter| voter != id) {
        node.inner.contact.schedule_catalog_publication(running, !is_new);
        if !is_new {
            wait_until_peers_reported(running).await;
        }
        return Ok(());
    }
    // The bootstrapping server's Raft ID becomes the cluster ID. This also adds the ID to data dirs
    // from early versions, which lack it.
    node.inner.network.cluster.get_or_persist_cluster_id(*id).await?;
    let mut is_elected = false;
    if is_new {
        match raft.initialize(BTreeMap::from([(*id, local_node.clone())])).await {
            // `initialize` starts an election itself, so do not trigger another one below.
            Ok(()) => is_elected = true,
            // The log has entries but no membership. They came from a leader, so a cluster already
            // exists.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(RaftError::APIError(error)) => return Err(consensus_error(error)),
            // The disk has failed. Continue, because openraft restarts once it works again.
            Err(RaftError::Fatal(error)) => {
                tracing::error!(error = %error, "cannot bootstrap a cluster");
            }
        }
    }
    if !is_elected {
        // A sole voter always wins, so there is no need to wait for the election timeout.
        let _ = raft.trigger().elect(false).await;
    }
    wait_until_log_applied(node, running).await;
    update_own_membership_entry(node, running).await;
    // After a disk failure, openraft may not have applied all acknowledged writes.
    if !node.inner.health.has_failed()
        && let Err(error) = running.start_publishing().await
        && !node.inner.health.has_failed()
    {
        return Err(consensus_error(error));
    }
    node.publish_stored_catalog_if_disk_failed().await;
    Ok(())
}

/// openraft's first metrics are empty, and the status would describe this server as a new one.
async fn wait_until_peers_reported(consensus: &Consensus) {
    let wait = consensus.raft.wait(None);
    let reported = wait.metrics(
        |it| it.running_state.is_err() || it.membership_config.nodes().next().is_some(),
        "the stored peers",
    );
    // The wait fails only if openraft has stopped.
    drop(consensus.stopped.run_until_cancelled(reported).await);
}

/// Waits until the whole log is applied, openraft stops or the disk fails.
async fn wait_until_log_applied(node: &RaftNode, consensus: &Consensus) {
    let mut metrics = consensus.metrics_rx.clone();
    loop {
        let is_done = {
            let now = metrics.borrow_watched();
            let committed = now.cluster_committed.map(|id| id.index);
            let is_committed = committed.is_some() && now.last_log_index <= committed;
            let is_applied = committed <= now.last_applied.map(|id| id.index);
            now.running_state.is_err() || (is_committed && is_applied)
        };
        if is_done || node.inner.health.has_failed() {
            return;
        }
        tokio::select! {
            biased;
            () = consensus.stopped.cancelled() => return,
            changed = metrics.changed() => if changed.is_err() { return },
        }
    }
}

/// Updates the membership of a single-server cluster if this server's name or address has changed.
async fn update_own_membership_entry(node: &RaftNode, running: &Consensus) {
    let RaftNodeInner { id, local_node, .. } = &*node.inner;
    let stored = node.metrics().membership_config.get_node(id).cloned();
    if stored.is_none_or(|stored| stored == *local_node) {
        return;
    }
    let change = ChangeMembers::SetNodes(BTreeMap::from([(*id, local_node.clone())]));
    if let Err(error) = running.raft.change_membership(change, true).await {
        tracing::warn!(error = %error, "cannot update this server's address in the Raft membership");
    }
}

/// Formats the causes of `error` on one line. Omits the message of `error` itself, because it
/// contains recovery advice that applies only if the server cannot start.
fn format_error_sources(error: &RaftNodeError) -> String {
    causes(error).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

pub(super) fn consensus_error(
    error: impl std::error::Error + Send + Sync + 'static,
) -> RaftNodeError {
    RaftNodeError::Consensus(Box::new(error))
}
