//! The start: open, compare, read, catch up, publish.

use std::collections::BTreeMap;
use std::io;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::thread;

use arc_swap::ArcSwap;
use lictor_state::cluster::SessionRenewals;
use lictor_state::publish::ViewPublisher;
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::raft::cluster_id::ClusterIdStore;
use crate::raft::config::RaftTiming;
use crate::raft::data_dir::{DataDir, OpenedLog, random_node_id};
use crate::raft::error::{CorruptionError, RaftNodeError};
use crate::raft::health::{DiskHealth, FREE_BYTES_MIN};
use crate::raft::log::LogStore;
use crate::raft::network::PeerNetwork;
use crate::raft::node::bootstrap::ClusterBootstrapper;
use crate::raft::node::consensus::Consensus;
use crate::raft::node::contact::ContactTracker;
use crate::raft::node::monitor::PeerMonitor;
use crate::raft::node::shedding::LoadShedding;
use crate::raft::node::snapshot::SnapshotReceiver;
use crate::raft::node::{RaftNode, RaftNodeInner, RaftOptions, new_command_permits};
use crate::raft::recovery::apply_peers_file;
use crate::raft::state_machine::mirror::CatalogMirror;
use crate::raft::state_machine::mirror_writer::MirrorWriter;
use crate::raft::state_machine::state::Replica;
use crate::raft::types::PeerNode;

/// Opens (or creates) log and mirror, publishes what they hold, takes part in the cluster.
///
/// A sole voter leads, and shows everything that was acknowledged, when this returns. One of several servers publishes
/// its catalog once a leader has brought it up to date.
///
/// # Errors
/// [`RaftNodeError`], where the data dir does not hold what was acknowledged.
pub async fn start(
    mut options: RaftOptions,
    publisher: ViewPublisher,
) -> Result<RaftNode, RaftNodeError> {
    let data_dir = options.data_dir.take();
    let path = data_dir.as_ref().map(|data_dir| data_dir.path().to_owned());
    let health = Arc::new(DiskHealth::new(path, FREE_BYTES_MIN));
    let storage = match data_dir {
        None => memory_storage(&health),
        Some(data_dir) => open_storage_async(apply_peers_file(data_dir).await?, &health).await?,
    };
    Box::pin(start_with_storage(options, publisher, health, storage)).await
}

/// What is opened before openraft starts.
pub(in crate::raft) struct RaftStorage {
    /// The number of this peer.
    pub(in crate::raft) id: u64,
    /// The cluster that it belongs to.
    pub(in crate::raft) cluster: Arc<ClusterIdStore>,
    pub(in crate::raft) data_dir: Option<DataDir>,
    pub(in crate::raft) log: LogStore,
    /// The state that the mirror holds.
    pub(in crate::raft) state: Replica,
    pub(in crate::raft) mirror_writer: Arc<MirrorWriter>,
}

fn memory_storage(health: &Arc<DiskHealth>) -> RaftStorage {
    let mirror_writer = Arc::new(MirrorWriter::new(None, Replica::default(), Arc::clone(health)));
    let (log, state) = (LogStore::in_memory(), Replica::default());
    RaftStorage {
        id: random_node_id(),
        cluster: Arc::default(),
        data_dir: None,
        log,
        state,
        mirror_writer,
    }
}

pub(super) async fn open_storage_async(
    data_dir: DataDir,
    health: &Arc<DiskHealth>,
) -> Result<RaftStorage, RaftNodeError> {
    let health = Arc::clone(health);
    let open = move || open_storage(data_dir, health, spawn_log_writer);
    tokio::task::spawn_blocking(open).await.map_err(consensus_error)?
}

/// Starts the thread of a log.
pub(in crate::raft) fn spawn_log_writer(
    opened: OpenedLog,
    health: Arc<DiskHealth>,
) -> io::Result<LogStore> {
    let OpenedLog { db, journal: backend, meta, extent, .. } = opened;
    LogStore::on_disk(db, (meta, extent), backend, health)
}

/// Opens what a data dir holds; `serve` has somebody write to the log.
pub(in crate::raft) fn open_storage(
    data_dir: DataDir,
    health: Arc<DiskHealth>,
    spawn_writer: impl FnOnce(OpenedLog, Arc<DiskHealth>) -> io::Result<LogStore>,
) -> Result<RaftStorage, RaftNodeError> {
    let path = data_dir.mirror_path();
    // A new database takes dozens of syncs and an old one is read whole, so the two are opened side by side.
    let (log, mirror) = thread::scope(|scope| {
        let mirror = scope.spawn(|| CatalogMirror::open(&path));
        (data_dir.open_log(), mirror.join().unwrap_or_else(|panic| resume_unwind(panic)))
    });
    let log = log?;
    let (id, purged) = (log.node_id, log.meta.purged);
    let (mirror, state) = match mirror {
        // The log still has everything that the mirror should hold.
        Err(error) if purged.is_none() && error.is_corruption() => {
            tracing::warn!(
                reason = format_error_sources(&error),
                "the state is damaged and made anew from the log; the old one is in `state.damaged`"
            );
            data_dir.quarantine_mirror()?;
            CatalogMirror::open(&path)?
        }
        opened => opened?,
    };
    let applied = state.position.applied;
    if let Some(purged) = purged
        && applied.map(|id| id.index) < Some(purged.index)
    {
        let applied = applied.map_or_else(|| "nothing".to_owned(), |id| id.index.to_string());
        let source = Box::new(CorruptionError::MirrorBehindLog { applied, purged: purged.index });
        return Err(RaftNodeError::CorruptMirror { path, source });
    }
    let log = spawn_writer(log, Arc::clone(&health)).map_err(RaftNodeError::SpawnThread)?;
    let mirror_writer = Arc::new(MirrorWriter::new(Some(mirror), state.clone(), health));
    let cluster = Arc::new(ClusterIdStore::open(data_dir.path().to_owned())?);
    Ok(RaftStorage { id, cluster, data_dir: Some(data_dir), log, state, mirror_writer })
}

