//! Reads the bind addresses, advertised addresses and ports, rendering any address templates.

pub(crate) mod http;
pub(crate) mod join;
pub(crate) mod join_provider;
pub(crate) mod own_addresses;
pub(crate) mod template;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use lictor_base::model::address::Address;
use lictor_base::model::field_size::validate_tagged_addresses;
use lictor_base::model::limits::ADDRESSES_MAX;
use lictor_base::model::number::parse_port;

use crate::build::report_error_at_key;
use crate::config::Config;
use crate::error::{ConfigError, SourceLocation};
use crate::read::{self, Diagnostics};
use crate::syntax::value::{ConfigValue, ValueKind};

pub(crate) fn read_network_config(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    config: &mut Config,
) {
    if let Some(addr) = read_single_address(diagnostics, root, "bind_addr") {
        config.bind_addr = addr;
    }
    if let Some(addr) = read_single_address(diagnostics, root, "advertise_addr") {
        if addr.is_unspecified() {
            let text = "Advertise address cannot be 0.0.0.0, :: or [::]";
            report_error_at_key(diagnostics, root, "advertise_addr", text);
        }
        config.advertise_addr = Some(addr);
    }
    read_advertise_addresses(diagnostics, root, config);
    config.bind_addr_wan = read_address_or_warn(diagnostics, root, "serf_wan");
    let client_addrs = read_addresses(diagnostics, root, "client_addr", "client_addr");
    if !client_addrs.is_empty() {
        config.client_addrs = client_addrs;
    }
    if let Some(addresses) = root.get("addresses") {
        config.addresses.dns = read_addresses(diagnostics, addresses, "dns", "addresses.dns");
        config.addresses.http = http::read_http_addresses(diagnostics, addresses);
        config.addresses.https = read_addresses(diagnostics, addresses, "https", "addresses.https");
    }
    read_ports(diagnostics, root, config);
    config.tagged_addresses.extend(read_tagged_addresses(diagnostics, root));
    config.address_templates.record_node(root);
    validate_templates_in_unused_keys(diagnostics, root);
    let mut tagged = config.tagged_addresses.iter();
    let error = tagged.find_map(|(key, text)| Some((key.clone(), Address::new(text).err()?)));
    if let Some((key, error)) = error {
        report_error_at_key(
            diagnostics,
            root,
            "tagged_addresses",
            &format!("tagged address `{key}`: {error}"),
        );
    }
}

/// Reads an optional address. An invalid value produces a warning instead of an error.
fn read_address_or_warn(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    key: &str,
) -> Option<IpAddr> {
    let raw = read::get_str(root, key);
    if raw.is_empty() {
        return None;
    }
    let rendered = if template::is_template(raw) {
        template::render_template(raw, diagnostics.interfaces())
    } else {
        Ok(raw.to_owned())
    };
    match rendered.and_then(|text| parse_ip(text.trim())) {
        Ok(address) => Some(address),
        Err(reason) => {
            diagnostics
                .warn(read::key_location(root, key), format!("`{key}` is ignored: {reason}"));
            None
        }
    }
}

/// Reads the advertise addresses for the WAN and for IPv4 and IPv6.
///
/// As in Consul, a key whose template yields no address is ignored, because hosts with and without
/// a public address often share one configuration file.
fn read_advertise_addresses(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    config: &mut Config,
) {
    for (key, tag) in ADVERTISE_KEYS {
        let raw = read::get_str(root, key);
        if template::is_template(raw)
            && template::render_template(raw, diagnostics.interfaces())
                .is_ok_and(|text| text.trim().is_empty())
        {
            let text = format!(
                "`{key}`: `{}` yields no address and is ignored",
                truncate_template_for_display(raw)
            );
            diagnostics.warn(read::key_location(root, key), text);
            continue;
        }
        let Some(addr) = read_single_address(diagnostics, root, key) else { continue };
        match tag {
            "wan" if addr.is_unspecified() => {
                let text = "Advertise WAN address cannot be 0.0.0.0, :: or [::]";
                report_error_at_key(diagnostics, root, key, text);
            }
            "wan" => config.advertise_addr_wan = Some(addr),
            tag if tag.ends_with("ipv4") != addr.is_ipv4() => {
                let family = if addr.is_ipv4() { "ipv6" } else { "ipv4" };
                report_error_at_key(
                    diagnostics,
                    root,
                    key,
                    &format!("{key} must be an {family} address"),
                );
            }
            tag => {
                config.tagged_addresses.insert(tag.to_owned(), addr.to_string());
            }
        }
    }
}

