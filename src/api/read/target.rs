//! Looks up the service or node that a request path names, subject to ACLs, and determines what a
//! blocking query on it must watch.

use std::sync::Arc;

use lictor_base::model::number::Revision;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::state::{NodeEntry, ServiceEntry};
use lictor_state::catalog::{Catalog, View};

use crate::error::ApiError;
use crate::read::list::{BlockingQuery, TopicScope};
use crate::read::topics::{node_key_and_topics, service_key_and_topics};
use crate::request::inputs::ReadInputs;

/// A service or node named in a request path.
pub(crate) struct PathTarget {
    /// The case-folded name.
    pub folded: String,
    /// The change notifications that wake a blocking query on this service or node.
    pub topics: Vec<Topic>,
}

/// Parses the service name from the path.
///
/// # Errors
/// Returns an error if the name is missing.
pub(crate) fn service_from_path(call: &ReadInputs) -> Result<PathTarget, ApiError> {
    let (folded, topics) =
        service_key_and_topics(&call.required_path_suffix("Missing service name")?);
    Ok(PathTarget { folded, topics })
}

/// Parses the node from the path. `resolve` maps the path suffix to a node name.
///
/// # Errors
/// Returns an error if the name is missing.
pub(crate) fn node_from_path(
    call: &ReadInputs,
    resolve: impl FnOnce(String) -> String,
) -> Result<PathTarget, ApiError> {
    let (folded, topics) =
        node_key_and_topics(&resolve(call.required_path_suffix("Missing node name")?));
    Ok(PathTarget { folded, topics })
}

impl PathTarget {
    pub(crate) fn to_query(
        &self,
        revision_of: fn(&Catalog, &str) -> Revision,
        scope: TopicScope,
    ) -> BlockingQuery<impl Fn(&View) -> Revision + Sync> {
        let revision_of = move |view: &View| revision_of(view, &self.folded);
        BlockingQuery { topics: self.topics.clone(), revision_of, scope }
    }

    /// Looks up the service. Returns `None` if it does not exist or the caller may not see it.
    pub(crate) fn find_service<'v>(
        &self,
        view: &'v View,
        call: &ReadInputs,
    ) -> Option<&'v Arc<ServiceEntry>> {
        view.service(&self.folded).filter(|entry| call.can_see_service(&entry.name))
    }

    /// Looks up the node. Returns `None` if it does not exist, the caller may not see it, or
    /// `?peer` selects another cluster.
    pub(crate) fn find_node<'v>(
        &self,
        view: &'v View,
        call: &ReadInputs,
    ) -> Option<&'v Arc<NodeEntry>> {
        let entry = view.node(&self.folded)?;
        (!call.targets_peered_cluster() && call.can_see_node(&entry.node.name)).then_some(entry)
    }
}