/// Starts openraft on what was opened.
pub(in crate::raft) async fn start_with_storage(
    options: RaftOptions,
    publisher: ViewPublisher,
    health: Arc<DiskHealth>,
    mut storage: RaftStorage,
) -> Result<RaftNode, RaftNodeError> {
    let (id, data_dir) = (storage.id, storage.data_dir.take());
    let network =
        PeerNetwork::new(id, Arc::clone(&storage.cluster), Arc::clone(&options.transport));
    let publisher = Arc::new(publisher);
    let timing_min = RaftTiming::new(options.multiplier_min);
    let running =
        Consensus::start(storage, network.clone(), Arc::clone(&publisher), timing_min).await?;
    let local_node = PeerNode { name: options.node, address: options.address };
    let bootstrapper = ClusterBootstrapper::new(local_node.clone(), network.clone());
    let monitor = PeerMonitor::new(local_node.name.clone(), network.clone(), timing_min);
    let node = RaftNode {
        inner: Arc::new(RaftNodeInner {
            id,
            local_node,
            bootstrap: options.bootstrap,
            network,
            consensus: ArcSwap::from_pointee(running),
            restart_lock: tokio::sync::Mutex::default(),
            contact: ContactTracker::new(Instant::now()),
            lost_leader: Arc::default(),
            bootstrapper,
            membership_lock: Arc::default(),
            transfer_term: AtomicU64::new(0),
            snapshots: SnapshotReceiver::default(),
            monitor,
            publisher,
            health,
            shedding: LoadShedding::new(),
            is_on_disk: data_dir.is_some(),
            data_dir: Mutex::new(data_dir),
            command_permits: new_command_permits(),
            is_stopping: AtomicBool::new(false),
            leader_timeout: options.leader_timeout,
            clock: options.clock,
            renewals: SessionRenewals::default(),
            tasks: Mutex::default(),
            terminated: CancellationToken::new(),
        }),
    };
    let result = activate(&node).await;
    if result.is_err() && node.shutdown().await.is_err() {
        tracing::warn!("a start that failed could not close its files");
    }
    result?;
    node.spawn_background_tasks();
    Ok(node)
}

/// Founds a cluster where that is due, catches up as far as this peer can alone, and publishes. Then silence starts
/// elections: one that began beside the first would only disturb it.
pub(super) async fn activate(node: &RaftNode) -> Result<(), RaftNodeError> {
    let running = node.consensus();
    let result = initialize_and_publish(node, &running).await;
    running.enable_elections(&node.inner.membership_lock);
    result
}

async fn initialize_and_publish(node: &RaftNode, running: &Consensus) -> Result<(), RaftNodeError> {
    let RaftNodeInner { id, local_node, bootstrap, .. } = &*node.inner;
    let (raft, voters) = (&running.raft, &running.initial_voters);
    let is_new = voters.is_empty();
    if (is_new && !bootstrap) || voters.iter().any(|voter| voter != id) {
        node.inner.contact.schedule_publishing(running, !is_new);
        return Ok(());
    }
    // Whoever founds a cluster gives it its name. Data dirs of the first versions do not have it yet.
    node.inner.network.cluster.get_or_persist(*id).await?;
    let mut is_elected = false;
    if is_new {
        match raft.initialize(BTreeMap::from([(*id, local_node.clone())])).await {
            // openraft begins the election itself; a second one would only disturb it.
            Ok(()) => is_elected = true,
            // Entries without a membership: a leader told them, so there is a cluster already.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(RaftError::APIError(error)) => return Err(consensus_error(error)),
            // The disk failed: what is there is published all the same.
            Err(RaftError::Fatal(error)) => {
                tracing::error!(error = %error, "cannot found a cluster");
            }
        }
    }
    if !is_elected {
        // Nobody else can win: no reason to wait for a timeout.
        let _ = raft.trigger().elect(false).await;
    }
    wait_until_applied(node, running).await;
    update_local_address(node, running).await;
    match running.start_publishing().await {
        Ok(()) => Ok(()),
        // The consensus is down, but what was agreed on before is there to be read.
        Err(_) if node.inner.health.has_failed() => {
            node.inner.publisher.replace(running.mirror_writer.latest_replica().view());
            Ok(())
        }
        Err(error) => Err(consensus_error(error)),
    }
}

/// Waits until everything in the log is applied, or never will be.
async fn wait_until_applied(node: &RaftNode, consensus: &Consensus) {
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

/// Tells the cluster of one that its member is called otherwise, or reached elsewhere, than before.
async fn update_local_address(node: &RaftNode, running: &Consensus) {
    let RaftNodeInner { id, local_node, .. } = &*node.inner;
    let stored = node.metrics().membership_config.get_node(id).cloned();
    if stored.is_none_or(|stored| stored == *local_node) {
        return;
    }
    let change = ChangeMembers::SetNodes(BTreeMap::from([(*id, local_node.clone())]));
    if let Err(error) = running.raft.change_membership(change, true).await {
        tracing::warn!(error = %error, "the cluster still knows this server under its old address");
    }
}

/// The reasons of a fault, on one line. Its own text is for those who have to give up.
fn format_error_sources(error: &RaftNodeError) -> String {
    let sources = std::iter::successors(std::error::Error::source(error), |error| error.source());
    sources.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

pub(super) fn consensus_error(
    error: impl std::error::Error + Send + Sync + 'static,
) -> RaftNodeError {
    RaftNodeError::Consensus(Box::new(error))
}
