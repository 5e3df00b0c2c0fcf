//! Excerpts that servers told → the catalog of an agent that is no server. Pure.
//!
//! Excerpts overlap: a node may be in those of several services, and in its own. Servers may tell them at different
//! revisions, and of two that contradict each other the newer one is right.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lictor_base::model::check::Check;
use lictor_base::model::limits::EXCERPT_NODES_MAX;
use lictor_base::model::name::{NodeName, ServiceId};
use lictor_base::model::number::Revision;
use lictor_base::model::service::Service;
use lictor_base::model::time::Now;
use lictor_state::acl::TokenGrants;
use lictor_state::catalog::excerpt::NodeExcerpt;
use lictor_state::catalog::reply::Changes;
use lictor_state::catalog::view::{AccessFlag, ExcerptSet};
use lictor_state::catalog::{Catalog, Excerpt, ExcerptKey, View, apply};

/// The excerpts that an agent holds, and the catalog that is made of them.
#[derive(Default)]
pub struct ExcerptStore {
    catalog: Catalog,
    names: ExcerptSet,
    entries: BTreeMap<ExcerptKey, CachedExcerpt>,
}

/// An excerpt as the agent holds it.
struct CachedExcerpt {
    /// When something of it last changed, by the servers' count.
    revision: Revision,
    nodes: BTreeMap<NodeName, NodeExcerpt>,
    /// What a token grants.
    grants: Option<Arc<TokenGrants>>,
    /// Whether somebody asked for it since `asked_at`.
    accessed: AccessFlag,
    accessed_at: Now,
}

impl ExcerptStore {
    /// Puts an excerpt in the place of the one that had the revision `known`; zero for any. Nothing if that was replaced
    /// meanwhile: what is unchanged in the new one is not known then.
    pub fn put(
        &mut self,
        key: &ExcerptKey,
        base: Revision,
        excerpt: Excerpt,
        now: Now,
    ) -> Option<Changes> {
        if base != Revision(0) && self.revision(key) != base {
            return None;
        }
        let cached = self.entries.entry(key.clone()).or_insert_with(|| {
            let accessed = AccessFlag::default();
            self.names.insert(key, &accessed);
            CachedExcerpt {
                revision: Revision(0),
                nodes: BTreeMap::new(),
                grants: None,
                accessed,
                accessed_at: now,
            }
        });
        let mut before = std::mem::take(&mut cached.nodes);
        cached.revision = excerpt.revision;
        cached.grants = excerpt.grants;
        cached.nodes.extend(excerpt.unchanged.iter().filter_map(|name| before.remove_entry(name)));
        let mut touched: BTreeSet<NodeName> = before.into_keys().collect();
        for node in excerpt.nodes {
            touched.insert(node.node.name.clone());
            cached.nodes.insert(node.node.name.clone(), node);
        }
        let mut changes = self.rebuild_nodes(&touched, excerpt.revision);
        changes.merge(self.rebuild_grants(key));
        Some(changes)
    }

    /// Lets an excerpt go.
    pub(super) fn remove(&mut self, key: &ExcerptKey) -> Changes {
        let Some(removed) = self.entries.remove(key) else { return Changes::default() };
        self.names.remove(key);
        let mut changes = self.rebuild_nodes(&removed.nodes.into_keys().collect(), Revision(0));
        changes.merge(self.rebuild_grants(key));
        changes
    }

    /// The revision of the excerpt that is held; zero where none is.
    pub(super) fn revision(&self, key: &ExcerptKey) -> Revision {
        self.entries.get(key).map_or(Revision(0), |cached| cached.revision)
    }

    /// Makes every excerpt older than anything that a server sends, because revisions of two clusters are not comparable.
    pub(super) fn make_provisional(&mut self) {
        self.entries.values_mut().for_each(|cached| cached.revision = PROVISIONAL);
    }

    /// Whether the servers have not confirmed an excerpt. They use the same revision for one that was always empty.
    pub(super) fn is_provisional(&self, key: &ExcerptKey) -> bool {
        let cached = self.entries.get(key).filter(|cached| cached.revision == PROVISIONAL);
        cached.is_some_and(|cached| !cached.nodes.is_empty() || cached.grants.is_some())
    }

    /// The revision to report to a server; zero asks for the whole excerpt.
    pub(super) fn confirmed_revision(&self, key: &ExcerptKey) -> Revision {
        if self.is_provisional(key) { Revision(0) } else { self.revision(key) }
    }

    /// Whether something that is held about the nodes of an excerpt is newer than the catalog that the excerpt is from.
    pub(super) fn has_newer_than(&self, excerpt: &Excerpt, catalog: Revision) -> bool {
        let is_newer = |node: &NodeExcerpt| {
            let name = &node.node.name;
            let node_excerpt = self.revision(&ExcerptKey::Node(name.clone()));
            let reported = self.entries.values().filter(|cached| cached.nodes.contains_key(name));
            catalog
                < reported.map(|cached| cached.revision).max().unwrap_or_default().max(node_excerpt)
        };
        // A server that does not say its revision is believed.
        catalog != Revision(0) && excerpt.nodes.iter().any(is_newer)
    }

    /// All that are held, with their revisions.
    pub(super) fn revisions(&self) -> impl Iterator<Item = (&ExcerptKey, Revision)> {
        self.entries.iter().map(|(key, cached)| (key, cached.revision))
    }

