//! Applies check results to the `LocalView`, publishes it, and decides whether to trigger a catalog
//! sync.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{CheckId, NodeName};
use lictor_base::model::time::{GoDuration, Now};
use lictor_base::supervise::process::wall_time;

use crate::alias::AliasIndex;
use crate::lifecycle::result_lifetime;
use crate::local::{self, CheckChange};
use crate::store::PersistedCheckState;
use crate::sync::task::Generation;
use crate::task::{AgentTask, FinishedRun, STATES_WRITE_DELAY};
use crate::{alias, recent_changes};

/// The consumers to notify of a new `LocalView`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PublishTo {
    /// Updates the view for local readers without triggering a sync.
    Readers,
    /// Updates the view for local readers and triggers a catalog sync.
    Catalog,
}

impl AgentTask {
    pub(super) fn handle_probe_results(&mut self, batch: &mut Vec<FinishedRun>) {
        let mut change = CheckChange::Unchanged;
        for FinishedRun { due, result } in batch.drain(..) {
            let check = self.local.checks.get(&due.id).map(Arc::as_ref);
            let probed = check.zip(result.as_ref().map(|result| result.status));
            let outcome = self.tracker.finish_run(&due, probed, self.clock.now(), wall_time());
            let (Some(check), Some(result), Some((life, status))) = (check, result, outcome) else {
                continue;
            };
            // Persist the time of an unchanged result too, so that it is still valid after a crash.
            self.schedule_persisting_state(&due.id, result_lifetime(&check.definition) / 3);
            if local::set_lifecycle(&mut self.local, &due.id, life) {
                change = change.max(CheckChange::Confirmed);
                self.schedule_persisting_state(&due.id, STATES_WRITE_DELAY);
            }
            if let Some(status) = status {
                change = change.max(self.apply_and_log_result(&due.id, status, result.output));
            }
        }
        self.publish_view_after_check_change(change);
    }

    /// Applies a check result, and logs a change of status.
    pub(super) fn apply_and_log_result(
        &mut self,
        id: &CheckId,
        status: HealthStatus,
        output: String,
    ) -> CheckChange {
        let before = self.local.checks.get(id).map(|check| check.status);
        let change = self.apply_check_result(id, status, output);
        // A new check starts as critical, so its first failed run does not change its status. Log
        // that failure too.
        let is_first =
            status != HealthStatus::Passing && self.tracker.record_failure_and_test_if_first(id);
        if (is_first || change == CheckChange::Status)
            && let Some(check) = self.local.checks.get(id)
        {
            self.log.log_status_change(id, check, before, self.clock.now());
        }
        change
    }

    fn apply_check_result(
        &mut self,
        id: &CheckId,
        status: HealthStatus,
        output: String,
    ) -> CheckChange {
        let hold = GoDuration(self.options.flap_hold);
        let (status, output) =
            if self.tracker.record_and_detect_flapping(id, status, hold.0, self.clock.now()) {
                (
                    HealthStatus::Critical,
                    format!("Flapping: critical until it has passed for {hold}"),
                )
            } else {
                (status, output)
            };
        let output = if self.local.discard_check_output { String::new() } else { output };
        let change = local::set_check_result(&mut self.local, id, status, output);
        if CheckChange::Confirmed <= change {
            self.tracker.record_status(id, status, self.clock.now());
            self.schedule_persisting_state(id, STATES_WRITE_DELAY);
        }
        change
    }

    /// Marks TTL checks as critical if they were not updated in time.
    pub(super) fn expire_ttl_checks(&mut self, now: Now) -> CheckChange {
        let mut change = CheckChange::Unchanged;
        for id in self.tracker.take_expired_ttl_checks(now) {
            self.schedule_persisting_state(&id, STATES_WRITE_DELAY);
            let Some(check) = self.local.checks.get(&id) else { continue };
            let output = match check.output.as_str() {
                "" => "TTL expired".to_owned(),
                last => format!("TTL expired (last output before timeout follows): {last}"),
            };
            change = change.max(self.apply_check_result(&id, HealthStatus::Critical, output));
            if let Some(check) = self.local.checks.get(&id) {
                self.log.log_ttl_expiry(&id, check, now);
            }
        }
        change
    }

