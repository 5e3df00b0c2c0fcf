//! Bootstraps a new cluster from servers without Raft data, and advertises this server's cluster ID
//! in its gossip tags.
//!
//! Bootstrapping is delayed if there are signs of an earlier cluster whose servers may come back
//! with their data (see `lictor_cluster::leader::MissingCluster`). The wait ends after
//! `bootstrap_wait`, or with `lictor operator start-over`. Both mark the failed servers as left, so
//! that their client agents can switch to the new cluster. A server that was recovered from a
//! cluster's backup does that without a wait.
//!
//! Once this server has a cluster, it reports the live servers of other clusters, and has Raft check
//! whether they have superseded it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::cluster::member::{ClusterTag, Member, MemberStatus, MemberTags};
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::report::condition::Condition;
use lictor_base::model::time::GoDuration;
use lictor_cluster::leader::{
    BootstrapReadiness, MissingCluster, alive_servers, check_bootstrap_readiness, is_foreign_server,
};
use lictor_cluster::raft::RaftNode;
use lictor_config::{Config, SeedAddress};
use lictor_state::cluster::{Proposer as _, RaftPeer};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::cluster::pool::PoolHandle;
use crate::dns::responder::DnsResponder;
use crate::recovery::read_recovered_cluster_id;

/// Decides when this server bootstraps a new cluster.
pub(crate) struct BootstrapCoordinator {
    datacenter: Datacenter,
    /// The number of servers required to bootstrap, or 0 if this server does not initiate a
    /// bootstrap.
    expect: u32,
    /// The `bootstrap_wait` setting: how long to wait for the servers of an earlier cluster to come
    /// back before giving up that cluster's data.
    wait: Duration,
    /// The `retry_join` addresses. Unreachable ones may be the servers of an earlier cluster.
    seeds: Vec<SeedAddress>,
    pool: PoolHandle,
    pub(super) raft: RaftNode,
    responder: Arc<DnsResponder>,
    state: Mutex<BootstrapState>,
}

#[derive(Default)]
struct BootstrapState {
    /// The reason why this server is waiting for the servers of an earlier cluster to come back,
    /// and the start of the wait.
    waiting: Option<(String, Instant)>,
    /// Whether this server, which has no Raft data, asks the other servers to bootstrap a new
    /// cluster without waiting for an earlier one.
    is_starting_over: bool,
    /// The IDs of the clusters that the operator has given up. Gossip may report their failed
    /// servers only after that decision.
    abandoned: BTreeSet<u64>,
    /// Whether DNS and the gossip tags currently treat this server as superseded.
    is_superseded: bool,
}

impl BootstrapCoordinator {
    pub(super) fn new(
        config: &Config,
        members: &PoolHandle,
        raft: &RaftNode,
        responder: Arc<DnsResponder>,
    ) -> Self {
        let recovered_from = config.data_dir.as_deref().and_then(read_recovered_cluster_id);
        let abandoned = recovered_from.into_iter().collect();
        let is_superseded = raft.superseded_by().is_some();
        let state = BootstrapState { abandoned, is_superseded, ..BootstrapState::default() };
        Self {
            datacenter: config.datacenter.clone(),
            expect: if config.bootstrap { 0 } else { config.bootstrap_expect },
            wait: config.settings.bootstrap_wait,
            seeds: config.join.retry_join.clone(),
            pool: members.clone(),
            raft: raft.clone(),
            responder,
            state: Mutex::new(state),
        }
    }

    pub(crate) fn cluster_id(&self) -> Option<u64> {
        self.raft.cluster_id()
    }

    /// Returns the IDs of this cluster and of those that it was recovered from.
    pub(crate) fn own_cluster_ids(&self) -> Vec<u64> {
        self.cluster_id().into_iter().chain(self.raft.predecessors()).collect()
    }

