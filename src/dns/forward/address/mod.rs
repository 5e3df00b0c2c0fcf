//! Recursors as they are stated → addresses; and which of them are we ourselves.
//!
//! Of `/etc/resolv.conf` only the `nameserver` lines are read, as forgivingly as the C library reads them. The
//! `resolv-conf` crate refuses the whole file for an option that it does not know, which would take forwarding
//! from a machine whose other programs work.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};

use lictor_base::model::forward_config::{DNS_PORT, Recursor};
use lictor_base::model::limits::RECURSORS_MAX;

use crate::forward::error::ForwardError;
use crate::forward::hosts::HostAddresses;

/// What addresses depend on besides the configuration.
#[derive(Clone, Debug, Default)]
pub(in crate::forward) struct ResolverContext {
    /// The name servers of the machine.
    pub(in crate::forward) system_resolvers: Vec<SocketAddr>,
    /// Where recursors are that are stated by name.
    pub(in crate::forward) hosts: HostAddresses,
    /// Where this agent listens for DNS.
    pub(in crate::forward) listeners: Vec<SocketAddr>,
    /// The machine's own addresses.
    pub(in crate::forward) local_ips: Vec<IpAddr>,
}

/// The addresses to ask, each once. Those of the system that are this agent are left out, for the machine's
/// resolver may well point at it, and so are those of names.
///
/// # Errors
/// [`ForwardError::OwnListener`] where a stated recursor is this agent.
pub(in crate::forward) fn resolve_recursors(
    configured: &[Recursor],
    context: &ResolverContext,
) -> Result<Vec<SocketAddr>, ForwardError> {
    let mut found = Vec::new();
    for recursor in configured {
        match recursor {
            Recursor::Address(address) if context.is_own_listener(*address) => {
                return Err(ForwardError::OwnListener(*address));
            }
            Recursor::Address(address) => found.push(*address),
            Recursor::Host(host, port) => {
                let addresses = context.hosts.get(&(host.clone(), *port)).into_iter().flatten();
                found.extend(addresses.filter(|address| !context.is_own_listener(**address)));
            }
            Recursor::System => {
                found.extend(
                    context
                        .system_resolvers
                        .iter()
                        .filter(|address| !context.is_own_listener(**address)),
                );
            }
        }
    }
    let mut unique = Vec::new();
    for address in found.into_iter().take(RECURSORS_MAX) {
        if !unique.contains(&address) {
            unique.push(address);
        }
    }
    Ok(unique)
}

impl ResolverContext {
    /// Whether who asks an address asks this agent.
    fn is_own_listener(&self, address: SocketAddr) -> bool {
        let ip = address.ip().to_canonical();
        let is_local = ip.is_loopback() || ip.is_unspecified() || self.local_ips.contains(&ip);
        self.listeners.iter().any(|listener| {
            let listener_ip = listener.ip().to_canonical();
            let is_reached = if listener_ip.is_unspecified() {
                is_local && listener_ip.is_ipv4() == ip.is_ipv4()
            } else {
                listener_ip == ip || (ip.is_unspecified() && listener_ip.is_loopback())
            };
            listener.port() == address.port() && is_reached
        })
    }
}

/// The name servers of a resolv.conf; `scope` knows the number of an interface. Lines that are no name server
/// or no address are passed over.
pub fn name_servers(text: &str, interface_index: impl Fn(&str) -> Option<u32>) -> Vec<SocketAddr> {
    let mut found = Vec::new();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        let (Some("nameserver"), Some(word)) = (words.next(), words.next()) else { continue };
        let (addr, zone) = word.split_once('%').map_or((word, None), |(a, z)| (a, Some(z)));
        let address = match (addr.parse::<IpAddr>(), zone) {
            (Ok(IpAddr::V6(addr)), Some(zone)) => {
                let Some(interface_index) = zone.parse().ok().or_else(|| interface_index(zone))
                else {
                    continue;
                };
                SocketAddr::V6(SocketAddrV6::new(addr, DNS_PORT, 0, interface_index))
            }
            (Ok(addr), None) => SocketAddr::new(addr, DNS_PORT),
            _ => continue,
        };
        // resolv.conf(5) lets `0.0.0.0` stand for this machine.
        let localhost = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), DNS_PORT);
        found.push(if address.ip().is_unspecified() { localhost } else { address });
    }
    found
}

#[cfg(test)]
mod tests;
