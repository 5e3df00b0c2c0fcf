//! Implements `?near`, which sorts results by estimated round-trip time from a node.
//!
//! The value is a node name, `_agent` for the agent that received the request, or `_ip` for the
//! node with the client's address. As in Consul, an unknown node or coordinate is not an error and
//! leaves the order unchanged.

use lictor_base::model::name::NodeName;
use lictor_state::catalog::coordinates::NearContext;

use crate::Api;
use crate::request::call::ApiCall;
use crate::request::inputs::ReadInputs;

/// Sorts the items as `?near` requests. `node_of` returns an item's node.
pub(crate) fn sort_by_rtt<T>(
    api: &Api,
    call: &ReadInputs,
    items: impl Iterator<Item = T>,
    node_of: impl Fn(&T) -> &NodeName,
) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    let Some(text) = call.params.non_empty_value("near") else { return items };
    let view = api.services.reader.load();
    let origin = call.requested_origin(&api.options);
    let near = origin.and_then(|origin| view.resolve_near_parameter(text, &origin));
    if let Some(near) = near.and_then(|node| view.rtt_sorter_from_node(node.folded())) {
        near.sort(&mut items, node_of);
    }
    items
}

/// Returns the node that `?near=_agent` refers to and the client address that `?near=_ip` refers
/// to.
pub(crate) fn build_near_context<'a>(api: &'a Api, call: &'a ApiCall) -> NearContext<'a> {
    NearContext { agent: call.origin_agent_node(&api.options), client: call.client() }
}