    /// Returns a message for the operator if there is a second cluster, if Raft has a storage error,
    /// or if this server is waiting for the servers of an earlier cluster to come back.
    pub(crate) fn problem(&self) -> Option<AgentProblem> {
        if let Some(problem) = self.second_cluster_problem() {
            return Some(problem);
        }
        if let Some(error) = self.raft.storage_error() {
            let next_step = "free disk space, or repair the disk and restart the agent";
            let problem = AgentProblem::warning("disk", &error.to_string(), next_step);
            return Some(problem.caused_by(Condition::DiskFailed));
        }
        let (reason, _) = self.state.lock().waiting.clone()?;
        let effect = match self.raft.cluster_id() {
            None => "This server does not bootstrap",
            Some(_) => "Client agents do not use this server",
        };
        let cause = format!("{effect}, because an earlier cluster may return: {reason}");
        let next_step = format!(
            "start its servers. To give up their data, run `lictor operator start-over` on this \
             server, or wait up to {} (`bootstrap_wait`)",
            GoDuration(self.wait)
        );
        Some(
            AgentProblem::warning("cluster", &cause, &next_step).caused_by(Condition::OtherCluster),
        )
    }

    fn second_cluster_problem(&self) -> Option<AgentProblem> {
        if let Some(server) = self.raft.superseded_by() {
            let cause = format!(
                "This server is superseded by the recovered cluster of {server}, so it refuses \
                 writes and gives no negative DNS answers"
            );
            let next_step = "restart it with an empty data directory. To use its data instead, \
                             run `lictor operator start-over` on it";
            return Some(
                AgentProblem::critical("cluster", &cause, next_step)
                    .caused_by(Condition::OtherCluster),
            );
        }
        let foreign = self.foreign_servers();
        if foreign.is_empty() || !self.raft.cluster_status().is_leader {
            return None;
        }
        let names: Vec<&str> = foreign.iter().map(|server| server.name.as_str()).collect();
        let cause = format!("Servers of another cluster are running: {}", names.join(", "));
        let next_step = "stop the servers of the unwanted cluster; see `lictor help recovery`";
        Some(
            AgentProblem::critical("cluster", &cause, next_step).caused_by(Condition::OtherCluster),
        )
    }

    fn foreign_servers(&self) -> Vec<Member> {
        let local = server_cluster_tag(&self.raft);
        self.pool.members().iter().filter(|it| is_foreign_server(local, it)).cloned().collect()
    }

    /// Has Raft check for a successor. Gossip only supplies the addresses to ask.
    async fn check_for_successor(&self) {
        let mut candidates = self.foreign_servers();
        candidates.retain(|server| server.tags.cluster() != ClusterTag::Superseded);
        if let Err(error) = self.raft.check_for_successor(&alive_servers(&candidates)).await {
            tracing::error!(%error, "cannot store the record of a recovery");
        }
        self.publish_superseded_state().await;
    }

    /// Updates DNS and the gossip tag if this server has become superseded, or no longer is.
    async fn publish_superseded_state(&self) {
        let tag = server_cluster_tag(&self.raft);
        let is_superseded = tag == ClusterTag::Superseded;
        if std::mem::replace(&mut self.state.lock().is_superseded, is_superseded) != is_superseded {
            self.responder.set_duplicate_cluster(is_superseded);
            self.pool.set_tags([(ClusterTag::KEY, tag.to_tag_value())]).await;
        }
    }

    /// Stops waiting for the servers of an earlier cluster and marks them as left, which gives up
    /// that cluster's data. A superseded server gives up its successor instead.
    ///
    /// # Errors
    /// Returns a message for the operator if this server is not waiting.
    pub(crate) async fn abandon_earlier_cluster(&self) -> Result<(), String> {
        if let Some(server) = self.raft.superseded_by() {
            tracing::warn!(%server, "keeping this cluster, and ignoring the recovered one");
            let result = self.raft.ignore_successor().await;
            self.publish_superseded_state().await;
            return result.map_err(|error| error.to_string());
        }
        let cluster_id = self.raft.cluster_id();
        let waiting = self.state.lock().waiting.take();
        let (reason, _) = waiting.ok_or("this server is not waiting for an earlier cluster")?;
        tracing::warn!(reason, "starting over without the data of the earlier cluster");
        self.state.lock().is_starting_over = cluster_id.is_none();
        let missing = MissingCluster::find_among_members(cluster_id, &self.pool.members())
            .unwrap_or_default();
        self.state.lock().abandoned.extend(&missing.ids);
        for server in &missing.failed_servers {
            self.pool.force_leave(server, false).await?;
        }
        Ok(())
    }

