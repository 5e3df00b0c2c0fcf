//! Quotes strings in generated rules, so that the HCL parser reads them back unchanged.

use std::fmt::Write as _;

use lictor_base::util::terminal::is_terminal_control;

/// Quotes `text` as an HCL string literal. `$` is escaped too, because the parser would read `${`
/// as the start of an expression and stop processing backslash escapes.
#[must_use]
pub fn quote_hcl_string(text: &str) -> String {
    let mut quoted = String::from("\"");
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            '$' => quoted.push_str("\\x24"),
            _ if is_terminal_control(character) => {
                // Writing to a String cannot fail.
                let _ = write!(quoted, "\\u{:04x}", u32::from(character));
            }
            _ => quoted.push(character),
        }
    }
    quoted + "\""
}
