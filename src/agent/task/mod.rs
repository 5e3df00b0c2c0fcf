//! The one task that owns what is stated: calls, results of probes and time → the next LocalView.

mod action;

mod results;

mod mend;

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
use crate::clock::Clock;
use crate::keep::{self, Keep, Kept};
use crate::local::{self, OldChecks, Orphan};
use crate::probe::{ProbeResult, Prober};
use crate::reap::{self, REAP_INTERVAL};
use crate::run::Runs;
use crate::schedule::DueRun;
use crate::sync::AdoptedTags;
use crate::sync::task::Generation;
use crate::task::mend::survive;
use crate::task::results::PublishTo;
use crate::{AgentFault, AgentOptions, FileDefinitions, LocalView, Origin};

/// An [`Action`] that a caller waits for.
pub(crate) struct ActionRequest {
    pub(crate) action: Action,
    /// Told what came of it; with the generation to wait for, if the catalog has to be told.
    pub(crate) done: oneshot::Sender<Result<Option<Generation>, AgentFault>>,
}

/// What can be asked for.
pub(crate) enum Action {
    RegisterService(Box<ServiceDefinition>, OldChecks),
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

pub(crate) struct Task {
    prober: Arc<dyn Prober>,
    options: Arc<AgentOptions>,
    local: LocalView,
    /// The same for readers.
    published: Arc<ArcSwap<LocalView>>,
    /// The number of the last one that the catalog has to hear of.
    stated: watch::Sender<Generation>,
    runs: Runs,
    /// Which checks are aliases, and of what.
    index: alias::AliasIndex,
    /// What was told of all that in the log.
    log: ChangeLog,
    pub(crate) history: ChangeHistory,
    keep: Keep,
    /// When the states have to be written, if they changed.
    states_due: Option<Now>,
    /// The write of them that is under way.
    states_write: Option<JoinHandle<Result<(), AgentFault>>>,
    /// When checks that were critical for too long are looked for.
    reap_due: Now,
    /// The catalog, for aliases.
    reader: ViewReader,
    /// Other nodes that aliases follow, and what wakes when one of them changes.
    followed: (BTreeSet<NodeName>, Option<TopicWaiter>),
    clock: Clock,
    tasks: TaskTracker,
    /// Whether it ran before, and a panic ended that.
    is_interrupted: bool,
}

/// A run of a probe that has ended.
struct FinishedRun {
    due: DueRun,
    /// What it found; nothing if it was ended before.
    finding: Option<ProbeResult>,
}

impl Task {
    /// Reads what is kept and takes what files state.
    #[expect(clippy::too_many_arguments, reason = "called once, by the handle that owns the ends")]
    pub(crate) fn open(
        prober: Arc<dyn Prober>,
        options: Arc<AgentOptions>,
        files: FileDefinitions,
        published: Arc<ArcSwap<LocalView>>,
        stated: watch::Sender<Generation>,
        reader: ViewReader,
        clock: Clock,
        tasks: TaskTracker,
    ) -> Result<Self, AgentFault> {
        let (mut keep, kept) = Keep::open(options.data_dir.as_deref())?;
        let states = kept.states.clone();
        let view = restore(files, kept, &options, &reader.load())?;
        // What could not be restored, or what a file states now, is kept no longer.
        keep::carry_out_now(&keep.plan(&view, &view)?)?;
        let now = clock.now();
        let mut task = Self {
            prober,
            runs: Runs::new(options.seed, options.checks_running),
            options,
            local: view,
            published,
            stated,
            index: alias::AliasIndex::default(),
            log: ChangeLog::default(),
            history: ChangeHistory::default(),
            keep,
            states_due: None,
            states_write: None,
            reap_due: now.after(REAP_INTERVAL),
            reader,
            followed: (BTreeSet::new(), None),
            clock,
            tasks,
            is_interrupted: false,
        };
        task.runs.align(&task.local, now);
        // Before anybody hears of a word that counts no more.
        task.resume(&states);
        task.settle();
        task.publish(PublishTo::Catalog);
        Ok(task)
    }

    /// Runs until `stop`. May be run again after a panic.
    pub(crate) async fn run(
        &mut self,
        calls: &mut mpsc::Receiver<ActionRequest>,
        stop: &CancellationToken,
    ) {
        if std::mem::replace(&mut self.is_interrupted, true) {
            self.begin_anew();
        }
        // As many as can run, so that no probe ever waits to hand in what it found.
        let (sender, mut ended) = mpsc::channel(PROBES_RUNNING_MAX);
        let mut batch = Vec::new();
        let mut is_open = true;
        loop {
            self.start_probes(&sender, stop);
            let next = self.next();
            tokio::select! {
                biased;
                // Results before calls: there are only as many as the schedule allows, while calls come
                // as fast as clients please. Time last: it waits for nobody.
                () = stop.cancelled() => break,
                _ = ended.recv_many(&mut batch, PROBES_RUNNING_MAX) => self.take_results(&mut batch),
                call = calls.recv(), if is_open => match call {
                    Some(ActionRequest { action, done }) => {
                        let result = self.act_safely(action).await;
                        // Nobody listens if the caller gave up.
                        let _ = done.send(result);
                    }
                    None => is_open = false,
                },
                () = changed(&mut self.followed.1) => self.follow(),
                () = self.clock.reached(next) => {}
            }
            self.keep_time().await;
        }
    }

