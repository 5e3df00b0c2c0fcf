//! Replaces invalid Unicode in JSON input with replacement characters, as Go does.
//!
//! Clients send Latin-1, truncate strings in the middle of a character, or forward raw program
//! output. Python scripts encode such bytes as lone surrogates.

use std::borrow::Cow;

use lictor_base::util::text::decode_lossy;

/// Decodes `body` as UTF-8, replacing each invalid sequence and each escaped lone surrogate with
/// U+FFFD.
#[must_use]
pub fn replace_invalid_unicode(body: &[u8]) -> Cow<'_, str> {
    let text = decode_lossy(body);
    if text.contains("\\ud") || text.contains("\\uD") {
        return Cow::Owned(replace_lone_surrogates(&text));
    }
    text
}

/// Returns an error hint for a character that is invalid in a configuration file and typically
/// comes from a word processor, a web page or an old program.
pub(crate) fn hint_for_stray_char(ch: char) -> Option<&'static str> {
    match ch {
        '“' | '”' | '„' | '‟' | '‘' | '’' | '‚' | '«' | '»' => {
            Some("a word processor changed the quotes: write `\"`")
        }
        '\u{feff}' => {
            Some("this is a byte order mark, perhaps from concatenating files: remove it")
        }
        '\u{1a}' => Some("this is a DOS end-of-file marker: remove it"),
        '\u{200b}'..='\u{200f}' | '\u{2060}' => Some("this is an invisible character: remove it"),
        blank if blank.is_whitespace() && !blank.is_ascii() => {
            Some("this is a non-ASCII space: replace it with a regular space")
        }
        _ => None,
    }
}

fn replace_lone_surrogates(text: &str) -> String {
    let mut repaired = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        let (before, escape) = rest.split_at(at);
        repaired.push_str(before);
        let bytes = match (
            parse_surrogate_escape(escape),
            escape.get(6..).and_then(parse_surrogate_escape),
        ) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => 12,
            (Some(_), _) => {
                repaired.push(char::REPLACEMENT_CHARACTER);
                rest = escape.get(6..).unwrap_or_default();
                continue;
            }
            // Copy the escaped character too, so that an escaped backslash does not start another
            // escape.
            (None, _) => 1 + escape.chars().nth(1).map_or(0, char::len_utf8),
        };
        let (escape, after) = escape.split_at(bytes);
        repaired.push_str(escape);
        rest = after;
    }
    repaired.push_str(rest);
    repaired
}

/// Parses a leading `\u` escape if it encodes a UTF-16 surrogate (RFC 8259 §7).
fn parse_surrogate_escape(text: &str) -> Option<u16> {
    let digits = text.strip_prefix("\\u")?.get(..4)?;
    let unit = u16::from_str_radix(digits, 16).ok()?;
    (0xd800..=0xdfff).contains(&unit).then_some(unit)
}
