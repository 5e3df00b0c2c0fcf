//! Splits HCL 1 source into tokens with source locations.
//!
//! This matches HCL's own scanner, as observed on Consul 1.8.7:
//! - Identifiers may contain `-` and `.`.
//! - A string cannot span lines, except inside `${…}`, which is copied verbatim, including quotes.
//! - Numbers use Go's syntax (`0x1f`, octal `010`, `5.e3`, `.5`). A sign must be adjacent to its
//!   number.

use std::ops::Range;
use std::sync::Arc;

use lictor_base::util::go_escape::GoEscape;

use crate::error::{ConfigError, SourceLocation};
use crate::syntax::json::LineIndex;
use crate::syntax::unicode::hint_for_stray_char;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HclToken {
    /// An unquoted key, `true` or `false`.
    Identifier(String),
    /// A quoted string or heredoc, with escapes decoded.
    Text(String),
    /// An integer or float, normalized to decimal notation.
    Number(String),
    Assign,
    OpenBrace,
    CloseBrace,
    OpenBracket,
    CloseBracket,
    Comma,
    End,
}

impl HclToken {
    /// Describes the token for an error message.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Identifier(word) => quote_unless_possibly_secret(word, "a word"),
            Self::Text(_) => "a string".to_owned(),
            Self::Number(_) => "a number".to_owned(),
            Self::Assign => "`=`".to_owned(),
            Self::OpenBrace => "`{`".to_owned(),
            Self::CloseBrace => "`}`".to_owned(),
            Self::OpenBracket => "`[`".to_owned(),
            Self::CloseBracket => "`]`".to_owned(),
            Self::Comma => "`,`".to_owned(),
            Self::End => "the end of the file".to_owned(),
        }
    }
}

/// Returns `word` in quotes for an error message, or the generic `description` if the word is long.
/// A long word may be a secret that lacks its quotes, and must not be printed.
pub(crate) fn quote_unless_possibly_secret(word: &str, description: &str) -> String {
    if word.len() <= "false".len() { format!("`{word}`") } else { description.to_owned() }
}

