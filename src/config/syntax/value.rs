//! Defines the document tree shared by JSON and HCL, with source locations, and merges such trees.

use crate::error::SourceLocation;

/// A value in a configuration document, with its source location.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ConfigValue {
    pub(crate) kind: ValueKind,
    pub(crate) location: SourceLocation,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ValueKind {
    /// JSON `null`, which means unset.
    Null,
    Bool(bool),
    /// An unparsed number. The key's schema type determines how it is parsed.
    Number(String),
    /// A string, with escapes decoded.
    Text(String),
    List(Vec<ConfigValue>),
    /// An object, with its fields in document order.
    Object(Vec<ConfigField>),
    /// Repeated HCL blocks with the same key. The schema converts them to a list or merges them
    /// into one object.
    Blocks(Vec<ConfigValue>),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ConfigField {
    /// The key in its original spelling.
    pub(crate) key: String,
    /// The location of the key.
    pub(crate) location: SourceLocation,
    pub(crate) value: ConfigValue,
}

impl From<bool> for ValueKind {
    fn from(is_on: bool) -> Self {
        Self::Bool(is_on)
    }
}

impl From<&str> for ValueKind {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl ConfigValue {
    /// Returns a document in which the dotted `key` has this value.
    pub(crate) fn nest_under(self, key: &str) -> Self {
        key.rsplit('.').fold(self, |value, key| {
            let location = value.location.clone();
            let field = ConfigField { key: key.to_owned(), location: location.clone(), value };
            Self { kind: ValueKind::Object(vec![field]), location }
        })
    }

    /// Returns whether the value requests no feature, as in `ports.grpc = -1`, `segments = []`,
    /// `partition = "default"` or `audit { enabled = false }`. A key that lictor does not implement
    /// causes no warning if it has such a value.
    pub(crate) fn is_off(&self) -> bool {
        match &self.kind {
            ValueKind::Null => true,
            ValueKind::Bool(is_on) => !is_on,
            ValueKind::Number(number) => number.starts_with('-'),
            ValueKind::Text(text) => {
                matches!(text.as_str(), "" | "false" | "disabled" | "default" | "allow")
                    || text.starts_with('-')
            }
            ValueKind::List(items) | ValueKind::Blocks(items) => items.iter().all(Self::is_off),
            ValueKind::Object(fields) => match self.get("enabled").or_else(|| self.get("mode")) {
                Some(switch) => switch.is_off(),
                None => fields.iter().all(|field| field.value.is_off()),
            },
        }
    }

    /// Describes the value's type for an error message.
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

    /// Returns the value of `key`. The match is exact, so the tree's keys must be canonical.
    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        self.fields().iter().find(|field| field.key == key).map(|field| &field.value)
    }

    /// Returns the fields of an object, or an empty slice for any other value.
    pub(crate) fn fields(&self) -> &[ConfigField] {
        if let ValueKind::Object(fields) = &self.kind { fields } else { &[] }
    }

    /// Merges `later` into this value. Lists are appended, objects are merged recursively, and
    /// other values are replaced.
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
