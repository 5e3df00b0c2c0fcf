//! Defines the settings for forwarding DNS queries to other servers.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

/// The settings `recursors`, `dns_config.forward_zones` and `dns_config.recursor_*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardConfig {
    /// The recursors in configured order, without duplicates. Without any, names outside `zones`
    /// are not forwarded.
    pub recursors: Vec<Recursor>,
    /// The servers of each forwarded zone, by its lowercase apex with a trailing dot. No list is
    /// empty.
    pub zones: BTreeMap<String, Vec<Recursor>>,
    pub strategy: RecursorStrategy,
    /// How long to wait for a recursor before trying the next one.
    pub timeout: Duration,
    /// Whether queries have random letter case (DNS 0x20), instead of lowercase.
    pub randomizes_case: bool,
}

/// A configured upstream resolver, or a source of resolver addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Recursor {
    Address(SocketAddr),
    /// A port, and a host name or an IPv6 address with a scope, such as `fe80::1%eth0`. The system
    /// resolver provides the addresses, which may change.
    Host(String, u16),
    /// The name servers in `/etc/resolv.conf`.
    System,
}

/// Determines which recursor is queried first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RecursorStrategy {
    /// Tries the recursors in configured order, using later ones as fallbacks.
    #[default]
    Sequential,
    /// Picks a random recursor, to spread the load.
    Random,
}

impl ForwardConfig {
    /// Iterates over the recursors and the servers of all forwarded zones.
    pub fn servers(&self) -> impl Iterator<Item = &Recursor> {
        self.recursors.iter().chain(self.zones.values().flatten())
    }
}

impl RecursorStrategy {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Sequential => "sequential",
            Self::Random => "random",
        }
    }

    /// Parses a strategy name as used in Consul's configuration.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "sequential" => Some(Self::Sequential),
            "random" => Some(Self::Random),
            _ => None,
        }
    }
}

impl fmt::Display for Recursor {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(SocketAddr::V6(address)) if address.scope_id() != 0 => address.fmt(out),
            Self::Address(address) if address.port() == DNS_PORT => write!(out, "{}", address.ip()),
            Self::Address(address) => write!(out, "{address}"),
            Self::Host(host, DNS_PORT) => out.write_str(host),
            Self::Host(host, port) if host.contains(':') => write!(out, "[{host}]:{port}"),
            Self::Host(host, port) => write!(out, "{host}:{port}"),
            Self::System => out.write_str(SYSTEM_RECURSOR),
        }
    }
}

impl Default for ForwardConfig {
    fn default() -> Self {
        let timeout = Duration::from_secs(2);
        Self {
            recursors: Vec::new(),
            zones: BTreeMap::new(),
            strategy: RecursorStrategy::default(),
            timeout,
            randomizes_case: true,
        }
    }
}

/// Default port of a recursor.
pub const DNS_PORT: u16 = 53;

/// The configuration value that selects [`Recursor::System`].
pub const SYSTEM_RECURSOR: &str = "system";

/// The resolver in Docker's containers. A NAT rule takes its queries to the engine, so they never
/// reach an agent that listens on port 53 of all addresses.
pub const DOCKER_RESOLVER: std::net::Ipv4Addr = std::net::Ipv4Addr::new(127, 0, 0, 11);
