//! Parses and formats the fields of RRSIG, NSEC and NSEC3 records (RFC 4034 §3.2, RFC 5155 §3.3).

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::BASE32_DNSSEC;
use data_encoding::HEXUPPER_PERMISSIVE;
use time::UtcDateTime;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;

use crate::zone::field::TokenCursor;
use crate::zone::lexer::{ZoneSyntaxError, ZoneToken};
use crate::zone::{layout, rare_fields};

/// Parses a record type mnemonic and appends its 16-bit code.
pub(super) fn encode_record_type(
    token: ZoneToken<'_>,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let invalid = || token.error("is not a record type");
    wire.extend(layout::parse_type_code(token.raw).ok_or_else(invalid)?.to_be_bytes());
    Ok(())
}

/// Appends the remaining tokens as a type bitmap, in windows of 256 types (RFC 4034 §4.1.2).
pub(super) fn encode_type_bitmap(
    tokens: &mut TokenCursor<'_, '_>,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let mut windows: BTreeMap<u8, BTreeSet<u16>> = BTreeMap::new();
    while let Some(token) = tokens.next() {
        let type_code = layout::parse_type_code(token.raw)
            .ok_or_else(|| token.error("is not a record type"))?;
        let [window, low] = type_code.to_be_bytes();
        windows.entry(window).or_default().insert(low.into());
    }
    for (window, types) in windows {
        let mut bits = Vec::new();
        rare_fields::append_bitmap(&types, &mut bits);
        wire.push(window);
        append_length_prefixed(&bits, wire);
    }
    Ok(())
}

/// Parses and appends a timestamp, given as `YYYYMMDDHHmmSS` or as seconds since 1970.
pub(super) fn encode_timestamp(
    token: ZoneToken<'_>,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let seconds = match token.raw.len() {
        14 => parse_timestamp(token.raw),
        _ if token.raw.starts_with('+') => None,
        _ => token.raw.parse::<u32>().ok(),
    };
    let seconds = seconds
        .ok_or_else(|| token.error("is not a valid timestamp").hint("write `YYYYMMDDHHmmSS`"))?;
    wire.extend(seconds.to_be_bytes());
    Ok(())
}

fn parse_timestamp(text: &str) -> Option<u32> {
    // A year may have a sign, which this format does not allow.
    let digits = Some(text).filter(|it| it.bytes().all(|byte| byte.is_ascii_digit()))?;
    let seconds = UtcDateTime::parse(digits, TIMESTAMP_FORMAT).ok()?.unix_timestamp();
    // RFC 4034 §3.1.5: the 32-bit timestamp wraps around in 2106.
    u32::try_from(seconds.rem_euclid(1 << 32)).ok()
}

/// Formats seconds since 1970 as `YYYYMMDDHHmmSS`.
pub(super) fn format_timestamp(seconds: u32) -> String {
    let time = UtcDateTime::from_unix_timestamp(seconds.into()).ok();
    time.and_then(|it| it.format(TIMESTAMP_FORMAT).ok()).unwrap_or_else(|| seconds.to_string())
}

const TIMESTAMP_FORMAT: &[BorrowedFormatItem<'_>] =
    format_description!("[year][month][day][hour][minute][second]");

/// Parses a hexadecimal NSEC3 salt and appends it with a length prefix. `-` means an empty salt.
pub(super) fn encode_salt(token: ZoneToken<'_>, wire: &mut Vec<u8>) -> Result<(), ZoneSyntaxError> {
    let salt = match token.raw {
        "-" => Some(Vec::new()),
        digits => HEXUPPER_PERMISSIVE.decode(digits.as_bytes()).ok(),
    };
    let invalid = || token.error("is not a valid salt");
    append_length_prefixed(
        &salt.filter(|salt| !token.raw.is_empty() && salt.len() < 256).ok_or_else(invalid)?,
        wire,
    );
    Ok(())
}

/// Formats a length-prefixed salt in hexadecimal, or as `-` if it is empty.
pub(super) fn format_salt(wire: &[u8]) -> Option<String> {
    let (_, salt) = wire.split_first()?;
    Some(if salt.is_empty() { "-".to_owned() } else { HEXUPPER_PERMISSIVE.encode(salt) })
}

/// Parses a base32 hash and appends it with a length prefix.
pub(super) fn encode_nsec3_hash(
    token: ZoneToken<'_>,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let hash = BASE32_DNSSEC.decode(token.raw.to_ascii_lowercase().as_bytes()).ok();
    let invalid = || token.error("is not a valid hash");
    append_length_prefixed(
        &hash.filter(|hash| (1..256).contains(&hash.len())).ok_or_else(invalid)?,
        wire,
    );
    Ok(())
}

/// Formats a length-prefixed hash in base32.
pub(super) fn format_nsec3_hash(wire: &[u8]) -> Option<String> {
    wire.split_first().map(|(_, hash)| BASE32_DNSSEC.encode(hash))
}

fn append_length_prefixed(bytes: &[u8], wire: &mut Vec<u8>) {
    wire.push(u8::try_from(bytes.len()).unwrap_or(u8::MAX));
    wire.extend(bytes);
}

#[cfg(test)]
mod tests {

    const RRSIG: u16 = 46;

    const NSEC: u16 = 47;

    const NSEC3: u16 = 50;

    const NSEC3PARAM: u16 = 51;

    #[track_caller]
    fn check(type_code: u16, hex: &str, expected: &str) {
        let digits: Vec<u8> = hex.bytes().filter(|byte| *byte != b' ').collect();
        let byte = |pair: &[u8]| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap();
        let wire: Vec<u8> = digits.chunks(2).map(byte).collect();
        assert_eq!(crate::zone::presentation::format_rdata(type_code, &wire), expected);
    }

    #[test]
    fn dnssec_rdata_is_formatted_like_other_tools() {
        check(
            RRSIG,
            "0001 0d 02 00000e10 662c0b00 66000000 3039 076578616d706c6500 aabb",
            "A 13 2 3600 20240426201352 20240324102712 12345 example. qrs=",
        );
        check(NSEC, "0161076578616d706c6500 0006400000000003", "a.example. A RRSIG NSEC");
        check(NSEC, "00", ".");
        check(NSEC, "00 0000", r"\# 3 000000");
        check(
            NSEC3,
            "01 01 000c 04 aabbccdd 14 174eb2409fe28bcb4887a1836f957f0a8425e27b 000140",
            "1 1 12 AABBCCDD 2t7b4g4vsa5smi47k61mv5bv1a22bojr A",
        );
        check(NSEC3PARAM, "01 00 0000 00", "1 0 0 -");
        check(NSEC3PARAM, "01 00 0000 00 00", r"\# 6 010000000000");
        check(RRSIG, "0001", r"\# 2 0001");
    }
}
