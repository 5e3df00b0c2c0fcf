//! Chooses the advertised address at the agent's start.

use std::net::{IpAddr, SocketAddr};

use lictor_config::{AddressRule, Config, NetworkInterfaces};

use crate::ServerError;
use crate::address::choice::{AddressChoice, AddressHistory};
use crate::address::decision::AddressState;
use crate::address::interfaces::HostInterfaces;

pub(crate) struct InitialAddress {
    pub(crate) ip: IpAddr,
    /// Explains a choice that was not obvious. The caller logs it once the log has started.
    pub(crate) explanation: Option<String>,
    pub(crate) state: AddressState,
}

impl InitialAddress {
    /// Returns the configured address, or else the bind address, or else one of the host's private
    /// IPv4 addresses. `token_servers` are the servers in a join token.
    pub(crate) fn choose(
        config: &Config,
        token_servers: &[SocketAddr],
        host: &dyn HostInterfaces,
    ) -> Result<Self, ServerError> {
        let rule = config.address_rule();
        // Host names are skipped, because this agent may be the system's resolver.
        let seeds = config.join.retry_join.iter().chain(&config.join.start_join);
        let seeds = seeds.filter_map(|seed| seed.host.parse().ok());
        let servers = seeds.chain(token_servers.iter().map(SocketAddr::ip));
        let servers = servers.filter(|_| rule == AddressRule::Automatic);
        let sources: Vec<_> = servers.filter_map(|ip| host.source_towards(ip)).collect();
        // Without the list of interfaces, no address may count as lost.
        let (interfaces, history) = match host.read() {
            Some(interfaces) => (interfaces, AddressHistory::load(config)),
            None => Default::default(),
        };
        let choice = AddressChoice { config, interfaces: &interfaces, sources: &sources };
        let (ip, explanation) = choice.choose_at_start(&history)?;
        Ok(Self { ip, explanation, state: AddressState::new(ip, choice, history) })
    }
}

/// Renders the templates of a loaded configuration again, if the template of the advertised address
/// has preferred another one than `advertised`.
pub(crate) fn match_templates(config: &mut Config, advertised: IpAddr) {
    if matches!(config.address_rule(), AddressRule::Template(_))
        && config.advertise_addr.unwrap_or(config.bind_addr) != advertised
        && let Some(interfaces) = &NetworkInterfaces::read()
    {
        let interfaces =
            AddressChoice { config, interfaces, sources: &[] }.interfaces_for(advertised);
        config.render_node_addresses(&interfaces);
        config.render_service_addresses(&interfaces);
    }
}
