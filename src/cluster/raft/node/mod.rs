//! RaftOptions → a running member: opens log and mirror, founds a cluster where it may, proposes, confirms reads,
//! stops in order.

mod start;

mod consensus;

mod background;

pub(in crate::raft) mod retention;

mod order;

mod write;

mod levels;

mod offers;

mod lease;

mod answer;

mod contact;

mod failover;

mod shedding;

mod pace;

mod founding;

mod peers;

mod monitor;

mod snapshot;

pub(in crate::raft) mod inside;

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
use crate::raft::fault::RaftFault;
use crate::raft::health::{Cure, Health};
use crate::raft::meter::time_confirmation;
use crate::raft::network::Network;
use crate::raft::node::consensus::Consensus;
use crate::raft::node::contact::Contact;
use crate::raft::node::founding::ClusterFormation;
use crate::raft::node::inside::NodeInside;
use crate::raft::node::monitor::PeerMonitor;
use crate::raft::node::order::Renewal;
use crate::raft::node::peers::Change;
use crate::raft::node::shedding::LoadShedding;
use crate::raft::node::snapshot::SnapshotReceiver;
#[cfg(test)]
pub(in crate::raft) use crate::raft::node::start::serve;
pub use crate::raft::node::start::start;
pub(in crate::raft) use crate::raft::node::start::{Parts, on_disk, run};
use crate::raft::stall::time_limited;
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
    pub leader_hold: Duration,
    /// How many times as long as on a fast network heartbeats and elections take at least, from 1 to 10. On slow networks
    /// and disks they take longer by themselves.
    pub pace_min: u32,
    /// Says the moment, which commands are stamped with.
    pub clock: fn() -> Now,
}

/// A running member; clones are the same one.
#[derive(Clone)]
pub struct RaftNode {
    /// What all clones share.
    inner: Arc<Inner>,
}

struct Inner {
    /// The number of this peer.
    id: u64,
    /// Its name, and where its RPC is reached.
    own: PeerNode,
    /// Whether it may found a cluster of its own.
    bootstrap: bool,
    /// The way to the other servers.
    network: Network,
    /// The consensus as it runs now: a bug ends it, and another one takes its place.
    consensus: ArcSwap<Consensus>,
    /// Held while that happens, and by the stop.
    restarting: tokio::sync::Mutex<()>,
    contact: Contact,
    /// Wakes whoever looks for a leader whose connection broke.
    lost_leader: Arc<Notify>,
    formation: ClusterFormation,
    /// Held while the servers are changed.
    changing: Arc<tokio::sync::Mutex<()>>,
    /// The last term in which this server gave up the leadership.
    handing_over: AtomicU64,
    snapshots: SnapshotReceiver,
    monitor: PeerMonitor,
    publisher: Arc<ViewPublisher>,
    /// Whether the disk can be written to.
    health: Arc<Health>,
    shedding: LoadShedding,
    /// The data dir, until it is unlocked.
    home: Mutex<Option<DataDir>>,
    /// Whether there is one, from which the consensus can start again.
    is_on_disk: bool,
    /// Bytes that may be proposed at one time.
    room: Arc<Semaphore>,
    /// Whether nothing is accepted any more.
    is_stopping: AtomicBool,
    /// How long a write or a read waits for a leader.
    leader_hold: Duration,
    clock: fn() -> Now,
    /// Sessions that were renewed while this server leads.
    renewals: SessionRenewals,
    /// What runs until the stop.
    tasks: Mutex<JoinSet<()>>,
    /// Cancelled once the consensus works no more, and cannot start again in this process.
    ended: CancellationToken,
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
        self.inner.network.cluster.known()
    }

    /// Why this server has stopped applying the log, if it has.
    #[must_use]
    pub fn failure(&self) -> Option<ProposeError> {
        self.inner.health.refusal()
    }

    /// Whether there is room on the disk for writes.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.inner.health.has_room(0)
    }

    /// Says where servers are now, as the gossip knows it. Servers that all moved could not find each other by the
    /// addresses in their log. A server that is not named is where it was last, and else where the log says.
    pub fn locate(&self, servers: &[RaftPeer]) {
        // Two machines state one number where one is a copy of the other: the log says which of them is meant.
        let is_alone = |server: &&RaftPeer| {
            let namesakes = servers.iter().filter(|other| other.id == server.id);
            namesakes.count() == 1
        };
        let located = servers.iter().filter(is_alone).map(|server| (server.id, server.address));
        self.inner.network.addresses.send_if_modified(|known| {
            let moved =
                located.filter(|(id, address)| known.insert(*id, *address) != Some(*address));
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
    pub async fn found(&self, servers: Vec<RaftPeer>) -> Result<(), ProposeError> {
        self.inner.formation.found(&self.inner.consensus, servers).await
    }

    /// Says that the connection to a server broke. If that server led and cannot be reached again, this one asks for an
    /// election when the leader's lease is over, without waiting for the silence that starts one otherwise.
    pub fn lost_contact(&self, id: u64) {
        let leader = self.inner.consensus.load().other_leader(self.inner.id);
        if leader.is_some_and(|(leader, _)| leader == id) {
            self.inner.lost_leader.notify_one();
        }
    }

    /// Whether client agents should use another server: the disk of this one is stalled or has failed, and that of another
    /// voter works.
    #[must_use]
    pub fn shedding(&self) -> watch::Receiver<bool> {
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
    /// [`RaftFault`], where the mirror could not be written or the disk hangs; the log still has everything.
    pub async fn shutdown(&self) -> Result<(), RaftFault> {
        let inner = &self.inner;
        inner.is_stopping.store(true, Ordering::Release);
        let path = lock(&inner.home).as_ref().map(DataDir::mirror_path).unwrap_or_default();
        let stop = Box::pin(async {
            let _turn = inner.restarting.lock().await;
            lock(&inner.tasks).abort_all();
            let closed = self.consensus().stop().await;
            // Not after a timeout: a thread may still write there.
            drop(lock(&inner.home).take());
            closed
        });
        let bytes = || self.consensus().keeper.state().catalog.estimated_bytes();
        let closed = time_limited(stop, bytes).await.flatten();
        closed.map_err(|source| RaftFault::Unwritten { path, source })
    }

    /// Opens the server's private state to a test.
    #[must_use]
    pub fn inside(&self) -> NodeInside<'_> {
        NodeInside(self)
    }

    fn describe(&self) -> ClusterStatus {
        let inner = &self.inner;
        let consensus = inner.consensus.load_full();
        let metrics = self.metrics();
        let is_running = inner.is_running(&metrics);
        let contact = inner.leader_contact();
        let leader = metrics.current_leader.filter(|_| contact.has_leader);
        let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
        let peers = metrics.membership_config.nodes();
        let peers = peers.map(|(id, node)| to_peer(*id, node, voters.contains(id)));
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        let term = |id: Option<LogId>| id.map_or(0, |id| id.leader_id.term);
        let last_log = consensus.log.last();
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
            unchanged_for: inner.health.failed_since().unwrap_or_else(|| inner.contact.uptime()),
            heartbeat_interval: consensus.pace.heartbeat(),
            is_disk_full: inner.health.is_full(),
            reports: inner.monitor.reports(),
        }
    }

    /// What this server says of itself when another asks.
    fn report(&self) -> PeerReport {
        let pace = self.inner.monitor.own_pace(&self.consensus()).factor();
        let report = self.describe().local_report(self.inner.id);
        let is_sound = report.is_sound && !self.inner.health.is_impaired();
        PeerReport { is_sound, pace, ..report }
    }

    fn consensus(&self) -> Arc<Consensus> {
        self.inner.consensus.load_full()
    }

    pub(in crate::raft) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.inner.consensus.load().metrics()
    }
}

