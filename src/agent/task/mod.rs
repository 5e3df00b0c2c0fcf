//! The one task that owns what is stated: calls, results of probes and time → the next LocalView.

mod action;

mod results;

mod recovery;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::history::ChangeHistory;
use lictor_base::model::limits::{CHECK_OUTPUT_STORED_BYTES_MAX, PROBES_RUNNING_MAX};
use lictor_base::model::name::{CheckId, NodeName, ServiceId};
use lictor_base::model::time::Now;
use lictor_state::catalog::View;
use lictor_state::publish::{TopicWaiter, ViewReader};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::alias;
use crate::change_log::ChangeLog;
use crate::clock::AgentClock;
use crate::local::{self, ExistingChecks, OrphanedCheck};
use crate::probe::{ProbeResult, Prober};
use crate::reap::{self, REAP_INTERVAL};
use crate::schedule::DueRun;
use crate::store::{self, AgentStore, PersistedState};
use crate::sync::AdoptedTags;
use crate::sync::task::Generation;
use crate::task::recovery::catch_probe_panic;
use crate::task::results::PublishTo;
use crate::tracker::CheckTracker;
use crate::{AgentError, AgentOptions, DefinitionSource, FileDefinitions, LocalView};

/// An [`AgentAction`] that a caller waits for.
pub(crate) struct ActionRequest {
    pub(crate) action: AgentAction,
    /// Told what came of it; with the generation to wait for, if the catalog has to be told.
    pub(crate) done: oneshot::Sender<Result<Option<Generation>, AgentError>>,
}

/// What can be asked for.
pub(crate) enum AgentAction {
    RegisterService(Box<ServiceDefinition>, ExistingChecks),
    /// States it no longer.
    DeregisterService(ServiceId),
    RegisterCheck(Box<CheckDefinition>),
    /// States it no longer.
    DeregisterCheck(CheckId),
    /// Speaks for a TTL check.
    UpdateTtl {
        id: CheckId,
        status: HealthStatus,
        output: String,
    },
    /// Puts a service into maintenance for a reason, or takes it out.
    ServiceMaintenance(ServiceId, Option<String>),
    /// Puts the node into maintenance for a reason, or takes it out.
    NodeMaintenance(Option<String>),
    /// Takes what files state now.
    Reload(Box<FileDefinitions>),
    /// States services with the tags that others gave them.
    AdoptTags(Vec<AdoptedTags>),
}

pub(crate) struct AgentTask {
    prober: Arc<dyn Prober>,
    options: Arc<AgentOptions>,
    local: LocalView,
    /// The same for readers.
    published: Arc<ArcSwap<LocalView>>,
    /// The number of the last one that the catalog has to hear of.
    generation: watch::Sender<Generation>,
    tracker: CheckTracker,
    /// Which checks are aliases, and of what.
    alias_index: alias::AliasIndex,
    /// What was told of all that in the log.
    log: ChangeLog,
    pub(crate) history: ChangeHistory,
    store: AgentStore,
    /// When the states have to be written, if they changed.
    states_due: Option<Now>,
    /// The write of them that is under way.
    states_write: Option<JoinHandle<Result<(), AgentError>>>,
    /// When checks that were critical for too long are looked for.
    reap_due: Now,
    /// The catalog, for aliases.
    reader: ViewReader,
    /// Other nodes that aliases follow, and what wakes when one of them changes.
    aliased_nodes: (BTreeSet<NodeName>, Option<TopicWaiter>),
    clock: AgentClock,
    tasks: TaskTracker,
    /// Whether it ran before, and a panic ended that.
    is_interrupted: bool,
}

/// A run of a probe that has ended.
struct FinishedRun {
    due: DueRun,
    /// What it found; nothing if it was ended before.
    result: Option<ProbeResult>,
}

