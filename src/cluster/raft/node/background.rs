//! Runs the background tasks of a Raft node, and restarts openraft after a failure or a timing
//! change.

use std::collections::VecDeque;
use std::io::ErrorKind::StorageFull;
use std::sync::{Arc, Weak};
use std::time::Duration;

use lictor_base::supervise::{TaskSupervisor, in_current_sim_process};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, sleep};
use tokio_util::sync::CancellationToken;

use crate::raft::config::RaftTiming;
use crate::raft::data_dir::DataDir;
use crate::raft::error::RaftNodeError;
use crate::raft::health::DiskRecovery;
use crate::raft::node::command_queue::{CommandReceiver, submit_queued_commands};
use crate::raft::node::consensus::Consensus;
use crate::raft::node::failover::fail_over_on_leader_disconnect;
use crate::raft::node::leadership::track_leadership;
use crate::raft::node::shedding::shed_load_while_disk_unhealthy;
use crate::raft::node::start::{initialize_and_enable_elections, open_storage_async};
use crate::raft::node::stored_age::record_leader_contact;
use crate::raft::node::{RaftNode, RaftNodeInner};
use crate::raft::state_machine::mirror_writer::MirrorWriter;
use crate::raft::telemetry::run_role_transition_counter;
use crate::raft::types::Raft;

impl RaftNode {
    /// Waits until openraft has stopped unexpectedly and cannot be restarted in this process, and
    /// returns the reason.
    ///
    /// Never returns after a disk failure, because the server can still serve reads.
    pub async fn wait_for_fatal_error(&self) -> String {
        let inner = &self.inner;
        inner.terminated.cancelled().await;
        if inner.is_stopping() || inner.health.has_failed() {
            std::future::pending::<()>().await;
        }
        match self.consensus().raft.with_raft_state(|_| ()).await {
            Err(fatal) => fatal.to_string(),
            Ok(()) => "the state machine task has exited".to_owned(),
        }
    }

    /// Returns the age of the oldest command in the log, or zero if the log has none.
    ///
    /// # Errors
    /// Returns an error if the log cannot be read.
    pub async fn oldest_log_age(&self) -> std::io::Result<Duration> {
        let log = self.consensus().log.clone();
        let oldest = log.oldest_command_time().await?;
        Ok(oldest.map_or(Duration::ZERO, |oldest| (self.inner.clock)().since(oldest)))
    }

    /// Spawns the tasks that outlive restarts of openraft.
    pub(super) fn spawn_background_tasks(&self) {
        let mut tasks = self.inner.tasks.lock();
        tasks.spawn(in_current_sim_process(supervise_consensus(Arc::downgrade(&self.inner))));
        tasks.spawn(in_current_sim_process(poll_peer_statuses(Arc::downgrade(&self.inner))));
        tasks.spawn(in_current_sim_process(record_leader_contact(Arc::downgrade(&self.inner))));
        tasks.spawn(in_current_sim_process(track_leadership(Arc::downgrade(&self.inner))));
        tasks.spawn(in_current_sim_process(fail_over_on_leader_disconnect(Arc::downgrade(
            &self.inner,
        ))));
        tasks.spawn(in_current_sim_process(shed_load_while_disk_unhealthy(Arc::downgrade(
            &self.inner,
        ))));
    }

    /// Stops the old openraft instance and starts a new one from disk, discarding in-memory state
    /// that a panic may have left inconsistent.
    pub(super) async fn restart_consensus(&self) -> Result<(), RaftNodeError> {
        let inner = &self.inner;
        let path = inner.data_dir.lock().as_ref().map_or_default(DataDir::catalog_database_path);
        let stopped = self.consensus().stop().await;
        stopped.map_err(|source| RaftNodeError::MirrorWrite { path, source })?;
        let Some(data_dir) = inner.data_dir.lock().clone() else { return Ok(()) };
        inner.health.clear_failure();
        let storage =
            open_storage_async(data_dir, &inner.health, inner.key_history.clone()).await?;
        inner.contact.reset_leader_commit_index();
        let network = inner.network.clone();
        let publisher = Arc::clone(&inner.publisher);
        let timing = self.consensus().timing;
        let consensus = Box::pin(Consensus::start(storage, network, publisher, timing)).await?;
        inner.consensus.store(Arc::new(consensus));
        initialize_and_enable_elections(self).await
    }

    /// Changes the lower bound of the timeouts, which then adapt as they do to a new latency.
    pub fn set_multiplier_min(&self, multiplier: u32) {
        self.inner.monitor.timing.set_timing_min(RaftTiming::new(multiplier));
    }

