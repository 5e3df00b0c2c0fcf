//! Reads the host state that recursor addresses depend on: `/etc/resolv.conf`, the servers of
//! systemd-resolved, and the interface addresses.

use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use fs_err::File;
use lictor_base::model::config::forward::Recursor;
use lictor_base::util::text;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::if_nametoindex;

use crate::forward::address::{self, ResolverContext};
use crate::forward::error::ForwardError;
use crate::forward::forwarder::ForwarderOptions;
use crate::forward::hosts::{HostAddresses, host_names};

/// The addresses of one route's servers, and the lookups that they came from.
pub(in crate::forward) struct RecursorAddresses {
    /// All addresses, in configured order.
    pub(in crate::forward) all: Vec<SocketAddr>,
    /// The addresses of the servers that are configured by host name.
    pub(in crate::forward) hosts: HostAddresses,
    /// The name servers that `system` expands to, including this agent, if it is configured.
    pub(in crate::forward) system: Vec<SocketAddr>,
}

impl RecursorAddresses {
    /// # Errors
    /// Returns [`ForwardError::OwnListener`] if an explicitly configured address is this agent's.
    pub(in crate::forward) fn new(
        configured: &[Recursor],
        context: &ResolverContext,
    ) -> Result<Self, ForwardError> {
        let hosts = host_names(configured.iter()).filter_map(|it| context.hosts.get_key_value(&it));
        let has_system = configured.contains(&Recursor::System);
        Ok(Self {
            all: address::resolve_recursors(configured, context)?,
            hosts: hosts.map(|(name, addresses)| (name.clone(), addresses.clone())).collect(),
            system: if has_system { context.system_resolvers.clone() } else { Vec::new() },
        })
    }
}

/// Reads what is needed to find the addresses of the `configured` servers.
pub(in crate::forward) fn read_context<'a>(
    mut configured: impl Iterator<Item = &'a Recursor>,
    hosts: HostAddresses,
    listeners: &[SocketAddr],
    options: &ForwarderOptions,
) -> ResolverContext {
    let has_system = configured.any(|it| *it == Recursor::System);
    ResolverContext {
        system_resolvers: if has_system { read_system_resolvers(options) } else { Vec::new() },
        hosts,
        listeners: listeners.to_vec(),
        local_ips: interface_addresses(),
    }
}

/// Returns whether the system has name servers, and all of them are among `listeners`.
pub(in crate::forward) fn is_only_name_server(
    listeners: &[SocketAddr],
    options: &ForwarderOptions,
) -> bool {
    let context = read_context([Recursor::System].iter(), HostAddresses::new(), listeners, options);
    let servers = &context.system_resolvers;
    !servers.is_empty() && servers.iter().all(|it| context.is_own_listener(*it))
}

/// Returns the name servers in `resolv.conf`, or none if it is unreadable. The stub of
/// systemd-resolved is replaced by the servers behind it: once it forwards the agent's domain to the
/// agent, it sends the agent all other names too.
pub(in crate::forward) fn read_system_resolvers(options: &ForwarderOptions) -> Vec<SocketAddr> {
    let replace_stub = |server: SocketAddr| {
        let is_stub = is_resolved_stub(server.ip());
        let upstreams = is_stub.then(|| read_name_servers(&options.resolved_upstreams));
        upstreams.flatten().unwrap_or_else(|| vec![server])
    };
    read_name_servers(&options.resolv_conf).into_iter().flatten().flat_map(replace_stub).collect()
}

/// Returns whether systemd-resolved uses this address.
#[must_use]
pub fn is_resolved_stub(ip: IpAddr) -> bool {
    RESOLVED_STUBS.map(IpAddr::V4).contains(&ip)
}

fn read_name_servers(path: &Path) -> Option<Vec<SocketAddr>> {
    let text = read_resolv_conf(path)
        .inspect_err(|error| tracing::debug!(%error, "the system's name servers cannot be read"));
    Some(address::parse_name_servers(&text.ok()?, |name| if_nametoindex(name).ok()))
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

/// The stub listener and the proxy listener of systemd-resolved.
const RESOLVED_STUBS: [Ipv4Addr; 2] = [Ipv4Addr::new(127, 0, 0, 53), Ipv4Addr::new(127, 0, 0, 54)];

/// Maximum number of bytes read from `resolv.conf`.
const RESOLV_CONF_BYTES_MAX: u64 = 64 * 1024;
