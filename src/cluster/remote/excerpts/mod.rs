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
pub struct Excerpts {
    catalog: Catalog,
    names: ExcerptSet,
    held: BTreeMap<ExcerptKey, HeldExcerpt>,
}

/// An excerpt as the agent holds it.
struct HeldExcerpt {
    /// When something of it last changed, by the servers' count.
    revision: Revision,
    nodes: BTreeMap<NodeName, NodeExcerpt>,
    /// What a token grants.
    grants: Option<Arc<TokenGrants>>,
    /// Whether somebody asked for it since `asked_at`.
    mark: AccessFlag,
    asked_at: Now,
}

impl Excerpts {
    /// Puts an excerpt in the place of the one that had the revision `known`; zero for any. Nothing if that was replaced
    /// meanwhile: what is unchanged in the new one is not known then.
    pub fn put(
        &mut self,
        key: &ExcerptKey,
        known: Revision,
        excerpt: Excerpt,
        now: Now,
    ) -> Option<Changes> {
        if known != Revision(0) && self.revision(key) != known {
            return None;
        }
        let held = self.held.entry(key.clone()).or_insert_with(|| {
            let mark = AccessFlag::default();
            self.names.insert(key, &mark);
            HeldExcerpt {
                revision: Revision(0),
                nodes: BTreeMap::new(),
                grants: None,
                mark,
                asked_at: now,
            }
        });
        let mut before = std::mem::take(&mut held.nodes);
        held.revision = excerpt.revision;
        held.grants = excerpt.grants;
        held.nodes.extend(excerpt.unchanged.iter().filter_map(|name| before.remove_entry(name)));
        let mut touched: BTreeSet<NodeName> = before.into_keys().collect();
        for node in excerpt.nodes {
            touched.insert(node.node.name.clone());
            held.nodes.insert(node.node.name.clone(), node);
        }
        let mut changes = self.settle(&touched, excerpt.revision);
        changes.merge(self.settle_grants(key));
        Some(changes)
    }

    /// Lets an excerpt go.
    pub(super) fn remove(&mut self, key: &ExcerptKey) -> Changes {
        let Some(removed) = self.held.remove(key) else { return Changes::default() };
        self.names.remove(key);
        let mut changes = self.settle(&removed.nodes.into_keys().collect(), Revision(0));
        changes.merge(self.settle_grants(key));
        changes
    }

    /// The revision of the excerpt that is held; zero where none is.
    pub(super) fn revision(&self, key: &ExcerptKey) -> Revision {
        self.held.get(key).map_or(Revision(0), |held| held.revision)
    }

    /// Makes every excerpt older than anything that a server sends, because revisions of two clusters are not comparable.
    pub(super) fn make_provisional(&mut self) {
        self.held.values_mut().for_each(|held| held.revision = PROVISIONAL);
    }

    /// Whether the servers have not confirmed an excerpt. They use the same revision for one that was always empty.
    pub(super) fn is_provisional(&self, key: &ExcerptKey) -> bool {
        let held = self.held.get(key).filter(|held| held.revision == PROVISIONAL);
        held.is_some_and(|held| !held.nodes.is_empty() || held.grants.is_some())
    }

    /// The revision to report to a server; zero asks for the whole excerpt.
    pub(super) fn confirmed_revision(&self, key: &ExcerptKey) -> Revision {
        if self.is_provisional(key) { Revision(0) } else { self.revision(key) }
    }

    /// Whether something that is held about the nodes of an excerpt is newer than the catalog that the excerpt is from.
    pub(super) fn know_more(&self, excerpt: &Excerpt, catalog: Revision) -> bool {
        let is_newer = |node: &NodeExcerpt| {
            let name = &node.node.name;
            let own = self.revision(&ExcerptKey::Node(name.clone()));
            let told = self.held.values().filter(|held| held.nodes.contains_key(name));
            catalog < told.map(|held| held.revision).max().unwrap_or_default().max(own)
        };
        // A server that does not say its revision is believed.
        catalog != Revision(0) && excerpt.nodes.iter().any(is_newer)
    }

    /// All that are held, with their revisions.
    pub(super) fn revisions(&self) -> impl Iterator<Item = (&ExcerptKey, Revision)> {
        self.held.iter().map(|(key, held)| (key, held.revision))
    }

    /// All that are held, as a server would tell them.
    pub(super) fn all(&self) -> impl Iterator<Item = (&ExcerptKey, Excerpt)> {
        self.held.iter().map(|(key, held)| {
            let nodes = held.nodes.values().cloned().collect();
            let grants = held.grants.clone();
            (key, Excerpt { revision: held.revision, nodes, grants, ..Excerpt::default() })
        })
    }

