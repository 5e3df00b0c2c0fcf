//! Implements a Raft node, which opens storage, bootstraps a cluster, proposes commands, confirms
//! reads and shuts down cleanly.

mod start;

mod consensus;

mod background;

pub(in crate::raft) mod retention;

mod leader_request;

mod propose;

mod gate;

mod levels;

mod command_queue;

pub(in crate::raft) mod lease;

mod rpc_handler;

mod contact;

mod age;

mod stored_catalog;

mod stored_age;

mod failover;

mod leadership;

mod shedding;

mod timing;

mod bootstrap;

mod succession;

mod quorum_record;

pub(in crate::raft) mod divergence;

mod peers;

pub(in crate::raft) mod monitor;

mod progress;

mod snapshot;

mod old_values;

pub(in crate::raft) mod test_hooks;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use lictor_base::model::limits::PROPOSED_BYTES_MAX;
use lictor_base::model::name::NodeName;
use lictor_base::model::principal::Principal;
use lictor_base::model::report::recent_changes::Author;
use lictor_base::model::session::SessionId;
use lictor_base::model::time::Now;
use lictor_state::acl::TokenResolver;
use lictor_state::audit::Auditor;
use lictor_state::catalog::{Command, CommandLevel, Reply};
use lictor_state::cluster::{
    ClusterStatus, LeaderContact, Leadership, PeerChange, PeerReport, ProposeError, ProposeFuture,
    Proposer, RaftPeer, ReadConsistency, RpcTransport, SessionRenewals,
};
use lictor_state::key_history::KeyHistorySettings;
use lictor_state::publish::ViewPublisher;
use openraft::RaftMetrics;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::raft::data_dir::DataDir;
use crate::raft::error::RaftNodeError;
use crate::raft::health::{DiskHealth, DiskRecovery};
use crate::raft::key_history::KeyHistoryOptions;
use crate::raft::network::PeerNetwork;
use crate::raft::node::bootstrap::ClusterBootstrapper;
use crate::raft::node::consensus::Consensus;
use crate::raft::node::contact::ContactTracker;
use crate::raft::node::leader_request::RenewSessionRequest;
use crate::raft::node::monitor::PeerMonitor;
use crate::raft::node::peers::PeerChangeRequest;
use crate::raft::node::progress::{ProgressSample, ProgressTracker, WriteCounters};
use crate::raft::node::quorum_record::QuorumRecord;
use crate::raft::node::shedding::LoadShedding;
use crate::raft::node::snapshot::SnapshotReceiver;
#[cfg(test)]
pub(in crate::raft) use crate::raft::node::start::spawn_log_writer;
pub use crate::raft::node::start::start;
pub(in crate::raft) use crate::raft::node::start::{RaftStorage, open_storage, start_with_storage};
use crate::raft::node::stored_age::StoredAge;
use crate::raft::node::succession::QuorumAge;
use crate::raft::node::test_hooks::RaftTestHooks;
use crate::raft::stall::with_disk_timeout;
use crate::raft::telemetry::record_consistent_read;
use crate::raft::types::{LogId, PeerNode, TypeConfig};

/// The configuration for starting a Raft node.
pub struct RaftOptions {
    /// The directory for the log and the catalog, or `None` to keep both in memory (`-dev`).
    pub data_dir: Option<DataDir>,
    pub node: NodeName,
    pub transport: Arc<dyn RpcTransport>,
    /// The RPC address at which other servers reach this one.
    pub address: SocketAddr,
    /// Whether this server may bootstrap a single-server cluster.
    pub bootstrap: bool,
    /// How long a write or read waits for a leader before it fails.
    pub leader_timeout: Duration,
    /// The minimum multiplier for heartbeat and election timeouts, from 1 to 10. It is raised
    /// automatically on slow networks and disks.
    pub multiplier_min: u32,
    /// The clock used to timestamp commands.
    pub clock: fn() -> Now,
    /// Resolves the tokens of writes.
    pub tokens: Arc<dyn TokenResolver>,
    /// `None` turns the history of keys off, and deletes it.
    pub key_history: Option<KeyHistorySettings>,
}

impl RaftOptions {
    pub(in crate::raft) fn key_history_options(&self) -> Option<KeyHistoryOptions> {
        self.key_history.clone().map(|settings| KeyHistoryOptions { settings, clock: self.clock })
    }
}

