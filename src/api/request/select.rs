//! Parameters → which nodes and instances of an answer stay: `node-meta`, `tag`, `passing`.

use std::collections::BTreeMap;
use std::sync::Arc;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::node::Node;
use lictor_base::model::number::Revision;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::state::ServiceEntry;
use lictor_state::catalog::{Instance, View};

use crate::fault::Fault;
use crate::request::call::Call;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeSelection {
    /// Metadata that a node must carry, all of it. Of a key that is named twice, the last word counts.
    meta: BTreeMap<String, String>,
    /// Whether the nodes of another cluster are asked for, of which none is known.
    is_foreign: bool,
}

impl NodeSelection {
    /// Reads `node-meta=key:value`, which may be repeated.
    pub(crate) fn new(call: &Call) -> Self {
        let pair = |text: &str| {
            let (key, value) = text.split_once(':').unwrap_or((text, ""));
            (key.to_owned(), value.to_owned())
        };
        let meta = call.params.all("node-meta").map(pair).collect();
        Self { meta, is_foreign: call.names_peer() }
    }

    /// Whether it may drop anything.
    pub(crate) fn is_stated(&self) -> bool {
        self.is_foreign || !self.meta.is_empty()
    }

    /// What an answer made of `own` depends on: where metadata selects, on the nodes too.
    pub(crate) fn topics(&self, own: Topic) -> Vec<Topic> {
        if self.meta.is_empty() { vec![own] } else { vec![own, Topic::Nodes] }
    }

    /// When such an answer last changed, if `own` did at this revision.
    pub(crate) fn revision(&self, own: Revision, view: &View) -> Revision {
        if self.meta.is_empty() { own } else { own.max(view.tables().nodes) }
    }

    /// Whether a node stays.
    pub(crate) fn admits(&self, node: &Node) -> bool {
        !self.is_foreign && self.meta.iter().all(|(key, value)| node.meta.get(key) == Some(value))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InstanceSelection {
    nodes: NodeSelection,
    /// Folded tags that an instance must carry, all of them.
    tags: Vec<String>,
    health: WantedHealth,
}

/// Which health an instance must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WantedHealth {
    Any,
    Passing,
}

impl InstanceSelection {
    /// Reads `node-meta` and `tag`, which may be repeated.
    pub(crate) fn new(call: &Call) -> Self {
        Self {
            nodes: NodeSelection::new(call),
            // An empty one is a tag that nothing carries, as in Consul.
            tags: call.params.all("tag").map(str::to_lowercase).collect(),
            health: WantedHealth::Any,
        }
    }

    /// Whether it may drop anything.
    pub(crate) fn is_stated(&self) -> bool {
        self.nodes.is_stated() || !self.tags.is_empty() || self.health == WantedHealth::Passing
    }

    /// Reads `passing` too.
    ///
    /// # Errors
    /// [`Fault::Invalid`], where it is neither true nor false.
    pub(crate) fn with_health(call: &Call) -> Result<Self, Fault> {
        let health =
            if call.switch("passing")? { WantedHealth::Passing } else { WantedHealth::Any };
        Ok(Self { health, ..Self::new(call) })
    }

    /// The instances of a service that stay and that the caller may see; none of one that is not there.
    pub(crate) fn of<'a>(
        &'a self,
        call: &'a Call,
        entry: Option<&'a Arc<ServiceEntry>>,
    ) -> impl Iterator<Item = &'a Arc<Instance>> {
        let instances = entry.into_iter().flat_map(|entry| entry.instances.values());
        instances.filter(|instance| self.admits(instance) && call.shows_instance(instance))
    }

    /// Whether an instance stays.
    fn admits(&self, instance: &Instance) -> bool {
        let has_health = match self.health {
            WantedHealth::Any => true,
            WantedHealth::Passing => instance.status() == HealthStatus::Passing,
        };
        has_health
            && self.nodes.admits(&instance.node)
            && self.tags.iter().all(|tag| instance.has_tag(tag))
    }
}