fn read_tagged_addresses(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
) -> BTreeMap<String, String> {
    let mut addresses = read::get_string_map(root, "tagged_addresses");
    for (tag, text) in &mut addresses {
        let label = format!("tagged_addresses.{tag}");
        if let Some(rendered) = render_template_or_report_error(
            diagnostics,
            read::key_location(root, "tagged_addresses"),
            &label,
            text,
        ) {
            *text = rendered.into_owned();
        }
    }
    if let Err(error) = validate_tagged_addresses("tagged_addresses", addresses.iter()) {
        report_error_at_key(diagnostics, root, "tagged_addresses", &error.to_string());
    }
    addresses
}

/// Reports invalid address templates in keys that lictor does not use, such as `addresses.grpc`,
/// because Consul would reject the file too. A valid template that yields no address is accepted.
fn validate_templates_in_unused_keys(diagnostics: &mut Diagnostics, root: &ConfigValue) {
    for key in UNUSED_ADDRESS_KEYS {
        let mut names = key.split('.');
        let Some(value) = names.try_fold(root, |object, name| object.get(name)) else { continue };
        let items = match &value.kind {
            ValueKind::List(items) => items.as_slice(),
            _ => std::slice::from_ref(value),
        };
        for item in items {
            let text = read::as_str(item).unwrap_or_default();
            if template::is_template(text)
                && let Err(reason) = template::render_template(text, diagnostics.interfaces())
            {
                let text = format!("`{key}`: `{}`: {reason}", truncate_template_for_display(text));
                diagnostics.report(ConfigError::at(&item.location, text), "");
            }
        }
    }
}

fn read_ports(diagnostics: &mut Diagnostics, root: &ConfigValue, config: &mut Config) {
    let Some(ports) = root.get("ports") else { return };
    let fields = [
        ("dns", &mut config.ports.dns),
        ("dns_tls", &mut config.ports.dns_tls),
        ("dns_quic", &mut config.ports.dns_quic),
        ("http", &mut config.ports.http),
        ("https", &mut config.ports.https),
        ("grpc", &mut config.ports.grpc),
        ("server", &mut config.ports.server),
        ("serf_lan", &mut config.ports.serf_lan),
        ("serf_wan", &mut config.ports.serf_wan),
    ];
    for (key, field) in fields {
        let Some(number) = read::get_integer(ports, key) else { continue };
        match parse_port(number) {
            Ok(port) => *field = Some(port),
            // As in Consul, a negative port disables the listener.
            Err(_) if number < 0 => *field = None,
            Err(error) => {
                let text = format!("ports.{key}: {error}");
                let error = ConfigError::at(read::key_location(ports, key), text);
                diagnostics.report(
                    error.with_hint(
                        "valid ports are 0 (any free port) to 65535; -1 disables the listener",
                    ),
                    "",
                );
            }
        }
    }
    // Two listeners on the same transport and address cannot share a port.
    let tcp = [
        ("dns", config.ports.dns),
        ("dns_tls", config.ports.dns_tls),
        ("http", config.ports.http),
        ("https", config.ports.https),
        ("grpc", config.ports.grpc),
    ];
    let udp = [("dns", config.ports.dns), ("dns_quic", config.ports.dns_quic)];
    for listeners in [&tcp[..], &udp] {
        for (index, (key, port)) in listeners.iter().enumerate() {
            let before =
                listeners.iter().take(index).find(|(_, other)| port.is_some() && other == port);
            if let (Some(port), Some((other, _))) = (port.filter(|port| *port != 0), before) {
                report_error_at_key(
                    diagnostics,
                    ports,
                    key,
                    &format!("`ports.{key}` and `ports.{other}` are both {port}"),
                );
            }
        }
    }
}

/// Reads a key that must contain a single address, or a template that yields one.
fn read_single_address(
    diagnostics: &mut Diagnostics,
    object: &ConfigValue,
    key: &str,
) -> Option<IpAddr> {
    let mut addrs = read_addresses(diagnostics, object, key, key);
    if 1 < addrs.len() {
        let label = addrs.iter().take(ADDRESSES_DISPLAYED_MAX).map(ToString::to_string);
        let text = format!(
            "`{key}` must be a single address, but has {}: {}",
            addrs.len(),
            label.collect::<Vec<_>>().join(" ")
        );
        let error = ConfigError::at(read::key_location(object, key), text);
        let is_template = template::is_template(read::get_str(object, key));
        let hint = "choose one, as in `{{ GetPrivateInterfaces | include \"name\" \"eth0\" | attr \"address\" }}`";
        diagnostics.report(if is_template { error.with_hint(hint) } else { error }, "");
    }
    addrs.pop()
}

