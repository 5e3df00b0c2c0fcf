//! Filters interface addresses for the `include` and `exclude` template functions.

use std::net::IpAddr;

use ipnet::IpNet;
use lictor_base::model::limits::TEMPLATE_REGEXP_COMPILED_BYTES_MAX;
use lictor_base::util::pattern::Pattern;
use nix::net::if_::InterfaceFlags;

use crate::network::template::interfaces::InterfaceAddress;
use crate::network::template::reserved::{NON_FORWARDABLE, SPECIAL_PURPOSE, rfc_networks};

/// Interface addresses, split into those that the template function `include` returns and those
/// that `exclude` returns.
///
/// As in go-sockaddr, each `|`-separated value of the filter is applied separately, so an address
/// can appear in both lists, and more than once.
#[derive(Debug, Default)]
pub(super) struct AddressPartition {
    pub(super) included: Vec<InterfaceAddress>,
    pub(super) excluded: Vec<InterfaceAddress>,
}

impl AddressPartition {
    fn push(&mut self, address: &InterfaceAddress, is_match: bool) {
        let list = if is_match { &mut self.included } else { &mut self.excluded };
        list.push(address.clone());
    }

    fn partition(
        &mut self,
        list: &[InterfaceAddress],
        is_match: impl Fn(&InterfaceAddress) -> bool,
    ) {
        for address in list {
            self.push(address, is_match(address));
        }
    }
}

/// Partitions `list` by whether each address's `selector` property matches `value`.
pub(super) fn filter_addresses(
    selector: &str,
    value: &str,
    list: &[InterfaceAddress],
) -> Result<AddressPartition, String> {
    let mut result = AddressPartition::default();
    match selector.to_lowercase().as_str() {
        "address" => {
            let pattern = compile_regex(value)?;
            result.partition(list, |address| pattern.is_match(&address.to_sockaddr_string()));
        }
        "name" => {
            let pattern = compile_regex(value)?;
            result.partition(list, |address| pattern.is_match(&address.name));
        }
        "port" => {
            // Interface addresses have no port, so match the pattern against 0.
            let is_match = compile_regex(value)?.is_match("0");
            result.partition(list, |_| is_match);
        }
        "flag" | "flags" => {
            let pattern = FlagSelector::parse(value)?;
            result.partition(list, |address| pattern.matches(address));
        }
        "network" => {
            for network in value.split('|') {
                let network = parse_network(network)?;
                result.partition(list, |address| network.contains(&address.net));
            }
        }
        "rfc" | "rfcs" => {
            for number in value.split('|') {
                let networks = number.parse().ok().and_then(rfc_networks);
                let networks =
                    networks.ok_or_else(|| format!("unsupported RFC number `{number}`"))?;
                result.partition(list, |address| is_in_networks(address, &networks));
            }
        }
        "size" => {
            let bits: u8 =
                value.parse().map_err(|_| format!("`{value}` is not a valid mask size"))?;
            if let Some(address) = list.iter().find(|address| address.net.max_prefix_len() < bits) {
                return Err(format!(
                    "`{}` cannot have a mask of {bits} bits",
                    address.to_sockaddr_string()
                ));
            }
            result.partition(list, |address| address.net.prefix_len() == bits);
        }
        "type" => {
            let kinds: Vec<AddressTypeFilter> =
                value.split('|').map(AddressTypeFilter::parse).collect::<Result<_, _>>()?;
            for address in list {
                for kind in &kinds {
                    result.push(address, kind.matches(address));
                }
            }
        }
        _ => {
            return Err(format!(
                "interfaces cannot be filtered by {selector:?}; valid selectors are address, flags, name, network, port, rfc, size and type"
            ));
        }
    }
    Ok(result)
}

/// Returns whether routers forward packets to this address.
pub(super) fn is_forwardable(address: &InterfaceAddress) -> bool {
    !is_in_networks(address, &NON_FORWARDABLE)
}

/// Returns whether the address is in an RFC 6890 network, which is go-sockaddr's definition of
/// private.
pub(super) fn is_private(address: &InterfaceAddress) -> bool {
    is_in_networks(address, &SPECIAL_PURPOSE)
}

fn is_in_networks(address: &InterfaceAddress, networks: &[IpNet]) -> bool {
    networks.iter().any(|network| network.contains(&address.net))
}

/// Parses a CIDR network. A bare address is treated as a single-host network.
fn parse_network(text: &str) -> Result<IpNet, String> {
    let host_network = || text.parse::<IpAddr>().ok().map(IpNet::from);
    let network = text.parse::<IpNet>().ok().or_else(host_network);
    network.ok_or_else(|| format!("`{text}` is not a network such as `10.0.0.0/8`"))
}

fn compile_regex(text: &str) -> Result<Pattern, String> {
    Pattern::new(text, TEMPLATE_REGEXP_COMPILED_BYTES_MAX).map_err(|error| error.to_string())
}

