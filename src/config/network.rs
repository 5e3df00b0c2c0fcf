//! Canonical Value → addresses and ports, with templates filled in.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use lictor_base::model::address::Address;
use lictor_base::model::limits::ADDRESSES_MAX;
use lictor_base::model::number::parse_port;

use crate::build::note;
use crate::config::Config;
use crate::fault::{ConfigError, SourceLocation};
use crate::http;
use crate::read::{self, Notes};
use crate::template::{self, Interfaces};
use crate::value::{Kind, Value};

/// Reads addresses and ports.
pub(crate) fn read(notes: &mut Notes, root: &Value, config: &mut Config) {
    if let Some(addr) = single(notes, root, "bind_addr") {
        config.bind_addr = addr;
    }
    if let Some(addr) = single(notes, root, "advertise_addr") {
        if addr.is_unspecified() {
            let text = "Advertise address cannot be 0.0.0.0, :: or [::]";
            note(notes, root, "advertise_addr", text);
        }
        config.advertise_addr = Some(addr);
    }
    advertised(notes, root, config);
    config.bind_addr_wan = forgiven(notes, root, "serf_wan");
    let client_addrs = several(notes, root, "client_addr", "client_addr");
    if !client_addrs.is_empty() {
        config.client_addrs = client_addrs;
    }
    if let Some(addresses) = root.entry("addresses") {
        config.addresses.dns = several(notes, addresses, "dns", "addresses.dns");
        config.addresses.http = http::addresses(notes, addresses);
        config.addresses.https = several(notes, addresses, "https", "addresses.https");
    }
    ports(notes, root, config);
    config.tagged_addresses.extend(tagged_addresses(notes, root));
    idle(notes, root);
    let mut tagged = config.tagged_addresses.iter();
    let fault = tagged.find_map(|(key, text)| Some((key.clone(), Address::new(text).err()?)));
    if let Some((key, fault)) = fault {
        note(notes, root, "tagged_addresses", &format!("tagged address `{key}`: {fault}"));
    }
}

/// One address that the agent can do without: what is wrong with it is a warning.
fn forgiven(notes: &mut Notes, root: &Value, key: &str) -> Option<IpAddr> {
    let written = read::text(root, key);
    if written.is_empty() {
        return None;
    }
    let filled = if template::is_template(written) {
        template::fill(written, notes.interfaces())
    } else {
        Ok(written.to_owned())
    };
    match filled.and_then(|text| parse(text.trim())) {
        Ok(address) => Some(address),
        Err(reason) => {
            notes.warn(read::place(root, key), format!("`{key}` does not count: {reason}"));
            None
        }
    }
}

/// Reads the addresses for other datacenters and for one family. One that no interface has here is left out, as
/// Consul does: the same file is often for machines with and without a public address.
fn advertised(notes: &mut Notes, root: &Value, config: &mut Config) {
    for (key, tag) in ADVERTISED {
        let written = read::text(root, key);
        if template::is_template(written)
            && template::fill(written, notes.interfaces()).is_ok_and(|text| text.trim().is_empty())
        {
            let text = format!("`{key}`: `{}` gives no address; it is left out", brief(written));
            notes.warn(read::place(root, key), text);
            continue;
        }
        let Some(addr) = single(notes, root, key) else { continue };
        match tag {
            "wan" if addr.is_unspecified() => {
                let text = "Advertise WAN address cannot be 0.0.0.0, :: or [::]";
                note(notes, root, key, text);
            }
            "wan" => config.advertise_addr_wan = Some(addr),
            tag if tag.ends_with("ipv4") != addr.is_ipv4() => {
                let family = if addr.is_ipv4() { "ipv6" } else { "ipv4" };
                note(notes, root, key, &format!("{key} must be an {family} address"));
            }
            tag => {
                config.tagged_addresses.insert(tag.to_owned(), addr.to_string());
            }
        }
    }
}

