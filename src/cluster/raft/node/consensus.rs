//! Starts and stops an openraft instance and its helper tasks.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use lictor_base::supervise::in_current_sim_process;
use lictor_state::publish::ViewPublisher;
use openraft::StorageHelper;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::metrics::RaftServerMetrics;
use openraft::{RaftMetrics, ServerState};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::raft::config::{RaftTiming, openraft_config};
use crate::raft::error::RaftNodeError;
use crate::raft::log::LogStore;
use crate::raft::network::PeerNetwork;
use crate::raft::node::background::spawn_consensus_tasks;
use crate::raft::node::command_queue::CommandQueue;
use crate::raft::node::gate::WriteGate;
use crate::raft::node::retention::run_log_purger;
use crate::raft::node::start::{RaftStorage, consensus_error};
use crate::raft::node::stored_age::StoredAge;
use crate::raft::stall::STALL_THRESHOLD_MIN;
use crate::raft::state_machine::StateMachine;
use crate::raft::state_machine::mirror_writer::MirrorWriter;
use crate::raft::types::{MetricsReceiver, PeerNode, Raft, TypeConfig};

/// A running openraft instance with its storage and tasks. The node replaces it if a bug stops
/// openraft.
pub(super) struct Consensus {
    pub(super) raft: Raft,
    pub(super) metrics_rx: MetricsReceiver,
    pub(super) log: LogStore,
    pub(super) mirror_writer: Arc<MirrorWriter>,
    pub(super) gate: WriteGate,
    pub(super) command_queue: CommandQueue,
    /// The index of the last log entry in the catalog `View` that readers currently see.
    pub(super) published_index: watch::Receiver<u64>,
    /// See [`StateMachine::applying_index`].
    pub(super) applying_index: Arc<AtomicU64>,
    /// The Raft IDs of the voters when this instance started.
    pub(super) initial_voters: Vec<u64>,
    pub(super) timing: RaftTiming,
    tasks: Mutex<JoinSet<()>>,
    /// Cancelled once openraft stops for any reason.
    pub(super) stopped: CancellationToken,
}

impl Consensus {
    /// Starts openraft. Timeout-driven elections stay disabled until
    /// `RaftNode::enable_elections` is called.
    pub(super) async fn start(
        storage: RaftStorage,
        network: PeerNetwork,
        publisher: Arc<ViewPublisher>,
        timing: RaftTiming,
    ) -> Result<Self, RaftNodeError> {
        let RaftStorage { id, mut log, state, mirror_writer, .. } = storage;
        let mut machine = StateMachine::new(state, publisher, Arc::clone(&mirror_writer));
        let published_index = machine.published_index();
        let applying_index = Arc::clone(&machine.applying_index);
        let membership = StorageHelper::new(&mut log, &mut machine).get_membership().await;
        let voters: Vec<u64> =
            membership.map_err(consensus_error)?.effective().membership().voter_ids().collect();
        let config = Arc::new(openraft_config(timing).map_err(consensus_error)?);
        let network = network.for_new_instance(timing, log.clone());
        let network_metrics = Arc::clone(&network.metrics);
        let is_removed = Arc::clone(&network.is_removed);
        let transfers = Arc::clone(&network.transfers);
        let built = Raft::build(id, config, network, log.clone(), machine).await;
        let raft = built.map_err(consensus_error)?;
        network_metrics.get_or_init(|| raft.metrics());
        raft.run();
        let (command_queue, commands) = CommandQueue::new();
        let stopped = CancellationToken::new();
        let mut tasks =
            spawn_consensus_tasks(&raft, &mirror_writer, commands, is_removed, &stopped);
        tasks.spawn(in_current_sim_process(log.clone().monitor_disk_stalls()));
        tasks.spawn(in_current_sim_process(run_log_purger(
            raft.clone(),
            Arc::clone(&mirror_writer),
            transfers,
        )));
        if let Some(history) = &mirror_writer.key_history {
            tasks.spawn(in_current_sim_process(Arc::clone(history).run()));
        }
        let metrics_rx = raft.metrics();
        let tasks = Mutex::new(tasks);
        Ok(Self {
            raft,
            metrics_rx,
            log,
            mirror_writer,
            gate: WriteGate::default(),
            command_queue,
            published_index,
            applying_index,
            initial_voters: voters,
            timing,
            tasks,
            stopped,
        })
    }