    pub(super) async fn run(self: Arc<Self>) {
        tokio::join!(self.advertise_cluster_gossip_tags(), self.run_bootstrap_loop());
    }

    /// Keeps this server's `cluster` and `start_over` gossip tags up to date. Returns once the
    /// server has a cluster ID.
    async fn advertise_cluster_gossip_tags(&self) {
        loop {
            let cluster_id = self.raft.cluster_id();
            let is_starting_over = cluster_id.is_none() && self.state.lock().is_starting_over;
            let cluster = server_cluster_tag(&self.raft).to_tag_value();
            let tags = [
                (ClusterTag::KEY, cluster),
                (MemberTags::START_OVER, is_starting_over.then(|| "1".to_owned())),
            ];
            self.pool.set_tags(tags).await;
            if cluster_id.is_some() {
                return;
            }
            sleep(ADVERTISE_INTERVAL).await;
        }
    }

    async fn run_bootstrap_loop(&self) {
        let mut members = self.pool.clone();
        let mut logged = None;
        let mut leadership = self.raft.watch_leadership();
        let mut last_event = Instant::now();
        loop {
            self.check_for_successor().await;
            let others = self.remove_abandoned_servers().await;
            let reason = match self.raft.cluster_id() {
                None => self.bootstrap_or_get_wait_reason(&mut logged).await,
                // The end of a wait would reverse this state without an operator.
                Some(_) if self.raft.superseded_by().is_some() => None,
                cluster_id => {
                    let missing = MissingCluster::find_among_members(cluster_id, &others);
                    missing.as_ref().map(describe_earlier_cluster_members)
                }
            };
            let is_settled = leadership.borrow_and_update().is_some()
                && reason.is_none()
                && self.raft.superseded_by().is_none()
                && self.foreign_servers().is_empty()
                && SETTLING_TIME < last_event.elapsed();
            if self
                .record_wait_for_earlier_cluster(reason)
                .is_some_and(|waited| self.wait <= waited)
                && let Err(reason) = self.abandon_earlier_cluster().await
            {
                tracing::warn!(reason, "cannot start over");
            }
            self.pool.needs_diagnosis.notify_one();
            tokio::select! {
                biased;
                () = members.changed() => last_event = Instant::now(),
                Ok(()) = leadership.changed() => last_event = Instant::now(),
                () = sleep(CHECK_INTERVAL), if !is_settled => {}
            }
        }
    }

    /// Marks the failed servers of the abandoned clusters as left. Returns the members that belong
    /// to none of those clusters.
    async fn remove_abandoned_servers(&self) -> Vec<Member> {
        let mut abandoned = self.state.lock().abandoned.clone();
        // An empty server joins a cluster that returns after all.
        abandoned.retain(|id| Some(*id) != self.raft.cluster_id());
        let tags: Vec<_> = abandoned.into_iter().map(ClusterTag::Id).collect();
        let is_old = |member: &Member| tags.contains(&member.tags.cluster());
        let (old, others): (Vec<_>, _) = self.pool.members().iter().cloned().partition(is_old);
        let servers = |status| old.iter().filter(move |it| it.is_server() && it.status == status);
        // A rehearsal must not remove the restarting servers of a cluster that is still running.
        if servers(MemberStatus::Alive).next().is_some() {
            return others;
        }
        for server in servers(MemberStatus::Failed) {
            if let Err(reason) = self.pool.force_leave(&server.name, false).await {
                tracing::warn!(reason, "cannot mark the lost server `{}` as left", server.name);
            }
        }
        others
    }

    /// Records why this server is waiting for the servers of an earlier cluster to come back, and
    /// returns the time waited so far. A `reason` of `None` ends the wait.
    fn record_wait_for_earlier_cluster(&self, reason: Option<String>) -> Option<Duration> {
        let mut state = self.state.lock();
        let since = state.waiting.take().map_or_else(Instant::now, |(_, since)| since);
        state.waiting = Some((reason?, since));
        Some(since.elapsed())
    }