    /// Adapts the heartbeat and election timeouts to the measured latency.
    ///
    /// Longer timeouts are applied immediately, and shorter ones only after `SPEED_UP_DELAY`. This
    /// function uses `stable_since` to remember between calls when it first found that the timeouts
    /// should change.
    async fn adapt_timeouts_to_latency(&self, stable_since: &mut Option<Instant>) {
        let now = self.consensus().timing;
        let needed = self.inner.monitor.timeouts_for_slowest_voter(&self.consensus());
        let members = self.metrics().membership_config;
        let is_alone = members.voter_ids().all(|voter| voter == self.inner.id);
        if is_alone || now == needed {
            *stable_since = None;
            return;
        }
        // Without a leader, shorten the timeouts immediately, because long ones only delay the
        // election.
        let has_leader = self.inner.leader_contact_status().has_leader;
        let stable_for = stable_since.get_or_insert_with(Instant::now).elapsed();
        if needed < now && has_leader && stable_for < SPEED_UP_DELAY {
            return;
        }
        *stable_since = None;
        Box::pin(self.restart_with_new_timeouts(needed)).await;
    }

    async fn restart_with_new_timeouts(&self, timing: RaftTiming) {
        let inner = &self.inner;
        if self.consensus().is_leader_and_leader_id().0 && inner.leader_contact_status().has_leader
        {
            // Changing the timeouts restarts openraft, which ends this server's leadership. Wait
            // for the followers to restart first, then transfer the leadership to one of them. If
            // the transfer fails, an election follows.
            sleep(LEADER_TIMING_DELAY).await;
            let _ = self.transfer_leadership(None).await;
        }
        let _guard = inner.restart_lock.lock().await;
        let running = self.consensus();
        if inner.is_stopping()
            || inner.health.is_failed_or_stalled()
            || running.stopped.is_cancelled()
        {
            return;
        }
        tracing::info!(
            factor = timing.multiplier(),
            "adjusting heartbeat and election timeouts to the measured network and disk latency"
        );
        let network = inner.network.clone();
        let publisher = Arc::clone(&inner.publisher);
        match Box::pin(running.restart_with_timing(inner.id, network, publisher, timing)).await {
            Ok(next) => {
                inner.consensus.store(Arc::new(next));
                let published_index = *running.published_index.borrow();
                self.resume_publishing_and_elections(published_index).await;
            }
            // `supervise_consensus` sees that openraft has stopped, and restarts it from disk.
            Err(error) => {
                tracing::error!(fault = %error, "cannot restart Raft with the new timing");
            }
        }
    }

    /// Makes the catalog visible to readers and enables elections again after openraft was
    /// restarted with new timeouts. `published_index` is the last log entry that readers could see
    /// before the restart.
    async fn resume_publishing_and_elections(&self, published_index: u64) {
        let running = self.consensus();
        // If the catalog was not yet visible to readers, or openraft has stopped again, make it
        // visible only once it has caught up with the leader.
        if published_index == 0 || running.start_publishing().await.is_err() {
            self.inner.contact.publish_catalog_when_caught_up(&self.consensus());
        }
        self.enable_elections();
    }
}

/// Periodically polls the other servers for their status, so that every server can report on the
/// whole cluster.
async fn poll_peer_statuses(inner: Weak<RaftNodeInner>) {
    let mut stable_since = None;
    loop {
        let Some(inner) = inner.upgrade() else { return };
        let node = RaftNode { inner };
        node.inner.monitor.poll_all_peers(&node.inner.consensus).await;
        node.update_quorum_age();
        node.sample_progress();
        node.adapt_timeouts_to_latency(&mut stable_since).await;
        let has_leader = node.inner.leader_contact_status().has_leader;
        drop(node);
        // Poll faster without a leader. The responses determine the election timeouts, which may
        // have to be raised before an election can succeed.
        sleep(if has_leader { REPORT_INTERVAL } else { REPORT_INTERVAL / 4 }).await;
    }
}

/// Restarts openraft from disk whenever it stops because of a bug, a full disk or a poisoned
/// database.
///
/// Gives up if there is no data dir, if the disk failed in another way, or if crashes are so
/// frequent that a log entry or the disk must be causing them.
async fn supervise_consensus(inner: Weak<RaftNodeInner>) {
    let mut crashes = VecDeque::new();
    loop {
        let Some((consensus, health)) =
            inner.upgrade().map(|inner| (inner.consensus.load_full(), Arc::clone(&inner.health)))
        else {
            return;
        };
        consensus.stopped.cancelled().await;
        drop(consensus);
        if let Some(inner) = inner.upgrade() {
            // A change of the timeouts also stops openraft. Wait for its outcome, because the disk
            // can fail during that restart.
            drop(inner.restart_lock.lock().await);
            if !inner.consensus.load().stopped.is_cancelled() {
                continue;
            }
            RaftNode { inner }.publish_stored_catalog_if_disk_failed().await;
        }
        let was_full = health.required_recovery() == Some(DiskRecovery::FreeSpace);
        if was_full {
            health.wait_for_free_space().await;
        }
        drop(health);
        let Some(inner) = inner.upgrade() else { return };
        let node = RaftNode { inner };
        let _guard = node.inner.restart_lock.lock().await;
        if !node.consensus().stopped.is_cancelled() {
            // openraft has already been restarted.
            continue;
        }
        let now = Instant::now();
        if !was_full {
            crashes.push_back(now);
        }
        crashes.retain(|crash| now.saturating_duration_since(*crash) < CRASH_WINDOW);
        if !node.inner.can_restart() || CRASHES_MAX < crashes.len() {
            node.inner.health.mark_failure_as_needing_restart();
            node.inner.terminated.cancel();
            return;
        }
        match node.inner.health.failure() {
            Some(_) if was_full => {
                tracing::info!("disk space is available again: restarting Raft from disk");
            }
            Some(_) => tracing::warn!("restarting Raft from disk"),
            None => tracing::error!(
                "Raft stopped because of a bug and is restarting from disk; please report this"
            ),
        }
        match node.restart_consensus().await {
            Ok(()) => {
                let took_ms = now.elapsed().as_millis();
                tracing::info!(took_ms, "Raft has restarted");
            }
            // Another process used up the freed disk space first.
            Err(error) if error.is_disk_full() => {
                node.inner.health.record_io_error("restarting Raft", &StorageFull.into());
            }
            Err(error) => {
                tracing::error!(fault = %error, "cannot restart Raft");
                node.inner.terminated.cancel();
                return;
            }
        }
    }
}

