//! Filters nodes and instances by the `node-meta`, `tag` and `passing` parameters.
//!
//! Check the caller's access before any filter. Otherwise the header that reports hidden items would
//! reveal whether a hidden node matches.

use std::collections::BTreeMap;
use std::sync::Arc;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::node::Node;
use lictor_base::model::number::Revision;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::state::ServiceEntry;
use lictor_state::catalog::{Instance, View};

use crate::error::ApiError;
use crate::request::inputs::ReadInputs;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeSelection {
    /// The `?node-meta=key:value` pairs, all of which a node must have. If a key is repeated, the
    /// last value applies.
    meta: BTreeMap<String, String>,
    /// Whether `?peer` requests nodes of a peered cluster. lictor has no cluster peering, so no
    /// node matches then.
    targets_peer: bool,
}

impl NodeSelection {
    /// Parses the repeatable `node-meta=key:value` parameter.
    pub(crate) fn new(call: &ReadInputs) -> Self {
        let pair = |text: &str| {
            let (key, value) = text.split_once(':').unwrap_or((text, ""));
            (key.to_owned(), value.to_owned())
        };
        let meta = call.params.all_values("node-meta").map(pair).collect();
        Self { meta, targets_peer: call.targets_peered_cluster() }
    }

    /// Returns whether the request filters nodes at all, by `?node-meta` or `?peer`.
    pub(crate) fn can_exclude_nodes(&self) -> bool {
        self.targets_peer || !self.meta.is_empty()
    }

    /// Returns the catalog changes that must wake a blocking query: `base`, plus any change to
    /// nodes if the request filters by node metadata.
    pub(crate) fn topics_to_watch(&self, base: Topic) -> Vec<Topic> {
        if self.meta.is_empty() { vec![base] } else { vec![base, Topic::Nodes] }
    }

    /// Returns the index for the response, given `base`, the revision of the listed data. With
    /// `?node-meta`, a change to any node can change the result, so the node table's revision is
    /// used if it is newer.
    pub(crate) fn revision_with_node_meta_filter(&self, base: Revision, view: &View) -> Revision {
        if self.meta.is_empty() { base } else { base.max(view.table_revisions().nodes) }
    }

    pub(crate) fn matches(&self, node: &Node) -> bool {
        !self.targets_peer && self.meta.iter().all(|(key, value)| node.meta.get(key) == Some(value))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InstanceSelection {
    nodes: NodeSelection,
    /// Case-folded tags, all of which an instance must have.
    tags: Vec<String>,
    health: HealthSelection,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HealthSelection {
    Any,
    Passing,
}

impl InstanceSelection {
    /// Parses the repeatable `node-meta` and `tag` parameters.
    pub(crate) fn new(call: &ReadInputs) -> Self {
        Self {
            nodes: NodeSelection::new(call),
            // As in Consul, an empty `tag` parameter matches no instance.
            tags: call.params.all_values("tag").map(str::to_lowercase).collect(),
            health: HealthSelection::Any,
        }
    }

    /// Returns whether the request's parameters filter instances at all, by node, tag or health.
    pub(crate) fn can_exclude_instances(&self) -> bool {
        self.nodes.can_exclude_nodes()
            || !self.tags.is_empty()
            || self.health == HealthSelection::Passing
    }

    /// Parses the `node-meta`, `tag` and `passing` parameters.
    ///
    /// # Errors
    /// Returns an error if `passing` is not a boolean.
    pub(crate) fn from_health_params(call: &ReadInputs) -> Result<Self, ApiError> {
        let health = if call.bool_param("passing")? {
            HealthSelection::Passing
        } else {
            HealthSelection::Any
        };
        Ok(Self { health, ..Self::new(call) })
    }

    /// Returns the service's instances that match the selection and that the caller may see.
    pub(crate) fn select_instances<'a>(
        &'a self,
        call: &'a ReadInputs,
        entry: Option<&'a Arc<ServiceEntry>>,
    ) -> impl Iterator<Item = &'a Arc<Instance>> {
        let instances = entry.into_iter().flat_map(|entry| entry.instances.values());
        instances.filter(|instance| call.can_see_instance(instance) && self.matches(instance))
    }

    fn matches(&self, instance: &Instance) -> bool {
        let has_health = match self.health {
            HealthSelection::Any => true,
            HealthSelection::Passing => instance.status() == HealthStatus::Passing,
        };
        has_health
            && self.nodes.matches(&instance.node)
            && self.tags.iter().all(|tag| instance.has_tag(tag))
    }
}