fn tagged_addresses(notes: &mut Notes, root: &Value) -> BTreeMap<String, String> {
    let mut addresses = read::map(root, "tagged_addresses");
    for (tag, text) in &mut addresses {
        let shown = format!("tagged_addresses.{tag}");
        if let Some(filled) = filled(notes, read::place(root, "tagged_addresses"), &shown, text) {
            *text = filled.into_owned();
        }
    }
    addresses
}

/// Notes mistakes in templates of keys that have no effect yet: Consul would refuse the file. It takes those that
/// give no address here.
fn idle(notes: &mut Notes, root: &Value) {
    for key in IDLE {
        let mut names = key.split('.');
        let Some(value) = names.try_fold(root, |object, name| object.entry(name)) else { continue };
        let items = match &value.kind {
            Kind::List(items) => items.as_slice(),
            _ => std::slice::from_ref(value),
        };
        for item in items {
            let text = read::own_str(item).unwrap_or_default();
            if template::is_template(text)
                && let Err(reason) = template::fill(text, notes.interfaces())
            {
                let text = format!("`{key}`: `{}`: {reason}", brief(text));
                notes.problem(ConfigError::at(&item.place, text), "");
            }
        }
    }
}

fn ports(notes: &mut Notes, root: &Value, config: &mut Config) {
    let Some(ports) = root.entry("ports") else { return };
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
        let Some(number) = read::integer(ports, key) else { continue };
        match parse_port(number) {
            Ok(port) => *field = Some(port),
            // Consul: a negative port switches the listener off.
            Err(_) if number < 0 => *field = None,
            Err(fault) => {
                let text = format!("ports.{key}: {fault}");
                let fault = ConfigError::at(read::place(ports, key), text);
                notes.problem(
                    fault.with_hint("ports go from 0 (any) to 65535; -1 switches off"),
                    "",
                );
            }
        }
    }
    // Two listeners of one protocol and address cannot share a port.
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
                note(
                    notes,
                    ports,
                    key,
                    &format!("`ports.{key}` and `ports.{other}` are both {port}"),
                );
            }
        }
    }
}

/// One address, or a template that stands for one.
fn single(notes: &mut Notes, object: &Value, key: &str) -> Option<IpAddr> {
    let mut addrs = several(notes, object, key, key);
    if 1 < addrs.len() {
        let shown = addrs.iter().take(ADDRESSES_SHOWN_MAX).map(ToString::to_string);
        let text = format!(
            "`{key}` must be one address, {} are stated: {}",
            addrs.len(),
            shown.collect::<Vec<_>>().join(" ")
        );
        let fault = ConfigError::at(read::place(object, key), text);
        let is_template = template::is_template(read::text(object, key));
        let hint = "choose one, as `{{ GetPrivateInterfaces | include \"name\" \"eth0\" | attr \"address\" }}`";
        notes.problem(if is_template { fault.with_hint(hint) } else { fault }, "");
    }
    addrs.pop()
}

/// Addresses with spaces between, each possibly a template; `shown` is the key's full name.
fn several(notes: &mut Notes, object: &Value, key: &str, shown: &str) -> Vec<IpAddr> {
    words(notes, object, key, shown, parse)
}

