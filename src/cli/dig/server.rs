//! Flags and environment → the DNS server to ask: one that is stated, or that of the agent.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};

use crate::cli::api::agent::AgentSelf;
use crate::cli::client::{AgentClient, Request};
use crate::cli::dig::Flags;
use crate::cli::fault::Fault;
use crate::cli::output::Output;

pub(super) fn find(flags: &Flags, output: &mut Output) -> Result<SocketAddr, Fault> {
    match (stated(flags.dns_addr.as_deref()), flags.p) {
        (Some(text), port) => resolve(&text, port.unwrap_or(DNS_PORT)),
        (None, Some(port)) => Ok(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port)),
        (None, None) => of_agent(&AgentClient::open(&flags.http, output)?),
    }
}

/// The address in `-dns-addr`, or else in the environment.
pub(in crate::cli) fn stated(flag: Option<&str>) -> Option<String> {
    let text = flag.map(str::to_owned).or_else(|| std::env::var("LICTOR_DNS_ADDR").ok());
    text.filter(|text| !text.is_empty())
}

/// Where the agent's DNS is. One that does not say so, since it has no HTTP or wants a token, is asked at the usual port.
pub(in crate::cli) fn of_agent(client: &AgentClient) -> Result<SocketAddr, Fault> {
    let host = client.host().unwrap_or("127.0.0.1");
    let found = client.ask_json::<AgentSelf>(&Request::get("", "/v1/agent/self"));
    let Some(addresses) = found.ok().and_then(|agent| agent.debug_config.dns_addrs) else {
        return resolve(host, DNS_PORT);
    };
    let udp: Option<SocketAddr> =
        addresses.iter().find_map(|address| address.strip_prefix("udp://")?.parse().ok());
    let Some(listens) = udp else {
        let text = format!("the agent at {host} has no DNS: it was started with a DNS port of -1");
        return Err(Fault::Refused(text));
    };
    if listens.ip().is_unspecified() || listens.ip().is_loopback() {
        let reached = resolve(host, listens.port())?;
        // On this machine, DNS may have another loopback address than HTTP.
        let is_local = reached.ip().is_loopback() && listens.ip().is_loopback();
        return Ok(if is_local { listens } else { reached });
    }
    Ok(listens)
}

/// An address with or without a port.
pub(in crate::cli) fn resolve(text: &str, port: u16) -> Result<SocketAddr, Fault> {
    let found = match text.parse::<IpAddr>() {
        Ok(ip) => Some(SocketAddr::new(ip, port)),
        Err(_) if text.rsplit_once(':').is_some() => first(text),
        Err(_) => first((text, port)),
    };
    found.ok_or_else(|| Fault::Advised {
        text: format!("`{text}` is no address of a DNS server"),
        hint: "it looks like 127.0.0.1:8600, [::1]:8600 or dns.example.com".to_owned(),
    })
}

fn first(address: impl ToSocketAddrs) -> Option<SocketAddr> {
    address.to_socket_addrs().ok()?.next()
}

/// Where an agent's DNS is, unless it says something else.
pub(in crate::cli) const DNS_PORT: u16 = 8600;
