//! Applies the configured rule for the advertised address to the host's interfaces, without I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;

use lictor_base::platform::interfaces::AddressLifetime;
use lictor_config::{AddressRule, Config, LocalAddress, NetworkInterfaces};
use serde::{Deserialize, Serialize};

use crate::ServerError;

/// The facts from which the agent chooses an address.
#[derive(Clone, Copy)]
pub(super) struct AddressChoice<'a> {
    pub(super) config: &'a Config,
    pub(super) interfaces: &'a NetworkInterfaces,
    /// The source addresses of the routes to the servers.
    pub(super) sources: &'a [IpAddr],
}

/// What the agent remembers from its previous run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AddressHistory {
    pub(super) origin: Option<Origin>,
    /// The last address of this host that the agent has advertised.
    pub(super) latest: Option<IpAddr>,
}

/// The interface on which the agent was first advertised, and its last advertised address there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    pub(super) address: IpAddr,
    pub(super) interface: String,
}

impl Origin {
    /// The interface may have been renamed, or the address may have moved to a bridge or a bond.
    pub(super) fn includes(&self, address: &LocalAddress<'_>) -> bool {
        address.ip == self.address || address.interface == self.interface
    }
}

impl<'a> AddressChoice<'a> {
    /// Returns the address for the agent's start, and an explanation unless the choice is obvious.
    pub(super) fn choose_at_start(
        &self,
        history: &AddressHistory,
    ) -> Result<(IpAddr, Option<String>), ServerError> {
        let allowed = self.allowed_addresses();
        let configured = self.config.advertise_addr.unwrap_or(self.config.bind_addr);
        let (ip, reason) = match self.find_previous(&allowed, history) {
            Some(ip) if Some(ip) == history.latest => (ip, "this agent advertised it before"),
            Some(ip) => (ip, "it is on the interface that this agent used first"),
            None if self.is_automatic() => choose_private_address(&allowed, self.sources)?,
            None => (configured, ""),
        };
        let explanation = if self.is_automatic() {
            let is_obvious = matches!(*allowed, [only] if !is_container_bridge(only.interface));
            (!is_obvious).then(|| format!("of the private addresses {}", list_addresses(&allowed)))
        } else {
            (ip != configured).then(|| format!("instead of the template's {configured}"))
        };
        let explanation = explanation.map(|others| {
            format!("Advertising {ip} {others}: {reason}; set `advertise_addr` to use another")
        });
        Ok((ip, explanation))
    }

    /// Returns the one of the `allowed` addresses that the previous run recommends.
    fn find_previous(
        &self,
        allowed: &[LocalAddress<'_>],
        history: &AddressHistory,
    ) -> Option<IpAddr> {
        let latest = allowed.iter().find(|it| Some(it.ip) == history.latest);
        let Some(origin) = &history.origin else {
            return latest.filter(|_| self.is_automatic()).map(|it| it.ip);
        };
        let original = allowed.iter().copied().filter(|it| origin.includes(it));
        let original = self.select(original.collect(), [origin.address]);
        let own = original.and_then(|ip| self.interfaces.find(ip));
        // An address that works elsewhere stays until a new one on the original interface is tested.
        let is_proven = own.is_some_and(|it| it.has_carrier && it.ip == origin.address);
        let elsewhere = latest.filter(|it| !is_proven && it.has_carrier && !origin.includes(it));
        elsewhere.map(|it| it.ip).or(original).or(latest.map(|it| it.ip))
    }

    /// Returns the addresses to which the agent may move from `current`.
    pub(super) fn replacements(&self, current: IpAddr) -> Vec<LocalAddress<'a>> {
        let Config { settings, join, .. } = self.config;
        let mut addresses = self.allowed_addresses();
        addresses.retain(|it| {
            settings.follow_address_changes
                && (it.ip != current && it.ip.is_ipv4() == current.is_ipv4())
                && is_usable(it)
                && (join.allowed_cidrs.is_empty()
                    || join.allowed_cidrs.iter().any(|network| network.contains(&it.ip)))
                && self.can_listen_for(it.ip)
        });
        addresses
    }