/// Splits `text` into tokens. The last token is always [`HclToken::End`].
pub(crate) fn tokenize(
    source: &Arc<str>,
    text: &str,
) -> Result<Vec<(HclToken, SourceLocation)>, ConfigError> {
    let mut lexer = HclLexer { source, text, lines: LineIndex::new(text), offset: 0 };
    let mut tokens = Vec::new();
    loop {
        lexer.skip_whitespace_and_comments()?;
        let location = lexer.locate(lexer.offset);
        let token = lexer.scan_token()?;
        let is_end = token == HclToken::End;
        tokens.push((token, location));
        if is_end {
            return Ok(tokens);
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HclComment {
    /// The comment including its delimiters: `# …`, `// …` or `/* … */`.
    pub(crate) text: String,
    pub(crate) location: SourceLocation,
    /// Whether the comment follows a token on the same line.
    pub(crate) is_trailing: bool,
    /// Whether the comment is inside braces.
    pub(crate) is_in_block: bool,
}

/// Returns all comments in an HCL document, in source order.
pub(crate) fn extract_comments(
    source: &Arc<str>,
    text: &str,
) -> Result<Vec<HclComment>, ConfigError> {
    let mut lexer = HclLexer { source, text, lines: LineIndex::new(text), offset: 0 };
    let mut comments = Vec::new();
    let mut depth = 0_usize;
    loop {
        let end_of_token = lexer.offset;
        while let Some(range) = lexer.scan_comment()? {
            let before = text.get(end_of_token..range.start).unwrap_or_default();
            comments.push(HclComment {
                text: text.get(range.clone()).unwrap_or_default().trim_end().to_owned(),
                location: lexer.locate(range.start),
                is_trailing: 0 < end_of_token && !before.contains('\n'),
                is_in_block: 0 < depth,
            });
        }
        match lexer.scan_token()? {
            HclToken::End => return Ok(comments),
            HclToken::OpenBrace => depth += 1,
            HclToken::CloseBrace => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
}

struct HclLexer<'a> {
    /// The source name used in locations.
    source: &'a Arc<str>,
    text: &'a str,
    lines: LineIndex<'a>,
    offset: usize,
}

impl<'a> HclLexer<'a> {
    fn rest(&self) -> &'a str {
        self.text.get(self.offset..).unwrap_or_default()
    }

    fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    fn next_char(&mut self) -> Option<char> {
        let next = self.peek()?;
        self.offset += next.len_utf8();
        Some(next)
    }

    fn locate(&self, offset: usize) -> SourceLocation {
        self.lines.locate(self.source, offset)
    }

    fn error_at(&self, offset: usize, text: impl Into<String>) -> ConfigError {
        ConfigError::at(&self.locate(offset), text)
    }

    /// Consumes and returns the longest prefix whose characters satisfy `predicate`.
    fn take_while(&mut self, predicate: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let end = rest.find(|c| !predicate(c)).unwrap_or(rest.len());
        self.offset += end;
        rest.get(..end).unwrap_or_default()
    }

    /// Skips whitespace and comments.
    fn skip_whitespace_and_comments(&mut self) -> Result<(), ConfigError> {
        while self.scan_comment()?.is_some() {}
        Ok(())
    }

    /// Skips whitespace, then consumes a comment if there is one and returns its byte range.
    fn scan_comment(&mut self) -> Result<Option<Range<usize>>, ConfigError> {
        self.take_while(|c| matches!(c, ' ' | '\t' | '\r' | '\n'));
        let start = self.offset;
        let rest = self.rest();
        if rest.starts_with('#') || rest.starts_with("//") {
            self.take_while(|c| c != '\n');
        } else if rest.starts_with("/*") {
            let end = rest.find("*/").ok_or_else(|| {
                self.error_at(self.offset, "comment not terminated").with_hint("close it with `*/`")
            })?;
            self.offset += end + 2;
        } else {
            return Ok(None);
        }
        Ok(Some(start..self.offset))
    }

    fn scan_token(&mut self) -> Result<HclToken, ConfigError> {
        let start = self.offset;
        let Some(first) = self.peek() else { return Ok(HclToken::End) };
        let simple = match first {
            '=' => Some(HclToken::Assign),
            '{' => Some(HclToken::OpenBrace),
            '}' => Some(HclToken::CloseBrace),
            '[' => Some(HclToken::OpenBracket),
            ']' => Some(HclToken::CloseBracket),
            ',' => Some(HclToken::Comma),
            _ => None,
        };
        if let Some(token) = simple {
            self.next_char();
            return Ok(token);
        }
        match first {
            '"' => self.scan_string(),
            '<' if self.rest().starts_with("<<") => self.scan_heredoc(),
            '0'..='9' | '.' | '-' => self.scan_number(),
            _ if first.is_alphabetic() || first == '_' => {
                let is_part = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-' | '.');
                Ok(HclToken::Identifier(self.take_while(is_part).to_owned()))
            }
            ':' => Err(self
                .error_at(start, "illegal character `:`")
                .with_hint("HCL sets keys with `=`")),
            '\'' => Err(self
                .error_at(start, "illegal character `'`")
                .with_hint("enclose strings in `\"`")),
            other => {
                let error =
                    self.error_at(start, format!("illegal character `{}`", other.escape_debug()));
                Err(ConfigError { hint: hint_for_stray_char(other).map(str::to_owned), ..error })
            }
        }
    }

    fn scan_number(&mut self) -> Result<HclToken, ConfigError> {
        let start = self.offset;
        let mut before = ' ';
        let mut is_hex = false;
        while let Some(c) = self.peek() {
            let is_sign = matches!(c, '+' | '-')
                && (self.offset == start || (!is_hex && matches!(before, 'e' | 'E')));
            if !(c.is_ascii_alphanumeric() || c == '.' || is_sign) {
                break;
            }
            is_hex = is_hex || matches!(c, 'x' | 'X');
            before = c;
            self.next_char();
        }
        let raw = self.text.get(start..self.offset).unwrap_or_default();
        match normalize_number(raw) {
            Some(number) => Ok(HclToken::Number(number)),
            None => Err(self.error_at(
                start,
                format!("{} is not a number", quote_unless_possibly_secret(raw, "this word")),
            )),
        }
    }

    fn scan_string(&mut self) -> Result<HclToken, ConfigError> {
        let start = self.offset;
        self.next_char();
        let mut out = String::new();
        let mut braces = 0_usize;
        loop {
            let offset = self.offset;
            let Some(c) = self.next_char() else {
                return Err(self
                    .error_at(start, "string not terminated")
                    .with_hint("close it with `\"`"));
            };
            if 0 < braces {
                // Copy the contents of `${…}` verbatim. Quotes inside it do not end the string.
                match c {
                    '{' => braces += 1,
                    '}' => braces -= 1,
                    _ => {}
                }
                out.push(c);
                continue;
            }
            match c {
                '"' => return Ok(HclToken::Text(out)),
                '\n' => {
                    return Err(self
                        .error_at(start, "string not terminated at the end of its line")
                        .with_hint("close it with `\"`, or write a heredoc: `<<EOF`"));
                }
                '$' if self.peek() == Some('{') => {
                    out.push_str("${");
                    self.next_char();
                    braces = 1;
                }
                '\\' => out.push(self.scan_escape(offset)?),
                _ => out.push(c),
            }
        }
    }

    /// Decodes an escape sequence whose backslash has already been consumed.
    fn scan_escape(&mut self, offset: usize) -> Result<char, ConfigError> {
        let Some((value, rest)) = GoEscape::parse(self.rest()) else {
            let error = self.error_at(offset, "illegal escape in a string");
            return Err(error.with_hint("write a backslash as `\\\\`"));
        };
        self.offset += self.rest().len() - rest.len();
        Ok(value.to_char())
    }

    fn scan_heredoc(&mut self) -> Result<HclToken, ConfigError> {
        let start = self.offset;
        self.offset += 2;
        let is_indented = self.rest().starts_with('-');
        if is_indented {
            self.next_char();
        }
        let anchor = self.take_while(|c| c.is_alphanumeric() || c == '_');
        self.take_while(|c| matches!(c, ' ' | '\t' | '\r'));
        if anchor.is_empty() || self.next_char() != Some('\n') {
            return Err(self
                .error_at(start, "malformed heredoc")
                .with_hint("write `<<EOF`, the text and `EOF` on separate lines"));
        }
        let mut lines: Vec<&str> = Vec::new();
        while !self.rest().is_empty() {
            let line = self.take_while(|c| c != '\n');
            // Strip the carriage return of a Windows line ending.
            let bare = line.strip_suffix('\r').unwrap_or(line);
            let indent = bare.len() - bare.trim_start_matches([' ', '\t']).len();
            let indent = bare.get(..indent).unwrap_or_default();
            // The terminator may be indented in both `<<` and `<<-` heredocs.
            if bare.trim_end().get(indent.len()..) == Some(anchor) {
                return Ok(HclToken::Text(join_heredoc_lines(
                    &lines,
                    if is_indented { indent } else { "" },
                )));
            }
            lines.push(bare);
            self.next_char();
        }
        Err(self
            .error_at(start, "heredoc not terminated")
            .with_hint(format!("close it with a line that contains only `{anchor}`")))
    }
}

/// Joins a heredoc's lines, removing `indent` only if every line starts with it.
fn join_heredoc_lines(lines: &[&str], indent: &str) -> String {
    let is_indented = lines.iter().all(|line| line.starts_with(indent));
    let mut out = String::new();
    for line in lines {
        out.push_str(if is_indented { line.strip_prefix(indent).unwrap_or(line) } else { line });
        out.push('\n');
    }
    out
}

/// Converts a Go number literal to decimal notation. Returns `None` if it is malformed.
fn normalize_number(raw: &str) -> Option<String> {
    let (sign, digits) = raw.strip_prefix('-').map_or(("", raw), |digits| ("-", digits));
    let hex = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X"));
    let octal = digits.strip_prefix('0').filter(|rest| !rest.is_empty());
    let is_octal = octal.is_some_and(|rest| rest.bytes().all(|byte| byte.is_ascii_digit()));
    if let Some(hex) = hex {
        let number = u64::from_str_radix(hex, 16).ok()?;
        return (!hex.starts_with('+')).then(|| format!("{sign}{number}"));
    }
    if is_octal && let Some(octal) = octal {
        return u64::from_str_radix(octal, 8).ok().map(|number| format!("{sign}{number}"));
    }
    let has_valid_start = digits.starts_with(|c: char| c.is_ascii_digit() || c == '.');
    let is_number = has_valid_start
        && digits
            .bytes()
            .all(|b| b.is_ascii_digit() || matches!(b, b'.' | b'e' | b'E' | b'+' | b'-'))
        && digits.parse::<f64>().is_ok_and(f64::is_finite);
    is_number.then(|| format!("{sign}{digits}"))
}
