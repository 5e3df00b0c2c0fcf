//! Replaces node and service addresses with their WAN addresses for clients in other datacenters.
//!
//! An agent with `translate_wan_addrs` passes that setting along when it forwards a request, and
//! the remote datacenter's servers do the translation.

use std::sync::Arc;

use axum::http::{HeaderName, HeaderValue};
use axum::response::Response;
use lictor_base::model::address::Address;
use lictor_base::model::node::Node;
use lictor_base::model::service::{Service, TaggedAddress};
use lictor_state::catalog::Instance;

use crate::Api;
use crate::request::inputs::ReadInputs;

/// Adds `X-Consul-Translate-Addresses` to a response of any status if `translate_wan_addrs` is
/// enabled.
pub(crate) fn add_translate_addresses_header(api: &Api, response: &mut Response) {
    if api.options.translate_wan_addrs {
        response.headers_mut().insert(TRANSLATE_ADDRESSES, HeaderValue::from_static("true"));
    }
}

/// Replaces the instances' addresses with their WAN addresses if the client is in another
/// datacenter and uses `translate_wan_addrs`. The modified copies are put in `storage`, which the
/// result borrows from.
pub(crate) fn translate_instance_addresses<'a>(
    call: &ReadInputs,
    instances: Vec<&'a Arc<Instance>>,
    storage: &'a mut Vec<Arc<Instance>>,
) -> Vec<&'a Arc<Instance>> {
    if !call.wants_wan_addresses() {
        return instances;
    }
    storage.extend(instances.into_iter().map(|instance| {
        let node = node_with_wan_address(&instance.node);
        let service = service_with_wan_address(&instance.service);
        Arc::new(Instance { node, service, ..(**instance).clone() })
    }));
    storage.iter().collect()
}

/// Replaces the node's address with its WAN address if the client is in another datacenter and uses
/// `translate_wan_addrs`.
pub(crate) fn translate_node_address(call: &ReadInputs, node: &Arc<Node>) -> Arc<Node> {
    if call.wants_wan_addresses() { node_with_wan_address(node) } else { Arc::clone(node) }
}

fn node_with_wan_address(node: &Arc<Node>) -> Arc<Node> {
    let tagged =
        |key: &&str| node.tagged_addresses.get(*key).and_then(|text| Address::new(text).ok());
    match WAN_TAGS.iter().find_map(tagged) {
        Some(address) => Arc::new(Node { address, ..(**node).clone() }),
        None => Arc::clone(node),
    }
}

fn service_with_wan_address(service: &Arc<Service>) -> Arc<Service> {
    let tagged = WAN_TAGS.iter().find_map(|key| service.tagged_addresses.get(*key));
    match tagged.and_then(|tagged| Some((Address::new(&tagged.address).ok()?, tagged))) {
        Some((address, TaggedAddress { port, .. })) => {
            let port = if *port == 0 { service.port } else { *port };
            Arc::new(Service { address: Some(address), port, ..(**service).clone() })
        }
        None => Arc::clone(service),
    }
}

/// Keys of the tagged addresses that other datacenters connect to, in order of preference.
const WAN_TAGS: [&str; 3] = ["wan", "wan_ipv4", "wan_ipv6"];

const TRANSLATE_ADDRESSES: HeaderName = HeaderName::from_static("x-consul-translate-addresses");
