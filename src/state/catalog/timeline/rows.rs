//! Lists the rows that differ between two versions, for the log and the recent changes.

use lictor_base::model::cause::CheckCause;
use lictor_base::model::check::{
    CONTAINER_CHECK_PREFIX, Check, maintenance_check_ids, maintenance_reason, redacted_first_line,
};
use lictor_base::model::definition::Probe;
use lictor_base::model::node::Node;
use lictor_base::model::report::history::{HistoryEntry, HistoryKind};
use lictor_base::model::service::Service;

use crate::catalog::diff::diff_rows;
use crate::catalog::state::NodeEntry;
use crate::catalog::timeline::CatalogVersion;

/// A row before and after a command.
#[derive(Clone, Copy)]
pub enum RowChange<'a> {
    Node(Option<&'a Node>, Option<&'a Node>),
    Service(Option<&'a Service>, Option<&'a Service>),
    Check(Option<&'a Check>, Option<&'a Check>),
}

impl CatalogVersion {
    /// Visits each changed row with the latest version of its node. A restore and the replay of the
    /// Raft log change no row in this sense.
    pub fn visit_changes_since(
        &self,
        before: &Self,
        mut visit: impl FnMut(&NodeEntry, RowChange<'_>),
    ) {
        if self.is_replayed || before.restored != self.restored {
            return;
        }
        let touched = self.is_successor.then_some(&*self.touched_nodes);
        for (_, old, new) in diff_rows(&before.nodes, &self.nodes, touched) {
            let Some(node) = new.or(old) else { continue };
            let [before, after] = [old, new].map(|entry| entry.map(|it| &*it.node));
            if before.map(|it| &it.address) != after.map(|it| &it.address) {
                visit(node, RowChange::Node(before, after));
            }
            let [before, after] = [old, new].map(|entry| {
                entry.map(|it| (it.services.clone(), it.checks.clone())).unwrap_or_default()
            });
            for (_, old, new) in diff_rows(&before.0, &after.0, None) {
                visit(node, RowChange::Service(old, new));
            }
            for (_, old, check) in diff_rows(&before.1, &after.1, None) {
                // A maintenance or a hold does not end because its check is removed with its owner.
                let owner = check.or(old).and_then(|it| it.service.as_ref());
                if owner.map_or(new.is_some(), |it| after.0.contains_key(&it.id)) {
                    visit(node, RowChange::Check(old, check));
                }
            }
        }
    }

    /// Returns the entry among the recent changes, if the change has one.
    #[must_use]
    pub fn describe_row(&self, node: &NodeEntry, change: RowChange<'_>) -> Option<HistoryEntry> {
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
            RowChange::Check(old, new) => {
                let check = new.or(old).filter(|it| it.is_maintenance())?;
                (
                    describe_exclusion(old, new)?,
                    maintenance_reason(&check.notes).unwrap_or_default(),
                )
            }
        };
        let mut entry = HistoryEntry::for_node(&node.node.name, state);
        (entry.revision, entry.time) = (self.at.revision, self.at.time);
        (entry.output, entry.by) = (redacted_first_line(output), self.by.clone());
        let instance = match change {
            RowChange::Node(..) => None,
            RowChange::Service(old, new) => new.or(old).map(|it| (&it.id, &it.name)),
            RowChange::Check(old, new) => {
                new.or(old)?.service.as_ref().map(|it| (&it.id, &it.name))
            }
        };
        if let Some((id, name)) = instance {
            (entry.kind, entry.id) = (HistoryKind::Service, id.to_string());
            entry.service = Some(name.clone());
        }
        if let RowChange::Check(Some(old), Some(check)) = change
            && old.status != check.status
        {
            let (id, find) = (instance.map(|it| it.0), |id: String| node.checks.get(id.as_str()));
            (entry.kind, entry.id) = (HistoryKind::Check, check.id.to_string());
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

/// Names the change of a maintenance check, which shows a maintenance, a failover or both.
fn describe_exclusion(old: Option<&Check>, new: Option<&Check>) -> Option<&'static str> {
    let [before, after] = [old, new].map(|it| it.map(Check::cause).unwrap_or_default());
    let is_maintenance = |it| matches!(it, CheckCause::Maintenance | CheckCause::HeldInMaintenance);
    let is_failover = |it: CheckCause| it.is_failover() || it.is_hold();
    match (is_maintenance(before), is_maintenance(after)) {
        (false, true) => Some("in maintenance"),
        (true, false) => Some("back from maintenance"),
        // An agent's maintenance hides a failover, and does not end it.
        (true, true) if old?.name != new?.name => None,
        _ if is_failover(after) => (before != after).then(|| after.label()),
        _ => is_failover(before).then_some("released"),
    }
}
