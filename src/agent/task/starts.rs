//! Derives the events of [`crate::lifecycle`] from the stored results, from changed definitions and
//! from the node's catalog entry.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use lictor_base::model::check::Check;
use lictor_base::model::definition::{CheckDefinition, Probe};
use lictor_base::model::health::HealthStatus::{self, Critical};
use lictor_base::model::limits::OLD_RESULT_TIME;
use lictor_base::model::name::{CheckId, ServiceId};
use lictor_base::model::time::Now;
use lictor_base::supervise::process::wall_time;
use lictor_state::catalog::diff::diff_maps;

use crate::lifecycle::{
    CheckOwners, Lifecycle, Phase, StartEvent, find_primary_guards, is_evaluated_by_agent,
    result_lifetime,
};
use crate::local::{self, CheckChange};
use crate::maintenance::is_in_local_maintenance;
use crate::store::{PersistedCheckState, PersistedRun};
use crate::sync::withhold::is_handed_over;
use crate::task::results::PublishTo;
use crate::task::{AgentTask, STATES_WRITE_DELAY};
use crate::threshold::ResultStreak;
use crate::{LocalCheck, LocalView};

/// Marks an instance that was recently registered, or got another address or port.
pub(super) struct NewAddress {
    pub(super) until: Now,
    is_move: bool,
}

impl AgentTask {
    /// Resumes the checks that have a valid stored result, and starts the others.
    pub(super) fn resume_or_start_checks(
        &mut self,
        states: &BTreeMap<CheckId, PersistedCheckState>,
    ) {
        let guards = find_primary_guards(&self.local);
        let wall = wall_time();
        for (id, check) in &self.local.checks.clone() {
            let definition = &check.definition;
            let mut life = check.life;
            let is_periodic = definition.probe.timing().is_some();
            life.is_booting = is_periodic || definition.probe.ttl().is_some();
            local::set_lifecycle(&mut self.local, id, life);
            // The result lies in the future if the clock was set back.
            let is_recent =
                |at: Now| wall.since(at).max(at.since(wall)) <= result_lifetime(definition);
            let is_away = is_in_local_maintenance(&self.local, definition.service_id.as_ref());
            let guards_primary = guards.contains(&definition.service_id);
            let event =
                match states.get(id).and_then(|it| it.last_run.as_ref()).filter(|_| is_periodic) {
                    // The maintenance may end at any moment, and the primary then needs a new result.
                    run if is_periodic && is_away && guards_primary => {
                        if let Some(run) = run {
                            self.tracker.resume_last_result(id, run.at, run.streak);
                        }
                        StartEvent::MaintenanceEnded
                    }
                    Some(run)
                        if definition.initial_status.is_none_or(|it| it == Critical)
                            && run.endpoint.is_some()
                            && run.endpoint != self.endpoint_of(id) =>
                    {
                        StartEvent::Moved
                    }
                    Some(run) if run.boot_id != self.boot_id => StartEvent::Expired,
                    Some(run) if is_recent(run.at) && (!run.is_returning || is_away) => {
                        self.tracker.resume_last_result(id, run.at, run.streak);
                        continue;
                    }
                    Some(run) if run.is_returning => {
                        self.tracker.resume_last_result(id, run.at, run.streak);
                        StartEvent::MaintenanceEnded
                    }
                    Some(_) => StartEvent::Expired,
                    None => StartEvent::Booted,
                };
            self.start_check(id, event, guards_primary);
        }
    }

    /// Returns the latest run of a periodic check, for persisting.
    pub(super) fn last_run(&self, check: &LocalCheck) -> Option<PersistedRun> {
        let CheckDefinition { id, service_id, .. } = &*check.definition;
        let (at, streak) = self.tracker.last_result(id)?;
        let phase = check.life.phase;
        let is_returning =
            phase == Phase::Returning || (check.is_retrying() && check.has_passed_before);
        let at = match phase {
            _ if is_returning => Now(0),
            Phase::Settled => at,
            Phase::Starting | Phase::Added => return None,
            Phase::Moved | Phase::Returning | Phase::Unknown => Now(0),
        };
        Some(PersistedRun {
            at,
            boot_id: self.boot_id.clone(),
            streak,
            // An empty endpoint matches none, so that a restart repeats the move.
            endpoint: (phase == Phase::Moved).then(String::new).or_else(|| self.endpoint_of(id)),
            is_returning: is_returning || is_in_local_maintenance(&self.local, service_id.as_ref()),
        })
    }

    fn endpoint_of(&self, check: &CheckId) -> Option<String> {
        let service = self.local.checks.get(check)?.definition.service_id.as_ref()?;
        Some(self.local.services.get(service)?.endpoint())
    }

