//! Chooses the address that this agent advertises to the others.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use lictor_base::durable;
use lictor_config::{Config, NetworkInterfaces};

use crate::ServerError;
use crate::address::interfaces::HostInterfaces;

/// The address that the agent advertises.
#[derive(Debug)]
pub(crate) struct AdvertisedAddress {
    pub(crate) ip: IpAddr,
    /// Explains a choice that was not obvious. The caller logs it once the log has started.
    pub(crate) explanation: Option<String>,
    /// Whether the next start should prefer this address.
    should_persist: bool,
}

impl AdvertisedAddress {
    /// Returns the configured address, or else the bind address, or else one of the host's private
    /// IPv4 addresses. `token_servers` are the servers in a join token.
    pub(crate) fn resolve(
        config: &Config,
        token_servers: &[SocketAddr],
        host: &dyn HostInterfaces,
    ) -> Result<Self, ServerError> {
        if let Some(ip) = configured_address(config) {
            return Ok(Self { ip, explanation: None, should_persist: false });
        }
        // Host names are skipped, because this agent may be the system's resolver.
        let seeds = config.join.retry_join.iter().chain(&config.join.start_join);
        let seeds = seeds.filter_map(|seed| seed.host.parse().ok());
        let servers = seeds.chain(token_servers.iter().map(SocketAddr::ip));
        let sources: Vec<_> = servers.filter_map(|ip| host.source_towards(ip)).collect();
        let previous = config.data_dir.as_deref().and_then(read_previous);
        Self::choose(&private_addresses(&host.read().unwrap_or_default()), previous, &sources)
    }

    /// Applies the same rules after the loss of an address, but only to usable addresses. `earlier` are
    /// the addresses that the agent has advertised before.
    pub(super) fn choose_replacement(
        config: &Config,
        interfaces: &NetworkInterfaces,
        earlier: &[IpAddr],
        sources: &[IpAddr],
    ) -> Option<IpAddr> {
        let allowed = &config.join.allowed_cidrs;
        let is_usable = |ip: &IpAddr| {
            is_usable_for_move(interfaces, *ip)
                && (allowed.is_empty() || allowed.iter().any(|it| it.contains(ip)))
        };
        if let Some(ip) = configured_address(config) {
            let can_listen = config.bind_addr.is_unspecified() || interfaces.has(config.bind_addr);
            return Some(ip).filter(|ip| can_listen && is_usable(ip));
        }
        let mut private = private_addresses(interfaces);
        private.retain(|(_, ip)| is_usable(ip));
        Some(Self::choose(&private, earlier.iter().copied().find(is_usable), sources).ok()?.ip)
    }

    /// Stores an automatically chosen address in the data directory, which must be locked.
    pub(crate) fn persist(&self, data_dir: &Path) {
        if self.should_persist {
            store_preference(data_dir, self.ip);
        }
    }

    /// Applies the first rule that selects exactly one of the `private` addresses. `sources` are
    /// the source addresses of the routes to the servers.
    fn choose(
        private: &[(String, IpAddr)],
        previous: Option<IpAddr>,
        sources: &[IpAddr],
    ) -> Result<Self, ServerError> {
        let all: Vec<_> = private.iter().map(|(_, ip)| *ip).collect();
        let external = private.iter().filter(|(interface, _)| !is_container_bridge(interface));
        let external: Vec<_> = external.map(|(_, ip)| *ip).collect();
        let listed = all.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let rules = [
            (all.as_slice(), "it is the only one, although it is on a container bridge"),
            (previous.as_slice(), "this agent advertised it before"),
            (sources, "the route to the servers uses it"),
            (external.as_slice(), "the others are on container bridges"),
        ];
        for (preferred, reason) in rules {
            let matching: BTreeSet<_> = preferred.iter().filter(|ip| all.contains(ip)).collect();
            let (Some(&&ip), 1) = (matching.first(), matching.len()) else { continue };
            let is_external = external.contains(&ip);
            let explanation = (1 < all.len() || !is_external).then(|| {
                format!(
                    "Advertising {ip} of the private addresses {listed}: {reason}; set `advertise_addr` to use another"
                )
            });
            // A bridge may be the only interface that is up early in a boot.
            return Ok(Self { ip, explanation, should_persist: is_external });
        }
        // Do not guess: advertising the wrong address would cause failures on other agents.
        Err(if all.is_empty() {
            ServerError::NoPrivateAddress
        } else {
            ServerError::MultiplePrivateAddresses(listed)
        })
    }
}

fn read_previous(data_dir: &Path) -> Option<IpAddr> {
    fs_err::read_to_string(data_dir.join(ADVERTISE_ADDR_FILE)).ok()?.trim().parse().ok()
}

/// Makes the next start prefer `ip`, if it has to choose an address.
pub(super) fn store_preference(data_dir: &Path, ip: IpAddr) {
    if read_previous(data_dir) != Some(ip) {
        // The file is only a preference, so a full disk must not prevent the start.
        let path = data_dir.join(ADVERTISE_ADDR_FILE);
        drop(durable::write_atomically(&path, ip.to_string().as_bytes()));
    }
}

