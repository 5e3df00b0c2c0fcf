//! Stores the copy of all services that a client agent prefetches for use while no server is
//! reachable. The store performs no I/O, and is restored by replaying the server responses saved in
//! the cache file.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::number::Revision;
use lictor_state::acl::CatalogRules;
use lictor_state::catalog::Excerpt;
use lictor_state::catalog::excerpt::NodeExcerpt;
use serde::{Deserialize, Serialize};

use crate::remote::message::decode_message;
use crate::remote::prefetch::page::{
    PrefetchCursor, PrefetchPage, ServiceDelta, hash_service_revisions,
};

/// All prefetched services. This struct is also their format in the cache file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::remote) struct PrefetchStore {
    /// The ACL rules that selected the services.
    rules: Option<CatalogRules>,
    /// The stored services include every change up to this revision. Zero until all services have
    /// been fetched once.
    pub(in crate::remote) known: Revision,
    /// Set while an update that spans several responses is in progress: the catalog revision of its
    /// first response, and the cursor at which the next response must start.
    pass: Option<(Revision, PrefetchCursor)>,
    services: BTreeMap<ServiceName, PrefetchedService>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct PrefetchedService {
    revision: Revision,
    /// The service's instances and checks on each node, as a serialized `NodeExcerpt`, sorted by
    /// node name. A `Vec` is used because a map's overhead would exceed the size of a service with
    /// one instance.
    nodes: Vec<(NodeName, Bytes)>,
}

impl PrefetchStore {
    /// Sets the ACL rules and returns whether they changed. If so, the next request fetches all
    /// services again.
    pub(super) fn set_acl_rules(&mut self, rules: CatalogRules) -> bool {
        let is_changed = self.rules.as_ref() != Some(&rules);
        if is_changed {
            self.rules = Some(rules);
            self.reset_fetch_progress();
        }
        is_changed
    }

    pub(in crate::remote) fn reset_fetch_progress(&mut self) {
        (self.known, self.pass) = (Revision(0), None);
    }

    /// Removes all services. Returns whether there was anything to remove.
    pub(super) fn clear(&mut self) -> bool {
        let was_used = self.known != Revision(0) || !self.services.is_empty();
        self.services.clear();
        self.reset_fetch_progress();
        was_used
    }

    pub(super) fn next_page_cursor(&self) -> Option<&PrefetchCursor> {
        self.pass.as_ref().map(|(_, cursor)| cursor)
    }

    /// Returns the minimum revision that a server's catalog must have in order to update the stored
    /// services.
    pub(in crate::remote) fn required_server_revision(&self) -> Revision {
        self.pass.as_ref().map_or(self.known, |(pass_revision, _)| *pass_revision)
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.services.values().flat_map(|service| &service.nodes).map(|(_, row)| row.len()).sum()
    }

    pub(super) fn is_changed_by(&self, page: &PrefetchPage) -> bool {
        page.revision != self.known || self.pass.is_some()
    }

    /// Applies one server response with changed services. Returns `false` if the stored services
    /// then do not match the server's checksum, which is verified only if the update fits into a
    /// single response.
    pub(in crate::remote) fn apply_page_and_verify_checksum(&mut self, page: PrefetchPage) -> bool {
        let is_only_page = self.pass.is_none() && page.next.is_none();
        let pass_revision =
            self.pass.take().map_or(page.revision, |(pass_revision, _)| pass_revision);
        for change in page.services {
            self.services.entry(change.name.clone()).or_default().apply(change);
        }
        if let Some(all) = page.all {
            let all: BTreeSet<ServiceName> = all.into_iter().collect();
            self.services.retain(|name, _| all.contains(name));
        }
        match page.next {
            Some(cursor) => self.pass = Some((pass_revision, cursor)),
            None => self.known = pass_revision,
        }
        !is_only_page
            || hash_service_revisions(self.services.values().map(|it| it.revision)) == page.checksum
    }

    /// Returns whether all services have been fetched, and `name` was not among them.
    pub(in crate::remote) fn is_known_absent(&self, name: &ServiceName) -> bool {
        self.known != Revision(0) && !self.services.contains_key(name)
    }

    /// Returns a revision up to which the stored data of a service includes every change, or `None`
    /// if the service is not stored.
    pub(in crate::remote) fn service_revision(&self, name: &ServiceName) -> Option<Revision> {
        Some(self.services.get(name)?.revision.min(self.known).max(Revision(1)))
    }

    /// Deserializes a prefetched service into an `Excerpt`, so that it can be cached as if a server
    /// had just sent it.
    pub(in crate::remote) fn decode_service(&self, name: &ServiceName) -> Option<Excerpt> {
        let rows = self.services.get(name)?.nodes.iter();
        let nodes = rows.map(|(_, row)| decode_message(row).ok()).collect::<Option<Vec<_>>>()?;
        let revision = self.service_revision(name)?;
        (!nodes.is_empty()).then(|| Excerpt { revision, nodes, ..Excerpt::default() })
    }

    /// Looks up a node among the prefetched services. The result contains only the instances of the
    /// first service found on that node.
    pub(in crate::remote) fn decode_node(&self, name: &NodeName) -> Option<NodeExcerpt> {
        self.services.values().find_map(|service| {
            let index = service.nodes.binary_search_by(|(node, _)| node.cmp(name)).ok()?;
            decode_message(&service.nodes.get(index)?.1).ok()
        })
    }
}

impl PrefetchedService {
    fn apply(&mut self, change: ServiceDelta) {
        let mut nodes: BTreeMap<NodeName, Bytes> = self.nodes.drain(..).collect();
        nodes.extend(change.changed);
        self.revision = change.revision;
        self.nodes = match change.all {
            Some(all) => all.iter().filter_map(|name| nodes.remove_entry(name)).collect(),
            None => nodes.into_iter().collect(),
        };
        self.nodes.shrink_to_fit();
    }
}
