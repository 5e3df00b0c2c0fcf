//! Parses and formats LOC records (RFC 1876): latitude, longitude, altitude, size and precision.

use crate::zone::field::TokenCursor;
use crate::zone::lexer::{ZoneSyntaxError, ZoneToken};
use crate::zone::token;

/// Parses a LOC record and appends its 16 bytes.
pub(super) fn encode_loc(
    tokens: &mut TokenCursor<'_, '_>,
    wire: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let latitude = parse_angle(tokens, "latitude", 90, ["N", "S"])?;
    let longitude = parse_angle(tokens, "longitude", 180, ["E", "W"])?;
    let altitude = parse_altitude(tokens.expect_token("an altitude")?)?;
    // RFC 1876 §3: size, horizontal precision and vertical precision default to 1 m, 10,000 m and
    // 10 m.
    let mut sizes = [0x12, 0x16, 0x13];
    for size in &mut sizes {
        match tokens.next() {
            Some(token) => *size = parse_size_or_precision(token)?,
            None => break,
        }
    }
    // RFC 1876 §2: the version field is 0.
    wire.push(0);
    wire.extend(sizes);
    wire.extend(latitude.to_be_bytes());
    wire.extend(longitude.to_be_bytes());
    wire.extend(altitude.to_be_bytes());
    Ok(())
}

/// Formats LOC data as text. Returns `None` if it is malformed or its version is not 0.
pub(super) fn format_loc(bytes: &[u8]) -> Option<String> {
    let [0, sizes @ .., _, _, _, _, _, _, _, _, _, _, _, _] = bytes else { return None };
    let (coordinates, _) = bytes.get(4..)?.as_chunks::<4>();
    let [latitude, longitude, altitude] = coordinates else { return None };
    let latitude = format_angle(u32::from_be_bytes(*latitude), 90, ["N", "S"])?;
    let longitude = format_angle(u32::from_be_bytes(*longitude), 180, ["E", "W"])?;
    let altitude = u64::from(u32::from_be_bytes(*altitude));
    let sign = if altitude < SEA_LEVEL { "-" } else { "" };
    let metres = altitude.abs_diff(SEA_LEVEL) / 100;
    let part = altitude.abs_diff(SEA_LEVEL) % 100;
    let sizes: Option<Vec<String>> =
        sizes.iter().map(|size| format_size_or_precision(*size)).collect();
    let sizes = sizes?.join(" ");
    Some(format!("{latitude} {longitude} {sign}{metres}.{part:02}m {sizes}"))
}

fn format_angle(angle: u32, degrees_max: u32, [positive, negative]: [&str; 2]) -> Option<String> {
    let total = angle.abs_diff(ANGLE_ZERO);
    let direction = if angle < ANGLE_ZERO { negative } else { positive };
    let degrees = total / DEGREE;
    let minutes = total / 60_000 % 60;
    let seconds = total / 1_000 % 60;
    let thousandths = total % 1_000;
    (total <= degrees_max * DEGREE)
        .then(|| format!("{degrees} {minutes} {seconds}.{thousandths:03} {direction}"))
}

/// Formats a size or precision in metres, with two decimals if it has a fractional part.
fn format_size_or_precision(size: u8) -> Option<String> {
    let digit = u64::from(size >> 4);
    let power = u32::from(size & 0xF);
    // RFC 1876 §2: the base and the exponent must each be in 0..=9.
    let is_size = digit <= 9 && power <= 9;
    let centimetres = digit * 10_u64.checked_pow(power)?;
    let metres = centimetres / 100;
    let part = centimetres % 100;
    let text = if part == 0 { format!("{metres}m") } else { format!("{metres}.{part:02}m") };
    is_size.then_some(text)
}