    /// All that are held, as a server would tell them.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&ExcerptKey, Excerpt)> {
        self.entries.iter().map(|(key, cached)| {
            let nodes = cached.nodes.values().cloned().collect();
            let grants = cached.grants.clone();
            (key, Excerpt { revision: cached.revision, nodes, grants, ..Excerpt::default() })
        })
    }

    /// What there is to publish.
    #[must_use]
    pub fn view(&self) -> View {
        View::from_excerpts(self.catalog.clone(), self.names.clone())
    }

    /// Notes which excerpts were asked for until now. Whoever keeps answers looks at a new View before the next one, so
    /// that excerpts which are still asked for are marked again.
    pub(super) fn record_accesses(&mut self, now: Now) {
        for cached in self.entries.values_mut().filter(|cached| cached.accessed.take()) {
            cached.accessed_at = now;
        }
        self.rebuild_nodes(&BTreeSet::new(), Revision(0));
    }

    /// Whether some have to go, because of `most` that there may be, or of their nodes.
    pub(super) fn is_over_capacity(&self, capacity: usize) -> bool {
        let nodes = self.entries.values().map(|cached| cached.nodes.len()).sum::<usize>();
        capacity < self.entries.len() || EXCERPT_NODES_MAX < nodes
    }

    /// The one that nobody has asked for the longest, among those that `may_go`, and when somebody last did.
    pub(super) fn least_recently_used(
        &self,
        can_evict: impl Fn(&ExcerptKey) -> bool,
    ) -> Option<(ExcerptKey, Now)> {
        let (key, cached) = self
            .entries
            .iter()
            .filter(|(key, _)| can_evict(key))
            .min_by_key(|(_, cached)| (cached.accessed.is_set(), cached.accessed_at))?;
        Some((key.clone(), cached.accessed_at))
    }

    /// Brings nodes in the catalog up to date with all excerpts.
    fn rebuild_nodes(&mut self, touched: &BTreeSet<NodeName>, reported: Revision) -> Changes {
        // Above all before it: a cached answer holds for as long as its revision does, and the news of one revision may
        // arrive in two excerpts.
        let last = self.catalog.tables().applied;
        let revision = reported.max(Revision(last.0 + 1));
        let mut changes = Changes::default();
        for name in touched {
            let after = self.merge_node(name);
            changes.merge(apply::put_node_excerpt(
                &mut self.catalog,
                revision,
                name,
                after.as_ref(),
            ));
        }
        if touched.is_empty() {
            apply::advance_revision(&mut self.catalog, revision);
        }
        changes
    }

    /// Brings what a token grants in the catalog up to date, if the key is one's.
    fn rebuild_grants(&mut self, key: &ExcerptKey) -> Changes {
        let ExcerptKey::Token(secret) = key else { return Changes::default() };
        let grants = self.entries.get(key).and_then(|cached| cached.grants.as_ref());
        let revision = self.catalog.tables().applied;
        apply::put_cached_grants(&mut self.catalog, revision, *secret, grants)
    }

    /// What all excerpts say of a node together.
    fn merge_node(&self, name: &NodeName) -> Option<NodeExcerpt> {
        let reported = || {
            let reported = self.entries.iter();
            reported
                .filter_map(|(key, cached)| Some((key, cached.revision, cached.nodes.get(name)?)))
        };
        let node_key = ExcerptKey::Node(name.clone());
        let node_excerpt = self.entries.get(&node_key).and_then(|cached| cached.nodes.get(name));
        let (_, newest_revision, newest) = reported().max_by_key(|(_, revision, _)| *revision)?;
        if node_excerpt.is_none() && newest_revision < self.revision(&node_key) {
            return None;
        }
        let mut services: BTreeMap<&ServiceId, (Revision, &NodeExcerpt, &Arc<Service>)> =
            BTreeMap::new();
        for (key, revision, node) in reported() {
            for service in &node.services {
                // What else tells of this service on this node.
                let other = match key {
                    ExcerptKey::Service(_) | ExcerptKey::Token(_) => self.revision(&node_key),
                    ExcerptKey::Node(_) => {
                        self.revision(&ExcerptKey::Service(service.name.clone()))
                    }
                };
                let base = services.get(&service.id).map_or(Revision(0), |(base, ..)| *base);
                if other <= revision && base <= revision {
                    services.insert(&service.id, (revision, node, service));
                }
            }
        }
        let node_checks = newest.checks.iter().filter(|check| check.service.is_none());
        let service_checks = services.iter().flat_map(|(id, (_, node, _))| {
            let belongs_to_service = |check: &&Arc<Check>| {
                check.service.as_ref().is_some_and(|service| service.id == **id)
            };
            node.checks.iter().filter(belongs_to_service)
        });
        Some(NodeExcerpt {
            node: Arc::clone(&newest.node),
            checks: node_checks
                .chain(service_checks)
                .map(|check| with_check_details(check, node_excerpt))
                .collect(),
            services: services.values().map(|(_, _, service)| Arc::clone(service)).collect(),
        })
    }
}

/// A check with its texts, which only the excerpt of its node has.
fn with_check_details(check: &Arc<Check>, node_excerpt: Option<&NodeExcerpt>) -> Arc<Check> {
    let full = node_excerpt
        .and_then(|node_excerpt| node_excerpt.checks.iter().find(|full| full.id == check.id));
    let Some(full) = full else { return Arc::clone(check) };
    if full.modify_revision == check.modify_revision {
        return Arc::clone(full);
    }
    let Check { notes, output, definition, .. } = (**full).clone();
    Arc::new(Check { notes, output, definition, ..(**check).clone() })
}

/// No write has this revision: the first log entry lists the servers.
const PROVISIONAL: Revision = Revision(1);

#[cfg(test)]
mod tests;
