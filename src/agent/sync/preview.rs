//! Lists the commands that a sync would propose, so that DNS can anticipate them during an outage,
//! and the agent can report those that it fails to write.

use std::collections::BTreeSet;
use std::sync::Arc;

use lictor_base::model::name::NodeName;
use lictor_state::catalog::command::NodeAttributes;
use lictor_state::catalog::state::NodeEntry;
use lictor_state::catalog::{Catalog, Command};

use crate::LocalView;
use crate::sync::{DesiredState, FileMarks, SyncScope, plan_sync};

/// Repeats a preview, and compares only the rows that have changed or differed since the last one.
#[derive(Default)]
pub(super) struct IncrementalPreview(Option<(Arc<LocalView>, Arc<NodeEntry>, SyncScope)>);

impl LocalView {
    /// Returns the commands that make `catalog` match this view, in the order in which they apply.
    #[must_use]
    pub fn preview_sync(
        &self,
        catalog: &Catalog,
        node: &NodeName,
        node_info: &NodeAttributes,
    ) -> Vec<Command> {
        let entry = catalog.node(node.folded());
        self.preview_scope(
            entry,
            (node, node_info),
            &SyncScope::all_services_and_checks(entry, self),
        )
    }

    fn preview_scope(
        &self,
        entry: Option<&Arc<NodeEntry>>,
        (node, node_info): (&NodeName, &NodeAttributes),
        scope: &SyncScope,
    ) -> Vec<Command> {
        let outputs_due = &BTreeSet::new();
        let desired =
            DesiredState { node, node_info, local: self, outputs_due, marks: FileMarks::Ignore };
        let plan = plan_sync(entry, &desired, scope);
        plan.node_registration.into_iter().chain(plan.commands).chain(plan.final_commands).collect()
    }
}

impl IncrementalPreview {
    /// Returns the same commands as [`LocalView::preview_sync`].
    pub(super) fn advance(
        &mut self,
        local: &Arc<LocalView>,
        entry: Option<&Arc<NodeEntry>>,
        node: (&NodeName, &NodeAttributes),
    ) -> Vec<Command> {
        let scope = self.select_scope(local, entry);
        let commands = local.preview_scope(entry, node, &scope);
        self.0 = entry.map(|entry| {
            let mut pending = SyncScope::from_commands(&commands);
            pending.add_unsettled_checks(&scope, entry, local);
            (Arc::clone(local), Arc::clone(entry), pending)
        });
        commands
    }

    pub(super) fn select_scope(
        &self,
        local: &LocalView,
        entry: Option<&Arc<NodeEntry>>,
    ) -> SyncScope {
        let Some(((old_local, old_entry, pending), entry)) = self.0.as_ref().zip(entry) else {
            return SyncScope::all_services_and_checks(entry, local);
        };
        let mut scope = SyncScope::from_changes((old_entry, old_local), (entry, local));
        scope.extend(pending.clone());
        scope
    }
}
