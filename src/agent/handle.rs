//! Defines [`Agent`], the public handle to the agent's tasks.
//!
//! Mutations are sent through a channel to a single task. Reading the local view is lock-free.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use lictor_base::model::cluster::event::UserEvent;
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::{
    AGENT_CALLS_MAX, OLD_RESULT_TIME, RERUN_WAIT_DEFAULT, RESULT_WAIT_MAX,
};
use lictor_base::model::maintenance::RerunWait;
use lictor_base::model::name::{CheckId, NodeName, ServiceId};
use lictor_base::model::principal::Principal;
use lictor_base::model::report::recent_changes::{Author, ChangeRecorder, ChangeSource};
use lictor_base::problems::ProblemList;
use lictor_base::supervise::{TaskSupervisor, in_current_sim_process};
use lictor_state::acl::{Authorizer, TokenResolver};
use lictor_state::catalog::command::NodeAttributes;
use lictor_state::catalog::diff::diff_maps;
use lictor_state::cluster::Proposer;
use lictor_state::publish::ViewReader;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clock::AgentClock;
use crate::events::{EventOutcome, SharedEventLog};
use crate::lifecycle::{Phase, is_evaluated_by_agent};
use crate::local::ExistingChecks;
use crate::probe::{NetworkProber, Prober};
use crate::remote_job::RemoteJobRunner;
use crate::schedule::LateChecks;
use crate::sync::FileMarks;
use crate::sync::foreign::ForeignEntries;
use crate::sync::removed::RemovedTokens;
use crate::sync::task::{CatalogSyncer, Generation, LeaveRequest, SyncProgress};
use crate::task::{ActionRequest, AgentAction, AgentTask};
use crate::{AgentError, AgentOptions, FileDefinitions, LocalCheck, LocalView, sync};

/// A handle to the running agent. Clones refer to the same agent.
#[derive(Clone)]
pub struct Agent {
    /// Sends requests to the task that owns the `LocalView`.
    requests: mpsc::Sender<ActionRequest>,
    /// The permissions with which this handle changes services and checks.
    acl: Authorizer,
    author: Author,
    rerun_wait: RerunWait,
    node: NodeName,
    reader: ViewReader,
    local: Arc<ArcSwap<LocalView>>,
    /// The sequence number of the latest `LocalView` that must be synced to the catalog.
    generation: watch::Receiver<Generation>,
    /// The sequence numbers of the latest `LocalView`s that the catalog sync task has tried to sync
    /// and has synced successfully.
    progress: watch::Receiver<SyncProgress>,
    /// Asks the catalog sync task to deregister the node.
    leave: mpsc::Sender<LeaveRequest>,
    late_checks: Arc<ArcSwap<Vec<LateChecks>>>,
    /// Recent status changes of the local checks.
    pub recent_changes: ChangeRecorder,
    pub problems: ProblemList,
    events: Arc<SharedEventLog>,
    remote_jobs: RemoteJobRunner,
    tasks: TaskTracker,
}

/// Waits for changes to the agent's `LocalView`.
pub struct LocalViewWatcher {
    generation: watch::Receiver<Generation>,
}