/// A cloneable handle to a running Raft node.
#[derive(Clone)]
pub struct RaftNode {
    inner: Arc<RaftNodeInner>,
}

struct RaftNodeInner {
    /// This server's Raft ID.
    id: u64,
    local_node: PeerNode,
    /// Whether this server may bootstrap a single-server cluster.
    bootstrap: bool,
    network: PeerNetwork,
    /// The current openraft instance, which is replaced when it restarts, for example after a
    /// panic.
    consensus: ArcSwap<Consensus>,
    /// Held while openraft restarts, and during shutdown.
    restart_lock: tokio::sync::Mutex<()>,
    contact: ContactTracker,
    stored_age: StoredAge,
    quorum_age: QuorumAge,
    quorum_record: QuorumRecord,
    /// The path of the data directory, or `None` in memory.
    data_path: Option<PathBuf>,
    /// Whether the leader's log contradicts the entries that this server has applied.
    is_diverged: watch::Sender<bool>,
    /// Wakes the failover task when the connection to the leader is lost.
    lost_leader: Arc<Notify>,
    /// Wakes the blocking queries, repeatedly, while this server is cut off from a quorum.
    cut_off: Notify,
    leadership: watch::Sender<Option<Leadership>>,
    bootstrapper: ClusterBootstrapper,
    /// Held for the duration of a membership change.
    membership_lock: Arc<tokio::sync::Mutex<()>>,
    /// The last term in which this server started a leadership transfer.
    transfer_term: AtomicU64,
    snapshots: SnapshotReceiver,
    monitor: PeerMonitor,
    progress: Mutex<ProgressTracker>,
    writes: WriteCounters,
    publisher: Arc<ViewPublisher>,
    health: Arc<DiskHealth>,
    shedding: LoadShedding,
    /// The data dir, which stays locked until shutdown removes it from this field.
    data_dir: Mutex<Option<DataDir>>,
    /// Whether there is a data dir from which openraft can restart.
    is_on_disk: bool,
    /// Limits the total size of the commands in flight, with one permit per byte.
    command_permits: Arc<Semaphore>,
    /// Set when shutdown begins. New requests are then rejected.
    is_stopping: AtomicBool,
    /// How long a write or read waits for a leader.
    leader_timeout: Duration,
    clock: fn() -> Now,
    key_history: Option<KeyHistoryOptions>,
    tokens: Arc<dyn TokenResolver>,
    /// The sessions renewed while this server is the leader.
    renewals: SessionRenewals,
    admit_forwarded_write: std::sync::OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    auditor: std::sync::OnceLock<Arc<Auditor>>,
    /// Background tasks that run until shutdown.
    tasks: Mutex<JoinSet<()>>,
    /// Cancelled once openraft has stopped and cannot be restarted in this process.
    terminated: CancellationToken,
}

