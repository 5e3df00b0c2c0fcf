//! Background tasks of a Raft node, and a new run of the consensus after the last one ended or when the pace changes.

use std::collections::VecDeque;
use std::io::ErrorKind::StorageFull;
use std::sync::{Arc, Weak};
use std::time::Duration;

use lictor_base::model::lock::lock;
use lictor_base::supervise::{TaskSupervisor, in_current_process};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, sleep};
use tokio_util::sync::CancellationToken;

use crate::raft::config::Pace;
use crate::raft::data_dir::DataDir;
use crate::raft::fault::RaftFault;
use crate::raft::health::Cure;
use crate::raft::machine::keeper::Keeper;
use crate::raft::meter::count_states;
use crate::raft::node::consensus::Consensus;
use crate::raft::node::failover::{election_delay, replace_lost_leaders, stand_for_election};
use crate::raft::node::offers::{Offered, hand_on};
use crate::raft::node::shedding::shed_while_impaired;
use crate::raft::node::start::{open_in_background, take_part};
use crate::raft::node::{Inner, RaftNode};
use crate::raft::types::Raft;

impl RaftNode {
    /// Waits until the consensus has ended although nobody stopped it, and cannot start again in this process; says why.
    /// Waits for ever where the disk failed, since reads go on then.
    pub async fn ended(&self) -> String {
        let inner = &self.inner;
        inner.ended.cancelled().await;
        if inner.is_stopping() || inner.health.has_failed() {
            std::future::pending::<()>().await;
        }
        match self.consensus().raft.with_raft_state(|_| ()).await {
            Err(fatal) => fatal.to_string(),
            Ok(()) => "the task that applies entries is gone".to_owned(),
        }
    }

    /// Starts what belongs to the server rather than to one run of the consensus.
    pub(super) fn watch(&self) {
        let mut tasks = lock(&self.inner.tasks);
        tasks.spawn(in_current_process(restart_when_ended(Arc::downgrade(&self.inner))));
        tasks.spawn(in_current_process(gather_reports(Arc::downgrade(&self.inner))));
        tasks.spawn(in_current_process(replace_lost_leaders(Arc::downgrade(&self.inner))));
        tasks.spawn(in_current_process(shed_while_impaired(Arc::downgrade(&self.inner))));
    }

    /// Ends what is left of the consensus, and starts it again from the disk. What a bug left half-done in memory is not
    /// used again.
    async fn restart(&self) -> Result<(), RaftFault> {
        let inner = &self.inner;
        let path = lock(&inner.home).as_ref().map(DataDir::mirror_path).unwrap_or_default();
        let stopped = self.consensus().stop().await;
        stopped.map_err(|source| RaftFault::Unwritten { path, source })?;
        let Some(home) = lock(&inner.home).clone() else { return Ok(()) };
        inner.health.recover();
        let parts = open_in_background(home, &inner.health).await?;
        inner.contact.forget_committed();
        let (network, publisher) = (inner.network.clone(), Arc::clone(&inner.publisher));
        let pace = self.consensus().pace;
        let consensus = Consensus::start(parts, network, publisher, pace).await?;
        inner.consensus.store(Arc::new(consensus));
        take_part(self).await
    }

    /// Changes the pace where the servers need a slower one, or did without it for a while: `calm_since`.
    async fn follow_pace(&self, calm_since: &mut Option<Instant>) {
        let now = self.consensus().pace;
        let needed = self.inner.monitor.common_pace(&self.consensus());
        let members = self.metrics().membership_config;
        let is_alone = members.voter_ids().all(|voter| voter == self.inner.id);
        if is_alone || now == needed {
            *calm_since = None;
            return;
        }
        // Where nobody leads, a slow pace only delays the election.
        let has_leader = self.inner.leader_contact().has_leader;
        let calm = calm_since.get_or_insert_with(Instant::now).elapsed();
        if needed < now && has_leader && calm < CALM_MIN {
            return;
        }
        *calm_since = None;
        self.change_pace(needed).await;
    }

