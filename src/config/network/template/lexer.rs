//! Splits a template into literal text and tokenized actions.

use lictor_base::util::go_escape::GoEscape;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TemplateChunk {
    /// Literal text between actions, already trimmed next to `{{-` and `-}}`.
    Text(String),
    /// The tokens between `{{` and `}}`.
    Action(Vec<TemplateToken>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TemplateToken {
    /// A function name or keyword.
    Identifier(String),
    /// `$` or `$name`, including the dollar sign.
    Variable(String),
    Dot,
    /// A field access such as `.Name`. `is_joined` is true if no whitespace precedes it.
    Field {
        name: String,
        is_joined: bool,
    },
    /// A quoted or raw string literal, with escapes decoded.
    Text(String),
    Number(i64),
    /// One of `|`, `(`, `)`, `,` and `=`, or `:` to represent `:=`.
    Punct(char),
}

/// Splits a template into text and action chunks.
pub(super) fn tokenize(text: &str) -> Result<Vec<TemplateChunk>, String> {
    let mut chunks = Vec::new();
    let mut rest = text;
    let mut is_trimmed = false;
    while !rest.is_empty() {
        let (before, action) = match rest.split_once("{{") {
            Some((before, action)) => (before, Some(action)),
            None => (rest, None),
        };
        let before = if is_trimmed { before.trim_start_matches(WHITESPACE) } else { before };
        let trims = action.and_then(|action| action.strip_prefix('-'));
        let trims = trims.filter(|inner| inner.starts_with(WHITESPACE));
        let before = if trims.is_some() { before.trim_end_matches(WHITESPACE) } else { before };
        if !before.is_empty() {
            chunks.push(TemplateChunk::Text(before.to_owned()));
        }
        let Some(action) = action else { break };
        let mut lexer = TemplateLexer { rest: trims.unwrap_or(action), follows_space: true };
        let tokens = lexer.scan_action()?;
        if let Some(tokens) = tokens {
            chunks.push(TemplateChunk::Action(tokens));
        }
        (rest, is_trimmed) = lexer.strip_closing_delimiter()?;
    }
    Ok(chunks)
}

struct TemplateLexer<'a> {
    rest: &'a str,
    /// Whether whitespace precedes `rest`.
    follows_space: bool,
}

impl<'a> TemplateLexer<'a> {
    /// Scans the tokens up to the closing `}}`. Returns `None` if the action is a comment.
    fn scan_action(&mut self) -> Result<Option<Vec<TemplateToken>>, String> {
        self.skip_spaces();
        if let Some(comment) = self.rest.strip_prefix("/*") {
            let (_, rest) = comment.split_once("*/").ok_or("a comment does not end with `*/`")?;
            self.rest = rest;
            self.skip_spaces();
            return Ok(None);
        }
        let mut tokens = Vec::new();
        while !self.is_at_action_end() {
            let token = self.scan_token()?;
            tokens.push(token);
            self.skip_spaces();
        }
        Ok(Some(tokens))
    }

    /// Returns the input after the current action's closing delimiter, and whether that delimiter
    /// is `-}}`, which trims the following whitespace.
    fn strip_closing_delimiter(&self) -> Result<(&'a str, bool), String> {
        let trims = self.rest.strip_prefix("-}}");
        let plain = self.rest.strip_prefix("}}").map(|rest| (rest, false));
        trims.map(|rest| (rest, true)).or(plain).ok_or_else(unclosed_action_error)
    }

    fn is_at_action_end(&self) -> bool {
        self.rest.starts_with("}}") || (self.follows_space && self.rest.starts_with("-}}"))
    }

    fn skip_spaces(&mut self) {
        let rest = self.rest.trim_start_matches(WHITESPACE);
        self.follows_space = rest.len() < self.rest.len();
        self.rest = rest;
    }

    fn scan_token(&mut self) -> Result<TemplateToken, String> {
        let first = self.rest.chars().next().ok_or_else(unclosed_action_error)?;
        match first {
            '"' => self.scan_string(),
            '`' => {
                let inner = self.rest.get(1..).unwrap_or_default();
                let (text, rest) =
                    inner.split_once('`').ok_or("a raw string has no closing `` ` ``")?;
                self.rest = rest;
                Ok(TemplateToken::Text(text.to_owned()))
            }
            '|' | '(' | ')' | ',' | '=' => {
                self.consume(1);
                Ok(TemplateToken::Punct(first))
            }
            ':' if self.rest.starts_with(":=") => {
                self.consume(2);
                Ok(TemplateToken::Punct(':'))
            }
            '$' => {
                let name = self.scan_name(1);
                Ok(TemplateToken::Variable(name))
            }
            '.' => {
                let is_joined = !self.follows_space;
                let name = self.scan_name(1);
                let name = name.trim_start_matches('.');
                Ok(match name {
                    "" => TemplateToken::Dot,
                    name => TemplateToken::Field { name: name.to_owned(), is_joined },
                })
            }
            '0'..='9' | '+' | '-' => self.scan_number(),
            first if is_identifier_char(first) => Ok(TemplateToken::Identifier(self.scan_name(0))),
            '}' => Err(unclosed_action_error()),
            '\'' => Err("strings must be enclosed in `\"`, not `'`".to_owned()),
            first => Err(format!("`{}` has no meaning in a template", first.escape_default())),
        }
    }

    /// Consumes and returns an identifier. `before` is the length in bytes of its leading `$` or
    /// `.`, or 0 if it has none.
    fn scan_name(&mut self, before: usize) -> String {
        let tail = self.rest.get(before..).unwrap_or_default();
        let length = tail.find(|ch| !is_identifier_char(ch)).unwrap_or(tail.len());
        self.consume(before + length).to_owned()
    }

    fn scan_number(&mut self) -> Result<TemplateToken, String> {
        let tail = self.rest.get(1..).unwrap_or_default();
        let is_digit = |ch: char| is_identifier_char(ch) || ch == '.';
        let length = tail.find(|ch| !is_digit(ch)).unwrap_or(tail.len());
        let text = self.consume(1 + length);
        text.parse()
            .map(TemplateToken::Number)
            .map_err(|_| format!("`{text}` is not a whole number"))
    }

    fn scan_string(&mut self) -> Result<TemplateToken, String> {
        let mut text = String::new();
        let mut chars = self.rest.get(1..).unwrap_or_default().chars();
        while let Some(ch) = chars.next() {
            match ch {
                '"' => {
                    self.rest = chars.as_str();
                    return Ok(TemplateToken::Text(text));
                }
                '\\' => {
                    let Some(first) = chars.clone().next() else { break };
                    let (value, rest) = GoEscape::parse(chars.as_str())
                        .ok_or_else(|| invalid_escape_error(first))?;
                    text.push(value.to_char());
                    chars = rest.chars();
                }
                ch => text.push(ch),
            }
        }
        Err("a string has no closing `\"`".to_owned())
    }

    fn consume(&mut self, length: usize) -> &'a str {
        let (consumed, rest) = self.rest.split_at_checked(length).unwrap_or((self.rest, ""));
        self.rest = rest;
        consumed
    }
}

fn is_identifier_char(ch: char) -> bool {
    ch.is_alphanumeric() || ch == '_'
}

fn invalid_escape_error(first: char) -> String {
    let first = first.escape_default();
    format!(
        "`\\{first}` is not a valid escape; write `\\\\{first}`, or enclose the string in `` ` ``"
    )
}

fn unclosed_action_error() -> String {
    "`{{` is not followed by `}}`".to_owned()
}

/// The characters that Go templates treat as whitespace.
const WHITESPACE: [char; 4] = [' ', '\t', '\r', '\n'];
