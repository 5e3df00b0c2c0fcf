//! Runs the Raft leader's background duties, such as syncing node health with gossip and expiring
//! sessions. The `leader` module computes the commands, and this loop proposes them periodically
//! and after catalog changes.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _};
use lictor_base::model::check::SERF_HEALTH;
use lictor_base::model::cluster::autopilot::AutopilotConfig;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_base::model::time::GoDuration;
use lictor_base::model::time::Now;
use lictor_base::model::uuid_text::UuidText;
use lictor_cluster::leader::{self, SessionTimers, StagedRestoreReaper, TombstoneReaper};
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Command, View};
use lictor_state::cluster::{Proposer, ReadConsistency, SessionRenewals};
use lictor_state::publish::{TopicWaiter, ViewReader};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::clock;
use crate::cluster::pool::PoolHandle;
use crate::diagnostics::reachability::find_leader_outside_gossip;
use crate::leader::liveness::LivenessMonitor;

/// The task that performs a server's leader duties.
pub(crate) struct LeaderLoop {
    pub(crate) reader: ViewReader,
    pub(crate) proposer: Arc<dyn Proposer>,
    pub(crate) members: PoolHandle,
    pub(crate) liveness: Arc<LivenessMonitor>,
    /// Initial autopilot settings for a new cluster.
    pub(crate) autopilot: AutopilotConfig,
    pub(crate) datacenter: Datacenter,
    /// Secret of the initial management token, which the leader creates.
    pub(crate) initial_management: Option<TokenSecret>,
    /// Session renewals received by this server.
    pub(crate) renewals: SessionRenewals,
    pub(crate) data_dir: Option<PathBuf>,
}

/// Session TTL timers for the current leadership term.
struct LeaderTimers {
    sessions: SessionTimers,
    /// The Raft term in which the timers were started. `None` if this server is not the leader.
    term: Option<u64>,
    /// The instant that the session timers treat as time zero.
    started: std::time::Instant,
}

impl LeaderLoop {
    /// Performs the leader duties whenever this server is the leader, until `stop` is cancelled.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut members = self.members.clone();
        let mut changed = self.register_member_node_waiter();
        let mut clock = tokio::time::interval(leader::SAMPLE_INTERVAL);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut tombstones = TombstoneReaper::default();
        let mut sessions_changed = self.reader.register_waiter(vec![Topic::Sessions]);
        let mut timers = LeaderTimers::default();
        let mut staging = StagedRestoreReaper::default();
        let mut verdicts = self.liveness.subscribe();
        loop {
            let term = self.term_as_leader();
            if term.is_some() && term != timers.term {
                // After a restart, the catalog is complete only once the log has been applied.
                stop.run_until_cancelled(self.proposer.read_barrier(ReadConsistency::Lease)).await;
            }
            self.sync_catalog_with_gossip_members().await;
            self.destroy_expired_sessions(&mut timers).await;
            let is_gossip_blocked = self.liveness.is_gossip_blocked();
            tokio::select! {
                // Priority order: shutdown, catalog reconciliation, then removing old tombstones
                // and unfinished snapshot uploads.
                biased;
                () = stop.cancelled() => return,
                () = changed.changed() => {}
                () = members.changed() => changed = self.register_member_node_waiter(),
                Ok(()) = verdicts.changed() => {}
                () = tokio::time::sleep(NEW_NODE_POLL_INTERVAL), if is_gossip_blocked => {}
                () = sessions_changed.changed() => {}
                () = self.renewals.wait_for_renewal() => {}
                () = timers.wait_for_session_expiry() => {}
                () = self.wait_for_leadership_change(term) => {}
                _ = clock.tick() => {
                    let now = clock::now();
                    let reap_tombstones = tombstones.plan_tombstone_removal(now, &self.reader.load());
                    let abort_staged = staging.plan_abort_of_stalled_restore(now, &self.reader.load());
                    let is_leader = self.proposer.cluster_status().is_leader;
                    for command in [reap_tombstones, abort_staged].into_iter().flatten().filter(|_| is_leader) {
                        self.propose(command).await;
                    }
                }
            }
        }
    }

    /// Returns the current Raft term if this server is the leader.
    pub(crate) fn term_as_leader(&self) -> Option<u64> {
        let cluster = self.proposer.cluster_status();
        cluster.is_leader.then_some(cluster.term)
    }

    /// Waits until `term_as_leader` differs from `term`. An election changes neither the catalog nor
    /// the members, but its winner must catch up on all duties.
    pub(crate) async fn wait_for_leadership_change(&self, term: Option<u64>) {
        while self.term_as_leader() == term {
            tokio::time::sleep(LEADERSHIP_POLL_INTERVAL).await;
        }
    }

    /// Returns a waiter that wakes when the catalog entry of any gossip pool member changes, or
    /// when a machine is enrolled or removed.
    fn register_member_node_waiter(&self) -> TopicWaiter {
        let members = self.members.members();
        let nodes = members.iter().map(|member| Topic::Node(member.name.clone()));
        self.reader.register_waiter(nodes.chain([Topic::Pki]).collect())
    }

    /// Registers pool members that are missing from the catalog, and updates the health of the
    /// others.
    async fn sync_catalog_with_gossip_members(&self) {
        if !self.proposer.cluster_status().is_leader {
            return self.introduce_members_to_leader().await;
        }
        let started = clock::monotonic();
        let view = self.reader.load_full();
        let autopilot = leader::plan_initial_autopilot_config(&view, &self.autopilot);
        let members = self.members.members();
        let verdicts = self.liveness.verdicts();
        let absent = leader::find_absent_agents(&view, &members, clock::now());
        let own = leader::exclude_foreign_servers(&members, &self.proposer.cluster_status().peers);
        let mut commands = leader::reconcile(&view, &own, &verdicts, &self.datacenter);
        commands.extend(leader::plan_absent_agent_health(&view, &absent, &verdicts));
        self.liveness.absent_agents.send_replace(absent);
        let known_for = self.members.uptime();
        let forgotten =
            leader::plan_orphaned_node_removal(&view, &members, &verdicts, known_for, clock::now());
        let tokens = self.build_token_maintenance_commands(&view);
        let stale_imports = commands_to_mark_imports_stale(&view);
        drop(view);
        for command in autopilot.into_iter().chain(commands) {
            let member = serf_health_change_in_command(&command);
            // The earlier proposals may have waited through a partition or an election.
            if let Some((member, _)) = &member
                && verdicts.get(member).is_some_and(|it| self.liveness.verdict(member) != Some(*it))
            {
                continue;
            }
            if self.propose(command).await
                && let Some((member, status)) = member
            {
                log_member_change(&member, status);
            }
        }
        for command in forgotten.into_iter().chain(tokens).chain(stale_imports) {
            self.propose(command).await;
        }
        let elapsed_ms = (clock::monotonic() - started).as_secs_f64() * 1_000.0;
        metrics::histogram!("consul.leader.reconcile").record(elapsed_ms);
    }

    /// On a follower, gives new members their `serfHealth` while gossip does not reach the leader.
    async fn introduce_members_to_leader(&self) {
        let members = self.members.members();
        if find_leader_outside_gossip(&*self.proposer, &members).is_some() {
            let commands = leader::plan_missing_serf_health(&self.reader.load(), &members);
            for command in commands {
                self.propose(command).await;
            }
        }
    }

    /// Returns the commands that delete expired tokens and create the initial management token.
    fn build_token_maintenance_commands(&self, view: &View) -> Vec<Command> {
        let now = clock::now();
        let accessor = UuidText::new(&Uuid::new_v4().to_string()).ok();
        let initial = self.initial_management.as_ref().zip(accessor);
        let initial = initial
            .and_then(|(secret, id)| leader::plan_initial_management_token(view, secret, id, now));
        leader::plan_expired_token_deletion(view, now).into_iter().chain(initial).collect()
    }

    /// Destroys the sessions whose TTL has expired.
    async fn destroy_expired_sessions(&self, timers: &mut LeaderTimers) {
        let term = self.term_as_leader();
        // Empty the queue of session renewals even as a follower. Otherwise old renewals would be
        // applied when this server later becomes the leader.
        let renewed = self.renewals.take_renewed_sessions();
        if timers.term != term {
            *timers = LeaderTimers { term, ..LeaderTimers::default() };
        }
        if term.is_none() {
            return;
        }
        let commands = timers.sessions.poll(timers.now(), &self.reader.load(), renewed);
        let expiries = futures_util::stream::iter(commands);
        expiries
            .for_each_concurrent(CONCURRENT_EXPIRIES_MAX, |command| self.propose(command).map(drop))
            .await;
        timers.update_session_ttl_gauge();
    }

    /// Proposes a command. Returns `true` if it was accepted.
    pub(crate) async fn propose(&self, command: Command) -> bool {
        match self.proposer.propose(&Principal::Agent, command).await {
            Ok(_) => true,
            Err(error) => {
                tracing::warn!(error = %error, "a command proposed by the leader was not accepted");
                false
            }
        }
    }
}

