//! The task that keeps the catalog in agreement: compares, writes, waits for the next reason to.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::{StreamExt, stream};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::SYNC_COMMANDS_MAX;
use lictor_base::model::lock::lock;
use lictor_base::model::name::CheckId;
use lictor_base::model::principal::Principal;
use lictor_state::catalog::command::{Deregistration, DeregistrationTarget};
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::state::NodeEntry;
use lictor_state::catalog::{Command, Reply};
use lictor_state::cluster::{ProposeError, Proposer};
use lictor_state::publish::ViewReader;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::clock::AgentClock;
use crate::sync::deferral::DeferredOutputs;
use crate::sync::log::{SyncLog, SyncedItem, acl_denial_hint};
use crate::sync::timer::{SyncOutcome, SyncTimer};
use crate::sync::{AdoptedTags, DesiredState, SyncPlan, SyncScope, plan_sync};
use crate::task::{ActionRequest, AgentAction};
use crate::{AgentOptions, LocalView, local};

/// The number of a published [`LocalView`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Generation(pub(crate) u64);

/// How far the catalog follows what is stated. Both are [`Generation`]s of the published [`LocalView`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SyncProgress {
    /// Compared with the catalog, whether or not the catalog took what differed.
    pub(crate) attempted: Generation,
    /// The catalog agreed with it.
    pub(crate) synced: Generation,
}

impl SyncProgress {
    /// After the end of the synchronisation: nobody may wait for it any more.
    pub(crate) const STOPPED: Self =
        Self { attempted: Generation(u64::MAX), synced: Generation(u64::MAX) };
}

/// What the task works with.
pub(crate) struct CatalogSyncer {
    /// Node, machine and intervals.
    pub(crate) options: Arc<AgentOptions>,
    pub(crate) local: Arc<ArcSwap<LocalView>>,
    /// Its number; a new one is a reason to compare.
    pub(crate) generation: watch::Receiver<Generation>,
    /// How far the catalog follows.
    pub(crate) progress: watch::Sender<SyncProgress>,
    /// What the catalog has.
    pub(crate) reader: ViewReader,
    /// To the task that owns what is stated, as long as anybody else calls it.
    pub(crate) requests: mpsc::WeakSender<ActionRequest>,
    /// The way to write.
    pub(crate) proposer: Arc<dyn Proposer>,
    pub(crate) clock: AgentClock,
    /// What was compared last, unless the node was missing then.
    pub(crate) baseline: Option<Box<SyncBaseline>>,
    /// What was told of it in the log.
    pub(crate) log: Mutex<SyncLog>,
}

/// Word to leave, and to whom to say that it is done.
pub(crate) type LeaveReceiver = oneshot::Receiver<oneshot::Sender<Result<(), String>>>;

