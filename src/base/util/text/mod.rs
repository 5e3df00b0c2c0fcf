//! Decodes files and request bodies as UTF-8 or UTF-16, and strips the byte order mark.

use std::borrow::Cow;
use std::sync::Arc;

use crate::util::config_error::SourceLocation;

/// The error for input that cannot be decoded as UTF-8 or UTF-16 text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind}")]
pub struct TextDecodeError {
    /// The part of the input that precedes the error, decoded lossily. It determines the error's
    /// line and column.
    pub before: String,
    pub kind: TextErrorKind,
}

impl TextDecodeError {
    /// Returns the line and column of the error in `source`.
    #[must_use]
    pub fn location(&self, source: &str) -> SourceLocation {
        let line = self.before.split('\n').count();
        let last_line = self.before.rsplit('\n').next().unwrap_or_default();
        SourceLocation {
            source: Arc::from(source),
            line: u32::try_from(line).unwrap_or(u32::MAX),
            column: u32::try_from(last_line.chars().count() + 1).unwrap_or(u32::MAX),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextErrorKind {
    /// The input contains a NUL byte, which text never does.
    #[error("a binary file: it contains a zero byte")]
    NulByte,
    /// The input has invalid UTF-8 sequences, as Latin-1 or Windows-1252 files do.
    #[error("not UTF-8")]
    NotUtf8,
    /// The input has an unpaired surrogate or an odd number of bytes.
    #[error("invalid or truncated UTF-16")]
    InvalidUtf16,
    #[error("UTF-32, which is not supported")]
    Utf32,
}

impl TextErrorKind {
    /// Returns advice on how to fix the input.
    #[must_use]
    pub fn hint(self) -> &'static str {
        match self {
            // A common cause of NUL bytes is PowerShell's `>>`, which appends UTF-16 to a UTF-8
            // file.
            Self::NulByte => {
                "if this is a text file, part of it is UTF-16: save the whole file as UTF-8"
            }
            Self::NotUtf8 | Self::InvalidUtf16 | Self::Utf32 => "save it as UTF-8",
        }
    }
}

/// Decodes bytes as text. UTF-16 is detected by its byte order mark, or by the zero bytes in its
/// first two characters.
///
/// # Errors
/// Returns an error for binary data and unsupported encodings.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextDecodeError> {
    let text = match TextEncoding::detect(bytes) {
        TextEncoding::Utf8 => decode_utf8(bytes)?,
        TextEncoding::Utf16(unit) => Cow::Owned(decode_utf16(bytes, unit)?),
        TextEncoding::Utf32 => {
            return Err(TextDecodeError { before: String::new(), kind: TextErrorKind::Utf32 });
        }
    };
    let text = normalize_line_endings(strip_bom(text));
    match text.split_once('\0') {
        Some((before, _)) => {
            Err(TextDecodeError { before: before.to_owned(), kind: TextErrorKind::NulByte })
        }
        None => Ok(text),
    }
}

/// Decodes bytes as text. If that fails, replaces each invalid UTF-8 byte with U+FFFD, as Go does.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    decode(bytes).unwrap_or_else(|_| {
        let mut text = String::with_capacity(bytes.len());
        for chunk in bytes.utf8_chunks() {
            text.push_str(chunk.valid());
            text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
        }
        strip_bom(Cow::Owned(text))
    })
}

#[derive(Clone, Copy)]
enum TextEncoding {
    Utf8,
    /// UTF-16, with the function that converts two bytes to a code unit in the detected byte order.
    Utf16(fn([u8; 2]) -> u16),
    Utf32,
}

impl TextEncoding {
    fn detect(bytes: &[u8]) -> Self {
        // Without a byte order mark, detect UTF-16 from the zero bytes that ASCII characters have
        // in that encoding: `a\0b\0` is little-endian and `\0a\0b` is big-endian (RFC 4627 §3).
        match bytes {
            [0xff, 0xfe, 0, 0, ..]
            | [0, 0, 0xfe, 0xff, ..]
            | [1..=127, 0, 0, 0, ..]
            | [0, 0, 0, 1..=127, ..] => Self::Utf32,
            [0xff, 0xfe, ..] | [1..=127, 0, 1..=127, 0, ..] => Self::Utf16(u16::from_le_bytes),
            [0xfe, 0xff, ..] | [0, 1..=127, 0, 1..=127, ..] => Self::Utf16(u16::from_be_bytes),
            _ => Self::Utf8,
        }
    }
}

fn decode_utf8(bytes: &[u8]) -> Result<Cow<'_, str>, TextDecodeError> {
    let error = match std::str::from_utf8(bytes) {
        Ok(text) => return Ok(Cow::Borrowed(text)),
        Err(error) => error,
    };
    // Neither UTF-8 text nor legacy encodings such as Latin-1 contain zero bytes, so a zero byte
    // anywhere means that the input is binary.
    let (at, kind) = match bytes.iter().position(|byte| *byte == 0) {
        Some(at) => (at, TextErrorKind::NulByte),
        None => (error.valid_up_to(), TextErrorKind::NotUtf8),
    };
    let mut before =
        strip_bom(String::from_utf8_lossy(bytes.get(..at).unwrap_or_default())).into_owned();
    if !bytes.contains(&b'\n') {
        // Without any `\n`, treat `\r` as the line ending, so that the error has the right line
        // number.
        before = before.replace('\r', "\n");
    }
    Err(TextDecodeError { before, kind })
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextDecodeError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(bytes.len());
    for character in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        let Ok(character) = character else { return Err(invalid_utf16_error(text)) };
        text.push(character);
    }
    if rest.is_empty() { Ok(text) } else { Err(invalid_utf16_error(text)) }
}

fn invalid_utf16_error(before: String) -> TextDecodeError {
    let before = strip_bom(Cow::Owned(before)).into_owned();
    TextDecodeError { before, kind: TextErrorKind::InvalidUtf16 }
}

/// Strips all leading byte order marks. Some programs prepend one even if the text already has one.
fn strip_bom(text: Cow<'_, str>) -> Cow<'_, str> {
    match text {
        Cow::Borrowed(text) => Cow::Borrowed(text.trim_start_matches(BOM)),
        Cow::Owned(text) if text.starts_with(BOM) => {
            Cow::Owned(text.trim_start_matches(BOM).to_owned())
        }
        Cow::Owned(text) => Cow::Owned(text),
    }
}

/// Converts `\r` to `\n` if the text has only classic Mac line endings. Parsers would otherwise see
/// a single line.
fn normalize_line_endings(text: Cow<'_, str>) -> Cow<'_, str> {
    if text.contains('\r') && !text.contains('\n') {
        return Cow::Owned(text.replace('\r', "\n"));
    }
    text
}

/// The byte order mark.
const BOM: char = '\u{feff}';

/// The byte order mark, encoded in UTF-8.
pub const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// Formats bytes as pairs of lowercase hexadecimal digits with `separator` between them.
#[must_use]
pub fn join_hex_pairs(bytes: &[u8], separator: &str) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod tests;
