//! Reads the settings for forwarding DNS queries to recursors and to the servers of zones.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use lictor_base::model::address::Address;
use lictor_base::model::config::forward::{
    DNS_PORT, DOCKER_RESOLVER, ForwardConfig, Recursor, RecursorStrategy, SYSTEM_RECURSOR,
};
use lictor_base::model::limits::{RECURSOR_TIMEOUT_MAX_MS, RECURSORS_MAX};
use lictor_dns::responder::is_catalog_subdomain;
use lictor_dns::zone::parse_zone_name;

use crate::build::report_error_at_key;
use crate::config::Config;
use crate::dns::primary::{is_catalog_domain, labeled_blocks, parse_domain_name};
use crate::error::{ConfigError, SourceLocation};
use crate::network::render_template_or_report_error;
use crate::read::{self, Diagnostics};
use crate::syntax::value::{ConfigField, ConfigValue};

/// Reads `recursor`, `recursors`, and the forwarded zones and recursor options in `dns_config`.
/// `config` already has the agent's addresses, domains and zones.
pub(crate) fn read_forward_config(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    config: &Config,
) -> ForwardConfig {
    let key = if root.get("recursors").is_some() { "recursors" } else { "recursor" };
    let list = ServerList { noun: "recursor", location: read::key_location(root, key), config };
    let items = root.get("recursor").into_iter().chain(read::get_list(root, "recursors"));
    let mut forward =
        ForwardConfig { recursors: list.read(diagnostics, items), ..Default::default() };
    let Some(section) = root.get("dns_config") else { return forward };
    forward.zones = read_forwarded_zones(diagnostics, section, config);
    if let Some(timeout) = read::get_duration(section, "recursor_timeout") {
        let timeout_max = Duration::from_millis(RECURSOR_TIMEOUT_MAX_MS);
        if timeout.is_zero() || timeout_max < timeout {
            let text = format!(
                "`recursor_timeout` must be longer than 0 and at most {}s",
                timeout_max.as_secs()
            );
            report_error_at_key(diagnostics, section, "recursor_timeout", &text);
        }
        forward.timeout = timeout;
    }
    forward.randomizes_case = read::get_bool(section, "recursor_random_case").unwrap_or(true);
    let word = read::get_str(section, "recursor_strategy");
    if !word.is_empty() {
        match RecursorStrategy::parse(word) {
            Some(strategy) => forward.strategy = strategy,
            None => {
                let text = format!("unknown recursor strategy `{word}`");
                let error = ConfigError::at(read::key_location(section, "recursor_strategy"), text);
                diagnostics.report(error.with_hint("valid values are sequential, random"), "");
            }
        }
    }
    forward
}

fn read_forwarded_zones(
    diagnostics: &mut Diagnostics,
    section: &ConfigValue,
    config: &Config,
) -> BTreeMap<String, Vec<Recursor>> {
    let mut zones = BTreeMap::new();
    for ConfigField { key, location, value } in labeled_blocks(section, "forward_zones") {
        let apex = match parse_forwarded_apex(key, location, config) {
            Ok(apex) => apex,
            Err(error) => {
                diagnostics.report(error, "");
                continue;
            }
        };
        let items = read::as_list(value);
        if items.iter().all(|item| read::as_str(item).unwrap_or_default().trim().is_empty()) {
            let error =
                ConfigError::at(location, format!("the forwarded zone `{key}` has no server"));
            diagnostics
                .report(error.with_hint("list its name servers, such as [\"10.0.0.53\"]"), "");
        }
        let servers =
            ServerList { noun: "server", location, config }.read(diagnostics, items.iter());
        if zones.insert(apex, servers).is_some() {
            let error = ConfigError::at(location, format!("the zone `{key}` is forwarded twice"));
            diagnostics.report(error.with_hint("list all its servers under one spelling"), "");
        }
    }
    zones
}

/// Returns the lowercase apex of a zone that may be forwarded.
fn parse_forwarded_apex(
    text: &str,
    location: &SourceLocation,
    config: &Config,
) -> Result<String, ConfigError> {
    let refuse = |reason: &str, hint: &str| {
        Err(ConfigError::at(location, format!("`{text}` cannot be forwarded: {reason}"))
            .with_hint(hint))
    };
    if text == "." {
        return refuse("it is the root", "set `recursors` for all other names");
    }
    // These would be valid labels, but are the notations of other resolvers, and would match nothing.
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_./".contains(it);
    let is_network = text.split('/').next().is_some_and(|it| it.parse::<IpAddr>().is_ok())
        || (text.contains('.') && text.chars().all(|it| it.is_ascii_digit() || it == '.'));
    if is_network {
        return refuse(
            "it is not a domain name",
            "write the reverse zone of 10.0.9.0/24 as `9.0.10.in-addr.arpa`",
        );
    }
    if !text.chars().all(is_plain) || text.starts_with(['.', '/']) || text.ends_with('/') {
        return refuse(
            "it is not a domain name",
            "write a name such as `corp.example`, in ASCII; it includes all names below it",
        );
    }
    let apex = parse_domain_name(text, location)?;
    let has_catalog_names = |domain: &String| {
        let names = parse_zone_name(&apex).zip(parse_zone_name(domain));
        names.is_some_and(|(apex, domain)| is_catalog_subdomain(&apex, &domain, &config.datacenter))
    };
    if is_catalog_domain(&apex, config)
        || config.alt_domain.iter().chain([&config.domain]).any(has_catalog_names)
    {
        return refuse(
            "the agent serves its names from the catalog",
            "remove it, or give the agent another `domain`",
        );
    }
    if config.dns_primary.zones.contains(&apex) || config.dns_signing.apexes().any(|it| *it == apex)
    {
        return refuse(
            "it is also in `dns_zones` or `dns_signing`",
            "remove one of the two entries",
        );
    }
    Ok(apex)
}