    /// Stops this openraft instance and starts a new one with `timing`. The log and the catalog
    /// database stay open.
    pub(super) async fn restart_with_timing(
        &self,
        id: u64,
        network: PeerNetwork,
        publisher: Arc<ViewPublisher>,
        timing: RaftTiming,
    ) -> Result<Self, RaftNodeError> {
        // Mark this openraft instance as stopped, so that requests for the leader wait for its
        // replacement.
        self.stopped.cancel();
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.shutdown().await;
        let _ = self.raft.shutdown().await;
        self.wait_for_state_machine_exit().await;
        // Flush the log, because a new openraft instance assumes that all existing entries are
        // durable.
        let flushed = self
            .mirror_writer
            .health()
            .stalls
            .await_with_stall_detection(self.log.flush(), STALL_THRESHOLD_MIN)
            .await;
        flushed.map_err(consensus_error)?;
        let log = self.log.clone();
        let mirror_writer = Arc::clone(&self.mirror_writer);
        let cluster = Arc::clone(&network.cluster);
        let state = mirror_writer.latest_applied_state();
        let storage = RaftStorage {
            data_path: None,
            stored_age: StoredAge::default(),
            id,
            cluster,
            data_dir: None,
            log,
            state,
            mirror_writer,
        };
        Box::pin(Self::start(storage, network, publisher, timing)).await
    }

    /// Waits until openraft has stopped and its state machine has finished applying entries.
    pub(super) async fn wait_for_state_machine_exit(&self) {
        // The state machine drops the sender when it exits.
        let mut published_index = self.published_index.clone();
        while published_index.changed().await.is_ok() {}
    }

    /// Spawns a task that is aborted when this openraft instance stops.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.lock().spawn(in_current_sim_process(task));
    }

    /// Returns a future that completes once the vote, the role or the leader differs from now. It
    /// yields `false` if openraft stops first.
    pub(super) fn watch_election(&self) -> impl Future<Output = bool> + use<> {
        // The other metrics change with each request or each message from the leader.
        let select = |it: &RaftServerMetrics<TypeConfig>| (it.vote, it.state, it.current_leader);
        let mut metrics = self.raft.server_metrics();
        let known = select(&metrics.borrow_and_update());
        async move { metrics.wait_until(move |it| select(it) != known).await.is_ok() }
    }

    /// Returns whether this server is the leader, and the leader's Raft ID according to openraft.
    pub(super) fn is_leader_and_leader_id(&self) -> (bool, Option<u64>) {
        let metrics = self.metrics_rx.borrow_watched();
        (metrics.state == ServerState::Leader, metrics.current_leader)
    }

    /// Returns the leader's Raft ID and node, or `None` if there is no leader or it is `local_id`.
    pub(super) fn remote_leader(&self, local_id: u64) -> Option<(u64, PeerNode)> {
        let metrics = self.metrics_rx.borrow_watched();
        let leader = metrics.current_leader.filter(|leader| *leader != local_id)?;
        let node = metrics.membership_config.get_node(&leader)?;
        Some((leader, node.clone()))
    }

    pub(super) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        // Clone immediately, because holding the borrow blocks openraft's core task.
        self.metrics_rx.borrow_watched().clone()
    }

    /// Stops openraft cleanly, flushing all acknowledged writes to disk.
    ///
    /// # Errors
    /// Returns an error if the catalog cannot be written. The log still contains all acknowledged
    /// writes.
    pub(super) async fn stop(&self) -> std::io::Result<()> {
        if self.raft.shutdown().await.is_err() {
            tracing::warn!("Raft had already stopped before the shutdown");
        }
        self.tasks.lock().abort_all();
        let closed = self.mirror_writer.close().await;
        self.log.close().await;
        closed
    }
}
