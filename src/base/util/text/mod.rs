//! Decodes files and request bodies as UTF-8, or as UTF-16 if they have its byte order mark.

use std::borrow::Cow;
use std::sync::Arc;

use encoding_rs::UTF_8;

use crate::util::config_error::SourceLocation;

/// The error for input that cannot be decoded as UTF-8 or UTF-16 text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind}")]
pub struct TextDecodeError {
    /// The text that precedes the error. It determines the error's line and column.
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
}

impl TextErrorKind {
    /// Returns advice on how to fix the input.
    #[must_use]
    pub fn hint(self) -> &'static str {
        match self {
            // PowerShell's `>>` appends UTF-16 to a UTF-8 file.
            Self::NulByte => {
                "if this is a text file, it contains UTF-32, or UTF-16 without a byte order mark: \
                 save the whole file as UTF-8"
            }
            Self::NotUtf8 | Self::InvalidUtf16 => "save it as UTF-8",
        }
    }
}

/// Decodes a file. Its lines end in LF or CRLF afterwards.
///
/// # Errors
/// Returns an error for binary data and for other encodings.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextDecodeError> {
    let (text, encoding, has_errors) = UTF_8.decode(bytes);
    let text = replace_lone_carriage_returns(strip_bom(text));
    // A zero byte comes first, because it also explains any invalid sequence.
    let (marker, kind) = if text.contains('\0') {
        ('\0', TextErrorKind::NulByte)
    } else if !has_errors {
        return Ok(text);
    } else if encoding == UTF_8 {
        (char::REPLACEMENT_CHARACTER, TextErrorKind::NotUtf8)
    } else {
        (char::REPLACEMENT_CHARACTER, TextErrorKind::InvalidUtf16)
    };
    Err(TextDecodeError { before: text.split(marker).next().unwrap_or_default().to_owned(), kind })
}

/// Decodes bytes, and replaces each invalid sequence with U+FFFD.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    strip_bom(UTF_8.decode(bytes).0)
}

/// Strips the further byte order marks of programs that prepend one even if the text has one.
fn strip_bom(text: Cow<'_, str>) -> Cow<'_, str> {
    if text.starts_with(BOM) { text.trim_start_matches(BOM).to_owned().into() } else { text }
}

/// Converts each CR without an LF to an LF. A comment would otherwise extend over the next lines.
#[must_use]
pub fn replace_lone_carriage_returns(text: Cow<'_, str>) -> Cow<'_, str> {
    if text.split('\r').skip(1).all(|rest| rest.starts_with('\n')) {
        return text;
    }
    text.replace("\r\n", "\n").replace('\r', "\n").into()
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
