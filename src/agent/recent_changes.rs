//! Describes the status changes of this agent's own checks, for the list of recent changes.
//!
//! The agent records them itself, because the catalog misses status changes while no server is
//! reachable.

use lictor_base::model::check::{
    CONTAINER_CHECK_PREFIX, maintenance_check_ids, redacted_first_line,
};
use lictor_base::model::definition::Probe;
use lictor_base::model::name::NodeName;
use lictor_base::model::report::recent_changes::{ChangeSubject, RecentChange};
use lictor_base::model::time::Now;
use lictor_state::catalog::diff::diff_maps;

use crate::LocalView;

pub(crate) fn build_status_change_entries<'a>(
    node: &NodeName,
    before: &'a LocalView,
    after: &'a LocalView,
    time: Now,
) -> impl Iterator<Item = RecentChange> {
    diff_maps(&before.checks, &after.checks).filter_map(move |(id, old, new)| {
        let (_, new) = old.zip(new).filter(|(old, new)| old.status != new.status)?;
        let service = new.definition.service_id.as_ref().and_then(|id| after.services.get(id));
        let exists =
            |id: &str| after.checks.contains_key(id) || after.cluster_maintenance.contains_key(id);
        let owner = new.definition.service_id.as_ref();
        let entry = RecentChange {
            time,
            kind: ChangeSubject::Check,
            service: service.map(|service| service.definition.name.clone()),
            id: id.to_string(),
            output: redacted_first_line(&new.output),
            is_in_maintenance: maintenance_check_ids(owner).any(|id| exists(&id)),
            ..RecentChange::for_node(node, new.status.as_str())
        };
        let container = owner.map(|id| format!("{CONTAINER_CHECK_PREFIX}{}", id.folded()));
        let container = container.and_then(|id| after.checks.get(id.as_str()));
        Some(match container.filter(|it| it.definition.probe == Probe::Container) {
            Some(container) => entry.in_container(&container.output, new.has_passed_before),
            None => entry,
        })
    })
}
