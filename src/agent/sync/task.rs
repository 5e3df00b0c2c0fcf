//! Runs the anti-entropy task, which syncs the local state to the catalog after every local change,
//! whenever the node's catalog entry comes to differ from it, and periodically.

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::ArcSwap;
use futures_util::future::OptionFuture;
use lictor_base::model::cluster::name_claim::NameClaim;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::CheckId;
use lictor_base::model::number::Revision;
use lictor_base::model::report::recent_changes::Author;
use lictor_base::model::time::Now;
use lictor_state::acl::{Authorizer, TokenResolver};
use lictor_state::catalog::Command;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::state::NodeEntry;
use lictor_state::cluster::Proposer;
use lictor_state::publish::ViewReader;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::change_log::authors::SyncedChanges;
use crate::clock::AgentClock;
use crate::sync::deferral::DeferredOutputs;
use crate::sync::foreign::ForeignEntries;
use crate::sync::lag::LagMonitor;
use crate::sync::log::{SyncLog, SyncedItem};
use crate::sync::propose::worst_outcome;
use crate::sync::refusals::RefusedRegistrations;
use crate::sync::removed::RemovedTokens;
use crate::sync::repair::RepairSchedule;
use crate::sync::startup::{GracePlanner, find_unverified_checks};
use crate::sync::timer::{SyncOutcome, SyncTimer};
use crate::sync::withdrawal::plan_withdrawals;
use crate::sync::{AdoptedTags, DesiredState, FileMarks, SyncPlan, SyncScope, plan_sync};
use crate::task::{ActionRequest, AgentAction};
use crate::{AgentOptions, LocalView, local};

/// The sequence number of a published [`LocalView`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Generation(pub(crate) u64);

/// How far the catalog has caught up with the published [`LocalView`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SyncProgress {
    /// The sequence number of the latest `LocalView` for which a catalog sync was attempted,
    /// successfully or not.
    pub(crate) attempted: Generation,
    /// The sequence number of the latest `LocalView` that was synced to the catalog successfully.
    pub(crate) synced: Generation,
}

impl SyncProgress {
    /// The value that the sync task publishes when it exits. It reports every `LocalView` as
    /// synced, so that no caller keeps waiting for a sync.
    pub(crate) const STOPPED: Self =
        Self { attempted: Generation(u64::MAX), synced: Generation(u64::MAX) };
}

/// The state of the anti-entropy task.
pub(crate) struct CatalogSyncer {
    pub(crate) options: Arc<AgentOptions>,
    pub(crate) local: Arc<ArcSwap<LocalView>>,
    /// The sequence number of the latest published `LocalView`. A change triggers a sync.
    pub(crate) generation: watch::Receiver<Generation>,
    pub(crate) progress: watch::Sender<SyncProgress>,
    pub(crate) reader: ViewReader,
    /// Sends requests to the agent task. The sender is weak so that it does not keep the channel
    /// open.
    pub(crate) requests: mpsc::WeakSender<ActionRequest>,
    pub(crate) proposer: Arc<dyn Proposer>,
    pub(crate) tokens: Arc<dyn TokenResolver>,
    pub(crate) clock: AgentClock,
    /// The state at the previous sync. `None` if the node was not in the catalog then.
    pub(crate) baseline: Option<Box<SyncBaseline>>,
    /// `None` until the first sync with a leader.
    pub(crate) synced_since: Option<Now>,
    pub(crate) foreign: ForeignEntries,
    pub(crate) marks: FileMarks,
    pub(crate) log: Mutex<SyncLog>,
    pub(crate) refused: Mutex<RefusedRegistrations>,
    /// The writes that the servers refused in the latest sync. Only the timer and local changes
    /// retry them.
    pub(crate) refused_items: Mutex<BTreeSet<SyncedItem>>,
    pub(crate) removed_tokens: RemovedTokens,
    pub(crate) synced_changes: Mutex<SyncedChanges>,
    pub(crate) leave: mpsc::Receiver<LeaveRequest>,
}

/// The request of [`Agent::leave`](crate::Agent::leave).
pub(crate) struct LeaveRequest {
    pub(crate) may_return: bool,
    pub(crate) author: Author,
    pub(crate) done: oneshot::Sender<Result<(), String>>,
}