/// Returns the commands that mark nodes imported from Consul as stale once `lictor import -follow`
/// stops updating them, and logs a warning.
fn commands_to_mark_imports_stale(view: &View) -> Vec<Command> {
    let now = clock::now();
    let Some((updated, commands)) = leader::plan_marking_imports_stale(view, now) else {
        return Vec::new();
    };
    let (nodes, age) = (commands.len(), GoDuration(now.since(updated)));
    tracing::warn!(nodes, %age, "`lictor import -follow` no longer updates its copies; they stay as they are");
    commands
}

/// If `command` sets a gossip member's `serfHealth` check, returns the member's name and the new
/// status.
fn serf_health_change_in_command(command: &Command) -> Option<(NodeName, HealthStatus)> {
    let (Command::Register(registration) | Command::Welcome(registration)) = command else {
        return None;
    };
    let mut checks = registration.checks.iter();
    let health = checks.find(|check| check.id.as_str() == SERF_HEALTH)?;
    Some((registration.node.clone(), health.status))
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

impl Default for LeaderTimers {
    fn default() -> Self {
        Self { sessions: SessionTimers::default(), term: None, started: clock::monotonic() }
    }
}

impl LeaderTimers {
    /// Returns the monotonic time, so that a wall-clock adjustment cannot expire a session.
    fn now(&self) -> Now {
        Now::default().after(clock::monotonic() - self.started)
    }

    /// Waits until the next session expires. Never completes if no session has a TTL.
    async fn wait_for_session_expiry(&self) {
        match self.sessions.next_deadline() {
            Some(next) => tokio::time::sleep(next.since(self.now()) + TICK).await,
            None => std::future::pending().await,
        }
    }

    /// Updates the gauge of sessions that have a TTL.
    fn update_session_ttl_gauge(&self) {
        let count = u32::try_from(self.sessions.count()).unwrap_or(u32::MAX);
        metrics::gauge!("consul.session_ttl.active").set(f64::from(count));
    }
}

/// While gossip is blocked, no change of the members announces a new node.
const NEW_NODE_POLL_INTERVAL: Duration = Duration::from_secs(2);

const LEADERSHIP_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The resolution of `Now` timestamps.
const TICK: Duration = Duration::from_millis(1);

/// Maximum number of expired sessions that are destroyed concurrently.
const CONCURRENT_EXPIRIES_MAX: usize = 64;
