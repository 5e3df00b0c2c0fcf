//! Implements the server side of prefetching: selects an agent's services, and divides their changes
//! into pages.

use std::sync::Arc;

use lictor_base::model::limits::{PREFETCH_PAGE_BYTES, RPC_BODY_BYTES_MAX};
use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;
use lictor_state::acl::CatalogRules;
use lictor_state::catalog::View;
use lictor_state::catalog::digest::Digest;
use lictor_state::catalog::state::ServiceEntry;
use parking_lot::Mutex;

use crate::remote::message::encode_message;
use crate::remote::pack::{PackCache, PackKind};
use crate::remote::prefetch::page::{Cutoff, PrefetchPage, PrefetchRequest, ServiceDelta};

#[derive(Default)]
pub(in crate::remote) struct PageBuilder {
    packs: PackCache,
    /// Most agents have the same rules and limit, so one selection serves many calls.
    last_selection: Mutex<Option<Arc<Selection>>>,
}

/// The services that an agent prefetches from one version of the catalog.
struct Selection {
    rules: CatalogRules,
    instances_max: u32,
    revision: Revision,
    /// Each service with its revision, ordered by name.
    services: Vec<(Revision, Arc<ServiceEntry>)>,
    cutoff: Option<Cutoff>,
    digest: Digest,
}

impl PageBuilder {
    /// Returns the next page, which ends with the packed service that reaches `page_bytes`.
    pub(in crate::remote) fn build(
        &self,
        view: &View,
        request: &PrefetchRequest,
        page_bytes: usize,
    ) -> PrefetchPage {
        let Selection { revision, ref services, ref cutoff, digest, .. } =
            *self.select(view, request);
        let digest = Some(digest);
        let mut page = PrefetchPage { revision, digest, ..PrefetchPage::default() };
        page.cutoff.clone_from(cutoff);
        // The server does not know whether a changed service was below the agent's cutoff.
        let base = if request.cutoff.is_some() { Revision(0) } else { request.known };
        let end = NodeName::new(END_OF_SERVICE).ok();
        let mut bytes = 0;
        let restored = view.table_revisions().restored;
        for (revision, service) in services {
            let changed = service.revision_without_output().max(restored);
            if changed <= request.known && is_below(service, request.cutoff.as_ref()) {
                continue;
            }
            let sent_until = match &request.after {
                Some((name, _)) if service.name < *name => continue,
                Some((name, node)) if service.name == *name => Some(node),
                _ => None,
            };
            if sent_until == end.as_ref() {
                continue;
            }
            let (change, last_node) = if let Some(change) = self.pack_changes(view, service, base) {
                bytes += change.size_bytes();
                (change, if page_bytes <= bytes { end.clone() } else { None })
            } else {
                let is_wanted = |node: &NodeName| {
                    sent_until < Some(node) && view.has_node_changed_since(node, base)
                };
                list_rows(service, *revision, is_wanted, &mut bytes)
            };
            page.services.push(change);
            if let Some(node) = last_node {
                return PrefetchPage { next: Some((service.name.clone(), node)), ..page };
            }
        }
        let tables = view.table_revisions();
        if cutoff.is_some()
            || request.known < tables.service_extinction.max(tables.restored).max(Revision(1))
        {
            page.all = Some(services.iter().map(|(_, service)| service.name.clone()).collect());
        }
        page
    }

    /// Returns the changes of a service after `known`, or `None` if they must be split across pages.
    fn pack_changes(
        &self,
        view: &View,
        service: &ServiceEntry,
        known: Revision,
    ) -> Option<ServiceDelta> {
        let (packed, delta) = self.packs.build_update(view, service, known, PackKind::Prefetch)?;
        let revision = view.service_revision(service.name.folded());
        let patch = delta.as_ref().map(encode_message);
        let change =
            ServiceDelta { packed, patch, ..ServiceDelta::new(service.name.clone(), revision) };
        Some(change).filter(|it| it.size_bytes() <= PACKED_BYTES_MAX)
    }

    fn select(&self, view: &View, request: &PrefetchRequest) -> Arc<Selection> {
        let revision = view.discovery_revision();
        let &PrefetchRequest { ref rules, instances_max, .. } = request;
        if let Some(last) = &*self.last_selection.lock()
            && (last.revision, last.instances_max, &last.rules) == (revision, instances_max, rules)
        {
            return Arc::clone(last);
        }
        let acl = rules.to_authorizer();
        let visible: Vec<_> = view.services().filter(|it| acl.can_read_service(&it.name)).collect();
        let cutoff = find_cutoff(&visible, instances_max as usize);
        let restored = view.table_revisions().restored;
        let selected = visible.into_iter().filter(|it| is_below(it, cutoff.as_ref()));
        let services: Vec<_> =
            selected.map(|it| (it.revision.max(restored), Arc::clone(it))).collect();
        let digest = services.iter().map(|(_, service)| service.digest()).sum();
        let rules = rules.clone();
        let selection = Selection { rules, instances_max, revision, services, cutoff, digest };
        Arc::clone(self.last_selection.lock().insert(Arc::new(selection)))
    }
}

fn find_cutoff(services: &[&Arc<ServiceEntry>], instances_max: usize) -> Option<Cutoff> {
    if services.iter().map(|it| it.instances.len()).sum::<usize>() <= instances_max {
        return None;
    }
    let mut sizes: Vec<_> = services.iter().map(|it| (it.instances.len(), &it.name)).collect();
    // The sort is stable, so services of one size stay ordered by name.
    sizes.sort_by_key(|(size, _)| *size);
    let mut total = 0;
    sizes.into_iter().find_map(|(size, name)| {
        total += size;
        (instances_max < total).then(|| (size, name.clone()))
    })
}

fn is_below(service: &ServiceEntry, cutoff: Option<&Cutoff>) -> bool {
    cutoff.is_none_or(|(size, name)| (service.instances.len(), &service.name) < (*size, name))
}

/// Lists the wanted nodes without compression. If they fill the page, also returns the last one.
fn list_rows(
    service: &ServiceEntry,
    revision: Revision,
    is_wanted: impl Fn(&NodeName) -> bool,
    page_bytes: &mut usize,
) -> (ServiceDelta, Option<NodeName>) {
    let mut change = ServiceDelta::new(service.name.clone(), revision);
    for excerpt in service.instances_by_node(is_wanted) {
        let node = excerpt.node.name.clone();
        let row = encode_message(&excerpt);
        // Skip a node whose serialized instances are too large for any message. The service's other
        // nodes are still useful.
        if ROW_BYTES_MAX < row.len() {
            continue;
        }
        *page_bytes += row.len();
        change.changed.push((node.clone(), row));
        if PREFETCH_PAGE_BYTES <= *page_bytes {
            return (change, Some(node));
        }
    }
    change.all = Some(service.node_names().cloned().collect());
    (change, None)
}

/// The node in a cursor that follows a whole service. It sorts last.
const END_OF_SERVICE: &str = "\u{10ffff}";

/// Maximum serialized size of one service's instances on one node. The rest of an RPC message is
/// reserved for the data already in the page and for the lists of service and node names.
const ROW_BYTES_MAX: usize = RPC_BODY_BYTES_MAX / 4 * 3;

/// A larger response could miss its timeout on a narrow link.
const PACKED_BYTES_MAX: usize = 4 * PREFETCH_PAGE_BYTES;
