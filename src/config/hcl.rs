//! HCL 1 text → Value, as Consul 1.8.7 reads it.
//!
//! An own parser, since hcl-rs is HCL 2 and refuses much of this: several attributes on one line, commas
//! between them, quoted keys on the left of `=`, octal numbers, `[1,,2]`, free text in `${…}`. What Consul
//! does and we do too: a file that begins with `{` is JSON; labels are keys of nested objects.
//! Not done: nothing is interpolated.

use std::sync::Arc;

use lictor_base::model::limits::DOCUMENT_DEPTH_MAX;

use crate::fault::{ConfigError, SourceLocation};
use crate::json;
use crate::lexer::{HclToken, quote_if_short, tokens};
use crate::value::{Field, Kind, Value};

/// Reads a document. An object holds a key as often as it is stated.
pub(crate) fn parse(source: &Arc<str>, text: &str) -> Result<Value, ConfigError> {
    if text.trim_start().starts_with('{') {
        return json::parse(source, text);
    }
    let place = SourceLocation { source: Arc::clone(source), line: 1, column: 1 };
    let mut parser = HclParser { tokens: tokens(source, text)?.into_iter(), ahead: None, depth: 0 };
    let entries = parser.entries(&HclToken::End)?;
    Ok(Value { kind: Kind::Object(entries), place })
}

/// A walk over tokens.
struct HclParser {
    /// What is to come.
    tokens: std::vec::IntoIter<(HclToken, SourceLocation)>,
    /// A token that was looked at.
    ahead: Option<(HclToken, SourceLocation)>,
    /// Open braces and brackets.
    depth: usize,
}

impl HclParser {
    fn next(&mut self) -> Option<(HclToken, SourceLocation)> {
        self.ahead.take().or_else(|| self.tokens.next())
    }

    /// The next token. The list ends with `End`, behind which nobody asks.
    fn take(&mut self) -> Result<(HclToken, SourceLocation), ConfigError> {
        self.next().ok_or_else(|| ConfigError::without_location("the document ends too early"))
    }

    /// Attributes and blocks up to a closing token, which is taken too.
    fn entries(&mut self, close: &HclToken) -> Result<Vec<Field>, ConfigError> {
        let mut entries = Vec::new();
        loop {
            let (token, place) = self.take()?;
            match token {
                token if token == *close => return Ok(entries),
                HclToken::Comma if !entries.is_empty() => {}
                HclToken::Word(key) | HclToken::Text(key) => {
                    let value = self.after_key()?;
                    entries.push(Field { key, place, value });
                }
                HclToken::End => {
                    return Err(ConfigError::at(&place, "the file ends inside a block")
                        .with_hint("a `}` is missing"));
                }
                other => {
                    let text = format!("expected a key, found {}", other.name());
                    return Err(ConfigError::at(&place, text));
                }
            }
        }
    }

    /// What follows a key: `= value`, `{ … }`, or a label and then a block.
    fn after_key(&mut self) -> Result<Value, ConfigError> {
        let (token, place) = self.take()?;
        match token {
            HclToken::Assign => self.value(),
            HclToken::OpenBrace => self.object(place),
            HclToken::Word(label) | HclToken::Text(label) => {
                self.enter(&place)?;
                let value = self.after_label()?;
                self.depth -= 1;
                let entry = Field { key: label, place: place.clone(), value };
                Ok(Value { kind: Kind::Object(vec![entry]), place })
            }
            HclToken::End => {
                Err(ConfigError::at(&place, "the file ends where `=` or `{` should stand"))
            }
            other => Err(ConfigError::at(
                &place,
                format!("expected `=` or `{{`, found {}", other.name()),
            )),
        }
    }

    /// What follows a label: a block, or one more label.
    fn after_label(&mut self) -> Result<Value, ConfigError> {
        let next = self.take()?;
        if next.0 == HclToken::Assign {
            return Err(ConfigError::at(&next.1, "expected `{` after a label, found `=`"));
        }
        self.ahead = Some(next);
        self.after_key()
    }

    fn value(&mut self) -> Result<Value, ConfigError> {
        let (token, place) = self.take()?;
        let kind = match token {
            HclToken::Text(text) => Kind::Text(text),
            HclToken::Number(number) => Kind::Number(number),
            HclToken::Word(word) if word == "true" => Kind::Bool(true),
            HclToken::Word(word) if word == "false" => Kind::Bool(false),
            HclToken::OpenBrace => return self.object(place),
            HclToken::OpenBracket => return self.list(place),
            HclToken::Word(word) => {
                let text = format!("{} is no value", quote_if_short(&word, "this word"));
                return Err(ConfigError::at(&place, text)
                    .with_hint("strings are written in `\"`, booleans as `true` or `false`"));
            }
            HclToken::End => {
                return Err(ConfigError::at(&place, "the file ends where a value should stand"));
            }
            other => {
                return Err(ConfigError::at(
                    &place,
                    format!("expected a value, found {}", other.name()),
                ));
            }
        };
        Ok(Value { kind, place })
    }

    fn object(&mut self, place: SourceLocation) -> Result<Value, ConfigError> {
        self.enter(&place)?;
        let entries = self.entries(&HclToken::CloseBrace)?;
        self.depth -= 1;
        Ok(Value { kind: Kind::Object(entries), place })
    }

    fn list(&mut self, place: SourceLocation) -> Result<Value, ConfigError> {
        self.enter(&place)?;
        let mut items = Vec::new();
        let mut needs_comma = false;
        loop {
            let (token, at) = self.take()?;
            match token {
                HclToken::CloseBracket => break,
                HclToken::Comma => needs_comma = false,
                HclToken::End => {
                    return Err(ConfigError::at(&at, "the file ends inside a list")
                        .with_hint("a `]` is missing"));
                }
                other if needs_comma => {
                    let text = format!("expected `,` or `]` in a list, found {}", other.name());
                    return Err(ConfigError::at(&at, text));
                }
                other => {
                    self.ahead = Some((other, at));
                    items.push(self.value()?);
                    needs_comma = true;
                }
            }
        }
        self.depth -= 1;
        Ok(Value { kind: Kind::List(items), place })
    }

    /// Goes one level down, if that is allowed.
    fn enter(&mut self, place: &SourceLocation) -> Result<(), ConfigError> {
        self.depth += 1;
        if DOCUMENT_DEPTH_MAX < self.depth {
            let text = format!("nested deeper than {DOCUMENT_DEPTH_MAX} levels");
            return Err(ConfigError::at(place, text));
        }
        Ok(())
    }
}