/// Syncs until `stop` is cancelled or a leave request arrives. May be called again after a panic,
/// and then starts with a full sync.
pub(crate) async fn run(syncer: &mut CatalogSyncer, stop: &CancellationToken) {
    let monitor = LagMonitor {
        options: Arc::clone(&syncer.options),
        local: Arc::clone(&syncer.local),
        generation: syncer.generation.clone(),
        reader: syncer.reader.clone(),
        proposer: Arc::clone(&syncer.proposer),
    };
    tokio::select! {
        biased;
        () = sync_until_stopped(syncer, stop) => {}
        () = monitor.run() => {}
    }
}

async fn sync_until_stopped(syncer: &mut CatalogSyncer, stop: &CancellationToken) {
    syncer.baseline = None;
    let mut rng = fastrand::Rng::with_seed(syncer.options.seed ^ JITTER_SEED);
    let mut timer = SyncTimer::new(syncer.clock.now());
    let mut deferred = DeferredOutputs::default();
    let mut repair = RepairSchedule::default();
    let mut restored = syncer.reader.register_waiter(vec![Topic::Restore]);
    let mut entry = syncer.reader.register_waiter(vec![Topic::Node(syncer.options.node.clone())]);
    let mut token_change = syncer.tokens.watch_agent_tokens();
    let mut name_claim = syncer.options.name_claim.clone();
    let mut has_old_server = syncer.options.has_old_server.clone();
    let mut is_held_back = false;
    loop {
        let mut needs_full_sync = false;
        let full_at = timer.next_deadline();
        let deadlines = [Some(full_at), deferred.next_deadline(), repair.next_deadline()];
        let next = deadlines.into_iter().flatten().min();
        tokio::select! {
            biased;
            // Poll shutdown and leave first, so that a stream of changes cannot starve them.
            () = stop.cancelled() => break,
            Some(LeaveRequest { may_return, author, done }) = syncer.leave.recv() => {
                // The receiver has been dropped if the caller stopped waiting.
                let _ = done.send(syncer.deregister_node(may_return, author).await);
                break;
            }
            // The catalog was replaced, for example by a snapshot restore, so its data about this
            // node may be outdated. Run a full sync.
            () = restored.changed() => needs_full_sync = true,
            // A new token may allow the writes that the servers have refused.
            Some(()) = OptionFuture::from(token_change.as_mut()) => {
                token_change = syncer.tokens.watch_agent_tokens();
            }
            Ok(()) = name_claim.changed(), if is_held_back => needs_full_sync = true,
            Ok(()) = has_old_server.changed() => {}
            changed = syncer.generation.changed() => if changed.is_err() { break },
            () = syncer.clock.sleep_until_deadline(next) => {}
            is_due = syncer.foreign.wait(&mut entry, syncer.clock), if repair.next_deadline().is_none() => {
                if (is_due || syncer.needs_repair()) && repair.schedule(syncer.clock.now()) {
                    tracing::warn!("{CONTENTION_WARNING}");
                }
                continue;
            }
        }
        let generation = *syncer.generation.borrow_and_update();
        let now = syncer.clock.now();
        let due = deferred.checks_due_for_sync(now);
        if *has_old_server.borrow_and_update() {
            syncer.marks = FileMarks::Ignore;
        } else if syncer.marks == FileMarks::Ignore {
            syncer.marks = FileMarks::Rewrite;
        }
        let is_full = needs_full_sync || full_at <= now || syncer.marks == FileMarks::Rewrite;
        let extent = if is_full { SyncExtent::Full } else { SyncExtent::Incremental };
        name_claim.mark_unchanged();
        is_held_back = !syncer.may_write_node();
        let compared = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            compared = syncer.sync_once(&due, extent) => compared,
        };
        if syncer.marks == FileMarks::Rewrite && compared.outcome != SyncOutcome::NoLeader {
            syncer.marks = FileMarks::Compare;
        }
        syncer.refused.lock().finish_sync(&syncer.options.problems);
        repair.record_sync(syncer.clock.now());
        let local = syncer.local.load();
        let status = |id: &CheckId| local.checks.get(id).map(|check| check.status);
        let wait = || syncer.options.check_update_interval.mul_f64(0.5 + rng.f64());
        deferred.reschedule_after_sync(
            &compared.scope,
            &compared.deferred_outputs,
            status,
            now,
            wait,
        );
        let nodes = syncer.reader.load().node_count();
        timer.schedule_next_full_sync(compared.outcome, nodes, syncer.clock.now(), &mut rng);
        syncer.progress.send_modify(|progress| {
            progress.attempted = generation;
            if compared.outcome == SyncOutcome::InSync {
                progress.synced = generation;
            }
        });
    }
}

