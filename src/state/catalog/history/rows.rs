//! Lists the rows that differ between two versions, for the log and the recent changes.

use std::sync::Arc;

use lictor_base::model::cause::CheckCause;
use lictor_base::model::check::{
    CONTAINER_CHECK_PREFIX, Check, maintenance_check_ids, maintenance_reason, redacted_first_line,
};
use lictor_base::model::definition::Probe;
use lictor_base::model::node::Node;
use lictor_base::model::report::recent_changes::{ChangeSubject, RecentChange};
use lictor_base::model::service::Service;

use crate::catalog::diff::diff_rows;
use crate::catalog::history::CatalogVersion;
use crate::catalog::state::NodeEntry;

/// A row before and after a command.
#[derive(Clone, Copy)]
pub enum RowChange<'a> {
    Node(Option<&'a Node>, Option<&'a Node>),
    Service(Option<&'a Service>, Option<&'a Service>),
    Check(Option<&'a Check>, Option<&'a Check>),
    /// A maintenance or a failover begins or ends, as the string says. Both use the same check.
    Exclusion(&'a Check, &'static str),
}

impl CatalogVersion {
    /// Visits each changed row with the latest version of its node. A restore and the replay of the
    /// Raft log change no row in this sense.
    pub fn visit_changes_since(
        &self,
        previous: &Self,
        mut visit: impl FnMut(&NodeEntry, RowChange<'_>),
    ) {
        if self.is_replayed || previous.restored != self.restored {
            return;
        }
        let touched = self.is_successor.then_some(&*self.touched_nodes);
        for (_, old, new) in diff_rows(&previous.nodes, &self.nodes, touched) {
            let Some(node) = new.or(old) else { continue };
            let [before, after] = [old, new].map(|entry| entry.map(|it| &*it.node));
            if before.map(|it| &it.address) != after.map(|it| &it.address) {
                visit(node, RowChange::Node(before, after));
            }
            let [before, after] = [old, new]
                .map(|entry| entry.map_or_default(|it| (it.services.clone(), it.checks.clone())));
            for (_, old, new) in diff_rows(&before.0, &after.0, None) {
                visit(node, RowChange::Service(old, new));
            }
            for (_, old, check) in diff_rows(&before.1, &after.1, None) {
                // A maintenance or a hold does not end because its check is removed with its owner.
                let owner = check.or(old).and_then(|it| it.service.as_ref());
                if owner.map_or(new.is_some(), |it| after.0.contains_key(&it.id)) {
                    visit(node, RowChange::Check(old, check));
                    self.visit_exclusion(previous, [old, check], |it| visit(node, it));
                }
            }
        }
        // A hold does not change the check while that shows the agent's maintenance.
        for (name, ..) in diff_rows(&previous.failovers, &self.failovers, None) {
            for instance in self.services.get(name).iter().flat_map(|it| it.instances.values()) {
                let Some(node) = self.nodes.get(&instance.node.name) else { continue };
                let is_unchanged = |it: &&Arc<Check>| it.modify_revision <= previous.at.revision;
                for check in instance.checks().filter(is_unchanged) {
                    self.visit_exclusion(previous, [Some(check); 2], |it| visit(node, it));
                }
            }
        }
    }

    fn visit_exclusion(
        &self,
        previous: &Self,
        [old, new]: [Option<&Check>; 2],
        visit: impl FnOnce(RowChange<'_>),
    ) {
        let Some(check) = new.or(old).filter(|it| it.is_maintenance()) else { return };
        let state = match (previous.exclusion(old), self.exclusion(new)) {
            ((false, _), (true, _)) => "in maintenance",
            ((true, _), (false, _)) => "back from maintenance",
            ((_, before), (_, after)) if before != after => after.unwrap_or("released"),
            _ => return,
        };
        visit(RowChange::Exclusion(check, state));
    }

    /// Returns whether a maintenance check shows a maintenance, and the label of any failover.
    fn exclusion(&self, check: Option<&Check>) -> (bool, Option<&'static str>) {
        let hold = check.and_then(|check| {
            let key = (check.node.clone(), check.service.as_ref()?.id.clone());
            let service = self.nodes.get(&key.0)?.services.get(&key.1)?;
            self.failovers.get(&service.name)?.held_since(&key, service)
        });
        let cause = check.map_or_default(Check::cause);
        let failover = hold.map_or(cause, |_| CheckCause::Held);
        (
            matches!(cause, CheckCause::Maintenance | CheckCause::HeldInMaintenance),
            (failover.is_hold() || failover.is_failover()).then(|| failover.label()),
        )
    }

    /// Returns the entry among the recent changes, if the change has one.
    #[must_use]
    pub fn describe_row(&self, node: &NodeEntry, change: RowChange<'_>) -> Option<RecentChange> {
        let (state, output) = match change {
            RowChange::Node(None, _) | RowChange::Service(None, _) => ("registered", ""),
            RowChange::Node(_, None) | RowChange::Service(_, None) => ("deregistered", ""),
            RowChange::Node(Some(old), Some(new)) => {
                ("changed", &*format!("address {} to {}", old.address, new.address))
            }
            RowChange::Service(..) => ("changed", ""),
            RowChange::Check(Some(old), Some(new)) if old.status != new.status => {
                (new.status.as_str(), &*new.output)
            }
            RowChange::Check(..) => return None,
            RowChange::Exclusion(check, state) => {
                (state, maintenance_reason(&check.notes).unwrap_or_default())
            }
        };
        let mut entry = RecentChange::for_node(&node.node.name, state);
        entry.revision = self.at.revision;
        entry.time = self.at.time;
        entry.output = redacted_first_line(output);
        entry.by.clone_from(&self.by);
        let instance = match change {
            RowChange::Service(old, new) => new.or(old).map(|it| (&it.id, &it.name)),
            RowChange::Check(_, Some(check)) | RowChange::Exclusion(check, _) => {
                check.service.as_ref().map(|it| (&it.id, &it.name))
            }
            _ => None,
        };
        if let Some((id, name)) = instance {
            entry.kind = ChangeSubject::Service;
            entry.id = id.to_string();
            entry.service = Some(name.clone());
        }
        if let RowChange::Check(_, Some(check)) = change {
            let id = instance.map(|it| it.0);
            let find = |id: String| node.checks.get(id.as_str());
            entry.kind = ChangeSubject::Check;
            entry.id = check.id.to_string();
            entry.is_in_maintenance = maintenance_check_ids(id).any(|id| find(id).is_some());
            let container =
                id.and_then(|id| find(format!("{CONTAINER_CHECK_PREFIX}{}", id.folded())));
            if let Some(container) = container.filter(|it| it.kind == Probe::Container.kind()) {
                let has_passed = check.cause_at(self.at.time) != CheckCause::Starting;
                entry = entry.in_container(&container.output, has_passed);
            }
        }
        Some(entry)
    }
}