/// The recursors, or the servers of one forwarded zone.
struct ServerList<'a> {
    /// What messages call one of the servers.
    noun: &'static str,
    location: &'a SourceLocation,
    config: &'a Config,
}

impl ServerList<'_> {
    /// Reads the list's items, removing duplicates.
    fn read<'v>(
        &self,
        diagnostics: &mut Diagnostics,
        items: impl Iterator<Item = &'v ConfigValue>,
    ) -> Vec<Recursor> {
        let noun = self.noun;
        let mut found = Vec::new();
        for item in items {
            let text = read::as_str(item).unwrap_or_default();
            let label = format!("{noun}s");
            let Some(text) =
                render_template_or_report_error(diagnostics, &item.location, &label, text)
            else {
                continue;
            };
            // Consul accepts several space-separated recursors in one string.
            for word in text.split_whitespace() {
                if word.parse::<Ipv6Addr>().is_ok_and(|it| it.is_unicast_link_local()) {
                    let text = format!("{noun} `{word}` needs its interface, as in `{word}%eth0`");
                    diagnostics.warn(&item.location, text);
                }
                match parse_recursor(word) {
                    Ok(recursor) if !found.contains(&recursor) => found.push(recursor),
                    Ok(_) => {}
                    Err(reason) => {
                        let hint = if word.contains(',') {
                            format!(
                                "put each {noun} in a separate string: [\"9.9.9.9\", \"1.1.1.1\"]"
                            )
                        } else {
                            "write `9.9.9.9`, `[2620:fe::fe]:53`, `dns.example.com` or `system`"
                                .to_owned()
                        };
                        let error =
                            ConfigError::at(&item.location, format!("{noun} `{word}` {reason}"));
                        diagnostics.report(error.with_hint(hint), "");
                    }
                }
            }
        }
        if RECURSORS_MAX < found.len() {
            let text = format!("more than {RECURSORS_MAX} {noun}s are configured");
            diagnostics.report(ConfigError::at(self.location, text), "");
        }
        for server in found.iter().filter(|it| self.is_own_listener(it)) {
            let text = format!("{noun} `{server}` is this agent's own DNS address");
            let error = ConfigError::at(self.location, text);
            diagnostics
                .report(error.with_hint("use another DNS server, or change `ports.dns`"), "");
        }
        found
    }

    /// Returns whether queries would be forwarded in a loop.
    ///
    /// Only the configured listen addresses are compared here. A loop through an address or port that
    /// is only known at runtime is detected after the listener is bound.
    fn is_own_listener(&self, server: &Recursor) -> bool {
        let Recursor::Address(address) = server else { return false };
        let is_local = |listener: &IpAddr| {
            *listener == address.ip()
                || (listener.is_unspecified()
                    && address.ip().is_loopback()
                    && address.ip() != DOCKER_RESOLVER
                    && listener.is_ipv4() == address.is_ipv4())
        };
        self.config.ports.dns == Some(address.port())
            && self.config.dns_addrs().iter().any(is_local)
    }
}

/// Parses one server. The error is a predicate for a message.
fn parse_recursor(text: &str) -> Result<Recursor, &'static str> {
    if text.eq_ignore_ascii_case(SYSTEM_RECURSOR) {
        return Ok(Recursor::System);
    }
    // Also accept an IPv6 address in brackets but without a port, such as `[::1]`.
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let address = match (text.parse::<SocketAddr>(), bare.parse::<IpAddr>()) {
        (Ok(address), _) => address,
        (_, Ok(addr)) => SocketAddr::new(addr, DNS_PORT),
        _ => {
            let recursor =
                if bare.contains('%') { parse_scoped_address(bare) } else { parse_host(text) };
            return recursor.ok_or("is not an IP address or host name with an optional port");
        }
    };
    if address.port() == 0 || address.ip().is_unspecified() || address.ip().is_multicast() {
        return Err("must be a unicast address with a nonzero port");
    }
    Ok(Recursor::Address(address))
}

/// Parses `fe80::1%eth0` or `[fe80::1%eth0]:53`. The interface is looked up at run time, because it
/// may appear later.
fn parse_scoped_address(text: &str) -> Option<Recursor> {
    let (host, port) = match text.strip_prefix('[').and_then(|it| it.split_once("]:")) {
        Some((host, port)) => (host, parse_port(port)?),
        None => (text, DNS_PORT),
    };
    let (ip, interface) = host.split_once('%')?;
    let is_valid = ip.parse::<Ipv6Addr>().ok()?.is_unicast_link_local()
        && !interface.is_empty()
        && !interface.contains([':', '%', '/', '[', ']']);
    is_valid.then(|| Recursor::Host(host.to_owned(), port))
}

/// Parses `host` or `host:port`.
fn parse_host(text: &str) -> Option<Recursor> {
    let (host, port) = match text.split_once(':') {
        Some((host, port)) => (host, parse_port(port)?),
        None => (text, DNS_PORT),
    };
    // A host whose last label is numeric, such as `1.1.1`, is not usable. It is probably a mistyped IP
    // address, although libc would accept it.
    let address = Address::new(host).ok()?;
    (matches!(address, Address::Host(_)) && address.is_usable())
        .then(|| Recursor::Host(host.to_owned(), port))
}

fn parse_port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port != 0)
}
