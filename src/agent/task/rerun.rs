//! Reruns periodic checks when maintenance ends, because their results may describe a process that
//! has since been replaced. The catalog retains the maintenance check until they have new results.

use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use lictor_base::model::check::Check;
use lictor_base::model::definition::Probe;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::CheckId;

use crate::LocalView;
use crate::pending::{CheckOwners, PendingResult, find_failover_triggers, set_pending};
use crate::sync::withhold::is_handed_over;
use crate::task::results::PublishTo;
use crate::task::{AgentTask, STATES_WRITE_DELAY};

impl AgentTask {
    /// Reruns the checks under each of the agent's own maintenance checks that only `before` has.
    pub(super) fn rerun_after_agent_maintenance(&mut self, before: &LocalView) {
        let ended = before.checks.diff(&self.local.checks).filter_map(|difference| {
            let DiffItem::Remove(_, check) = difference else { return None };
            (check.definition.probe == Probe::Maintenance)
                .then(|| check.definition.service_id.clone())
        });
        let ended = ended.collect();
        self.rerun_checks(&ended);
    }

    pub(super) fn handle_own_node_change(&mut self) {
        let change = self.expire_resumed_results_if_node_failed();
        self.publish_view_after_check_change(change);
        if self.refresh_cluster_maintenance() {
            self.publish_local_view(PublishTo::Catalog);
        }
    }

    /// Reruns the checks whose cluster maintenance has ended, and returns whether any has.
    pub(super) fn refresh_cluster_maintenance(&mut self) -> bool {
        let current = self.load_cluster_maintenance();
        let ended =
            self.local.cluster_maintenance.diff(&current).filter_map(
                |difference| match difference {
                    DiffItem::Add(_, check) | DiffItem::Update { new: (_, check), .. } => {
                        check.is_ending_maintenance().then_some(check)
                    }
                    // The servers remove a node's check themselves, and older ones also an instance's.
                    DiffItem::Remove(id, check) => (check.is_cluster_maintenance()
                        && !self.local.checks.contains_key(id))
                    .then_some(check),
                },
            );
        let ended: CheckOwners =
            ended.map(|it| it.service.as_ref().map(|it| it.id.clone())).collect();
        self.local.cluster_maintenance = current;
        self.rerun_checks(&ended);
        !ended.is_empty()
    }

    fn load_cluster_maintenance(&self) -> OrdMap<CheckId, Arc<Check>> {
        let view = self.reader.load();
        let Some(entry) = view.node(self.options.node.folded()) else { return OrdMap::new() };
        // Maintenance checks begin with an underscore, so the scan can end before the letters.
        let checks = entry.checks.iter().take_while(|(id, _)| id.folded() < "a");
        let checks = checks.filter(|(_, it)| it.is_cluster_maintenance() || is_handed_over(it));
        checks.map(|(id, check)| (id.clone(), Arc::clone(check))).collect()
    }

    /// Reruns the periodic checks of `owners`. The node includes all of its instances.
    fn rerun_checks(&mut self, owners: &CheckOwners) {
        if owners.is_empty() {
            return;
        }
        let failover_triggers = find_failover_triggers(&self.local);
        for (id, check) in &self.local.checks.clone() {
            let owner = &check.definition.service_id;
            if check.definition.probe.timing().is_none()
                || !(owners.contains(&None) || owners.contains(owner))
            {
                continue;
            }
            self.tracker.rerun(id, self.clock.now());
            // A check that has failed excludes its instance by itself.
            let has_failed = check.status == HealthStatus::Critical && check.pending.is_none();
            if !has_failed {
                set_pending(&mut self.local, id, Some(PendingResult::Required));
            }
            // A failover is permanent, so it still needs `failures_before_critical` regular runs.
            if has_failed || !failover_triggers.contains(owner) {
                self.tracker.expect_new_process(id);
            }
        }
        self.schedule_persisting_check_states(STATES_WRITE_DELAY);
    }
}