/// Runs until `stop`, or until it was told to leave. May be run again after a panic: all is compared anew then.
pub(crate) async fn run(
    syncer: &mut CatalogSyncer,
    leave: &mut LeaveReceiver,
    stop: &CancellationToken,
) {
    syncer.baseline = None;
    let mut is_leave_open = !leave.is_terminated();
    let mut rng = fastrand::Rng::with_seed(syncer.options.seed ^ JITTER_SEED);
    let mut timer = SyncTimer::new(syncer.clock.now());
    let mut deferred = DeferredOutputs::default();
    let mut restored = syncer.reader.register_waiter(vec![Topic::Restore]);
    loop {
        let mut is_restored = false;
        let next =
            [Some(timer.next_deadline()), deferred.next_deadline()].into_iter().flatten().min();
        tokio::select! {
            biased;
            // The end first, then leaving: neither may wait behind a stream of changes.
            () = stop.cancelled() => break,
            result = &mut *leave, if is_leave_open => match result {
                Ok(done) => {
                    // Nobody listens if the caller gave up.
                    let _ = done.send(syncer.deregister_node().await);
                    break;
                }
                // Every handle was dropped: nobody can ask any more, and what is stated stays true.
                Err(_) => {
                    is_leave_open = false;
                    continue;
                }
            },
            // A restored backup knows this machine as it once was: all of it is told again.
            () = restored.changed() => is_restored = true,
            changed = syncer.generation.changed() => if changed.is_err() { break },
            () = syncer.clock.wait_until(next) => {}
        }
        let generation = *syncer.generation.borrow_and_update();
        let now = syncer.clock.now();
        let due = deferred.due_checks(now);
        let is_full = is_restored || timer.next_deadline() <= now;
        let extent = if is_full { SyncExtent::Full } else { SyncExtent::Incremental };
        let compared = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            compared = syncer.sync_once(&due, extent) => compared,
        };
        let local = syncer.local.load();
        let is_failing = |id: &CheckId| {
            local.checks.get(id).is_some_and(|check| check.status != HealthStatus::Passing)
        };
        let wait = || syncer.options.check_update_interval.mul_f64(0.5 + rng.f64());
        deferred.record_sync(&compared.scope, &compared.deferred_outputs, is_failing, now, wait);
        let nodes = syncer.reader.load().node_count();
        timer.record_outcome(compared.outcome, nodes, syncer.clock.now(), &mut rng);
        syncer.progress.send_modify(|progress| {
            progress.attempted = generation;
            if compared.outcome == SyncOutcome::InSync {
                progress.synced = generation;
            }
        });
    }
}

/// The result of a comparison, with its details.
struct SyncReport {
    /// Whether the catalog agrees now.
    outcome: SyncOutcome,
    /// Checks whose output still differs.
    deferred_outputs: BTreeSet<CheckId>,
    scope: SyncScope,
}

/// How much is compared.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SyncExtent {
    /// All that there is.
    Full,
    /// What changed on either side.
    Incremental,
}

/// Both sides as they were compared last.
pub(crate) struct SyncBaseline {
    local: LocalView,
    /// What the catalog had.
    entry: Arc<NodeEntry>,
    /// What was to be told then: whether that came to anything is seen the next time.
    pending: SyncScope,
}

impl CatalogSyncer {
    /// Compares once, and proposes the Commands that make the catalog agree.
    async fn sync_once(&mut self, due: &BTreeSet<CheckId>, extent: SyncExtent) -> SyncReport {
        let (plan, scope) = self.plan(due, extent);
        let SyncPlan { node_registration, commands, overflow_commands, deferred_outputs, adopted } =
            plan;
        self.adopt_tags(&adopted);
        if node_registration.is_none() && commands.is_empty() && overflow_commands.is_empty() {
            return SyncReport { outcome: SyncOutcome::InSync, deferred_outputs, scope };
        }
        if !self.proposer.leader_contact().has_leader && !self.proposer.is_view_obsolete() {
            return SyncReport { outcome: SyncOutcome::NoLeader, deferred_outputs, scope };
        }
        let mut outcome = SyncOutcome::InSync;
        if let Some(command) = node_registration {
            outcome = self.propose_one(command).await;
            // A token may state services, but not their node: that is there as soon as a server saw the agent.
            if outcome == SyncOutcome::NoLeader
                || (outcome == SyncOutcome::Refused && !self.is_node_registered())
            {
                return SyncReport { outcome, deferred_outputs, scope };
            }
        }
        let mut result = self.propose_all(commands).await;
        // Where one of the others was refused, the checks of another service still have to be told.
        if result != SyncOutcome::NoLeader {
            result = worst_outcome(result, self.propose_all(overflow_commands).await);
        }
        if result == SyncOutcome::InSync
            && let Some(compared) = &mut self.baseline
        {
            compared.pending.clear_reregistered();
        }
        let outcome = worst_outcome(outcome, result);
        SyncReport { outcome, deferred_outputs, scope }
    }

