//! Bytes of a file or body → text: UTF-8 or UTF-16, without the byte order mark that editors put before it.

use std::borrow::Cow;
use std::sync::Arc;

use crate::model::fault::Place;

/// Why bytes are no text. The text before the flaw tells its line and column.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{flaw}")]
pub struct NotText {
    /// What stands before the flaw; what is no character there is a replacement character.
    pub before: String,
    pub flaw: Flaw,
}

impl NotText {
    /// Where the flaw is.
    #[must_use]
    pub fn place(&self, source: &str) -> Place {
        let line = self.before.split('\n').count();
        let beside = self.before.rsplit('\n').next().unwrap_or_default();
        Place {
            source: Arc::from(source),
            line: u32::try_from(line).unwrap_or(u32::MAX),
            column: u32::try_from(beside.chars().count() + 1).unwrap_or(u32::MAX),
        }
    }
}

/// What keeps bytes from being text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Flaw {
    /// No text holds a character zero.
    #[error("a binary file: it holds a zero byte")]
    Zero,
    /// Bytes that are no character, as in files of Latin-1 or Windows-1252.
    #[error("not UTF-8")]
    NotUtf8,
    /// Half a character, or an odd number of bytes.
    #[error("UTF-16 that is damaged or cut off")]
    DamagedUtf16,
    /// Four bytes for each character.
    #[error("UTF-32, which is not read")]
    Utf32,
}

impl Flaw {
    /// What to do about it.
    #[must_use]
    pub fn hint(self) -> &'static str {
        match self {
            // PowerShell's `>>` does this to files of UTF-8.
            Self::Zero => "if it is a text, part of it is UTF-16: save all of it as UTF-8",
            Self::NotUtf8 | Self::DamagedUtf16 | Self::Utf32 => "save it as UTF-8",
        }
    }
}

/// Reads bytes as text. UTF-16 is known by its byte order mark, or by the zero bytes beside its first two letters.
///
/// # Errors
/// [`NotText`] for binary files and other encodings.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let text = match Encoding::of(bytes) {
        Encoding::Utf8 => decode_utf8(bytes)?,
        Encoding::Utf16(unit) => Cow::Owned(decode_utf16(bytes, unit)?),
        Encoding::Utf32 => return Err(NotText { before: String::new(), flaw: Flaw::Utf32 }),
    };
    let text = with_line_ends(without_mark(text));
    match text.split_once('\0') {
        Some((before, _)) => Err(NotText { before: before.to_owned(), flaw: Flaw::Zero }),
        None => Ok(text),
    }
}

/// Reads bytes as text; in what is none, each byte that is no UTF-8 is a replacement character, as in Go.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    decode(bytes).unwrap_or_else(|_| {
        let mut text = String::with_capacity(bytes.len());
        for chunk in bytes.utf8_chunks() {
            text.push_str(chunk.valid());
            text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
        }
        without_mark(Cow::Owned(text))
    })
}

/// How characters are written as bytes.
#[derive(Clone, Copy)]
enum Encoding {
    /// One to four bytes each.
    Utf8,
    /// Units of two bytes, in the order that the function reads.
    Utf16(fn([u8; 2]) -> u16),
    /// Four bytes each.
    Utf32,
}

impl Encoding {
    fn of(bytes: &[u8]) -> Self {
        // Behind the marks: a text begins with two characters of ASCII, and has no character zero (RFC 4627 §3).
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

fn decode_utf8(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let fault = match std::str::from_utf8(bytes) {
        Ok(text) => return Ok(Cow::Borrowed(text)),
        Err(fault) => fault,
    };
    // Other encodings than UTF-8 have no zero bytes either: what holds one is binary, wherever it stands.
    let (at, flaw) = match bytes.iter().position(|byte| *byte == 0) {
        Some(at) => (at, Flaw::Zero),
        None => (fault.valid_up_to(), Flaw::NotUtf8),
    };
    let mut before =
        without_mark(String::from_utf8_lossy(bytes.get(..at).unwrap_or_default())).into_owned();
    if !bytes.contains(&b'\n') {
        // Only `\r` ends its lines.
        before = before.replace('\r', "\n");
    }
    Err(NotText { before, flaw })
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, NotText> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(bytes.len());
    for letter in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        let Ok(letter) = letter else { return Err(damaged(text)) };
        text.push(letter);
    }
    if rest.is_empty() { Ok(text) } else { Err(damaged(text)) }
}

fn damaged(before: String) -> NotText {
    let before = without_mark(Cow::Owned(before)).into_owned();
    NotText { before, flaw: Flaw::DamagedUtf16 }
}

/// The text after its byte order marks: some programs put one before a text that has one.
fn without_mark(text: Cow<'_, str>) -> Cow<'_, str> {
    match text {
        Cow::Borrowed(text) => Cow::Borrowed(text.trim_start_matches(MARK)),
        Cow::Owned(text) if text.starts_with(MARK) => {
            Cow::Owned(text.trim_start_matches(MARK).to_owned())
        }
        Cow::Owned(text) => Cow::Owned(text),
    }
}

/// The text with `\n` where only `\r` ends its lines, as in files of old Macs: to readers, all would be one line.
fn with_line_ends(text: Cow<'_, str>) -> Cow<'_, str> {
    if text.contains('\r') && !text.contains('\n') {
        return Cow::Owned(text.replace('\r', "\n"));
    }
    text
}

/// The byte order mark.
const MARK: char = '\u{feff}';

/// The same in UTF-8.
pub const MARK_UTF8: &[u8] = b"\xef\xbb\xbf";

#[cfg(test)]
mod tests;
