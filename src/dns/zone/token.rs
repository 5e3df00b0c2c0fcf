//! Parses zone file tokens as names, strings, numbers and durations, and formats names and strings.

use std::fmt::Write;

use hickory_proto::rr::Name;
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};
use lictor_base::model::number::Ttl;

use crate::zone::lexer::{ZoneSyntaxError, ZoneToken};

/// Parses a domain name (RFC 1035 §5.1). `@` is the origin, and a name without a trailing dot is
/// relative to it.
pub(super) fn parse_name(
    token: ZoneToken<'_>,
    origin: Option<&Name>,
) -> Result<Name, ZoneSyntaxError> {
    let wire = encode_name(token, origin)?;
    Name::read(&mut BinDecoder::new(&wire))
        .map_err(|_| invalid_name_error(token, "it has more than 255 bytes"))
}

/// Parses a domain name into uncompressed wire format.
pub(super) fn encode_name(
    token: ZoneToken<'_>,
    origin: Option<&Name>,
) -> Result<Vec<u8>, ZoneSyntaxError> {
    let is_origin = token.raw == "@" && !token.is_quoted;
    let mut wire = Vec::with_capacity(NAME_BYTES_MAX);
    let mut is_absolute = token.raw == ".";
    if !is_origin && !is_absolute {
        is_absolute = append_wire_labels(token, &mut wire)?;
    }
    if !is_absolute {
        let origin = origin.ok_or_else(|| {
            let hint = "end it with a dot, or write `$ORIGIN` before it";
            token.error("is relative, and there is no origin").hint(hint)
        })?;
        for label in origin {
            wire.push(u8::try_from(label.len()).unwrap_or(0));
            wire.extend(label);
        }
    }
    wire.push(0);
    if NAME_BYTES_MAX < wire.len() {
        return Err(invalid_name_error(token, "it has more than 255 bytes"));
    }
    Ok(wire)
}

/// Appends the token's labels, each with a length prefix. Returns whether the token ends with a
/// dot.
fn append_wire_labels(token: ZoneToken<'_>, wire: &mut Vec<u8>) -> Result<bool, ZoneSyntaxError> {
    let mut start = 0;
    let mut is_absolute = false;
    wire.push(0);
    for ch in TokenBytes::new(token) {
        let ch = ch?;
        if is_absolute {
            start = wire.len();
            wire.push(0);
        }
        is_absolute = ch.is_unescaped(b'.');
        if is_absolute {
            validate_and_write_label_length(token, start, wire)?;
            continue;
        }
        wire.push(ch.byte);
        if NAME_BYTES_MAX < wire.len() {
            let is_long_label = LABEL_BYTES_MAX + 1 < wire.len() - start;
            let what =
                if is_long_label { "a label has more than 63" } else { "it has more than 255" };
            return Err(invalid_name_error(token, &format!("{what} bytes")));
        }
    }
    if !is_absolute {
        validate_and_write_label_length(token, start, wire)?;
    }
    Ok(is_absolute)
}

/// Validates the label at `start` and fills in its length byte.
fn validate_and_write_label_length(
    token: ZoneToken<'_>,
    start: usize,
    wire: &mut [u8],
) -> Result<(), ZoneSyntaxError> {
    let length = wire.len() - start - 1;
    if length == 0 {
        return Err(invalid_name_error(token, "a label is empty"));
    }
    if LABEL_BYTES_MAX < length {
        return Err(invalid_name_error(token, "a label has more than 63 bytes"));
    }
    if let Some(length_byte) = wire.get_mut(start) {
        *length_byte = u8::try_from(length).unwrap_or(0);
    }
    Ok(())
}

/// Parses a character string of at most `bytes_max` bytes, decoding escapes.
pub(super) fn parse_string(
    token: ZoneToken<'_>,
    bytes_max: usize,
) -> Result<Vec<u8>, ZoneSyntaxError> {
    let mut bytes = Vec::new();
    for ch in TokenBytes::new(token) {
        let ch = ch?;
        if ch.is_unescaped(b'"') {
            let text = format!("a quote in the middle of `{}`", abbreviate_token(token.raw));
            return Err(
                ZoneSyntaxError::new(token.offset, text).hint("put quotes around the whole string")
            );
        }
        bytes.push(ch.byte);
        if bytes_max < bytes.len() {
            let text = format!("a string of more than {bytes_max} bytes");
            let error = ZoneSyntaxError::new(token.offset, text);
            return Err(match bytes_max {
                255 => error.hint("split it into several strings: `\"…\" \"…\"`"),
                _ => error,
            });
        }
    }
    Ok(bytes)
}

/// Parses a decimal number in `0..=max`. `what` names the field in the error message.
pub(super) fn parse_number(
    token: ZoneToken<'_>,
    what: &str,
    max: u32,
) -> Result<u32, ZoneSyntaxError> {
    let is_digits = !token.raw.is_empty() && token.raw.bytes().all(|byte| byte.is_ascii_digit());
    let number = token.raw.parse::<u32>().ok().filter(|number| is_digits && *number <= max);
    number.ok_or_else(|| {
        let text =
            format!("{what} `{}` is not a number from 0 to {max}", abbreviate_token(token.raw));
        ZoneSyntaxError::new(token.offset, text)
    })
}

