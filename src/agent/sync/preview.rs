//! Lists the commands that a sync would propose, so that DNS can anticipate them during an outage.

use std::collections::BTreeSet;

use lictor_base::model::name::NodeName;
use lictor_state::catalog::command::NodeAttributes;
use lictor_state::catalog::{Catalog, Command};

use crate::LocalView;
use crate::sync::{DesiredState, FileMarks, SyncScope, plan_sync};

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
        let outputs_due = &BTreeSet::new();
        let desired =
            DesiredState { node, node_info, local: self, outputs_due, marks: FileMarks::Ignore };
        let plan = plan_sync(entry, &desired, &SyncScope::all_services_and_checks(entry, self));
        plan.node_registration.into_iter().chain(plan.commands).chain(plan.final_commands).collect()
    }
}