impl LocalViewWatcher {
    /// Waits until the view has changed since the previous call, or since the watcher was created.
    /// Never returns once the agent has stopped.
    pub async fn changed(&mut self) {
        if self.generation.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl Agent {
    /// Loads the persisted state, applies the definitions in `files`, and spawns the check and sync
    /// tasks, which run until `stop` is cancelled. Must be called on a Tokio runtime.
    ///
    /// # Errors
    /// Returns an error if a definition in `files` is rejected or the data directory is unusable. A
    /// corrupt persisted file is not an error: it is renamed and logged.
    pub fn start(
        options: AgentOptions,
        files: FileDefinitions,
        reader: ViewReader,
        proposer: Arc<dyn Proposer>,
        tokens: Arc<dyn TokenResolver>,
        stop: CancellationToken,
    ) -> Result<Self, AgentError> {
        let prober = Arc::new(NetworkProber::new(
            &options.docker_host,
            options.tls.clone(),
            options.network.clone(),
        ));
        Self::start_with_prober(prober, options, files, reader, proposer, tokens, stop)
    }

    pub(crate) fn start_with_prober(
        prober: Arc<dyn Prober>,
        options: AgentOptions,
        files: FileDefinitions,
        reader: ViewReader,
        proposer: Arc<dyn Proposer>,
        tokens: Arc<dyn TokenResolver>,
        stop: CancellationToken,
    ) -> Result<Self, AgentError> {
        let options = Arc::new(options);
        let events = Arc::new(SharedEventLog::new(options.node.clone()));
        let clock = AgentClock::start();
        let tasks = TaskTracker::new();
        let local = Arc::new(ArcSwap::from_pointee(LocalView::default()));
        let (generation_sender, generation) = watch::channel(Generation::default());
        let (progress_sender, progress) = watch::channel(SyncProgress::default());
        let (requests, mut receiver) = mpsc::channel(AGENT_CALLS_MAX);
        let (leave, leave_receiver) = mpsc::channel(1);
        let remote_jobs = RemoteJobRunner::new(
            Arc::clone(&options),
            Arc::clone(&proposer),
            stop.clone(),
            tasks.clone(),
        );
        let mut task = AgentTask::from_persisted_state(
            prober,
            Arc::clone(&options),
            files,
            Arc::clone(&local),
            generation_sender,
            reader.clone(),
            Arc::clone(&proposer),
            Arc::clone(&tokens),
            clock,
            tasks.clone(),
        )?;
        let recent_changes = task.recent_changes.clone();
        let problems = options.problems.clone();
        let late_checks = Arc::clone(&task.late_checks.published);

        let syncer = CatalogSyncer {
            options: Arc::clone(&options),
            local: Arc::clone(&local),
            generation: generation.clone(),
            progress: progress_sender,
            reader: reader.clone(),
            requests: requests.downgrade(),
            proposer,
            tokens,
            clock,
            baseline: None,
            synced_since: None,
            foreign: ForeignEntries::default(),
            marks: FileMarks::Compare,
            log: Mutex::default(),
            refused: Mutex::default(),
            removed_tokens: RemovedTokens::default(),
            refused_items: Mutex::default(),
            synced_changes: Mutex::default(),
            leave: leave_receiver,
        };
        tasks.spawn(in_current_sim_process(supervise_sync(syncer, stop.clone())));
        let mut component = TaskSupervisor::new("checks", &stop);
        tasks.spawn(in_current_sim_process(async move {
            while component
                .run_and_back_off_on_panic(Box::pin(task.run(&mut receiver, &stop)))
                .await
            {}
            task.persist_final_check_states().await;
        }));
        tasks.close();
        Ok(Self {
            requests,
            acl: Authorizer::allow_all(),
            author: ChangeSource::Api.into(),
            rerun_wait: RerunWait::Requested(Duration::ZERO),
            node: options.node.clone(),
            reader,
            local,
            generation,
            progress,
            leave,
            late_checks,
            recent_changes,
            problems,
            events,
            remote_jobs,
            tasks,
        })
    }

    /// Returns a handle for an API caller. Its changes to services and checks fail with
    /// [`AgentError::Denied`] unless `acl` allows them.
    #[must_use]
    pub fn on_behalf_of(&self, caller: &Principal, acl: &Authorizer) -> Self {
        Self { acl: acl.clone(), author: caller.into(), ..self.clone() }
    }

    /// Returns a handle that waits for the checks when it ends maintenance.
    #[must_use]
    pub fn with_rerun_wait(self, rerun_wait: RerunWait) -> Self {
        Self { rerun_wait, ..self }
    }

    /// Returns the checks that are overdue because they wait for a slot.
    #[must_use]
    pub fn late_checks(&self) -> Arc<Vec<LateChecks>> {
        self.late_checks.load_full()
    }

    /// Returns a snapshot of the locally registered services and checks.
    #[must_use]
    pub fn local(&self) -> Arc<LocalView> {
        self.local.load_full()
    }

    /// Returns a watcher that reports changes to the local view made after this call.
    #[must_use = "a watcher does nothing unless `changed` is awaited"]
    pub fn watch_local_view(&self) -> LocalViewWatcher {
        let mut generation = self.generation.clone();
        generation.mark_unchanged();
        LocalViewWatcher { generation }
    }

    /// Waits until the catalog reflects the local view as of this call.
    ///
    /// After startup, this ensures that clients can find the configured and persisted services. The
    /// wait continues while there is no leader or the catalog rejects a write, so callers should
    /// apply a timeout. Returns immediately if the agent has stopped or left.
    pub async fn wait_for_catalog_sync(&self) {
        let generation = *self.generation.borrow();
        let mut progress = self.progress.clone();
        // An error means that the sync task has exited, so there is nothing to wait for.
        let _ = progress.wait_for(|progress| generation <= progress.synced).await;
    }

    /// Registers a service. On return it is persisted and, if there is a leader, in the catalog.
    ///
    /// If `replace_checks` is set, existing checks of the service that `definition` omits are
    /// removed.
    ///
    /// # Errors
    /// Returns [`AgentError::RemoteScriptsDisabled`] or [`AgentError::Storage`].
    pub async fn register_service(
        &self,
        definition: ServiceDefinition,
        replace_checks: bool,
    ) -> Result<(), AgentError> {
        let existing_checks =
            if replace_checks { ExistingChecks::Drop } else { ExistingChecks::Keep };
        self.execute_and_await_sync(AgentAction::RegisterService(
            Box::new(definition),
            existing_checks,
        ))
        .await
    }

    /// Deregisters a service and its checks.
    ///
    /// # Errors
    /// Returns [`AgentError::UnknownService`] or [`AgentError::Storage`].
    pub async fn deregister_service(&self, id: &ServiceId) -> Result<(), AgentError> {
        self.execute_and_await_sync(AgentAction::DeregisterService(id.clone())).await
    }

    /// Registers a check. On return it is persisted and, if there is a leader, in the catalog,
    /// unless its first run takes longer than `RESULT_WAIT_MAX`.
    ///
    /// # Errors
    /// Returns [`AgentError::ServiceMissing`], [`AgentError::RemoteScriptsDisabled`] or
    /// [`AgentError::Storage`].
    pub async fn register_check(&self, definition: CheckDefinition) -> Result<(), AgentError> {
        self.execute_and_await_sync(AgentAction::RegisterCheck(Box::new(definition))).await
    }

    /// Deregisters a check.
    ///
    /// # Errors
    /// Returns [`AgentError::UnknownCheck`] or [`AgentError::Storage`].
    pub async fn deregister_check(&self, id: &CheckId) -> Result<(), AgentError> {
        self.execute_and_await_sync(AgentAction::DeregisterCheck(id.clone())).await
    }

    /// Sets the status and output of a TTL check, and restarts its TTL.
    ///
    /// # Errors
    /// Returns [`AgentError::UnknownCheck`] or [`AgentError::NotTtl`].
    pub async fn update_ttl(
        &self,
        id: &CheckId,
        status: HealthStatus,
        output: String,
    ) -> Result<(), AgentError> {
        self.execute_and_await_sync(AgentAction::UpdateTtl { id: id.clone(), status, output }).await
    }

    /// Enables maintenance mode for a service if `reason` is `Some`, and disables it otherwise. An
    /// empty reason is replaced by Consul's default.
    ///
    /// # Errors
    /// Returns [`AgentError::UnknownService`] or [`AgentError::Storage`].
    pub async fn set_service_maintenance(
        &self,
        id: &ServiceId,
        reason: Option<String>,
    ) -> Result<(), AgentError> {
        self.execute_and_await_sync(AgentAction::ServiceMaintenance(id.clone(), reason)).await
    }

    /// Enables maintenance mode for the node if `reason` is `Some`, and disables it otherwise. An
    /// empty reason is replaced by Consul's default.
    ///
    /// # Errors
    /// Returns [`AgentError::Storage`] if the change cannot be persisted.
    pub async fn set_node_maintenance(&self, reason: Option<String>) -> Result<(), AgentError> {
        self.execute_and_await_sync(AgentAction::NodeMaintenance(reason)).await
    }

    /// Handles a user event that was fired on this or another agent. If its filters match this
    /// agent, stores the event or starts the `lictor exec` job that it announces. Must be called on
    /// a Tokio runtime.
    pub fn handle_user_event(&self, event: UserEvent) {
        if let EventOutcome::RemoteJob(event) =
            self.events.store_event_and_notify(event, &self.local())
        {
            self.remote_jobs.spawn_announced_job(&event);
        }
    }

    /// Returns the retained user events, oldest first.
    #[must_use]
    pub fn events(&self) -> Vec<Arc<UserEvent>> {
        self.events.list()
    }

    /// Returns the Lamport time for user events, which is greater than that of every event seen so
    /// far.
    #[must_use]
    pub fn event_lamport_time(&self) -> u64 {
        self.events.lamport_time()
    }

    /// Subscribes to the number of user events stored so far.
    #[must_use]
    pub fn watch_event_count(&self) -> watch::Receiver<u64> {
        self.events.count()
    }

    /// Applies reloaded configuration files. Only differences are applied, and checks that remain
    /// keep their state.
    ///
    /// # Errors
    /// Returns an error, and applies nothing, if any definition is rejected.
    pub async fn reload(&self, files: FileDefinitions) -> Result<(), AgentError> {
        self.execute_and_await_sync(AgentAction::Reload(Box::new(files))).await
    }

    /// Replaces the token of the services from files and containers that have none of their own.
    ///
    /// # Errors
    /// Returns an error if the agent is shutting down.
    pub async fn set_service_token(&self, secret: &str) -> Result<(), AgentError> {
        self.execute_and_await_sync(AgentAction::SetServiceToken(secret.to_owned())).await
    }

    /// Registers the node's new addresses, and those of the `services` in the configuration files.
    ///
    /// # Errors
    /// Returns an error if the agent is shutting down.
    pub async fn move_node(
        &self,
        node_info: NodeAttributes,
        services: Vec<ServiceDefinition>,
    ) -> Result<(), AgentError> {
        self.execute_and_await_sync(AgentAction::Move(Arc::new(node_info), services)).await
    }

    /// Deregisters this node with its services and checks from the catalog, and stops syncing.
    /// If it `may_return`, the standbys of its primaries wait before they take over. The audit log
    /// names the caller of [`Agent::on_behalf_of`].
    ///
    /// # Errors
    /// Returns [`AgentError::Storage`] with the catalog's error message if the deregistration
    /// fails, or if the agent has already stopped syncing.
    pub async fn leave(&self, may_return: bool) -> Result<(), AgentError> {
        let (done, reply) = oneshot::channel();
        // With this source, the recent changes show a graceful leave instead of a deregistration.
        let author = Author { source: ChangeSource::Agent, ..self.author.clone() };
        let request = LeaveRequest { may_return, author, done };
        self.leave.send(request).await.map_err(|_| shutting_down_error())?;
        reply.await.unwrap_or(Ok(())).map_err(AgentError::Storage)
    }

    /// Waits for all background tasks to exit after `stop` was cancelled. Check states are on disk
    /// when this returns.
    pub async fn wait_until_stopped(&self) {
        self.tasks.wait().await;
    }

    /// Sends an action to the agent task and awaits its result. Then waits up to `CATALOG_WAIT_MAX`
    /// until the sync task has tried to write the change to the catalog.
    async fn execute_and_await_sync(&self, action: AgentAction) -> Result<(), AgentError> {
        let before = (!matches!(action, AgentAction::UpdateTtl { .. })).then(|| self.local());
        let ends_maintenance = matches!(
            action,
            AgentAction::ServiceMaintenance(_, None) | AgentAction::NodeMaintenance(None)
        );
        let started = Instant::now();
        let catalog = ends_maintenance.then(|| self.reader.load_full());
        let (done, reply) = oneshot::channel();
        self.requests
            .send(ActionRequest {
                action,
                acl: self.acl.clone(),
                author: self.author.clone(),
                done,
            })
            .await
            .map_err(|_| shutting_down_error())?;
        let Some(mut generation) = reply.await.map_err(|_| shutting_down_error())?? else {
            return Ok(());
        };
        if let Some(before) = before {
            let mut checks = find_changed_checks(&before, &self.local());
            self.wait_for_quick_results(&checks).await;
            if let Some(catalog) = catalog {
                if self.rerun_wait == RerunWait::Brief {
                    checks.retain(|id| !catalog.has_failed_before_maintenance(&self.node, id));
                }
                let reruns = self.wait_while(&checks, awaits_first_run);
                let _ = timeout_at(started + self.rerun_wait.limit(), reruns).await;
            }
            generation = *self.generation.borrow();
        }
        let mut deadline = Instant::now() + CATALOG_WAIT_MAX;
        if ends_maintenance {
            deadline = deadline.min(started + self.rerun_wait.limit().max(RERUN_WAIT_DEFAULT));
        }
        let mut progress = self.progress.clone();
        let attempted = progress.wait_for(|progress| generation <= progress.attempted);
        // A timeout is not an error: the change is applied locally, and the sync task retries on
        // its own.
        let _ = timeout_at(deadline, attempted).await;
        Ok(())
    }

    /// Waits briefly for the first runs of `checks`. The result of a slow one is synced when it
    /// arrives.
    async fn wait_for_quick_results(&self, checks: &[CheckId]) {
        let is_moved = |it: &Arc<LocalCheck>| it.life.phase == Phase::Moved;
        let has_move = checks.iter().any(|id| self.local().checks.get(id).is_some_and(is_moved));
        let wait_max = if has_move { OLD_RESULT_TIME } else { RESULT_WAIT_MAX };
        let _ = timeout(wait_max, self.wait_while(checks, awaits_first_run)).await;
        // The agent task is about to release these addresses.
        let new_addresses = self.wait_while(checks, |it| {
            it.life.phase == Phase::Moved && it.status == HealthStatus::Critical
        });
        let _ = timeout(CATALOG_WAIT_MAX, new_addresses).await;
    }

    async fn wait_while(&self, checks: &[CheckId], condition: fn(&LocalCheck) -> bool) {
        let mut watcher = self.watch_local_view();
        for id in checks {
            while self.local().checks.get(id).is_some_and(|check| condition(check)) {
                watcher.changed().await;
            }
        }
    }
}

/// Returns the changed checks that the agent evaluates, except those of new instances.
fn find_changed_checks(before: &LocalView, after: &LocalView) -> Vec<CheckId> {
    let changed = diff_maps(&before.checks, &after.checks).filter_map(|(id, _, new)| {
        let owner = new?.definition.service_id.as_ref();
        let is_existing = owner.is_none_or(|id| before.services.contains_key(id));
        (is_existing && is_evaluated_by_agent(&new?.definition)).then(|| id.clone())
    });
    changed.collect()
}

fn awaits_first_run(check: &LocalCheck) -> bool {
    !check.life.has_run && (check.life.is_pending() || check.awaits_first_result())
}

async fn supervise_sync(mut syncer: CatalogSyncer, stop: CancellationToken) {
    let mut component = TaskSupervisor::new("synchronisation", &stop);
    while component.run_and_back_off_on_panic(sync::task::run(&mut syncer, &stop)).await {}
    syncer.progress.send_replace(SyncProgress::STOPPED);
}

fn shutting_down_error() -> AgentError {
    AgentError::Storage("the agent is shutting down".to_owned())
}

/// How long a registration or other local change waits to be synced to the catalog before it
/// returns anyway. A Raft commit takes milliseconds, so a longer wait means that the cluster is
/// unhealthy.
const CATALOG_WAIT_MAX: Duration = Duration::from_secs(2);