    async fn change_pace(&self, pace: Pace) {
        let inner = &self.inner;
        if self.consensus().leader().0 && inner.leader_contact().has_leader {
            // The others go first, so that one of them can take over. Where none can, there is an election.
            sleep(FOLLOWERS_FIRST).await;
            let _ = self.hand_over(None).await;
        }
        let _turn = inner.restarting.lock().await;
        let running = self.consensus();
        if inner.is_stopping() || inner.health.is_impaired() || running.ended.is_cancelled() {
            return;
        }
        tracing::info!(
            factor = pace.factor(),
            "heartbeats and elections take another time from now on, as round trips between servers and their disks do"
        );
        let (network, publisher) = (inner.network.clone(), Arc::clone(&inner.publisher));
        match running.run_again(inner.id, network, publisher, pace).await {
            Ok(next) => {
                inner.consensus.store(Arc::new(next));
                let shown = *running.shown.borrow();
                self.resume(shown).await;
            }
            // Whoever waits for the end of a run starts the next one from the disk.
            Err(fault) => tracing::error!(%fault, "the consensus does not start at another pace"),
        }
    }

    /// Takes part again. `shown` is the last entry that the published catalog contains.
    async fn resume(&self, shown: u64) {
        let running = self.consensus();
        // An error says that the consensus has ended; the next run opens the machine.
        if shown == 0 || running.open().await.is_err() {
            self.inner.contact.open_when_current(&self.consensus());
        }
        running.take_part(&self.inner.changing);
        let node = self.clone();
        lock(&self.inner.tasks).spawn(in_current_process(async move {
            let (vote, heard) = (node.metrics().vote, node.inner.contact.heard());
            // Time for the others to be back, and for a leader to be heard.
            let delay = election_delay(&node.consensus(), node.inner.id);
            sleep(running.pace.heartbeat() * 2 + delay).await;
            stand_for_election(&node.consensus(), &node.inner.contact, vote, heard).await;
        }));
    }
}

/// Asks all other servers how they are, so that each server can answer for all of them.
async fn gather_reports(inner: Weak<Inner>) {
    let mut calm_since = None;
    loop {
        let Some(inner) = inner.upgrade() else { return };
        let node = RaftNode { inner };
        node.inner.monitor.poll(&node.inner.consensus).await;
        node.follow_pace(&mut calm_since).await;
        let has_leader = node.inner.leader_contact().has_leader;
        drop(node);
        // The servers may need another pace to find a leader.
        sleep(if has_leader { REPORT_INTERVAL } else { REPORT_INTERVAL / 4 }).await;
    }
}

/// Starts the consensus again each time that it ends, from the disk: after a bug (openraft#2116 is such a bug), after the
/// disk was full, and after the database gave up. Gives up where there is no disk, where it failed otherwise, and where
/// ends follow each other so fast that an entry of the log or the disk must be to blame.
async fn restart_when_ended(inner: Weak<Inner>) {
    let mut bugs = VecDeque::new();
    loop {
        let Some((consensus, health)) =
            inner.upgrade().map(|inner| (inner.consensus.load_full(), Arc::clone(&inner.health)))
        else {
            return;
        };
        consensus.ended.cancelled().await;
        drop(consensus);
        let was_full = health.cure() == Some(Cure::Room);
        if was_full {
            health.wait_for_room().await;
        }
        drop(health);
        let Some(inner) = inner.upgrade() else { return };
        let node = RaftNode { inner };
        let _turn = node.inner.restarting.lock().await;
        if !node.consensus().ended.is_cancelled() {
            // The next run has begun already.
            continue;
        }
        let now = Instant::now();
        if !was_full {
            bugs.push_back(now);
        }
        bugs.retain(|bug| now.saturating_duration_since(*bug) < BUGS_FORGOTTEN_AFTER);
        if !node.inner.can_restart() || BUGS_MAX < bugs.len() {
            node.inner.health.give_up();
            node.inner.ended.cancel();
            return;
        }
        match node.inner.health.failure() {
            Some(_) if was_full => {
                tracing::info!("the disk has room again: the consensus starts again from it");
            }
            Some(_) => tracing::warn!("the consensus starts again from the disk"),
            None => tracing::error!(
                "the consensus met a bug, and starts again from the disk; please report it"
            ),
        }
        match node.restart().await {
            Ok(()) => {
                let took_ms = now.elapsed().as_millis();
                tracing::info!(took_ms, "the consensus runs again");
            }
            // Others were faster to use the room.
            Err(fault) if fault.is_full() => {
                node.inner.health.fail_by("the start of the consensus", &StorageFull.into());
            }
            Err(fault) => {
                tracing::error!(%fault, "the consensus does not start again");
                node.inner.ended.cancel();
                return;
            }
        }
    }
}

