//! A list of interface addresses × what is wanted → those that fit, and the others.

use std::net::IpAddr;

use ipnet::IpNet;
use lictor_base::model::limits::TEMPLATE_REGEXP_COMPILED_BYTES_MAX;
use nix::net::if_::InterfaceFlags;
use regex::{Regex, RegexBuilder};

use crate::template::interfaces::InterfaceAddress;
use crate::template::reserved::{NOT_FORWARDED, SPECIAL_PURPOSE, networks_of};

/// What `include` and `exclude` make of a list. With several values between `|`, an address can be in both,
/// and more than once, as go-sockaddr has it.
#[derive(Debug, Default)]
pub(super) struct Chosen {
    pub(super) included: Vec<InterfaceAddress>,
    pub(super) excluded: Vec<InterfaceAddress>,
}

impl Chosen {
    fn put(&mut self, address: &InterfaceAddress, fits: bool) {
        let list = if fits { &mut self.included } else { &mut self.excluded };
        list.push(address.clone());
    }

    fn split(&mut self, list: &[InterfaceAddress], fits: impl Fn(&InterfaceAddress) -> bool) {
        for address in list {
            self.put(address, fits(address));
        }
    }
}

/// Goes through a list.
pub(super) fn choose(by: &str, value: &str, list: &[InterfaceAddress]) -> Result<Chosen, String> {
    let mut chosen = Chosen::default();
    match by.to_lowercase().as_str() {
        "address" => {
            let wanted = expression(value)?;
            chosen.split(list, |address| wanted.is_match(&address.text()));
        }
        "name" => {
            let wanted = expression(value)?;
            chosen.split(list, |address| wanted.is_match(&address.name));
        }
        "port" => {
            // Interfaces have no ports; each counts as 0.
            let fits = expression(value)?.is_match("0");
            chosen.split(list, |_| fits);
        }
        "flag" | "flags" => {
            let wanted = Flags::parse(value)?;
            chosen.split(list, |address| wanted.fit(address));
        }
        "network" => {
            for network in value.split('|') {
                let network = parse_network(network)?;
                chosen.split(list, |address| network.contains(&address.net));
            }
        }
        "rfc" | "rfcs" => {
            for number in value.split('|') {
                let networks = number.parse().ok().and_then(networks_of);
                let networks =
                    networks.ok_or_else(|| format!("the RFC `{number}` is not known"))?;
                chosen.split(list, |address| is_in(address, &networks));
            }
        }
        "size" => {
            let bits: u8 = value.parse().map_err(|_| format!("`{value}` is no size of a mask"))?;
            if let Some(address) = list.iter().find(|address| address.net.max_prefix_len() < bits) {
                return Err(format!("`{}` can have no mask of {bits} bits", address.text()));
            }
            chosen.split(list, |address| address.net.prefix_len() == bits);
        }
        "type" => {
            let kinds: Vec<AddressKind> =
                value.split('|').map(AddressKind::parse).collect::<Result<_, _>>()?;
            for address in list {
                for kind in &kinds {
                    chosen.put(address, kind.fits(address));
                }
            }
        }
        _ => {
            return Err(format!(
                "interfaces cannot be chosen by {by:?}; known are address, flags, name, network, port, rfc, size and type"
            ));
        }
    }
    Ok(chosen)
}

/// Whether routers pass packets to the address on.
pub(super) fn is_forwardable(address: &InterfaceAddress) -> bool {
    !is_in(address, &NOT_FORWARDED)
}

/// Whether the address is in one of the networks of RFC 6890, which go-sockaddr calls private.
pub(super) fn is_private(address: &InterfaceAddress) -> bool {
    is_in(address, &SPECIAL_PURPOSE)
}

fn is_in(address: &InterfaceAddress, networks: &[IpNet]) -> bool {
    networks.iter().any(|network| network.contains(&address.net))
}

/// A network, or an address as the network that holds it alone.
fn parse_network(text: &str) -> Result<IpNet, String> {
    let alone = || text.parse::<IpAddr>().ok().map(IpNet::from);
    let network = text.parse::<IpNet>().ok().or_else(alone);
    network.ok_or_else(|| format!("`{text}` is no network as `10.0.0.0/8`"))
}

fn expression(text: &str) -> Result<Regex, String> {
    let mut builder = RegexBuilder::new(text);
    let built = builder.size_limit(TEMPLATE_REGEXP_COMPILED_BYTES_MAX).build();
    built.map_err(|_| format!("`{text}` is no regular expression, or too large a one"))
}

