//! RaftOptions → a running member: opens log and mirror, founds a cluster where it may, proposes, confirms reads,
//! stops in order.

mod start;

mod consensus;

mod background;

pub(in crate::raft) mod retention;

mod leader_request;

mod propose;

mod levels;

mod command_queue;

mod lease;

mod rpc_handler;

mod contact;

mod failover;

mod shedding;

mod timing;

mod bootstrap;

mod peers;

mod monitor;

mod snapshot;

pub(in crate::raft) mod test_hooks;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use lictor_base::model::limits::PROPOSED_BYTES_MAX;
use lictor_base::model::lock::lock;
use lictor_base::model::name::NodeName;
use lictor_base::model::principal::Principal;
use lictor_base::model::session::SessionId;
use lictor_base::model::time::Now;
use lictor_state::catalog::{Command, Reply};
use lictor_state::cluster::{
    ClusterStatus, LeaderContact, PeerChange, PeerReport, ProposeError, ProposeFuture, Proposer,
    RaftPeer, ReadConsistency, RpcTransport, SessionRenewals,
};
use lictor_state::publish::ViewPublisher;
use openraft::RaftMetrics;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::raft::data_dir::DataDir;
use crate::raft::error::RaftNodeError;
use crate::raft::health::{DiskHealth, DiskRecovery};
use crate::raft::network::PeerNetwork;
use crate::raft::node::bootstrap::ClusterBootstrapper;
use crate::raft::node::consensus::Consensus;
use crate::raft::node::contact::ContactTracker;
use crate::raft::node::leader_request::RenewSessionRequest;
use crate::raft::node::monitor::PeerMonitor;
use crate::raft::node::peers::PeerChangeRequest;
use crate::raft::node::shedding::LoadShedding;
use crate::raft::node::snapshot::SnapshotReceiver;
#[cfg(test)]
pub(in crate::raft) use crate::raft::node::start::spawn_log_writer;
pub use crate::raft::node::start::start;
pub(in crate::raft) use crate::raft::node::start::{RaftStorage, open_storage, start_with_storage};
use crate::raft::node::test_hooks::RaftTestHooks;
use crate::raft::stall::with_disk_timeout;
use crate::raft::telemetry::record_consistent_read;
use crate::raft::types::{LogId, PeerNode, TypeConfig};

/// What a server needs to take part.
pub struct RaftOptions {
    /// Where log and mirror are kept; nothing is kept on disk without it (`-dev`).
    pub data_dir: Option<DataDir>,
    pub node: NodeName,
    /// The way to the other servers.
    pub transport: Arc<dyn RpcTransport>,
    /// Where the RPC of this server is reached.
    pub address: SocketAddr,
    /// Whether it may found a cluster of its own.
    pub bootstrap: bool,
    /// How long a write or a read waits for a leader before it is refused.
    pub leader_timeout: Duration,
    /// How many times as long as on a fast network heartbeats and elections take at least, from 1 to 10. On slow networks
    /// and disks they take longer by themselves.
    pub multiplier_min: u32,
    /// Says the moment, which commands are stamped with.
    pub clock: fn() -> Now,
}

/// A running member; clones are the same one.
#[derive(Clone)]
pub struct RaftNode {
    /// What all clones share.
    inner: Arc<RaftNodeInner>,
}

struct RaftNodeInner {
    /// The number of this peer.
    id: u64,
    /// Its name, and where its RPC is reached.
    local_node: PeerNode,
    /// Whether it may found a cluster of its own.
    bootstrap: bool,
    /// The way to the other servers.
    network: PeerNetwork,
    /// The consensus as it runs now: a bug ends it, and another one takes its place.
    consensus: ArcSwap<Consensus>,
    /// Held while that happens, and by the stop.
    restart_lock: tokio::sync::Mutex<()>,
    contact: ContactTracker,
    /// Wakes whoever looks for a leader whose connection broke.
    lost_leader: Arc<Notify>,
    bootstrapper: ClusterBootstrapper,
    /// Held while the servers are changed.
    membership_lock: Arc<tokio::sync::Mutex<()>>,
    /// The last term in which this server gave up the leadership.
    transfer_term: AtomicU64,
    snapshots: SnapshotReceiver,
    monitor: PeerMonitor,
    publisher: Arc<ViewPublisher>,
    /// Whether the disk can be written to.
    health: Arc<DiskHealth>,
    shedding: LoadShedding,
    /// The data dir, until it is unlocked.
    data_dir: Mutex<Option<DataDir>>,
    /// Whether there is one, from which the consensus can start again.
    is_on_disk: bool,
    /// Bytes that may be proposed at one time.
    command_permits: Arc<Semaphore>,
    /// Whether nothing is accepted any more.
    is_stopping: AtomicBool,
    /// How long a write or a read waits for a leader.
    leader_timeout: Duration,
    clock: fn() -> Now,
    /// Sessions that were renewed while this server leads.
    renewals: SessionRenewals,
    /// What runs until the stop.
    tasks: Mutex<JoinSet<()>>,
    /// Cancelled once the consensus works no more, and cannot start again in this process.
    terminated: CancellationToken,
}