pub(super) fn configured_address(config: &Config) -> Option<IpAddr> {
    config.advertise_addr.or(Some(config.bind_addr).filter(|ip| !ip.is_unspecified()))
}

/// Returns whether the host has `ip`, and other machines can be expected to reach it.
pub(super) fn is_usable_for_move(interfaces: &NetworkInterfaces, ip: IpAddr) -> bool {
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !is_link_local
        && !ip.is_loopback()
        && interfaces.active_addresses().any(|(name, own)| own == ip && !is_container_bridge(name))
}

/// Returns the addresses of RFC 1918, and those of RFC 6598, which go-sockaddr also treats as private.
/// Each has the name of its interface.
fn private_addresses(interfaces: &NetworkInterfaces) -> Vec<(String, IpAddr)> {
    let private = interfaces.active_addresses().filter(|(_, ip)| match ip {
        IpAddr::V4(ip) => ip.is_private() || matches!(ip.octets(), [100, 64..128, ..]),
        IpAddr::V6(_) => false,
    });
    private.map(|(interface, ip)| (interface.to_owned(), ip)).collect()
}

/// Returns whether an interface has a name that container engines and libvirt give their bridges.
/// The interface type would not help, because a host's LAN address is often on a bridge too.
fn is_container_bridge(interface: &str) -> bool {
    let is_network_id = |id: &str| id.len() == 12 && id.bytes().all(|it| it.is_ascii_hexdigit());
    interface.strip_prefix("br-").is_some_and(is_network_id)
        || BRIDGE_PREFIXES.iter().any(|prefix| interface.starts_with(prefix))
}

/// The file in the data directory that holds the automatically chosen address.
const ADVERTISE_ADDR_FILE: &str = "advertise-addr";

const BRIDGE_PREFIXES: [&str; 9] =
    ["docker", "podman", "cni", "nerdctl", "nomad", "lxcbr", "lxdbr", "incusbr", "virbr"];

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(interfaces: &str, previous: &str, sources: &str) -> Option<AdvertisedAddress> {
        let ip = |number: &str| format!("10.0.0.{number}").parse::<IpAddr>();
        let numbered = interfaces.split_whitespace().zip(1..);
        let private: Vec<_> = numbered
            .map(|(name, number)| (name.to_owned(), IpAddr::from([10, 0, 0, number])))
            .collect();
        let sources: Vec<_> = sources.split_whitespace().flat_map(ip).collect();
        AdvertisedAddress::choose(&private, ip(previous).ok(), &sources).ok()
    }

    #[test]
    fn first_unambiguous_rule_chooses_the_address() {
        // The interfaces have the addresses 10.0.0.1, 10.0.0.2 and so on.
        for (interfaces, previous, sources, expected) in [
            ("", "1", "1", None),
            ("eth0", "2", "2", Some(1)),
            ("docker0", "", "", Some(1)),
            ("eth0 eth1", "", "", None),
            ("eth0 eth1", "2", "1", Some(2)),
            ("eth0 eth1", "9", "1 1 9", Some(1)),
            ("eth0 eth1 docker0", "", "1 2", None),
            ("eth0 docker0", "", "2", Some(2)),
            ("docker0 br-0123456789ab podman1 br-lan", "", "", Some(4)),
            ("docker0 docker_gwbridge", "", "", None),
        ] {
            let chosen = choose(interfaces, previous, sources).map(|address| address.ip);
            let expected = expected.map(|number| IpAddr::from([10, 0, 0, number]));
            assert_eq!(chosen, expected, "{interfaces}, before {previous}, routes {sources}");
        }
    }

    #[test]
    fn only_a_usable_address_replaces_a_lost_one() {
        for (interface, address, is_chosen, is_accepted_from_template) in [
            ("eth0", "10.0.0.2", true, true),
            ("eth0", "192.0.2.2", false, true),
            ("eth0", "10.9.0.2", false, false),
            ("docker0", "10.0.0.2", false, false),
            ("eth0", "169.254.0.2", false, false),
            ("eth0", "fe80::2", false, false),
            ("lo", "127.0.0.1", false, false),
        ] {
            let (ip, mut config) = (address.parse().unwrap(), Config::new(false));
            config.join.allowed_cidrs = ["10.0.0.0/24", "127.0.0.0/8", "128.0.0.0/1", "::/0"]
                .map(|it| it.parse().unwrap())
                .into();
            let interfaces = [(interface, ip)].into_iter().collect();
            for (rendered, expected) in [(None, is_chosen), (Some(ip), is_accepted_from_template)] {
                config.advertise_addr = rendered;
                let chosen = AdvertisedAddress::choose_replacement(&config, &interfaces, &[], &[]);
                assert_eq!(chosen, expected.then_some(ip), "{interface} {address} {rendered:?}");
            }
        }
    }

    #[test]
    fn bridge_address_is_not_persisted() {
        let dir = tempfile::tempdir().unwrap();
        let chosen = choose("docker0 eth0", "", "").unwrap();
        chosen.persist(dir.path());
        choose("docker0", "", "").unwrap().persist(dir.path());
        assert_eq!(read_previous(dir.path()), Some(chosen.ip));
    }
}
