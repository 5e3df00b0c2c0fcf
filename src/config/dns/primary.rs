//! Reads the settings for zone transfers and updates: `dns_keys`, `dns_secondaries` and
//! `dns_zones`.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lictor_base::model::config::primary::{
    PrimaryConfig, TSIG_ALGORITHMS, TsigKeyConfig, TsigSecret, UpdatePermission,
};
use lictor_dns::zone::{folded_name, parse_type_mnemonic, parse_zone_name};

use crate::config::Config;
use crate::error::{ConfigError, SourceLocation};
use crate::read::{self, Diagnostics};
use crate::schema::keys::supported_key;
use crate::schema::{KeyMatching, Schema, SchemaType};
use crate::syntax::value::{ConfigField, ConfigValue};

pub(crate) fn read_dns_primary_config(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    config: &Config,
) -> PrimaryConfig {
    let mut primary = PrimaryConfig::default();
    let mut report =
        |read: Result<(), ConfigError>| read.unwrap_or_else(|error| diagnostics.report(error, ""));
    for block in labeled_blocks(root, "dns_zones") {
        report(parse_zone_block(block, config).map(|apex| primary.zones.extend([apex])));
    }
    for block in labeled_blocks(root, "dns_keys") {
        report(parse_tsig_key(block).map(|key| primary.keys.extend([key])));
    }
    for ConfigField { key, location, value } in labeled_blocks(root, "dns_secondaries") {
        let secondary = parse_socket_addr(key, location).and_then(|address| {
            Ok((address, parse_string_list(value, "transfer", parse_domain_name)?))
        });
        report(secondary.map(|secondary| primary.secondaries.extend([secondary])));
    }
    for ConfigField { key, location, .. } in labeled_blocks(root, "dns_keys") {
        let Some(read) =
            parse_domain_name(key, location).ok().and_then(|key| primary.keys.get(&key))
        else {
            continue;
        };
        if read.secret.0.len() < SECRET_BYTES_MIN {
            diagnostics.warn(location, format!("the secret of `{key}` is short enough to be guessed: `lictor keygen` prints one"));
        }
        // If `zones_dir` is set, treat every zone as served and do not warn, because the zone files
        // have not been loaded yet.
        let is_served = |zone: &String| {
            config.settings.zones_dir.is_some()
                || is_catalog_domain(zone, config)
                || primary.zones.contains(zone)
        };
        for zone in read.transfer.iter().filter(|zone| !is_served(zone)) {
            diagnostics.warn(
                location,
                format!("`{key}` may transfer `{zone}`, but that zone does not exist"),
            );
        }
    }
    for permission in
        labeled_blocks(root, "dns_keys").iter().flat_map(|key| labeled_blocks(&key.value, "update"))
    {
        if parse_domain_name(&permission.key, &permission.location)
            .is_ok_and(|zone| !primary.zones.contains(&zone))
        {
            diagnostics.warn(
                &permission.location,
                format!(
                    "`{}` does not accept updates unless it is listed in `dns_zones`",
                    permission.key
                ),
            );
        }
    }
    primary
}

fn parse_zone_block(block: &ConfigField, config: &Config) -> Result<String, ConfigError> {
    let apex = parse_domain_name(&block.key, &block.location)?;
    if is_catalog_domain(&apex, config) {
        let error = ConfigError::at(
            &block.location,
            format!("`{apex}` is the catalog's domain and does not accept updates"),
        );
        return Err(error.with_hint("use a subdomain or a different domain"));
    }
    Ok(apex)
}

pub(crate) fn is_catalog_domain(apex: &str, config: &Config) -> bool {
    config.alt_domain.iter().chain([&config.domain]).any(|domain| apex == format!("{domain}."))
}

