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

use crate::raft::config::{LEADER_LEASE, RaftTiming, openraft_config};
use crate::raft::error::RaftNodeError;
use crate::raft::log::LogStore;
use crate::raft::network::PeerNetwork;
use crate::raft::node::background::spawn_consensus_tasks;
use crate::raft::node::command_queue::CommandQueue;
use crate::raft::node::peers::finish_joint_consensus;
use crate::raft::node::retention::run_log_purger;
use crate::raft::node::start::{RaftStorage, consensus_error};
use crate::raft::stall::STALL_THRESHOLD_MIN;
use crate::raft::state_machine::StateMachine;
use crate::raft::state_machine::mirror_writer::MirrorWriter;
use crate::raft::types::{PeerNode, Raft, TypeConfig};

/// What the consensus says of itself.
pub(super) type MetricsReceiver = WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>;

/// One run of openraft. A bug in openraft ends the run, and the server begins another one.
pub(super) struct Consensus {
    pub(super) raft: Raft,
    pub(super) metrics_rx: MetricsReceiver,
    pub(super) log: LogStore,
    /// Writes the state to disk.
    pub(super) mirror_writer: Arc<MirrorWriter>,
    pub(super) command_queue: CommandQueue,
    /// The last log entry that the published View contains.
    pub(super) published_index: watch::Receiver<u64>,
    /// The servers that voted when the run began.
    pub(super) initial_voters: Vec<u64>,
    pub(super) timing: RaftTiming,
    tasks: Mutex<JoinSet<()>>,
    /// Cancelled once openraft works no more, whatever the reason.
    pub(super) stopped: CancellationToken,
}

impl Consensus {
    /// Starts openraft. It takes part in no election before [`Consensus::enable_elections`].
    pub(super) async fn start(
        storage: RaftStorage,
        network: PeerNetwork,
        publisher: Arc<ViewPublisher>,
        timing: RaftTiming,
    ) -> Result<Self, RaftNodeError> {
        let RaftStorage { id, mut log, state, mirror_writer, .. } = storage;
        let mut machine = StateMachine::new(state, publisher, Arc::clone(&mirror_writer));
        let published_index = machine.published_index();
        let membership = StorageHelper::new(&mut log, &mut machine).get_membership().await;
        let voters: Vec<u64> =
            membership.map_err(consensus_error)?.effective().membership().voter_ids().collect();
        if voters.iter().any(|voter| *voter != id) {
            // A vote that is granted right after a restart could make a second leader while the first still reads
            // under a lease that this peer confirmed before it went down: openraft forgets the lease.
            tokio::time::sleep(LEADER_LEASE).await;
        }
        let config = Arc::new(openraft_config(timing).map_err(consensus_error)?);
        let network = network.for_run(timing, log.clone());
        let is_removed = Arc::clone(&network.is_removed);
        let transfers = Arc::clone(&network.transfers);
        let built = Raft::build(id, config, network, log.clone(), machine).await;
        let raft = built.map_err(consensus_error)?;
        raft.run();
        let (command_queue, commands) = CommandQueue::new();
        let stopped = CancellationToken::new();
        let mut tasks =
            spawn_consensus_tasks(&raft, &mirror_writer, commands, is_removed, &stopped);
        tasks.spawn(in_current_process(log.clone().monitor_stalls()));
        tasks.spawn(in_current_process(run_log_purger(
            raft.clone(),
            Arc::clone(&mirror_writer),
            transfers,
        )));
        let (metrics_rx, tasks) = (raft.metrics(), Mutex::new(tasks));
        Ok(Self {
            raft,
            metrics_rx,
            log,
            mirror_writer,
            command_queue,
            published_index,
            initial_voters: voters,
            timing,
            tasks,
            stopped,
        })
    }

    /// Ends this run and begins the next one at another pace. Log and state stay open.
    pub(super) async fn restart_with_timing(
        &self,
        id: u64,
        network: PeerNetwork,
        publisher: Arc<ViewPublisher>,
        timing: RaftTiming,
    ) -> Result<Self, RaftNodeError> {
        // From now on orders wait for the next run.
        self.stopped.cancel();
        let mut tasks = std::mem::take(&mut *lock(&self.tasks));
        tasks.shutdown().await;
        let _ = self.raft.shutdown().await;
        // The machine applies what it was given before it ends, and its sender goes with it.
        let mut published_index = self.published_index.clone();
        while published_index.changed().await.is_ok() {}
        // openraft takes everything that it finds in the log for durable.
        let flushed =
            self.mirror_writer.health().stalls.track(self.log.flush(), STALL_THRESHOLD_MIN).await;
        flushed.map_err(consensus_error)?;
        let (log, mirror_writer) = (self.log.clone(), Arc::clone(&self.mirror_writer));
        let (cluster, state) = (Arc::clone(&network.cluster), mirror_writer.latest_replica());
        let storage = RaftStorage { id, cluster, data_dir: None, log, state, mirror_writer };
        Self::start(storage, network, publisher, timing).await
    }

    /// From now on silence starts elections, and a leader finishes what an earlier one began.
    pub(super) fn enable_elections(&self, membership_lock: &Arc<tokio::sync::Mutex<()>>) {
        self.raft.runtime_config().elect(true);
        self.spawn(finish_joint_consensus(self.raft.clone(), Arc::clone(membership_lock)));
    }

    /// Runs something for as long as this consensus does.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        lock(&self.tasks).spawn(in_current_process(task));
    }

    /// Whether this server leads, and who does as far as openraft knows.
    pub(super) fn leadership(&self) -> (bool, Option<u64>) {
        let metrics = self.metrics_rx.borrow_watched();
        (metrics.state == ServerState::Leader, metrics.current_leader)
    }

    /// The ID and node of the leader, unless it is the server `own`.
    pub(super) fn remote_leader(&self, local_id: u64) -> Option<(u64, PeerNode)> {
        let metrics = self.metrics_rx.borrow_watched();
        let leader = metrics.current_leader.filter(|leader| *leader != local_id)?;
        let node = metrics.membership_config.get_node(&leader)?;
        Some((leader, node.clone()))
    }

    pub(super) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        // Cloned at once: a held reference blocks openraft's core.
        self.metrics_rx.borrow_watched().clone()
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
        let closed = self.mirror_writer.close().await;
        self.log.close().await;
        closed
    }
}