impl AgentTask {
    /// Reads what is kept and takes what files state.
    #[expect(clippy::too_many_arguments, reason = "called once, by the handle that owns the ends")]
    pub(crate) fn open(
        prober: Arc<dyn Prober>,
        options: Arc<AgentOptions>,
        files: FileDefinitions,
        published: Arc<ArcSwap<LocalView>>,
        generation: watch::Sender<Generation>,
        reader: ViewReader,
        clock: AgentClock,
        tasks: TaskTracker,
    ) -> Result<Self, AgentError> {
        let (mut store, persisted) = AgentStore::open(options.data_dir.as_deref())?;
        let states = persisted.states_file.clone();
        let view = restore_local_view(files, persisted, &options, &reader.load())?;
        // What could not be restored, or what a file states now, is kept no longer.
        store::apply_writes_blocking(&store.plan_writes(&view, &view)?)?;
        let now = clock.now();
        let mut task = Self {
            prober,
            tracker: CheckTracker::new(options.seed, options.check_concurrency),
            options,
            local: view,
            published,
            generation,
            alias_index: alias::AliasIndex::default(),
            log: ChangeLog::default(),
            history: ChangeHistory::default(),
            store,
            states_due: None,
            states_write: None,
            reap_due: now.after(REAP_INTERVAL),
            reader,
            aliased_nodes: (BTreeSet::new(), None),
            clock,
            tasks,
            is_interrupted: false,
        };
        task.tracker.reconcile(&task.local, now);
        // Before anybody hears of a word that counts no more.
        task.resume_ttl_checks(&states);
        task.update_aliases();
        task.publish(PublishTo::Catalog);
        Ok(task)
    }

    /// Runs until `stop`. May be run again after a panic.
    pub(crate) async fn run(
        &mut self,
        requests: &mut mpsc::Receiver<ActionRequest>,
        stop: &CancellationToken,
    ) {
        if std::mem::replace(&mut self.is_interrupted, true) {
            self.recover_from_panic();
        }
        // As many as can run, so that no probe ever waits to hand in what it found.
        let (sender, mut finished) = mpsc::channel(PROBES_RUNNING_MAX);
        let mut batch = Vec::new();
        let mut is_open = true;
        loop {
            self.start_probes(&sender, stop);
            let next = self.next_deadline();
            tokio::select! {
                biased;
                // Results before calls: there are only as many as the schedule allows, while calls come
                // as fast as clients please. Time last: it waits for nobody.
                () = stop.cancelled() => break,
                _ = finished.recv_many(&mut batch, PROBES_RUNNING_MAX) => self.handle_results(&mut batch),
                request = requests.recv(), if is_open => match request {
                    Some(ActionRequest { action, done }) => {
                        let result = self.handle_action_catching_panic(action).await;
                        // Nobody listens if the caller gave up.
                        let _ = done.send(result);
                    }
                    None => is_open = false,
                },
                () = wait_for_change(&mut self.aliased_nodes.1) => self.handle_aliased_node_change(),
                () = self.clock.wait_until(next) => {}
            }
            self.handle_timeouts().await;
        }
    }

    /// When something is to be done next, if nothing happens.
    fn next_deadline(&self) -> Option<Now> {
        let fixed = [
            Some(self.reap_due),
            self.states_due,
            self.tracker.next_deadline(),
            self.log.next_deadline(),
        ];
        fixed.into_iter().flatten().min()
    }

    fn start_probes(&mut self, sender: &mpsc::Sender<FinishedRun>, stop: &CancellationToken) {
        for (due, definition, cancel) in self.tracker.poll_due(self.clock.now(), stop) {
            let output_bytes_max = self.output_bytes_max(&definition);
            let running =
                catch_probe_panic(due.id.clone(), self.prober.run(definition, output_bytes_max));
            let sender = sender.clone();
            self.tasks.spawn(async move {
                let result = tokio::select! {
                    biased;
                    () = cancel.cancelled() => None,
                    result = running => result,
                };
                // The task ends first only when everything ends.
                let _ = sender.send(FinishedRun { due, result }).await;
            });
        }
    }

    /// Does what the time demands.
    async fn handle_timeouts(&mut self) {
        let now = self.clock.now();
        let change = self.expire_ttl_checks(now);
        self.publish_change(change);
        if self.reap_due <= now {
            self.reap_due = now.after(REAP_INTERVAL);
            self.reap_critical_services(now).await;
        }
        if self.states_due.is_some_and(|due| due <= now) {
            self.start_states_write(now);
        }
        if self.log.next_deadline().is_some_and(|due| due <= now) {
            self.log.flush_summaries(&self.local, now);
        }
    }

