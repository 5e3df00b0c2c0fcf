//! Words ⇄ bytes of fields that DNSSEC's signatures and denials brought (RFC 4034 §3.2, RFC 5155 §3.3).

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::BASE32_DNSSEC;
use time::{Date, Month, OffsetDateTime, PrimitiveDateTime, Time};

use crate::zone::field::Words;
use crate::zone::lexer::{Trouble, Word};
use crate::zone::{layout, rare, show, word};

/// Adds the number of a type that is written as a word.
pub(super) fn put_type(word: Word<'_>, wire: &mut Vec<u8>) -> Result<(), Trouble> {
    let wrong = || Trouble::new(word.at, format!("`{}` is no type", word::shorten(word.raw)));
    wire.extend(layout::code_of(word.raw).ok_or_else(wrong)?.to_be_bytes());
    Ok(())
}

/// Adds types as bits, in windows of 256 (RFC 4034 §4.1.2).
pub(super) fn put_types(words: &mut Words<'_, '_>, wire: &mut Vec<u8>) -> Result<(), Trouble> {
    let mut windows: BTreeMap<u8, BTreeSet<u16>> = BTreeMap::new();
    while let Some(word) = words.next() {
        let code = layout::code_of(word.raw).ok_or_else(|| {
            Trouble::new(word.at, format!("`{}` is no type", word::shorten(word.raw)))
        })?;
        let [window, low] = code.to_be_bytes();
        windows.entry(window).or_default().insert(low.into());
    }
    for (window, types) in windows {
        let mut bits = Vec::new();
        rare::put_bits(&types, &mut bits);
        wire.push(window);
        put_counted(&bits, wire);
    }
    Ok(())
}

/// Adds a moment: `YYYYMMDDHHmmSS`, or seconds since 1970.
pub(super) fn put_moment(word: Word<'_>, wire: &mut Vec<u8>) -> Result<(), Trouble> {
    let seconds = match word.raw.len() {
        14 => read_moment(word.raw),
        _ => word.raw.parse::<u32>().ok().filter(|_| !word.raw.starts_with('+')),
    };
    let seconds = seconds.ok_or_else(|| {
        let text = format!("`{}` is no moment", word::shorten(word.raw));
        Trouble::new(word.at, text).hint("write `YYYYMMDDHHmmSS`")
    })?;
    wire.extend(seconds.to_be_bytes());
    Ok(())
}

fn read_moment(text: &str) -> Option<u32> {
    let part = |from: usize, to: usize| {
        let digits = text.get(from..to)?;
        digits.parse::<u16>().ok().filter(|_| digits.bytes().all(|digit| digit.is_ascii_digit()))
    };
    let small = |from: usize| part(from, from + 2).and_then(|part| u8::try_from(part).ok());
    let month = Month::try_from(small(4)?).ok()?;
    let date = Date::from_calendar_date(part(0, 4)?.into(), month, small(6)?).ok()?;
    let time = Time::from_hms(small(8)?, small(10)?, small(12)?).ok()?;
    let seconds = PrimitiveDateTime::new(date, time).assume_utc().unix_timestamp();
    // RFC 4034 §3.1.5: beyond 2106 the numbers begin anew.
    u32::try_from(seconds.rem_euclid(1 << 32)).ok()
}

/// What [`put_moment`] wrote, as `YYYYMMDDHHmmSS`.
pub(super) fn show_moment(seconds: u32) -> String {
    let Ok(at) = OffsetDateTime::from_unix_timestamp(seconds.into()) else {
        return seconds.to_string();
    };
    let (year, month, day) = (at.year(), u8::from(at.month()), at.day());
    let (hour, minute, second) = at.to_hms();
    format!("{year:04}{month:02}{day:02}{hour:02}{minute:02}{second:02}")
}

/// Adds a salt in hexadecimal digits with its length before it; `-` is none.
pub(super) fn put_salt(word: Word<'_>, wire: &mut Vec<u8>) -> Result<(), Trouble> {
    let salt = match word.raw {
        "-" => Some(Vec::new()),
        digits => show::unhex(digits.as_bytes()),
    };
    let wrong = || Trouble::new(word.at, format!("`{}` is no salt", word::shorten(word.raw)));
    put_counted(
        &salt.filter(|salt| !word.raw.is_empty() && salt.len() < 256).ok_or_else(wrong)?,
        wire,
    );
    Ok(())
}

/// What [`put_salt`] wrote.
pub(super) fn show_salt(piece: &[u8]) -> Option<String> {
    let (_, salt) = piece.split_first()?;
    Some(if salt.is_empty() { "-".to_owned() } else { show::hex(salt) })
}

/// Adds a hash in base 32 with its length before it.
pub(super) fn put_hash(word: Word<'_>, wire: &mut Vec<u8>) -> Result<(), Trouble> {
    let hash = BASE32_DNSSEC.decode(word.raw.to_ascii_lowercase().as_bytes()).ok();
    let wrong = || Trouble::new(word.at, format!("`{}` is no hash", word::shorten(word.raw)));
    put_counted(&hash.filter(|hash| (1..256).contains(&hash.len())).ok_or_else(wrong)?, wire);
    Ok(())
}

/// What [`put_hash`] wrote.
pub(super) fn show_hash(piece: &[u8]) -> Option<String> {
    piece.split_first().map(|(_, hash)| BASE32_DNSSEC.encode(hash))
}

fn put_counted(bytes: &[u8], wire: &mut Vec<u8>) {
    wire.push(u8::try_from(bytes.len()).unwrap_or(u8::MAX));
    wire.extend(bytes);
}

#[cfg(test)]
mod tests {
    use crate::zone::show;

    const RRSIG: u16 = 46;

    const NSEC: u16 = 47;

    const NSEC3: u16 = 50;

    const NSEC3PARAM: u16 = 51;

    #[track_caller]
    fn check(code: u16, hex: &str, expected: &str) {
        let digits: Vec<u8> = hex.bytes().filter(|byte| *byte != b' ').collect();
        let byte = |pair: &[u8]| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap();
        let wire: Vec<u8> = digits.chunks(2).map(byte).collect();
        assert_eq!(show::show_data(code, &wire), expected);
    }

    #[test]
    fn proofs_are_told_as_other_tools_tell_them() {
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
