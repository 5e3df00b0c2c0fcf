//! Canonical Value → the settings of DNS answers.

use std::net::IpAddr;

use ipnet::IpNet;
use lictor_base::model::dns_config::{
    DnsAccessList, DnsSettings, PerService, STALE_AGE_MIN, TruncationPolicy,
};
use lictor_base::model::limits::{
    ADDRESSES_MAX, DOMAIN_BYTES_MAX, UDP_ANSWER_BYTES_MAX, UDP_ANSWER_BYTES_PLAIN,
    WEIGHTED_ANSWERS_MAX,
};
use lictor_base::model::number::Ttl;
use lictor_base::model::time::parse_duration;

use crate::build::{note, set};
use crate::config::Config;
use crate::fault::ConfigError;
use crate::read::{self, Notes};
use crate::value::Value;

/// Reads `dns_config`.
pub(crate) fn settings(notes: &mut Notes, root: &Value) -> DnsSettings {
    let mut dns = DnsSettings::default();
    let Some(stated) = root.entry("dns_config") else { return dns };
    set(&mut dns.node_ttl, ttl(notes, stated, "node_ttl"));
    dns.service_ttl = per_service(stated, "service_ttl", |map, name| ttl(notes, map, name));
    dns.answers = per_service(stated, "answers", |map, name| {
        u16::try_from(read::bounded(notes, map, name, 0..=i64::from(WEIGHTED_ANSWERS_MAX))?).ok()
    });
    set(&mut dns.only_passing, read::flag(stated, "only_passing"));
    if let Some(is_enabled) = read::flag(stated, "enable_truncate") {
        dns.truncation =
            if is_enabled { TruncationPolicy::Always } else { TruncationPolicy::Never };
    }
    let sizes = i64::from(UDP_ANSWER_BYTES_PLAIN)..=i64::from(u16::MAX);
    let size = read::bounded(notes, stated, "max_udp_size", sizes);
    let size = size.and_then(|size| u16::try_from(size).ok());
    set(&mut dns.max_udp_size, size.map(|size| size.min(UDP_ANSWER_BYTES_MAX)));
    set(&mut dns.disable_compression, read::flag(stated, "disable_compression"));
    let meta_txt = read::flag(stated, "enable_additional_node_meta_txt");
    set(&mut dns.additional_node_meta_txt, meta_txt);
    set(&mut dns.enable_identity, read::flag(stated, "enable_identity"));
    set(&mut dns.enable_browsing, read::flag(stated, "enable_browsing"));
    dns.browsing_meta = read::texts(stated, "browsing_meta");
    set(&mut dns.stale_age_max, read::duration(stated, "max_stale"));
    if read::flag(stated, "allow_stale") == Some(false) {
        dns.stale_age_max = STALE_AGE_MIN;
    }
    let limit = read::bounded(notes, stated, "prefetch_limit", 0..=i64::from(i32::MAX));
    set(&mut dns.prefetch_limit, limit.and_then(|limit| u32::try_from(limit).ok()));
    if let Some(limit) = read::integer(stated, "udp_answer_limit") {
        if limit < 0 {
            let text = format!(
                "dns_config.udp_answer_limit cannot be {limit}. Must be greater than or equal to zero"
            );
            note(notes, stated, "udp_answer_limit", &text);
        }
        // Consul never sends more than 8; a limit of 0, where it sends none at all, helps nobody.
        dns.udp_answer_limit = match u8::try_from(limit.clamp(0, 8)) {
            Ok(0) | Err(_) => 8,
            Ok(limit) => limit,
        };
    }
    if let Some(limit) = read::integer(stated, "a_record_limit") {
        match u16::try_from(limit) {
            Ok(limit) => dns.a_record_limit = limit,
            Err(_) if limit < 0 => {
                let text = format!(
                    "dns_config.a_record_limit cannot be {limit}. Must be greater than or equal to zero"
                );
                note(notes, stated, "a_record_limit", &text);
            }
            Err(_) => dns.a_record_limit = u16::MAX,
        }
    }
    if let Some(soa) = stated.entry("soa") {
        let mut timer = |key: &str, field: &mut u32| {
            // RFC 2181 §8: the top bit of a time stays zero.
            let number = read::bounded(notes, soa, key, 0..=i64::from(i32::MAX));
            set(field, number.and_then(|number| u32::try_from(number).ok()));
        };
        timer("refresh", &mut dns.soa.refresh);
        timer("retry", &mut dns.soa.retry);
        timer("expire", &mut dns.soa.expire);
        timer("min_ttl", &mut dns.soa.min_ttl);
    }
    dns
}