/// The parsed argument of a filter such as `include "flags" "up|forwardable"`. An address matches
/// if its interface has all of the listed interface flags (`up`), or if the address has any of the
/// listed properties (`forwardable`).
#[derive(Debug, Default)]
struct FlagSelector {
    /// `None` if the selector names no interface flag.
    interface_flags: Option<InterfaceFlags>,
    address_predicates: Vec<fn(IpAddr) -> bool>,
    wants_forwardable: bool,
}

impl FlagSelector {
    fn parse(text: &str) -> Result<Self, String> {
        let mut flags = Self::default();
        for word in text.to_lowercase().split('|') {
            match word {
                "up" => flags.add_interface_flag(InterfaceFlags::IFF_UP),
                "broadcast" => flags.add_interface_flag(InterfaceFlags::IFF_BROADCAST),
                "point-to-point" => flags.add_interface_flag(InterfaceFlags::IFF_POINTOPOINT),
                // In go-sockaddr, `down` only cancels `up`, so on its own it matches every
                // interface.
                "down" => {
                    let others = flags.interface_flags.unwrap_or(InterfaceFlags::empty());
                    flags.interface_flags = Some(others - InterfaceFlags::IFF_UP);
                }
                "loopback" => {
                    flags.add_interface_flag(InterfaceFlags::IFF_LOOPBACK);
                    flags.address_predicates.push(|ip| ip.is_loopback());
                }
                "multicast" => {
                    flags.add_interface_flag(InterfaceFlags::IFF_MULTICAST);
                    flags.address_predicates.push(|ip| ip.is_multicast());
                }
                "forwardable" => flags.wants_forwardable = true,
                "global unicast" => flags.address_predicates.push(is_global_unicast),
                "interface-local multicast" => {
                    flags.address_predicates.push(|ip| has_multicast_scope(ip, 1));
                }
                "link-local multicast" => {
                    flags.address_predicates.push(|ip| has_multicast_scope(ip, 2));
                }
                "link-local unicast" => flags.address_predicates.push(is_link_local),
                "unspecified" => flags.address_predicates.push(|ip| ip.is_unspecified()),
                _ => {
                    return Err(format!(
                        "unknown flag `{word}`; valid flags are broadcast, down, forwardable, \
                         global unicast, interface-local multicast, link-local multicast, \
                         link-local unicast, loopback, multicast, point-to-point, unspecified and \
                         up"
                    ));
                }
            }
        }
        Ok(flags)
    }

    fn add_interface_flag(&mut self, flag: InterfaceFlags) {
        self.interface_flags = Some(self.interface_flags.unwrap_or(InterfaceFlags::empty()) | flag);
    }

    fn matches(&self, address: &InterfaceAddress) -> bool {
        let ip = address.net.addr();
        self.interface_flags.is_some_and(|flags| address.flags.contains(flags))
            || self.address_predicates.iter().any(|is_match| is_match(ip))
            || (self.wants_forwardable && is_forwardable(address))
    }
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    }
}

/// Matches Go's `IsGlobalUnicast`, which also accepts private addresses.
fn is_global_unicast(ip: IpAddr) -> bool {
    let is_broadcast = matches!(ip, IpAddr::V4(v4) if v4.is_broadcast());
    let is_special = ip.is_unspecified() || ip.is_loopback() || ip.is_multicast();
    !is_broadcast && !is_special && !is_link_local(ip)
}

/// Returns whether `ip` is a multicast address with this scope (RFC 4291 §2.7). For IPv4, only
/// link-local scope (`224.0.0.0/24`) matches.
fn has_multicast_scope(ip: IpAddr, scope: u16) -> bool {
    match ip {
        IpAddr::V4(v4) => scope == 2 && v4.octets().starts_with(&[224, 0, 0]),
        IpAddr::V6(v6) => {
            v6.is_multicast() && v6.segments().first().is_some_and(|s| s & 0xf == scope)
        }
    }
}

/// The address type in a filter such as `include "type" "IPv4"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AddressTypeFilter {
    Ip,
    V4,
    V6,
    Unix,
}

impl AddressTypeFilter {
    fn parse(text: &str) -> Result<Self, String> {
        match text.to_lowercase().as_str() {
            "ip" => Ok(Self::Ip),
            "ipv4" => Ok(Self::V4),
            "ipv6" => Ok(Self::V6),
            "unix" => Ok(Self::Unix),
            _ => Err(format!("unknown type `{text}`; valid types are IP, IPv4, IPv6 and unix")),
        }
    }

    fn matches(self, address: &InterfaceAddress) -> bool {
        match self {
            Self::Ip => true,
            Self::V4 => address.net.addr().is_ipv4(),
            Self::V6 => address.net.addr().is_ipv6(),
            Self::Unix => false,
        }
    }
}