    async fn reap_critical_services(&mut self, now: Now) {
        let overdue =
            reap::services_to_reap(&self.local, |id| self.tracker.critical_since(id), now);
        for id in overdue {
            let service = id.as_str();
            match self.reap_service(&id).await {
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

    /// Starts to write what checks say, unless it is being written already.
    fn start_states_write(&mut self, now: Now) {
        if self.states_write.as_ref().is_some_and(|write| !write.is_finished()) {
            self.states_due = Some(now.after(STATES_WRITE_DELAY));
            return;
        }
        self.states_due = None;
        let Some(path) = self.store.states_path() else { return };
        let (local, expiries) = (self.local.clone(), self.ttl_expiry_times());
        self.states_write = Some(self.tasks.spawn(async move {
            let result = store::write_check_states(path, local, expiries).await;
            if let Err(error) = &result {
                tracing::error!("what checks say may be lost with this agent: {error}");
            }
            result
        }));
    }

    /// Writes what checks say, at the end.
    pub(crate) async fn write_final_states(&mut self) {
        if let Some(write) = self.states_write.take() {
            // It said itself what went wrong.
            let _ = write.await;
        }
        let Some(path) = self.store.states_path() else { return };
        let result =
            store::write_check_states(path, self.local.clone(), self.ttl_expiry_times()).await;
        if let Err(error) = result {
            tracing::error!("what checks say is lost with this agent: {error}");
        }
    }

    fn output_bytes_max(&self, definition: &CheckDefinition) -> usize {
        // As in Consul, a check may ask for less than the agent allows, never for more.
        let allowed = self.options.check_output_bytes_max.min(CHECK_OUTPUT_STORED_BYTES_MAX);
        definition.output_bytes_max.map_or(allowed, |generation| generation.min(allowed))
    }
}

/// What files state and what was kept, as far as it is still allowed, with what checks said.
fn restore_local_view(
    files: FileDefinitions,
    persisted: PersistedState,
    options: &AgentOptions,
    catalog: &View,
) -> Result<LocalView, AgentError> {
    let mut view = LocalView::default();
    // Services before checks, whoever stated them: a check of a file may be about a service of the API.
    // Files first each time, so that what was kept never takes their room.
    local::put_file_services(&mut view, files.services, options.script_policy)?;
    restore_services(&mut view, persisted.services, options);
    warn_about_orphans(&local::put_file_checks(&mut view, files.checks, options.script_policy)?);
    restore_checks(&mut view, persisted.checks, options);
    for (id, state) in persisted.states_file {
        local::set_check_result(&mut view, &id, state.status, state.output);
    }
    // A server's own catalog was told before the caller was, the file is written up to a second later: after
    // a crash the catalog knows better.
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
                "service `{id}` is stated by a file now; what the API stated is dropped"
            );
            continue;
        }
        let put = local::put_service(
            view,
            service,
            DefinitionSource::Http,
            ExistingChecks::Keep,
            options.script_policy,
        );
        if let Err(error) = put {
            tracing::warn!("service `{id}` is dropped: {error}");
        }
    }
}

fn restore_checks(view: &mut LocalView, checks: Vec<CheckDefinition>, options: &AgentOptions) {
    for check in checks {
        let id = check.id.clone();
        if view.checks.contains_key(&id) {
            tracing::info!("check `{id}` is stated by a file now; what the API stated is dropped");
            continue;
        }
        if let Err(error) =
            local::put_check(view, check, DefinitionSource::Http, options.script_policy)
        {
            tracing::warn!("check `{id}` is dropped: {error}");
        }
    }
}

/// Says which checks of files are left out.
fn warn_about_orphans(orphans: &[OrphanedCheck]) {
    for OrphanedCheck { check, service } in orphans {
        tracing::warn!(
            "check `{check}` of the configuration files is left out until the next reload: there is no \
             service `{service}` on this agent"
        );
    }
}

/// Waits for a followed node to change; for ever if there is none.
async fn wait_for_change(waiter: &mut Option<TopicWaiter>) {
    match waiter {
        Some(waiter) => waiter.changed().await,
        None => std::future::pending().await,
    }
}

/// How long a change of status may wait before it is on disk: one write then serves many changes.
const STATES_WRITE_DELAY: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
