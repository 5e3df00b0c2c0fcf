//! Address and tagged addresses → where a node or an instance is reached, by family.
//!
//! Consul's `lan_ipv4` and `lan_ipv6` say where something is reached besides its address, or instead of it:
//! each stands for the addresses of its family. `wan`, `wan_ipv4` and `wan_ipv6` say the same to other datacenters.

use std::collections::BTreeMap;

use lictor_base::model::address::Address;
use lictor_base::model::node::Node;
use lictor_base::model::service::TaggedAddress;
use lictor_state::catalog::Instance;

use crate::responder::addresses::DualStackAddress;

/// Where something is reached.
#[derive(Clone, Copy, Debug)]
pub(super) struct EffectiveAddress<'a> {
    address: &'a Address,
    pub(super) ips: DualStackAddress,
    /// Whether all of this is the machine's, and nothing an instance's own.
    pub(super) is_node_address: bool,
}

impl<'a> EffectiveAddress<'a> {
    /// Where a machine is reached, from its datacenter or from others.
    pub(super) fn for_node(node: &'a Node, scope: NetworkScope) -> Self {
        if node.tagged_addresses.is_empty() {
            return Self {
                is_node_address: true,
                ..Self::new(&node.address, DualStackAddress::default())
            };
        }
        let tagged = |key| node.tagged_addresses.get(key).map(String::as_str);
        Self { is_node_address: true, ..Self::new(&node.address, scope.tagged_ips(tagged)) }
    }

    /// Where an instance is reached: at its own addresses, else at its machine's.
    pub(super) fn for_instance(instance: &'a Instance, scope: NetworkScope) -> Self {
        let service = &instance.service;
        let tagged = |key| service.tagged_addresses.get(key).map(|tagged| &*tagged.address);
        let own_ips = scope.tagged_ips(tagged);
        match &service.address {
            Some(address) => Self::new(address, own_ips),
            None => {
                let node = Self::for_node(&instance.node, scope);
                Self { ips: own_ips.or(node.ips), is_node_address: own_ips.is_empty(), ..node }
            }
        }
    }

    fn new(address: &'a Address, tagged: DualStackAddress) -> Self {
        let own_ips = address.ip().map(DualStackAddress::from).unwrap_or_default();
        Self { address, ips: tagged.or(own_ips), is_node_address: false }
    }

    /// The host name that it is an alias of; nothing if it has an address.
    pub(super) fn cname_target(&self) -> Option<&'a str> {
        match self.address {
            Address::Host(host) if self.ips.is_empty() => Some(host),
            Address::Host(_) | Address::Ip(_) | Address::NonCanonicalIp(_) | Address::Text(_) => {
                None
            }
        }
    }
}

/// From where something is to be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NetworkScope {
    /// From its own datacenter.
    Lan,
    Wan,
}

impl NetworkScope {
    /// The port of a service's address for this side, if it has one of its own.
    pub(super) fn tagged_port(self, tagged: &BTreeMap<String, TaggedAddress>) -> Option<u16> {
        let tags = match self {
            Self::Lan => return None,
            Self::Wan => ["wan", "wan_ipv4", "wan_ipv6"],
        };
        let ports = tags.iter().filter_map(|tag| tagged.get(*tag)).map(|tagged| tagged.port);
        ports.into_iter().find(|port| *port != 0)
    }

    /// The address that each family's tag says, if it says one of that family.
    fn tagged_ips<'t>(self, tagged: impl Fn(&'static str) -> Option<&'t str>) -> DualStackAddress {
        let parse_tags = |v4, v6| DualStackAddress {
            v4: tagged(v4).and_then(|text| text.parse().ok()),
            v6: tagged(v6).and_then(|text| text.parse().ok()),
        };
        match self {
            Self::Lan => parse_tags("lan_ipv4", "lan_ipv6"),
            Self::Wan => parse_tags("wan_ipv4", "wan_ipv6").or(parse_tags("wan", "wan")),
        }
    }
}
