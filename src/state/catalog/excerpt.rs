//! Builds the data that a server sends to a client agent's cache. An `Excerpt` is all catalog data
//! about one service, node or token.

use std::sync::Arc;

use bytes::Bytes;
use lictor_base::model::check::Check;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::node::Node;
use lictor_base::model::number::Revision;
use lictor_base::model::service::Service;
use lictor_base::util::redact::redact_urls;
use serde::{Deserialize, Serialize};

use crate::acl::TokenGrants;
use crate::acl::stored::SecretHash;
use crate::catalog::delta::InstanceDelta;
use crate::catalog::digest::Digest;
use crate::catalog::state::{Catalog, Instance, NodeEntry, ServiceEntry};

/// Identifies a service, node or token that a client agent caches. This type is part of the RPC
/// protocol: variants may be added, but an older server rejects a request that uses them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExcerptKey {
    /// All instances of a service, with their nodes and checks. Check output, notes, definitions
    /// and settings are omitted.
    Service(ServiceName),
    /// A node with all its services and checks.
    Node(NodeName),
    /// The grants of the token with this secret.
    Token(SecretHash),
}

/// The catalog data about one service, node or token, which a server sends to a client agent for
/// caching.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Excerpt {
    /// The revision at which the service, node or token last changed.
    pub revision: Revision,
    /// The requested node, or the nodes with instances of the requested service, ordered by name.
    /// Empty if the service or node does not exist.
    #[serde(default)]
    pub nodes: Vec<NodeExcerpt>,
    /// Nodes that still have instances of the service, but are left out of `nodes` because the
    /// client agent's cached data for them is current.
    #[serde(default)]
    pub unchanged: Vec<NodeName>,
    /// The compressed `nodes` of a large service, which may be older than `revision`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub packed: Option<Bytes>,
    /// Updates `packed`, or else the agent's copy. `nodes` and `unchanged` are then empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delta: Option<InstanceDelta>,
    /// The digest of the whole service or node at `revision`. A token has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<Digest>,
    /// If a token was requested, its grants. `None` if no token has the secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grants: Option<Arc<TokenGrants>>,
    /// Whether the service or node has too much data for a client agent to cache. If so, `nodes` is
    /// empty.
    #[serde(default)]
    pub is_too_large: bool,
    /// Whether the catalog was restored from a snapshot after the revision that the agent has
    /// cached.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_restore: bool,
}

/// One node as sent to a client agent's cache: with all its services and checks if the node was
/// requested, or only with those of the requested service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeExcerpt {
    pub node: Arc<Node>,
    #[serde(default)]
    pub services: Vec<Arc<Service>>,
    /// The node's own checks and the checks of the instances in `services`.
    #[serde(default)]
    pub checks: Vec<Arc<Check>>,
}

impl Catalog {
    /// Returns the revision at which the service, node or token identified by `key` last changed.
    ///
    /// The result is at least 1, because a client agent sends 0 to mean that it has nothing cached.
    /// Returning 1 hides no change: that Raft log entry holds the cluster membership, never a
    /// command.
    #[must_use]
    pub fn revision_for_cache_key(&self, key: &ExcerptKey) -> Revision {
        let revision = match key {
            ExcerptKey::Service(name) => self.service_revision(name.folded()),
            ExcerptKey::Node(name) => self.node_revision(name.folded()),
            ExcerptKey::Token(secret) => self.token_grants_revision(*secret).unwrap_or_default(),
        };
        revision.max(Revision(1))
    }

