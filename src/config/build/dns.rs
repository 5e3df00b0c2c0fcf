//! Reads the DNS settings: `dns_config`, `domain` and `alt_domain`.

use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use lictor_base::model::config::dns::{
    DnsAccessList, DnsSettings, PerService, Proximity, STALE_AGE_MIN, SelectionPolicy,
    TruncationPolicy,
};
use lictor_base::model::limits::{
    ADDRESSES_MAX, DOMAIN_BYTES_MAX, UDP_ANSWER_BYTES_MAX, UDP_ANSWER_BYTES_PLAIN,
    WEIGHTED_ANSWERS_MAX,
};
use lictor_base::model::locality::Locality;
use lictor_base::model::number::Ttl;
use lictor_base::model::time::parse_duration;

use crate::build::{report_error_at_key, set_if_some};
use crate::config::Config;
use crate::error::ConfigError;
use crate::read::{self, Diagnostics};
use crate::syntax::value::ConfigValue;

/// Reads the `dns_config` block.
pub(crate) fn read_dns_settings(diagnostics: &mut Diagnostics, root: &ConfigValue) -> DnsSettings {
    let mut dns = DnsSettings::default();
    let Some(configured) = root.get("dns_config") else { return dns };
    set_if_some(&mut dns.node_ttl, read_ttl(diagnostics, configured, "node_ttl"));
    dns.service_ttl = read_per_service_map(configured, "service_ttl", |map, name| {
        read_ttl(diagnostics, map, name)
    });
    dns.answers = read_per_service_map(configured, "answers", |map, name| {
        u16::try_from(read::get_integer_in_range(
            diagnostics,
            map,
            name,
            0..=i64::from(WEIGHTED_ANSWERS_MAX),
        )?)
        .ok()
    });
    set_if_some(&mut dns.only_passing, read::get_bool(configured, "only_passing"));
    if let Some(is_enabled) = read::get_bool(configured, "enable_truncate") {
        dns.truncation =
            if is_enabled { TruncationPolicy::Always } else { TruncationPolicy::Never };
    }
    let sizes = i64::from(UDP_ANSWER_BYTES_PLAIN)..=i64::from(u16::MAX);
    let size = read::get_integer_in_range(diagnostics, configured, "max_udp_size", sizes);
    let size = size.and_then(|size| u16::try_from(size).ok());
    set_if_some(&mut dns.max_udp_size, size.map(|size| size.min(UDP_ANSWER_BYTES_MAX)));
    set_if_some(&mut dns.disable_compression, read::get_bool(configured, "disable_compression"));
    set_if_some(&mut dns.resolve_host_names, read::get_bool(configured, "resolve_host_names"));
    let meta_txt = read::get_bool(configured, "enable_additional_node_meta_txt");
    set_if_some(&mut dns.additional_node_meta_txt, meta_txt);
    set_if_some(&mut dns.enable_identity, read::get_bool(configured, "enable_identity"));
    set_if_some(&mut dns.enable_browsing, read::get_bool(configured, "enable_browsing"));
    dns.browsing_meta = read::get_strings(configured, "browsing_meta");
    set_if_some(&mut dns.stale_age_max, read::get_duration(configured, "max_stale"));
    if read::get_bool(configured, "allow_stale") == Some(false) {
        dns.stale_age_max = STALE_AGE_MIN;
    }
    let limit = read::get_integer_in_range(
        diagnostics,
        configured,
        "prefetch_limit",
        0..=i64::from(i32::MAX),
    );
    set_if_some(&mut dns.prefetch_limit, limit.and_then(|limit| u32::try_from(limit).ok()));
    if let Some(limit) = read::get_integer(configured, "udp_answer_limit") {
        if limit < 0 {
            let text = format!(
                "dns_config.udp_answer_limit cannot be {limit}. Must be greater than or equal to zero"
            );
            report_error_at_key(diagnostics, configured, "udp_answer_limit", &text);
        }
        // Limit `udp_answer_limit` to 8 records, the most that Consul sends. A limit of 0 also
        // becomes 8; Consul would take it literally and send empty answers.
        dns.udp_answer_limit = match u8::try_from(limit.clamp(0, 8)) {
            Ok(0) | Err(_) => 8,
            Ok(limit) => limit,
        };
    }
    if let Some(limit) = read::get_integer(configured, "a_record_limit") {
        match u16::try_from(limit) {
            Ok(limit) => dns.a_record_limit = limit,
            Err(_) if limit < 0 => {
                let text = format!(
                    "dns_config.a_record_limit cannot be {limit}. Must be greater than or equal to zero"
                );
                report_error_at_key(diagnostics, configured, "a_record_limit", &text);
            }
            Err(_) => dns.a_record_limit = u16::MAX,
        }
    }
    if let Some(soa) = configured.get("soa") {
        let mut timer = |key: &str, field: &mut u32| {
            // The SOA timers are limited to 2^31 - 1, like a TTL (RFC 2181 §8).
            let number = read::get_integer_in_range(diagnostics, soa, key, 0..=i64::from(i32::MAX));
            set_if_some(field, number.and_then(|number| u32::try_from(number).ok()));
        };
        timer("refresh", &mut dns.soa.refresh);
        timer("retry", &mut dns.soa.retry);
        timer("expire", &mut dns.soa.expire);
        timer("min_ttl", &mut dns.soa.min_ttl);
    }
    dns
}

