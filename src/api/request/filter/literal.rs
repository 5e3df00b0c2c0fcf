//! Parses quoted strings and integers the way Go does.

use lictor_base::util::go_escape::GoEscape;

/// Unescapes the contents of a double-quoted string like Go's `strconv.Unquote`. Returns `None` if
/// they are invalid.
pub(in crate::request::filter) fn unquote(contents: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(contents.len());
    let mut rest = contents;
    while let Some(c) = rest.chars().next() {
        rest = rest.get(c.len_utf8()..)?;
        let value = match c {
            '\n' => return None,
            '\\' => {
                let (value, after) = GoEscape::parse(rest)?;
                rest = after;
                value
            }
            plain => GoEscape::Char(plain),
        };
        match value {
            GoEscape::Byte(byte) => bytes.push(byte),
            GoEscape::Char(c) => bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    String::from_utf8(bytes).ok()
}

/// Quotes and escapes a string so that the filter parser reads it back unchanged.
pub(in crate::request::filter) fn quote(text: &str) -> String {
    let escape = |c: char| match c {
        '\\' => "\\\\".to_owned(),
        // Use a hex escape instead of `\"`, because the filter parser ends a string at any double
        // quote, even after a backslash.
        '"' => "\\x22".to_owned(),
        ' '..='~' => c.to_string(),
        other => format!("\\U{:08x}", u32::from(other)),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}

/// Parses an integer like Go's `strconv.ParseInt`, inferring the base from the prefix. Error
/// messages match Go's.
pub(in crate::request::filter) fn parse_number(text: &str) -> Result<i64, String> {
    let error = |reason| format!("strconv.ParseInt: parsing {text:?}: {reason}");
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let lower = unsigned.to_ascii_lowercase();
    let (base, digits) = match lower.split_at_checked(2) {
        Some(("0x", digits)) => (16, digits),
        Some(("0o", digits)) => (8, digits),
        Some(("0b", digits)) => (2, digits),
        _ => match lower.strip_prefix('0') {
            Some(digits) if !digits.is_empty() => (8, digits),
            Some(_) | None => (10, lower.as_str()),
        },
    };
    // An underscore is allowed between digits, or between the base prefix and the first digit.
    let has_base = digits.len() < lower.len();
    let between = if has_base { digits.strip_prefix('_').unwrap_or(digits) } else { digits };
    let is_number = between
        .split('_')
        .all(|digits| !digits.is_empty() && digits.chars().all(|digit| digit.is_digit(base)));
    if !is_number {
        return Err(error("invalid syntax"));
    }
    let sign = if text.starts_with('-') { "-" } else { "" };
    let plain = format!("{sign}{}", between.replace('_', ""));
    i64::from_str_radix(&plain, base).map_err(|_| error("value out of range"))
}