    /// Collects the data of one service, node or token for a client agent's cache.
    /// `cached_revision` is the revision that the agent already has, or 0 for none.
    #[must_use]
    pub fn collect_for_client_cache(&self, key: &ExcerptKey, cached_revision: Revision) -> Excerpt {
        let revision = self.revision_for_cache_key(key);
        // Unchanged nodes can be omitted only if `cached_revision` belongs to this catalog's
        // history. It does not if it predates a restore, which can bring back older data, or if it
        // is too high, as after the cluster was rebuilt. Send everything in those cases.
        let restored = self.table_revisions().restored;
        let is_comparable = restored <= cached_revision && cached_revision <= revision;
        let follows_restore = cached_revision != Revision(0) && cached_revision < restored;
        let cached_revision = if is_comparable { cached_revision } else { Revision(0) };
        let mut excerpt = Excerpt { revision, follows_restore, ..Excerpt::default() };
        match key {
            ExcerptKey::Service(name) => {
                if let Some(service) = self.service(name.folded()) {
                    let is_changed =
                        |node: &NodeName| self.has_node_changed_since(node, cached_revision);
                    excerpt.nodes.extend(service.instances_by_node(is_changed));
                    excerpt
                        .unchanged
                        .extend(service.node_names().filter(|it| !is_changed(it)).cloned());
                }
            }
            ExcerptKey::Node(name) => {
                excerpt.nodes.extend(self.node(name.folded()).map(node_with_services_and_checks));
            }
            ExcerptKey::Token(secret) => excerpt.grants = self.grants_for_secret(*secret),
        }
        excerpt
    }

    /// Returns whether a node, its services or its checks changed after `cached_revision`, which
    /// is 0 if nothing is cached.
    #[must_use]
    pub fn has_node_changed_since(&self, node: &NodeName, cached_revision: Revision) -> bool {
        cached_revision == Revision(0) || cached_revision < self.node_revision(node.folded())
    }
}

impl ServiceEntry {
    /// Returns the distinct nodes that have an instance of this service, ordered by name.
    pub fn node_names(&self) -> impl Iterator<Item = &NodeName> {
        let mut last = None;
        let names = self.instances.keys().map(|(name, _)| name);
        names.filter(move |name| last.replace(*name) != Some(*name))
    }

    /// Returns the instances grouped by node, for the nodes that `is_wanted` accepts.
    pub fn instances_by_node(
        &self,
        is_wanted: impl Fn(&NodeName) -> bool,
    ) -> impl Iterator<Item = NodeExcerpt> {
        let wanted = self.instances.iter().filter(move |((name, _), _)| is_wanted(name));
        group_by_node(wanted.map(|(_, instance)| instance))
    }
}

/// `instances` must be ordered by node.
pub(in crate::catalog) fn group_by_node<'a>(
    instances: impl Iterator<Item = &'a Arc<Instance>>,
) -> impl Iterator<Item = NodeExcerpt> {
    let mut instances = instances.peekable();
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

fn node_with_services_and_checks(entry: &Arc<NodeEntry>) -> NodeExcerpt {
    NodeExcerpt {
        node: Arc::clone(&entry.node),
        services: entry.services.values().cloned().collect(),
        checks: entry.checks.values().map(hide_definition_secrets).collect(),
    }
}

/// Only servers run external checks, so a client agent has no use for their credentials.
fn hide_definition_secrets(check: &Arc<Check>) -> Arc<Check> {
    let Some(definition) = &check.definition else { return Arc::clone(check) };
    Arc::new(Check {
        definition: Some(Box::new(definition.without_secrets())),
        output: redact_urls(&check.output).into_owned(),
        ..Check::clone(check)
    })
}

/// Strips a check's output, notes, definition and settings. They make up most of its size, and only
/// users and the node's own agent read them. A text that marks the check's cause remains.
pub(in crate::catalog) fn strip_check_details(check: &Arc<Check>) -> Arc<Check> {
    if check.output.is_empty()
        && check.notes.is_empty()
        && check.definition.is_none()
        && check.settings.is_none()
    {
        return Arc::clone(check);
    }
    let (output, notes, definition, settings) = Default::default();
    let stripped = Check { output, notes, definition, settings, ..Check::clone(check) };
    if stripped.cause() == check.cause() { Arc::new(stripped) } else { Arc::clone(check) }
}
