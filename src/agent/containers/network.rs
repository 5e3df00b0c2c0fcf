//! Chooses the network whose address a container's services have.

use std::net::IpAddr;

use crate::containers::SkipReason;
use crate::containers::details::ContainerDetails;

/// Returns the container's address in `network`. If that is empty, any network can provide it.
pub(super) fn choose_internal_address(
    container: &ContainerDetails,
    network: &str,
) -> Result<IpAddr, SkipReason> {
    // Compose prefixes the names of its networks with the project's.
    let prefixed = container.label(COMPOSE_PROJECT).map(|project| format!("{project}_{network}"));
    let is_allowed = |name: &str| match network {
        // Swarm's `ingress` carries only published ports; other containers cannot use it.
        "" => name != INGRESS || container.swarm_slot().is_none(),
        _ => name == network || Some(name) == prefixed.as_deref(),
    };
    let best =
        container.addresses().filter(|(name, _)| is_allowed(name)).min_by_key(|(name, ip)| {
            (!container.registered_addresses.contains(ip), *name != network, *name == INGRESS)
        });
    best.map(|(_, ip)| ip).ok_or_else(|| match network {
        "" => SkipReason::new("it has no IP address", "connect it to a network"),
        _ => SkipReason::new(
            &format!("it has no IP address in the network `{network}`"),
            "connect it to that network, or name another one in `SERVICE_NETWORK`",
        ),
    })
}

/// Gives a container that runs with `--network container:X` the addresses and ports of X, which is
/// `None` if it has been removed.
pub(super) fn inherit_network(container: &mut ContainerDetails, owner: Option<ContainerDetails>) {
    // A restarted owner has a new network namespace, and leaves the container in the old one.
    // RFC 3339 timestamps of one engine sort as strings.
    let is_intact = |it: &ContainerDetails| {
        it.is_running() && it.state.started_at <= container.state.started_at
    };
    match owner.filter(is_intact) {
        Some(owner) => {
            container.has_host_network_owner = owner.is_on_host_network();
            container.network_settings = owner.network_settings;
        }
        None => container.has_lost_network = true,
    }
}

const COMPOSE_PROJECT: &str = "com.docker.compose.project";

const INGRESS: &str = "ingress";
