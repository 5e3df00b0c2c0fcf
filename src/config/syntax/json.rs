//! Parses strict JSON into a `ConfigValue` with source locations.
//!
//! serde_json validates the input first, because it limits the depth and reports the line and
//! column of errors. jsonc-parser accepts more than JSON, so it is only used to locate each value.

use std::cell::Cell;
use std::sync::Arc;

use jsonc_parser::ast::{Object, ObjectProp, Value as Node};
use jsonc_parser::common::Ranged;
use jsonc_parser::{CollectOptions, CommentCollectionStrategy, ParseOptions};

use crate::error::{ConfigError, SourceLocation};
use crate::syntax::unicode::hint_for_stray_char;
use crate::syntax::value::{ConfigField, ConfigValue, ValueKind};

/// Parses a JSON document. Duplicate keys are preserved.
pub(crate) fn parse_json(source: &Arc<str>, text: &str) -> Result<ConfigValue, ConfigError> {
    if let Err(error) = serde_json::from_str::<serde_json::Value>(text) {
        return Err(syntax_error(source, text, &error));
    }
    let parsed = jsonc_parser::parse_to_ast(
        text,
        &CollectOptions { comments: CommentCollectionStrategy::Off, tokens: false },
        &STRICT,
    );
    let file_location = SourceLocation::whole_source(source);
    match parsed {
        Ok(parsed) => match parsed.value {
            Some(node) => {
                Ok(JsonConverter { source, lines: LineIndex::new(text) }.convert_value(&node))
            }
            None => Err(ConfigError::at(&file_location, "the file is empty")),
        },
        Err(error) => {
            Err(ConfigError::at(&file_location, format!("invalid JSON: {}", error.kind())))
        }
    }
}

fn syntax_error(source: &Arc<str>, text: &str, error: &serde_json::Error) -> ConfigError {
    let lines = LineIndex::new(text);
    // serde_json's columns are 1-based byte offsets. Column 0 is the preceding newline.
    let start = lines.line_starts.get(error.line().saturating_sub(1)).copied().unwrap_or(0);
    let at = start + error.column().saturating_sub(1);
    let location = lines.locate(source, at);
    let hint = text.get(at..).and_then(|rest| match rest.chars().next()? {
        '#' | '/' => Some("JSON does not allow comments: remove them"),
        ch => hint_for_stray_char(ch),
    });
    // Strip the position from serde_json's message, since `ConfigError` already prints it.
    let full = error.to_string();
    let text = full.rsplit_once(" at line ").map_or(full.as_str(), |(text, _)| text);
    let error = ConfigError::at(&location, format!("invalid JSON: {text}"));
    if let Some(hint) = hint {
        return error.with_hint(hint);
    }
    match text {
        "key must be a string" => {
            error.with_hint("enclose keys in `\"`; JSON does not allow comments")
        }
        "trailing comma" => error.with_hint("JSON allows no comma before `}` or `]`"),
        "EOF while parsing a value" => {
            error.with_hint("expected a value, found the end of the file")
        }
        _ if text.starts_with("EOF") => error.with_hint("the file seems to be truncated"),
        _ => error,
    }
}

/// Converts jsonc-parser's syntax tree to a `ConfigValue`.
struct JsonConverter<'a> {
    /// The source name used in locations.
    source: &'a Arc<str>,
    lines: LineIndex<'a>,
}

impl JsonConverter<'_> {
    fn convert_value(&self, node: &Node<'_>) -> ConfigValue {
        let location = self.lines.locate(self.source, node.start());
        let kind = match node {
            Node::StringLit(text) => ValueKind::Text(text.value.clone().into_owned()),
            Node::NumberLit(number) => ValueKind::Number(number.value.to_owned()),
            Node::BooleanLit(boolean) => ValueKind::Bool(boolean.value),
            Node::NullKeyword(_) => ValueKind::Null,
            Node::Array(array) => ValueKind::List(
                array.elements.iter().map(|node| self.convert_value(node)).collect(),
            ),
            Node::Object(object) => ValueKind::Object(self.convert_fields(object)),
        };
        ConfigValue { kind, location }
    }

    fn convert_fields(&self, object: &Object<'_>) -> Vec<ConfigField> {
        let entry = |property: &ObjectProp<'_>| ConfigField {
            key: property.name.as_str().to_owned(),
            location: self.lines.locate(self.source, property.start()),
            value: self.convert_value(&property.value),
        };
        object.properties.iter().map(entry).collect()
    }
}

/// Maps byte offsets to lines and columns.
pub(crate) struct LineIndex<'a> {
    text: &'a str,
    /// The byte offset at which each line starts.
    line_starts: Vec<usize>,
    /// The last offset looked up and its 0-based column. Offsets arrive in order, so resuming from
    /// here avoids quadratic time on a long line.
    last_lookup: Cell<(usize, usize)>,
}

impl<'a> LineIndex<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        let breaks = text.bytes().enumerate().filter(|(_, byte)| *byte == b'\n');
        let starts = std::iter::once(0).chain(breaks.map(|(at, _)| at + 1)).collect();
        Self { text, line_starts: starts, last_lookup: Cell::new((0, 0)) }
    }

    /// Returns the line and column of a byte offset.
    pub(crate) fn locate(&self, source: &Arc<str>, offset: usize) -> SourceLocation {
        let line = self.line_starts.partition_point(|start| *start <= offset);
        let start = self.line_starts.get(line.saturating_sub(1)).copied().unwrap_or(0);
        let (last, before) = self.last_lookup.get();
        let (from, before) =
            if start <= last && last <= offset { (last, before) } else { (start, 0) };
        let chars = before + self.text.get(from..offset).map_or(0, |part| part.chars().count());
        self.last_lookup.set((offset, chars));
        SourceLocation {
            source: Arc::clone(source),
            line: u32::try_from(line).unwrap_or(u32::MAX),
            column: u32::try_from(chars + 1).unwrap_or(u32::MAX),
        }
    }
}

/// Disables all of jsonc-parser's extensions to JSON.
const STRICT: ParseOptions = ParseOptions {
    allow_comments: false,
    allow_loose_object_property_names: false,
    allow_trailing_commas: false,
    allow_missing_commas: false,
    allow_single_quoted_strings: false,
    allow_hexadecimal_numbers: false,
    allow_unary_plus_numbers: false,
    allow_bare_decimal_point_numbers: false,
    allow_non_finite_numbers: false,
    allow_extended_string_escapes: false,
};
