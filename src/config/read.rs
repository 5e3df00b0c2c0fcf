//! Canonical Value → plain Rust values, with what is wrong about them noted in both languages: ours for
//! files, Consul's for its HTTP clients.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::time::parse_duration;

use crate::fault::{ConfigError, SourceLocation};
use crate::schema::Author;
use crate::template::Interfaces;
use crate::value::{Kind, Value};

/// A value that has the right type and is still impossible.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Problem {
    /// As it is said of a file.
    pub(crate) fault: ConfigError,
    /// As Consul's API says it.
    pub(crate) consul: String,
}

/// Reads values and notes what is wrong with them.
#[derive(Debug)]
pub(crate) struct Notes {
    /// Who wrote the document.
    pub(crate) author: Author,
    pub(crate) problems: Vec<Problem>,
    /// What is not stated although an agent needs it.
    pub(crate) missing: Vec<ConfigError>,
    /// What is right but should be said.
    pub(crate) warnings: Vec<String>,
    /// What templates choose from; read when the first one needs it.
    interfaces: OnceCell<Interfaces>,
    /// Checks that run programs, where none may run.
    pub(crate) disabled: Vec<ConfigError>,
}

impl Notes {
    /// Nothing to say yet.
    pub(crate) fn new(author: Author) -> Self {
        let interfaces = OnceCell::new();
        let (problems, missing, disabled) = (Vec::new(), Vec::new(), Vec::new());
        Self { author, problems, missing, warnings: Vec::new(), disabled, interfaces }
    }

    /// The same on a machine with these interfaces.
    #[cfg(test)]
    pub(crate) fn on(author: Author, interfaces: Interfaces) -> Self {
        Self { interfaces: OnceCell::from(interfaces), ..Self::new(author) }
    }

    /// The interfaces of the machine.
    pub(crate) fn interfaces(&self) -> &Interfaces {
        self.interfaces.get_or_init(Interfaces::read)
    }

    /// Notes a fault, with what Consul's API would say.
    pub(crate) fn problem(&mut self, fault: ConfigError, consul: impl Into<String>) {
        self.problems.push(Problem { fault, consul: consul.into() });
    }

    /// Notes a warning about a place.
    pub(crate) fn warn(&mut self, place: &SourceLocation, text: impl std::fmt::Display) {
        self.warnings.push(format!("{place}: {text}"));
    }
}

/// The text of a key; empty where it is not stated, as in Go.
pub(crate) fn text<'a>(object: &'a Value, key: &str) -> &'a str {
    match object.entry(key).map(|value| &value.kind) {
        Some(Kind::Text(text)) => text,
        _ => "",
    }
}

/// Whether a key is stated and true.
pub(crate) fn flag(object: &Value, key: &str) -> Option<bool> {
    match object.entry(key).map(|value| &value.kind) {
        Some(Kind::Bool(flag)) => Some(*flag),
        _ => None,
    }
}

/// The whole number of a key.
pub(crate) fn integer(object: &Value, key: &str) -> Option<i64> {
    match object.entry(key).map(|value| &value.kind) {
        Some(Kind::Number(raw)) => raw.parse().ok(),
        _ => None,
    }
}

/// The duration of a key; the schema has seen that it is one.
pub(crate) fn duration(object: &Value, key: &str) -> Option<Duration> {
    match object.entry(key).map(|value| &value.kind) {
        Some(Kind::Text(text)) => parse_duration(text).ok(),
        _ => None,
    }
}

/// The items of a list.
pub(crate) fn items<'a>(object: &'a Value, key: &str) -> &'a [Value] {
    match object.entry(key).map(|value| &value.kind) {
        Some(Kind::List(items)) => items,
        _ => &[],
    }
}

/// The strings of a list.
pub(crate) fn texts(object: &Value, key: &str) -> Vec<String> {
    items(object, key).iter().filter_map(own_text).collect()
}

/// A value's own string.
pub(crate) fn own_text(value: &Value) -> Option<String> {
    own_str(value).map(str::to_owned)
}

/// The same, where it stands.
pub(crate) fn own_str(value: &Value) -> Option<&str> {
    match &value.kind {
        Kind::Text(text) => Some(text),
        _ => None,
    }
}

/// The strings of a map, with their places.
pub(crate) fn map(object: &Value, key: &str) -> BTreeMap<String, String> {
    let Some(Kind::Object(entries)) = object.entry(key).map(|value| &value.kind) else {
        return BTreeMap::new();
    };
    entries.iter().filter_map(|e| Some((e.key.clone(), own_text(&e.value)?))).collect()
}

/// Where a key is set, or else where the object begins.
pub(crate) fn place<'a>(object: &'a Value, key: &str) -> &'a SourceLocation {
    object.entry(key).map_or(&object.place, |value| &value.place)
}

/// A number between bounds.
pub(crate) fn bounded(
    notes: &mut Notes,
    object: &Value,
    key: &str,
    bounds: std::ops::RangeInclusive<i64>,
) -> Option<i64> {
    let number = integer(object, key)?;
    if bounds.contains(&number) {
        return Some(number);
    }
    let (low, high) = (bounds.start(), bounds.end());
    let text = if *high == i64::MAX {
        format!("`{key}` cannot be {number}, must be at least {low}")
    } else {
        format!("`{key}` cannot be {number}, must be between {low} and {high}")
    };
    let consul = format!("{key} cannot be {number}. Must be between {low} and {high}");
    notes.problem(ConfigError::at(place(object, key), text), consul);
    None
}