/// The flags of a selector: an address fits if its interface has all of the one kind, or if it has one of the
/// other kind itself.
#[derive(Debug, Default)]
struct Flags {
    /// Of interfaces; `Some` if one was named.
    interface: Option<InterfaceFlags>,
    address: Vec<fn(IpAddr) -> bool>,
    wants_forwardable: bool,
}

impl Flags {
    fn parse(text: &str) -> Result<Self, String> {
        let mut flags = Self::default();
        for word in text.to_lowercase().split('|') {
            match word {
                "up" => flags.add(InterfaceFlags::IFF_UP),
                "broadcast" => flags.add(InterfaceFlags::IFF_BROADCAST),
                "point-to-point" => flags.add(InterfaceFlags::IFF_POINTOPOINT),
                // go-sockaddr takes `up` back with it, so that alone it fits every interface.
                "down" => {
                    let others = flags.interface.unwrap_or(InterfaceFlags::empty());
                    flags.interface = Some(others - InterfaceFlags::IFF_UP);
                }
                "loopback" => {
                    flags.add(InterfaceFlags::IFF_LOOPBACK);
                    flags.address.push(|ip| ip.is_loopback());
                }
                "multicast" => {
                    flags.add(InterfaceFlags::IFF_MULTICAST);
                    flags.address.push(|ip| ip.is_multicast());
                }
                "forwardable" => flags.wants_forwardable = true,
                "global unicast" => flags.address.push(is_global_unicast),
                "interface-local multicast" => flags.address.push(|ip| is_multicast_of(ip, 1)),
                "link-local multicast" => flags.address.push(|ip| is_multicast_of(ip, 2)),
                "link-local unicast" => flags.address.push(is_link_local),
                "unspecified" => flags.address.push(|ip| ip.is_unspecified()),
                _ => {
                    return Err(format!(
                        "the flag `{word}` is not known; known are broadcast, down, forwardable, global unicast, \
                         interface-local multicast, link-local multicast, link-local unicast, loopback, multicast, \
                         point-to-point, unspecified and up"
                    ));
                }
            }
        }
        Ok(flags)
    }

    fn add(&mut self, flag: InterfaceFlags) {
        self.interface = Some(self.interface.unwrap_or(InterfaceFlags::empty()) | flag);
    }

    fn fit(&self, address: &InterfaceAddress) -> bool {
        let ip = address.net.addr();
        self.interface.is_some_and(|flags| address.flags.contains(flags))
            || self.address.iter().any(|fits| fits(ip))
            || (self.wants_forwardable && is_forwardable(address))
    }
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    }
}

/// As Go has it: whatever is nothing special, private addresses included.
fn is_global_unicast(ip: IpAddr) -> bool {
    let is_broadcast = matches!(ip, IpAddr::V4(v4) if v4.is_broadcast());
    let is_special = ip.is_unspecified() || ip.is_loopback() || ip.is_multicast();
    !is_broadcast && !is_special && !is_link_local(ip)
}

/// Whether it is a multicast address of a scope (RFC 4291 §2.7); IPv4 knows the one of a link, `224.0.0.0/24`.
fn is_multicast_of(ip: IpAddr, scope: u16) -> bool {
    match ip {
        IpAddr::V4(v4) => scope == 2 && v4.octets().starts_with(&[224, 0, 0]),
        IpAddr::V6(v6) => {
            v6.is_multicast() && v6.segments().first().is_some_and(|s| s & 0xf == scope)
        }
    }
}

/// A value of `include "type"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AddressKind {
    Ip,
    V4,
    V6,
    Unix,
}

impl AddressKind {
    fn parse(text: &str) -> Result<Self, String> {
        match text.to_lowercase().as_str() {
            "ip" => Ok(Self::Ip),
            "ipv4" => Ok(Self::V4),
            "ipv6" => Ok(Self::V6),
            "unix" => Ok(Self::Unix),
            _ => Err(format!("the type `{text}` is not known; known are IP, IPv4, IPv6 and unix")),
        }
    }

    fn fits(self, address: &InterfaceAddress) -> bool {
        match self {
            Self::Ip => true,
            Self::V4 => address.net.addr().is_ipv4(),
            Self::V6 => address.net.addr().is_ipv6(),
            Self::Unix => false,
        }
    }
}
