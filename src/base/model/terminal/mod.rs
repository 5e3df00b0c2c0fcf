//! What users wrote → text that a terminal shows and does not obey: `\n`, `\u001b`.

use std::fmt::Write;

/// Bytes for a terminal, all but the characters in `kept` escaped in JSON's way. Bytes that are no UTF-8 become `\xff`.
#[must_use]
pub fn escaped(bytes: &[u8], kept: &[char]) -> String {
    let mut shown = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            // Writing to a String cannot fail.
            let _ = match character {
                _ if !is_obeyed(character) || kept.contains(&character) => {
                    shown.write_char(character)
                }
                '\n' => shown.write_str("\\n"),
                '\r' => shown.write_str("\\r"),
                '\t' => shown.write_str("\\t"),
                _ => write!(shown, "\\u{:04x}", u32::from(character)),
            };
        }
        for byte in chunk.invalid() {
            let _ = write!(shown, "\\x{byte:02x}");
        }
    }
    shown
}

/// Whether a terminal does something at this character besides showing it: control characters, line and paragraph
/// separators, and those that turn the direction of writing, by which a text can look like another one.
#[must_use]
pub fn is_obeyed(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}')
        || matches!(character, '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests;