    /// Resumes TTL checks after a restart. A check that expired while the agent was down starts as
    /// critical, because the application that updates it may have exited.
    pub(super) fn resume_ttl_checks(&mut self, states: &BTreeMap<CheckId, PersistedCheckState>) {
        let now = self.clock.now();
        let wall = wall_time();
        for (id, state) in states {
            let Some(check) = self.local.checks.get(id) else { continue };
            match state.until {
                Some(until) => {
                    self.tracker.resume_ttl_after_restart(id, Some(until.since(wall)), now);
                }
                // The TTL had already expired before the shutdown. Do not start its timer, or the
                // expiry would be reported twice.
                None if (state.status, check.status)
                    == (HealthStatus::Critical, HealthStatus::Critical) =>
                {
                    self.tracker.resume_ttl_after_restart(id, None, now);
                }
                // The expiry time is unknown, because the state file has an older format or the
                // status came from the catalog. Allow a full TTL.
                None => {}
            }
        }
        self.expire_ttl_checks(now);
    }

    /// Makes the `LocalView` visible to readers after a check result. If the change also triggers a
    /// catalog sync, returns the view's new sequence number, on which callers can wait.
    pub(super) fn publish_view_after_check_change(
        &mut self,
        change: CheckChange,
    ) -> Option<Generation> {
        let is_alias_changed = change != CheckChange::Unchanged && self.refresh_alias_checks();
        match change {
            CheckChange::Unchanged => None,
            CheckChange::Output
                if !is_alias_changed && self.options.check_update_interval != Duration::ZERO =>
            {
                self.publish_local_view(PublishTo::Readers)
            }
            CheckChange::Output
            | CheckChange::FailureOutput
            | CheckChange::Confirmed
            | CheckChange::Status => self.publish_local_view(PublishTo::Catalog),
        }
    }

    /// Re-evaluates the alias checks after a local change, and returns whether any changed.
    pub(super) fn refresh_alias_checks(&mut self) -> bool {
        self.reevaluate_alias_checks(|_| BTreeSet::new())
    }

    /// Re-evaluates the aliases that local changes affect, and those that `select` returns.
    fn reevaluate_alias_checks(
        &mut self,
        select: impl FnOnce(&AliasIndex) -> BTreeSet<CheckId>,
    ) -> bool {
        let mut affected =
            self.alias_index.update(&self.local, &self.options.node, &mut self.alias_tokens);
        affected.extend(select(&self.alias_index));
        // Watch new nodes before reading the catalog, so that no change is missed in between.
        self.watch_aliased_nodes();
        let view = self.reader.load();
        let is_changed = alias::reevaluate_alias_checks(
            &mut self.local,
            (&self.alias_index, &affected),
            &view,
            &self.options.node,
            &self.alias_tokens,
        );
        if is_changed {
            self.tracker.reconcile_with_local_view(&self.local, self.clock.now());
        }
        is_changed
    }

    fn watch_aliased_nodes(&mut self) {
        let AliasIndex { remote_nodes, added_or_removed_nodes, .. } = &self.alias_index;
        for node in added_or_removed_nodes {
            if remote_nodes.contains(node) {
                self.aliased_nodes.watch(node.clone(), &self.reader);
            } else {
                self.aliased_nodes.forget(node);
            }
        }
        if !added_or_removed_nodes.is_empty() {
            self.proposer.subscribe_to_nodes(remote_nodes);
        }
    }

    pub(super) fn handle_aliased_node_change(&mut self, nodes: Vec<NodeName>) {
        if self.reevaluate_alias_checks(|index| index.find_affected_by_nodes(nodes)) {
            self.publish_local_view(PublishTo::Catalog);
        }
    }

    pub(super) fn handle_alias_token_change(&mut self, secret: String) {
        if self.reevaluate_alias_checks(|index| index.find_affected_by_token(secret)) {
            self.publish_local_view(PublishTo::Catalog);
        }
    }

    pub(super) fn publish_local_view(&self, target: PublishTo) -> Option<Generation> {
        let before = self.published.swap(Arc::new(self.local.clone()));
        match target {
            PublishTo::Readers => None,
            PublishTo::Catalog => {
                let node = &self.options.node;
                let now = wall_time();
                self.recent_changes.extend(recent_changes::build_status_change_entries(
                    node,
                    &before,
                    &self.local,
                    now,
                ));
                let next = Generation(self.generation.borrow().0.saturating_add(1));
                self.generation.send_replace(next);
                Some(next)
            }
        }
    }
}
