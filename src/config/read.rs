//! Provides typed accessors for validated documents, and collects errors and warnings.
//!
//! Each error has two messages: lictor's own for configuration files, and Consul's for HTTP
//! clients.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::time::parse_duration;

use crate::error::{ConfigError, SourceLocation};
use crate::network::template::NetworkInterfaces;
use crate::schema::InputOrigin;
use crate::syntax::value::{ConfigValue, ValueKind};

/// An error for a value that has the right type but is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ValidationError {
    /// The error reported for configuration files.
    pub(crate) error: ConfigError,
    /// The message returned to HTTP clients, as worded by Consul.
    pub(crate) consul_message: String,
}

/// Collects the errors and warnings produced while reading a document.
#[derive(Debug)]
pub(crate) struct Diagnostics {
    pub(crate) origin: InputOrigin,
    pub(crate) errors: Vec<ValidationError>,
    /// Errors for settings that an agent requires but no source sets.
    pub(crate) missing: Vec<ConfigError>,
    pub(crate) warnings: Vec<String>,
    /// The host's network interfaces, loaded when the first template needs them.
    interfaces: OnceCell<NetworkInterfaces>,
    /// Errors for script checks that are defined although scripts are disabled.
    pub(crate) disabled_checks: Vec<ConfigError>,
    /// Errors for checks and watches that the configuration omits, and that are all it lacks.
    pub(crate) skipped_definitions: Vec<ConfigError>,
    /// Whether hints may name the flags of `lictor agent`.
    pub(crate) is_for_agent: bool,
    /// Whether the files are for another host, so that address templates cannot be rendered.
    pub(crate) is_for_other_host: bool,
}

impl Diagnostics {
    pub(crate) fn new(origin: InputOrigin) -> Self {
        Self {
            origin,
            errors: Vec::new(),
            missing: Vec::new(),
            warnings: Vec::new(),
            interfaces: OnceCell::new(),
            disabled_checks: Vec::new(),
            skipped_definitions: Vec::new(),
            is_for_agent: false,
            is_for_other_host: false,
        }
    }

    /// Creates a `Diagnostics` whose address templates see `interfaces` instead of the host's
    /// network interfaces.
    #[cfg(test)]
    pub(crate) fn with_interfaces(origin: InputOrigin, interfaces: NetworkInterfaces) -> Self {
        Self { interfaces: OnceCell::from(interfaces), ..Self::new(origin) }
    }

    /// Returns the host's network interfaces, loading them on first use.
    pub(crate) fn interfaces(&self) -> &NetworkInterfaces {
        self.interfaces.get_or_init(|| NetworkInterfaces::read().unwrap_or_default())
    }

    /// Records an error, along with the message that Consul's API returns for it.
    pub(crate) fn report(&mut self, error: ConfigError, consul_message: impl Into<String>) {
        self.errors.push(ValidationError { error, consul_message: consul_message.into() });
    }

    /// Records a warning prefixed with its source location.
    pub(crate) fn warn(&mut self, location: &SourceLocation, text: impl std::fmt::Display) {
        self.warnings.push(format!("{location}: {text}"));
    }
}

/// Returns the key's string value, or an empty string if it is unset, as in Go.
pub(crate) fn get_str<'a>(object: &'a ConfigValue, key: &str) -> &'a str {
    match object.get(key).map(|value| &value.kind) {
        Some(ValueKind::Text(text)) => text,
        _ => "",
    }
}

pub(crate) fn get_bool(object: &ConfigValue, key: &str) -> Option<bool> {
    match object.get(key).map(|value| &value.kind) {
        Some(ValueKind::Bool(flag)) => Some(*flag),
        _ => None,
    }
}

pub(crate) fn get_integer(object: &ConfigValue, key: &str) -> Option<i64> {
    match object.get(key).map(|value| &value.kind) {
        Some(ValueKind::Number(raw)) => raw.parse().ok(),
        _ => None,
    }
}

/// Returns the key's duration, which the schema has already validated.
pub(crate) fn get_duration(object: &ConfigValue, key: &str) -> Option<Duration> {
    match object.get(key).map(|value| &value.kind) {
        Some(ValueKind::Text(text)) => parse_duration(text).ok(),
        _ => None,
    }
}

/// Returns the items of a list, or an empty slice if the key is unset.
pub(crate) fn get_list<'a>(object: &'a ConfigValue, key: &str) -> &'a [ConfigValue] {
    object.get(key).map_or_default(as_list)
}

pub(crate) fn as_list(value: &ConfigValue) -> &[ConfigValue] {
    if let ValueKind::List(items) = &value.kind { items } else { &[] }
}

pub(crate) fn get_strings(object: &ConfigValue, key: &str) -> Vec<String> {
    get_list(object, key).iter().filter_map(to_owned_string).collect()
}

pub(crate) fn to_owned_string(value: &ConfigValue) -> Option<String> {
    as_str(value).map(str::to_owned)
}

pub(crate) fn as_str(value: &ConfigValue) -> Option<&str> {
    match &value.kind {
        ValueKind::Text(text) => Some(text),
        _ => None,
    }
}

/// Returns the string entries of a map, or an empty map if the key is unset.
pub(crate) fn get_string_map(object: &ConfigValue, key: &str) -> BTreeMap<String, String> {
    let Some(ValueKind::Object(entries)) = object.get(key).map(|value| &value.kind) else {
        return BTreeMap::new();
    };
    entries.iter().filter_map(|e| Some((e.key.clone(), to_owned_string(&e.value)?))).collect()
}

/// Returns the location of the key's value, or of the object if the key is unset.
pub(crate) fn key_location<'a>(object: &'a ConfigValue, key: &str) -> &'a SourceLocation {
    object.get(key).map_or(&object.location, |value| &value.location)
}

/// Returns the key's integer value. Reports an error and returns `None` if it is outside `bounds`.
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
    let low = bounds.start();
    let high = bounds.end();
    let text = if *high == i64::MAX {
        format!("`{key}` cannot be {number}, must be at least {low}")
    } else {
        format!("`{key}` cannot be {number}, must be between {low} and {high}")
    };
    let consul_message = format!("{key} cannot be {number}. Must be between {low} and {high}");
    diagnostics.report(ConfigError::at(key_location(object, key), text), consul_message);
    None
}
