//! The service or node that a path names → what to look up and to wait for, and what the caller may see of it.

use std::sync::Arc;

use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::state::{NodeEntry, ServiceEntry};

use crate::error::ApiError;
use crate::read::topics::{node_topics, service_topics};
use crate::request::call::ApiCall;

/// A service or node that a path names.
pub(crate) struct PathTarget {
    /// Its folded name.
    pub folded: String,
    /// What an answer about it is made of.
    pub topics: Vec<Topic>,
}

/// The service that the path names.
///
/// # Errors
/// [`ApiError`], where none is named.
pub(crate) fn service_from_path(call: &ApiCall) -> Result<PathTarget, ApiError> {
    let (folded, topics) = service_topics(&call.required_path_suffix("Missing service name")?);
    Ok(PathTarget { folded, topics })
}

/// The node that the path names. `resolve` makes a name of what stands there.
///
/// # Errors
/// [`ApiError`], where none is named.
pub(crate) fn node_from_path(
    call: &ApiCall,
    resolve: impl FnOnce(String) -> String,
) -> Result<PathTarget, ApiError> {
    let (folded, topics) = node_topics(&resolve(call.required_path_suffix("Missing node name")?));
    Ok(PathTarget { folded, topics })
}

impl PathTarget {
    /// The service of this name; one that the caller may not see is not there.
    pub(crate) fn find_service<'v>(
        &self,
        view: &'v View,
        call: &ApiCall,
    ) -> Option<&'v Arc<ServiceEntry>> {
        view.service(&self.folded).filter(|entry| call.can_see_service(&entry.name))
    }

    /// The node of this name; one of another cluster, or that the caller may not see, is not there.
    pub(crate) fn find_node<'v>(
        &self,
        view: &'v View,
        call: &ApiCall,
    ) -> Option<&'v Arc<NodeEntry>> {
        let found = view.node(&self.folded).filter(|_| !call.has_peer_param());
        found.filter(|entry| call.can_see_node(&entry.node.name))
    }
}