/// The result of one sync.
struct SyncReport {
    outcome: SyncOutcome,
    /// Checks whose output still differs from the catalog.
    deferred_outputs: BTreeSet<CheckId>,
    scope: SyncScope,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SyncExtent {
    /// Compares all services and checks.
    Full,
    /// Compares only the entries that changed locally or in the catalog.
    Incremental,
}

/// The local and catalog state at the previous sync, against which an incremental sync computes
/// changes.
pub(crate) struct SyncBaseline {
    pub(super) local: LocalView,
    /// The revision of the last change to `entry`.
    pub(super) revision: Revision,
    /// The node's catalog entry.
    entry: Arc<NodeEntry>,
    /// The services and checks that the previous sync tried to write. The next sync compares them
    /// with the catalog again, in case a write failed.
    pending: SyncScope,
}

impl CatalogSyncer {
    /// Returns `false` while this agent may be a copy of the machine that has its name or node ID.
    pub(super) fn may_write_node(&self) -> bool {
        let claim = *self.options.name_claim.borrow();
        match claim {
            NameClaim::Held => true,
            NameClaim::Yielded => false,
            NameClaim::Unverified => {
                let view = self.reader.load();
                let entry = view.node(self.options.node.folded());
                entry.is_some_and(|it| it.node.address == self.options.node_info.address)
            }
        }
    }

    /// Compares the local state with the catalog, and proposes the commands that remove the
    /// differences.
    async fn sync_once(&mut self, due: &BTreeSet<CheckId>, extent: SyncExtent) -> SyncReport {
        let (mut plan, mut scope) = self.plan_next_sync(due, extent);
        if self.local.load().awaits_address(&self.options) || !self.may_write_node() {
            let deferred_outputs = plan.deferred_outputs;
            return SyncReport { outcome: SyncOutcome::NoLeader, deferred_outputs, scope };
        }
        if self.proposer.leader_contact().has_leader && self.remove_displaced_entries(&plan).await {
            // Plan again, because removing a service also removes its unchanged checks.
            (plan, scope) = self.plan_next_sync(due, SyncExtent::Full);
        }
        self.refused_items.lock().clear();
        let is_switching = self.proposer.is_view_from_previous_cluster();
        let mut outcome = SyncOutcome::InSync;
        let is_node_written = plan.node_registration.is_some();
        if !self.proposer.leader_contact().has_leader && !is_switching {
            // Even an empty plan proves nothing: the view may have been loaded from disk, or may
            // lack a write that is still to be committed.
            outcome = SyncOutcome::NoLeader;
        } else if let Some(command) = plan.node_registration.take() {
            outcome = self.propose_and_log_command(command).await;
            if outcome == SyncOutcome::InSync && !self.reader.load().is_ready() && !is_switching {
                outcome = SyncOutcome::NoLeader;
            }
            // That write may have waited for an election, while checks passed and the catalog loaded.
            if outcome == SyncOutcome::InSync || self.synced_since.is_none() {
                (plan, scope) = self.plan_next_sync(due, SyncExtent::Full);
            }
        }
        let withdrawals =
            self.baseline.as_ref().map(|it| plan_withdrawals(&plan, &it.entry, &it.local, &scope));
        let SyncPlan {
            commands,
            mut final_commands,
            deferred_outputs,
            adopted,
            awaited_primaries,
            ..
        } = plan;
        self.request_local_tag_update(&adopted);
        let entry = self.baseline.as_ref().map(|it| &*it.entry);
        self.removed_tokens.update(self.local.load_full(), entry);
        // If the node is in the catalog, continue despite a refusal: a token without `node:write` may
        // still register services, and the servers register the node themselves when its agent joins.
        if outcome == SyncOutcome::NoLeader
            || (outcome == SyncOutcome::Refused && !self.is_node_registered())
        {
            return SyncReport { outcome, deferred_outputs, scope };
        }
        if self.synced_since.is_none() || is_node_written {
            self.send_to_agent(AgentAction::RunChecks(find_unverified_checks(
                &commands,
                &self.local.load(),
            )));
        }
        let mut result = self.request_time_for_primaries(awaited_primaries).await;
        // An instance that returns after a leave must not be healthy before its node's checks exist.
        let (first, rest) = commands.into_iter().partition(registers_critical_node_check);
        for commands in [first, rest] {
            // Continue even if a command was refused, since the rest may concern other services.
            if result != SyncOutcome::NoLeader {
                result = worst_outcome(result, self.propose_commands_concurrently(commands).await);
            }
        }
        if result != SyncOutcome::NoLeader {
            self.synced_since.get_or_insert(self.clock.now());
            self.add_withdrawals(withdrawals.unwrap_or_default(), &mut final_commands);
            result =
                worst_outcome(result, self.propose_commands_concurrently(final_commands).await);
        }
        if let Some(compared) = &mut self.baseline {
            if result == SyncOutcome::InSync {
                compared.pending.clear_reregistered_services(&compared.local);
            }
            // A lasting refusal of another write must not renew the graces with each retry.
            if result != SyncOutcome::NoLeader {
                compared.pending.restarted.clear();
            }
        }
        let outcome = worst_outcome(outcome, result);
        SyncReport { outcome, deferred_outputs, scope }
    }

