//! Reads the settings for forwarding DNS queries to recursors.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use lictor_base::model::address::Address;
use lictor_base::model::config::forward::{
    DNS_PORT, DOCKER_RESOLVER, ForwardConfig, Recursor, RecursorStrategy, SYSTEM_RECURSOR,
};
use lictor_base::model::limits::{RECURSOR_TIMEOUT_MAX_MS, RECURSORS_MAX};

use crate::build::report_error_at_key;
use crate::config::Config;
use crate::error::ConfigError;
use crate::network::render_template_or_report_error;
use crate::read::{self, Diagnostics};
use crate::syntax::value::ConfigValue;

/// Reads `recursor`, `recursors` and the recursor options in `dns_config`.
pub(crate) fn read_forward_config(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
) -> ForwardConfig {
    let mut forward =
        ForwardConfig { recursors: read_recursors(diagnostics, root), ..Default::default() };
    let Some(section) = root.get("dns_config") else { return forward };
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

/// Rejects a recursor that is this agent's own DNS listener, because queries would be forwarded in
/// a loop.
///
/// Only the configured listen addresses are compared here. A loop through an address or port that
/// is only known at runtime is detected after the listener is bound.
pub(crate) fn reject_recursor_loops(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    config: &Config,
) {
    for recursor in &config.forward.recursors {
        let Recursor::Address(address) = recursor else { continue };
        let is_local = |listener: &IpAddr| {
            *listener == address.ip()
                || (listener.is_unspecified()
                    && address.ip().is_loopback()
                    && address.ip() != DOCKER_RESOLVER
                    && listener.is_ipv4() == address.is_ipv4())
        };
        if config.ports.dns == Some(address.port()) && config.dns_addrs().iter().any(is_local) {
            let key = if root.get("recursors").is_some() { "recursors" } else { "recursor" };
            let error = ConfigError::at(
                read::key_location(root, key),
                format!("recursor `{recursor}` is this agent's own DNS address"),
            );
            diagnostics
                .report(error.with_hint("use another DNS server, or change `ports.dns`"), "");
        }
    }
}

/// Reads `recursor` and `recursors`, removing duplicates.
fn read_recursors(diagnostics: &mut Diagnostics, root: &ConfigValue) -> Vec<Recursor> {
    let mut found = Vec::new();
    let single = root.get("recursor").into_iter();
    for item in single.chain(read::get_list(root, "recursors")) {
        let text = read::as_str(item).unwrap_or_default();
        let Some(text) =
            render_template_or_report_error(diagnostics, &item.location, "recursors", text)
        else {
            continue;
        };
        // Consul accepts several space-separated recursors in one string.
        for word in text.split_whitespace() {
            match parse_recursor(word) {
                Ok(recursor) if !found.contains(&recursor) => found.push(recursor),
                Ok(_) => {}
                Err(text) => {
                    let hint = if word.contains(',') {
                        "put each recursor in a separate string: [\"9.9.9.9\", \"1.1.1.1\"]"
                    } else {
                        "write `9.9.9.9`, `[2620:fe::fe]:53`, `dns.example.com` or `system`"
                    };
                    diagnostics.report(ConfigError::at(&item.location, text).with_hint(hint), "");
                }
            }
        }
    }
    if RECURSORS_MAX < found.len() {
        let text = format!("more than {RECURSORS_MAX} recursors are configured");
        report_error_at_key(diagnostics, root, "recursors", &text);
    }
    found
}

fn parse_recursor(text: &str) -> Result<Recursor, String> {
    if text.eq_ignore_ascii_case(SYSTEM_RECURSOR) {
        return Ok(Recursor::System);
    }
    // Also accept an IPv6 address in brackets but without a port, such as `[::1]`.
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let address = match (text.parse::<SocketAddr>(), bare.parse::<IpAddr>()) {
        (Ok(address), _) => address,
        (_, Ok(addr)) => SocketAddr::new(addr, DNS_PORT),
        _ => return parse_recursor_host(text),
    };
    if address.port() == 0 || address.ip().is_unspecified() || address.ip().is_multicast() {
        return Err(format!("recursor `{text}` must be a unicast address with a nonzero port"));
    }
    Ok(Recursor::Address(address))
}

/// Parses a recursor given as `host` or `host:port`.
fn parse_recursor_host(text: &str) -> Result<Recursor, String> {
    let (host, port) = match text.split_once(':') {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0)),
        None => (text, Some(DNS_PORT)),
    };
    // Reject a host whose last label is numeric, such as `1.1.1`. It is probably a mistyped IP
    // address, although libc would accept it.
    let last = host.strip_suffix('.').unwrap_or(host).rsplit('.').next().unwrap_or_default();
    let is_number = last.bytes().all(|byte| byte.is_ascii_digit());
    match port {
        Some(port) if matches!(Address::new(host), Ok(Address::Host(_))) && !is_number => {
            Ok(Recursor::Host(host.to_owned(), port))
        }
        _ => Err(format!(
            "recursor `{text}` is not an IP address or host name with an optional port"
        )),
    }
}
