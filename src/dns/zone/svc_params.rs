//! Parses and formats the `key=value` parameters of SVCB and HTTPS records, which are encoded in
//! key order (RFC 9460).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::{Ipv4Addr, Ipv6Addr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::zone::field::TokenCursor;
use crate::zone::layout::RdataField;
use crate::zone::lexer::{ZoneSyntaxError, ZoneToken};
use crate::zone::{token, wire};

pub(super) fn encode_svc_params(
    tokens: &mut TokenCursor<'_, '_>,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let offset = tokens.offset();
    let mut values: BTreeMap<u16, Vec<u8>> = BTreeMap::new();
    while let Some(token) = tokens.next() {
        let (name, value) = split_key_value(token);
        let key = parse_key(name).ok_or_else(|| {
            let text = format!("`{}` is not a known parameter", token::abbreviate_token(name));
            ZoneSyntaxError::new(token.offset, text)
                .hint("write `keyNUMBER=VALUE` for an unsupported parameter")
        })?;
        // RFC 9460 §2.1: a parameter written as `keyN` has raw bytes as its value. As an exception,
        // `key0` to `key6` are parsed like their named forms (`key3=443` like `port=443`), because
        // NSD does so and existing zone files rely on it.
        let is_generic = name.starts_with("key") && IPV6_HINT < key;
        let value = match value {
            Some(value) if is_generic => token::parse_string(value, usize::from(u16::MAX))?,
            _ => encode_value(key, value, token)?,
        };
        if values.insert(key, value).is_some() {
            let text = format!("`{}` is set twice", token::abbreviate_token(name));
            return Err(ZoneSyntaxError::new(token.offset, text));
        }
    }
    check_mandatory_keys(&values, offset)?;
    for (key, value) in values {
        let length = u16::try_from(value.len())
            .map_err(|_| ZoneSyntaxError::new(offset, "a parameter of more than 65535 bytes"))?;
        wire.extend(key.to_be_bytes());
        wire.extend(length.to_be_bytes());
        wire.extend(value);
    }
    Ok(())
}

/// Formats SVCB parameters as text. Returns `None` if a value is malformed for its key.
pub(super) fn format_svc_params(wire: &[u8]) -> Option<String> {
    let mut tokens = Vec::new();
    for (key, value) in split_wire_svc_params(wire)? {
        tokens.push(match format_value(key, value)? {
            text if text.is_empty() => key_name(key),
            text => format!("{}={text}", key_name(key)),
        });
    }
    Some(tokens.join(" "))
}

/// Returns whether each value is valid for its key and the parameters are mutually consistent (RFC
/// 9460 §7, §8; RFC 9461 §5).
pub(super) fn are_valid_svc_params(wire: &[u8]) -> bool {
    let Some(pairs) = split_wire_svc_params(wire) else { return false };
    let present: BTreeSet<u16> = pairs.iter().map(|(key, _)| *key).collect();
    let is_valid = |&(key, value): &(u16, &[u8])| match key {
        MANDATORY => {
            let mut keys = value.as_chunks::<2>().0.iter().map(|key| u16::from_be_bytes(*key));
            keys.clone().is_sorted_by(|one, next| one < next)
                && keys.all(|key| key != MANDATORY && present.contains(&key))
        }
        ALPN => !value.is_empty() && wire::consists_of_repeated_field(RdataField::CaaTag, value),
        NO_DEFAULT_ALPN => present.contains(&ALPN),
        DOH_PATH => str::from_utf8(value).is_ok_and(is_valid_doh_path_template),
        _ => true,
    };
    format_svc_params(wire).is_some() && pairs.iter().all(is_valid)
}

/// Returns whether `path` is a URI template (RFC 6570 §2) for a path that uses the variable `dns`.
fn is_valid_doh_path_template(path: &str) -> bool {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let is_text = |text: &str| {
        !text.contains(|it: char| it.is_control() || " \"'<>\\^`|}".contains(it))
            && text.split('%').skip(1).all(is_escape)
    };
    let is_name = |name: &&str| {
        !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_')
    };
    let mut parts = path.split('{');
    let mut names = Vec::new();
    let is_template = parts.next().is_some_and(|first| first.starts_with('/') && is_text(first))
        && parts.all(|part| {
            let Some((list, text)) = part.split_once('}') else { return false };
            let list = list.strip_prefix(['+', '#', '.', '/', ';', '?', '&']).unwrap_or(list);
            names.extend(list.split(',').map(strip_template_modifier));
            is_text(text)
        });
    is_template && names.iter().all(is_name) && names.contains(&"dns")
}

