//! Reads fields from JSON request bodies the way Go's decoder does, with the same error messages.
//!
//! Keys are case-insensitive, and unknown keys can be rejected on request. `null` is treated as the
//! zero value of the expected type, also inside lists and maps.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::time::parse_duration;
use serde::Deserialize as _;
use serde_json::{Map, Value};

use crate::error::ApiError;

/// A JSON object with typed field accessors.
#[derive(Clone, Copy)]
pub(crate) struct JsonObject<'a> {
    fields: &'a Map<String, Value>,
    /// The Go type name to use in error messages.
    name: &'static str,
}

/// Parses a request body. As in Consul, invalid Unicode becomes replacement characters, and
/// anything after the first value is ignored.
/// # Errors
/// Returns [`ApiError::Decode`] if the body is empty, truncated, not JSON, or nested deeper than
/// 128 levels.
pub(crate) fn parse_json(body: &[u8]) -> Result<Value, ApiError> {
    if body.iter().all(u8::is_ascii_whitespace) {
        return Err(ApiError::Decode("EOF".to_owned()));
    }
    let text = lictor_config::replace_invalid_unicode(body);
    // serde_json stops at 128 levels, which is `limits::DOCUMENT_DEPTH_MAX`.
    Value::deserialize(&mut serde_json::Deserializer::from_str(&text)).map_err(|error| {
        let text = if error.is_eof() { "unexpected EOF".to_owned() } else { error.to_string() };
        ApiError::Decode(text)
    })
}

/// Returns the items of a top-level array, treating `null` as empty. `name` is the Go type name for
/// error messages.
/// # Errors
/// Returns [`ApiError::Decode`] if the value is neither an array nor `null`.
pub(crate) fn expect_array<'a>(value: &'a Value, name: &str) -> Result<&'a [Value], ApiError> {
    match value {
        Value::Array(items) => Ok(items),
        Value::Null => Ok(&[]),
        other => Err(top_level_type_error(other, name)),
    }
}

/// Builds the error for a top-level value of the wrong type.
fn top_level_type_error(found: &Value, name: &str) -> ApiError {
    let kind = json_type_name(found);
    ApiError::Decode(format!("json: cannot unmarshal {kind} into Go value of type {name}"))
}

impl<'a> JsonObject<'a> {
    /// Wraps a top-level object, treating `null` as an empty object.
    pub(crate) fn from_value(value: &'a Value, name: &'static str) -> Result<Self, ApiError> {
        match value {
            Value::Object(fields) => Ok(Self { fields, name }),
            Value::Null => Ok(Self { fields: empty_map(), name }),
            other => Err(top_level_type_error(other, name)),
        }
    }

    /// Changes the type name used in error messages.
    pub(crate) fn with_type_name(self, name: &'static str) -> Self {
        Self { name, ..self }
    }

    /// Rejects any field that is not in `keys`, so that a misspelled field cannot silently change
    /// the request's meaning.
    pub(crate) fn reject_unknown_fields(self, keys: &[&str]) -> Result<Self, ApiError> {
        let is_unknown =
            |found: &&String| !keys.iter().any(|key| matches_field_name_loosely(found, key));
        match self.fields.keys().find(is_unknown) {
            None => Ok(self),
            Some(unknown) => Err(ApiError::Decode(format!("json: unknown field {unknown:?}"))),
        }
    }

