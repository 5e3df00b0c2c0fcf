//! View: a catalog that was published and never changes again, with what is known of its age and extent.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use imbl::OrdMap;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::number::Revision;

use crate::acl::stored::SecretHash;
use crate::catalog::excerpt::ExcerptKey;
use crate::catalog::state::Catalog;

/// An immutable, published catalog.
#[derive(Clone, Debug, Default)]
pub struct View {
    catalog: Catalog,
    coverage: ViewCoverage,
}

/// How much a View shows of what a cluster agreed on.
#[derive(Clone, Debug, Default)]
enum ViewCoverage {
    /// It is the emptiness before anything is known.
    #[default]
    Unready,
    Complete,
    /// Some services and nodes, and whatever else comes with them.
    Excerpts(ExcerptSet),
}

/// The services, nodes and tokens that an agent follows, each with a mark that says whether it was asked for.
#[derive(Clone, Debug, Default)]
pub struct ExcerptSet {
    services: OrdMap<ServiceName, AccessFlag>,
    nodes: OrdMap<NodeName, AccessFlag>,
    tokens: OrdMap<SecretHash, AccessFlag>,
}

/// Set by every look at an excerpt in any View; clones are the same mark.
#[derive(Clone, Debug, Default)]
pub struct AccessFlag(Arc<AtomicBool>);

impl View {
    /// Publishes a catalog that a cluster agreed on.
    #[must_use]
    pub fn new(catalog: Catalog) -> Self {
        Self { catalog, coverage: ViewCoverage::Complete }
    }

    /// What there is before anything is known: no answer may be made of it.
    #[must_use]
    pub fn unready() -> Self {
        Self::default()
    }

    /// Publishes a catalog that was made of the excerpts with these names.
    #[must_use]
    pub fn from_excerpts(catalog: Catalog, excerpts: ExcerptSet) -> Self {
        Self { catalog, coverage: ViewCoverage::Excerpts(excerpts) }
    }

    /// Whether answers may be made of it.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        !matches!(self.coverage, ViewCoverage::Unready)
    }

    /// Whether it shows all that the cluster agreed on. If not, what it lacks may exist.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        matches!(self.coverage, ViewCoverage::Complete)
    }

    /// Whether it shows all instances of a service, by folded name, or that there are none.
    #[must_use]
    pub fn covers_service(&self, folded_name: &str) -> bool {
        self.covers(|excerpts| excerpts.services.get(folded_name))
    }

    /// Whether it shows a node with all that is on it, by folded name, or that there is none.
    #[must_use]
    pub fn covers_node(&self, folded_name: &str) -> bool {
        self.covers(|excerpts| excerpts.nodes.get(folded_name))
    }

    /// Whether it shows what the token with a secret grants, or that nobody has that.
    #[must_use]
    pub fn covers_token(&self, secret: SecretHash) -> bool {
        self.covers(|excerpts| excerpts.tokens.get(&secret))
    }

    fn covers<'a>(&'a self, find: impl FnOnce(&'a ExcerptSet) -> Option<&'a AccessFlag>) -> bool {
        match &self.coverage {
            ViewCoverage::Unready => false,
            ViewCoverage::Complete => true,
            ViewCoverage::Excerpts(excerpts) => find(excerpts).inspect(|flag| flag.set()).is_some(),
        }
    }

    /// The log position that it shows.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.catalog.tables().applied
    }
}

impl ExcerptSet {
    /// Adds a name with its mark.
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

    pub fn remove(&mut self, key: &ExcerptKey) {
        match key {
            ExcerptKey::Service(name) => {
                self.services.remove(name);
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
    /// Notes that somebody asked.
    pub fn set(&self) {
        // Threads that answer share the memory: it is written only where that changes something.
        if !self.is_set() {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    /// Whether somebody asked since the last [`AccessFlag::take`].
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Whether somebody asked; forgets it.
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