    /// Returns whether the node's catalog entry needs a write, other than one that the servers have
    /// just refused. Most changes to the entry need none, because they are this agent's own writes
    /// or concern the leader's `serfHealth` check.
    fn needs_repair(&mut self) -> bool {
        let entry = self.load_entry();
        let local = self.local.load();
        let scope = self.select_scope(entry.as_ref(), &local, SyncExtent::Incremental);
        let mut plan = self.plan_for_scope(entry.as_ref(), &local, &BTreeSet::new(), &scope);
        if let Some((entry, before)) = entry.zip(self.baseline.as_ref()) {
            self.foreign.postpone_removals(&mut plan, &entry, before, self.clock.now());
            let withdrawals = plan_withdrawals(&plan, &entry, &local, &scope);
            self.add_withdrawals(withdrawals, &mut plan.final_commands);
        }
        let refused = self.refused_items.lock();
        let commands = plan.node_registration.iter().chain(&plan.commands);
        let mut items = commands.chain(&plan.final_commands).filter_map(SyncedItem::from_command);
        items.any(|item| !refused.contains(&item))
    }

    /// Returns whether the catalog has a node with both this agent's name and its node ID. A
    /// different ID means that another agent owns the name.
    fn is_node_registered(&self) -> bool {
        let own = &self.options.node_info.id;
        let found = self.baseline.as_ref().map(|before| &before.entry.node.id);
        found.is_some_and(|found| found == own)
    }

    /// Plans a sync, and makes the compared state the baseline for the next one.
    fn plan_next_sync(
        &mut self,
        due: &BTreeSet<CheckId>,
        extent: SyncExtent,
    ) -> (SyncPlan, SyncScope) {
        let revision = self.reader.load().node_revision(self.options.node.folded());
        let entry = self.load_entry();
        let local = LocalView::clone(&self.local.load());
        if let Some(before) = &self.baseline {
            self.log.lock().set_previous_view(&before.local);
        }
        let mut scope = self.select_scope(entry.as_ref(), &local, extent);
        scope.extend(SyncScope::from_checks(due));
        let mut plan = self.plan_for_scope(entry.as_ref(), &local, due, &scope);
        let before = self.baseline.take();
        let now = self.clock.now();
        GracePlanner {
            entry: entry.as_deref(),
            local: &local,
            synced_since: self.synced_since,
            now,
        }
        .add_graces(&mut plan);
        self.baseline = entry.map(|entry| {
            let mut pending =
                SyncScope::from_commands(plan.commands.iter().chain(&plan.final_commands));
            pending.add_unsettled_checks(&scope, &entry, &local);
            pending.copy_marks_from(&scope);
            if self.synced_since.is_some()
                && let Some(before) = before
            {
                self.foreign.postpone_removals(&mut plan, &entry, &before, now);
            }
            Box::new(SyncBaseline { local, revision, entry, pending })
        });
        self.foreign.record_sync(now);
        (plan, scope)
    }

