//! Defines `View`, the immutable version of the catalog that queries read. On a server it is
//! complete; on a client agent it contains only cached services, nodes and tokens.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use imbl::{OrdMap, OrdSet};
use lictor_base::model::check::Check;
use lictor_base::model::name::{NodeName, ServiceId, ServiceName};
use lictor_base::model::number::Revision;

use crate::acl::stored::SecretHash;
use crate::catalog::change_stamps::ChangeStamps;
use crate::catalog::excerpt::ExcerptKey;
use crate::catalog::state::{Catalog, NodeEntry, ServiceIndex};

/// An immutable version of the catalog, which all readers share until the next one replaces it.
#[derive(Clone, Debug, Default)]
pub struct View {
    pub(in crate::catalog) catalog: Catalog,
    /// On a client agent, the instances on the nodes of `catalog`. Its own index has the cached
    /// services instead.
    pub(in crate::catalog) instances_of_nodes: ServiceIndex,
    coverage: ViewCoverage,
    /// Set when the view is published.
    pub stamps: ChangeStamps,
    overlay_id: u64,
    /// The services that an overlay has changed. See `apply/overlay.rs`.
    pub(in crate::catalog) overlaid_services: BTreeSet<ServiceName>,
}

/// How much of the cluster's state a view contains.
#[derive(Clone, Debug, Default)]
enum ViewCoverage {
    /// No state has been loaded yet.
    #[default]
    Unready,
    Complete,
    /// Only the services, nodes and tokens that a client agent has cached.
    Excerpts(ExcerptSet),
}

/// The services, nodes and tokens that a client agent has cached, each with a flag that records
/// whether a query has read it recently.
#[derive(Clone, Debug, Default)]
pub struct ExcerptSet {
    services: OrdMap<ServiceName, AccessFlag>,
    nodes: OrdMap<NodeName, AccessFlag>,
    tokens: OrdMap<SecretHash, AccessFlag>,
    /// The services that may have instances which this agent does not know.
    incomplete_services: OrdSet<ServiceName>,
}

/// Records that a query has read a service, node or token in a client agent's cache, so that unused
/// entries can be evicted. Clones share the same flag.
#[derive(Clone, Debug, Default)]
pub struct AccessFlag(Arc<AtomicBool>);

impl View {
    /// Creates a view of the cluster's complete catalog.
    #[must_use]
    pub fn new(catalog: Catalog) -> Self {
        Self::with_coverage(catalog, ViewCoverage::Complete)
    }

    /// Creates an empty placeholder view, which must not be used to answer queries.
    #[must_use]
    pub fn not_ready() -> Self {
        Self::default()
    }

    /// Creates a view of a client agent's cache. It can answer queries only about the services,
    /// nodes and tokens listed in `excerpts`.
    pub(in crate::catalog) fn from_client_cache(
        mut nodes: Catalog,
        services: ServiceIndex,
        excerpts: ExcerptSet,
    ) -> Self {
        let instances_of_nodes = std::mem::replace(&mut nodes.services, services);
        Self { instances_of_nodes, ..Self::with_coverage(nodes, ViewCoverage::Excerpts(excerpts)) }
    }

    /// Returns a catalog in which the services have exactly the instances on the nodes, so that a
    /// command can be applied to it. A client agent's view has no such guarantee, because its services
    /// and its nodes are cached separately.
    #[must_use]
    pub fn catalog_of_nodes(&self) -> Catalog {
        let mut catalog = self.catalog.clone();
        if !self.has_entire_catalog() {
            catalog.services = self.instances_of_nodes.clone();
        }
        catalog
    }