    /// Starts the checks whose definition differs from `before`, or whose maintenance has ended.
    pub(super) fn start_changed_checks(&mut self, before: &LocalView) {
        let after = self.local.clone();
        let now = self.clock.now();
        self.record_new_addresses(before, now);
        // This visits all primaries, which the registration of an instance must not.
        let guards = LazyCell::new(|| find_primary_guards(&after));
        let mut ended = CheckOwners::new();
        for (id, old, new) in diff_maps(&before.checks, &after.checks) {
            // Otherwise a crash would restore the saved state of an earlier check with this ID.
            self.schedule_persisting_state(id, STATES_WRITE_DELAY);
            let [old, new] = [old, new].map(|check| check.map(|it| &it.definition));
            let Some(new) = new else {
                let maintenance = old.filter(|it| it.probe == Probe::Maintenance);
                ended.extend(maintenance.map(|it| it.service_id.clone()));
                continue;
            };
            if old.is_some_and(|old| Arc::ptr_eq(old, new)) || !is_evaluated_by_agent(new) {
                continue;
            }
            let owner = &new.service_id;
            let id = new.service_id.as_ref();
            let recent = id.and_then(|id| self.new_addresses.get(id)).filter(|it| now < it.until);
            let is_young = recent.is_some();
            let has_moved = recent.is_some_and(|it| it.is_move);
            // A check that gets another ID in a move takes over the result for the old address.
            let is_renamed = old.is_none() && is_periodic_check_of_moved(before, &after, new);
            let inherited =
                id.filter(|_| is_renamed).and_then(|id| find_periodic_health(before, id));
            let inherited = inherited.filter(|it| *it != Critical);
            if let Some(status) =
                inherited.filter(|_| new.initial_status.is_none_or(|it| it == Critical))
            {
                local::set_check_result(&mut self.local, &new.id, status, String::new());
                self.tracker.record_status(&new.id, status, now);
            }
            let event = match old {
                None if inherited.is_some() => StartEvent::MovedWhileHealthy,
                Some(_) if is_healthy_move(before, &after, new) => StartEvent::MovedWhileHealthy,
                _ if has_moved && old.is_none_or(|it| it.probe != new.probe) => StartEvent::Moved,
                Some(_) => StartEvent::Changed,
                None if is_young || id.is_some_and(|id| has_failing_check(before, id)) => {
                    StartEvent::New
                }
                None => StartEvent::Added,
            };
            let is_primary = id
                .and_then(|id| after.services.get(id))
                .is_some_and(|it| !it.definition.failback.0);
            let guards_primary =
                is_primary || (event == StartEvent::Added && guards.contains(owner));
            self.start_check(&new.id, event, guards_primary);
        }
        self.start_checks_after_maintenance(&ended);
    }

    fn record_new_addresses(&mut self, before: &LocalView, now: Now) {
        for (id, old, new) in diff_maps(&before.services, &self.local.services) {
            if new.is_some_and(|new| old.is_none_or(|old| old.endpoint() != new.endpoint())) {
                let until = now.after(ESTABLISHED_AFTER);
                let is_move = old.is_some();
                self.new_addresses.insert(id.clone(), NewAddress { until, is_move });
            }
        }
    }

    pub(super) fn handle_own_node_change(&mut self) {
        let mut is_changed = self.refresh_cluster_maintenance();
        if self.is_own_node_failed() {
            // A stored result would now return an instance to DNS, instead of keeping it there.
            for (id, _) in self.local.checks.clone().iter().filter(|(_, it)| it.is_resumed()) {
                self.start_check(id, StartEvent::Expired, false);
                is_changed |= self.drop_old_result(id);
            }
        }
        if is_changed {
            self.refresh_alias_checks();
            self.publish_local_view(PublishTo::Catalog);
        }
    }

    /// Starts the checks whose cluster maintenance has ended, and returns whether any has.
    pub(super) fn refresh_cluster_maintenance(&mut self) -> bool {
        let current = self.load_cluster_maintenance();
        let differences = diff_maps(&self.local.cluster_maintenance, &current);
        let ended = differences.filter_map(|(id, old, new)| match new {
            Some(check) => check.is_ending_maintenance().then_some(check),
            // The servers remove a node's check themselves, and that of an instance that they hand
            // over to no agent.
            None => {
                old.filter(|it| it.is_cluster_maintenance() && !self.local.checks.contains_key(id))
            }
        });
        let ended: CheckOwners = ended.map(|it| Some(it.service.as_ref()?.id.clone())).collect();
        self.local.cluster_maintenance = current;
        self.start_checks_after_maintenance(&ended);
        !ended.is_empty()
    }

    fn load_cluster_maintenance(&self) -> OrdMap<CheckId, Arc<Check>> {
        let view = self.reader.load();
        let Some(entry) = view.node(self.options.node.folded()) else { return OrdMap::new() };
        // The IDs of maintenance checks begin with an underscore.
        let checks = entry.checks.range::<_, str>((Bound::Included("_"), Bound::Unbounded));
        let checks = checks.take_while(|(id, _)| id.folded().starts_with('_'));
        let checks = checks.filter(|(_, it)| it.is_cluster_maintenance() || is_handed_over(it));
        checks.map(|(id, check)| (id.clone(), Arc::clone(check))).collect()
    }