/// Reads a space-separated list of addresses or templates. `label` is the key's full name, for
/// errors.
fn read_addresses(
    diagnostics: &mut Diagnostics,
    object: &ConfigValue,
    key: &str,
    label: &str,
) -> Vec<IpAddr> {
    read_space_separated(diagnostics, object, key, label, parse_ip)
}

/// Renders the value's templates, then parses each space-separated word and removes duplicates.
pub(crate) fn read_space_separated<T: PartialEq>(
    diagnostics: &mut Diagnostics,
    object: &ConfigValue,
    key: &str,
    label: &str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Vec<T> {
    let mut addrs = Vec::new();
    let raw = read::get_str(object, key);
    let Some(text) =
        render_template_or_report_error(diagnostics, read::key_location(object, key), label, raw)
    else {
        return addrs;
    };
    for word in text.split_whitespace() {
        match parse(word) {
            Ok(addr) if !addrs.contains(&addr) => addrs.push(addr),
            Ok(_) => {}
            Err(reason) if template::is_template(raw) => {
                let reason = format!(
                    "`{label}`: {reason}; it comes from `{}`",
                    truncate_template_for_display(raw)
                );
                report_error_at_key(diagnostics, object, key, &reason);
            }
            Err(reason) => {
                report_error_at_key(diagnostics, object, key, &format!("`{label}`: {reason}"));
            }
        }
        if ADDRESSES_MAX < addrs.len() {
            report_error_at_key(
                diagnostics,
                object,
                key,
                &format!("`{label}` has more than {ADDRESSES_MAX} addresses"),
            );
            return addrs;
        }
    }
    addrs
}

/// Renders the templates in `text`. Reports an error and returns `None` if rendering fails or the
/// result is empty.
pub(crate) fn render_template_or_report_error<'a>(
    diagnostics: &mut Diagnostics,
    location: &SourceLocation,
    label: &str,
    text: &'a str,
) -> Option<Cow<'a, str>> {
    if !template::is_template(text) {
        return Some(Cow::Borrowed(text));
    }
    let error = match template::render_template(text, diagnostics.interfaces()) {
        Ok(rendered) if !rendered.trim().is_empty() => return Some(Cow::Owned(rendered)),
        Ok(_) => {
            let text = truncate_template_for_display(text);
            let interfaces = diagnostics.interfaces();
            let text = format!("`{label}`: `{text}` yields no address; this host has {interfaces}");
            ConfigError::at(location, text)
                .with_hint("select one of these interfaces, or write a literal address")
        }
        Err(reason) => ConfigError::at(
            location,
            format!("`{label}`: `{}`: {reason}", truncate_template_for_display(text)),
        ),
    };
    diagnostics.report(error, "");
    None
}

/// Truncates a template for display in a message.
fn truncate_template_for_display(text: &str) -> String {
    let mut chars = text.trim().chars();
    let mut abbreviated: String = chars.by_ref().take(TEMPLATE_DISPLAY_CHARS_MAX).collect();
    if chars.next().is_some() {
        abbreviated.push('…');
    }
    abbreviated
}

/// Parses an IP address, optionally in brackets, or `localhost`.
pub(crate) fn parse_ip(word: &str) -> Result<IpAddr, String> {
    if word.starts_with("unix://") {
        return Err("only `addresses.http` may be a unix socket; use an IP address".to_owned());
    }
    if word.eq_ignore_ascii_case("localhost") {
        return Ok(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST));
    }
    let bare = word.strip_prefix('[').and_then(|word| word.strip_suffix(']')).unwrap_or(word);
    bare.parse().map_err(|_| {
        let advice = if word.contains(',') {
            "; separate addresses with spaces"
        } else if word.parse::<SocketAddr>().is_ok() {
            "; the port belongs in `ports`"
        } else {
            ""
        };
        format!("`{word}` is not an IP address{advice}")
    })
}

/// The advertise address keys, each with the tag that its address has in the catalog.
const ADVERTISE_KEYS: [(&str, &str); 5] = [
    ("advertise_addr_wan", "wan"),
    ("advertise_addr_ipv4", "lan_ipv4"),
    ("advertise_addr_ipv6", "lan_ipv6"),
    ("advertise_addr_wan_ipv4", "wan_ipv4"),
    ("advertise_addr_wan_ipv6", "wan_ipv6"),
];

/// Address keys that have no effect.
const UNUSED_ADDRESS_KEYS: [&str; 2] = ["addresses.grpc", "serf_lan"];

/// Maximum length of a template quoted in an error message.
const TEMPLATE_DISPLAY_CHARS_MAX: usize = 200;

/// Maximum number of addresses listed in an error message.
const ADDRESSES_DISPLAYED_MAX: usize = 8;