    /// Returns a string field, or `""` if it is absent.
    pub(crate) fn get_str(&self, key: &str) -> Result<&'a str, ApiError> {
        match self.find_field(key) {
            None => Ok(""),
            Some(Value::String(text)) => Ok(text),
            Some(other) => Err(self.field_type_error(key, other, "string")),
        }
    }

    /// Returns a boolean field, or `false` if it is absent.
    pub(crate) fn get_bool(&self, key: &str) -> Result<bool, ApiError> {
        Ok(self.get_optional_bool(key)?.unwrap_or_default())
    }

    pub(crate) fn get_optional_bool(&self, key: &str) -> Result<Option<bool>, ApiError> {
        match self.find_field(key) {
            None => Ok(None),
            Some(Value::Bool(flag)) => Ok(Some(*flag)),
            Some(other) => Err(self.field_type_error(key, other, "bool")),
        }
    }

    pub(crate) fn get_i64(&self, key: &str) -> Result<Option<i64>, ApiError> {
        match self.find_field(key) {
            None => Ok(None),
            Some(Value::Number(number)) => {
                let out_of_range = || self.unmarshal_error(key, &format!("number {number}"), "int");
                number.as_i64().map(Some).ok_or_else(out_of_range)
            }
            Some(other) => Err(self.field_type_error(key, other, "int")),
        }
    }

    /// Returns a numeric field, or 0 if it is absent.
    pub(crate) fn get_f64(&self, key: &str) -> Result<f64, ApiError> {
        match self.find_field(key) {
            None => Ok(0.0),
            Some(value) => {
                value.as_f64().ok_or_else(|| self.field_type_error(key, value, "float64"))
            }
        }
    }

    /// Returns a list of numbers. As in Go, a `null` element becomes 0.
    pub(crate) fn get_f64_list(&self, key: &str) -> Result<Vec<f64>, ApiError> {
        let list = match self.find_field(key) {
            None => return Ok(Vec::new()),
            Some(Value::Array(list)) => list,
            Some(other) => return Err(self.field_type_error(key, other, "[]float64")),
        };
        let number = |value: &Value| match value {
            Value::Null => Ok(0.0),
            other => other.as_f64().ok_or_else(|| self.field_type_error(key, other, "float64")),
        };
        list.iter().map(number).collect()
    }

    /// Returns an unsigned integer field, or 0 if it is absent.
    pub(crate) fn get_u64(&self, key: &str) -> Result<u64, ApiError> {
        match self.find_field(key) {
            None => Ok(0),
            Some(value) => value.as_u64().ok_or_else(|| match value {
                Value::Number(number) => {
                    self.unmarshal_error(key, &format!("number {number}"), "uint64")
                }
                other => self.field_type_error(key, other, "uint64"),
            }),
        }
    }

    /// Returns a duration given as a Go duration string or in nanoseconds, or zero if the field is
    /// absent.
    pub(crate) fn get_duration(&self, key: &str) -> Result<Duration, ApiError> {
        match self.find_field(key) {
            None => Ok(Duration::ZERO),
            Some(Value::String(text)) if text.is_empty() => Ok(Duration::ZERO),
            Some(Value::String(text)) => parse_duration(text)
                .map_err(|_| ApiError::Decode(format!("time: invalid duration {text:?}"))),
            Some(value) => match value.as_u64() {
                Some(nanos) => Ok(Duration::from_nanos(nanos)),
                None => Err(self.field_type_error(key, value, "time.Duration")),
            },
        }
    }

    /// Returns a nested object. `name` is its Go type name for error messages.
    pub(crate) fn get_object(
        &self,
        key: &str,
        name: &'static str,
    ) -> Result<Option<Self>, ApiError> {
        match self.find_field(key) {
            None => Ok(None),
            Some(Value::Object(fields)) => Ok(Some(Self { fields, name })),
            Some(other) => Err(self.field_type_error(key, other, name)),
        }
    }

    /// Returns a list of nested objects, which is empty if the field is absent.
    pub(crate) fn get_objects(&self, key: &str, name: &'static str) -> Result<Vec<Self>, ApiError> {
        let list = match self.find_field(key) {
            None => return Ok(Vec::new()),
            Some(Value::Array(list)) => list,
            Some(other) => return Err(self.field_type_error(key, other, name)),
        };
        let object = |value: &'a Value| match value {
            Value::Object(fields) => Ok(Self { fields, name }),
            Value::Null => Ok(Self { fields: empty_map(), name }),
            other => Err(self.field_type_error(key, other, name)),
        };
        list.iter().map(object).collect()
    }

    /// Returns a list of strings, which is empty if the field is absent.
    pub(crate) fn get_str_list(&self, key: &str) -> Result<Vec<&'a str>, ApiError> {
        let list = match self.find_field(key) {
            None => return Ok(Vec::new()),
            Some(Value::Array(list)) => list,
            Some(other) => return Err(self.field_type_error(key, other, "[]string")),
        };
        list.iter().map(|value| self.element_as_str(key, value)).collect()
    }

    pub(crate) fn get_string_list(&self, key: &str) -> Result<Vec<String>, ApiError> {
        Ok(self.get_str_list(key)?.into_iter().map(str::to_owned).collect())
    }

    /// Returns a map of strings. Its keys keep their original case.
    pub(crate) fn get_string_map(&self, key: &str) -> Result<BTreeMap<String, String>, ApiError> {
        let entries = self.get_map(key, "map[string]string")?.into_iter().flatten();
        let text = |(name, value): (&String, &'a Value)| {
            Ok((name.clone(), self.element_as_str(key, value)?.to_owned()))
        };
        entries.map(text).collect()
    }

    /// Converts an element of the list or map in the field `key` to a string.
    pub(crate) fn element_as_str(&self, key: &str, value: &'a Value) -> Result<&'a str, ApiError> {
        match value {
            Value::String(text) => Ok(text),
            Value::Null => Ok(""),
            other => Err(self.field_type_error(key, other, "string")),
        }
    }

    /// Returns a map of arbitrary values. Its keys keep their original case.
    pub(crate) fn get_map(
        &self,
        key: &str,
        go_type: &str,
    ) -> Result<Option<&'a Map<String, Value>>, ApiError> {
        match self.find_field(key) {
            None => Ok(None),
            Some(Value::Object(map)) => Ok(Some(map)),
            Some(other) => Err(self.field_type_error(key, other, go_type)),
        }
    }

    /// Returns a field of any type, or `None` if it is absent or `null`.
    pub(crate) fn get_value(&self, key: &str) -> Option<&'a Value> {
        self.find_field(key)
    }

    /// Returns whether a field is present, even if it is `null`.
    pub(crate) fn has_field(&self, key: &str) -> bool {
        self.fields.keys().any(|found| matches_field_name_loosely(found, key))
    }

    /// Builds the error for a field of the wrong type.
    pub(crate) fn field_type_error(&self, key: &str, found: &Value, go_type: &str) -> ApiError {
        self.unmarshal_error(key, json_type_name(found), go_type)
    }

    fn unmarshal_error(&self, key: &str, found: &str, go_type: &str) -> ApiError {
        let name = self.name;
        let text = format!(
            "json: cannot unmarshal {found} into Go struct field {name}.{key} of type {go_type}"
        );
        ApiError::Decode(text)
    }

    /// Looks up a field by its exact key, or else ignoring case and underscores. A `null` field
    /// counts as absent.
    fn find_field(&self, key: &str) -> Option<&'a Value> {
        let exact = self.fields.get(key);
        let fuzzy = || self.fields.iter().find(|(found, _)| matches_field_name_loosely(found, key));
        exact.or_else(|| fuzzy().map(|(_, value)| value)).filter(|value| !value.is_null())
    }
}

fn matches_field_name_loosely(found: &str, key: &str) -> bool {
    let normalized =
        found.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase());
    normalized.eq(key.bytes().map(|byte| byte.to_ascii_lowercase()))
}

/// Returns Go's name for the type of a JSON value.
fn json_type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

fn empty_map() -> &'static Map<String, Value> {
    static EMPTY: std::sync::LazyLock<Map<String, Value>> = std::sync::LazyLock::new(Map::new);
    &EMPTY
}