impl RaftNode {
    /// Returns this server's Raft ID.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.inner.id
    }

    /// Returns the cluster ID, or `None` if this server has not joined a cluster yet.
    #[must_use]
    pub fn cluster_id(&self) -> Option<u64> {
        self.inner.network.cluster.id()
    }

    /// Checks that `bytes` more in the data directory would leave the space that Raft needs.
    ///
    /// # Errors
    /// Returns [`ProposeError::Storage`] if they would not.
    pub fn ensure_free_space(&self, bytes: u64) -> Result<(), ProposeError> {
        self.inner.health.ensure_free_space(bytes)
    }

    /// Returns the error, such as a disk failure, that has stopped this server from applying log
    /// entries, if any.
    #[must_use]
    pub fn storage_error(&self) -> Option<ProposeError> {
        self.inner.health.write_rejection_error()
    }

    /// Waits until the disk has failed or is stalled, which precedes every storage error.
    pub async fn wait_for_impaired_disk(&self) {
        self.inner.health.wait_for_failure_or_stall().await;
    }

    /// Returns whether the disk has enough free space to accept writes.
    #[must_use]
    pub fn has_free_space(&self) -> bool {
        self.inner.health.has_free_space(0)
    }

    /// Updates the server addresses from gossip.
    ///
    /// Without this, servers that all changed their addresses could not find each other. A server
    /// missing from `servers` keeps its last known address, or else the one in the Raft membership.
    pub fn update_peer_addresses(&self, servers: &[RaftPeer]) {
        // A cloned machine advertises the same Raft ID as its original. Ignore duplicate IDs, and
        // keep using the address already known.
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

    /// Bootstraps a cluster from `servers`, the complete list of servers known through gossip,
    /// including this one.
    ///
    /// A server with `bootstrap_expect` calls this, and calls it again after a failure or a gossip
    /// change. The first server in the list initializes the cluster with the others as members.
    /// Does nothing if this server already belongs to a cluster.
    ///
    /// # Errors
    /// Returns [`ProposeError::Peers`] if another server declines, for example because it already
    /// belongs to a cluster. That cluster's leader must then add this server.
    pub async fn bootstrap_cluster(&self, servers: Vec<RaftPeer>) -> Result<(), ProposeError> {
        self.inner.bootstrapper.bootstrap(&self.inner.consensus, servers).await
    }

    /// Handles a lost connection to server `id`. If that server is the leader and stays
    /// unreachable, this server starts an election as soon as the leader's lease expires, without
    /// waiting for the election timeout.
    pub fn on_connection_lost(&self, id: u64) {
        let leader = self.inner.consensus.load().remote_leader(self.inner.id);
        if leader.is_some_and(|(leader, _)| leader == id) {
            self.inner.lost_leader.notify_one();
        }
    }

    /// Subscribes to whether client agents should switch to another server. The value is `true`
    /// while this server's disk is stalled or has failed and another voter is healthy, and while it
    /// is superseded.
    #[must_use]
    pub fn subscribe_should_redirect_clients(&self) -> watch::Receiver<bool> {
        self.inner.shedding.subscribe()
    }

    /// Returns a handle to the IDs of the sessions that were renewed on this leader. The session
    /// expiry task reads it to restart their TTL timers.
    #[must_use]
    pub fn renewals(&self) -> SessionRenewals {
        self.inner.renewals.clone()
    }

    /// Stops the node cleanly, flushing all acknowledged writes to disk and unlocking the data dir.
    ///
    /// # Errors
    /// Returns an error if the catalog cannot be written or the disk hangs. The log still contains
    /// all acknowledged writes.
    pub async fn shutdown(&self) -> Result<(), RaftNodeError> {
        let inner = &self.inner;
        inner.is_stopping.store(true, Ordering::Release);
        let path = inner.data_dir.lock().as_ref().map_or_default(DataDir::catalog_database_path);
        let stop = Box::pin(async {
            let _guard = inner.restart_lock.lock().await;
            inner.tasks.lock().abort_all();
            let closed = self.consensus().stop().await;
            // Unlock the data dir. If shutdown timed out, this line is not reached and the data dir
            // stays locked, because a thread may still be writing to it.
            drop(inner.data_dir.lock().take());
            closed
        });
        let bytes =
            || self.consensus().mirror_writer.latest_applied_state().catalog.estimated_bytes();
        let closed = with_disk_timeout(stop, bytes).await.flatten();
        closed.map_err(|source| RaftNodeError::MirrorWrite { path, source })
    }

    /// Returns hooks that expose the node's internal state to tests.
    #[must_use]
    pub fn test_hooks(&self) -> RaftTestHooks<'_> {
        RaftTestHooks(self)
    }

    fn collect_cluster_status(&self) -> ClusterStatus {
        let inner = &self.inner;
        let consensus = inner.consensus.load_full();
        let metrics = self.metrics();
        let is_running = inner.is_running(&metrics);
        let contact = inner.leader_contact_status();
        let leader = if contact.has_leader { metrics.current_leader } else { None };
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
            findings: inner.progress.lock().problems().clone(),
        }
    }

    /// Builds the status report that this server sends to peers that poll it.
    fn local_status_report(&self, cluster: &ClusterStatus) -> PeerReport {
        let multiplier =
            self.inner.monitor.timeouts_for_local_latency(&self.consensus()).multiplier();
        let report = cluster.build_own_status_report(self.inner.id);
        let is_sound = report.is_sound && !self.inner.health.is_failed_or_stalled();
        let peer_levels = self.inner.monitor.peer_levels();
        let lineage = self.build_lineage_report();
        let snapshot_chunks = self.inner.snapshots.chunks_received();
        PeerReport { is_sound, pace: multiplier, peer_levels, lineage, snapshot_chunks, ..report }
    }

    fn sample_progress(&self) {
        let cluster = &self.collect_cluster_status();
        let own = &self.local_status_report(cluster);
        let writes = self.inner.writes.read();
        let at = Instant::now();
        let now = (self.inner.clock)();
        self.inner.progress.lock().observe(&ProgressSample { cluster, own, writes, at, now });
    }

    fn consensus(&self) -> Arc<Consensus> {
        self.inner.consensus.load_full()
    }

    pub(in crate::raft) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.inner.consensus.load().metrics()
    }
}

