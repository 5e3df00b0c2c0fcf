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

use crate::raft::cluster_id::ClusterId;
use crate::raft::config::Pace;
use crate::raft::data_dir::{DataDir, OpenLog, new_node_id};
use crate::raft::fault::{DamageFault, RaftFault};
use crate::raft::health::{FREE_BYTES_MIN, Health};
use crate::raft::log::LogStore;
use crate::raft::machine::keeper::Keeper;
use crate::raft::machine::mirror::Mirror;
use crate::raft::machine::state::Replica;
use crate::raft::network::Network;
use crate::raft::node::consensus::Consensus;
use crate::raft::node::contact::Contact;
use crate::raft::node::founding::ClusterFormation;
use crate::raft::node::monitor::PeerMonitor;
use crate::raft::node::shedding::LoadShedding;
use crate::raft::node::snapshot::SnapshotReceiver;
use crate::raft::node::{Inner, RaftNode, RaftOptions, proposing_room};
use crate::raft::recovery::obey_peers_file;
use crate::raft::types::PeerNode;

/// Opens (or creates) log and mirror, publishes what they hold, takes part in the cluster.
///
/// A sole voter leads, and shows everything that was acknowledged, when this returns. One of several servers publishes
/// its catalog once a leader has brought it up to date.
///
/// # Errors
/// [`RaftFault`], where the data dir does not hold what was acknowledged.
pub async fn start(
    mut options: RaftOptions,
    publisher: ViewPublisher,
) -> Result<RaftNode, RaftFault> {
    let home = options.data_dir.take();
    let counted = home.as_ref().map(|home| home.path().to_owned());
    let health = Arc::new(Health::new(counted, FREE_BYTES_MIN));
    let parts = match home {
        None => in_memory(&health),
        Some(home) => open_in_background(obey_peers_file(home).await?, &health).await?,
    };
    Box::pin(run(options, publisher, health, parts)).await
}

/// What is opened before openraft starts.
pub(in crate::raft) struct Parts {
    /// The number of this peer.
    pub(in crate::raft) id: u64,
    /// The cluster that it belongs to.
    pub(in crate::raft) cluster: Arc<ClusterId>,
    pub(in crate::raft) home: Option<DataDir>,
    pub(in crate::raft) log: LogStore,
    /// The state that the mirror holds.
    pub(in crate::raft) state: Replica,
    pub(in crate::raft) keeper: Arc<Keeper>,
}

fn in_memory(health: &Arc<Health>) -> Parts {
    let keeper = Arc::new(Keeper::new(None, Replica::default(), Arc::clone(health)));
    let (log, state) = (LogStore::in_memory(), Replica::default());
    Parts { id: new_node_id(), cluster: Arc::default(), home: None, log, state, keeper }
}

pub(super) async fn open_in_background(
    home: DataDir,
    health: &Arc<Health>,
) -> Result<Parts, RaftFault> {
    let health = Arc::clone(health);
    let open = move || on_disk(home, health, serve);
    tokio::task::spawn_blocking(open).await.map_err(consensus)?
}

/// Starts the thread of a log.
pub(in crate::raft) fn serve(opened: OpenLog, health: Arc<Health>) -> io::Result<LogStore> {
    let OpenLog { disk, journal, meta, extent, .. } = opened;
    LogStore::on_disk(disk, (meta, extent), journal, health)
}

/// Opens what a data dir holds; `serve` has somebody write to the log.
pub(in crate::raft) fn on_disk(
    home: DataDir,
    health: Arc<Health>,
    serve: impl FnOnce(OpenLog, Arc<Health>) -> io::Result<LogStore>,
) -> Result<Parts, RaftFault> {
    let path = home.mirror_path();
    // A new database takes dozens of syncs and an old one is read whole, so the two are opened side by side.
    let (log, mirror) = thread::scope(|scope| {
        let mirror = scope.spawn(|| Mirror::open(&path));
        (home.open_log(), mirror.join().unwrap_or_else(|panic| resume_unwind(panic)))
    });
    let log = log?;
    let (id, purged) = (log.node_id, log.meta.purged);
    let (mirror, state) = match mirror {
        // The log still has everything that the mirror should hold.
        Err(fault) if purged.is_none() && fault.is_damage() => {
            tracing::warn!(
                reason = reasons(&fault),
                "the state is damaged and made anew from the log; the old one is in `state.damaged`"
            );
            home.set_mirror_aside()?;
            Mirror::open(&path)?
        }
        opened => opened?,
    };
    let applied = state.position.applied;
    if let Some(purged) = purged
        && applied.map(|id| id.index) < Some(purged.index)
    {
        let applied = applied.map_or_else(|| "nothing".to_owned(), |id| id.index.to_string());
        let source = Box::new(DamageFault::Behind { applied, purged: purged.index });
        return Err(RaftFault::Mirror { path, source });
    }
    let log = serve(log, Arc::clone(&health)).map_err(RaftFault::Thread)?;
    let keeper = Arc::new(Keeper::new(Some(mirror), state.clone(), health));
    let cluster = Arc::new(ClusterId::open(home.path().to_owned())?);
    Ok(Parts { id, cluster, home: Some(home), log, state, keeper })
}