/// Strips a URI template modifier: `*`, or `:` and a length of up to four digits (RFC 6570 §2.4).
fn strip_template_modifier(variable: &str) -> &str {
    let is_length =
        |text: &str| !text.starts_with(['0', '+']) && matches!(text.parse(), Ok(1..10_000_u16));
    match variable.split_once(':') {
        Some((name, length)) if is_length(length) => name,
        _ => variable.strip_suffix('*').unwrap_or(variable),
    }
}

/// Splits wire-format parameters into key-value pairs. Returns `None` if the data is truncated.
pub(super) fn split_wire_svc_params(mut wire: &[u8]) -> Option<Vec<(u16, &[u8])>> {
    let mut pairs = Vec::new();
    while let Some((key, rest)) = wire.split_first_chunk::<2>() {
        let (length, rest) = rest.split_first_chunk::<2>()?;
        let (value, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        pairs.push((u16::from_be_bytes(*key), value));
        wire = rest;
    }
    wire.is_empty().then_some(pairs)
}

fn key_name(key: u16) -> String {
    let known = KEY_NAMES.get(usize::from(key)).map(|name| (*name).to_owned());
    known.unwrap_or_else(|| format!("key{key}"))
}

fn format_value(key: u16, value: &[u8]) -> Option<String> {
    let text = match key {
        MANDATORY => format_list(value, |key| key_name(u16::from_be_bytes(key)))?,
        TLS_GROUPS => format_list(value, u16::from_be_bytes)?,
        IPV4_HINT => format_list(value, |octets: [u8; 4]| Ipv4Addr::from(octets))?,
        IPV6_HINT => format_list(value, |octets: [u8; 16]| Ipv6Addr::from(octets))?,
        PORT => u16::from_be_bytes(value.try_into().ok()?).to_string(),
        NO_DEFAULT_ALPN | OHTTP => return value.is_empty().then(String::new),
        ECH => STANDARD.encode(value),
        ALPN => {
            let mut list = Vec::new();
            let mut rest = value;
            while let Some((&length, after)) = rest.split_first() {
                let (item, after) = after.split_at_checked(usize::from(length))?;
                if !list.is_empty() {
                    list.push(b',');
                }
                for byte in item {
                    // RFC 9460 §A.1: escaping is applied twice, first to the list items and then to
                    // the enclosing string.
                    list.extend((matches!(byte, b',' | b'\\')).then_some(b'\\'));
                    list.push(*byte);
                }
                rest = after;
            }
            token::quote_string(&list)
        }
        _ if value.is_empty() => String::new(),
        _ => token::quote_string(value),
    };
    Some(text)
}

/// Formats a non-empty list of fixed-size items, separated by commas.
fn format_list<const SIZE: usize, D: Display>(
    value: &[u8],
    format_item: impl Fn([u8; SIZE]) -> D,
) -> Option<String> {
    let (items, rest) = value.as_chunks::<SIZE>();
    let tokens: Vec<String> = items.iter().map(|item| format_item(*item).to_string()).collect();
    (rest.is_empty() && !tokens.is_empty()).then(|| tokens.join(","))
}

/// Splits a token into its key and optional value, removing the value's quotes.
fn split_key_value(token: ZoneToken<'_>) -> (&str, Option<ZoneToken<'_>>) {
    let Some((name, value)) = token.raw.split_once('=') else { return (token.raw, None) };
    let unquoted = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let raw = unquoted.unwrap_or(value);
    (name, Some(ZoneToken { raw, is_quoted: unquoted.is_some(), ..token }))
}

fn parse_key(name: &str) -> Option<u16> {
    if let Some(known) = KEY_NAMES.iter().position(|key| *key == name) {
        return u16::try_from(known).ok();
    }
    let digits = name.strip_prefix("key")?;
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { digits.parse().ok() } else { None }
}

fn encode_value(
    key: u16,
    value: Option<ZoneToken<'_>>,
    token: ZoneToken<'_>,
) -> Result<Vec<u8>, ZoneSyntaxError> {
    let invalid = |expected: &str| {
        ZoneSyntaxError::new(
            token.offset,
            format!("`{}` should be {expected}", token::abbreviate_token(token.raw)),
        )
    };
    let text = value.map_or_default(|value| value.raw);
    let items = || text.split(',');
    let mut bytes = Vec::new();
    match key {
        MANDATORY => {
            let mut keys = BTreeSet::new();
            for item in items() {
                let key = parse_key(item).filter(|key| *key != MANDATORY);
                if !keys.insert(key.ok_or_else(|| invalid("a list of keys"))?) {
                    return Err(invalid("a list without repeats"));
                }
            }
            bytes.extend(keys.into_iter().flat_map(u16::to_be_bytes));
        }
        ALPN => {
            for item in parse_value_list(value).map_err(|()| invalid("a list of protocols"))? {
                let length = u8::try_from(item.len()).ok().filter(|length| 0 < *length);
                bytes.push(length.ok_or_else(|| invalid("protocols of 1 to 255 bytes"))?);
                bytes.extend(item);
            }
        }
        NO_DEFAULT_ALPN | OHTTP if !text.is_empty() => return Err(invalid("without a value")),
        NO_DEFAULT_ALPN | OHTTP => {}
        PORT => {
            let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
            let port: Option<u16> = if is_digits { text.parse().ok() } else { None };
            bytes.extend(port.ok_or_else(|| invalid("a port"))?.to_be_bytes());
        }
        IPV4_HINT => {
            for item in items() {
                let address: Ipv4Addr = item.parse().map_err(|_| invalid("IPv4 addresses"))?;
                bytes.extend(address.octets());
            }
        }
        IPV6_HINT => {
            for item in items() {
                let address: Ipv6Addr = item.parse().map_err(|_| invalid("IPv6 addresses"))?;
                bytes.extend(address.octets());
            }
        }
        ECH => bytes = STANDARD.decode(text).map_err(|_| invalid("base 64"))?,
        TLS_GROUPS => {
            for item in items() {
                let group: u16 = item.parse().map_err(|_| invalid("a list of group numbers"))?;
                bytes.extend(group.to_be_bytes());
            }
        }
        _ => {
            if let Some(value) = value {
                bytes = token::parse_string(value, usize::from(u16::MAX))?;
            }
        }
    }
    Ok(bytes)
}

/// Splits a value at unescaped commas, after decoding the string's own escapes (RFC 9460 §A.1).
fn parse_value_list(value: Option<ZoneToken<'_>>) -> Result<Vec<Vec<u8>>, ()> {
    let value = value.ok_or(())?;
    let mut items = vec![Vec::new()];
    let mut is_escaped = false;
    for byte in token::parse_string(value, usize::from(u16::MAX)).map_err(|_| ())? {
        match byte {
            b'\\' if !is_escaped => {
                is_escaped = true;
                continue;
            }
            b',' if !is_escaped => items.push(Vec::new()),
            _ => {
                if let Some(item) = items.last_mut() {
                    item.push(byte);
                }
            }
        }
        is_escaped = false;
    }
    if is_escaped { Err(()) } else { Ok(items) }
}

/// Checks that every key listed in `mandatory` is present (RFC 9460 §8).
fn check_mandatory_keys(
    values: &BTreeMap<u16, Vec<u8>>,
    offset: u32,
) -> Result<(), ZoneSyntaxError> {
    let mandatory = values.get(&MANDATORY).map_or_default(Vec::as_slice);
    for key in mandatory.as_chunks::<2>().0 {
        let key = key.iter().fold(0_u16, |key, byte| key << 8 | u16::from(*byte));
        if !values.contains_key(&key) {
            let name = key_name(key);
            return Err(ZoneSyntaxError::new(
                offset,
                format!("`{name}` is mandatory, but is not set"),
            ));
        }
    }
    Ok(())
}

/// SVCB parameter names, indexed by key number.
const KEY_NAMES: &[&str] = &[
    "mandatory",
    "alpn",
    "no-default-alpn",
    "port",
    "ipv4hint",
    "ech",
    "ipv6hint",
    "dohpath",
    "ohttp",
    "tls-supported-groups",
];

const MANDATORY: u16 = 0;

const ALPN: u16 = 1;

const NO_DEFAULT_ALPN: u16 = 2;

const PORT: u16 = 3;

const IPV4_HINT: u16 = 4;

const ECH: u16 = 5;

const IPV6_HINT: u16 = 6;

const DOH_PATH: u16 = 7;

const OHTTP: u16 = 8;

const TLS_GROUPS: u16 = 9;
