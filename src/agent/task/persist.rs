//! Decides when the states of checks are persisted, and which of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::check::is_maintenance_id;
use lictor_base::model::name::CheckId;
use lictor_base::model::time::Now;
use lictor_base::supervise::process::wall_time;
use lictor_base::supervise::{in_current_sim_process, spawn_blocking};
use lictor_state::catalog::diff::diff_maps;
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::LocalView;
use crate::store::{PersistedCheckState, StateFiles};
use crate::task::AgentTask;

pub(super) struct StateWriter {
    /// Locked during a write. `None` if the agent has no data directory.
    files: Option<Arc<Mutex<StateFiles>>>,
    /// `None` if no write is scheduled.
    pub(super) due: Option<Now>,
    /// The view of the last write.
    written: LocalView,
    /// The checks whose timers or results have changed since, which the view does not show.
    touched: BTreeSet<CheckId>,
}

impl StateWriter {
    pub(super) fn new(files: Option<StateFiles>) -> Self {
        let files = files.map(|files| Arc::new(Mutex::new(files)));
        Self { files, due: None, written: LocalView::default(), touched: BTreeSet::new() }
    }

    /// Returns the checks whose persisted state may differ from that of the last write.
    fn take_changed_checks(&mut self, local: &LocalView) -> BTreeSet<CheckId> {
        let before = std::mem::replace(&mut self.written, local.clone());
        let mut changed = std::mem::take(&mut self.touched);
        // A state includes the address and the maintenance of the check's instance.
        let mut owners: BTreeSet<_> =
            diff_maps(&before.services, &local.services).map(|(id, ..)| Some(id)).collect();
        for (id, old, new) in diff_maps(&before.checks, &local.checks) {
            changed.insert(id.clone());
            let definitions = old.into_iter().chain(new).map(|check| &check.definition);
            let maintenance = definitions.filter(|it| is_maintenance_id(it.id.as_str()));
            owners.extend(maintenance.map(|it| it.service_id.as_ref()));
        }
        if owners.contains(&None) {
            changed.extend(local.checks.keys().cloned());
        }
        let owned = owners.into_iter().flat_map(|owner| local.checks_of(owner));
        changed.extend(owned.map(|check| check.definition.id.clone()));
        changed
    }
}

impl AgentTask {
    /// Schedules a write of the check's state within `delay`. All other changes share that write.
    pub(super) fn schedule_persisting_state(&mut self, id: &CheckId, delay: Duration) {
        if self.states.files.is_some() {
            let due = self.clock.now().after(delay);
            self.states.due = Some(self.states.due.map_or(due, |before| before.min(due)));
            self.states.touched.insert(id.clone());
        }
    }

    /// Starts a write in the background, or postpones it if one is still in progress.
    pub(super) fn start_persisting_check_states(&mut self, now: Now) {
        let Some(Ok(files)) = self.states.files.clone().map(Mutex::try_lock_owned) else {
            self.states.due = Some(now.after(RETRY_DELAY));
            return;
        };
        self.states.due = None;
        let changed = self.states.take_changed_checks(&self.local);
        let is_minor = files.can_append() && 2 * changed.len() < self.local.checks.len();
        let write = self.write_check_states(files, is_minor.then_some(changed));
        self.tasks.spawn(in_current_sim_process(write));
    }

    /// Persists all states at shutdown, so that no journal remains.
    pub(crate) async fn persist_final_check_states(&mut self) {
        if let Some(files) = self.states.files.clone() {
            let files = files.lock_owned().await;
            self.write_check_states(files, None).await;
        }
    }

    /// Appends the states of the `changed` checks, or else replaces all states.
    fn write_check_states(
        &self,
        mut files: OwnedMutexGuard<StateFiles>,
        changed: Option<BTreeSet<CheckId>>,
    ) -> impl Future<Output = ()> + use<> {
        let clocks = (self.clock.now(), wall_time());
        let write = if let Some(changed) = changed {
            let states = changed.iter().map(|id| (id.clone(), self.build_state(id, clocks)));
            let states = states.collect();
            spawn_blocking(move || files.append(&states))
        } else {
            let ids = self.local.checks.keys();
            let states: BTreeMap<_, _> =
                ids.filter_map(|id| Some((id.clone(), self.build_state(id, clocks)?))).collect();
            spawn_blocking(move || files.replace(&states))
        };
        async move {
            // A panic has already been logged.
            if let Ok(Err(error)) = write.await {
                tracing::error!(
                    "cannot persist check states, which may be lost on restart: {error}"
                );
            }
        }
    }

    fn build_state(&self, id: &CheckId, (now, wall): (Now, Now)) -> Option<PersistedCheckState> {
        let check = self.local.checks.get(id)?;
        Some(PersistedCheckState {
            status: check.status,
            output: check.output.clone(),
            until: self.tracker.ttl_deadline(id).map(|at| wall.after(at.since(now))),
            has_passed_before: check.has_passed_before,
            awaits_first_result: check.awaits_first_result(),
            last_run: self.last_run(check),
        })
    }
}

/// How soon a due write is retried while another one is in progress.
const RETRY_DELAY: Duration = Duration::from_millis(10);
