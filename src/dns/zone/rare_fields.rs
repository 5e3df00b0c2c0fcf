//! Parses and formats the fields of rare or obsolete record types: APL, IPSECKEY, NID, L64, NSAP,
//! WKS and NXT.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use data_encoding::HEXUPPER_PERMISSIVE;
use hickory_proto::rr::Name;

use crate::zone::field::{TokenCursor, encode_remaining_base64_tokens};
use crate::zone::lexer::{ZoneSyntaxError, ZoneToken};
use crate::zone::{layout, token, wire};

/// Parses and appends zero or more `[!]FAMILY:ADDRESS/PREFIX` items (RFC 3123 §5).
pub(super) fn encode_apl_prefixes(
    tokens: &mut TokenCursor<'_, '_>,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    while let Some(token) = tokens.next() {
        wire.extend(encode_apl_prefix(token.raw).ok_or_else(|| {
            token
                .error("is not a valid address prefix")
                .hint("write `1:192.0.2.0/24` or `2:2001:db8::/32`")
        })?);
    }
    Ok(())
}

fn encode_apl_prefix(text: &str) -> Option<Vec<u8>> {
    let (is_negated, text) = match text.strip_prefix('!') {
        Some(text) => (true, text),
        None => (false, text),
    };
    let (family, text) = text.split_once(':')?;
    let (address, length) = text.split_once('/')?;
    let (family, mut octets) = match family {
        "1" => (1, address.parse::<Ipv4Addr>().ok()?.octets().to_vec()),
        "2" => (2, address.parse::<Ipv6Addr>().ok()?.octets().to_vec()),
        _ => return None,
    };
    let length = length.parse::<u8>().ok().filter(|bits| usize::from(*bits) <= octets.len() * 8)?;
    // RFC 3123 §4: trailing zero bytes of the address are omitted.
    while octets.last() == Some(&0) {
        octets.pop();
    }
    let count = u8::try_from(octets.len()).ok()?;
    let mut bytes = vec![0, family, length, u8::from(is_negated) << 7 | count];
    bytes.extend(octets);
    Some(bytes)
}

/// Formats APL prefixes as text. Returns `None` if the data is malformed.
pub(super) fn format_apl_prefixes(wire: &[u8]) -> Option<String> {
    let mut tokens = Vec::new();
    let mut rest = wire;
    while let Some(([0, family, length, count], after)) = rest.split_first_chunk::<4>() {
        let (octets, after) = after.split_at_checked(usize::from(count & 0x7F))?;
        let mut address = [0; 16];
        address.get_mut(..octets.len())?.copy_from_slice(octets);
        let [a, b, c, d, ..] = address;
        let ip = match family {
            1 if octets.len() <= 4 => IpAddr::from([a, b, c, d]),
            2 => IpAddr::from(address),
            _ => return None,
        };
        let negation = if count & 0x80 == 0 { "" } else { "!" };
        tokens.push(format!("{negation}{family}:{ip}/{length}"));
        rest = after;
    }
    rest.is_empty().then(|| tokens.join(" "))
}

/// Parses and appends the gateway type, algorithm, gateway and key of an IPSECKEY record (RFC 4025 §3.1).
pub(super) fn encode_ipsec_gateway(
    tokens: &mut TokenCursor<'_, '_>,
    origin: Option<&Name>,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let gateway_type = tokens.expect_token("a gateway type")?;
    let number = token::parse_number(gateway_type, "gateway type", 3)?;
    let algorithm =
        token::parse_number(tokens.expect_token("an algorithm")?, "algorithm", u32::from(u8::MAX))?;
    wire.extend([number, algorithm].map(|number| u8::try_from(number).unwrap_or(u8::MAX)));
    let gateway = tokens.expect_token("a gateway")?;
    let invalid = || {
        let text = format!(
            "`{}` is not a valid gateway of type {number}",
            token::abbreviate_token(gateway.raw)
        );
        let hint = "type 0 is `.`, 1 an IPv4 address, 2 an IPv6 address, 3 a name";
        ZoneSyntaxError::new(gateway.offset, text).hint(hint)
    };
    match number {
        0 if gateway.raw == "." => {}
        0 => return Err(invalid()),
        1 => wire.extend(gateway.raw.parse::<Ipv4Addr>().map_err(|_| invalid())?.octets()),
        2 => wire.extend(gateway.raw.parse::<Ipv6Addr>().map_err(|_| invalid())?.octets()),
        _ => wire.extend(token::encode_name(gateway, origin)?),
    }
    // RFC 4025 §2.4: algorithm 0 means that no key is present.
    if algorithm == 0 && tokens.peek().is_none() {
        Ok(())
    } else {
        encode_remaining_base64_tokens(tokens, wire)
    }
}