/// Reads `dns_config.prefer` and `dns_config.fail_open`, for an agent with the given locality.
pub(crate) fn read_selection_policy(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    locality: Option<Arc<Locality>>,
) -> SelectionPolicy {
    let mut policy = SelectionPolicy { locality, ..SelectionPolicy::default() };
    let Some(configured) = root.get("dns_config") else { return policy };
    policy.prefer = read_per_service_map(configured, "prefer", |map, name| {
        let scope = read_preferred_scope(map.get(name)?, policy.locality.as_deref());
        scope.map_err(|error| diagnostics.report(error, "")).ok()
    });
    policy.fail_open = read_per_service_map(configured, "fail_open", |map, name| {
        let percent = read::get_integer(map, name)?;
        let valid = u8::try_from(percent).ok().filter(|percent| *percent <= 100);
        if valid.is_none() {
            let text =
                format!("`fail_open` of `{name}` is {percent}, not a percentage from 0 to 100");
            report_error_at_key(diagnostics, map, name, &text);
        }
        valid.map(Some)
    });
    policy
}

fn read_preferred_scope(
    value: &ConfigValue,
    locality: Option<&Locality>,
) -> Result<Proximity, ConfigError> {
    let text = read::as_str(value).unwrap_or_default();
    let error = |text: String, hint| ConfigError::at(&value.location, text).with_hint(hint);
    let scope = Proximity::parse(text).ok_or_else(|| {
        error(format!("`prefer` cannot be `{text}`"), "write `node`, `zone`, `region` or `none`")
    })?;
    let is_located = match scope {
        Proximity::Node | Proximity::Anywhere => true,
        Proximity::Zone => locality.is_some_and(|locality| !locality.zone.is_empty()),
        Proximity::Region => locality.is_some(),
    };
    if is_located {
        return Ok(scope);
    }
    let scope = scope.as_str();
    Err(error(
        format!("`prefer` is `{scope}`, but this agent has no `locality.{scope}`"),
        "add a block such as `locality { region = \"eu\" zone = \"eu-a\" }`",
    ))
}

/// Reads `allow_clients` and `deny_clients`.
pub(crate) fn read_dns_access_list(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
) -> DnsAccessList {
    let Some(configured) = root.get("dns_config") else { return DnsAccessList::default() };
    DnsAccessList {
        allowed: read_networks(diagnostics, configured, "allow_clients"),
        denied: read_networks(diagnostics, configured, "deny_clients"),
    }
}

pub(super) fn read_networks(
    diagnostics: &mut Diagnostics,
    configured: &ConfigValue,
    key: &str,
) -> Vec<IpNet> {
    let mut networks = Vec::new();
    for item in read::get_list(configured, key) {
        let text = read::to_owned_string(item).unwrap_or_default();
        // A bare IP address is treated as a single-host network.
        match text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)) {
            Ok(network) if networks.len() < ADDRESSES_MAX => networks.push(network),
            Ok(_) => {
                report_error_at_key(
                    diagnostics,
                    configured,
                    key,
                    &format!("more than {ADDRESSES_MAX} networks"),
                );
                break;
            }
            Err(_) => {
                let error = format!("`{text}` is not a network or an IP address");
                diagnostics.report(
                    ConfigError::at(&item.location, error)
                        .with_hint("write `10.0.0.0/8` or `2001:db8::1`"),
                    "",
                );
            }
        }
    }
    networks
}

/// Reads `domain` and `alt_domain`.
pub(crate) fn read_domains(diagnostics: &mut Diagnostics, root: &ConfigValue, config: &mut Config) {
    set_if_some(&mut config.domain, read_domain(diagnostics, root, "domain"));
    config.alt_domain = read_domain(diagnostics, root, "alt_domain");
    if config.alt_domain.as_ref() == Some(&config.domain) {
        report_error_at_key(
            diagnostics,
            root,
            "alt_domain",
            "`alt_domain` is the same as `domain`",
        );
    }
}

fn read_domain(diagnostics: &mut Diagnostics, root: &ConfigValue, key: &str) -> Option<String> {
    let configured = read::get_str(root, key);
    let bare = configured.trim_matches('.').to_lowercase();
    if configured.is_empty() {
        return None;
    }
    let is_label_byte = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_label =
        |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(is_label_byte);
    // A DNS name has at most 253 characters (RFC 1035 §2.3.4). The domain must be shorter, so that
    // names such as `web.service.DOMAIN` still fit.
    if bare.len() <= DOMAIN_BYTES_MAX && bare.split('.').all(is_label) {
        return Some(bare);
    }
    report_error_at_key(diagnostics, root, key, &format!("`{configured}` is not a domain name"));
    None
}

/// Reads a map keyed by service name. `read_value` is called with the map and each key.
fn read_per_service_map<T: Copy + Default>(
    configured: &ConfigValue,
    key: &str,
    mut read_value: impl FnMut(&ConfigValue, &str) -> Option<T>,
) -> PerService<T> {
    let mut values = PerService::default();
    let Some(map) = configured.get(key) else { return values };
    for field in map.fields() {
        if let Some(value) = read_value(map, &field.key) {
            values.insert(&field.key, value);
        }
    }
    values
}

/// Reads a duration as a TTL, truncated to whole seconds.
fn read_ttl(diagnostics: &mut Diagnostics, object: &ConfigValue, key: &str) -> Option<Ttl> {
    let text = read::as_str(object.get(key)?)?;
    match parse_duration(text) {
        // RFC 2181 §8: a TTL is at most 2^31 - 1.
        Ok(duration) if duration.as_secs() <= u64::from(i32::MAX.unsigned_abs()) => {
            u32::try_from(duration.as_secs()).ok().map(Ttl)
        }
        Ok(_) => {
            report_error_at_key(
                diagnostics,
                object,
                key,
                &format!("a TTL of `{text}` is too long"),
            );
            None
        }
        Err(error) => {
            report_error_at_key(
                diagnostics,
                object,
                key,
                &format!("invalid TTL of `{key}`: {error}"),
            );
            None
        }
    }
}
