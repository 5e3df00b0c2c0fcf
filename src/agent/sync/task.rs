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

use crate::clock::Clock;
use crate::sync::deferral::Deferral;
use crate::sync::log::{SyncLog, SyncedItem, refusal};
use crate::sync::timer::{Agreement, SyncTimer};
use crate::sync::{AdoptedTags, Difference, LocalStatement, SyncScope, diff};
use crate::task::{Action, ActionRequest};
use crate::{AgentOptions, LocalView, local};

/// The number of a published [`LocalView`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Generation(pub(crate) u64);

/// How far the catalog follows what is stated. Both are [`Generation`]s of the published [`LocalView`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    /// Compared with the catalog, whether or not the catalog took what differed.
    pub(crate) attempted: Generation,
    /// The catalog agreed with it.
    pub(crate) agreed: Generation,
}

impl Progress {
    /// After the end of the synchronisation: nobody may wait for it any more.
    pub(crate) const ENDED: Self =
        Self { attempted: Generation(u64::MAX), agreed: Generation(u64::MAX) };
}

/// What the task works with.
pub(crate) struct Synchroniser {
    /// Node, machine and intervals.
    pub(crate) options: Arc<AgentOptions>,
    pub(crate) local: Arc<ArcSwap<LocalView>>,
    /// Its number; a new one is a reason to compare.
    pub(crate) stated: watch::Receiver<Generation>,
    /// How far the catalog follows.
    pub(crate) progress: watch::Sender<Progress>,
    /// What the catalog has.
    pub(crate) reader: ViewReader,
    /// To the task that owns what is stated, as long as anybody else calls it.
    pub(crate) calls: mpsc::WeakSender<ActionRequest>,
    /// The way to write.
    pub(crate) propose: Arc<dyn Proposer>,
    pub(crate) clock: Clock,
    /// What was compared last, unless the node was missing then.
    pub(crate) compared: Option<Box<Before>>,
    /// What was told of it in the log.
    pub(crate) log: Mutex<SyncLog>,
}

/// Word to leave, and to whom to say that it is done.
pub(crate) type Leave = oneshot::Receiver<oneshot::Sender<Result<(), String>>>;

/// Runs until `stop`, or until it was told to leave. May be run again after a panic: all is compared anew then.
pub(crate) async fn run(sync: &mut Synchroniser, leave: &mut Leave, stop: &CancellationToken) {
    sync.compared = None;
    let mut is_leave_open = !leave.is_terminated();
    let mut rng = fastrand::Rng::with_seed(sync.options.seed ^ SEED);
    let mut timer = SyncTimer::new(sync.clock.now());
    let mut deferral = Deferral::default();
    let mut restored = sync.reader.register_waiter(vec![Topic::Restore]);
    loop {
        let mut is_restored = false;
        let next = [Some(timer.next()), deferral.next()].into_iter().flatten().min();
        tokio::select! {
            biased;
            // The end first, then leaving: neither may wait behind a stream of changes.
            () = stop.cancelled() => break,
            told = &mut *leave, if is_leave_open => match told {
                Ok(done) => {
                    // Nobody listens if the caller gave up.
                    let _ = done.send(sync.take_out().await);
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
            changed = sync.stated.changed() => if changed.is_err() { break },
            () = sync.clock.reached(next) => {}
        }
        let generation = *sync.stated.borrow_and_update();
        let now = sync.clock.now();
        let due = deferral.due(now);
        let is_whole = is_restored || timer.next() <= now;
        let extent = if is_whole { SyncExtent::Whole } else { SyncExtent::Changes };
        let compared = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            compared = sync.compare(&due, extent) => compared,
        };
        let local = sync.local.load();
        let is_failing = |id: &CheckId| {
            local.checks.get(id).is_some_and(|check| check.status != HealthStatus::Passing)
        };
        let wait = || sync.options.check_update_interval.mul_f64(0.5 + rng.f64());
        deferral.note(&compared.scope, &compared.outputs, is_failing, now, wait);
        let nodes = sync.reader.load().node_count();
        timer.note(compared.agreement, nodes, sync.clock.now(), &mut rng);
        sync.progress.send_modify(|progress| {
            progress.attempted = generation;
            if compared.agreement == Agreement::Agrees {
                progress.agreed = generation;
            }
        });
    }
}

/// The result of a comparison, with its details.
struct Compared {
    /// Whether the catalog agrees now.
    agreement: Agreement,
    /// Checks whose output still differs.
    outputs: BTreeSet<CheckId>,
    scope: SyncScope,
}

/// How much is compared.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SyncExtent {
    /// All that there is.
    Whole,
    /// What changed on either side.
    Changes,
}

