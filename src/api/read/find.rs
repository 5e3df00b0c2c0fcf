//! The service or node that a path names → what to look up and to wait for, and what the caller may see of it.

use std::sync::Arc;

use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::state::{NodeEntry, ServiceEntry};

use crate::fault::Fault;
use crate::read::topics::{node_topics, service_topics};
use crate::request::call::Call;

/// A service or node that a path names.
pub(crate) struct NamedTarget {
    /// Its folded name.
    pub folded: String,
    /// What an answer about it is made of.
    pub topics: Vec<Topic>,
}

/// The service that the path names.
///
/// # Errors
/// [`Fault`], where none is named.
pub(crate) fn named_service(call: &Call) -> Result<NamedTarget, Fault> {
    let (folded, topics) = service_topics(&call.named("Missing service name")?);
    Ok(NamedTarget { folded, topics })
}

/// The node that the path names. `resolve` makes a name of what stands there.
///
/// # Errors
/// [`Fault`], where none is named.
pub(crate) fn named_node(
    call: &Call,
    resolve: impl FnOnce(String) -> String,
) -> Result<NamedTarget, Fault> {
    let (folded, topics) = node_topics(&resolve(call.named("Missing node name")?));
    Ok(NamedTarget { folded, topics })
}

impl NamedTarget {
    /// The service of this name; one that the caller may not see is not there.
    pub(crate) fn service<'v>(&self, view: &'v View, call: &Call) -> Option<&'v Arc<ServiceEntry>> {
        view.service(&self.folded).filter(|entry| call.shows_service(&entry.name))
    }

    /// The node of this name; one of another cluster, or that the caller may not see, is not there.
    pub(crate) fn node<'v>(&self, view: &'v View, call: &Call) -> Option<&'v Arc<NodeEntry>> {
        let found = view.node(&self.folded).filter(|_| !call.names_peer());
        found.filter(|entry| call.shows_node(&entry.node.name))
    }
}
