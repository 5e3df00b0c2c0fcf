//! Escapes control characters in user-supplied text, so that a terminal displays them instead of
//! interpreting them.

use std::fmt::Write;

/// Escapes control characters as in JSON, except for those in `exempt`. Invalid UTF-8 bytes are
/// written in the form `\xff`.
#[must_use]
pub fn escape_for_terminal(bytes: &[u8], exempt: &[char]) -> String {
    let mut escaped = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            // Writing to a String cannot fail.
            let _ = match character {
                _ if !is_terminal_control(character) || exempt.contains(&character) => {
                    escaped.write_char(character)
                }
                '\n' => escaped.write_str("\\n"),
                '\r' => escaped.write_str("\\r"),
                '\t' => escaped.write_str("\\t"),
                _ => write!(escaped, "\\u{:04x}", u32::from(character)),
            };
        }
        for byte in chunk.invalid() {
            let _ = write!(escaped, "\\x{byte:02x}");
        }
    }
    escaped
}

/// Returns whether a terminal may act on `character` instead of just displaying it. This covers
/// control characters, line and paragraph separators, and bidirectional controls, which can
/// disguise text.
#[must_use]
pub fn is_terminal_control(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}')
        || matches!(character, '\u{2066}'..='\u{2069}')
}

/// Quotes one word of a suggested shell command, unless it needs no quotes.
#[must_use]
pub fn quote_for_shell(word: &str) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_.:/".contains(it);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// Formats a flag of a suggested shell command, with a leading space.
#[must_use]
pub fn format_flag(name: &str, value: &str) -> String {
    let value = quote_for_shell(value);
    let separator = if value.starts_with(['-', '\'']) { '=' } else { ' ' };
    format!(" -{name}{separator}{value}")
}

#[cfg(test)]
mod tests;
