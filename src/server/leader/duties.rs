//! Runs the Raft leader's background duties, such as syncing node health with gossip and expiring
//! tokens. The `leader` module computes the commands, and this loop proposes them periodically
//! and after catalog changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use lictor_base::model::check::SERF_HEALTH;
use lictor_base::model::cluster::autopilot::AutopilotConfig;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::principal::Principal;
use lictor_base::model::time::GoDuration;
use lictor_cluster::gossip::pause_after_pass;
use lictor_cluster::leader::{self, Verdicts};
use lictor_cluster::raft::RaftNode;
use lictor_config::Config;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::state::NodeTable;
use lictor_state::catalog::{Command, View};
use lictor_state::cluster::{Proposer, ReadConsistency};
use lictor_state::publish::{TopicWaiter, ViewReader};

use crate::clock;
use crate::cluster::ClusterService;
use crate::cluster::pool::PoolHandle;
use crate::leader::liveness::LivenessMonitor;
use crate::leader::{LeaderTask, LeaderTerm};

/// The task that performs a server's leader duties.
pub(super) struct LeaderDuties {
    members: PoolHandle,
    liveness: Arc<LivenessMonitor>,
    /// Initial autopilot settings for a new cluster.
    autopilot: AutopilotConfig,
    datacenter: Datacenter,
}

impl LeaderTask for LeaderDuties {
    const NAME: &'static str = "leader";

    async fn run(&self, term: &LeaderTerm) {
        let mut members = self.members.clone();
        let mut changed = register_member_node_waiter(&term.reader, &members);
        let mut machines = term.reader.register_waiter(vec![Topic::Pki]);
        let mut verdicts = self.liveness.subscribe();
        // After a restart, the catalog is complete only once the log has been applied.
        _ = term.raft.read_barrier(ReadConsistency::Lease).await;
        let revisions = || term.reader.load().table_revisions();
        while term.is_current() {
            let nodes = term.reader.load().node_table().clone();
            let is_settled = self.sync_catalog_with_gossip_members(term).await;
            let known_removal = revisions().node_extinction;
            let pause = pause_after_pass(members.members().len());
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            let interval = if self.liveness.is_gossip_blocked() {
                NEW_NODE_POLL_INTERVAL
            } else {
                leader::SAMPLE_INTERVAL
            };
            tokio::select! {
                biased;
                () = members.changed() => {
                    changed = register_member_node_waiter(&term.reader, &members);
                }
                () = wait_for_relevant_change(&term.reader, &mut changed, is_settled.then_some(nodes)) => {}
                () = machines.changed() => {}
                Ok(()) = verdicts.changed() => {}
                () = tokio::time::sleep(interval) => {}
            }
            // A restore also raises `node_extinction`, but no leave follows it.
            let latest = revisions();
            if known_removal.max(latest.restored) < latest.node_extinction {
                tokio::time::sleep(LEAVE_ANNOUNCEMENT_DELAY).await;
            }
        }
    }
}

impl LeaderDuties {
    pub(super) fn new(config: &Config, cluster: &ClusterService) -> Self {
        Self {
            members: cluster.lan_pool.clone(),
            liveness: Arc::clone(&cluster.liveness),
            autopilot: config.autopilot.clone(),
            datacenter: config.datacenter.clone(),
        }
    }

    /// Registers pool members that are missing from the catalog, and updates the health of the
    /// others. Returns whether they were all up to date.
    async fn sync_catalog_with_gossip_members(&self, term: &LeaderTerm) -> bool {
        let started = clock::monotonic();
        let view = term.reader.load_full();
        let autopilot = leader::plan_initial_autopilot_config(&view, &self.autopilot);
        let members = self.members.members_including_pruned();
        let verdicts = self.liveness.verdicts();
        let absent = leader::find_absent_agents(&view, &members, clock::now());
        let own = leader::exclude_foreign_servers(&members, &term.raft.cluster_status().peers);
        let mut commands = leader::reconcile(&view, &own, &verdicts, &self.datacenter);
        commands.extend(leader::plan_absent_agent_health(&view, &absent, &verdicts));
        self.liveness.absent_agents.send_replace(absent);
        let known_for = self.members.uptime();
        let forgotten =
            leader::plan_orphaned_node_removal(&view, &members, &verdicts, known_for, clock::now());
        let tokens = leader::plan_expired_token_deletion(&view, clock::now());
        let stale_imports = commands_to_mark_imports_stale(&view);
        drop(view);
        let is_settled = commands.is_empty();
        // The commands start in order. After a mass change, many of them share a disk sync.
        let concurrency =
            commands.len().saturating_sub(SEQUENTIAL_PROPOSALS).clamp(1, PROPOSALS_RUNNING_MAX);
        let propose = |command| self.propose_unless_outdated(term, command, &verdicts);
        let commands = stream::iter(autopilot.into_iter().chain(commands));
        commands.for_each_concurrent(concurrency, propose).await;
        for command in forgotten.into_iter().chain(tokens).chain(stale_imports) {
            term.propose(command).await;
        }
        let elapsed_ms = (clock::monotonic() - started).as_secs_f64() * 1_000.0;
        metrics::histogram!("consul.leader.reconcile").record(elapsed_ms);
        is_settled
    }