    /// When something is to be done next, if nothing happens.
    fn next(&self) -> Option<Now> {
        let fixed = [Some(self.reap_due), self.states_due, self.runs.next(), self.log.next()];
        fixed.into_iter().flatten().min()
    }

    fn start_probes(&mut self, sender: &mpsc::Sender<FinishedRun>, stop: &CancellationToken) {
        for (due, definition, cancel) in self.runs.poll(self.clock.now(), stop) {
            let output_bytes_max = self.output_bytes_max(&definition);
            let running = survive(due.id.clone(), self.prober.run(definition, output_bytes_max));
            let sender = sender.clone();
            self.tasks.spawn(async move {
                let finding = tokio::select! {
                    biased;
                    () = cancel.cancelled() => None,
                    finding = running => finding,
                };
                // The task ends first only when everything ends.
                let _ = sender.send(FinishedRun { due, finding }).await;
            });
        }
    }

    /// Does what the time demands.
    async fn keep_time(&mut self) {
        let now = self.clock.now();
        let change = self.expire(now);
        self.tell(change);
        if self.reap_due <= now {
            self.reap_due = now.after(REAP_INTERVAL);
            self.reap(now).await;
        }
        if self.states_due.is_some_and(|due| due <= now) {
            self.write_states(now);
        }
        if self.log.next().is_some_and(|due| due <= now) {
            self.log.catch_up(&self.local, now);
        }
    }

    async fn reap(&mut self, now: Now) {
        let overdue = reap::overdue(&self.local, |id| self.runs.critical_since(id), now);
        for id in overdue {
            let service = id.as_str();
            match self.remove_overdue(&id).await {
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
    fn write_states(&mut self, now: Now) {
        if self.states_write.as_ref().is_some_and(|write| !write.is_finished()) {
            self.states_due = Some(now.after(STATES_DELAY));
            return;
        }
        self.states_due = None;
        let Some(path) = self.keep.states_path() else { return };
        let (local, until) = (self.local.clone(), self.kept_until());
        self.states_write = Some(self.tasks.spawn(async move {
            let result = keep::write_states(path, local, until).await;
            if let Err(fault) = &result {
                tracing::error!("what checks say may be lost with this agent: {fault}");
            }
            result
        }));
    }

    /// Writes what checks say, at the end.
    pub(crate) async fn write_last_states(&mut self) {
        if let Some(write) = self.states_write.take() {
            // It said itself what went wrong.
            let _ = write.await;
        }
        let Some(path) = self.keep.states_path() else { return };
        let result = keep::write_states(path, self.local.clone(), self.kept_until()).await;
        if let Err(fault) = result {
            tracing::error!("what checks say is lost with this agent: {fault}");
        }
    }

    fn output_bytes_max(&self, definition: &CheckDefinition) -> usize {
        // As in Consul, a check may ask for less than the agent allows, never for more.
        let allowed = self.options.check_output_bytes_max.min(CHECK_OUTPUT_STORED_BYTES_MAX);
        definition.output_bytes_max.map_or(allowed, |stated| stated.min(allowed))
    }
}

/// What files state and what was kept, as far as it is still allowed, with what checks said.
fn restore(
    files: FileDefinitions,
    kept: Kept,
    options: &AgentOptions,
    catalog: &View,
) -> Result<LocalView, AgentFault> {
    let mut view = LocalView::default();
    // Services before checks, whoever stated them: a check of a file may be about a service of the API.
    // Files first each time, so that what was kept never takes their room.
    local::put_file_services(&mut view, files.services, options.scripts)?;
    restore_services(&mut view, kept.services, options);
    warn_of(&local::put_file_checks(&mut view, files.checks, options.scripts)?);
    restore_checks(&mut view, kept.checks, options);
    for (id, state) in kept.states {
        local::set_word(&mut view, &id, state.status, state.output);
    }
    // A server's own catalog was told before the caller was, the file is written up to a second later: after
    // a crash the catalog knows better.
    let Some(entry) = catalog.node(options.node.folded()) else { return Ok(view) };
    for (id, told) in &entry.checks {
        if view.checks.get(id).is_some_and(|check| check.status != told.status) {
            local::set_word(&mut view, id, told.status, told.output.clone());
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
        let put = local::put_service(view, service, Origin::Http, OldChecks::Keep, options.scripts);
        if let Err(fault) = put {
            tracing::warn!("service `{id}` is dropped: {fault}");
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
        if let Err(fault) = local::put_check(view, check, Origin::Http, options.scripts) {
            tracing::warn!("check `{id}` is dropped: {fault}");
        }
    }
}

/// Says which checks of files are left out.
fn warn_of(orphans: &[Orphan]) {
    for Orphan { check, service } in orphans {
        tracing::warn!(
            "check `{check}` of the configuration files is left out until the next reload: there is no \
             service `{service}` on this agent"
        );
    }
}

/// Waits for a followed node to change; for ever if there is none.
async fn changed(waiter: &mut Option<TopicWaiter>) {
    match waiter {
        Some(waiter) => waiter.changed().await,
        None => std::future::pending().await,
    }
}

/// How long a change of status may wait before it is on disk: one write then serves many changes.
const STATES_DELAY: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
