//! Runs the task that owns the `LocalView`, and updates it in response to requests, probe results
//! and timers.

mod action;

mod authorize;

mod containers;

mod late_checks;

mod stall;

mod starts;

mod results;

mod recovery;

mod persist;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::{CHECK_OUTPUT_STORED_BYTES_MAX, PROBES_RUNNING_MAX};
use lictor_base::model::name::{CheckId, ServiceId};
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::report::recent_changes::{Author, ChangeRecorder};
use lictor_base::model::time::Now;
use lictor_base::platform::host::boot_id;
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_base::supervise::in_current_sim_process;
use lictor_state::acl::{Authorizer, TokenResolver};
use lictor_state::catalog::View;
use lictor_state::catalog::command::NodeAttributes;
use lictor_state::catalog::reply::Topic;
use lictor_state::cluster::Proposer;
use lictor_state::publish::{TopicWaiter, ViewReader};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::alias;
use crate::change_log::{ChangeLog, warn_about_service_name};
use crate::clock::AgentClock;
use crate::containers::{ContainerFeed, ContainerList, apply_containers, build_loopback_problems};
use crate::lifecycle::Phase;
use crate::local::{self, ExistingChecks, OrphanedCheck};
use crate::probe::{ProbeResult, Prober};
use crate::reap::{self, REAP_INTERVAL};
use crate::schedule::DueRun;
use crate::store::{self, AgentStore, PersistedState};
use crate::sync::AdoptedTags;
use crate::sync::task::Generation;
use crate::task::late_checks::LateCheckReporter;
use crate::task::recovery::catch_probe_panic;
use crate::task::results::PublishTo;
use crate::task::stall::StallReporter;
use crate::tracker::CheckTracker;
use crate::{AgentError, AgentOptions, DefinitionSource, FileDefinitions, LocalView};

/// An [`AgentAction`] with a channel for its result.
pub(crate) struct ActionRequest {
    pub(crate) action: AgentAction,
    /// The permissions of the caller.
    pub(crate) acl: Authorizer,
    pub(crate) author: Author,
    /// Receives the result. If the change must be synced to the catalog, the result is the
    /// generation (sequence number) of the local view that contains it.
    pub(crate) done: oneshot::Sender<Result<Option<Generation>, AgentError>>,
}

/// An operation that callers can request from the agent task.
pub(crate) enum AgentAction {
    RegisterService(Box<ServiceDefinition>, ExistingChecks),
    DeregisterService(ServiceId),
    RegisterCheck(Box<CheckDefinition>),
    DeregisterCheck(CheckId),
    /// Sets the status and output of a TTL check, and restarts its TTL.
    UpdateTtl {
        id: CheckId,
        status: HealthStatus,
        output: String,
    },
    /// Enables maintenance mode for a service with the given reason, or disables it if the reason
    /// is `None`.
    ServiceMaintenance(ServiceId, Option<String>),
    /// Enables maintenance mode for the node with the given reason, or disables it if the reason is
    /// `None`.
    NodeMaintenance(Option<String>),
    /// Applies the definitions from reloaded configuration files.
    Reload(Box<FileDefinitions>),
    /// Applies the new addresses of the node and of the services in the configuration files.
    Move(Arc<NodeAttributes>, Vec<ServiceDefinition>),
    /// Replaces [`FileDefinitions::service_token`].
    SetServiceToken(String),
    /// Updates local services with tags that were overridden in the catalog.
    AdoptTags(Vec<AdoptedTags>),
    /// Runs checks before their regular time.
    RunChecks(Vec<CheckId>),
}

pub(crate) struct AgentTask {
    prober: Arc<dyn Prober>,
    options: Arc<AgentOptions>,
    local: LocalView,
    /// The latest snapshot of `local`, shared with readers.
    published: Arc<ArcSwap<LocalView>>,
    /// The sequence number of the latest `LocalView` that must be synced to the catalog.
    /// Incrementing it wakes the sync task.
    generation: watch::Sender<Generation>,
    tracker: CheckTracker,
    alias_index: alias::AliasIndex,
    alias_tokens: alias::AliasTokens,
    log: ChangeLog,
    pub(crate) recent_changes: ChangeRecorder,
    containers: ContainerFeed,
    container_token: String,
    /// Whether a container was skipped, has crashed or has a problem with its labels.
    has_container_problems: bool,
    pub(crate) late_checks: LateCheckReporter,
    store: AgentStore,
    states: persist::StateWriter,
    boot_id: String,
    /// When each check's old result is dropped, earliest first, and whether that happens only if the
    /// node has failed.
    old_results: VecDeque<(Now, CheckId, bool)>,
    new_addresses: BTreeMap<ServiceId, starts::NewAddress>,
    /// Wakes when this node's catalog entry changes, which may end its cluster maintenance.
    own_node: TopicWaiter,
    /// When to next look for services to deregister because a check has been critical for too long
    /// (`deregister_critical_service_after`).
    reap_due: Now,
    /// Reads the catalog, for cluster maintenance and for alias checks that refer to other nodes.
    reader: ViewReader,
    /// Subscribes a client agent to the nodes that alias checks mirror.
    proposer: Arc<dyn Proposer>,
    aliased_nodes: alias::AliasedNodes,
    clock: AgentClock,
    tasks: TaskTracker,
    /// Whether `run` has been called before. `run` is called again only after a panic, and must
    /// then rebuild the task's state.
    is_interrupted: bool,
}

