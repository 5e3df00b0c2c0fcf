//! Documents as trees with places, the same for JSON and HCL, and how two of them merge.

use crate::error::SourceLocation;

/// A piece of a document.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ConfigValue {
    pub(crate) kind: ValueKind,
    pub(crate) location: SourceLocation,
}

/// What a piece of a document is.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ValueKind {
    /// JSON's `null`, which means "not stated".
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number as it was written: its key's type decides how it is read.
    Number(String),
    /// A string, escapes resolved.
    Text(String),
    /// `[…]`.
    List(Vec<ConfigValue>),
    /// `{…}`, in the order of the document.
    Object(Vec<ConfigField>),
    /// HCL's repeated blocks of one key: a list where the key wants one, else one merged object.
    Blocks(Vec<ConfigValue>),
}

/// A key with its value.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ConfigField {
    /// As it was written.
    pub(crate) key: String,
    /// Where the key begins.
    pub(crate) location: SourceLocation,
    /// What it is set to.
    pub(crate) value: ConfigValue,
}

impl ConfigValue {
    /// Whether a setting asks for nothing, which is just what a key without effect does: `ports.grpc = -1`.
    pub(crate) fn is_disabling(&self) -> bool {
        match &self.kind {
            ValueKind::Bool(is_on) => !is_on,
            ValueKind::Number(number) => number.starts_with('-'),
            ValueKind::Text(text) => text == "false" || text.starts_with('-'),
            ValueKind::Null | ValueKind::List(_) | ValueKind::Object(_) | ValueKind::Blocks(_) => {
                false
            }
        }
    }

    /// What the value is called in errors.
    pub(crate) fn kind_name(&self) -> &'static str {
        match &self.kind {
            ValueKind::Null => "null",
            ValueKind::Bool(_) => "a boolean",
            ValueKind::Number(_) => "a number",
            ValueKind::Text(_) => "a string",
            ValueKind::List(_) => "a list",
            ValueKind::Object(_) => "an object",
            ValueKind::Blocks(_) => "several blocks",
        }
    }

    /// The value of a key, in a tree whose keys are canonical.
    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        self.fields().iter().find(|field| field.key == key).map(|field| &field.value)
    }

    /// The keys of an object with their values; none of anything else.
    pub(crate) fn fields(&self) -> &[ConfigField] {
        if let ValueKind::Object(fields) = &self.kind { fields } else { &[] }
    }

    /// Lays a later document over this one: lists append, objects merge, anything else replaces.
    pub(crate) fn merge(&mut self, later: Self) {
        match (&mut self.kind, later.kind) {
            (ValueKind::List(items), ValueKind::List(more)) => items.extend(more),
            (ValueKind::Object(entries), ValueKind::Object(more)) => {
                for entry in more {
                    match entries.iter_mut().find(|existing| existing.key == entry.key) {
                        Some(existing) => {
                            existing.location = entry.location;
                            existing.value.merge(entry.value);
                        }
                        None => entries.push(entry),
                    }
                }
            }
            (kind, other) => {
                *kind = other;
                self.location = later.location;
            }
        }
    }
}
