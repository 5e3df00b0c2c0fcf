//! Reads the host's network interfaces, addresses and default route from the kernel.

use std::fmt::{self, Write};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use lictor_base::model::limits::{INTERFACE_ADDRESSES_LISTED_MAX, INTERFACE_ADDRESSES_MAX};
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
        // The kernel lists all interfaces, then all IPv4 addresses, then all IPv6 addresses.
        // Regroup them by interface.
        let mut names: Vec<Arc<str>> = Vec::new();
        let mut addresses = Vec::new();
        for entry in entries {
            // Strip the address label from names such as `eth0:1`.
            let name = entry.interface_name.split(':').next().unwrap_or_default();
            let index =
                names.iter().position(|existing| **existing == *name).unwrap_or_else(|| {
                    names.push(Arc::from(name));
                    names.len() - 1
                });
            let Some(name) = names.get(index) else { continue };
            if let Some(net) = interface_network(&entry) {
                let name = Arc::clone(name);
                addresses.push((index, InterfaceAddress { name, flags: entry.flags, net }));
            }
        }
        addresses.sort_by_key(|(index, _)| *index);
        let addresses =
            addresses.into_iter().map(|(_, address)| address).take(INTERFACE_ADDRESSES_MAX);
        Some(Self {
            addresses: addresses.collect(),
            default_interface: default_route_interface().map(Arc::from),
        })
    }

    /// Returns whether an interface that is up has this address.
    #[must_use]
    pub fn has(&self, ip: IpAddr) -> bool {
        self.active_addresses().any(|(_, own)| own == ip)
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

    /// Returns the name and address of the interfaces that are up, in the order that templates see
    /// them.
    pub fn active_addresses(&self) -> impl Iterator<Item = (&str, IpAddr)> {
        let active = self.addresses.iter().filter(|address| address.is_up());
        active.map(|address| (&*address.name, address.net.addr()))
    }
}

/// Describes a simulated host by the names and addresses of its interfaces, which are all up.
impl<'a> FromIterator<(&'a str, IpAddr)> for NetworkInterfaces {
    fn from_iter<I: IntoIterator<Item = (&'a str, IpAddr)>>(interfaces: I) -> Self {
        let addresses = interfaces.into_iter().map(|(name, ip)| InterfaceAddress {
            name: name.into(),
            flags: InterfaceFlags::IFF_UP,
            net: ip.into(),
        });
        Self { addresses: addresses.collect(), default_interface: None }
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