struct FinishedRun {
    due: DueRun,
    /// The probe's result, or `None` if the run was cancelled.
    result: Option<ProbeResult>,
}

impl AgentTask {
    /// Creates the task from the persisted state and the definitions in the configuration files.
    #[expect(
        clippy::too_many_arguments,
        reason = "called once, by the handle that creates the channels"
    )]
    pub(crate) fn from_persisted_state(
        prober: Arc<dyn Prober>,
        options: Arc<AgentOptions>,
        files: FileDefinitions,
        published: Arc<ArcSwap<LocalView>>,
        generation: watch::Sender<Generation>,
        reader: ViewReader,
        proposer: Arc<dyn Proposer>,
        tokens: Arc<dyn TokenResolver>,
        clock: AgentClock,
        tasks: TaskTracker,
    ) -> Result<Self, AgentError> {
        let (mut store, persisted) = AgentStore::open(options.data_dir.as_deref())?;
        let states = persisted.check_states.clone();
        let mut containers = options.containers.clone();
        let container_token = files.container_token.clone();
        let list = containers.latest();
        let mut view = restore_local_view(files, &list, persisted, &options, &reader.load())?;
        // Apply the containers again, because their current state replaces the restored one.
        let problems = apply_containers(&mut view, &list, &container_token, &options);
        // Delete persisted definitions that could not be restored or that a configuration file now
        // overrides.
        store::apply_writes_blocking(&store.plan_writes(&view, &view)?)?;
        for service in view.services.values().filter(|it| it.origin != DefinitionSource::File) {
            warn_about_service_name(&service.definition);
        }
        let now = clock.now();
        let mut task = Self {
            prober,
            tracker: CheckTracker::new(options.seed, options.check_concurrency),
            own_node: reader.register_waiter(vec![Topic::Node(options.node.clone())]),
            options,
            local: view,
            published,
            generation,
            alias_index: alias::AliasIndex::default(),
            alias_tokens: alias::AliasTokens::new(tokens, reader.clone()),
            log: ChangeLog::default(),
            recent_changes: ChangeRecorder::default(),
            containers,
            container_token,
            has_container_problems: false,
            late_checks: LateCheckReporter::default(),
            states: persist::StateWriter::new(store.check_state_files()),
            store,
            boot_id: boot_id(),
            old_results: VecDeque::new(),
            new_addresses: BTreeMap::new(),
            reap_due: now.after(REAP_INTERVAL),
            reader,
            proposer,
            aliased_nodes: alias::AliasedNodes::default(),
            clock,
            tasks,
            is_interrupted: false,
        };
        task.report_container_problems(problems, &list);
        task.tracker.reconcile_with_local_view(&task.local, now);
        // Expire overdue TTL checks before the view is first published, so that readers never see a
        // persisted status whose TTL ran out while the agent was down.
        task.resume_ttl_checks(&states);
        task.resume_or_start_checks(&states);
        task.refresh_cluster_maintenance();
        task.refresh_alias_checks();
        task.publish_local_view(PublishTo::Catalog);
        Ok(task)
    }

    /// Runs the event loop until `stop` is cancelled. May be called again after a panic.
    pub(crate) async fn run(
        &mut self,
        requests: &mut mpsc::Receiver<ActionRequest>,
        stop: &CancellationToken,
    ) {
        if std::mem::replace(&mut self.is_interrupted, true) {
            self.recover_from_panic();
        }
        // The channel has a slot for every concurrent probe, so sending a result never blocks.
        let (sender, mut finished) = mpsc::channel(PROBES_RUNNING_MAX);
        let mut batch = Vec::new();
        let mut is_open = true;
        let problems = self.options.problems.clone();
        let local = Arc::clone(&self.published);
        let stalls = StallReporter { problems, local };
        loop {
            self.spawn_due_check_runs(&sender, stop);
            self.late_checks.scan_if_due(
                self.tracker.schedule(),
                &self.options.problems,
                self.clock.now(),
            );
            let next = self.next_deadline();
            let next_run = self.tracker.schedule().next_deadline();
            tokio::select! {
                biased;
                // Poll probe results before API requests: the check schedule bounds the rate of
                // results, but a flood of requests could starve them. The timer can be last,
                // because due timers are also handled after every other branch.
                () = stop.cancelled() => break,
                _ = finished.recv_many(&mut batch, PROBES_RUNNING_MAX) => self.handle_probe_results(&mut batch),
                () = self.containers.changed() => stalls.watch(self.refresh_containers()).await,
                () = self.own_node.changed() => self.handle_own_node_change(),
                request = requests.recv(), if is_open => match request {
                    Some(ActionRequest { action, acl, author, done }) => {
                        let handling = self.handle_action_catching_panic(action, &acl, author);
                        let result = stalls.watch(handling).await;
                        // The receiver has been dropped if the caller stopped waiting.
                        let _ = done.send(result);
                    }
                    None => is_open = false,
                },
                secret = self.alias_tokens.changed() => self.handle_alias_token_change(secret),
                nodes = self.aliased_nodes.changed() => self.handle_aliased_node_change(nodes),
                () = self.clock.sleep_until_deadline(next) => {}
            }
            stalls.watch(self.run_due_timers()).await;
            if let Some(due) = next_run {
                self.late_checks.warn_if_stalled(due, self.clock.now());
            }
        }
    }

    /// Returns the earliest deadline among the task's timers.
    fn next_deadline(&self) -> Option<Now> {
        let fixed = [
            Some(self.reap_due),
            self.states.due,
            self.old_results.front().map(|(due, ..)| *due),
            self.tracker.next_deadline(),
            self.log.next_deadline(),
            self.late_checks.next_deadline(),
        ];
        fixed.into_iter().flatten().min()
    }

    fn spawn_due_check_runs(
        &mut self,
        sender: &mpsc::Sender<FinishedRun>,
        stop: &CancellationToken,
    ) {
        for (due, definition, cancel) in self.tracker.take_due_runs(self.clock.now(), stop) {
            let output_bytes_max = self.output_bytes_max(&definition);
            let running =
                catch_probe_panic(due.id.clone(), self.prober.run(definition, output_bytes_max));
            let sender = sender.clone();
            self.tasks.spawn(in_current_sim_process(async move {
                let result = tokio::select! {
                    biased;
                    () = cancel.cancelled() => None,
                    result = running => result,
                };
                // Sending fails only if the agent task has exited, which happens at shutdown.
                let _ = sender.send(FinishedRun { due, result }).await;
            }));
        }
    }

    /// Runs the work that is due: expires results, deregisters services that have been critical
    /// for too long, persists check states, and logs summaries of suppressed lines.
    async fn run_due_timers(&mut self) {
        let now = self.clock.now();
        let change = self.expire_ttl_checks(now).max(self.drop_old_results_if_due(now));
        self.publish_view_after_check_change(change);
        if self.reap_due <= now {
            self.reap_due = now.after(REAP_INTERVAL);
            self.reap_critical_services(now).await;
            self.local.forget_old_authors(now);
            self.new_addresses.retain(|_, it| now < it.until);
            // Whether a loopback address is a problem depends on the size of the cluster.
            if !build_loopback_problems(&self.containers.peek()).is_empty() {
                self.refresh_containers().await;
            }
        }
        if self.states.due.is_some_and(|due| due <= now) {
            self.start_persisting_check_states(now);
        }
        if self.log.next_deadline().is_some_and(|due| due <= now) {
            self.log.log_suppressed_change_counts(&self.local, now);
        }
    }

    async fn reap_critical_services(&mut self, now: Now) {
        let overdue = reap::find_services_critical_too_long(
            &self.local,
            |id| self.tracker.critical_since(id),
            now,
        );
        for id in overdue {
            if self
                .local
                .services
                .get(&id)
                .is_some_and(|it| it.origin == DefinitionSource::Container)
            {
                continue;
            }
            let service = id.as_str();
            match self.deregister_critical_service(&id).await {
                Ok(_) => tracing::info!(
                    service,
                    "Check for service has been critical for too long; deregistered service"
                ),
                Err(error) => tracing::error!(
                    service, %error,
                    "unable to deregister service after check has been critical for too long"
                ),
            }
        }
    }

    fn output_bytes_max(&self, definition: &CheckDefinition) -> usize {
        // As in Consul, a check may lower the agent's output limit but not raise it.
        let allowed = self.options.check_output_bytes_max.min(CHECK_OUTPUT_STORED_BYTES_MAX);
        definition.output_bytes_max.map_or(allowed, |bytes| bytes.min(allowed))
    }
}