    /// Bootstraps a cluster once all expected servers are present. If this server must wait for the
    /// servers of an earlier cluster instead, returns the reason.
    async fn bootstrap_or_get_wait_reason(
        &self,
        logged: &mut Option<BootstrapReadiness>,
    ) -> Option<String> {
        let expect = self.expect;
        if expect == 0 {
            return None;
        }
        let readiness = check_bootstrap_readiness(expect, &self.pool.members(), &self.datacenter);
        let is_new = logged.replace(readiness.clone()).as_ref() != Some(&readiness);
        match &readiness {
            BootstrapReadiness::Waiting(there) if is_new => {
                tracing::info!(
                    there,
                    expect,
                    "waiting for more servers before bootstrapping a cluster"
                );
            }
            BootstrapReadiness::ExpectMismatch { node, expects } if is_new => tracing::error!(
                "server `{node}` has `bootstrap_expect = {expects}`, but this server has \
                 {expect}: cannot bootstrap until the values match"
            ),
            BootstrapReadiness::ClusterExists(node) if is_new => {
                tracing::info!(%node, "another server has already bootstrapped a cluster; waiting to be added to it");
            }
            BootstrapReadiness::Ready(servers) => {
                if let Some(reason) = self.reason_to_await_earlier_cluster(servers).await {
                    return Some(reason);
                }
                // `reason_to_await_earlier_cluster` may have joined the `retry_join` addresses and discovered
                // more members, so bootstrap only if the set of expected servers is still the same.
                let members = self.pool.members();
                if check_bootstrap_readiness(expect, &members, &self.datacenter) == readiness {
                    match self.raft.bootstrap_cluster(servers.clone()).await {
                        Ok(()) => tracing::debug!("requested a cluster bootstrap"),
                        Err(error) => {
                            tracing::info!(reason = %error, "cannot bootstrap a cluster yet");
                        }
                    }
                }
            }
            BootstrapReadiness::Waiting(_)
            | BootstrapReadiness::ExpectMismatch { .. }
            | BootstrapReadiness::ClusterExists(_) => {}
        }
        None
    }

    async fn reason_to_await_earlier_cluster(&self, servers: &[RaftPeer]) -> Option<String> {
        let members = self.pool.members();
        let requests_start_over =
            |it: &Member| it.status == MemberStatus::Alive && it.tags.is_starting_over();
        if self.state.lock().is_starting_over || members.iter().any(requests_start_over) {
            return None;
        }
        if let Some(missing) = MissingCluster::find_among_members(None, &members) {
            return Some(describe_earlier_cluster_members(&missing));
        }
        // No member of the gossip pool belongs to an earlier cluster. However, unreachable
        // `retry_join` addresses may be the servers of one, so wait if they outnumber half of the
        // servers that are about to bootstrap.
        let initial_servers =
            members.iter().filter(|it| servers.iter().any(|server| server.node == it.name));
        let unreachable =
            self.pool.find_unreachable_earlier_servers(&self.seeds, initial_servers).await;
        if let Some(missing) = MissingCluster::find_among_members(None, &self.pool.members()) {
            return Some(describe_earlier_cluster_members(&missing));
        }
        let is_majority = servers.len() / 2 < unreachable.len();
        is_majority.then(|| format!("{} in `retry_join` do not answer", unreachable.join(", ")))
    }
}

/// Returns the value of a server's `cluster` gossip tag.
pub(crate) fn server_cluster_tag(raft: &RaftNode) -> ClusterTag {
    if raft.superseded_by().is_some() {
        return ClusterTag::Superseded;
    }
    raft.cluster_id().map_or(ClusterTag::Empty, ClusterTag::Id)
}

fn describe_earlier_cluster_members(missing: &MissingCluster) -> String {
    let names: Vec<&str> = missing.failed_servers.iter().map(NodeName::as_str).collect();
    match missing.client_count {
        _ if !names.is_empty() => format!("its servers have failed ({})", names.join(", ")),
        1 => "a client agent belongs to it".to_owned(),
        count => format!("{count} client agents belong to it"),
    }
}

const ADVERTISE_INTERVAL: Duration = Duration::from_millis(100);

/// Interval between periodic bootstrap checks. Membership changes also trigger one.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The other servers' reports about a recovery arrive within this time after a membership change.
const SETTLING_TIME: Duration = Duration::from_secs(30);