/// Both sides as they were compared last.
pub(crate) struct Before {
    local: LocalView,
    /// What the catalog had.
    entry: Arc<NodeEntry>,
    /// What was to be told then: whether that came to anything is seen the next time.
    open: SyncScope,
}

impl Synchroniser {
    /// Compares once, and proposes the Commands that make the catalog agree.
    async fn compare(&mut self, due: &BTreeSet<CheckId>, extent: SyncExtent) -> Compared {
        let (difference, scope) = self.diff(due, extent);
        let Difference { first, others, last, outputs, adopted } = difference;
        self.adopt(&adopted);
        if first.is_none() && others.is_empty() && last.is_empty() {
            return Compared { agreement: Agreement::Agrees, outputs, scope };
        }
        if !self.propose.leader_contact().has_leader && !self.propose.is_view_obsolete() {
            return Compared { agreement: Agreement::NoLeader, outputs, scope };
        }
        let mut agreement = Agreement::Agrees;
        if let Some(command) = first {
            agreement = self.propose_one(command).await;
            // A token may state services, but not their node: that is there as soon as a server saw the agent.
            if agreement == Agreement::NoLeader
                || (agreement == Agreement::Refused && !self.has_own_node())
            {
                return Compared { agreement, outputs, scope };
            }
        }
        let mut told = self.propose_all(others).await;
        // Where one of the others was refused, the checks of another service still have to be told.
        if told != Agreement::NoLeader {
            told = worse(told, self.propose_all(last).await);
        }
        if told == Agreement::Agrees
            && let Some(compared) = &mut self.compared
        {
            compared.open.forget_restated();
        }
        let agreement = worse(agreement, told);
        Compared { agreement, outputs, scope }
    }

    /// Whether the catalog has this machine's node, and not that of another one which has its name.
    fn has_own_node(&self) -> bool {
        let own = &self.options.machine.id;
        let found = self.compared.as_ref().map(|before| &before.entry.node.id);
        found.is_some_and(|found| found == own)
    }

    async fn propose_all(&self, commands: Vec<Command>) -> Agreement {
        let outcomes = stream::iter(commands).map(|command| self.propose_one(command));
        outcomes
            .buffer_unordered(SYNC_COMMANDS_MAX)
            .fold(Agreement::Agrees, |all, one| async move { worse(all, one) })
            .await
    }

    /// Compares what can differ: what changed on either side since the last time, and what differed then.
    fn diff(&mut self, due: &BTreeSet<CheckId>, extent: SyncExtent) -> (Difference, SyncScope) {
        let view = self.reader.load();
        let entry =
            view.node(self.options.node.folded()).filter(|_| !self.propose.is_view_obsolete());
        let local = LocalView::clone(&self.local.load());
        let compared = self.compared.take();
        let mut scope = match (&compared, entry, extent) {
            (Some(before), Some(entry), SyncExtent::Changes) => {
                SyncScope::changed((&before.entry, &before.local), (entry, &local))
            }
            (Some(_) | None, _, SyncExtent::Changes | SyncExtent::Whole) => {
                SyncScope::whole(entry, &local)
            }
        };
        if let Some(before) = compared {
            lock(&self.log).note_stated(&before.local);
            scope.restate(&before.local, &local);
            scope.extend(before.open);
        }
        scope.extend(SyncScope::of_checks(due));
        let stated = LocalStatement {
            node: &self.options.node,
            machine: &self.options.machine,
            local: &local,
            outputs_due: due,
        };
        let mut difference = diff(entry, &stated, &scope);
        if self.options.check_update_interval == Duration::ZERO {
            let at_once = LocalStatement { outputs_due: &difference.outputs, ..stated };
            difference = diff(entry, &at_once, &scope);
        }
        self.compared = entry.map(|entry| {
            let mut open = SyncScope::of_commands(difference.others.iter().chain(&difference.last));
            open.restate_open(&scope);
            Box::new(Before { local: local.clone(), entry: Arc::clone(entry), open })
        });
        (difference, scope)
    }

