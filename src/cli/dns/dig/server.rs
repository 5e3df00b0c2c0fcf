//! Selects the DNS server to query: the one set by flags or the environment, or else the agent's.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};

use crate::api::agent::AgentSelf;
use crate::client::{AgentClient, ApiRequest};
use crate::dns::dig::Flags;
use crate::dns::resolver::probe_for_agent;
use crate::error::CliError;
use crate::output::Output;

pub(super) fn find_dns_server(flags: &Flags, output: &mut Output) -> Result<SocketAddr, CliError> {
    match (configured_dns_address(flags.dns_addr.as_deref()), flags.p) {
        (Some(text), port) => resolve_address(&text, port.unwrap_or(DNS_PORT)),
        (None, Some(port)) => Ok(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port)),
        (None, None) => discover_agent_dns_address(&AgentClient::new(&flags.http, output)?),
    }
}

/// Returns the address from `-dns-addr`, or else from LICTOR_DNS_ADDR.
pub(crate) fn configured_dns_address(flag: Option<&str>) -> Option<String> {
    let text = flag.map(str::to_owned).or_else(|| std::env::var("LICTOR_DNS_ADDR").ok());
    text.filter(|text| !text.is_empty())
}

/// Returns the agent's DNS address. Probes the usual ports if the agent's HTTP API requires a token,
/// and assumes the default port if the API is unavailable.
pub(crate) fn discover_agent_dns_address(client: &AgentClient) -> Result<SocketAddr, CliError> {
    let host = client.host().unwrap_or("127.0.0.1");
    let found = client.fetch_json::<AgentSelf>(&ApiRequest::get("", "/v1/agent/self"));
    if let Err(CliError::HttpStatus { code: 403, .. }) = found {
        return resolve_address(host, DNS_PORT).map(probe_for_agent);
    }
    let Some(addresses) = found.ok().and_then(|agent| agent.debug_config.dns_addrs) else {
        return resolve_address(host, DNS_PORT);
    };
    let udp: Option<SocketAddr> =
        addresses.iter().find_map(|address| address.strip_prefix("udp://")?.parse().ok());
    let Some(listen_address) = udp else {
        let text = format!("the agent at {host} has no DNS: it was started with a DNS port of -1");
        return Err(CliError::Message(text));
    };
    if listen_address.ip().is_unspecified() || listen_address.ip().is_loopback() {
        let reached = resolve_address(host, listen_address.port())?;
        // If both the HTTP host and the DNS listener are on loopback, use the listener's own
        // address, since the two may differ (127.0.0.1 and 127.0.0.2). Otherwise use the HTTP host.
        let is_local = reached.ip().is_loopback() && listen_address.ip().is_loopback();
        return Ok(if is_local { listen_address } else { reached });
    }
    Ok(listen_address)
}

/// Resolves `host` or `host:port` to a socket address. `port` is the default port.
pub(crate) fn resolve_address(text: &str, port: u16) -> Result<SocketAddr, CliError> {
    let found = match text.parse::<IpAddr>() {
        Ok(ip) => Some(SocketAddr::new(ip, port)),
        Err(_) if text.rsplit_once(':').is_some() => first_socket_addr(text),
        Err(_) => first_socket_addr((text, port)),
    };
    found.ok_or_else(|| {
        CliError::with_hint(
            format!("`{text}` is not a valid DNS server address"),
            "use an address such as 127.0.0.1:8600, [::1]:8600 or dns.example.com",
        )
    })
}

fn first_socket_addr(address: impl ToSocketAddrs) -> Option<SocketAddr> {
    address.to_socket_addrs().ok()?.next()
}

/// The agent's default DNS port.
pub(crate) const DNS_PORT: u16 = 8600;