impl RaftNode {
    /// The number of this peer.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.inner.id
    }

    /// The ID of this server's cluster, once it has one.
    #[must_use]
    pub fn cluster_id(&self) -> Option<u64> {
        self.inner.network.cluster.id()
    }

    /// Why this server has stopped applying the log, if it has.
    #[must_use]
    pub fn storage_error(&self) -> Option<ProposeError> {
        self.inner.health.write_error()
    }

    /// Whether there is room on the disk for writes.
    #[must_use]
    pub fn has_free_space(&self) -> bool {
        self.inner.health.has_free_space(0)
    }

    /// Says where servers are now, as the gossip knows it. Servers that all moved could not find each other by the
    /// addresses in their log. A server that is not named is where it was last, and else where the log says.
    pub fn update_peer_addresses(&self, servers: &[RaftPeer]) {
        // Two machines state one number where one is a copy of the other: the log says which of them is meant.
        let is_unique = |server: &&RaftPeer| {
            let same_id = servers.iter().filter(|other| other.id == server.id);
            same_id.count() == 1
        };
        let located = servers.iter().filter(is_unique).map(|server| (server.id, server.address));
        self.inner.network.addresses.send_if_modified(|addresses| {
            let moved =
                located.filter(|(id, address)| addresses.insert(*id, *address) != Some(*address));
            0 < moved.count()
        });
    }

    /// Begins a cluster of these servers, which are all that the gossip knows, this one among them. Those that know for
    /// how many to wait call this, and again whenever the gossip changes or it failed. The first in the list founds the
    /// cluster, the others are then part of it. Does nothing on a server that belongs to a cluster.
    ///
    /// # Errors
    /// [`ProposeError::Peers`], where another server does not take part, for instance because it belongs to a cluster; that
    /// cluster's leader has to add this server.
    pub async fn bootstrap_cluster(&self, servers: Vec<RaftPeer>) -> Result<(), ProposeError> {
        self.inner.bootstrapper.bootstrap(&self.inner.consensus, servers).await
    }

    /// Says that the connection to a server broke. If that server led and cannot be reached again, this one asks for an
    /// election when the leader's lease is over, without waiting for the silence that starts one otherwise.
    pub fn on_connection_lost(&self, id: u64) {
        let leader = self.inner.consensus.load().remote_leader(self.inner.id);
        if leader.is_some_and(|(leader, _)| leader == id) {
            self.inner.lost_leader.notify_one();
        }
    }

    /// Whether client agents should use another server: the disk of this one is stalled or has failed, and that of another
    /// voter works.
    #[must_use]
    pub fn subscribe_shedding(&self) -> watch::Receiver<bool> {
        self.inner.shedding.subscribe()
    }

    /// Sessions that are renewed while this server leads, for its timers.
    #[must_use]
    pub fn renewals(&self) -> SessionRenewals {
        self.inner.renewals.clone()
    }

    /// Stops in order: everything acknowledged is on disk afterwards, and the data dir is unlocked.
    ///
    /// # Errors
    /// [`RaftNodeError`], where the mirror could not be written or the disk hangs; the log still has everything.
    pub async fn shutdown(&self) -> Result<(), RaftNodeError> {
        let inner = &self.inner;
        inner.is_stopping.store(true, Ordering::Release);
        let path = lock(&inner.data_dir).as_ref().map(DataDir::mirror_path).unwrap_or_default();
        let stop = Box::pin(async {
            let _guard = inner.restart_lock.lock().await;
            lock(&inner.tasks).abort_all();
            let closed = self.consensus().stop().await;
            // Not after a timeout: a thread may still write there.
            drop(lock(&inner.data_dir).take());
            closed
        });
        let bytes = || self.consensus().mirror_writer.latest_replica().catalog.estimated_bytes();
        let closed = with_disk_timeout(stop, bytes).await.flatten();
        closed.map_err(|source| RaftNodeError::MirrorWrite { path, source })
    }

    /// Opens the server's private state to a test.
    #[must_use]
    pub fn test_hooks(&self) -> RaftTestHooks<'_> {
        RaftTestHooks(self)
    }

    fn collect_status(&self) -> ClusterStatus {
        let inner = &self.inner;
        let consensus = inner.consensus.load_full();
        let metrics = self.metrics();
        let is_running = inner.is_running(&metrics);
        let contact = inner.leader_contact();
        let leader = metrics.current_leader.filter(|_| contact.has_leader);
        let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
        let peers = metrics.membership_config.nodes();
        let peers = peers.map(|(id, node)| to_raft_peer(*id, node, voters.contains(id)));
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        let term = |id: Option<LogId>| id.map_or(0, |id| id.leader_id.term);
        let last_log = consensus.log.last_log_id();
        let is_leader = leader == Some(inner.id);
        ClusterStatus {
            peers: peers.collect(),
            leader,
            is_leader,
            last_contact: if is_leader { Duration::ZERO } else { contact.last_contact },
            term: metrics.current_term,
            last_log: index(last_log),
            last_log_term: term(last_log),
            commit_index: index(metrics.local_committed),
            applied_index: index(metrics.last_applied),
            snapshot_index: index(metrics.snapshot),
            snapshot_term: term(metrics.snapshot),
            membership_index: index(*metrics.membership_config.log_id()),
            is_sound: is_running,
            unchanged_for: inner
                .health
                .time_since_failure()
                .unwrap_or_else(|| inner.contact.uptime()),
            heartbeat_interval: consensus.timing.heartbeat_interval(),
            is_disk_full: inner.health.is_disk_full(),
            reports: inner.monitor.reports(),
        }
    }

    /// What this server says of itself when another asks.
    fn local_report(&self) -> PeerReport {
        let multiplier = self.inner.monitor.local_timing(&self.consensus()).multiplier();
        let report = self.collect_status().local_report(self.inner.id);
        let is_sound = report.is_sound && !self.inner.health.is_impaired();
        PeerReport { is_sound, pace: multiplier, ..report }
    }

    fn consensus(&self) -> Arc<Consensus> {
        self.inner.consensus.load_full()
    }

    pub(in crate::raft) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.inner.consensus.load().metrics()
    }
}