/// Parses a duration such as `3600` or `1h30m` into seconds. The units are `w`, `d`, `h`, `m` and
/// `s`.
pub(super) fn parse_seconds(
    token: ZoneToken<'_>,
    what: &str,
    max: u32,
) -> Result<u32, ZoneSyntaxError> {
    let invalid = || {
        let text = format!(
            "{what} `{}` is not a duration from 0 to {max} seconds",
            abbreviate_token(token.raw)
        );
        ZoneSyntaxError::new(token.offset, text).hint("write seconds, or `1w2d3h4m5s`")
    };
    let mut total = 0_u32;
    let mut part: Option<u32> = None;
    for ch in token.raw.bytes() {
        if ch.is_ascii_digit() {
            let tens = part.unwrap_or(0).checked_mul(10).ok_or_else(invalid)?;
            part = Some(tens.checked_add(u32::from(ch - b'0')).ok_or_else(invalid)?);
            continue;
        }
        let unit = match ch.to_ascii_lowercase() {
            b's' => 1,
            b'm' => 60,
            b'h' => 3_600,
            b'd' => 86_400,
            b'w' => 604_800,
            _ => return Err(invalid()),
        };
        let seconds = part.take().and_then(|part| part.checked_mul(unit)).ok_or_else(invalid)?;
        total = total.checked_add(seconds).ok_or_else(invalid)?;
    }
    let is_empty = token.raw.is_empty();
    let total = total.checked_add(part.unwrap_or(0)).filter(|total| *total <= max && !is_empty);
    total.ok_or_else(invalid)
}

/// Parses a TTL, without enforcing the maximum of RFC 2181 §8.
pub(super) fn parse_ttl(token: ZoneToken<'_>) -> Result<Ttl, ZoneSyntaxError> {
    parse_seconds(token, "TTL", u32::MAX).map(Ttl)
}

/// Escapes and truncates a token for use in an error message.
pub(super) fn abbreviate_token(raw: &str) -> String {
    let mut abbreviated: String =
        raw.chars().take(ABBREVIATED_CHARS_MAX).flat_map(char::escape_debug).collect();
    if raw.chars().nth(ABBREVIATED_CHARS_MAX).is_some() {
        abbreviated.push('…');
    }
    abbreviated
}

/// Formats labels in the same way as [`format_name`].
pub(super) fn format_labels<'l>(labels: impl Iterator<Item = &'l [u8]>) -> String {
    let mut text = String::new();
    for label in labels {
        for byte in label {
            let _ = match byte {
                b'.' | b'\\' | b'"' | b'(' | b')' | b';' | b'@' | b'$' => {
                    write!(text, "\\{}", char::from(*byte))
                }
                b'!'..=b'~' => write!(text, "{}", char::from(*byte)),
                _ => write!(text, "\\{byte:03}"),
            };
        }
        text.push('.');
    }
    if text.is_empty() { ".".to_owned() } else { text }
}

/// Formats a name as in a zone file, with a trailing dot and special characters escaped.
#[must_use]
pub fn format_name(name: &Name) -> String {
    format_labels(name.iter())
}

/// Formats a string in quotes, with special characters escaped.
pub(super) fn quote_string(bytes: &[u8]) -> String {
    let mut text = String::from("\"");
    for byte in bytes {
        let _ = match byte {
            b'"' | b'\\' => write!(text, "\\{}", char::from(*byte)),
            b' '..=b'~' => write!(text, "{}", char::from(*byte)),
            _ => write!(text, "\\{byte:03}"),
        };
    }
    text.push('"');
    text
}

fn invalid_name_error(token: ZoneToken<'_>, reason: &str) -> ZoneSyntaxError {
    ZoneSyntaxError::new(
        token.offset,
        format!("`{}` is not a valid name: {reason}", abbreviate_token(token.raw)),
    )
}

/// One decoded byte of a token.
#[derive(Clone, Copy)]
struct TokenByte {
    byte: u8,
    /// Whether the byte came from a backslash escape.
    is_escaped: bool,
}

impl TokenByte {
    fn is_unescaped(self, byte: u8) -> bool {
        self.byte == byte && !self.is_escaped
    }
}

/// Iterates over the bytes of a token, decoding `\X` and decimal `\DDD` escapes.
struct TokenBytes<'t> {
    rest: &'t [u8],
    /// The token's byte offset in the source, for error messages.
    offset: u32,
}

impl<'t> TokenBytes<'t> {
    fn new(token: ZoneToken<'t>) -> Self {
        Self { rest: token.raw.as_bytes(), offset: token.offset }
    }
}

impl Iterator for TokenBytes<'_> {
    type Item = Result<TokenByte, ZoneSyntaxError>;

    fn next(&mut self) -> Option<Self::Item> {
        let (&first, rest) = self.rest.split_first()?;
        self.rest = rest;
        if first != b'\\' {
            return Some(Ok(TokenByte { byte: first, is_escaped: false }));
        }
        let invalid = || {
            let error = ZoneSyntaxError::new(self.offset, "invalid escape sequence");
            error.hint("write `\\` and three digits from 000 to 255, or one other character")
        };
        let Some((&second, rest)) = self.rest.split_first() else { return Some(Err(invalid())) };
        if !second.is_ascii_digit() {
            self.rest = rest;
            return Some(Ok(TokenByte { byte: second, is_escaped: true }));
        }
        let digits = self.rest.get(..3).and_then(|digits| std::str::from_utf8(digits).ok());
        let digits = digits.filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
        let byte = digits.and_then(|text| text.parse::<u8>().ok());
        let Some(byte) = byte else { return Some(Err(invalid())) };
        self.rest = self.rest.get(3..).unwrap_or_default();
        Some(Ok(TokenByte { byte, is_escaped: true }))
    }
}

/// Maximum label length (RFC 1035 §2.3.4).
const LABEL_BYTES_MAX: usize = 63;

/// Maximum length of a name in wire format (RFC 1035 §2.3.4).
const NAME_BYTES_MAX: usize = 255;

/// Maximum number of characters of a token quoted in an error message.
const ABBREVIATED_CHARS_MAX: usize = 64;
