//! Parses HCL 1 the way Consul 1.8.7 does.
//!
//! hcl-rs implements HCL 2 and rejects much of this syntax: several attributes on one line, commas
//! between attributes, quoted keys before `=`, octal numbers, `[1,,2]` and arbitrary text in
//! `${…}`. As in Consul, a file that starts with `{` is JSON, and block labels become the keys of
//! nested objects. Interpolation is not supported.

use std::sync::Arc;

use lictor_base::model::limits::DOCUMENT_DEPTH_MAX;

use crate::error::{ConfigError, SourceLocation};
use crate::syntax::json;
use crate::syntax::lexer::{HclToken, quote_unless_possibly_secret, tokenize};
use crate::syntax::value::{ConfigField, ConfigValue, ValueKind};

/// Parses an HCL document. Duplicate keys are preserved.
pub(crate) fn parse_hcl(source: &Arc<str>, text: &str) -> Result<ConfigValue, ConfigError> {
    if text.trim_start().starts_with('{') {
        return json::parse_json(source, text);
    }
    let location = SourceLocation { source: Arc::clone(source), line: 1, column: 1 };
    let mut parser =
        HclParser { tokens: tokenize(source, text)?.into_iter(), peeked: None, depth: 0 };
    let entries = parser.parse_fields(&HclToken::End)?;
    Ok(ConfigValue { kind: ValueKind::Object(entries), location })
}

/// A recursive-descent parser for HCL.
struct HclParser {
    tokens: std::vec::IntoIter<(HclToken, SourceLocation)>,
    peeked: Option<(HclToken, SourceLocation)>,
    /// Current nesting depth of blocks, labels and lists.
    depth: usize,
}

impl HclParser {
    fn next_token(&mut self) -> Option<(HclToken, SourceLocation)> {
        self.peeked.take().or_else(|| self.tokens.next())
    }

    /// Returns the next token, or an error if none is left. That error is not expected, because the
    /// last token is `HclToken::End` and callers stop there.
    fn require_token(&mut self) -> Result<(HclToken, SourceLocation), ConfigError> {
        self.next_token()
            .ok_or_else(|| ConfigError::without_location("the document ends too early"))
    }

    /// Parses attributes and blocks up to and including the `close` token.
    fn parse_fields(&mut self, close: &HclToken) -> Result<Vec<ConfigField>, ConfigError> {
        let mut entries = Vec::new();
        loop {
            let (token, location) = self.require_token()?;
            match token {
                token if token == *close => return Ok(entries),
                HclToken::Comma if !entries.is_empty() => {}
                HclToken::Identifier(key) | HclToken::Text(key) => {
                    let value = self.parse_assignment_or_block()?;
                    entries.push(ConfigField { key, location, value });
                }
                HclToken::End => {
                    return Err(ConfigError::at(&location, "the file ends inside a block")
                        .with_hint("a `}` is missing"));
                }
                other => {
                    let text = format!("expected a key, found {}", other.describe());
                    return Err(ConfigError::at(&location, text));
                }
            }
        }
    }

    /// Parses the tokens after a key: `= value`, `{ … }`, or a label followed by a block.
    fn parse_assignment_or_block(&mut self) -> Result<ConfigValue, ConfigError> {
        let (token, location) = self.require_token()?;
        match token {
            HclToken::Assign => self.parse_value(),
            HclToken::OpenBrace => self.parse_object(location),
            HclToken::Identifier(label) | HclToken::Text(label) => {
                self.increase_nesting_depth(&location)?;
                let value = self.parse_block_or_next_label()?;
                self.depth -= 1;
                let entry = ConfigField { key: label, location: location.clone(), value };
                Ok(ConfigValue { kind: ValueKind::Object(vec![entry]), location })
            }
            HclToken::End => {
                Err(ConfigError::at(&location, "expected `=` or `{`, found the end of the file"))
            }
            other => Err(ConfigError::at(
                &location,
                format!("expected `=` or `{{`, found {}", other.describe()),
            )),
        }
    }

    /// Parses the block or further label that follows a label.
    fn parse_block_or_next_label(&mut self) -> Result<ConfigValue, ConfigError> {
        let next = self.require_token()?;
        if next.0 == HclToken::Assign {
            return Err(ConfigError::at(&next.1, "expected `{` after a label, found `=`"));
        }
        self.peeked = Some(next);
        self.parse_assignment_or_block()
    }

    fn parse_value(&mut self) -> Result<ConfigValue, ConfigError> {
        let (token, location) = self.require_token()?;
        let kind = match token {
            HclToken::Text(text) => ValueKind::Text(text),
            HclToken::Number(number) => ValueKind::Number(number),
            HclToken::Identifier(word) if word == "true" => ValueKind::Bool(true),
            HclToken::Identifier(word) if word == "false" => ValueKind::Bool(false),
            HclToken::OpenBrace => return self.parse_object(location),
            HclToken::OpenBracket => return self.parse_list(location),
            HclToken::Identifier(word) => {
                let text = format!(
                    "{} is not a valid value",
                    quote_unless_possibly_secret(&word, "this word")
                );
                return Err(ConfigError::at(&location, text).with_hint(
                    "enclose strings in `\"`, and write booleans as `true` or `false`",
                ));
            }
            HclToken::End => {
                return Err(ConfigError::at(
                    &location,
                    "expected a value, found the end of the file",
                ));
            }
            other => {
                return Err(ConfigError::at(
                    &location,
                    format!("expected a value, found {}", other.describe()),
                ));
            }
        };
        Ok(ConfigValue { kind, location })
    }

    fn parse_object(&mut self, location: SourceLocation) -> Result<ConfigValue, ConfigError> {
        self.increase_nesting_depth(&location)?;
        let entries = self.parse_fields(&HclToken::CloseBrace)?;
        self.depth -= 1;
        Ok(ConfigValue { kind: ValueKind::Object(entries), location })
    }

    fn parse_list(&mut self, location: SourceLocation) -> Result<ConfigValue, ConfigError> {
        self.increase_nesting_depth(&location)?;
        let mut items = Vec::new();
        let mut needs_comma = false;
        loop {
            let (token, at) = self.require_token()?;
            match token {
                HclToken::CloseBracket => break,
                HclToken::Comma => needs_comma = false,
                HclToken::End => {
                    return Err(ConfigError::at(&at, "the file ends inside a list")
                        .with_hint("a `]` is missing"));
                }
                other if needs_comma => {
                    let text = format!("expected `,` or `]` in a list, found {}", other.describe());
                    return Err(ConfigError::at(&at, text));
                }
                other => {
                    self.peeked = Some((other, at));
                    items.push(self.parse_value()?);
                    needs_comma = true;
                }
            }
        }
        self.depth -= 1;
        Ok(ConfigValue { kind: ValueKind::List(items), location })
    }

    /// Increments the nesting depth, and fails if it exceeds the limit.
    fn increase_nesting_depth(&mut self, location: &SourceLocation) -> Result<(), ConfigError> {
        self.depth += 1;
        if DOCUMENT_DEPTH_MAX < self.depth {
            let text = format!("nested deeper than {DOCUMENT_DEPTH_MAX} levels");
            return Err(ConfigError::at(location, text));
        }
        Ok(())
    }
}
