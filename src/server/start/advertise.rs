//! Chooses the address that this agent advertises to the others.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::Path;

use lictor_base::durable;
use lictor_base::model::address::wildcard_bind_address;
use lictor_config::Config;

use crate::ServerError;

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
    ) -> Result<Self, ServerError> {
        let bound = Some(config.bind_addr).filter(|ip| !ip.is_unspecified());
        if let Some(ip) = config.advertise_addr.or(bound) {
            return Ok(Self { ip, explanation: None, should_persist: false });
        }
        // Host names are skipped, because this agent may be the system's resolver.
        let seeds = config.join.retry_join.iter().chain(&config.join.start_join);
        let seeds = seeds.filter_map(|seed| seed.host.parse().ok());
        let servers = seeds.chain(token_servers.iter().map(SocketAddr::ip));
        let sources: Vec<_> = servers.filter_map(source_address_towards).collect();
        let previous = config.data_dir.as_deref().and_then(read_previous);
        Self::choose(&lictor_config::private_addresses(), previous, &sources)
    }

    /// Stores an automatically chosen address in the data directory, which must be locked.
    pub(crate) fn persist(&self, data_dir: &Path) {
        if self.should_persist && read_previous(data_dir) != Some(self.ip) {
            // The file is only a preference, so a full disk must not prevent the start.
            let path = data_dir.join(ADVERTISE_ADDR_FILE);
            drop(durable::write_atomically(&path, self.ip.to_string().as_bytes()));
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

/// Looks up the route to `server`. Connecting a UDP socket sends nothing, so any port works.
fn source_address_towards(server: IpAddr) -> Option<IpAddr> {
    let server = SocketAddr::new(server, 1);
    let socket = UdpSocket::bind(wildcard_bind_address(server)).ok()?;
    socket.connect(server).ok()?;
    Some(socket.local_addr().ok()?.ip())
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
    fn bridge_address_is_not_persisted() {
        let dir = tempfile::tempdir().unwrap();
        let chosen = choose("docker0 eth0", "", "").unwrap();
        chosen.persist(dir.path());
        choose("docker0", "", "").unwrap().persist(dir.path());
        assert_eq!(read_previous(dir.path()), Some(chosen.ip));
    }
}
