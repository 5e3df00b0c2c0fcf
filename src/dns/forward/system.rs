//! Reads the host state that recursor addresses depend on: `/etc/resolv.conf` and the interface
//! addresses.

use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use fs_err::File;
use lictor_base::model::forward_config::{ForwardConfig, Recursor};
use lictor_base::model::text;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::if_nametoindex;

use crate::forward::address::{self, ResolverContext};
use crate::forward::error::ForwardError;
use crate::forward::hosts::HostAddresses;

/// Returns the addresses of the configured recursors.
///
/// # Errors
/// Returns [`ForwardError::OwnListener`] if an explicitly configured address is one of `listeners`.
pub(in crate::forward) fn recursor_addresses(
    config: &ForwardConfig,
    hosts: &HostAddresses,
    listeners: &[SocketAddr],
    resolv_conf: &Path,
) -> Result<Vec<SocketAddr>, ForwardError> {
    let wants_system = config.recursors.contains(&Recursor::System);
    let system = match wants_system.then(|| read_resolv_conf(resolv_conf)) {
        Some(Ok(text)) => address::parse_name_servers(&text, |name| if_nametoindex(name).ok()),
        Some(Err(error)) => {
            // An unreadable `resolv.conf` only causes a warning: the file may be created later, and
            // the other configured recursors work without it.
            tracing::warn!(%error, "the system's name servers cannot be read");
            Vec::new()
        }
        None => Vec::new(),
    };
    let (hosts, listeners) = (hosts.clone(), listeners.to_vec());
    let context = ResolverContext {
        system_resolvers: system,
        hosts,
        listeners,
        local_ips: interface_addresses(),
    };
    let found = address::resolve_recursors(&config.recursors, &context)?;
    if wants_system && found.is_empty() {
        tracing::warn!("`system` names no recursor other than this agent, so nothing is forwarded");
    }
    Ok(found)
}

fn read_resolv_conf(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(RESOLV_CONF_BYTES_MAX).read_to_end(&mut bytes)?;
    // Replace invalid UTF-8 instead of failing: `resolv.conf` may have comments in Latin-1, which
    // other programs accept.
    Ok(text::decode_lossy(&bytes).into_owned())
}

fn interface_addresses() -> Vec<IpAddr> {
    // If the interfaces cannot be listed, only loopback addresses are treated as local.
    let Ok(interfaces) = getifaddrs() else { return Vec::new() };
    let addr = |interface: nix::ifaddrs::InterfaceAddress| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip())))
    };
    interfaces.filter_map(addr).collect()
}

/// Maximum number of bytes read from `resolv.conf`.
const RESOLV_CONF_BYTES_MAX: u64 = 64 * 1024;
