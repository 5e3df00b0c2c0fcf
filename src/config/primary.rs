//! Canonical Value → `dns_keys`, `dns_secondaries` and `dns_zones`.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lictor_base::model::primary_config::{
    PrimaryConfig, TSIG_ALGORITHMS, TsigKeyConfig, TsigSecret, UpdatePermission,
};
use lictor_dns::zone::{folded_name, parse_type_mnemonic, parse_zone_name};

use crate::config::Config;
use crate::fault::{ConfigError, SourceLocation};
use crate::keys::works;
use crate::read::{self, Notes};
use crate::schema::{Naming, Table, Type};
use crate::value::{Field, Value};

pub(crate) fn settings(notes: &mut Notes, root: &Value, config: &Config) -> PrimaryConfig {
    let mut primary = PrimaryConfig::default();
    let mut note =
        |read: Result<(), ConfigError>| read.unwrap_or_else(|fault| notes.problem(fault, ""));
    for block in blocks(root, "dns_zones") {
        note(zone(block, config).map(|apex| primary.zones.extend([apex])));
    }
    for block in blocks(root, "dns_keys") {
        note(key(block).map(|key| primary.keys.extend([key])));
    }
    for Field { key, place, value } in blocks(root, "dns_secondaries") {
        let secondary =
            address(key, place).and_then(|address| Ok((address, each(value, "transfer", name)?)));
        note(secondary.map(|secondary| primary.secondaries.extend([secondary])));
    }
    for Field { key, place, .. } in blocks(root, "dns_keys") {
        let Some(read) = name(key, place).ok().and_then(|key| primary.keys.get(&key)) else {
            continue;
        };
        if read.secret.0.len() < SECRET_BYTES_MIN {
            notes.warn(place, format!("the secret of `{key}` is short enough to be guessed: `lictor keygen` prints one"));
        }
        // Only the files of `zones_dir` know which zones they have.
        let is_served = |zone: &String| {
            config.settings.zones_dir.is_some()
                || is_domain(zone, config)
                || primary.zones.contains(zone)
        };
        for zone in read.transfer.iter().filter(|zone| !is_served(zone)) {
            notes.warn(place, format!("`{key}` may transfer `{zone}`, and there is no such zone"));
        }
    }
    for right in blocks(root, "dns_keys").iter().flat_map(|key| blocks(&key.value, "update")) {
        if name(&right.key, &right.place).is_ok_and(|zone| !primary.zones.contains(&zone)) {
            notes.warn(
                &right.place,
                format!("`{}` takes no updates, unless `dns_zones` names it", right.key),
            );
        }
    }
    primary
}

fn zone(block: &Field, config: &Config) -> Result<String, ConfigError> {
    let apex = name(&block.key, &block.place)?;
    if is_domain(&apex, config) {
        let fault = ConfigError::at(
            &block.place,
            format!("`{apex}` is the catalog's domain, and takes no updates"),
        );
        return Err(fault.with_hint("name a zone below it, or beside it"));
    }
    Ok(apex)
}

fn is_domain(apex: &str, config: &Config) -> bool {
    config.alt_domain.iter().chain([&config.domain]).any(|domain| apex == format!("{domain}."))
}

fn key(Field { key, place, value }: &Field) -> Result<(String, TsigKeyConfig), ConfigError> {
    let word = value.entry("algorithm").and_then(read::own_str).unwrap_or("hmac-sha256");
    let algorithm = TSIG_ALGORITHMS
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(word.trim_end_matches('.')));
    let algorithm = *algorithm.ok_or_else(|| {
        let fault = ConfigError::at(
            read::place(value, "algorithm"),
            format!("the algorithm `{word}` is not supported"),
        );
        fault.with_hint(format!(
            "choose one of {}",
            TSIG_ALGORITHMS.map(|(name, _)| name).join(", ")
        ))
    })?;
    // `dnssec-keygen` and `base64` break long secrets.
    let secret = STANDARD.decode(read::text(value, "secret").replace(char::is_whitespace, ""));
    let secret =
        secret.ok().filter(|secret| !secret.is_empty()).map(TsigSecret).ok_or_else(|| {
            ConfigError::at(
                read::place(value, "secret"),
                format!("the key `{key}` needs a `secret` in base64"),
            )
            .with_hint("`lictor keygen` prints one")
        })?;
    let (transfer, notify) = (each(value, "transfer", name)?, each(value, "notify", address)?);
    let update = blocks(value, "update").iter().map(right).collect::<Result<_, _>>()?;
    Ok((name(key, place)?, TsigKeyConfig { algorithm, secret, transfer, notify, update }))
}

fn right(Field { key, place, value }: &Field) -> Result<(String, UpdatePermission), ConfigError> {
    let kind = |word: &str, place: &SourceLocation| {
        parse_type_mnemonic(word)
            .ok_or_else(|| ConfigError::at(place, format!("`{word}` is no record type")))
    };
    let names =
        value.entry("names").map(|_| each(value, "names", |name, _| Ok(name.to_lowercase())));
    let types = value.entry("types").map(|_| each(value, "types", kind));
    Ok((
        name(key, place)?,
        UpdatePermission { names: names.transpose()?, types: types.transpose()? },
    ))
}

fn blocks<'v>(object: &'v Value, key: &str) -> &'v [Field] {
    object.entry(key).map(Value::fields).unwrap_or_default()
}

/// Reads the texts of a list, except for empty ones.
fn each<T, L: FromIterator<T>>(
    object: &Value,
    key: &str,
    read: impl Fn(&str, &SourceLocation) -> Result<T, ConfigError>,
) -> Result<L, ConfigError> {
    let texts = read::items(object, key)
        .iter()
        .filter_map(|item| Some((read::own_str(item)?.trim(), &item.place)));
    texts.filter(|(text, _)| !text.is_empty()).map(|(text, place)| read(text, place)).collect()
}

fn name(text: &str, place: &SourceLocation) -> Result<String, ConfigError> {
    let name = parse_zone_name(text).filter(|name| !name.is_root());
    name.map(|name| folded_name(&name))
        .ok_or_else(|| ConfigError::at(place, format!("`{text}` is no domain name")))
}

fn address(text: &str, place: &SourceLocation) -> Result<SocketAddr, ConfigError> {
    text.parse().or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, 53))).map_err(|_| {
        ConfigError::at(place, format!("`{text}` is no IP address"))
            .with_hint("write `10.0.0.53`, `10.0.0.53:5353` or `[2001:db8::1]:53`")
    })
}

const SECRET_BYTES_MIN: usize = 12;

pub(crate) static KEY: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        works("algorithm", Type::Text),
        works("secret", Type::Text),
        works("transfer", Type::Texts),
        works("notify", Type::Texts),
        works("update", Type::MapOfObjects(&RIGHT)),
    ],
};

static RIGHT: Table = Table {
    naming: Naming::AnyCase,
    keys: &[works("names", Type::Texts), works("types", Type::Texts)],
};

pub(crate) static SECONDARY: Table =
    Table { naming: Naming::AnyCase, keys: &[works("transfer", Type::Texts)] };

pub(crate) static ZONE: Table = Table { naming: Naming::AnyCase, keys: &[] };