impl Inner {
    /// Whether nothing is accepted any more.
    fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Whether the consensus starts again by itself.
    fn can_restart(&self) -> bool {
        self.is_on_disk && !self.is_stopping() && self.health.cure() != Some(Cure::Restart)
    }

    /// Whether the consensus has ended and is about to start again.
    fn is_between_runs(&self) -> bool {
        let has_ended = self.consensus.load().ended.is_cancelled();
        has_ended && !self.ended.is_cancelled() && !self.health.has_failed()
    }

    /// Whether this server has given up the leadership of this term.
    fn hands_over(&self, term: u64) -> bool {
        self.handing_over.load(Ordering::Acquire) == term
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
        Box::pin(async move { self.order(&Renewal { session }).await })
    }

    fn read_barrier(&self, consistency: ReadConsistency) -> ProposeFuture<'_, ()> {
        Box::pin(async move {
            match consistency {
                ReadConsistency::Stale => Ok(()),
                ReadConsistency::Lease => self.confirm(false).await,
                ReadConsistency::Linearizable => {
                    let begun = Instant::now();
                    let confirmed = self.confirm(true).await;
                    time_confirmation(begun.elapsed());
                    confirmed
                }
            }
        })
    }

    fn change_peers<'a>(&'a self, _: &'a Principal, change: PeerChange) -> ProposeFuture<'a, ()> {
        Box::pin(async move { self.order(&Change(change)).await })
    }

    fn cluster_status(&self) -> ClusterStatus {
        self.describe()
    }

    fn leader_contact(&self) -> LeaderContact {
        self.inner.leader_contact()
    }
}

fn to_peer(id: u64, node: &PeerNode, is_voter: bool) -> RaftPeer {
    RaftPeer { id, node: node.name.clone(), address: node.address, is_voter }
}

/// The budget of bytes that may be proposed at one time.
fn proposing_room() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(PROPOSED_BYTES_MAX))
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod restore_tests;

#[cfg(test)]
mod bug_tests;