    /// Returns the node's entry in the catalog of the current cluster.
    fn load_entry(&self) -> Option<Arc<NodeEntry>> {
        let entry = self.reader.load().node(self.options.node.folded()).cloned();
        if self.proposer.is_view_from_previous_cluster() { None } else { entry }
    }

    /// Selects the services and checks to compare. An incremental sync covers those that changed
    /// locally or in the catalog since the previous sync, and those that it tried to write.
    fn select_scope(
        &self,
        entry: Option<&Arc<NodeEntry>>,
        local: &LocalView,
        extent: SyncExtent,
    ) -> SyncScope {
        let mut scope = match (&self.baseline, entry, extent) {
            (Some(before), Some(entry), SyncExtent::Incremental) => {
                SyncScope::from_changes((&before.entry, &before.local), (entry, local))
            }
            (Some(_) | None, _, SyncExtent::Incremental | SyncExtent::Full) => {
                SyncScope::all_services_and_checks(entry, local)
            }
        };
        if let Some(before) = &self.baseline {
            scope.mark_reregistered_services(&before.local, local);
            scope.mark_restarted_checks(&before.local, local);
            scope.extend(before.pending.clone());
        }
        scope
    }

    fn plan_for_scope(
        &self,
        entry: Option<&Arc<NodeEntry>>,
        local: &LocalView,
        outputs_due: &BTreeSet<CheckId>,
        scope: &SyncScope,
    ) -> SyncPlan {
        let AgentOptions { node, node_info, check_update_interval, .. } = &*self.options;
        let desired = DesiredState { node, node_info, local, outputs_due, marks: self.marks };
        let plan = plan_sync(entry, &desired, scope);
        if !check_update_interval.is_zero() {
            return plan;
        }
        plan_sync(entry, &DesiredState { outputs_due: &plan.deferred_outputs, ..desired }, scope)
    }

    /// Asks the agent task to update local services with the tags that were overridden in the
    /// catalog (`enable_tag_override`).
    fn request_local_tag_update(&mut self, adopted: &[AdoptedTags]) {
        // If the channel is full, the next sync finds the same tags and retries.
        if !adopted.is_empty()
            && self.send_to_agent(AgentAction::AdoptTags(adopted.to_vec()))
            && let Some(compared) = &mut self.baseline
        {
            // Also apply the tags to the baseline for the next sync. That sync would otherwise see
            // a changed definition and assume that the service was re-registered on this agent.
            local::apply_catalog_tag_overrides(&mut compared.local, adopted);
        }
    }

    /// Returns whether the agent task's channel has accepted the action.
    fn send_to_agent(&self, action: AgentAction) -> bool {
        let acl = Authorizer::allow_all();
        let author = Author::default();
        let (done, _) = oneshot::channel();
        let request = ActionRequest { action, acl, author, done };
        self.requests.upgrade().is_some_and(|requests| requests.try_send(request).is_ok())
    }
}

fn registers_critical_node_check(command: &Command) -> bool {
    let mut checks = command.registrations().flat_map(|it| &it.checks);
    checks.any(|check| check.service_id.is_none() && check.status == HealthStatus::Critical)
}

/// Mixed into the agent's seed, so that sync jitter is independent of the check schedule.
const JITTER_SEED: u64 = 0x5ec0_11ec_7ab1_e5ed;

const CONTENTION_WARNING: &str = "another writer keeps changing this node in the catalog, so this \
    agent repairs it only once a minute; look for a second agent with this name, a program that uses \
    the catalog API, or blocked gossip";
