//! `?near` → the order of an answer: what is nearest to a node, by estimated round trip, comes first.
//!
//! `near` is a node's name, `_agent` for the agent that the client asked, or `_ip` for the node whose address the client has. Where it
//! is unknown which node that is, or where that node is, the order stays as it is: no error, as in Consul.

use lictor_base::model::name::NodeName;
use lictor_state::catalog::coordinates::NearContext;

use crate::Api;
use crate::request::call::ApiCall;

/// The items in the order that `?near` asks for. `node_of` says which node an item is on.
pub(crate) fn sort_by_rtt<T>(
    api: &Api,
    call: &ApiCall,
    items: impl Iterator<Item = T>,
    node_of: impl Fn(&T) -> &NodeName,
) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    let Some(text) = call.params.non_empty("near") else { return items };
    let view = api.services.reader.load();
    let near = view.resolve_near(text, &near_context(api, call));
    if let Some(near) = near.and_then(|node| view.rtt_sorter(node.folded())) {
        near.sort(&mut items, node_of);
    }
    items
}

/// Who a request looks for something near for.
pub(crate) fn near_context<'a>(api: &'a Api, call: &'a ApiCall) -> NearContext<'a> {
    NearContext { agent: call.agent_node(&api.options), client: call.client }
}
