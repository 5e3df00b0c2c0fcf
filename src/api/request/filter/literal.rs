//! Parses quoted strings and integers the way Go does.

/// Unescapes the contents of a double-quoted string like Go's `strconv.Unquote`. Returns `None` if
/// they are invalid.
pub(in crate::request::filter) fn unquote(contents: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(contents.len());
    let mut rest = contents;
    while let Some(c) = rest.chars().next() {
        rest = rest.get(c.len_utf8()..)?;
        match c {
            '\n' => return None,
            '\\' => rest = decode_escape_sequence(rest, &mut bytes)?,
            plain => bytes.extend_from_slice(plain.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    String::from_utf8(bytes).ok()
}

/// Decodes the escape sequence after a backslash into `bytes`, and returns the remaining input.
fn decode_escape_sequence<'t>(text: &'t str, bytes: &mut Vec<u8>) -> Option<&'t str> {
    let escape = text.chars().next()?;
    let rest = text.get(escape.len_utf8()..)?;
    let plain = match escape {
        'a' => 0x07,
        'b' => 0x08,
        'f' => 0x0c,
        'n' => b'\n',
        'r' => b'\r',
        't' => b'\t',
        'v' => 0x0b,
        '\\' => b'\\',
        'x' => {
            let (code, rest) = parse_digits(rest, 2, 16)?;
            bytes.push(u8::try_from(code).ok()?);
            return Some(rest);
        }
        'u' | 'U' => {
            let (code, rest) = parse_digits(rest, if escape == 'u' { 4 } else { 8 }, 16)?;
            let character = char::from_u32(code)?;
            bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            return Some(rest);
        }
        '0'..='7' => {
            let (code, rest) = parse_digits(text, 3, 8)?;
            bytes.push(u8::try_from(code).ok()?);
            return Some(rest);
        }
        _ => return None,
    };
    bytes.push(plain);
    Some(rest)
}

/// Parses exactly `count` digits, and returns their value and the remaining input.
fn parse_digits(text: &str, count: usize, base: u32) -> Option<(u32, &str)> {
    let (digits, rest) = text.split_at_checked(count)?;
    let is_digits = digits.chars().all(|digit| digit.is_digit(base));
    is_digits.then(|| u32::from_str_radix(digits, base).ok())?.map(|code| (code, rest))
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
