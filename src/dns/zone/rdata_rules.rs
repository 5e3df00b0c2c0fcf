//! Checks record data against the type-specific rules that secondaries enforce.
//!
//! BIND and Knot validate more than the field layout, and reject a whole zone if one record is
//! invalid. A dynamic update must therefore not add such a record.

use crate::zone::layout::RdataField as F;
use crate::zone::naptr_regexp::is_valid_naptr_regexp;
use crate::zone::{loc, svc_params, wire};

/// Returns whether data accepted by [`decode_rdata`](crate::zone::decode_rdata) also satisfies the
/// semantic rules of its type.
#[must_use]
pub fn is_valid_rdata(type_code: u16, wire: &[u8]) -> bool {
    let is_digits = |text: &[u8]| text.iter().all(u8::is_ascii_digit);
    match (type_code, wire) {
        (CAA, [_, length, rest @ ..]) => {
            rest.iter().take(usize::from(*length)).all(u8::is_ascii_alphanumeric)
        }
        (SVCB | HTTPS, [_, _, rest @ ..]) => wire::split_off_leading_name(rest)
            .is_some_and(|(_, rest)| svc_params::are_valid_svc_params(rest)),
        (NAPTR, [_, _, _, _, strings @ ..]) => {
            third_character_string(strings).is_some_and(is_valid_naptr_regexp)
        }
        (SSHFP, [_, hash, digest @ ..]) => {
            has_valid_digest_length(*hash, digest, &[(1, 20), (2, 32)])
        }
        (DS | CDS | TA | DLV, [_, _, _, hash, digest @ ..]) => {
            has_valid_digest_length(*hash, digest, &[(1, 20), (2, 32), (4, 48)])
        }
        (ZONEMD, [_, _, _, _, _, hash, digest @ ..]) => {
            12 <= digest.len() && has_valid_digest_length(*hash, digest, &[(1, 48), (2, 64)])
        }
        // Reject a KEY whose flags mean "no key" (RFC 2535 §3.1.2), and a SIG(0), which signs a
        // message (RFC 2931 §3).
        (KEY, [0xC0..=0xFF, ..]) | (SIG, [0, 0, ..]) => false,
        // RFC 4034 §A.1.1: the key of a private algorithm (253) begins with a domain name.
        (KEY | DNSKEY | CDNSKEY, [_, _, _, algorithm, key @ ..])
        | (RKEY, [0, 0, _, algorithm, key @ ..]) => {
            !key.is_empty() && (*algorithm != 253 || wire::split_off_leading_name(key).is_some())
        }
        // A LOC size or precision of 0 must have an exponent of 0.
        (LOC, [0, rest @ ..]) => {
            loc::format_loc(wire).is_some() && !rest.iter().take(3).any(|it| (1..16).contains(it))
        }
        (APL, _) => is_valid_apl(wire),
        (IPSECKEY, [_, gateway_type, 1..=255, rest @ ..]) => {
            skip_gateway(*gateway_type, rest).is_some_and(|key| !key.is_empty())
        }
        (AMTRELAY, [_, gateway_type, rest @ ..]) => {
            3 < gateway_type & 0x7F
                || skip_gateway(gateway_type & 0x7F, rest).is_some_and(<[u8]>::is_empty)
        }
        (HIP, [tag @ 1..=255, _, high, low, rest @ ..]) => {
            let key = usize::from(u16::from_be_bytes([*high, *low]));
            let servers = rest.get(usize::from(*tag) + key..);
            0 < key && servers.is_some_and(|names| wire::consists_of_repeated_field(F::Name, names))
        }
        (A6, [prefix @ 0..=128, rest @ ..]) => is_valid_a6(*prefix, rest),
        // A bitmap must not end with a zero byte.
        (WKS, [_, _, _, _, _, bits @ ..]) => bits.len() <= 8_192 && bits.last() != Some(&0),
        (CSYNC, [_, _, _, _, _, _, windows @ ..]) => bitmap_has_no_trailing_zeros(windows),
        (NXT, _) => wire::split_off_leading_name(wire).is_some_and(|(_, bits)| {
            bits.len() <= 16 && bits.last() != Some(&0) && bits.first() < Some(&0x80)
        }),
        (X25, [4..=255, address @ ..]) | (ATMA, [1, address @ ..]) => {
            !address.is_empty() && is_digits(address)
        }
        (ISDN, _) => third_character_string(wire).is_none(),
        // Each of these types has a match arm above for its valid forms, so data that reaches this
        // arm is malformed.
        (A6 | AMTRELAY | HIP | IPSECKEY | LOC | RKEY | TA | X25, _) => false,
        _ => rdata_fields_of_rare_type(type_code)
            .is_none_or(|fields| wire::matches_layout(fields, wire)),
    }
}

/// Finds the domain names in the RDATA of types that `layout::LAYOUTS` cannot describe or does not
/// list, such as IPSECKEY, A6 and HIP. Returns a byte offset and the sequence of fields that starts
/// there and contains all the names.
pub(super) fn locate_embedded_names(type_code: u16, wire: &[u8]) -> Option<(usize, Vec<F>)> {
    match (type_code, wire) {
        (IPSECKEY, [_, 3, ..]) => Some((3, vec![F::Name])),
        (AMTRELAY, [_, 3 | 0x83, ..]) => Some((2, vec![F::Name])),
        (A6, [prefix @ 1..=128, ..]) => Some((1 + usize::from(16 - prefix / 8), vec![F::Name])),
        (HIP, [tag, _, high, low, ..]) => {
            let offset = 4 + usize::from(*tag) + usize::from(u16::from_be_bytes([*high, *low]));
            // A HIP record ends with any number of rendezvous server names. Each takes at least one
            // byte, so listing one name field per remaining byte is enough.
            Some((offset, vec![F::Name; wire.len().saturating_sub(offset)]))
        }
        _ => rdata_fields_of_rare_type(type_code).map(|fields| (0, fields.to_vec())),
    }
}

