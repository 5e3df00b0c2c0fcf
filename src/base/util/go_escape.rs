//! Decodes the escape sequences of Go's string literals, which filters, HCL and address templates
//! share.

/// The value of one escape sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GoEscape {
    /// From `\xNN` or `\NNN`. It may be one byte of a UTF-8 sequence.
    Byte(u8),
    Char(char),
}

impl GoEscape {
    /// Parses the sequence at the start of `text`, which follows a backslash. Returns its value and
    /// the rest of `text`, or `None` if it is invalid.
    #[must_use]
    pub fn parse(text: &str) -> Option<(Self, &str)> {
        let mut chars = text.chars();
        let first = chars.next()?;
        let rest = chars.as_str();
        let character = match first {
            'a' => '\u{7}',
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\u{b}',
            '\\' | '"' => first,
            'x' => return parse_byte(rest, 2, 16),
            '0'..='7' => return parse_byte(text, 3, 8),
            'u' => return parse_code_point(rest, 4),
            'U' => return parse_code_point(rest, 8),
            _ => return None,
        };
        Some((Self::Char(character), rest))
    }

    /// Returns the character. A byte becomes the code point with the same number.
    #[must_use]
    pub fn to_char(self) -> char {
        match self {
            Self::Byte(byte) => char::from(byte),
            Self::Char(character) => character,
        }
    }
}

fn parse_byte(text: &str, digit_count: usize, radix: u32) -> Option<(GoEscape, &str)> {
    let (number, rest) = parse_digits(text, digit_count, radix)?;
    Some((GoEscape::Byte(u8::try_from(number).ok()?), rest))
}

fn parse_code_point(text: &str, digit_count: usize) -> Option<(GoEscape, &str)> {
    let (number, rest) = parse_digits(text, digit_count, 16)?;
    Some((GoEscape::Char(char::from_u32(number)?), rest))
}

/// Parses exactly `count` digits. Unlike `from_str_radix`, this accepts no sign.
fn parse_digits(text: &str, count: usize, radix: u32) -> Option<(u32, &str)> {
    let (digits, rest) = text.split_at_checked(count)?;
    let number = digits.chars().try_fold(0, |sum, it| Some(sum * radix + it.to_digit(radix)?))?;
    Some((number, rest))
}

#[cfg(test)]
mod tests {
    use super::GoEscape::{self, Byte, Char};

    #[test]
    fn a_sequence_has_a_fixed_length() {
        for (text, value) in [
            ("n1", Char('\n')),
            ("\"1", Char('"')),
            ("xe91", Byte(0xe9)),
            ("1011", Byte(b'A')),
            ("u00e91", Char('é')),
            ("U0001D11E1", Char('𝄞')),
        ] {
            assert_eq!(GoEscape::parse(text), Some((value, "1")), "{text}");
        }
        for text in ["", "q", "'", "x+1", "x1", "xé", "400", "18", "ud800", "UFFFFFFFF"] {
            assert_eq!(GoEscape::parse(text), None, "{text}");
        }
    }
}
