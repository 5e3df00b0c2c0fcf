//! Implements the server side of prefetching, by which a client agent copies all services for use
//! during a server outage. The changed services are sent in size-limited responses, called pages.

use bytes::Bytes;
use lictor_base::model::limits::{PREFETCH_PAGE_BYTES, RPC_BODY_BYTES_MAX};
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::number::Revision;
use lictor_state::acl::CatalogRules;
use lictor_state::catalog::View;
use lictor_state::catalog::state::ServiceEntry;
use serde::{Deserialize, Serialize};

use crate::remote::message::encode_message;

/// A request for the next page of changed services.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::remote) struct PrefetchRequest {
    pub(in crate::remote) rules: CatalogRules,
    pub(in crate::remote) instances_max: u32,
    /// The revision up to which the agent has received every change. Zero requests all services.
    pub(in crate::remote) known: Revision,
    /// The position after which the page starts: `next` of the previous page, or `None` for the
    /// first page.
    pub(in crate::remote) after: Option<PrefetchCursor>,
}

/// A pagination cursor: the last service and node that a page contains.
pub(super) type PrefetchCursor = (ServiceName, NodeName);

/// One page of the services that changed since a given revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::remote) struct PrefetchPage {
    /// The [`last_change_revision`] of the server's catalog.
    pub(super) revision: Revision,
    /// Whether the catalog has more visible service instances than the request's `instances_max`.
    /// The response then contains no services.
    pub(super) is_over_limit: bool,
    pub(super) services: Vec<ServiceDelta>,
    /// The cursor for the next page, or `None` on the last page.
    pub(super) next: Option<PrefetchCursor>,
    /// The names of all services that the request's ACL rules can read, so that the agent can drop
    /// the others. Only set in the last response of an update, and only if a service may have been
    /// removed.
    pub(super) all: Option<Vec<ServiceName>>,
    /// A hash of the revisions of all services that the request's ACL rules can read. The agent
    /// compares it with its own copy, and fetches all services again on a mismatch.
    pub(super) checksum: u64,
}

/// The changes to one service. A large service is split across several pages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ServiceDelta {
    pub(super) name: ServiceName,
    pub(super) revision: Revision,
    /// A serialized `NodeExcerpt` for each node that changed.
    pub(super) changed: Vec<(NodeName, Bytes)>,
    /// The names of all nodes that run the service, so that the agent can drop the others. If the
    /// service is split across pages, only its last part sets this.
    pub(super) all: Option<Vec<NodeName>>,
}

impl PrefetchPage {
    /// Returns the approximate serialized size.
    pub(in crate::remote) fn size_bytes(&self) -> usize {
        let names = self.all.iter().flatten().map(|name| name.as_str().len());
        names.chain(self.services.iter().map(ServiceDelta::size_bytes)).sum()
    }
}

impl ServiceDelta {
    fn size_bytes(&self) -> usize {
        let names = self.all.iter().flatten().map(|name| name.as_str().len());
        names.chain(self.changed.iter().map(|(_, row)| row.len())).sum()
    }
}

/// Returns the revision of the last change to any node, service or check. It is at least 1, because
/// in a request zero means that the agent has prefetched nothing.
pub(in crate::remote) fn last_change_revision(view: &View) -> Revision {
    let tables = view.table_revisions();
    tables.nodes.max(tables.services).max(tables.checks).max(tables.restored).max(Revision(1))
}

/// Hashes the service revisions. A mismatch shows that an agent's prefetched services come from
/// another cluster, whose revisions are unrelated.
pub(super) fn hash_service_revisions(revisions: impl Iterator<Item = Revision>) -> u64 {
    revisions.fold(0, |sum, revision| sum.rotate_left(7) ^ revision.0)
}

pub(in crate::remote) fn build_changed_services_page(
    view: &View,
    request: &PrefetchRequest,
) -> PrefetchPage {
    let mut page = PrefetchPage { revision: last_change_revision(view), ..PrefetchPage::default() };
    let Some(visible) = readable_services_within_limit(view, request) else {
        return PrefetchPage { is_over_limit: true, ..page };
    };
    let revision_of =
        |service: &ServiceEntry| service.revision.max(view.table_revisions().restored);
    page.checksum = hash_service_revisions(visible.iter().map(|service| revision_of(service)));
    let (known, after) = (request.known, request.after.as_ref());
    let mut bytes = 0;
    for service in visible.iter().filter(|service| known < revision_of(service)) {
        let sent_until = match after {
            Some((name, _)) if service.name < *name => continue,
            Some((name, node)) if service.name == *name => Some(node),
            _ => None,
        };
        let is_wanted =
            |node: &NodeName| sent_until < Some(node) && view.has_node_changed_since(node, known);
        let (name, revision) = (service.name.clone(), revision_of(service));
        let mut change = ServiceDelta { name, revision, changed: Vec::new(), all: None };
        for excerpt in service.instances_by_node(is_wanted) {
            let (node, row) = (excerpt.node.name.clone(), encode_message(&excerpt));
            // Skip a node whose serialized instances are too large for any message. The service's
            // other nodes are still useful.
            if ROW_BYTES_MAX < row.len() {
                continue;
            }
            bytes += row.len();
            change.changed.push((node.clone(), row));
            if PREFETCH_PAGE_BYTES <= bytes {
                page.next = Some((service.name.clone(), node));
                page.services.push(change);
                return page;
            }
        }
        change.all = Some(service.node_names().cloned().collect());
        page.services.push(change);
    }
    let tables = view.table_revisions();
    if known == Revision(0) || known < tables.service_extinction.max(tables.restored) {
        page.all = Some(visible.iter().map(|service| service.name.clone()).collect());
    }
    page
}

/// Returns the services that the request's rules can read, or `None` if their instances exceed
/// `instances_max`.
fn readable_services_within_limit<'v>(
    view: &'v View,
    request: &PrefetchRequest,
) -> Option<Vec<&'v ServiceEntry>> {
    let acl = request.rules.to_authorizer();
    let mut instances_left = usize::try_from(request.instances_max).unwrap_or(usize::MAX);
    let visible = view.services().filter(|service| acl.can_read_service(&service.name));
    let within_limit = visible.map(|service| {
        instances_left = instances_left.checked_sub(service.instances.len())?;
        Some(&**service)
    });
    within_limit.collect()
}

/// Maximum serialized size of one service's instances on one node. The rest of an RPC message is
/// reserved for the data already in the page and for the lists of service and node names.
const ROW_BYTES_MAX: usize = RPC_BODY_BYTES_MAX / 4 * 3;
