//! Canonical Value → plain Rust values, with what is wrong about them noted in both languages: ours for
//! files, Consul's for its HTTP clients.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::time::parse_duration;

use crate::error::{ConfigError, SourceLocation};
use crate::schema::InputOrigin;
use crate::template::NetworkInterfaces;
use crate::value::{ConfigValue, ValueKind};

/// A value that has the right type and is still impossible.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ValidationError {
    /// As it is said of a file.
    pub(crate) error: ConfigError,
    /// As Consul's API says it.
    pub(crate) consul_message: String,
}

/// Reads values and notes what is wrong with them.
#[derive(Debug)]
pub(crate) struct Diagnostics {
    /// Who wrote the document.
    pub(crate) origin: InputOrigin,
    pub(crate) errors: Vec<ValidationError>,
    /// What is not stated although an agent needs it.
    pub(crate) missing: Vec<ConfigError>,
    /// What is right but should be said.
    pub(crate) warnings: Vec<String>,
    /// What templates choose from; read when the first one needs it.
    interfaces: OnceCell<NetworkInterfaces>,
    /// Checks that run programs, where none may run.
    pub(crate) disabled_checks: Vec<ConfigError>,
}

impl Diagnostics {
    /// Nothing to say yet.
    pub(crate) fn new(origin: InputOrigin) -> Self {
        let interfaces = OnceCell::new();
        let (errors, missing, disabled_checks) = (Vec::new(), Vec::new(), Vec::new());
        Self { origin, errors, missing, warnings: Vec::new(), disabled_checks, interfaces }
    }

    /// The same on a machine with these interfaces.
    #[cfg(test)]
    pub(crate) fn with_interfaces(origin: InputOrigin, interfaces: NetworkInterfaces) -> Self {
        Self { interfaces: OnceCell::from(interfaces), ..Self::new(origin) }
    }

    /// The interfaces of the machine.
    pub(crate) fn interfaces(&self) -> &NetworkInterfaces {
        self.interfaces.get_or_init(NetworkInterfaces::from_system)
    }

    /// Notes a fault, with what Consul's API would say.
    pub(crate) fn report(&mut self, error: ConfigError, consul_message: impl Into<String>) {
        self.errors.push(ValidationError { error, consul_message: consul_message.into() });
    }

    /// Notes a warning about a place.
    pub(crate) fn warn(&mut self, location: &SourceLocation, text: impl std::fmt::Display) {
        self.warnings.push(format!("{location}: {text}"));
    }
}

/// The text of a key; empty where it is not stated, as in Go.
pub(crate) fn get_str<'a>(object: &'a ConfigValue, key: &str) -> &'a str {
    match object.get(key).map(|value| &value.kind) {
        Some(ValueKind::Text(text)) => text,
        _ => "",
    }
}

/// Whether a key is stated and true.
pub(crate) fn get_bool(object: &ConfigValue, key: &str) -> Option<bool> {
    match object.get(key).map(|value| &value.kind) {
        Some(ValueKind::Bool(flag)) => Some(*flag),
        _ => None,
    }
}

/// The whole number of a key.
pub(crate) fn get_integer(object: &ConfigValue, key: &str) -> Option<i64> {
    match object.get(key).map(|value| &value.kind) {
        Some(ValueKind::Number(raw)) => raw.parse().ok(),
        _ => None,
    }
}

/// The duration of a key; the schema has seen that it is one.
pub(crate) fn get_duration(object: &ConfigValue, key: &str) -> Option<Duration> {
    match object.get(key).map(|value| &value.kind) {
        Some(ValueKind::Text(text)) => parse_duration(text).ok(),
        _ => None,
    }
}

/// The items of a list.
pub(crate) fn get_list<'a>(object: &'a ConfigValue, key: &str) -> &'a [ConfigValue] {
    match object.get(key).map(|value| &value.kind) {
        Some(ValueKind::List(items)) => items,
        _ => &[],
    }
}

/// The strings of a list.
pub(crate) fn get_strings(object: &ConfigValue, key: &str) -> Vec<String> {
    get_list(object, key).iter().filter_map(to_owned_string).collect()
}

/// A value's own string.
pub(crate) fn to_owned_string(value: &ConfigValue) -> Option<String> {
    as_str(value).map(str::to_owned)
}

/// The same, where it stands.
pub(crate) fn as_str(value: &ConfigValue) -> Option<&str> {
    match &value.kind {
        ValueKind::Text(text) => Some(text),
        _ => None,
    }
}

/// The strings of a map, with their places.
pub(crate) fn get_string_map(object: &ConfigValue, key: &str) -> BTreeMap<String, String> {
    let Some(ValueKind::Object(entries)) = object.get(key).map(|value| &value.kind) else {
        return BTreeMap::new();
    };
    entries.iter().filter_map(|e| Some((e.key.clone(), to_owned_string(&e.value)?))).collect()
}

/// Where a key is set, or else where the object begins.
pub(crate) fn key_location<'a>(object: &'a ConfigValue, key: &str) -> &'a SourceLocation {
    object.get(key).map_or(&object.location, |value| &value.location)
}

/// A number between bounds.
pub(crate) fn get_integer_in_range(
    diagnostics: &mut Diagnostics,
    object: &ConfigValue,
    key: &str,
    bounds: std::ops::RangeInclusive<i64>,
) -> Option<i64> {
    let number = get_integer(object, key)?;
    if bounds.contains(&number) {
        return Some(number);
    }
    let (low, high) = (bounds.start(), bounds.end());
    let text = if *high == i64::MAX {
        format!("`{key}` cannot be {number}, must be at least {low}")
    } else {
        format!("`{key}` cannot be {number}, must be between {low} and {high}")
    };
    let consul_message = format!("{key} cannot be {number}. Must be between {low} and {high}");
    diagnostics.report(ConfigError::at(key_location(object, key), text), consul_message);
    None
}