/// What words with spaces between stand for, each once.
pub(crate) fn words<T: PartialEq>(
    notes: &mut Notes,
    object: &Value,
    key: &str,
    shown: &str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Vec<T> {
    let mut addrs = Vec::new();
    let written = read::text(object, key);
    let Some(text) = filled(notes, read::place(object, key), shown, written) else { return addrs };
    for word in text.split_whitespace() {
        match parse(word) {
            Ok(addr) if !addrs.contains(&addr) => addrs.push(addr),
            Ok(_) => {}
            Err(reason) if template::is_template(written) => {
                let reason = format!("`{shown}`: {reason}; it comes from `{}`", brief(written));
                note(notes, object, key, &reason);
            }
            Err(reason) => note(notes, object, key, &format!("`{shown}`: {reason}")),
        }
        if ADDRESSES_MAX < addrs.len() {
            note(notes, object, key, &format!("`{shown}` has more than {ADDRESSES_MAX} addresses"));
            return addrs;
        }
    }
    addrs
}

/// A text with its templates filled in; `None` where that fails or leaves nothing, which is noted.
pub(crate) fn filled<'a>(
    notes: &mut Notes,
    place: &SourceLocation,
    shown: &str,
    text: &'a str,
) -> Option<Cow<'a, str>> {
    if !template::is_template(text) {
        return Some(Cow::Borrowed(text));
    }
    let fault = match template::fill(text, notes.interfaces()) {
        Ok(filled) if !filled.trim().is_empty() => return Some(Cow::Owned(filled)),
        Ok(_) => {
            let (text, interfaces) = (brief(text), notes.interfaces());
            let text =
                format!("`{shown}`: `{text}` gives no address; this machine has {interfaces}");
            ConfigError::at(place, text).with_hint("choose from those, or write the address itself")
        }
        Err(reason) => ConfigError::at(place, format!("`{shown}`: `{}`: {reason}", brief(text))),
    };
    notes.problem(fault, "");
    None
}

/// Enough of a text to know it again.
fn brief(text: &str) -> String {
    let mut letters = text.trim().chars();
    let mut brief: String = letters.by_ref().take(TEMPLATE_SHOWN_CHARS).collect();
    if letters.next().is_some() {
        brief.push('…');
    }
    brief
}

/// The address that a word stands for.
pub(crate) fn parse(word: &str) -> Result<IpAddr, String> {
    if word.starts_with("unix://") {
        return Err("only `addresses.http` may be a unix socket; state an IP address".to_owned());
    }
    if word.eq_ignore_ascii_case("localhost") {
        return Ok(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST));
    }
    let bare = word.strip_prefix('[').and_then(|word| word.strip_suffix(']')).unwrap_or(word);
    bare.parse().map_err(|_| {
        let advice = if word.contains(',') {
            "; write a space between two"
        } else if word.parse::<SocketAddr>().is_ok() {
            "; the port belongs in `ports`"
        } else {
            ""
        };
        format!("`{word}` is no IP address{advice}")
    })
}

/// The private addresses of interfaces that are up; IPv4 before IPv6.
#[must_use]
pub fn private_ips() -> Vec<IpAddr> {
    let mut found: Vec<IpAddr> = Interfaces::read().ips_up().filter(|ip| is_private(*ip)).collect();
    // Stable: the kernel's order stays within each family.
    found.sort_by_key(IpAddr::is_ipv6);
    found
}

fn is_private(addr: IpAddr) -> bool {
    match addr {
        // RFC 1918, and RFC 6598's shared space, which go-sockaddr counts too.
        IpAddr::V4(v4) => {
            let [first, second, ..] = v4.octets();
            v4.is_private() || (first == 100 && (64..128).contains(&second))
        }
        IpAddr::V6(_) => false,
    }
}

/// Keys of what others are told, with the tags that the addresses have in the catalog.
const ADVERTISED: [(&str, &str); 5] = [
    ("advertise_addr_wan", "wan"),
    ("advertise_addr_ipv4", "lan_ipv4"),
    ("advertise_addr_ipv6", "lan_ipv6"),
    ("advertise_addr_wan_ipv4", "wan_ipv4"),
    ("advertise_addr_wan_ipv6", "wan_ipv6"),
];

/// Keys with addresses that have no effect yet.
const IDLE: [&str; 2] = ["addresses.grpc", "serf_lan"];

/// Characters of a template that an error shows.
const TEMPLATE_SHOWN_CHARS: usize = 200;

/// Addresses that an error shows.
const ADDRESSES_SHOWN_MAX: usize = 8;
