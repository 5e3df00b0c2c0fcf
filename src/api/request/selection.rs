//! Parameters → which nodes and instances of an answer stay: `node-meta`, `tag`, `passing`.

use std::collections::BTreeMap;
use std::sync::Arc;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::node::Node;
use lictor_base::model::number::Revision;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::state::ServiceEntry;
use lictor_state::catalog::{Instance, View};

use crate::error::ApiError;
use crate::request::call::ApiCall;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeSelection {
    /// Metadata that a node must carry, all of it. Of a key that is named twice, the last word counts.
    meta: BTreeMap<String, String>,
    /// Whether the nodes of another cluster are asked for, of which none is known.
    targets_peer: bool,
}

impl NodeSelection {
    /// Reads `node-meta=key:value`, which may be repeated.
    pub(crate) fn new(call: &ApiCall) -> Self {
        let pair = |text: &str| {
            let (key, value) = text.split_once(':').unwrap_or((text, ""));
            (key.to_owned(), value.to_owned())
        };
        let meta = call.params.all("node-meta").map(pair).collect();
        Self { meta, targets_peer: call.has_peer_param() }
    }

    /// Whether it may drop anything.
    pub(crate) fn is_active(&self) -> bool {
        self.targets_peer || !self.meta.is_empty()
    }

    /// What an answer made of `own` depends on: where metadata selects, on the nodes too.
    pub(crate) fn topics(&self, base: Topic) -> Vec<Topic> {
        if self.meta.is_empty() { vec![base] } else { vec![base, Topic::Nodes] }
    }

    /// When such an answer last changed, if `own` did at this revision.
    pub(crate) fn revision(&self, base: Revision, view: &View) -> Revision {
        if self.meta.is_empty() { base } else { base.max(view.tables().nodes) }
    }

    /// Whether a node stays.
    pub(crate) fn matches(&self, node: &Node) -> bool {
        !self.targets_peer && self.meta.iter().all(|(key, value)| node.meta.get(key) == Some(value))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InstanceSelection {
    nodes: NodeSelection,
    /// Folded tags that an instance must carry, all of them.
    tags: Vec<String>,
    health: HealthSelection,
}

/// Which health an instance must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HealthSelection {
    Any,
    Passing,
}

impl InstanceSelection {
    /// Reads `node-meta` and `tag`, which may be repeated.
    pub(crate) fn new(call: &ApiCall) -> Self {
        Self {
            nodes: NodeSelection::new(call),
            // An empty one is a tag that nothing carries, as in Consul.
            tags: call.params.all("tag").map(str::to_lowercase).collect(),
            health: HealthSelection::Any,
        }
    }

    /// Whether it may drop anything.
    pub(crate) fn is_active(&self) -> bool {
        self.nodes.is_active() || !self.tags.is_empty() || self.health == HealthSelection::Passing
    }

    /// Reads `passing` too.
    ///
    /// # Errors
    /// [`ApiError::Invalid`], where it is neither true nor false.
    pub(crate) fn with_health(call: &ApiCall) -> Result<Self, ApiError> {
        let health = if call.bool_param("passing")? {
            HealthSelection::Passing
        } else {
            HealthSelection::Any
        };
        Ok(Self { health, ..Self::new(call) })
    }

    /// The instances of a service that stay and that the caller may see; none of one that is not there.
    pub(crate) fn select_instances<'a>(
        &'a self,
        call: &'a ApiCall,
        entry: Option<&'a Arc<ServiceEntry>>,
    ) -> impl Iterator<Item = &'a Arc<Instance>> {
        let instances = entry.into_iter().flat_map(|entry| entry.instances.values());
        instances.filter(|instance| self.matches(instance) && call.can_see_instance(instance))
    }

    /// Whether an instance stays.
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