/// Spawns the tasks that accompany an openraft instance. They write the catalog to disk, submit
/// queued commands, and cancel `ended` when openraft stops.
pub(super) fn spawn_consensus_tasks(
    raft: &Raft,
    mirror_writer: &Arc<MirrorWriter>,
    mut commands: CommandReceiver,
    is_removed: Arc<watch::Sender<bool>>,
    ended: &CancellationToken,
) -> JoinSet<()> {
    let health = Arc::clone(mirror_writer.health());
    let mut tasks = JoinSet::new();
    let consensus = raft.clone();
    let mirror_writer = Arc::clone(mirror_writer);
    let mut task = TaskSupervisor::new("state", ended);
    tasks.spawn(in_current_sim_process(async move {
        while task
            .run_and_back_off_on_panic(Arc::clone(&mirror_writer).run(consensus.clone()))
            .await
        {}
    }));
    let consensus = raft.clone();
    let mut task = TaskSupervisor::new("proposals", ended);
    tasks.spawn(in_current_sim_process(async move {
        while task
            .run_and_back_off_on_panic(submit_queued_commands(&consensus, &mut commands))
            .await
        {}
    }));
    tasks.spawn(in_current_sim_process(pause_elections_while_removed(raft.clone(), is_removed)));
    let (consensus, ended, mut task) =
        (raft.clone(), ended.clone(), TaskSupervisor::new("consensus", ended));
    tasks.spawn(in_current_sim_process(async move {
        tokio::select! {
            // Shut down openraft after a disk failure, so that a leader that cannot write does not
            // prevent the election of a new one.
            biased;
            () = health.wait_for_failure() => drop(consensus.shutdown().await),
            () = async { while task.run_and_back_off_on_panic(wait_for_consensus_exit(&consensus)).await {} } => {}
        }
        ended.cancel();
    }));
    tasks
}

/// Disables elections after this server is removed from the cluster, until a leader contacts it
/// again.
async fn pause_elections_while_removed(raft: Raft, is_removed: Arc<watch::Sender<bool>>) {
    let mut is_removed = is_removed.subscribe();
    loop {
        if is_removed.wait_for(|is_removed| *is_removed).await.is_err() {
            return;
        }
        tracing::warn!(
            "this server was removed from its cluster; the leader adds it again if it sees it in the gossip pool"
        );
        raft.runtime_config().elect(false);
        if is_removed.wait_for(|is_removed| !*is_removed).await.is_err() {
            return;
        }
        raft.runtime_config().elect(true);
    }
}

/// Waits until openraft's core task or its state machine task exits.
async fn wait_for_consensus_exit(raft: &Raft) {
    let applying = async {
        let mut ticks = tokio::time::interval(STATE_MACHINE_PING_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Ping the state machine task, because openraft notices its exit only when there is another
        // entry to apply.
        while raft.with_state_machine(|_| Box::pin(async {})).await.is_ok() {
            ticks.tick().await;
        }
    };
    tokio::select! {
        // The metrics channel closes when openraft's core task exits.
        biased;
        () = run_role_transition_counter(raft.metrics()) => {}
        () = applying => {}
    }
}

/// How often to check that the state machine task is still running.
const STATE_MACHINE_PING_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of crashes within [`CRASH_WINDOW`] after which openraft is still restarted.
const CRASHES_MAX: usize = 5;

/// The period over which openraft crashes are counted.
const CRASH_WINDOW: Duration = Duration::from_secs(60);

/// How long the leader waits before it restarts openraft with new timeouts, so that its followers
/// restart first.
const LEADER_TIMING_DELAY: Duration = Duration::from_secs(2);

/// How long the measured latency must stay low before the heartbeat and election timeouts are
/// shortened.
const SPEED_UP_DELAY: Duration = Duration::from_secs(30);

/// How often a server polls the other servers for their status.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