    async fn propose_unless_outdated(
        &self,
        term: &LeaderTerm,
        command: Command,
        verdicts: &Verdicts,
    ) {
        let changes = serf_health_changes_in_command(&command);
        // The earlier proposals may have waited through a partition or an election.
        let is_outdated = changes.keys().any(|member| {
            verdicts.get(member).is_some_and(|it| self.liveness.verdict(member) != Some(*it))
        });
        if !is_outdated && term.propose(command).await {
            for (member, status) in changes {
                log_member_change(&member, status);
            }
        }
    }
}

/// Waits for a change of a member's node that may need a reconciliation. Without the `reconciled`
/// version of the nodes, any change may.
async fn wait_for_relevant_change(
    reader: &ViewReader,
    waiter: &mut TopicWaiter,
    mut reconciled: Option<NodeTable>,
) {
    loop {
        waiter.changed().await;
        let nodes = reader.load().node_table().clone();
        if reconciled.is_none_or(|it| leader::affects_reconciliation(&it, &nodes)) {
            return;
        }
        reconciled = Some(nodes);
    }
}

/// Returns a waiter that wakes when the catalog entry of any gossip pool member changes, or when a
/// machine is enrolled or removed.
pub(super) fn register_member_node_waiter(reader: &ViewReader, pool: &PoolHandle) -> TopicWaiter {
    let members = pool.members();
    let nodes = members.iter().map(|member| Topic::Node(member.name.clone()));
    reader.register_waiter(nodes.chain([Topic::Pki]).collect())
}

/// Returns whether the command was accepted.
pub(super) async fn propose_or_warn(raft: &RaftNode, command: Command) -> bool {
    let result = raft.propose(&Principal::Agent, command).await;
    if let Err(error) = &result {
        tracing::warn!(%error, "a command proposed by the leader was not accepted");
    }
    result.is_ok()
}

/// Returns the commands that mark nodes imported from Consul as stale once `lictor import -follow`
/// stops updating them, and logs a warning.
fn commands_to_mark_imports_stale(view: &View) -> Vec<Command> {
    let now = clock::now();
    let Some((updated, commands)) = leader::plan_marking_imports_stale(view, now) else {
        return Vec::new();
    };
    let nodes = commands.len();
    let age = GoDuration(now.since(updated));
    tracing::warn!(nodes, %age, "`lictor import -follow` no longer updates its copies; they stay as they are");
    commands
}

/// If `command` sets a gossip member's `serfHealth` check, returns the member's name and the new
/// status.
fn serf_health_changes_in_command(command: &Command) -> BTreeMap<NodeName, HealthStatus> {
    let changes = command.registrations().filter_map(|registration| {
        let health = registration.checks.iter().find(|check| check.id.as_str() == SERF_HEALTH)?;
        Some((registration.node.clone(), health.status))
    });
    changes.collect()
}

/// Logs a member's new health, using the same messages as Consul.
fn log_member_change(member: &NodeName, status: HealthStatus) {
    let member = member.as_str();
    if status == HealthStatus::Critical {
        tracing::warn!(member, "member failed, marking health critical");
    } else {
        tracing::info!(member, "member joined, marking health alive");
    }
}

/// In a pass with up to this many commands, each waits for the previous one.
const SEQUENTIAL_PROPOSALS: usize = 16;

const PROPOSALS_RUNNING_MAX: usize = 256;

/// While gossip is blocked, no change of the members announces a new node.
const NEW_NODE_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// An agent removes its node just before it announces its leave. The leader waits this long, so that it
/// does not register the node again.
const LEAVE_ANNOUNCEMENT_DELAY: Duration = Duration::from_millis(100);