/// Reads who may ask.
pub(crate) fn access(notes: &mut Notes, root: &Value) -> DnsAccessList {
    let Some(stated) = root.entry("dns_config") else { return DnsAccessList::default() };
    DnsAccessList {
        allowed: networks(notes, stated, "allow_clients"),
        denied: networks(notes, stated, "deny_clients"),
    }
}

fn networks(notes: &mut Notes, stated: &Value, key: &str) -> Vec<IpNet> {
    let mut networks = Vec::new();
    for item in read::items(stated, key) {
        let text = read::own_text(item).unwrap_or_default();
        // One address is the network of itself.
        match text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)) {
            Ok(network) if networks.len() < ADDRESSES_MAX => networks.push(network),
            Ok(_) => {
                note(notes, stated, key, &format!("more than {ADDRESSES_MAX} networks"));
                break;
            }
            Err(_) => {
                let fault = format!("`{text}` is no network and no IP address");
                notes.problem(
                    ConfigError::at(&item.place, fault)
                        .with_hint("write `10.0.0.0/8` or `2001:db8::1`"),
                    "",
                );
            }
        }
    }
    networks
}

/// Reads `domain` and `alt_domain`.
pub(crate) fn domains(notes: &mut Notes, root: &Value, config: &mut Config) {
    set(&mut config.domain, domain(notes, root, "domain"));
    config.alt_domain = domain(notes, root, "alt_domain");
    if config.alt_domain.as_ref() == Some(&config.domain) {
        note(notes, root, "alt_domain", "`alt_domain` is the same as `domain`");
    }
}

fn domain(notes: &mut Notes, root: &Value, key: &str) -> Option<String> {
    let stated = read::text(root, key);
    let bare = stated.trim_matches('.').to_lowercase();
    if stated.is_empty() {
        return None;
    }
    let is_byte = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_label = |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(is_byte);
    // RFC 1035 §2.3.4: 255 octets on the wire, two more than as text; some must be left for our names.
    if bare.len() <= DOMAIN_BYTES_MAX && bare.split('.').all(is_label) {
        return Some(bare);
    }
    note(notes, root, key, &format!("`{stated}` is no domain name"));
    None
}

/// Reads a map by the names of services; `value_of` is given the map and a key of it.
fn per_service<T: Copy + Default>(
    stated: &Value,
    key: &str,
    mut value_of: impl FnMut(&Value, &str) -> Option<T>,
) -> PerService<T> {
    let mut values = PerService::default();
    let Some(map) = stated.entry(key) else { return values };
    for field in map.fields() {
        if let Some(value) = value_of(map, &field.key) {
            values.insert(&field.key, value);
        }
    }
    values
}

/// A duration in whole seconds, as DNS has them.
fn ttl(notes: &mut Notes, object: &Value, key: &str) -> Option<Ttl> {
    let text = read::own_str(object.entry(key)?)?;
    match parse_duration(text) {
        // RFC 2181 §8: at most 2^31 - 1.
        Ok(duration) if duration.as_secs() <= u64::from(i32::MAX.unsigned_abs()) => {
            u32::try_from(duration.as_secs()).ok().map(Ttl)
        }
        Ok(_) => {
            note(notes, object, key, &format!("a TTL of `{text}` is too long"));
            None
        }
        Err(fault) => {
            note(notes, object, key, &format!("invalid TTL of `{key}`: {fault}"));
            None
        }
    }
}
