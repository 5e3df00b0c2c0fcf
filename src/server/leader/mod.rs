//! Runs the tasks that only the Raft leader performs.
//!
//! Each is a [`LeaderTask`], which starts when this server wins a term and is cancelled when that
//! term ends. No task polls for leadership, and a follower spends no time on them.

pub(crate) mod liveness;

mod acl_replication;
mod autopilot;
mod deadlines;
mod duties;
mod external_checks;
mod initial_token;
mod problems;
mod server_duties;
mod sessions;

use std::sync::Arc;
use std::time::Duration;

use lictor_base::supervise::TaskGroup;
use lictor_cluster::raft::RaftNode;
use lictor_state::catalog::Command;
use lictor_state::cluster::{Leadership, Proposer as _};
use lictor_state::publish::ViewReader;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cluster::{ClusterContext, ClusterService};
use crate::kubernetes::KubernetesSync;

pub(crate) trait LeaderTask: Send + Sync + 'static {
    /// The name in the log and in `/v1/agent/tasks`.
    const NAME: &'static str;

    /// Works until it is cancelled. A task that finds the term interrupted returns, and starts
    /// again with fresh state if the term continues after all.
    fn run(&self, term: &LeaderTerm) -> impl Future<Output = ()> + Send;

    /// Withdraws what `run` has published, such as problems.
    fn clean_up(&self) {}
}

/// One term of this server as the leader.
#[derive(Clone)]
pub(crate) struct LeaderTerm {
    pub(crate) number: u64,
    pub(crate) raft: RaftNode,
    pub(crate) reader: ViewReader,
}

impl LeaderTerm {
    /// Check this before a write, because the cancellation can be late, and a deposed leader
    /// would forward outdated commands to its successor.
    pub(crate) fn is_current(&self) -> bool {
        self.raft.leadership().is_some_and(|it| it.is_own && it.term == self.number)
    }

    /// Proposes a command unless the term has ended, and returns whether it was accepted.
    pub(crate) async fn propose(&self, command: Command) -> bool {
        self.is_current() && duties::propose_or_warn(&self.raft, command).await
    }
}

/// Spawns the leader tasks of the configured features.
pub(crate) fn spawn_tasks(
    context: ClusterContext<'_>,
    cluster: &ClusterService,
    raft: &RaftNode,
    tasks: &mut TaskGroup<'_>,
) {
    let ClusterContext { config, identity, catalog, .. } = context;
    let duties = server_duties::ServerDuties {
        raft: raft.clone(),
        reader: catalog.reader.clone(),
        members: cluster.lan_pool.clone(),
        data_dir: config.data_dir.clone(),
        external: Arc::clone(&cluster.external),
    };
    tasks.spawn("duties of every server", || duties.run());
    if config.acl.enabled {
        let task = initial_token::InitialTokenTask {
            raft: raft.clone(),
            reader: catalog.reader.clone(),
            node: identity.node.clone(),
            secret: config.acl.tokens.initial_management.clone(),
        };
        tasks.spawn("initial management token", || task.run());
    }
    // Each term gets a copy with its own number.
    let term = &LeaderTerm { number: 0, raft: raft.clone(), reader: catalog.reader.clone() };
    spawn(tasks, term, Arc::new(autopilot::AutopilotRunner::new(context, &cluster.lan_pool)));
    spawn(tasks, term, Arc::clone(&cluster.liveness));
    spawn(tasks, term, Arc::new(duties::LeaderDuties::new(config, cluster)));
    spawn(tasks, term, Arc::new(sessions::SessionExpiry));
    spawn(tasks, term, Arc::new(deadlines::Deadlines));
    spawn(tasks, term, Arc::new(external_checks::ExternalChecks(Arc::clone(&cluster.external))));
    spawn(tasks, term, Arc::new(KubernetesSync::new(cluster)));
    let wan = cluster.wan_pool.clone().zip(catalog.datacenters.clone());
    spawn(
        tasks,
        term,
        Arc::new(problems::ClusterMonitor { problems: catalog.problems.clone(), wan }),
    );
    if let Some(replicator) = acl_replication::AclReplicator::new(config, catalog) {
        spawn(tasks, term, Arc::new(replicator));
    }
}

fn spawn<T: LeaderTask>(tasks: &mut TaskGroup<'_>, server: &LeaderTerm, task: Arc<T>) {
    let server = server.clone();
    tasks.spawn(T::NAME, || async move {
        let task = &task;
        let server = &server;
        let run = |number| async move { task.run(&LeaderTerm { number, ..server.clone() }).await };
        run_in_own_terms(server.raft.watch_leadership(), run, || task.clean_up()).await;
    });
}

async fn run_in_own_terms<F: Future>(
    mut leadership: watch::Receiver<Option<Leadership>>,
    run: impl Fn(u64) -> F,
    clean_up: impl Fn(),
) {
    let is_own = |it: &Option<Leadership>| it.is_some_and(|it| it.is_own);
    while let Ok(Some(own)) = leadership.wait_for(is_own).await.map(|it| *it) {
        let has_returned = tokio::select! {
            biased;
            _ = leadership.changed() => false,
            _ = run(own.term) => true,
        };
        clean_up();
        if has_returned {
            sleep(RESTART_DELAY).await;
        }
    }
}

const RESTART_DELAY: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn task_runs_only_during_own_terms() {
        let (sender, receiver) = watch::channel(None);
        let events = RefCell::new(Vec::new());
        let run = |term| {
            events.borrow_mut().push(format!("start {term}"));
            // In term 5, the task returns by itself after 0.6 seconds.
            sleep(Duration::from_millis(if term == 5 { 600 } else { 60_000 }))
        };
        let elect = async move {
            for (term, is_own) in
                [(1, false), (2, true), (3, true), (4, false), (5, true), (6, false)]
            {
                sender.send_replace(Some(Leadership { leader: 1, term, is_own }));
                sleep(Duration::from_secs(1)).await;
            }
        };
        let clean_up = || events.borrow_mut().push("end".to_owned());
        tokio::join!(elect, run_in_own_terms(receiver, run, clean_up));
        assert_eq!(
            events.take().join(", "),
            "start 2, end, start 3, end, start 5, end, start 5, end"
        );
    }
}
