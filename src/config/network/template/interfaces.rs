//! Reads the host's network interfaces, addresses and default route from the kernel.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt::{self, Write};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use lictor_base::model::limits::{INTERFACE_ADDRESSES_LISTED_MAX, INTERFACE_ADDRESSES_MAX};
use lictor_base::platform::interfaces::{AddressLifetime, read_ipv6_lifetimes};
use lictor_base::platform::net::default_route_interface;
use nix::ifaddrs::{InterfaceAddress as Entry, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;

/// The host's network interfaces that have an address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkInterfaces {
    /// Grouped by interface, with each interface's IPv4 addresses first.
    pub(super) addresses: Vec<InterfaceAddress>,
    /// The interface of the default route.
    pub(super) default_interface: Option<Arc<str>>,
}

/// An IP address assigned to a network interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct InterfaceAddress {
    pub(super) name: Arc<str>,
    /// The interface's flags. Templates only use those in [`FLAG_NAMES`].
    pub(super) flags: InterfaceFlags,
    /// The address and its prefix length.
    pub(super) net: IpNet,
    pub(super) lifetime: AddressLifetime,
}

/// An address of an interface that is up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalAddress<'a> {
    pub interface: &'a str,
    pub ip: IpAddr,
    pub has_carrier: bool,
    pub lifetime: AddressLifetime,
}

/// The interface flags that Go reports, with Go's names and in Go's order.
pub(super) const FLAG_NAMES: [(&str, InterfaceFlags); 5] = [
    ("up", InterfaceFlags::IFF_UP),
    ("broadcast", InterfaceFlags::IFF_BROADCAST),
    ("loopback", InterfaceFlags::IFF_LOOPBACK),
    ("pointtopoint", InterfaceFlags::IFF_POINTOPOINT),
    ("multicast", InterfaceFlags::IFF_MULTICAST),
];

impl NetworkInterfaces {
    /// Queries the kernel for the interfaces. Returns `None` if the query fails.
    #[must_use]
    pub fn read() -> Option<Self> {
        let entries = getifaddrs().ok()?;
        let lifetimes = read_ipv6_lifetimes();
        // The kernel lists all interfaces, then all IPv4 addresses, then all IPv6 addresses.
        // Regroup them by interface.
        let mut positions: HashMap<Arc<str>, usize> = HashMap::new();
        let mut addresses = Vec::new();
        for entry in entries {
            // Strip the address label from names such as `eth0:1`.
            let name: Arc<str> = entry.interface_name.split(':').next().unwrap_or_default().into();
            let next = positions.len();
            let position = *positions.entry(Arc::clone(&name)).or_insert(next);
            if let Some(net) = interface_network(&entry) {
                let lifetime =
                    lifetimes.get(&(Arc::clone(&name), net.addr())).copied().unwrap_or_default();
                let address = InterfaceAddress { name, flags: entry.flags, net, lifetime };
                addresses.push((position, address));
            }
        }
        addresses.sort_by_key(|(position, _)| *position);
        let addresses = addresses.into_iter().map(|(_, address)| address);
        Some(Self {
            addresses: addresses.collect(),
            default_interface: default_route_interface().map(Arc::from),
        })
    }

    /// Returns whether an interface that is up has this address.
    #[must_use]
    pub fn has(&self, ip: IpAddr) -> bool {
        self.find(ip).is_some()
    }

    /// If several interfaces have the address, this prefers one with a carrier.
    #[must_use]
    pub fn find(&self, ip: IpAddr) -> Option<LocalAddress<'_>> {
        self.active_addresses().filter(|it| it.ip == ip).min_by_key(|it| !it.has_carrier)
    }

    /// Unlike [`Self::has`], this includes the interfaces that are down.
    #[must_use]
    pub fn is_assigned(&self, ip: IpAddr) -> bool {
        self.addresses.iter().any(|address| address.net.addr() == ip)
    }

    #[must_use]
    pub fn without(&self, ip: IpAddr) -> Self {
        let mut rest = self.clone();
        rest.addresses.retain(|address| address.net.addr() != ip);
        rest
    }

    /// Returns the addresses of the interfaces that are up, in the order that templates see them.
    pub fn active_addresses(&self) -> impl Iterator<Item = LocalAddress<'_>> {
        self.addresses.iter().filter(|address| address.is_up()).map(|address| LocalAddress {
            interface: &address.name,
            ip: address.net.addr(),
            has_carrier: address.flags.contains(InterfaceFlags::IFF_RUNNING),
            lifetime: address.lifetime,
        })
    }

    /// Returns the part that templates see.
    pub(super) fn visible_to_templates(&self) -> Cow<'_, Self> {
        match self.addresses.get(..INTERFACE_ADDRESSES_MAX) {
            Some(first) => Cow::Owned(Self {
                addresses: first.to_vec(),
                default_interface: self.default_interface.clone(),
            }),
            None => Cow::Borrowed(self),
        }
    }
}