    /// Prefers a stable address, then the first of `known`, and then the choice of the rule.
    pub(super) fn select(
        &self,
        mut addresses: Vec<LocalAddress<'_>>,
        known: impl IntoIterator<Item = IpAddr>,
    ) -> Option<IpAddr> {
        let is_stable = |it: &LocalAddress<'_>| it.lifetime == AddressLifetime::Stable;
        if addresses.iter().any(is_stable) {
            addresses.retain(is_stable);
        }
        known.into_iter().find(|ip| addresses.iter().any(|it| it.ip == *ip)).or_else(|| {
            if self.is_automatic() {
                Some(choose_private_address(&addresses, self.sources).ok()?.0)
            } else {
                Some(addresses.first()?.ip)
            }
        })
    }

    /// Returns the interfaces without the addresses that the template prefers to `ip`, so that all
    /// templates can be rendered to match.
    pub(super) fn interfaces_for(&self, ip: IpAddr) -> NetworkInterfaces {
        let found = self.template_results().find(|(result, _)| *result == ip);
        found.map_or_else(|| self.interfaces.clone(), |(_, interfaces)| interfaces)
    }

    /// Returns whether the next start should prefer `address`. A container bridge may be the only
    /// interface that is up early in a boot.
    pub(super) fn is_worth_remembering(&self, address: &LocalAddress<'_>) -> bool {
        address.has_carrier && !(self.is_automatic() && is_container_bridge(address.interface))
    }

    /// Returns the host's addresses that the rule allows. A template's come in its order of preference.
    fn allowed_addresses(&self) -> Vec<LocalAddress<'a>> {
        if self.is_automatic() {
            self.interfaces.active_addresses().filter(|it| is_private(it.ip)).collect()
        } else {
            self.template_results().filter_map(|(ip, _)| self.interfaces.find(ip)).collect()
        }
    }

    /// Renders the template repeatedly, each time without its previous result.
    fn template_results(&self) -> impl Iterator<Item = (IpAddr, NetworkInterfaces)> {
        let config = self.config;
        let render = move |interfaces: NetworkInterfaces| {
            Some((config.render_advertised_address(&interfaces)?, interfaces))
        };
        let results =
            std::iter::successors(render(self.interfaces.clone()), move |(ip, before)| {
                render(before.without(*ip)).filter(|_| before.is_assigned(*ip))
            });
        results.take(TEMPLATE_RESULTS_MAX)
    }

    /// Returns whether the agent could listen while it advertises `ip`. It cannot if the host has lost
    /// `bind_addr` as well.
    fn can_listen_for(&self, ip: IpAddr) -> bool {
        self.config.bind_addr.is_unspecified() || {
            let mut config = self.config.clone();
            config.render_node_addresses(&self.interfaces_for(ip));
            self.interfaces.has(config.bind_addr)
        }
    }

    fn is_automatic(&self) -> bool {
        self.config.address_rule() == AddressRule::Automatic
    }
}

/// Applies the first rule that selects exactly one of the `private` addresses, and returns its reason.
fn choose_private_address(
    private: &[LocalAddress<'_>],
    sources: &[IpAddr],
) -> Result<(IpAddr, &'static str), ServerError> {
    let all: Vec<_> = private.iter().map(|it| it.ip).collect();
    let external = private.iter().filter(|it| !is_container_bridge(it.interface));
    let external: Vec<_> = external.map(|it| it.ip).collect();
    let rules = [
        (all.as_slice(), "it is the only one, although it is on a container bridge"),
        (sources, "the route to the servers uses it"),
        (external.as_slice(), "the others are on container bridges"),
    ];
    for (preferred, reason) in rules {
        let preferred: BTreeSet<_> = preferred.iter().collect();
        let matching: BTreeSet<_> = all.iter().filter(|ip| preferred.contains(ip)).collect();
        if let (Some(ip), 1) = (matching.first(), matching.len()) {
            return Ok((**ip, reason));
        }
    }
    // Do not guess: advertising the wrong address would cause failures on other agents.
    Err(if all.is_empty() {
        ServerError::NoPrivateAddress
    } else {
        ServerError::MultiplePrivateAddresses(list_addresses(private))
    })
}

fn list_addresses(addresses: &[LocalAddress<'_>]) -> String {
    addresses.iter().map(|it| it.ip.to_string()).collect::<Vec<_>>().join(", ")
}

/// Returns whether other machines can be expected to reach the address.
fn is_usable(address: &LocalAddress<'_>) -> bool {
    let is_link_local = match address.ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    address.has_carrier
        && !is_link_local
        && !address.ip.is_loopback()
        && !is_container_bridge(address.interface)
}

/// Accepts the addresses of RFC 1918, and those of RFC 6598, which go-sockaddr also treats as private.
fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private() || matches!(ip.octets(), [100, 64..128, ..]),
        IpAddr::V6(_) => false,
    }
}