impl RaftNodeInner {
    /// Whether nothing is accepted any more.
    fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Whether the consensus starts again by itself.
    fn can_restart(&self) -> bool {
        self.is_on_disk
            && !self.is_stopping()
            && self.health.recovery() != Some(DiskRecovery::Restart)
    }

    /// Whether the consensus has ended and is about to start again.
    fn is_restarting(&self) -> bool {
        let has_ended = self.consensus.load().stopped.is_cancelled();
        has_ended && !self.terminated.is_cancelled() && !self.health.has_failed()
    }

    /// Whether this server has given up the leadership of this term.
    fn is_transferring_leadership(&self, term: u64) -> bool {
        self.transfer_term.load(Ordering::Acquire) == term
    }
}

impl Proposer for RaftNode {
    fn propose<'a>(
        &'a self,
        principal: &'a Principal,
        command: Command,
    ) -> ProposeFuture<'a, Reply> {
        Box::pin(self.propose_command(principal, command))
    }

    fn renew_session<'a>(&'a self, _: &'a Principal, session: SessionId) -> ProposeFuture<'a, ()> {
        Box::pin(async move { self.send_to_leader(&RenewSessionRequest { session }).await })
    }

    fn read_barrier(&self, consistency: ReadConsistency) -> ProposeFuture<'_, ()> {
        Box::pin(async move {
            match consistency {
                ReadConsistency::Stale => Ok(()),
                ReadConsistency::Lease => self.confirm_read(false).await,
                ReadConsistency::Linearizable => {
                    let started = Instant::now();
                    let confirmed = self.confirm_read(true).await;
                    record_consistent_read(started.elapsed());
                    confirmed
                }
            }
        })
    }

    fn change_peers<'a>(&'a self, _: &'a Principal, change: PeerChange) -> ProposeFuture<'a, ()> {
        Box::pin(async move { self.send_to_leader(&PeerChangeRequest(change)).await })
    }

    fn cluster_status(&self) -> ClusterStatus {
        self.collect_status()
    }

    fn leader_contact(&self) -> LeaderContact {
        self.inner.leader_contact()
    }
}

fn to_raft_peer(id: u64, node: &PeerNode, is_voter: bool) -> RaftPeer {
    RaftPeer { id, node: node.name.clone(), address: node.address, is_voter }
}

/// The budget of bytes that may be proposed at one time.
fn new_command_permits() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(PROPOSED_BYTES_MAX))
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod restore_tests;

#[cfg(test)]
mod crash_tests;
