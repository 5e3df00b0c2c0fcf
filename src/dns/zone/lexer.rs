//! Splits zone file text into entries of tokens (RFC 1035 §5.1).
//!
//! An entry is one line, or several lines joined by parentheses.

use lictor_base::model::limits::ZONE_ENTRY_TOKENS_MAX;

use crate::zone::token::abbreviate_token;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ZoneToken<'t> {
    /// Byte offset of the token in the source text.
    pub(super) offset: u32,
    /// The token's text without surrounding quotes. Escapes are not decoded.
    pub(super) raw: &'t str,
    pub(super) is_quoted: bool,
}

impl ZoneToken<'_> {
    /// Returns an error at this token, which quotes it before `predicate`.
    pub(in crate::zone) fn error(self, predicate: &str) -> ZoneSyntaxError {
        ZoneSyntaxError::new(self.offset, format!("`{}` {predicate}", abbreviate_token(self.raw)))
    }
}

/// A syntax error in the file being parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ZoneSyntaxError {
    /// Byte offset in the source text.
    pub(super) offset: u32,
    pub(super) message: String,
    pub(super) hint: Option<String>,
}

impl ZoneSyntaxError {
    pub(super) fn new(offset: u32, text: impl Into<String>) -> Self {
        Self { offset, message: text.into(), hint: None }
    }

    pub(super) fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }
}

/// The tokens of one directive or record.
#[derive(Clone, Debug, Default)]
pub(super) struct ZoneEntry<'t> {
    /// Whether the line begins with whitespace, which means that the previous owner name applies.
    pub(super) is_indented: bool,
    /// The tokens of the entry. There is always at least one.
    pub(super) tokens: Vec<ZoneToken<'t>>,
    /// Byte offset of the end of the last token.
    pub(super) end: u32,
}

/// A single-pass tokenizer for zone files.
#[derive(Debug)]
pub(super) struct ZoneLexer<'t> {
    text: &'t str,
    /// Offset of the next unread byte.
    position: usize,
}

impl<'t> ZoneLexer<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        Self { text, position: 0 }
    }

    /// Returns the next entry, or `None` at the end of the input. After an error, the next call
    /// resumes at the following entry.
    pub(super) fn next_entry(&mut self) -> Option<Result<ZoneEntry<'t>, ZoneSyntaxError>> {
        let mut entry = ZoneEntry::default();
        let mut first_error: Option<ZoneSyntaxError> = None;
        // Nested parentheses have no extra meaning, but must be balanced.
        let mut depth = 0_usize;
        let mut opened = 0_usize;
        let mut line = self.position;
        loop {
            let start = self.position;
            let Some(byte) = self.peek() else { break };
            match byte {
                b' ' | b'\t' | b'\r' => self.position += 1,
                b'\n' => {
                    self.position += 1;
                    if 0 < depth {
                        continue;
                    }
                    if !entry.tokens.is_empty() || first_error.is_some() {
                        break;
                    }
                    line = self.position;
                }
                b';' => self.skip_line(),
                b'(' => {
                    self.position += 1;
                    opened = if depth == 0 { start } else { opened };
                    depth += 1;
                }
                b')' => {
                    self.position += 1;
                    if let Some(outer) = depth.checked_sub(1) {
                        depth = outer;
                    } else {
                        let error = ZoneSyntaxError::new(to_offset(start), "unmatched `)`");
                        first_error.get_or_insert(error.hint("write `\\)`, or open it with `(`"));
                    }
                }
                _ => match self.read_token() {
                    Ok(token) if entry.tokens.len() < ZONE_ENTRY_TOKENS_MAX => {
                        entry.is_indented |= entry.tokens.is_empty() && line < start;
                        entry.tokens.push(token);
                        entry.end = to_offset(self.position);
                    }
                    Ok(token) => {
                        let text =
                            format!("more than {ZONE_ENTRY_TOKENS_MAX} tokens in one record");
                        first_error.get_or_insert(ZoneSyntaxError::new(token.offset, text));
                    }
                    Err(error) => {
                        first_error.get_or_insert(error);
                        self.skip_line();
                    }
                },
            }
        }
        if 0 < depth {
            let error = ZoneSyntaxError::new(to_offset(opened), "`(` is never closed");
            return Some(Err(error.hint("close it with `)` where the record ends")));
        }
        match first_error {
            Some(first_error) => Some(Err(first_error)),
            None if entry.tokens.is_empty() => None,
            None => Some(Ok(entry)),
        }
    }

    /// Reads one token. The input must not be exhausted.
    fn read_token(&mut self) -> Result<ZoneToken<'t>, ZoneSyntaxError> {
        let start = self.position;
        if self.peek() == Some(b'"') {
            self.skip_quoted()?;
            let raw = self.text.get(start + 1..self.position - 1).unwrap_or_default();
            return Ok(ZoneToken { offset: to_offset(start), raw, is_quoted: true });
        }
        let mut previous = b' ';
        while let Some(byte) = self.peek() {
            match byte {
                // RFC 9460 §2.1: `key="value"` is a single token.
                b'"' if previous == b'=' => self.skip_quoted()?,
                b' ' | b'\t' | b'\r' | b'\n' | b';' | b'(' | b')' | b'"' => break,
                b'\\' => self.skip_escape()?,
                _ => self.position += 1,
            }
            previous = byte;
        }
        let raw = self.text.get(start..self.position).unwrap_or_default();
        Ok(ZoneToken { offset: to_offset(start), raw, is_quoted: false })
    }

    fn skip_quoted(&mut self) -> Result<(), ZoneSyntaxError> {
        let start = self.position;
        self.position += 1;
        loop {
            match self.peek() {
                None | Some(b'\n') => {
                    let error = ZoneSyntaxError::new(
                        to_offset(start),
                        "the quote is not closed on its line",
                    );
                    return Err(
                        error.hint("close it with `\"`; write several strings for a long text")
                    );
                }
                Some(b'"') => {
                    self.position += 1;
                    return Ok(());
                }
                // Inside quotes, a backslash may escape a newline, as in BIND and NSD.
                Some(b'\\') => self.position = self.text.len().min(self.position + 2),
                Some(_) => self.position += 1,
            }
        }
    }

    /// Skips a backslash and the byte that it escapes.
    fn skip_escape(&mut self) -> Result<(), ZoneSyntaxError> {
        let start = self.position;
        self.position += 1;
        match self.peek() {
            None | Some(b'\n' | b'\r') => {
                let error =
                    ZoneSyntaxError::new(to_offset(start), "a backslash at the end of a line");
                Err(error.hint("put a record of several lines in parentheses"))
            }
            Some(_) => {
                self.position += 1;
                Ok(())
            }
        }
    }

    fn skip_line(&mut self) {
        let rest = self.text.as_bytes().get(self.position..).unwrap_or_default();
        self.position += rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len());
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.position).copied()
    }
}

/// Converts an offset to `u32`. Zone files are far smaller than 4 GiB.
fn to_offset(offset: usize) -> u32 {
    u32::try_from(offset).unwrap_or(u32::MAX)
}