/// Starts openraft on what was opened.
pub(in crate::raft) async fn run(
    options: RaftOptions,
    publisher: ViewPublisher,
    health: Arc<Health>,
    mut parts: Parts,
) -> Result<RaftNode, RaftFault> {
    let (id, home) = (parts.id, parts.home.take());
    let network = Network::new(id, Arc::clone(&parts.cluster), Arc::clone(&options.transport));
    let publisher = Arc::new(publisher);
    let pace_min = Pace::new(options.pace_min);
    let running =
        Consensus::start(parts, network.clone(), Arc::clone(&publisher), pace_min).await?;
    let own = PeerNode { name: options.node, address: options.address };
    let formation = ClusterFormation::new(own.clone(), network.clone());
    let monitor = PeerMonitor::new(own.name.clone(), network.clone(), pace_min);
    let node = RaftNode {
        inner: Arc::new(Inner {
            id,
            own,
            bootstrap: options.bootstrap,
            network,
            consensus: ArcSwap::from_pointee(running),
            restarting: tokio::sync::Mutex::default(),
            contact: Contact::new(Instant::now()),
            lost_leader: Arc::default(),
            formation,
            changing: Arc::default(),
            handing_over: AtomicU64::new(0),
            snapshots: SnapshotReceiver::default(),
            monitor,
            publisher,
            health,
            shedding: LoadShedding::new(),
            is_on_disk: home.is_some(),
            home: Mutex::new(home),
            room: proposing_room(),
            is_stopping: AtomicBool::new(false),
            leader_hold: options.leader_hold,
            clock: options.clock,
            renewals: SessionRenewals::default(),
            tasks: Mutex::default(),
            ended: CancellationToken::new(),
        }),
    };
    let result = take_part(&node).await;
    if result.is_err() && node.shutdown().await.is_err() {
        tracing::warn!("a start that failed could not close its files");
    }
    result?;
    node.watch();
    Ok(node)
}

/// Founds a cluster where that is due, catches up as far as this peer can alone, and publishes. Then silence starts
/// elections: one that began beside the first would only disturb it.
pub(super) async fn take_part(node: &RaftNode) -> Result<(), RaftFault> {
    let running = node.consensus();
    let taken = take_part_in(node, &running).await;
    running.take_part(&node.inner.changing);
    taken
}

async fn take_part_in(node: &RaftNode, running: &Consensus) -> Result<(), RaftFault> {
    let Inner { id, own, bootstrap, .. } = &*node.inner;
    let (raft, voters) = (&running.raft, &running.voters);
    let is_new = voters.is_empty();
    if (is_new && !bootstrap) || voters.iter().any(|voter| voter != id) {
        node.inner.contact.open_later(running, !is_new);
        return Ok(());
    }
    // Whoever founds a cluster gives it its name. Data dirs of the first versions do not have it yet.
    node.inner.network.cluster.adopt(*id).await?;
    let mut is_elected = false;
    if is_new {
        match raft.initialize(BTreeMap::from([(*id, own.clone())])).await {
            // openraft begins the election itself; a second one would only disturb it.
            Ok(()) => is_elected = true,
            // Entries without a membership: a leader told them, so there is a cluster already.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(RaftError::APIError(fault)) => return Err(consensus(fault)),
            // The disk failed: what is there is published all the same.
            Err(RaftError::Fatal(fault)) => {
                tracing::error!(error = %fault, "cannot found a cluster");
            }
        }
    }
    if !is_elected {
        // Nobody else can win: no reason to wait for a timeout.
        let _ = raft.trigger().elect(false).await;
    }
    catch_up(node, running).await;
    follow_address(node, running).await;
    match running.open().await {
        Ok(()) => Ok(()),
        // The consensus is down, but what was agreed on before is there to be read.
        Err(_) if node.inner.health.has_failed() => {
            node.inner.publisher.replace(running.keeper.state().view());
            Ok(())
        }
        Err(fault) => Err(consensus(fault)),
    }
}

/// Waits until everything in the log is applied, or never will be.
async fn catch_up(node: &RaftNode, consensus: &Consensus) {
    let mut metrics = consensus.watched.clone();
    loop {
        let is_done = {
            let now = metrics.borrow_watched();
            let committed = now.cluster_committed.map(|id| id.index);
            let is_agreed = committed.is_some() && now.last_log_index <= committed;
            let is_applied = committed <= now.last_applied.map(|id| id.index);
            now.running_state.is_err() || (is_agreed && is_applied)
        };
        if is_done || node.inner.health.has_failed() {
            return;
        }
        tokio::select! {
            biased;
            () = consensus.ended.cancelled() => return,
            changed = metrics.changed() => if changed.is_err() { return },
        }
    }
}

/// Tells the cluster of one that its member is called otherwise, or reached elsewhere, than before.
async fn follow_address(node: &RaftNode, running: &Consensus) {
    let Inner { id, own, .. } = &*node.inner;
    let known = node.metrics().membership_config.get_node(id).cloned();
    if known.is_none_or(|known| known == *own) {
        return;
    }
    let change = ChangeMembers::SetNodes(BTreeMap::from([(*id, own.clone())]));
    if let Err(fault) = running.raft.change_membership(change, true).await {
        tracing::warn!(error = %fault, "the cluster still knows this server under its old address");
    }
}

/// The reasons of a fault, on one line. Its own text is for those who have to give up.
fn reasons(fault: &RaftFault) -> String {
    let reasons = std::iter::successors(std::error::Error::source(fault), |fault| fault.source());
    reasons.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

pub(super) fn consensus(fault: impl std::error::Error + Send + Sync + 'static) -> RaftFault {
    RaftFault::Consensus(Box::new(fault))
}
