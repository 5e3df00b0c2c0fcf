//! Opened log and state → openraft, with the tasks that work beside it.

use std::sync::{Arc, Mutex};

use lictor_base::model::lock::lock;
use lictor_base::supervise::in_current_process;
use lictor_state::publish::ViewPublisher;
use openraft::StorageHelper;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{RaftMetrics, ServerState};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::raft::config::{LEASE, Pace, config};
use crate::raft::fault::RaftFault;
use crate::raft::log::LogStore;
use crate::raft::machine::StateMachine;
use crate::raft::machine::keeper::Keeper;
use crate::raft::network::Network;
use crate::raft::node::background::work_beside;
use crate::raft::node::offers::Offers;
use crate::raft::node::peers::finish_changes;
use crate::raft::node::retention::forget_entries;
use crate::raft::node::start::{Parts, consensus};
use crate::raft::stall::STALL_MIN;
use crate::raft::types::{PeerNode, Raft, TypeConfig};

/// What the consensus says of itself.
pub(super) type Watched = WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>;

/// One run of openraft. A bug in openraft ends the run, and the server begins another one.
pub(super) struct Consensus {
    pub(super) raft: Raft,
    pub(super) watched: Watched,
    pub(super) log: LogStore,
    /// Writes the state to disk.
    pub(super) keeper: Arc<Keeper>,
    pub(super) offers: Offers,
    /// The last log entry that the published View contains.
    pub(super) shown: watch::Receiver<u64>,
    /// The servers that voted when the run began.
    pub(super) voters: Vec<u64>,
    pub(super) pace: Pace,
    tasks: Mutex<JoinSet<()>>,
    /// Cancelled once openraft works no more, whatever the reason.
    pub(super) ended: CancellationToken,
}

impl Consensus {
    /// Starts openraft. It takes part in no election before [`Consensus::take_part`].
    pub(super) async fn start(
        parts: Parts,
        network: Network,
        publisher: Arc<ViewPublisher>,
        pace: Pace,
    ) -> Result<Self, RaftFault> {
        let Parts { id, mut log, state, keeper, .. } = parts;
        let mut machine = StateMachine::new(state, publisher, Arc::clone(&keeper));
        let shown = machine.shown();
        let membership = StorageHelper::new(&mut log, &mut machine).get_membership().await;
        let voters: Vec<u64> =
            membership.map_err(consensus)?.effective().membership().voter_ids().collect();
        if voters.iter().any(|voter| *voter != id) {
            // A vote that is granted right after a restart could make a second leader while the first still reads
            // under a lease that this peer confirmed before it went down: openraft forgets the lease.
            tokio::time::sleep(LEASE).await;
        }
        let config = Arc::new(config(pace).map_err(consensus)?);
        let network = network.at(pace, log.clone());
        let is_removed = Arc::clone(&network.is_removed);
        let transfers = Arc::clone(&network.transfers);
        let built = Raft::build(id, config, network, log.clone(), machine).await;
        let raft = built.map_err(consensus)?;
        raft.run();
        let (offers, offered) = Offers::new();
        let ended = CancellationToken::new();
        let mut tasks = work_beside(&raft, &keeper, offered, is_removed, &ended);
        tasks.spawn(in_current_process(log.clone().watch()));
        tasks.spawn(in_current_process(forget_entries(
            raft.clone(),
            Arc::clone(&keeper),
            transfers,
        )));
        let (watched, tasks) = (raft.metrics(), Mutex::new(tasks));
        Ok(Self { raft, watched, log, keeper, offers, shown, voters, pace, tasks, ended })
    }

    /// Ends this run and begins the next one at another pace. Log and state stay open.
    pub(super) async fn run_again(
        &self,
        id: u64,
        network: Network,
        publisher: Arc<ViewPublisher>,
        pace: Pace,
    ) -> Result<Self, RaftFault> {
        // From now on orders wait for the next run.
        self.ended.cancel();
        let mut tasks = std::mem::take(&mut *lock(&self.tasks));
        tasks.shutdown().await;
        let _ = self.raft.shutdown().await;
        // The machine applies what it was given before it ends, and its sender goes with it.
        let mut shown = self.shown.clone();
        while shown.changed().await.is_ok() {}
        // openraft takes everything that it finds in the log for durable.
        let flushed = self.keeper.health().stalls.observe(self.log.flush(), STALL_MIN).await;
        flushed.map_err(consensus)?;
        let (log, keeper) = (self.log.clone(), Arc::clone(&self.keeper));
        let (cluster, state) = (Arc::clone(&network.cluster), keeper.state());
        let parts = Parts { id, cluster, home: None, log, state, keeper };
        Self::start(parts, network, publisher, pace).await
    }

    /// From now on silence starts elections, and a leader finishes what an earlier one began.
    pub(super) fn take_part(&self, changing: &Arc<tokio::sync::Mutex<()>>) {
        self.raft.runtime_config().elect(true);
        self.spawn(finish_changes(self.raft.clone(), Arc::clone(changing)));
    }

    /// Runs something for as long as this consensus does.
    pub(super) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        lock(&self.tasks).spawn(in_current_process(work));
    }

    /// Whether this server leads, and who does as far as openraft knows.
    pub(super) fn leader(&self) -> (bool, Option<u64>) {
        let metrics = self.watched.borrow_watched();
        (metrics.state == ServerState::Leader, metrics.current_leader)
    }

    /// The ID and node of the leader, unless it is the server `own`.
    pub(super) fn other_leader(&self, own: u64) -> Option<(u64, PeerNode)> {
        let metrics = self.watched.borrow_watched();
        let leader = metrics.current_leader.filter(|leader| *leader != own)?;
        let node = metrics.membership_config.get_node(&leader)?;
        Some((leader, node.clone()))
    }

    pub(super) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        // Cloned at once: a held reference blocks openraft's core.
        self.watched.borrow_watched().clone()
    }

    /// Stops in order: everything acknowledged is on disk afterwards.
    ///
    /// # Errors
    /// The file system's, where the mirror could not be written; the log still has everything.
    pub(super) async fn stop(&self) -> std::io::Result<()> {
        if self.raft.shutdown().await.is_err() {
            tracing::warn!("the consensus had stopped before it was told to");
        }
        lock(&self.tasks).abort_all();
        let closed = self.keeper.close().await;
        self.log.close().await;
        closed
    }
}
