//! Builds entries of the status change history for this agent's own checks.
//!
//! The agent records them itself, because the catalog misses status changes while no server is
//! reachable.

use imbl::ordmap::DiffItem;
use lictor_base::model::check::{
    CONTAINER_CHECK_PREFIX, maintenance_check_ids, redacted_first_line,
};
use lictor_base::model::definition::Probe;
use lictor_base::model::name::NodeName;
use lictor_base::model::report::history::{HistoryEntry, HistoryKind};
use lictor_base::model::time::Now;

use crate::LocalView;

pub(crate) fn build_status_change_entries(
    node: &NodeName,
    before: &LocalView,
    after: &LocalView,
    time: Now,
) -> impl Iterator<Item = HistoryEntry> {
    before.checks.diff(&after.checks).filter_map(move |difference| {
        let DiffItem::Update { old: (_, old), new: (id, new) } = difference else { return None };
        let service = new.definition.service_id.as_ref().and_then(|id| after.services.get(id));
        let entry = (old.status != new.status).then(|| HistoryEntry {
            time,
            kind: HistoryKind::Check,
            service: service.map(|service| service.definition.name.clone()),
            id: id.to_string(),
            output: redacted_first_line(&new.output),
            is_in_maintenance: maintenance_check_ids(new.definition.service_id.as_ref()).any(
                |id| {
                    after.checks.contains_key(id.as_str())
                        || after.cluster_maintenance.contains_key(id.as_str())
                },
            ),
            ..HistoryEntry::for_node(node, new.status.as_str())
        })?;
        let container = service.and_then(|it| {
            after
                .checks
                .get(format!("{CONTAINER_CHECK_PREFIX}{}", it.definition.id.folded()).as_str())
        });
        Some(match container.filter(|it| it.definition.probe == Probe::Container) {
            Some(container) => entry.in_container(&container.output, new.has_passed_before),
            None => entry,
        })
    })
}