impl RaftNodeInner {
    fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Returns whether openraft can be restarted without restarting the agent.
    fn can_restart(&self) -> bool {
        self.is_on_disk
            && !self.is_stopping()
            && self.health.required_recovery() != Some(DiskRecovery::Restart)
    }

    /// Returns whether openraft has stopped and is about to be restarted.
    fn is_restarting(&self) -> bool {
        let has_ended = self.consensus.load().stopped.is_cancelled();
        has_ended && !self.terminated.is_cancelled() && !self.health.has_failed()
    }

    /// Returns whether this server started a leadership transfer in `term`.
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
        self.propose_from(principal.into(), principal, command)
    }

    fn propose_from<'a>(
        &'a self,
        author: Author,
        principal: &'a Principal,
        command: Command,
    ) -> ProposeFuture<'a, Reply> {
        Box::pin(self.propose_command(author, principal, command, false))
    }

    fn propose_rate_limited<'a>(
        &'a self,
        author: Author,
        principal: &'a Principal,
        command: Command,
    ) -> ProposeFuture<'a, Reply> {
        Box::pin(self.propose_command(author, principal, command, true))
    }

    fn renew_session<'a>(
        &'a self,
        principal: &'a Principal,
        session: SessionId,
    ) -> ProposeFuture<'a, ()> {
        Box::pin(async move {
            self.authorize_after_barrier(principal, |writer, catalog| {
                writer.require_session(catalog, session)
            })
            .await?;
            self.send_to_leader(&RenewSessionRequest { session }).await
        })
    }

    fn read_barrier(&self, consistency: ReadConsistency) -> ProposeFuture<'_, ()> {
        Box::pin(async move {
            match consistency {
                ReadConsistency::Stale => Ok(()),
                ReadConsistency::Lease => self.wait_for_read_barrier(false).await,
                ReadConsistency::Linearizable => {
                    let started = Instant::now();
                    let confirmed = self.wait_for_read_barrier(true).await;
                    record_consistent_read(started.elapsed());
                    confirmed
                }
            }
        })
    }

    fn wait_for_leader_loss(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(self.inner.cut_off.notified())
    }

    fn change_raft_peers<'a>(
        &'a self,
        principal: &'a Principal,
        change: PeerChange,
    ) -> ProposeFuture<'a, ()> {
        Box::pin(async move {
            self.authorize_after_barrier(principal, |writer, _| writer.require_operator()).await?;
            self.send_to_leader(&PeerChangeRequest(change)).await
        })
    }

    fn watch_leadership(&self) -> watch::Receiver<Option<Leadership>> {
        self.inner.leadership.subscribe()
    }

    fn cluster_status(&self) -> ClusterStatus {
        self.collect_cluster_status()
    }

    fn leader_contact(&self) -> LeaderContact {
        let contact = self.inner.leader_contact_status();
        LeaderContact { last_contact: self.inner.catalog_age(contact.last_contact), ..contact }
    }

    fn command_level(&self) -> CommandLevel {
        self.inner.monitor.command_level(&self.inner.consensus.load())
    }
}

fn to_raft_peer(id: u64, node: &PeerNode, is_voter: bool) -> RaftPeer {
    RaftPeer { id, node: node.name.clone(), address: node.address, is_voter }
}

/// Creates the semaphore that limits the total size of the commands in flight.
fn new_command_permits() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(PROPOSED_BYTES_MAX))
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod restore_tests;

#[cfg(test)]
mod crash_tests;