/// Returns the RDATA fields of a rare type that zone files can only give in the generic `\#`
/// format. The fields are needed to reject data that a BIND secondary would reject.
fn rdata_fields_of_rare_type(type_code: u16) -> Option<&'static [F]> {
    Some(match type_code {
        NSAP_PTR => &[F::Name],
        GPOS => &[F::String, F::String, F::String],
        NULL | EID | NIMLOC | HHIT | BRID => &[F::Hex],
        ATMA => &[F::U8("format"), F::Hex],
        SINK => &[F::U8("meaning"), F::U8("coding"), F::U8("subcoding"), F::Text],
        NINFO | RESINFO | WALLET => &[F::Strings],
        TALINK => &[F::Name, F::Name],
        DSYNC => &[F::Type, F::U8("scheme"), F::U16("port"), F::Name],
        DOA => &[F::U32("enterprise"), F::U32("type"), F::U8("location"), F::String, F::Text],
        _ => return None,
    })
}

/// Checks the length of a digest. `lengths` maps known hash algorithms to lengths; other algorithms
/// accept any non-empty digest.
fn has_valid_digest_length(hash: u8, digest: &[u8], lengths: &[(u8, usize)]) -> bool {
    !digest.is_empty() && lengths.iter().all(|it| it.0 != hash || it.1 == digest.len())
}

fn third_character_string(wire: &[u8]) -> Option<&[u8]> {
    let (length, rest) =
        wire::skip_field(F::String, wire::skip_field(F::String, wire)?)?.split_first()?;
    rest.get(..usize::from(*length))
}

/// Checks that no prefix is longer than its address and that no address has trailing zero bytes
/// (RFC 3123 §4).
fn is_valid_apl(mut wire: &[u8]) -> bool {
    while let [_, family, bits, count, rest @ ..] = wire {
        let Some((address, rest)) = rest.split_at_checked(usize::from(count & 0x7F)) else { break };
        if address.last() == Some(&0) || *bits > if *family == 1 { 32 } else { 128 } {
            break;
        }
        wire = rest;
    }
    wire.is_empty()
}

/// Skips the gateway of an IPSECKEY record (RFC 4025 §2.3) or the relay of an AMTRELAY record (RFC
/// 8777 §4.2.3).
fn skip_gateway(gateway_type: u8, wire: &[u8]) -> Option<&[u8]> {
    match gateway_type {
        0 => Some(wire),
        1 => wire::skip_field(F::Ipv4, wire),
        2 => wire::skip_field(F::Ipv6, wire),
        _ => wire::skip_field(F::Name, wire),
    }
}

/// Checks the address suffix of an A6 record and, if `prefix` is nonzero, the prefix name after it
/// (RFC 2874 §3.1.1).
fn is_valid_a6(prefix: u8, wire: &[u8]) -> bool {
    wire.split_at_checked(usize::from(16 - prefix / 8)).is_some_and(|(suffix, name)| {
        suffix.first().is_none_or(|first| u32::from(prefix % 8) <= first.leading_zeros())
            && wire::matches_layout(if prefix == 0 { &[] } else { &[F::Name] }, name)
    })
}

/// Returns whether every window of a type bitmap ends with a nonzero byte (RFC 4034 §4.1.2).
fn bitmap_has_no_trailing_zeros(mut windows: &[u8]) -> bool {
    while let [_, length, rest @ ..] = windows
        && let Some(([.., 1..=255], rest)) = rest.split_at_checked(usize::from(*length))
    {
        windows = rest;
    }
    windows.is_empty()
}

const NULL: u16 = 10;
const WKS: u16 = 11;
const X25: u16 = 19;
const ISDN: u16 = 20;
const NSAP_PTR: u16 = 23;
const SIG: u16 = 24;
const KEY: u16 = 25;
const GPOS: u16 = 27;
const LOC: u16 = 29;
const NXT: u16 = 30;
const EID: u16 = 31;
const NIMLOC: u16 = 32;
const ATMA: u16 = 34;
const NAPTR: u16 = 35;
const A6: u16 = 38;
const SINK: u16 = 40;
const APL: u16 = 42;
const DS: u16 = 43;
const SSHFP: u16 = 44;
const IPSECKEY: u16 = 45;
const DNSKEY: u16 = 48;
const HIP: u16 = 55;
const NINFO: u16 = 56;
const RKEY: u16 = 57;
const TALINK: u16 = 58;
const CDS: u16 = 59;
const CDNSKEY: u16 = 60;
const CSYNC: u16 = 62;
const ZONEMD: u16 = 63;
const SVCB: u16 = 64;
const HTTPS: u16 = 65;
const DSYNC: u16 = 66;
const HHIT: u16 = 67;
const BRID: u16 = 68;
const CAA: u16 = 257;
const DOA: u16 = 259;
const AMTRELAY: u16 = 260;
const RESINFO: u16 = 261;
const WALLET: u16 = 262;
const TA: u16 = 32_768;
const DLV: u16 = 32_769;