fn parse_tsig_key(
    ConfigField { key, location, value }: &ConfigField,
) -> Result<(String, TsigKeyConfig), ConfigError> {
    let word = value.get("algorithm").and_then(read::as_str).unwrap_or("hmac-sha256");
    let algorithm = TSIG_ALGORITHMS
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(word.trim_end_matches('.')));
    let algorithm = *algorithm.ok_or_else(|| {
        let error = ConfigError::at(
            read::key_location(value, "algorithm"),
            format!("the algorithm `{word}` is not supported"),
        );
        error.with_hint(format!(
            "choose one of {}",
            TSIG_ALGORITHMS.map(|(name, _)| name).join(", ")
        ))
    })?;
    // `dnssec-keygen` and `base64` insert whitespace into long secrets.
    let secret = STANDARD.decode(read::get_str(value, "secret").replace(char::is_whitespace, ""));
    let secret =
        secret.ok().filter(|secret| !secret.is_empty()).map(TsigSecret).ok_or_else(|| {
            ConfigError::at(
                read::key_location(value, "secret"),
                format!("the key `{key}` needs a `secret` in base64"),
            )
            .with_hint("`lictor keygen` prints one")
        })?;
    let transfer = parse_string_list(value, "transfer", parse_domain_name)?;
    let notify = parse_string_list(value, "notify", parse_socket_addr)?;
    let update = labeled_blocks(value, "update")
        .iter()
        .map(parse_update_permission)
        .collect::<Result<_, _>>()?;
    Ok((
        parse_domain_name(key, location)?,
        TsigKeyConfig { algorithm, secret, transfer, notify, update },
    ))
}

fn parse_update_permission(
    ConfigField { key, location, value }: &ConfigField,
) -> Result<(String, UpdatePermission), ConfigError> {
    let parse_type = |word: &str, location: &SourceLocation| {
        parse_type_mnemonic(word)
            .ok_or_else(|| ConfigError::at(location, format!("`{word}` is not a record type")))
    };
    let names = value
        .get("names")
        .map(|_| parse_string_list(value, "names", |name, _| Ok(name.to_lowercase())));
    let types = value.get("types").map(|_| parse_string_list(value, "types", parse_type));
    Ok((
        parse_domain_name(key, location)?,
        UpdatePermission { names: names.transpose()?, types: types.transpose()? },
    ))
}

pub(crate) fn labeled_blocks<'v>(object: &'v ConfigValue, key: &str) -> &'v [ConfigField] {
    object.get(key).map_or_default(ConfigValue::fields)
}

/// Parses each string of a list with `read`, skipping empty strings.
fn parse_string_list<T, L: FromIterator<T>>(
    object: &ConfigValue,
    key: &str,
    read: impl Fn(&str, &SourceLocation) -> Result<T, ConfigError>,
) -> Result<L, ConfigError> {
    let texts = read::get_list(object, key)
        .iter()
        .filter_map(|item| Some((read::as_str(item)?.trim(), &item.location)));
    texts
        .filter(|(text, _)| !text.is_empty())
        .map(|(text, location)| read(text, location))
        .collect()
}

pub(crate) fn parse_domain_name(
    text: &str,
    location: &SourceLocation,
) -> Result<String, ConfigError> {
    let name = parse_zone_name(text).filter(|name| !name.is_root());
    name.map(|name| folded_name(&name))
        .ok_or_else(|| ConfigError::at(location, format!("`{text}` is not a domain name")))
}

fn parse_socket_addr(text: &str, location: &SourceLocation) -> Result<SocketAddr, ConfigError> {
    text.parse().or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, 53))).map_err(|_| {
        ConfigError::at(location, format!("`{text}` is not an IP address"))
            .with_hint("write `10.0.0.53`, `10.0.0.53:5353` or `[2001:db8::1]:53`")
    })
}

const SECRET_BYTES_MIN: usize = 12;

pub(crate) static DNS_KEY_SCHEMA: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[
        supported_key("algorithm", SchemaType::Text),
        supported_key("secret", SchemaType::Text),
        supported_key("transfer", SchemaType::Texts),
        supported_key("notify", SchemaType::Texts),
        supported_key("update", SchemaType::MapOfObjects(&UPDATE_PERMISSION_SCHEMA)),
    ],
};

static UPDATE_PERMISSION_SCHEMA: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[supported_key("names", SchemaType::Texts), supported_key("types", SchemaType::Texts)],
};

pub(crate) static SECONDARY_SCHEMA: Schema = Schema {
    matching: KeyMatching::IgnoreCase,
    keys: &[supported_key("transfer", SchemaType::Texts)],
};

pub(crate) static ZONE_SCHEMA: Schema = Schema { matching: KeyMatching::IgnoreCase, keys: &[] };