    /// What there is to publish.
    #[must_use]
    pub fn view(&self) -> View {
        View::from_excerpts(self.catalog.clone(), self.names.clone())
    }

    /// Notes which excerpts were asked for until now. Whoever keeps answers looks at a new View before the next one, so
    /// that excerpts which are still asked for are marked again.
    pub(super) fn note_asked(&mut self, now: Now) {
        for held in self.held.values_mut().filter(|held| held.mark.take()) {
            held.asked_at = now;
        }
        self.settle(&BTreeSet::new(), Revision(0));
    }

    /// Whether some have to go, because of `most` that there may be, or of their nodes.
    pub(super) fn are_too_many(&self, most: usize) -> bool {
        let nodes = self.held.values().map(|held| held.nodes.len()).sum::<usize>();
        most < self.held.len() || EXCERPT_NODES_MAX < nodes
    }

    /// The one that nobody has asked for the longest, among those that `may_go`, and when somebody last did.
    pub(super) fn least_asked(
        &self,
        may_go: impl Fn(&ExcerptKey) -> bool,
    ) -> Option<(ExcerptKey, Now)> {
        let (key, held) = self
            .held
            .iter()
            .filter(|(key, _)| may_go(key))
            .min_by_key(|(_, held)| (held.mark.is_set(), held.asked_at))?;
        Some((key.clone(), held.asked_at))
    }

    /// Brings nodes in the catalog up to date with all excerpts.
    fn settle(&mut self, touched: &BTreeSet<NodeName>, told: Revision) -> Changes {
        // Above all before it: a cached answer holds for as long as its revision does, and the news of one revision may
        // arrive in two excerpts.
        let last = self.catalog.tables().applied;
        let revision = told.max(Revision(last.0 + 1));
        let mut changes = Changes::default();
        for name in touched {
            let after = self.merge(name);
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
    fn settle_grants(&mut self, key: &ExcerptKey) -> Changes {
        let ExcerptKey::Token(secret) = key else { return Changes::default() };
        let grants = self.held.get(key).and_then(|held| held.grants.as_ref());
        let revision = self.catalog.tables().applied;
        apply::put_cached_grants(&mut self.catalog, revision, *secret, grants)
    }

    /// What all excerpts say of a node together.
    fn merge(&self, name: &NodeName) -> Option<NodeExcerpt> {
        let told = || {
            let told = self.held.iter();
            told.filter_map(|(key, held)| Some((key, held.revision, held.nodes.get(name)?)))
        };
        let own_key = ExcerptKey::Node(name.clone());
        let own = self.held.get(&own_key).and_then(|held| held.nodes.get(name));
        let (_, newest_revision, newest) = told().max_by_key(|(_, revision, _)| *revision)?;
        if own.is_none() && newest_revision < self.revision(&own_key) {
            return None;
        }
        let mut services: BTreeMap<&ServiceId, (Revision, &NodeExcerpt, &Arc<Service>)> =
            BTreeMap::new();
        for (key, revision, node) in told() {
            for service in &node.services {
                // What else tells of this service on this node.
                let other = match key {
                    ExcerptKey::Service(_) | ExcerptKey::Token(_) => self.revision(&own_key),
                    ExcerptKey::Node(_) => {
                        self.revision(&ExcerptKey::Service(service.name.clone()))
                    }
                };
                let known = services.get(&service.id).map_or(Revision(0), |(known, ..)| *known);
                if other <= revision && known <= revision {
                    services.insert(&service.id, (revision, node, service));
                }
            }
        }
        let of_machine = newest.checks.iter().filter(|check| check.service.is_none());
        let of_services = services.iter().flat_map(|(id, (_, node, _))| {
            let is_about = |check: &&Arc<Check>| {
                check.service.as_ref().is_some_and(|service| service.id == **id)
            };
            node.checks.iter().filter(is_about)
        });
        Some(NodeExcerpt {
            node: Arc::clone(&newest.node),
            checks: of_machine.chain(of_services).map(|check| with_texts(check, own)).collect(),
            services: services.values().map(|(_, _, service)| Arc::clone(service)).collect(),
        })
    }
}

/// A check with its texts, which only the excerpt of its node has.
fn with_texts(check: &Arc<Check>, own: Option<&NodeExcerpt>) -> Arc<Check> {
    let whole = own.and_then(|own| own.checks.iter().find(|whole| whole.id == check.id));
    let Some(whole) = whole else { return Arc::clone(check) };
    if whole.modify_revision == check.modify_revision {
        return Arc::clone(whole);
    }
    let Check { notes, output, definition, .. } = (**whole).clone();
    Arc::new(Check { notes, output, definition, ..(**check).clone() })
}

/// No write has this revision: the first log entry lists the servers.
const PROVISIONAL: Revision = Revision(1);

#[cfg(test)]
mod tests;
