//! Keeps a server that lags behind, or that has been down, from replacing newer cached data.
//!
//! The subscription covers all cached entries, so it requires the highest revision that has changed
//! the cache. A first fetch may use any server, unless the agent has newer data about that name.

use lictor_base::model::number::Revision;
use lictor_state::catalog::ExcerptKey;

use crate::remote::message::SubscribeResponse;
use crate::remote::state::CatalogCacheState;

/// The result of comparing a server's complete data for a key with what the agent already knows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ExcerptAge {
    Usable,
    Outdated,
    /// The prefetch shows that the service no longer exists.
    Deleted,
}

impl CatalogCacheState {
    /// Returns whether `response` is older than some cached data.
    fn is_ahead_of(&self, response: &SubscribeResponse) -> bool {
        response.revision < self.revision_min
    }

    /// Returns the revision that a server needs to replace the prefetched copy of a service.
    pub(super) fn prefetched_revision(&self, key: &ExcerptKey) -> Revision {
        let ExcerptKey::Service(name) = key else { return Revision(0) };
        // The copy may still come from an earlier cluster, whose revisions are unrelated.
        let changed = self.prefetcher.store.last_change_of(name);
        changed.map_or(Revision(0), |it| it.min(self.revision_min).max(Revision(1)))
    }

    pub(super) fn compare_with_known_data(
        &self,
        key: &ExcerptKey,
        response: &SubscribeResponse,
    ) -> ExcerptAge {
        if !self.is_ahead_of(response) {
            return ExcerptAge::Usable;
        }
        let server = response.revision;
        let store = &self.prefetcher.store;
        let is_outdated = match key {
            _ if server < self.excerpts.revision(key) => true,
            ExcerptKey::Token(_) => self.excerpts.revision(key) != Revision(0),
            ExcerptKey::Node(name) => store.has_node_newer_than(name, server),
            ExcerptKey::Service(name) => {
                let nodes = self.excerpts.view().catalog_of_nodes();
                let local = nodes.service(name.folded());
                let is_unknown = local.is_none() && self.excerpts.revision(key) == Revision(0);
                if is_unknown && server < store.known && store.is_known_absent(name) {
                    return ExcerptAge::Deleted;
                }
                // An agent must not deny an instance that it has just registered.
                let mut instances = local.into_iter().flat_map(|it| it.instances.values());
                server < self.prefetched_revision(key)
                    || instances.any(|it| server < it.service.modify_revision)
            }
        };
        if is_outdated { ExcerptAge::Outdated } else { ExcerptAge::Usable }
    }
}