/// Builds the initial view from the configuration files, the persisted registrations that are still
/// allowed, the running containers, and the last check states.
fn restore_local_view(
    files: FileDefinitions,
    containers: &ContainerList,
    persisted: PersistedState,
    options: &AgentOptions,
    catalog: &View,
) -> Result<LocalView, AgentError> {
    let mut view = LocalView {
        node_meta: Arc::new(files.node_meta),
        discard_check_output: files.discard_check_output,
        service_token: files.service_token,
        ..LocalView::default()
    };
    // Insert all services before any checks, because a check from a configuration file may refer to
    // a service registered through the API. Configuration files are applied first, because they
    // take precedence over persisted API registrations.
    local::upsert_configured_services(&mut view, files.services, options.script_policy)?;
    restore_services(&mut view, persisted.services, options);
    // Containers come after all other definitions, whose IDs they must not take, except for the
    // checks that need a container's service, such as its maintenance check.
    let is_ready = |check: &CheckDefinition| {
        check.service_id.as_ref().is_none_or(|id| view.services.contains_key(id))
    };
    let (file_checks, late_file_checks): (Vec<_>, _) = files.checks.into_iter().partition(is_ready);
    let (api_checks, late_api_checks): (Vec<_>, _) =
        persisted.checks.into_iter().partition(is_ready);
    local::upsert_configured_checks(&mut view, file_checks, options.script_policy)?;
    restore_checks(&mut view, api_checks, options);
    apply_containers(&mut view, containers, &files.container_token, options);
    let orphans =
        local::upsert_configured_checks(&mut view, late_file_checks, options.script_policy)?;
    report_orphaned_checks(&orphans, &options.problems);
    restore_checks(&mut view, late_api_checks, options);
    for (id, state) in persisted.check_states {
        local::set_check_result(&mut view, &id, state.status, state.output);
        if let Some(check) = view.checks.get_mut(&id).map(Arc::make_mut) {
            check.has_passed_before |= state.has_passed_before;
            check.life.phase =
                if state.awaits_first_result { Phase::Starting } else { Phase::Settled };
        }
    }
    // If a server's catalog has a status for a check, prefer it to the persisted one. The catalog is
    // updated before an API call returns, while `states.json` is written up to a second later, so
    // after a crash the catalog is more recent. A client agent's cache, in contrast, lacks every
    // result since the agent lost the servers.
    if !catalog.has_entire_catalog() {
        return Ok(view);
    }
    let Some(entry) = catalog.node(options.node.folded()) else { return Ok(view) };
    for (id, catalog_check) in &entry.checks {
        if view.checks.get(id).is_some_and(|check| check.status != catalog_check.status) {
            local::set_check_result(
                &mut view,
                id,
                catalog_check.status,
                catalog_check.output.clone(),
            );
        }
    }
    Ok(view)
}