/// Returns whether an interface has a name that container engines and libvirt give their bridges.
/// The interface type would not help, because a host's LAN address is often on a bridge too.
fn is_container_bridge(interface: &str) -> bool {
    let is_network_id = |id: &str| id.len() == 12 && id.bytes().all(|it| it.is_ascii_hexdigit());
    interface.strip_prefix("br-").is_some_and(is_network_id)
        || BRIDGE_PREFIXES.iter().any(|prefix| interface.starts_with(prefix))
}

const TEMPLATE_RESULTS_MAX: usize = 32;

const BRIDGE_PREFIXES: [&str; 9] =
    ["docker", "podman", "cni", "nerdctl", "nomad", "lxcbr", "lxdbr", "incusbr", "virbr"];

#[cfg(test)]
pub(super) mod tests {
    use lictor_config::{ConfigSources, load};

    use super::*;

    /// Allows any address, and prefers the first. It has a result on every machine.
    pub(in crate::address) const ANY_ADDRESS: &str =
        r#"advertise_addr = "{{ GetAllInterfaces | limit 1 | attr `address` }}""#;

    pub(in crate::address) fn load_config(settings: &str) -> Config {
        let fragments = vec![format!("data_dir = \"/d\" {settings}")];
        load(&ConfigSources { fragments, ..ConfigSources::default() }).unwrap().config
    }

    #[test]
    fn first_unambiguous_rule_chooses_the_address() {
        let ip = |number: &str| format!("10.0.0.{number}").parse::<IpAddr>();
        // The interfaces have the addresses 10.0.0.1, 10.0.0.2 and so on.
        for (names, latest, sources, expected) in [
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
            let numbered = names.split_whitespace().zip(1..);
            let addresses =
                numbered.map(|(name, it)| LocalAddress::new(name, [10, 0, 0, it].into()));
            let choice = AddressChoice {
                config: &Config::new(false),
                interfaces: &addresses.collect(),
                sources: &sources.split_whitespace().flat_map(ip).collect::<Vec<_>>(),
            };
            let history = AddressHistory { origin: None, latest: ip(latest).ok() };
            let chosen = choice.choose_at_start(&history).ok().map(|it| it.0);
            let expected = expected.map(|number| IpAddr::from([10, 0, 0, number]));
            assert_eq!(chosen, expected, "{names}, before {latest}, routes {sources}");
        }
    }

    #[test]
    fn only_a_usable_address_replaces_a_lost_one() {
        let allowed =
            r#" serf_lan_allowed_cidrs = ["10.0.0.0/24", "127.0.0.0/8", "128.0.0.0/1", "::/0"]"#;
        let configs = ["", ANY_ADDRESS].map(|rule| load_config(&format!("{rule}{allowed}")));
        for (interface, address, expected) in [
            ("eth0", "10.0.0.2", [true, true]),
            ("eth0", "192.0.2.2", [false, true]),
            ("eth0", "10.9.0.2", [false, false]),
            ("docker0", "10.0.0.2", [false, false]),
            ("eth0", "169.254.0.2", [false, false]),
            ("eth0", "fe80::2", [false, false]),
            ("lo", "127.0.0.1", [false, false]),
        ] {
            let ip: IpAddr = address.parse().unwrap();
            let lost = if ip.is_ipv4() { "10.0.0.1" } else { "fd00::1" }.parse().unwrap();
            let interfaces = &[LocalAddress::new(interface, ip)].into_iter().collect();
            let found = configs.each_ref().map(|config| {
                !AddressChoice { config, interfaces, sources: &[] }.replacements(lost).is_empty()
            });
            assert_eq!(found, expected, "{interface} {address}");
        }
    }

    #[test]
    fn lost_bind_address_prevents_a_move() {
        let config = &load_config(&format!(r#"{ANY_ADDRESS} bind_addr = "10.0.0.1""#));
        let interfaces = &[LocalAddress::new("eth0", [10, 0, 0, 2].into())].into_iter().collect();
        assert_eq!(
            AddressChoice { config, interfaces, sources: &[] }.replacements(config.bind_addr),
            []
        );
    }
}
