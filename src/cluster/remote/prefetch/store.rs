//! Stores the copy of all services that a client agent prefetches for use while no server is
//! reachable. The store performs no I/O, and is restored by replaying the server responses saved in
//! the cache file.

use std::collections::{BTreeMap, BTreeSet};

use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::number::Revision;
use lictor_state::acl::CatalogRules;
use lictor_state::catalog::Excerpt;
use lictor_state::catalog::digest::Digest;
use lictor_state::catalog::excerpt::NodeExcerpt;
use serde::{Deserialize, Serialize};

use crate::remote::prefetch::page::{Cutoff, PrefetchCursor, PrefetchPage};
use crate::remote::prefetch::service::PrefetchedService;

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
    /// The services that were omitted at the revision `known`.
    pub(super) cutoff: Option<Cutoff>,
    /// The lowest cutoff among the responses of the update in progress.
    pass_cutoff: Option<Cutoff>,
    services: BTreeMap<ServiceName, PrefetchedService>,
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
        self.known = Revision(0);
        self.pass = None;
        self.cutoff = None;
        self.pass_cutoff = None;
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
        self.services.values().map(PrefetchedService::size_bytes).sum()
    }

    pub(super) fn digest(&mut self) -> Digest {
        self.services.values_mut().map(PrefetchedService::digest).sum()
    }

    pub(super) fn is_changed_by(&self, page: &PrefetchPage) -> bool {
        page.revision != self.known || self.pass.is_some() || page.cutoff != self.cutoff
    }

    pub(super) fn is_changed_beyond_revision_by(&self, page: &PrefetchPage) -> bool {
        let is_empty = page.services.is_empty() && page.all.is_none() && page.cutoff == self.cutoff;
        self.is_changed_by(page) && (!is_empty || self.pass.is_some())
    }

    /// Applies one server response with changed services. Returns `None` if it is malformed.
    pub(in crate::remote) fn apply_page(&mut self, page: PrefetchPage) -> Option<()> {
        let pass_revision =
            self.pass.take().map_or(page.revision, |(pass_revision, _)| pass_revision);
        for change in page.services {
            self.services.entry(change.name.clone()).or_default().apply(change)?;
        }
        if let Some(all) = page.all {
            let all: BTreeSet<ServiceName> = all.into_iter().collect();
            self.services.retain(|name, _| all.contains(name));
        }
        self.pass_cutoff = self.pass_cutoff.take().into_iter().chain(page.cutoff).min();
        match page.next {
            Some(cursor) => self.pass = Some((pass_revision, cursor)),
            None => (self.known, self.cutoff) = (pass_revision, self.pass_cutoff.take()),
        }
        Some(())
    }

    /// Returns whether all services have been fetched, and `name` was not among them.
    pub(in crate::remote) fn is_known_absent(&self, name: &ServiceName) -> bool {
        self.known != Revision(0) && self.cutoff.is_none() && !self.services.contains_key(name)
    }

    /// Returns the revision of a service's last change, or `None` if the service is not stored.
    pub(in crate::remote) fn last_change_of(&self, name: &ServiceName) -> Option<Revision> {
        Some(self.services.get(name)?.revision)
    }

    /// Returns whether a service that may run on the node has changed after `revision`.
    pub(in crate::remote) fn has_node_newer_than(
        &self,
        name: &NodeName,
        revision: Revision,
    ) -> bool {
        self.services.values().any(|it| revision < it.revision && it.may_have_node(name))
    }

    /// Deserializes a prefetched service into an `Excerpt`, so that it can be cached as if a server
    /// had just sent it.
    pub(in crate::remote) fn decode_service(&self, name: &ServiceName) -> Option<Excerpt> {
        let nodes: Vec<_> = self.services.get(name)?.decode()?.into_values().collect();
        // A service that spans several pages may lack the changes after `known`.
        let revision = self.last_change_of(name)?.min(self.known).max(Revision(1));
        (!nodes.is_empty()).then(|| Excerpt { revision, nodes, ..Excerpt::default() })
    }

    /// Looks up a node among the prefetched services. The result contains only the instances of the
    /// smallest service on that node.
    pub(in crate::remote) fn decode_node(&self, name: &NodeName) -> Option<NodeExcerpt> {
        let mut services: Vec<_> =
            self.services.values().filter(|it| it.may_have_node(name)).collect();
        services.sort_by_cached_key(|it| it.size_bytes());
        services.into_iter().find_map(|it| it.decode()?.remove(name))
    }
}
