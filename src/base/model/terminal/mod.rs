//! What users wrote → text that a terminal shows and does not obey: `\n`, `\u001b`.

use std::fmt::Write;

/// Bytes for a terminal, all but the characters in `kept` escaped in JSON's way. Bytes that are no UTF-8 become `\xff`.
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

/// Whether a terminal does something at this character besides showing it: control characters, line and paragraph
/// separators, and those that turn the direction of writing, by which a text can look like another one.
#[must_use]
pub fn is_terminal_control(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}')
        || matches!(character, '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests;