/// Formats the gateway type, algorithm, gateway and key of an IPSECKEY record.
pub(super) fn format_ipsec_gateway(wire: &[u8]) -> Option<String> {
    let ([gateway_type, algorithm], rest) = wire.split_first_chunk::<2>()?;
    let (gateway, key) = match gateway_type {
        0 => (".".to_owned(), rest),
        1 => {
            let (octets, key) = rest.split_first_chunk::<4>()?;
            (Ipv4Addr::from(*octets).to_string(), key)
        }
        2 => {
            let (octets, key) = rest.split_first_chunk::<16>()?;
            (Ipv6Addr::from(*octets).to_string(), key)
        }
        3 => {
            let (name, key) = wire::split_off_leading_name(rest)?;
            (token::format_name(&name), key)
        }
        _ => return None,
    };
    let text = format!("{gateway_type} {algorithm} {gateway} {}", STANDARD.encode(key));
    Some(text.trim_end().to_owned())
}

/// Parses and appends a 64-bit value written as four colon-separated hexadecimal groups (RFC 6742 §2.1.2).
pub(super) fn encode_locator(
    token: ZoneToken<'_>,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let group = |text: &str| {
        let is_group = (1..=4).contains(&text.len()) && !text.starts_with('+');
        if is_group { u16::from_str_radix(text, 16).ok() } else { None }
    };
    let groups: Option<Vec<u16>> = token.raw.split(':').map(group).collect();
    let groups = groups.filter(|groups| groups.len() == 4).ok_or_else(|| {
        token
            .error("is not a valid locator")
            .hint("write four groups, such as `2001:db8:1140:1000`")
    })?;
    wire.extend(groups.into_iter().flat_map(u16::to_be_bytes));
    Ok(())
}

/// Formats a 64-bit value as four colon-separated hexadecimal groups.
pub(super) fn format_locator(wire: &[u8]) -> String {
    let (groups, _) = wire.as_chunks::<2>();
    let groups = groups.iter().map(|group| format!("{:04x}", u16::from_be_bytes(*group)));
    groups.collect::<Vec<_>>().join(":")
}

/// Parses and appends an NSAP address: `0x` followed by hexadecimal digits, with optional dots (RFC
/// 1706 §7).
pub(super) fn encode_nsap(token: ZoneToken<'_>, wire: &mut Vec<u8>) -> Result<(), ZoneSyntaxError> {
    let digits = token.raw.strip_prefix("0x").or_else(|| token.raw.strip_prefix("0X"));
    let invalid = || {
        token.error("is not a valid OSI address").hint("write `0x` and pairs of hexadecimal digits")
    };
    let digits = digits.filter(|digits| !digits.is_empty()).ok_or_else(invalid)?;
    let digits: Vec<u8> = digits.bytes().filter(|digit| *digit != b'.').collect();
    wire.extend(HEXUPPER_PERMISSIVE.decode(&digits).map_err(|_| invalid())?);
    Ok(())
}

pub(super) fn format_nsap(wire: &[u8]) -> String {
    format!("0x{}", HEXUPPER_PERMISSIVE.encode(wire))
}

