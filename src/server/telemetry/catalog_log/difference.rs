//! View × View → what differs on nodes other than ours.

use std::sync::Arc;

use imbl::ordmap::DiffItem;
use lictor_base::model::check::Check;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{NodeName, ServiceId};
use lictor_base::model::node::Node;
use lictor_base::model::service::Service;
use lictor_state::catalog::View;
use lictor_state::catalog::state::NodeEntry;

use crate::server::telemetry::catalog_log::LogSubject;

#[derive(Debug)]
pub(super) enum Changed<'a> {
    /// A node is there.
    NodeCame(&'a Node),
    /// A node is gone, with all that was on it.
    NodeWent(&'a NodeName),
    /// A service is there.
    ServiceCame(&'a NodeName, &'a Service),
    /// A service is another one.
    Service(&'a NodeName, &'a Service),
    /// A service is gone, with its checks.
    ServiceWent(&'a NodeName, &'a ServiceId),
    /// A check says something else than before, or something bad for the first time.
    Word(&'a Check, Option<HealthStatus>),
}

impl Changed<'_> {
    /// What the difference is about.
    pub(super) fn subject(&self) -> LogSubject {
        match *self {
            Self::NodeCame(node) => LogSubject::Node(node.name.clone()),
            Self::NodeWent(node) => LogSubject::Node(node.clone()),
            Self::ServiceCame(node, service) | Self::Service(node, service) => {
                LogSubject::Service(node.clone(), service.id.clone())
            }
            Self::ServiceWent(node, id) => LogSubject::Service(node.clone(), id.clone()),
            Self::Word(check, _) => LogSubject::Check(check.node.clone(), check.id.clone()),
        }
    }
}

/// All differences but those on our own node, by node.
pub(super) fn differences<'a>(
    before: &'a View,
    after: &'a View,
    own: &NodeName,
) -> Vec<Changed<'a>> {
    let mut found = Vec::new();
    let is_new = |entry: &&Arc<NodeEntry>| before.revision() < entry.revision;
    for entry in after.nodes().filter(is_new).filter(|entry| entry.node.name != *own) {
        let old = before.node(entry.node.name.folded());
        if old.is_none() {
            found.push(Changed::NodeCame(&entry.node));
        }
        compare(old.map(AsRef::as_ref), entry, &mut found);
    }
    if before.tables().node_extinction < after.tables().node_extinction {
        let gone = |entry: &&Arc<NodeEntry>| {
            entry.node.name != *own && after.node(entry.node.name.folded()).is_none()
        };
        found.extend(before.nodes().filter(gone).map(|entry| Changed::NodeWent(&entry.node.name)));
    }
    found
}

fn compare<'a>(before: Option<&'a NodeEntry>, after: &'a NodeEntry, found: &mut Vec<Changed<'a>>) {
    let node = &after.node.name;
    match before {
        Some(before) => found.extend(services(before, after)),
        None => {
            let came = after.services.values();
            found.extend(came.map(|service| Changed::ServiceCame(node, service)));
        }
    }
    for check in after.checks.values() {
        let old = before.and_then(|before| before.checks.get(&check.id)).map(|check| check.status);
        let is_news = match old {
            Some(old) => old != check.status,
            None => check.status != HealthStatus::Passing,
        };
        if is_news {
            found.push(Changed::Word(check, old));
        }
    }
}

fn services<'a>(before: &'a NodeEntry, after: &'a NodeEntry) -> impl Iterator<Item = Changed<'a>> {
    let node = &after.node.name;
    before.services.diff(&after.services).map(move |difference| match difference {
        DiffItem::Add(_, service) => Changed::ServiceCame(node, service),
        DiffItem::Update { new: (_, service), .. } => Changed::Service(node, service),
        DiffItem::Remove(id, _) => Changed::ServiceWent(node, id),
    })
}