    /// Returns the checks of a node that apply to one of its instances, or else to all, ordered by ID.
    #[must_use]
    pub fn checks_for_instance<'a>(
        &'a self,
        entry: &'a NodeEntry,
        id: Option<&ServiceId>,
    ) -> Vec<&'a Arc<Check>> {
        let index = if self.has_entire_catalog() {
            &self.catalog.services
        } else {
            &self.instances_of_nodes
        };
        let instance = id.and_then(|id| entry.services.get(id)).and_then(|service| {
            index.get(&service.name)?.instances.get(&(entry.node.name.clone(), service.id.clone()))
        });
        let own = instance.into_iter().flat_map(|it| &it.service_checks);
        let mut checks: Vec<_> = entry.node_checks.iter().chain(own).collect();
        checks.sort_by_key(|check| &check.id);
        checks
    }

    fn with_coverage(catalog: Catalog, coverage: ViewCoverage) -> Self {
        Self {
            catalog,
            instances_of_nodes: ServiceIndex::new(),
            coverage,
            stamps: ChangeStamps::default(),
            overlay_id: 0,
            overlaid_services: BTreeSet::new(),
        }
    }

    /// Returns a copy for an agent's own corrections. `id` must be unique and not zero.
    #[must_use]
    pub fn to_overlay(&self, id: u64) -> Self {
        Self { overlay_id: id, stamps: ChangeStamps::default(), ..self.clone() }
    }

    /// Returns zero unless this view is an overlay. Revisions identify data only among the views
    /// with the same ID.
    #[must_use]
    pub fn overlay_id(&self) -> u64 {
        self.overlay_id
    }

    #[must_use]
    pub fn has_overlaid_services(&self) -> bool {
        !self.overlaid_services.is_empty()
    }

    #[must_use]
    pub fn is_service_overlaid(&self, folded_name: &str) -> bool {
        self.overlaid_services.contains(folded_name)
    }

    /// Lets a client agent answer with its own instances for the overlaid services that are too new
    /// to be cached.
    pub fn cover_overlaid_services(&mut self, is_new: impl Fn(&ServiceName) -> bool) {
        let ViewCoverage::Excerpts(excerpts) = &mut self.coverage else { return };
        for name in &self.overlaid_services {
            if !excerpts.services.contains_key(name)
                && self.catalog.services.get(name).is_some_and(|it| !it.may_have_standby())
                && is_new(name)
            {
                excerpts.services.insert(name.clone(), AccessFlag::default());
                excerpts.set_incomplete(name, true);
            }
        }
    }

    /// Returns whether a client agent answers for this service without knowing all its instances.
    #[must_use]
    pub fn is_service_incomplete(&self, folded_name: &str) -> bool {
        matches!(&self.coverage, ViewCoverage::Excerpts(excerpts)
            if excerpts.incomplete_services.contains(folded_name))
    }

    /// Returns whether the view may be used to answer queries.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        !matches!(self.coverage, ViewCoverage::Unready)
    }

    /// Returns whether the view contains the cluster's entire state. If not, objects missing from
    /// it may still exist.
    #[must_use]
    pub fn has_entire_catalog(&self) -> bool {
        matches!(self.coverage, ViewCoverage::Complete)
    }

    /// Returns whether queries about this service can be answered from this view, even if the
    /// answer is that it does not exist. On a client agent, that requires a cache entry, which this
    /// marks as used.
    #[must_use]
    pub fn can_answer_for_service(&self, folded_name: &str) -> bool {
        self.can_answer_and_mark_used(|excerpts| excerpts.services.get(folded_name))
    }

    /// Returns whether queries about this node can be answered from this view, even if the answer
    /// is that it does not exist. On a client agent, that requires a cache entry, which this marks
    /// as used.
    #[must_use]
    pub fn can_answer_for_node(&self, folded_name: &str) -> bool {
        self.can_answer_and_mark_used(|excerpts| excerpts.nodes.get(folded_name))
    }

    /// Returns whether this view has the token's permissions, or knows that no token has this
    /// secret. On a client agent, that requires a cache entry, which this marks as used.
    #[must_use]
    pub fn can_resolve_token_locally(&self, secret: SecretHash) -> bool {
        self.can_answer_and_mark_used(|excerpts| excerpts.tokens.get(&secret))
    }

    fn can_answer_and_mark_used<'a>(
        &'a self,
        find: impl FnOnce(&'a ExcerptSet) -> Option<&'a AccessFlag>,
    ) -> bool {
        match &self.coverage {
            ViewCoverage::Unready => false,
            ViewCoverage::Complete => true,
            ViewCoverage::Excerpts(excerpts) => find(excerpts).inspect(|flag| flag.set()).is_some(),
        }
    }

    /// Returns the last revision applied to this view.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.catalog.table_revisions().applied
    }
}

impl ExcerptSet {
    pub fn insert(&mut self, key: &ExcerptKey, flag: &AccessFlag) {
        match key {
            ExcerptKey::Service(name) => {
                self.services.insert(name.clone(), flag.clone());
            }
            ExcerptKey::Node(name) => {
                self.nodes.insert(name.clone(), flag.clone());
            }
            ExcerptKey::Token(secret) => {
                self.tokens.insert(*secret, flag.clone());
            }
        }
    }

    pub fn set_incomplete(&mut self, service: &ServiceName, is_incomplete: bool) {
        if is_incomplete {
            self.incomplete_services.insert(service.clone());
        } else {
            self.incomplete_services.remove(service);
        }
    }

    pub fn remove(&mut self, key: &ExcerptKey) {
        match key {
            ExcerptKey::Service(name) => {
                self.services.remove(name);
                self.incomplete_services.remove(name);
            }
            ExcerptKey::Node(name) => {
                self.nodes.remove(name);
            }
            ExcerptKey::Token(secret) => {
                self.tokens.remove(secret);
            }
        }
    }
}

impl AccessFlag {
    pub fn set(&self) {
        // All query threads share this flag. Skip the store if it is already set, to avoid
        // contention on its cache line.
        if !self.is_set() {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    /// Returns whether the cached service, node or token was read since the last `take`.
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Clears the flag and returns its previous value.
    #[must_use]
    pub fn take(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

impl Deref for View {
    type Target = Catalog;
    fn deref(&self) -> &Catalog {
        &self.catalog
    }
}