/// Starts what runs beside the consensus until it is aborted: who writes the mirror, who hands proposals on, and who
/// notes in `ended` that the consensus works no more.
pub(super) fn work_beside(
    raft: &Raft,
    keeper: &Arc<Keeper>,
    mut offered: Offered,
    is_removed: Arc<watch::Sender<bool>>,
    ended: &CancellationToken,
) -> JoinSet<()> {
    let health = Arc::clone(keeper.health());
    let mut tasks = JoinSet::new();
    let (consensus, keeper, mut part) =
        (raft.clone(), Arc::clone(keeper), TaskSupervisor::new("state", ended));
    tasks.spawn(in_current_process(async move {
        while part.should_restart_after(Arc::clone(&keeper).run(consensus.clone())).await {}
    }));
    let (consensus, mut part) = (raft.clone(), TaskSupervisor::new("proposals", ended));
    tasks.spawn(in_current_process(async move {
        while part.should_restart_after(hand_on(&consensus, &mut offered)).await {}
    }));
    tasks.spawn(in_current_process(rest_when_removed(raft.clone(), is_removed)));
    let (consensus, ended, mut part) =
        (raft.clone(), ended.clone(), TaskSupervisor::new("consensus", ended));
    tasks.spawn(in_current_process(async move {
        tokio::select! {
            // A leader that cannot write must not keep the others from electing one that can.
            biased;
            () = health.failed() => drop(consensus.shutdown().await),
            () = async { while part.should_restart_after(until_ended(&consensus)).await {} } => {}
        }
        ended.cancel();
    }));
    tasks
}

/// Has a server that was removed ask for no more votes, until a leader talks to it again.
async fn rest_when_removed(raft: Raft, is_removed: Arc<watch::Sender<bool>>) {
    let mut is_removed = is_removed.subscribe();
    loop {
        if is_removed.wait_for(|is_removed| *is_removed).await.is_err() {
            return;
        }
        tracing::warn!(
            "this server was removed from its cluster; a leader that sees it among the agents of the pool adds it again"
        );
        raft.runtime_config().elect(false);
        if is_removed.wait_for(|is_removed| !*is_removed).await.is_err() {
            return;
        }
        raft.runtime_config().elect(true);
    }
}

/// Waits until the consensus works no more: openraft's core has ended, or its task that applies entries.
async fn until_ended(raft: &Raft) {
    let applying = async {
        let mut ticks = tokio::time::interval(APPLYING_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The core notices that the task is gone only when there is the next entry to apply.
        while raft.with_state_machine(|_| Box::pin(async {})).await.is_ok() {
            ticks.tick().await;
        }
    };
    tokio::select! {
        // The core owns the metrics, which end with it.
        biased;
        () = count_states(raft.metrics()) => {}
        () = applying => {}
    }
}

/// How often the task that applies entries is asked for a sign of life.
const APPLYING_INTERVAL: Duration = Duration::from_secs(1);

/// How many bugs within [`BUGS_FORGOTTEN_AFTER`] the consensus is started again after.
const BUGS_MAX: usize = 5;

/// How long a bug counts.
const BUGS_FORGOTTEN_AFTER: Duration = Duration::from_secs(60);

/// How much later than the others a leader changes its pace.
const FOLLOWERS_FIRST: Duration = Duration::from_secs(2);

/// How long the servers have to do without a slow pace before they leave it.
const CALM_MIN: Duration = Duration::from_secs(30);

/// How often a server asks the others.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