    /// Whether the catalog has this machine's node, and not that of another one which has its name.
    fn is_node_registered(&self) -> bool {
        let own = &self.options.node_info.id;
        let found = self.baseline.as_ref().map(|before| &before.entry.node.id);
        found.is_some_and(|found| found == own)
    }

    async fn propose_all(&self, commands: Vec<Command>) -> SyncOutcome {
        let outcomes = stream::iter(commands).map(|command| self.propose_one(command));
        outcomes
            .buffer_unordered(SYNC_COMMANDS_MAX)
            .fold(SyncOutcome::InSync, |all, one| async move { worst_outcome(all, one) })
            .await
    }

    /// Compares what can differ: what changed on either side since the last time, and what differed then.
    fn plan(&mut self, due: &BTreeSet<CheckId>, extent: SyncExtent) -> (SyncPlan, SyncScope) {
        let view = self.reader.load();
        let entry =
            view.node(self.options.node.folded()).filter(|_| !self.proposer.is_view_obsolete());
        let local = LocalView::clone(&self.local.load());
        let compared = self.baseline.take();
        let mut scope = match (&compared, entry, extent) {
            (Some(before), Some(entry), SyncExtent::Incremental) => {
                SyncScope::from_changes((&before.entry, &before.local), (entry, &local))
            }
            (Some(_) | None, _, SyncExtent::Incremental | SyncExtent::Full) => {
                SyncScope::full(entry, &local)
            }
        };
        if let Some(before) = compared {
            lock(&self.log).set_previous_view(&before.local);
            scope.mark_reregistered(&before.local, &local);
            scope.extend(before.pending);
        }
        scope.extend(SyncScope::from_checks(due));
        let desired = DesiredState {
            node: &self.options.node,
            node_info: &self.options.node_info,
            local: &local,
            outputs_due: due,
        };
        let mut plan = plan_sync(entry, &desired, &scope);
        if self.options.check_update_interval == Duration::ZERO {
            let immediate = DesiredState { outputs_due: &plan.deferred_outputs, ..desired };
            plan = plan_sync(entry, &immediate, &scope);
        }
        self.baseline = entry.map(|entry| {
            let mut pending =
                SyncScope::from_commands(plan.commands.iter().chain(&plan.overflow_commands));
            pending.inherit_reregistered(&scope);
            Box::new(SyncBaseline { local: local.clone(), entry: Arc::clone(entry), pending })
        });
        (plan, scope)
    }

    /// Has the agent state what others made of its services' tags.
    fn adopt_tags(&mut self, adopted: &[AdoptedTags]) {
        if adopted.is_empty() {
            return;
        }
        let (Some(requests), Some(compared)) = (self.requests.upgrade(), &mut self.baseline) else {
            return;
        };
        let (done, _) = oneshot::channel();
        let action = AgentAction::AdoptTags(adopted.to_vec());
        // Where there are too many calls, the next comparison finds the same.
        if requests.try_send(ActionRequest { action, done }).is_ok() {
            // It is nothing that was stated anew.
            local::adopt_tags(&mut compared.local, adopted);
        }
    }

    async fn propose_one(&self, command: Command) -> SyncOutcome {
        let (result, subject) = (SyncedItem::from_command(&command), describe_command(&command));
        let principal = self.principal_for(&command);
        match self.propose_as(&principal, command).await {
            Ok(reply) => match reply.into_result() {
                Ok(true) => {
                    if let Some(result) = result {
                        lock(&self.log).log_synced(&result, self.clock.now());
                    }
                    SyncOutcome::InSync
                }
                // Nothing that this room writes compares or locks.
                Ok(false) => SyncOutcome::Refused,
                Err(reject) => {
                    tracing::warn!(error = %reject, "the catalog refuses what this agent states");
                    SyncOutcome::Refused
                }
            },
            // The end comes by itself.
            Err(ProposeError::Stopping) => SyncOutcome::Refused,
            // What this agent states may be stated twice. A full disk has room again as suddenly as a leader is elected.
            Err(
                ProposeError::NoLeader
                | ProposeError::Unknown
                | ProposeError::Unconfirmed(_)
                | ProposeError::Storage(_),
            ) => SyncOutcome::NoLeader,
            Err(ProposeError::Denied) => {
                tracing::warn!(subject, "{}", acl_denial_hint(&principal));
                SyncOutcome::Refused
            }
            Err(error @ (ProposeError::Peers(_) | ProposeError::TooLarge { .. })) => {
                tracing::warn!(subject, error = %error, "cannot tell the catalog what this agent states");
                SyncOutcome::Refused
            }
        }
    }