/// Parses and appends the protocol and port bitmap of a WKS record (RFC 1035 §3.4.2).
pub(super) fn encode_wks_services(
    tokens: &mut TokenCursor<'_, '_>,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    wire.push(
        u8::try_from(parse_number_or_mnemonic(tokens.expect_token("a protocol")?, PROTOCOLS, 255)?)
            .unwrap_or(0),
    );
    let mut ports = BTreeSet::new();
    while let Some(token) = tokens.next() {
        ports.insert(parse_number_or_mnemonic(token, SERVICES, u32::from(u16::MAX))?);
    }
    append_bitmap(&ports, wire);
    Ok(())
}

/// Formats the protocol and ports of a WKS record as numbers.
pub(super) fn format_wks_services(wire: &[u8]) -> Option<String> {
    let (protocol, bits) = wire.split_first()?;
    let ports = indexes_of_set_bits(bits).map(|port| format!(" {port}"));
    Some(protocol.to_string() + &ports.collect::<String>())
}

/// Parses and appends the type bitmap of an NXT record (obsoleted by RFC 3755).
pub(super) fn encode_nxt_bitmap(
    tokens: &mut TokenCursor<'_, '_>,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let mut codes = BTreeSet::new();
    while let Some(token) = tokens.next() {
        // RFC 2535 §5.2: an NXT bitmap can only represent types below 128.
        let type_code = layout::parse_type_code(token.raw).filter(|type_code| *type_code < 128);
        codes.insert(type_code.ok_or_else(|| token.error("is not a type that NXT supports"))?);
    }
    append_bitmap(&codes, wire);
    Ok(())
}

/// Formats the type bitmap of an NXT record as mnemonics.
pub(super) fn format_nxt_bitmap(wire: &[u8]) -> String {
    indexes_of_set_bits(wire).map(layout::format_type_code).collect::<Vec<_>>().join(" ")
}

/// Appends a bitmap in which the bit of each number is set, most significant bit first.
pub(super) fn append_bitmap(numbers: &BTreeSet<u16>, wire: &mut Vec<u8>) {
    let start = wire.len();
    for number in numbers {
        wire.resize(start + usize::from(number / 8) + 1, 0);
        if let Some(last) = wire.last_mut() {
            *last |= 0x80 >> (number % 8);
        }
    }
}

/// Iterates over the indexes of the set bits, most significant bit first.
fn indexes_of_set_bits(wire: &[u8]) -> impl Iterator<Item = u16> {
    wire.iter().zip((0_u16..).step_by(8)).flat_map(|(octet, low)| {
        (0..8_u16).filter(move |bit| octet & (0x80 >> bit) != 0).map(move |bit| low + bit)
    })
}

/// Parses one of `mnemonics`, or a number up to `max`.
fn parse_number_or_mnemonic(
    token: ZoneToken<'_>,
    mnemonics: &[(&str, u16)],
    max: u32,
) -> Result<u16, ZoneSyntaxError> {
    if let Some((_, number)) =
        mnemonics.iter().find(|(name, _)| name.eq_ignore_ascii_case(token.raw))
    {
        return Ok(*number);
    }
    let number = token::parse_number(token, "protocol or port", max)?;
    Ok(u16::try_from(number).unwrap_or(u16::MAX))
}

const PROTOCOLS: &[(&str, u16)] = &[("tcp", 6), ("udp", 17)];

/// The service names and ports that a WKS record may use. The list is historical, since RFC 1123 §2.2
/// deprecated WKS.
const SERVICES: &[(&str, u16)] = &[
    ("ftp-data", 20),
    ("ftp", 21),
    ("ssh", 22),
    ("telnet", 23),
    ("smtp", 25),
    ("time", 37),
    ("nameserver", 42),
    ("whois", 43),
    ("nicname", 43),
    ("domain", 53),
    ("bootps", 67),
    ("tftp", 69),
    ("gopher", 70),
    ("finger", 79),
    ("http", 80),
    ("www", 80),
    ("kerberos", 88),
    ("pop2", 109),
    ("pop3", 110),
    ("sunrpc", 111),
    ("auth", 113),
    ("nntp", 119),
    ("ntp", 123),
    ("imap", 143),
    ("imap2", 143),
    ("snmp", 161),
    ("irc", 194),
    ("ldap", 389),
    ("https", 443),
];