fn restore_services(
    view: &mut LocalView,
    services: Vec<ServiceDefinition>,
    options: &AgentOptions,
) {
    for service in services {
        let id = service.id.clone();
        if view.services.contains_key(&id) {
            tracing::info!(
                "service `{id}` is now defined in a configuration file; dropping its API registration"
            );
            continue;
        }
        let put = local::upsert_service(
            view,
            service,
            DefinitionSource::Http,
            ExistingChecks::Keep,
            options.script_policy,
        );
        if let Err(error) = put {
            tracing::warn!("cannot restore service `{id}`: {error}");
        }
    }
}

fn restore_checks(view: &mut LocalView, checks: Vec<CheckDefinition>, options: &AgentOptions) {
    for check in checks {
        let id = check.id.clone();
        if view.checks.contains_key(&id) {
            tracing::info!(
                "check `{id}` is now defined in a configuration file; dropping its API registration"
            );
            continue;
        }
        if let Err(error) =
            local::upsert_check(view, check, DefinitionSource::Http, options.script_policy)
        {
            tracing::warn!("cannot restore check `{id}`: {error}");
        }
    }
}

/// Reports the configured checks that were skipped because their service is missing.
fn report_orphaned_checks(orphans: &[OrphanedCheck], problems: &ProblemList) {
    let describe = |OrphanedCheck { check, service }: &OrphanedCheck| {
        let cause = format!(
            "check `{check}` from the configuration files is skipped until the next reload: there \
             is no service `{service}` on this agent"
        );
        let next_step = "correct its `service_id` or register the service, and run `lictor reload`";
        AgentProblem::warning(&format!("check {check}"), &cause, next_step)
    };
    problems.set(ProblemSource::SkippedChecks, orphans.iter().map(describe));
}

/// Delay before a status change is persisted, so that one write covers many changes.
const STATES_WRITE_DELAY: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