/// Describes a simulated host.
impl<'a> FromIterator<LocalAddress<'a>> for NetworkInterfaces {
    fn from_iter<I: IntoIterator<Item = LocalAddress<'a>>>(addresses: I) -> Self {
        let addresses = addresses.into_iter().map(|address| {
            let mut flags = InterfaceFlags::IFF_UP;
            flags.set(InterfaceFlags::IFF_RUNNING, address.has_carrier);
            let name = address.interface.into();
            InterfaceAddress { name, flags, net: address.ip.into(), lifetime: address.lifetime }
        });
        Self { addresses: addresses.collect(), default_interface: None }
    }
}

impl<'a> LocalAddress<'a> {
    /// Creates a stable address with a carrier.
    #[must_use]
    pub fn new(interface: &'a str, ip: IpAddr) -> Self {
        Self { interface, ip, has_carrier: true, lifetime: AddressLifetime::Stable }
    }
}

/// Formats the interfaces for messages, as in `lo 127.0.0.1/8 ::1/128, eth0 10.0.0.5/24`.
impl fmt::Display for NetworkInterfaces {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut previous: Option<&str> = None;
        for address in self.addresses.iter().take(INTERFACE_ADDRESSES_LISTED_MAX) {
            if previous != Some(&address.name) {
                let comma = if previous.is_some() { ", " } else { "" };
                write!(out, "{comma}{}", address.name)?;
            }
            write!(out, " {}", address.net)?;
            previous = Some(&address.name);
        }
        match self.addresses.len().saturating_sub(INTERFACE_ADDRESSES_LISTED_MAX) {
            0 if previous.is_none() => out.write_str("no interface with an address"),
            0 => Ok(()),
            more => write!(out, " and {more} more"),
        }
    }
}

impl InterfaceAddress {
    pub(super) fn is_up(&self) -> bool {
        self.flags.contains(InterfaceFlags::IFF_UP)
    }

    /// Formats the address like go-sockaddr, which omits the prefix length of a single-host
    /// network.
    pub(super) fn to_sockaddr_string(&self) -> String {
        let net = self.net;
        if net.prefix_len() == net.max_prefix_len() {
            return net.addr().to_string();
        }
        net.to_string()
    }

    /// Formats the flags as in `up|loopback`, or as `0` if none is set.
    pub(super) fn format_flags(&self) -> String {
        let mut text = String::new();
        for (name, _) in FLAG_NAMES.iter().filter(|(_, flag)| self.flags.contains(*flag)) {
            let bar = if text.is_empty() { "" } else { "|" };
            let _ = write!(text, "{bar}{name}");
        }
        if text.is_empty() { "0".to_owned() } else { text }
    }
}

fn interface_network(entry: &Entry) -> Option<IpNet> {
    let address = sockaddr_to_ip(entry.address.as_ref()?)?;
    let length = match entry.netmask.as_ref().and_then(sockaddr_to_ip) {
        Some(IpAddr::V4(mask)) => u32::from(mask).count_ones(),
        Some(IpAddr::V6(mask)) => u128::from(mask).count_ones(),
        None => u32::from(IpNet::from(address).max_prefix_len()),
    };
    IpNet::new(address, u8::try_from(length).ok()?).ok()
}

fn sockaddr_to_ip(address: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::template::render_template;

    #[test]
    fn only_templates_are_limited_to_the_first_addresses() {
        let mut ips =
            (0..=u32::try_from(INTERFACE_ADDRESSES_MAX).unwrap()).map(|it| IpAddr::V4(it.into()));
        let interfaces: NetworkInterfaces =
            ips.clone().map(|it| LocalAddress::new("eth0", it)).collect();
        assert!(interfaces.has(ips.next_back().unwrap()));
        let count = render_template("{{ GetAllInterfaces | len }}", &interfaces);
        assert_eq!(count, Ok(INTERFACE_ADDRESSES_MAX.to_string()));
    }
}
