//! Selects the IPv4 and IPv6 address of a node or instance from its address and its tagged
//! addresses.
//!
//! Consul's `lan_ipv4` and `lan_ipv6` tags each add or override the address of their family. `wan`,
//! `wan_ipv4` and `wan_ipv6` do the same for clients in other datacenters.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use lictor_base::model::address::Address;
use lictor_base::model::node::Node;
use lictor_base::model::service::TaggedAddress;
use lictor_state::catalog::Instance;

use crate::responder::addresses::DualStackAddress;

/// The addresses of a node or instance, after applying its tagged addresses.
#[derive(Clone, Copy, Debug)]
pub(in crate::responder) struct EffectiveAddress<'a> {
    address: &'a Address,
    pub(in crate::responder) ips: DualStackAddress,
    /// Whether these are the node's addresses, because the service has none of its own. An SRV
    /// record can then use the node name as its target.
    pub(in crate::responder) is_node_address: bool,
}

impl<'a> EffectiveAddress<'a> {
    pub(in crate::responder) fn for_node(node: &'a Node, scope: NetworkScope) -> Self {
        if node.tagged_addresses.is_empty() {
            return Self {
                is_node_address: true,
                ..Self::new(&node.address, DualStackAddress::default())
            };
        }
        let tagged = |key| node.tagged_addresses.get(key).map(String::as_str);
        Self { is_node_address: true, ..Self::new(&node.address, scope.tagged_ips(tagged)) }
    }

    /// Returns the addresses of an instance, falling back to those of its node.
    pub(in crate::responder) fn for_instance(instance: &'a Instance, scope: NetworkScope) -> Self {
        let service = &instance.service;
        let tagged = |key| service.tagged_addresses.get(key).map(|tagged| &*tagged.address);
        let own_ips = scope.tagged_ips(tagged);
        match &service.address {
            Some(address) => Self::new(address, own_ips),
            None => {
                let node = Self::for_node(&instance.node, scope);
                Self {
                    ips: own_ips.fill_missing_from(node.ips),
                    is_node_address: own_ips.is_empty(),
                    ..node
                }
            }
        }
    }

    fn new(address: &'a Address, tagged: DualStackAddress) -> Self {
        let own_ips = address.dns_ip().map_or_default(DualStackAddress::from);
        Self { address, ips: tagged.fill_missing_from(own_ips), is_node_address: false }
    }

    /// Returns the host name to use as a CNAME target, or `None` if there is an IP address.
    pub(in crate::responder) fn cname_target(&self) -> Option<&'a str> {
        match self.address {
            Address::Host(host) if self.ips.is_empty() => Some(host),
            Address::Host(_) | Address::Ip(_) | Address::NonCanonicalIp(_) | Address::Text(_) => {
                None
            }
        }
    }
}

/// Whether the client is in the local datacenter (LAN) or in another one (WAN).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::responder) enum NetworkScope {
    Lan,
    Wan,
}

impl NetworkScope {
    /// Returns the port of the service's tagged address for this network (LAN or WAN), if one is
    /// set.
    pub(in crate::responder) fn tagged_port(
        self,
        tagged: &BTreeMap<String, TaggedAddress>,
    ) -> Option<u16> {
        let tags = match self {
            Self::Lan => return None,
            Self::Wan => ["wan", "wan_ipv4", "wan_ipv6"],
        };
        let ports = tags.iter().filter_map(|tag| tagged.get(*tag)).map(|tagged| tagged.port);
        ports.into_iter().find(|port| *port != 0)
    }

    /// Returns the tagged IPv4 and IPv6 addresses for this network (LAN or WAN). A value of the
    /// wrong family, such as an IPv6 address in `lan_ipv4`, is ignored, except that an IPv4-mapped
    /// address counts as IPv4 under either tag.
    fn tagged_ips<'t>(self, tagged: impl Fn(&'static str) -> Option<&'t str>) -> DualStackAddress {
        let parse_tags = |v4_tag, v6_tag| {
            let v4 = tagged(v4_tag).and_then(|text| text.parse::<IpAddr>().ok());
            let v6 = tagged(v6_tag).and_then(|text| text.parse::<Ipv6Addr>().ok());
            let v4 = v4.map_or_default(|ip| DualStackAddress::from(ip.to_canonical()));
            let v6 = v6.map_or_default(|ip| DualStackAddress::from(ip.to_canonical()));
            DualStackAddress { v4: v4.v4.or(v6.v4), v6: v6.v6 }
        };
        match self {
            Self::Lan => parse_tags("lan_ipv4", "lan_ipv6"),
            Self::Wan => {
                parse_tags("wan_ipv4", "wan_ipv6").fill_missing_from(parse_tags("wan", "wan"))
            }
        }
    }
}
