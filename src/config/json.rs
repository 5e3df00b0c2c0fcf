//! JSON text → Value, strictly.
//!
//! serde_json decides what is JSON, for it bounds the depth and says line and column; jsonc-parser, which
//! keeps ranges but accepts more than JSON, then only says where everything stands.

use std::cell::Cell;
use std::sync::Arc;

use jsonc_parser::ast::{Object, ObjectProp, Value as Node};
use jsonc_parser::common::Ranged;
use jsonc_parser::{CollectOptions, CommentCollectionStrategy, ParseOptions};

use crate::fault::{ConfigError, SourceLocation};
use crate::unicode::hint_about;
use crate::value::{Field, Kind, Value};

/// Reads a document. An object holds a key as often as it is stated.
pub(crate) fn parse(source: &Arc<str>, text: &str) -> Result<Value, ConfigError> {
    if let Err(fault) = serde_json::from_str::<serde_json::Value>(text) {
        return Err(syntax_fault(source, text, &fault));
    }
    let parsed = jsonc_parser::parse_to_ast(
        text,
        &CollectOptions { comments: CommentCollectionStrategy::Off, tokens: false },
        &STRICT,
    );
    let whole = SourceLocation::whole_source(source);
    match parsed {
        Ok(parsed) => match parsed.value {
            Some(node) => Ok(JsonWalk { source, lines: LineIndex::new(text) }.value(&node)),
            None => Err(ConfigError::at(&whole, "the file is empty")),
        },
        Err(fault) => Err(ConfigError::at(&whole, format!("invalid JSON: {}", fault.kind()))),
    }
}

fn syntax_fault(source: &Arc<str>, text: &str, fault: &serde_json::Error) -> ConfigError {
    let lines = LineIndex::new(text);
    // serde_json counts columns in bytes, from 1; 0 is the break before the line.
    let start = lines.starts.get(fault.line().saturating_sub(1)).copied().unwrap_or(0);
    let at = start + fault.column().saturating_sub(1);
    let place = lines.place(source, at);
    let hint = text.get(at..).and_then(|rest| match rest.chars().next()? {
        '#' | '/' => Some("JSON has no comments: take them out"),
        letter => hint_about(letter),
    });
    // serde_json ends its text with the position, which stands in front already.
    let full = fault.to_string();
    let text = full.rsplit_once(" at line ").map_or(full.as_str(), |(text, _)| text);
    let fault = ConfigError::at(&place, format!("invalid JSON: {text}"));
    if let Some(hint) = hint {
        return fault.with_hint(hint);
    }
    match text {
        "key must be a string" => {
            fault.with_hint("keys are written in `\"`, and JSON has no comments")
        }
        "trailing comma" => fault.with_hint("JSON allows no comma before `}` or `]`"),
        "EOF while parsing a value" => fault.with_hint("the file ends where a value should stand"),
        _ if text.starts_with("EOF") => fault.with_hint("the file seems to be cut off"),
        _ => fault,
    }
}

/// The walk over a syntax tree.
struct JsonWalk<'a> {
    /// Whose text it is.
    source: &'a Arc<str>,
    lines: LineIndex<'a>,
}

impl JsonWalk<'_> {
    fn value(&self, node: &Node<'_>) -> Value {
        let place = self.lines.place(self.source, node.start());
        let kind = match node {
            Node::StringLit(text) => Kind::Text(text.value.clone().into_owned()),
            Node::NumberLit(number) => Kind::Number(number.value.to_owned()),
            Node::BooleanLit(boolean) => Kind::Bool(boolean.value),
            Node::NullKeyword(_) => Kind::Null,
            Node::Array(array) => {
                Kind::List(array.elements.iter().map(|node| self.value(node)).collect())
            }
            Node::Object(object) => Kind::Object(self.entries(object)),
        };
        Value { kind, place }
    }

    fn entries(&self, object: &Object<'_>) -> Vec<Field> {
        let entry = |property: &ObjectProp<'_>| Field {
            key: property.name.as_str().to_owned(),
            place: self.lines.place(self.source, property.range.start),
            value: self.value(&property.value),
        };
        object.properties.iter().map(entry).collect()
    }
}

/// Byte offsets → lines and columns.
pub(crate) struct LineIndex<'a> {
    text: &'a str,
    /// Where each line begins, in bytes.
    starts: Vec<usize>,
    /// The last offset that was asked for, and the characters before it on its line: offsets come in
    /// order, and a file of one line must not be counted from its start each time.
    last: Cell<(usize, usize)>,
}

impl<'a> LineIndex<'a> {
    /// Finds the lines of a text.
    pub(crate) fn new(text: &'a str) -> Self {
        let breaks = text.bytes().enumerate().filter(|(_, byte)| *byte == b'\n');
        let starts = std::iter::once(0).chain(breaks.map(|(at, _)| at + 1)).collect();
        Self { text, starts, last: Cell::new((0, 0)) }
    }

    /// The place of an offset.
    pub(crate) fn place(&self, source: &Arc<str>, offset: usize) -> SourceLocation {
        let line = self.starts.partition_point(|start| *start <= offset);
        let start = self.starts.get(line.saturating_sub(1)).copied().unwrap_or(0);
        let (last, before) = self.last.get();
        let (from, before) =
            if start <= last && last <= offset { (last, before) } else { (start, 0) };
        let chars = before + self.text.get(from..offset).map_or(0, |part| part.chars().count());
        self.last.set((offset, chars));
        SourceLocation {
            source: Arc::clone(source),
            line: u32::try_from(line).unwrap_or(u32::MAX),
            column: u32::try_from(chars + 1).unwrap_or(u32::MAX),
        }
    }
}

/// JSON and nothing more.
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