    /// Starts the periodic checks of `owners`. The node includes all of its instances.
    fn start_checks_after_maintenance(&mut self, owners: &CheckOwners) {
        if owners.is_empty() {
            return;
        }
        let guards = find_primary_guards(&self.local);
        let checks: Vec<_> = if owners.contains(&None) {
            self.local.checks.values().cloned().collect()
        } else {
            owners.iter().flat_map(|owner| self.local.checks_of(owner.as_ref())).cloned().collect()
        };
        for check in checks.iter().filter(|it| it.definition.probe.timing().is_some()) {
            let CheckDefinition { id, service_id, .. } = &*check.definition;
            self.start_check(id, StartEvent::MaintenanceEnded, guards.contains(service_id));
        }
    }

    fn start_check(&mut self, id: &CheckId, event: StartEvent, guards_primary: bool) {
        let check = self.local.checks.get(id).filter(|it| is_evaluated_by_agent(&it.definition));
        let (Some(check), now) = (check, self.clock.now()) else { return };
        let life = Lifecycle::start(check, event, guards_primary, now);
        // `success_before_passing` also applies to a check that has failed during maintenance.
        let keeps_streak = event == StartEvent::MaintenanceEnded && check.status == Critical;
        let streak = if keeps_streak { self.tracker.streak(id) } else { ResultStreak::Empty };
        local::set_lifecycle(&mut self.local, id, life);
        if matches!(life.phase, Phase::Moved | Phase::Returning) || event == StartEvent::Expired {
            // The old result must not apply again after another restart.
            self.tracker.resume_last_result(id, Now(0), streak);
        }
        self.tracker.restart(id, streak, now);
        // A crash would now expose the old result, if the cluster has stored the maintenance.
        let is_urgent = event == StartEvent::MaintenanceEnded;
        let delay = if is_urgent { Duration::ZERO } else { STATES_WRITE_DELAY };
        self.schedule_persisting_state(id, delay);
        let output = match (event, life.phase) {
            (StartEvent::Expired, _) if !self.local.discard_check_output => EXPIRED_OUTPUT,
            (StartEvent::Expired, _) | (StartEvent::Moved, Phase::Moved) => "",
            _ => return,
        };
        local::set_check_result(&mut self.local, id, Critical, output.to_owned());
        self.tracker.record_status(id, Critical, now);
        // A failover is permanent, so a check that could cause one waits for its result.
        let waits = guards_primary && event == StartEvent::Expired;
        self.old_results.push_back((now.after(OLD_RESULT_TIME), id.clone(), waits));
    }

    /// Releases the critical status of the checks that are too slow to replace their old result.
    pub(super) fn drop_old_results_if_due(&mut self, now: Now) -> CheckChange {
        let mut change = CheckChange::Unchanged;
        while self.old_results.front().is_some_and(|(due, ..)| *due <= now)
            && let Some((_, id, waits)) = self.old_results.pop_front()
        {
            if (!waits || self.is_own_node_failed()) && self.drop_old_result(&id) {
                change = CheckChange::Confirmed;
            }
        }
        change
    }

    fn drop_old_result(&mut self, id: &CheckId) -> bool {
        // A check that has passed since may already be waiting for another move.
        let check = self.local.checks.get(id).filter(|check| check.status == Critical);
        let life = check.and_then(|check| check.life.drop_old_result());
        life.is_some_and(|life| local::set_lifecycle(&mut self.local, id, life))
    }

    fn is_own_node_failed(&self) -> bool {
        self.reader.load().node(self.options.node.folded()).is_some_and(|it| it.is_marked_failed())
    }
}

/// Returns whether one request has moved an instance and its periodic check, whose result still
/// holds for the address in the catalog.
fn is_healthy_move(before: &LocalView, after: &LocalView, new: &CheckDefinition) -> bool {
    is_periodic_check_of_moved(before, after, new)
        && (before.checks.get(&new.id))
            .is_some_and(|old| valid_status(old) != Critical && old.definition.probe != new.probe)
}

fn is_periodic_check_of_moved(
    before: &LocalView,
    after: &LocalView,
    new: &CheckDefinition,
) -> bool {
    let endpoint = |view: &LocalView| Some(view.services.get(new.service_id.as_ref()?)?.endpoint());
    new.probe.timing().is_some() && endpoint(before).is_some_and(|old| Some(old) != endpoint(after))
}

/// Returns the check's status, or `Critical` if that does not describe the address in the catalog.
fn valid_status(check: &LocalCheck) -> HealthStatus {
    if check.life.phase == Phase::Added { Critical } else { check.effective_status() }
}

/// Returns the worst status among the periodic checks of an instance, if it has any.
fn find_periodic_health(local: &LocalView, id: &ServiceId) -> Option<HealthStatus> {
    let periodic = local.checks_of(Some(id)).filter(|it| it.definition.probe.timing().is_some());
    periodic.map(|check| valid_status(check)).max()
}

fn has_failing_check(local: &LocalView, id: &ServiceId) -> bool {
    local.checks_of(Some(id)).any(|it| {
        it.status == Critical && !it.life.is_pending() && it.definition.probe != Probe::Maintenance
    })
}

/// A check that follows its instance within this time counts as part of the same registration.
const ESTABLISHED_AFTER: Duration = Duration::from_secs(5);

const EXPIRED_OUTPUT: &str = "The last result expired while the agent was not running";
