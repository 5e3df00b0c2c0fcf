//! Catalog → an excerpt about one service or node, for an agent that has no catalog of its own.

use std::sync::Arc;

use lictor_base::model::check::Check;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::node::Node;
use lictor_base::model::number::Revision;
use lictor_base::model::service::Service;
use serde::{Deserialize, Serialize};

use crate::acl::TokenGrants;
use crate::acl::stored::SecretHash;
use crate::catalog::state::{Catalog, NodeEntry, ServiceEntry};

/// What an excerpt is about. Agents and servers of other versions exchange it: variants may be added, and an older server
/// refuses them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExcerptKey {
    /// All instances of a service, with their nodes and checks. Texts of the checks are left out.
    Service(ServiceName),
    /// A node with all that is on it.
    Node(NodeName),
    /// What the token with this secret grants.
    Token(SecretHash),
}

/// What a catalog says of a service, node or token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Excerpt {
    /// When something of it last changed.
    pub revision: Revision,
    /// The nodes that it is on, by name; none where it does not exist.
    #[serde(default)]
    pub nodes: Vec<NodeExcerpt>,
    /// Further ones, that are as they were in the excerpt which the agent has.
    #[serde(default)]
    pub unchanged: Vec<NodeName>,
    /// What a token grants; nothing where nobody has the secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grants: Option<Arc<TokenGrants>>,
    /// Whether it is too large to be followed, and the nodes were left out.
    #[serde(default)]
    pub is_too_large: bool,
}

/// A node, as far as an excerpt is about it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeExcerpt {
    pub node: Arc<Node>,
    #[serde(default)]
    pub services: Vec<Arc<Service>>,
    /// Checks of the machine and of these instances.
    #[serde(default)]
    pub checks: Vec<Arc<Check>>,
}

impl Catalog {
    /// When that which an excerpt is about last changed. At least 1, since zero is for an agent that has no excerpt,
    /// and the log begins with the names of the servers: no Command has revision 1.
    #[must_use]
    pub fn excerpt_revision(&self, key: &ExcerptKey) -> Revision {
        let revision = match key {
            ExcerptKey::Service(name) => self.service_revision(name.folded()),
            ExcerptKey::Node(name) => self.node_revision(name.folded()),
            ExcerptKey::Token(secret) => self.grants_revision(*secret),
        };
        revision.max(Revision(1))
    }

    /// Makes an excerpt for an agent that has the one of revision `known`; zero for one that has none.
    #[must_use]
    pub fn excerpt(&self, key: &ExcerptKey, cached_revision: Revision) -> Excerpt {
        let revision = self.excerpt_revision(key);
        // A restore replaces everything, also by what is older, and a cluster that began anew counts from the start.
        let is_comparable =
            self.tables().restored <= cached_revision && cached_revision <= revision;
        let cached_revision = if is_comparable { cached_revision } else { Revision(0) };
        let mut excerpt = Excerpt { revision, ..Excerpt::default() };
        match key {
            ExcerptKey::Service(name) => {
                if let Some(service) = self.service(name.folded()) {
                    let is_changed = |node: &NodeName| self.has_node_changed(node, cached_revision);
                    excerpt.nodes.extend(service.node_excerpts(is_changed));
                    excerpt
                        .unchanged
                        .extend(service.node_names().filter(|it| !is_changed(it)).cloned());
                }
            }
            ExcerptKey::Node(name) => {
                excerpt.nodes.extend(self.node(name.folded()).map(full_node_excerpt));
            }
            ExcerptKey::Token(secret) => excerpt.grants = self.grants_for_secret(*secret),
        }
        excerpt
    }

    /// Whether anything on a node was added, changed or removed after revision `known`.
    #[must_use]
    pub fn has_node_changed(&self, node: &NodeName, cached_revision: Revision) -> bool {
        cached_revision < self.node_revision(node.folded())
    }
}

impl ServiceEntry {
    /// The nodes that have an instance, in order.
    pub fn node_names(&self) -> impl Iterator<Item = &NodeName> {
        let mut last = None;
        let names = self.instances.keys().map(|(name, _)| name);
        names.filter(move |name| last.replace(*name) != Some(*name))
    }

    /// The instances grouped by node, for the nodes that `is_wanted` accepts.
    pub fn node_excerpts(
        &self,
        is_wanted: impl Fn(&NodeName) -> bool,
    ) -> impl Iterator<Item = NodeExcerpt> {
        let wanted = self.instances.iter().filter(move |((name, _), _)| is_wanted(name));
        let mut instances = wanted.map(|(_, instance)| instance).peekable();
        std::iter::from_fn(move || {
            let first = *instances.peek()?;
            let mut excerpt = NodeExcerpt {
                node: Arc::clone(&first.node),
                services: Vec::new(),
                checks: first.node_checks.iter().map(strip_check_details).collect(),
            };
            while let Some(next) = instances.next_if(|next| next.node.name == first.node.name) {
                excerpt.services.push(Arc::clone(&next.service));
                excerpt.checks.extend(next.service_checks.iter().map(strip_check_details));
            }
            Some(excerpt)
        })
    }
}

fn full_node_excerpt(entry: &Arc<NodeEntry>) -> NodeExcerpt {
    NodeExcerpt {
        node: Arc::clone(&entry.node),
        services: entry.services.values().cloned().collect(),
        checks: entry.checks.values().cloned().collect(),
    }
}

/// A check without what only people and the node's own agent read: that is most of its bytes.
fn strip_check_details(check: &Arc<Check>) -> Arc<Check> {
    if check.output.is_empty() && check.notes.is_empty() && check.definition.is_none() {
        return Arc::clone(check);
    }
    let mut check = (**check).clone();
    (check.output, check.notes, check.definition) = (String::new(), String::new(), None);
    Arc::new(check)
}