    /// Has the agent state what others made of its services' tags.
    fn adopt(&mut self, adopted: &[AdoptedTags]) {
        if adopted.is_empty() {
            return;
        }
        let (Some(calls), Some(compared)) = (self.calls.upgrade(), &mut self.compared) else {
            return;
        };
        let (done, _) = oneshot::channel();
        let action = Action::AdoptTags(adopted.to_vec());
        // Where there are too many calls, the next comparison finds the same.
        if calls.try_send(ActionRequest { action, done }).is_ok() {
            // It is nothing that was stated anew.
            local::adopt(&mut compared.local, adopted);
        }
    }

    async fn propose_one(&self, command: Command) -> Agreement {
        let (told, subject) = (SyncedItem::of(&command), subject_of(&command));
        let principal = self.principal_of(&command);
        match self.propose_as(&principal, command).await {
            Ok(reply) => match reply.into_result() {
                Ok(true) => {
                    if let Some(told) = told {
                        lock(&self.log).note(&told, self.clock.now());
                    }
                    Agreement::Agrees
                }
                // Nothing that this room writes compares or locks.
                Ok(false) => Agreement::Refused,
                Err(reject) => {
                    tracing::warn!(error = %reject, "the catalog refuses what this agent states");
                    Agreement::Refused
                }
            },
            // The end comes by itself.
            Err(ProposeError::Stopping) => Agreement::Refused,
            // What this agent states may be stated twice. A full disk has room again as suddenly as a leader is elected.
            Err(
                ProposeError::NoLeader
                | ProposeError::Unknown
                | ProposeError::Unconfirmed(_)
                | ProposeError::Storage(_),
            ) => Agreement::NoLeader,
            Err(ProposeError::Denied) => {
                tracing::warn!(subject, "{}", refusal(&principal));
                Agreement::Refused
            }
            Err(fault @ (ProposeError::Peers(_) | ProposeError::TooLarge { .. })) => {
                tracing::warn!(subject, error = %fault, "cannot tell the catalog what this agent states");
                Agreement::Refused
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
        let again = (*principal == Principal::Services).then(|| command.clone());
        match (self.propose.propose(principal, command).await, again) {
            (Err(ProposeError::Denied), Some(command)) => {
                self.propose.propose(&Principal::Agent, command).await
            }
            (proposed, _) => proposed,
        }
    }

    /// As whom a Command is written, as Consul chooses: what is about a service or check by the token that it states.
    fn principal_of(&self, command: &Command) -> Principal {
        let registration = match command {
            Command::Register(registration) | Command::Welcome(registration) => registration,
            Command::Deregister(Deregistration { target: DeregistrationTarget::Node, .. }) => {
                return Principal::Agent;
            }
            _ => return Principal::Services,
        };
        let check = registration.checks.first();
        let of_check = check.and_then(|check| check.service_id.as_ref());
        let service = registration.service.as_ref().map(|service| &service.id).or(of_check);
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
    async fn take_out(&self) -> Result<(), String> {
        let node = self.options.node.clone();
        let target = DeregistrationTarget::Node;
        let command = Command::Deregister(Deregistration { node, target });
        match self.propose.propose(&Principal::Agent, command).await {
            Ok(reply) => match reply.into_result() {
                Ok(true) => Ok(()),
                Ok(false) => Err("the catalog refused".to_owned()),
                Err(reject) => Err(reject.to_string()),
            },
            Err(fault) => Err(fault.to_string()),
        }
    }
}

fn worse(one: Agreement, other: Agreement) -> Agreement {
    match (one, other) {
        (Agreement::Refused, _) | (_, Agreement::Refused) => Agreement::Refused,
        (Agreement::NoLeader, _) | (_, Agreement::NoLeader) => Agreement::NoLeader,
        (Agreement::Agrees, Agreement::Agrees) => Agreement::Agrees,
    }
}

/// What a Command is about, for the log.
fn subject_of(command: &Command) -> String {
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
const SEED: u64 = 0x5ec0_11ec_7ab1_e5ed;