    /// Writes a Command. Where the default token may not state services, the agent's may: so it was before there was a
    /// choice.
    async fn propose_as(
        &self,
        principal: &Principal,
        command: Command,
    ) -> Result<Reply, ProposeError> {
        let retry = (*principal == Principal::Services).then(|| command.clone());
        match (self.proposer.propose(principal, command).await, retry) {
            (Err(ProposeError::Denied), Some(command)) => {
                self.proposer.propose(&Principal::Agent, command).await
            }
            (proposed, _) => proposed,
        }
    }

    /// As whom a Command is written, as Consul chooses: what is about a service or check by the token that it states.
    fn principal_for(&self, command: &Command) -> Principal {
        let registration = match command {
            Command::Register(registration) | Command::Welcome(registration) => registration,
            Command::Deregister(Deregistration { target: DeregistrationTarget::Node, .. }) => {
                return Principal::Agent;
            }
            _ => return Principal::Services,
        };
        let check = registration.checks.first();
        let check_service = check.and_then(|check| check.service_id.as_ref());
        let service = registration.service.as_ref().map(|service| &service.id).or(check_service);
        let local = self.local.load();
        let service = service.and_then(|id| local.services.get(id));
        let check = check.and_then(|check| local.checks.get(&check.id));
        let tokens = [
            service.map(|service| &service.definition.token),
            check.map(|check| &check.definition.token),
        ];
        match tokens.into_iter().flatten().find(|token| !token.is_empty()) {
            Some(own) => Principal::from_secret(Some(own)),
            None if service.is_some() || check.is_some() => Principal::Services,
            None => Principal::Agent,
        }
    }

    /// Takes the node with all that is on it out of the catalog.
    async fn deregister_node(&self) -> Result<(), String> {
        let node = self.options.node.clone();
        let target = DeregistrationTarget::Node;
        let command = Command::Deregister(Deregistration { node, target });
        match self.proposer.propose(&Principal::Agent, command).await {
            Ok(reply) => match reply.into_result() {
                Ok(true) => Ok(()),
                Ok(false) => Err("the catalog refused".to_owned()),
                Err(reject) => Err(reject.to_string()),
            },
            Err(error) => Err(error.to_string()),
        }
    }
}

fn worst_outcome(one: SyncOutcome, other: SyncOutcome) -> SyncOutcome {
    match (one, other) {
        (SyncOutcome::Refused, _) | (_, SyncOutcome::Refused) => SyncOutcome::Refused,
        (SyncOutcome::NoLeader, _) | (_, SyncOutcome::NoLeader) => SyncOutcome::NoLeader,
        (SyncOutcome::InSync, SyncOutcome::InSync) => SyncOutcome::InSync,
    }
}

/// What a Command is about, for the log.
fn describe_command(command: &Command) -> String {
    let (Command::Register(registration) | Command::Welcome(registration)) = command else {
        return String::new();
    };
    match (&registration.service, registration.checks.first()) {
        (Some(service), _) => format!("service {}", service.id),
        (None, Some(check)) => format!("check {}", check.id),
        (None, None) => format!("node {}", registration.node),
    }
}

/// Keeps the jitter of synchronisation apart from that of the schedule.
const JITTER_SEED: u64 = 0x5ec0_11ec_7ab1_e5ed;
