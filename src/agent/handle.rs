//! The agent as everybody else sees it: calls go through one channel to one task, reading takes no lock.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::event::UserEvent;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::history::ChangeHistory;
use lictor_base::model::limits::AGENT_CALLS_MAX;
use lictor_base::model::lock::lock;
use lictor_base::model::name::{CheckId, ServiceId};
use lictor_base::supervise::TaskSupervisor;
use lictor_state::cluster::Proposer;
use lictor_state::publish::ViewReader;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clock::AgentClock;
use crate::events::{EventOutcome, SharedEventLog};
use crate::local::ExistingChecks;
use crate::probe::{NetworkProber, Prober};
use crate::remote_job::RemoteJobRunner;
use crate::sync::task::{CatalogSyncer, Generation, SyncProgress};
use crate::task::{ActionRequest, AgentAction, AgentTask};
use crate::{AgentError, AgentOptions, FileDefinitions, LocalView, sync};

/// The agent; clones are the same one.
#[derive(Clone)]
pub struct Agent {
    /// To the task that owns what is stated.
    requests: mpsc::Sender<ActionRequest>,
    local: Arc<ArcSwap<LocalView>>,
    /// The number of what is stated.
    generation: watch::Receiver<Generation>,
    /// How far the catalog follows.
    progress: watch::Receiver<SyncProgress>,
    /// To the task that tells the catalog; taken by whoever leaves.
    leave: Arc<Mutex<Option<LeaveSender>>>,
    /// The last changes of what its checks say.
    pub history: ChangeHistory,
    /// User events that came.
    events: Arc<SharedEventLog>,
    /// Jobs that some of them announced.
    remote_jobs: RemoteJobRunner,
    tasks: TaskTracker,
}

/// Tells that something else is stated.
pub struct LocalViewWatcher {
    /// The number of what is stated.
    generation: watch::Receiver<Generation>,
}

