//! Computes the differences between two catalog views, excluding the local node.

use std::sync::Arc;

use imbl::ordmap::DiffItem;
use lictor_base::model::check::Check;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{NodeName, ServiceId};
use lictor_base::model::node::Node;
use lictor_base::model::service::Service;
use lictor_state::catalog::View;
use lictor_state::catalog::state::NodeEntry;

use crate::telemetry::catalog_log::LogSubject;

#[derive(Debug)]
pub(super) enum CatalogChange<'a> {
    NodeAdded(&'a Node),
    /// A node was removed, along with its services and checks.
    NodeRemoved(&'a NodeName),
    ServiceAdded(&'a NodeName, &'a Service),
    ServiceUpdated(&'a NodeName, &'a Service),
    /// A service was removed, along with its checks.
    ServiceRemoved(&'a NodeName, &'a ServiceId),
    /// A check changed its status, or was added with a non-passing one. The second field is the
    /// previous status.
    CheckStatus(&'a Check, Option<HealthStatus>),
}

impl CatalogChange<'_> {
    pub(super) fn subject(&self) -> LogSubject {
        match *self {
            Self::NodeAdded(node) => LogSubject::Node(node.name.clone()),
            Self::NodeRemoved(node) => LogSubject::Node(node.clone()),
            Self::ServiceAdded(node, service) | Self::ServiceUpdated(node, service) => {
                LogSubject::Service(node.clone(), service.id.clone())
            }
            Self::ServiceRemoved(node, id) => LogSubject::Service(node.clone(), id.clone()),
            Self::CheckStatus(check, _) => LogSubject::Check(check.node.clone(), check.id.clone()),
        }
    }
}

/// Returns the changes from `before` to `after`, grouped by node and excluding `local_node`.
pub(super) fn diff_views<'a>(
    before: &'a View,
    after: &'a View,
    local_node: &NodeName,
) -> Vec<CatalogChange<'a>> {
    let mut changes = Vec::new();
    let is_new = |entry: &&Arc<NodeEntry>| before.revision() < entry.revision;
    for entry in after.nodes().filter(is_new).filter(|entry| entry.node.name != *local_node) {
        let old = before.node(entry.node.name.folded());
        if old.is_none() {
            changes.push(CatalogChange::NodeAdded(&entry.node));
        }
        diff_node(old.map(AsRef::as_ref), entry, &mut changes);
    }
    if before.table_revisions().node_extinction < after.table_revisions().node_extinction {
        let is_removed = |entry: &&Arc<NodeEntry>| {
            entry.node.name != *local_node && after.node(entry.node.name.folded()).is_none()
        };
        changes.extend(
            before
                .nodes()
                .filter(is_removed)
                .map(|entry| CatalogChange::NodeRemoved(&entry.node.name)),
        );
    }
    changes
}

fn diff_node<'a>(
    before: Option<&'a NodeEntry>,
    after: &'a NodeEntry,
    changes: &mut Vec<CatalogChange<'a>>,
) {
    let node = &after.node.name;
    match before {
        Some(before) => changes.extend(diff_services(before, after)),
        None => {
            let added = after.services.values();
            changes.extend(added.map(|service| CatalogChange::ServiceAdded(node, service)));
        }
    }
    for check in after.checks.values() {
        let old = before.and_then(|before| before.checks.get(&check.id)).map(|check| check.status);
        let should_log = match old {
            Some(old) => old != check.status,
            None => check.status != HealthStatus::Passing,
        };
        if should_log {
            changes.push(CatalogChange::CheckStatus(check, old));
        }
    }
}

fn diff_services<'a>(
    before: &'a NodeEntry,
    after: &'a NodeEntry,
) -> impl Iterator<Item = CatalogChange<'a>> {
    let node = &after.node.name;
    before.services.diff(&after.services).map(move |difference| match difference {
        DiffItem::Add(_, service) => CatalogChange::ServiceAdded(node, service),
        DiffItem::Update { new: (_, service), .. } => CatalogChange::ServiceUpdated(node, service),
        DiffItem::Remove(id, _) => CatalogChange::ServiceRemoved(node, id),
    })
}
