//! Resolves the configured recursors to socket addresses, and detects those that point to this
//! agent.
//!
//! Only the `nameserver` lines of `/etc/resolv.conf` are parsed, as leniently as libc does. The
//! `resolv-conf` crate rejects the whole file for one unknown option, which would break forwarding
//! on a host where other programs work.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};

use lictor_base::model::config::forward::{DNS_PORT, DOCKER_RESOLVER, Recursor};
use lictor_base::model::limits::RECURSORS_MAX;

use crate::forward::error::ForwardError;
use crate::forward::hosts::HostAddresses;

/// The data needed to turn the configured recursors into socket addresses, and to recognize the
/// addresses of this agent among them.
#[derive(Clone, Debug, Default)]
pub(in crate::forward) struct ResolverContext {
    /// The name servers from `/etc/resolv.conf`.
    pub(in crate::forward) system_resolvers: Vec<SocketAddr>,
    /// Resolved addresses of the recursors that are configured by host name.
    pub(in crate::forward) hosts: HostAddresses,
    /// The addresses of this agent's DNS listeners.
    pub(in crate::forward) listeners: Vec<SocketAddr>,
    /// The IP addresses of the local interfaces.
    pub(in crate::forward) local_ips: Vec<IpAddr>,
}

/// Returns the recursor addresses without duplicates.
///
/// Addresses from `resolv.conf` or from a host name are skipped if they point to this agent, since
/// the system resolver often does.
///
/// # Errors
/// Returns [`ForwardError::OwnListener`] if an explicitly configured address points to this agent.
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
    /// Returns whether a query sent to `address` would reach this agent.
    pub(in crate::forward) fn is_own_listener(&self, address: SocketAddr) -> bool {
        let ip = address.ip().to_canonical();
        let is_local = ip.is_loopback() || ip.is_unspecified() || self.local_ips.contains(&ip);
        self.listeners.iter().any(|listener| {
            let listener_ip = listener.ip().to_canonical();
            let is_reached = if listener_ip.is_unspecified() {
                is_local && ip != DOCKER_RESOLVER && listener_ip.is_ipv4() == ip.is_ipv4()
            } else {
                listener_ip == ip || (ip.is_unspecified() && listener_ip.is_loopback())
            };
            listener.port() == address.port() && is_reached
        })
    }
}

/// Parses the name servers in a `resolv.conf` file, skipping all other or invalid lines.
/// `interface_index` resolves the interface name in a scoped IPv6 address.
pub fn parse_name_servers(
    text: &str,
    interface_index: impl Fn(&str) -> Option<u32>,
) -> Vec<SocketAddr> {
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
        // In resolv.conf(5), `0.0.0.0` means the local host.
        let localhost = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), DNS_PORT);
        found.push(if address.ip().is_unspecified() { localhost } else { address });
    }
    found
}

#[cfg(test)]
mod tests;