impl LocalViewWatcher {
    /// Waits until something else is stated than at the last wake-up, or at first than when it was made; for ever,
    /// where the agent has stopped.
    pub async fn changed(&mut self) {
        if self.generation.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// The other end of [`sync::task::Leave`].
type LeaveSender = oneshot::Sender<oneshot::Sender<Result<(), String>>>;

impl Agent {
    /// Loads what is kept, takes the files' definitions, starts checks and synchronisation; all end with
    /// `stop`. To be called on a Tokio runtime.
    ///
    /// # Errors
    /// [`AgentError`], where a file's definition is refused or the data dir cannot be used. Damaged kept
    /// files are none: they are set aside, with a word in the log.
    pub fn start(
        options: AgentOptions,
        files: FileDefinitions,
        reader: ViewReader,
        proposer: Arc<dyn Proposer>,
        stop: CancellationToken,
    ) -> Result<Self, AgentError> {
        let prober = Arc::new(NetworkProber::new(&options.docker_host, options.tls.clone()));
        Self::start_with_prober(prober, options, files, reader, proposer, stop)
    }

    pub(crate) fn start_with_prober(
        prober: Arc<dyn Prober>,
        options: AgentOptions,
        files: FileDefinitions,
        reader: ViewReader,
        proposer: Arc<dyn Proposer>,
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
        let (leave, mut leave_receiver) = oneshot::channel();
        let remote_jobs = RemoteJobRunner::new(
            Arc::clone(&options),
            Arc::clone(&proposer),
            stop.clone(),
            tasks.clone(),
        );
        let mut task = AgentTask::open(
            prober,
            Arc::clone(&options),
            files,
            Arc::clone(&local),
            generation_sender,
            reader.clone(),
            clock,
            tasks.clone(),
        )?;
        let history = task.history.clone();
        let mut syncer = CatalogSyncer {
            options,
            local: Arc::clone(&local),
            generation: generation.clone(),
            progress: progress_sender,
            reader,
            requests: requests.downgrade(),
            proposer,
            clock,
            baseline: None,
            log: Mutex::default(),
        };
        let (stop_sync, mut component) =
            (stop.clone(), TaskSupervisor::new("synchronisation", &stop));
        tasks.spawn(async move {
            let (sync, leave) = (&mut syncer, &mut leave_receiver);
            while component.should_restart_after(sync::task::run(sync, leave, &stop_sync)).await {}
            syncer.progress.send_replace(SyncProgress::STOPPED);
        });
        let mut component = TaskSupervisor::new("checks", &stop);
        tasks.spawn(async move {
            while component.should_restart_after(task.run(&mut receiver, &stop)).await {}
            task.write_final_states().await;
        });
        tasks.close();
        let leave = Arc::new(Mutex::new(Some(leave)));
        Ok(Self {
            requests,
            local,
            generation,
            progress,
            leave,
            history,
            events,
            remote_jobs,
            tasks,
        })
    }

    /// All that is stated now.
    #[must_use]
    pub fn local(&self) -> Arc<LocalView> {
        self.local.load_full()
    }

    /// Begins to wait until something else is stated than now.
    #[must_use = "it only tells who waits for it"]
    pub fn watch_local_view(&self) -> LocalViewWatcher {
        let mut generation = self.generation.clone();
        generation.mark_unchanged();
        LocalViewWatcher { generation }
    }

    /// Waits until the catalog agrees with everything that this agent states at the time of the call: after a start,
    /// clients then find what files and kept registrations state. Without a leader, or while the catalog refuses
    /// something, this waits on, so callers set a time limit. Returns at once when the agent has stopped or left.
    pub async fn wait_until_synced(&self) {
        let generation = *self.generation.borrow();
        let mut progress = self.progress.clone();
        // An error means that the synchronisation has ended.
        let _ = progress.wait_for(|progress| generation <= progress.synced).await;
    }

    /// States a service. It is kept on disk when this returns, and in the catalog if there is a leader.
    /// With `replace_checks`, checks of the service that the definition does not state go.
    ///
    /// # Errors
    /// [`AgentError::RemoteScriptsDisabled`], [`AgentError::Storage`].
    pub async fn register_service(
        &self,
        definition: ServiceDefinition,
        replace_checks: bool,
    ) -> Result<(), AgentError> {
        let existing_checks =
            if replace_checks { ExistingChecks::Drop } else { ExistingChecks::Keep };
        self.send_action(AgentAction::RegisterService(Box::new(definition), existing_checks)).await
    }

    /// States a service no longer, nor its checks.
    ///
    /// # Errors
    /// [`AgentError::UnknownService`], [`AgentError::Storage`].
    pub async fn deregister_service(&self, id: &ServiceId) -> Result<(), AgentError> {
        self.send_action(AgentAction::DeregisterService(id.clone())).await
    }

    /// States a check. It is kept on disk when this returns, and in the catalog if there is a leader.
    ///
    /// # Errors
    /// [`AgentError::ServiceMissing`], [`AgentError::RemoteScriptsDisabled`], [`AgentError::Storage`].
    pub async fn register_check(&self, definition: CheckDefinition) -> Result<(), AgentError> {
        self.send_action(AgentAction::RegisterCheck(Box::new(definition))).await
    }

    /// States a check no longer.
    ///
    /// # Errors
    /// [`AgentError::UnknownCheck`], [`AgentError::Storage`].
    pub async fn deregister_check(&self, id: &CheckId) -> Result<(), AgentError> {
        self.send_action(AgentAction::DeregisterCheck(id.clone())).await
    }

    /// Speaks for a TTL check.
    ///
    /// # Errors
    /// [`AgentError::UnknownCheck`], [`AgentError::NotTtl`].
    pub async fn update_ttl(
        &self,
        id: &CheckId,
        status: HealthStatus,
        output: String,
    ) -> Result<(), AgentError> {
        self.send_action(AgentAction::UpdateTtl { id: id.clone(), status, output }).await
    }

    /// `Some(reason)` enters maintenance, `None` leaves it. An empty reason gets Consul's default.
    ///
    /// # Errors
    /// [`AgentError::UnknownService`], [`AgentError::Storage`].
    pub async fn set_service_maintenance(
        &self,
        id: &ServiceId,
        reason: Option<String>,
    ) -> Result<(), AgentError> {
        self.send_action(AgentAction::ServiceMaintenance(id.clone(), reason)).await
    }

    /// `Some(reason)` enters maintenance, `None` leaves it. An empty reason gets Consul's default.
    ///
    /// # Errors
    /// [`AgentError::Storage`].
    pub async fn set_node_maintenance(&self, reason: Option<String>) -> Result<(), AgentError> {
        self.send_action(AgentAction::NodeMaintenance(reason)).await
    }

    /// Takes a user event, wherever it was fired. If this agent is among those that it is for, the event is kept, or
    /// starts the remote job that it announces. To be called on a Tokio runtime.
    pub fn handle_event(&self, event: UserEvent) {
        if let EventOutcome::RemoteJob(event) = self.events.receive(event, &self.local()) {
            self.remote_jobs.start(&event);
        }
    }

    /// The user events that came and were for this agent, the oldest of those that are kept first.
    #[must_use]
    pub fn events(&self) -> Vec<Arc<UserEvent>> {
        self.events.list()
    }

    /// Lamport's time of user events: later than every one that was seen.
    #[must_use]
    pub fn event_lamport_time(&self) -> u64 {
        self.events.lamport_time()
    }

    /// How many user events were kept up to now; changes with each.
    #[must_use]
    pub fn watch_event_count(&self) -> watch::Receiver<u64> {
        self.events.count()
    }

    /// Takes what files state now. Applies only what differs; checks that stay keep their state. Nothing
    /// is applied where anything is refused.
    ///
    /// # Errors
    /// [`AgentError`].
    pub async fn reload(&self, files: FileDefinitions) -> Result<(), AgentError> {
        self.send_action(AgentAction::Reload(Box::new(files))).await
    }

    /// Takes this node with all that is on it out of the catalog, and tells the catalog nothing more.
    ///
    /// # Errors
    /// [`AgentError::Storage`], with what the catalog said.
    pub async fn leave(&self) -> Result<(), AgentError> {
        let leave = lock(&self.leave).take();
        let Some(leave) = leave else { return Ok(()) };
        let (done, reply) = oneshot::channel();
        if leave.send(done).is_err() {
            return Err(shutting_down_error());
        }
        reply.await.unwrap_or(Ok(())).map_err(AgentError::Storage)
    }

    /// Waits until all background tasks have ended (after `stop` was cancelled). What checks said is on
    /// disk then.
    pub async fn wait_until_stopped(&self) {
        self.tasks.wait().await;
    }

    /// Has the task do something, then waits a moment for the catalog to know of it.
    async fn send_action(&self, action: AgentAction) -> Result<(), AgentError> {
        let (done, reply) = oneshot::channel();
        self.requests
            .send(ActionRequest { action, done })
            .await
            .map_err(|_| shutting_down_error())?;
        let Some(generation) = reply.await.map_err(|_| shutting_down_error())?? else {
            return Ok(());
        };
        let mut progress = self.progress.clone();
        let attempted = progress.wait_for(|progress| generation <= progress.attempted);
        // It is stated, whatever comes of this: the synchronisation tries again by itself.
        let _ = tokio::time::timeout(CATALOG_WAIT_MAX, attempted).await;
        Ok(())
    }
}

fn shutting_down_error() -> AgentError {
    AgentError::Storage("the agent is shutting down".to_owned())
}

/// How long a caller waits for the catalog. A commit takes milliseconds; beyond this the cluster is in
/// trouble, and the caller is better off with an answer.
const CATALOG_WAIT_MAX: Duration = Duration::from_secs(2);