/// Parses degrees, optional minutes and seconds, and a compass direction. Returns thousandths of an
/// arcsecond, offset by 2^31.
fn parse_angle(
    tokens: &mut TokenCursor<'_, '_>,
    field_name: &str,
    degrees_max: u32,
    [positive, negative]: [&str; 2],
) -> Result<u32, ZoneSyntaxError> {
    let first = tokens.expect_token(field_name)?;
    let mut total = token::parse_number(first, field_name, degrees_max)? * DEGREE;
    let mut unit = 60_000;
    loop {
        let token = tokens.expect_token("a direction")?;
        if token.raw.eq_ignore_ascii_case(positive) || token.raw.eq_ignore_ascii_case(negative) {
            if degrees_max * DEGREE < total {
                return Err(ZoneSyntaxError::new(
                    first.offset,
                    format!("{field_name} of more than {degrees_max} degrees"),
                ));
            }
            let is_positive = token.raw.eq_ignore_ascii_case(positive);
            return Ok(if is_positive { ANGLE_ZERO + total } else { ANGLE_ZERO - total });
        }
        let invalid = || {
            let text =
                format!("`{}` is not valid in a {field_name}", token::abbreviate_token(token.raw));
            let hint =
                format!("write degrees, minutes, seconds, then `{positive}` or `{negative}`");
            ZoneSyntaxError::new(token.offset, text).hint(hint)
        };
        let part = match unit {
            60_000 => token::parse_number(token, "minutes", 59).map_err(|_| invalid())? * unit,
            1_000 => {
                let part = parse_fixed_point(token.raw, 3).filter(|part| *part < 60_000);
                part.and_then(|part| u32::try_from(part).ok()).ok_or_else(invalid)?
            }
            _ => return Err(invalid()),
        };
        total += part;
        unit = if unit == 60_000 { 1_000 } else { 0 };
    }
}

/// Parses an altitude in metres. Returns centimetres above a base 100,000 m below sea level.
fn parse_altitude(token: ZoneToken<'_>) -> Result<u32, ZoneSyntaxError> {
    let metres = token.raw.strip_suffix(['m', 'M']).unwrap_or(token.raw);
    let altitude = match metres.strip_prefix('-') {
        Some(depth) => parse_fixed_point(depth, 2).and_then(|depth| SEA_LEVEL.checked_sub(depth)),
        None => parse_fixed_point(metres, 2).and_then(|height| SEA_LEVEL.checked_add(height)),
    };
    altitude.and_then(|altitude| u32::try_from(altitude).ok()).ok_or_else(|| {
        token.error("is not a valid altitude").hint("write metres from -100000.00 to 42849672.95")
    })
}

/// Parses a size in metres. Returns centimetres encoded as a digit (high nibble) and a power of ten
/// (low nibble).
fn parse_size_or_precision(token: ZoneToken<'_>) -> Result<u8, ZoneSyntaxError> {
    let metres = token.raw.strip_suffix(['m', 'M']).unwrap_or(token.raw);
    let centimetres = parse_fixed_point(metres, 2).filter(|centimetres| *centimetres <= SIZE_MAX);
    let mut digit = centimetres.ok_or_else(|| {
        token.error("is not a valid size").hint("write metres from 0 to 90000000.00")
    })?;
    let mut power = 0_u8;
    while 9 < digit {
        digit /= 10;
        power += 1;
    }
    Ok(u8::try_from(digit).unwrap_or(9) << 4 | power)
}

/// Parses a decimal number with at most `digits` fractional digits, and scales it by 10^`digits`.
fn parse_fixed_point(text: &str, digits: usize) -> Option<u64> {
    let (whole, part) = text.split_once('.').unwrap_or((text, ""));
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty() || digits < part.len() || !is_number(whole) || !is_number(part) {
        return None;
    }
    format!("{whole}{part:0<digits$}").parse().ok()
}

/// The encoded angle of the equator and of the prime meridian.
const ANGLE_ZERO: u32 = 1 << 31;

/// One degree in thousandths of an arcsecond.
const DEGREE: u32 = 3_600_000;

/// Sea level in centimetres above the lowest representable altitude.
const SEA_LEVEL: u64 = 10_000_000;

/// Maximum size or precision in centimetres.
const SIZE_MAX: u64 = 9_000_000_000;
