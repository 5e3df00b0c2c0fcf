//! JSON text → fields: keys in any case, unknown ones refused where asked for, and errors in the words of Go's decoder.
//! `null` is the empty value of whatever stands there, in lists and maps too.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::time::parse_duration;
use serde::Deserialize as _;
use serde_json::{Map, Value};

use crate::error::ApiError;

/// An object, with what it is called in errors.
#[derive(Clone, Copy)]
pub(crate) struct JsonObject<'a> {
    fields: &'a Map<String, Value>,
    /// What it is called.
    name: &'static str,
}

/// Parses a body. What is no Unicode in it becomes replacement characters, and what follows the first value is
/// ignored, as Consul does.
///
/// # Errors
/// [`ApiError::Decode`], where it is empty, cut short, no JSON, or nested deeper than 128 levels.
pub(crate) fn parse_json(body: &[u8]) -> Result<Value, ApiError> {
    if body.iter().all(u8::is_ascii_whitespace) {
        return Err(ApiError::Decode("EOF".to_owned()));
    }
    let text = lictor_config::repair_unicode(body);
    // serde_json stops at 128 levels, which is `limits::DOCUMENT_DEPTH_MAX`.
    Value::deserialize(&mut serde_json::Deserializer::from_str(&text)).map_err(|error| {
        let text = if error.is_eof() { "unexpected EOF".to_owned() } else { error.to_string() };
        ApiError::Decode(text)
    })
}

/// The list that a body is; `null` is one without items. `name` is what it is called in errors.
///
/// # Errors
/// [`ApiError::Decode`], where it is anything else.
pub(crate) fn expect_array<'a>(value: &'a Value, name: &str) -> Result<&'a [Value], ApiError> {
    match value {
        Value::Array(items) => Ok(items),
        Value::Null => Ok(&[]),
        other => Err(root_type_error(other, name)),
    }
}

/// That a body is something else than it must be.
fn root_type_error(found: &Value, name: &str) -> ApiError {
    let kind = json_type_name(found);
    ApiError::Decode(format!("json: cannot unmarshal {kind} into Go value of type {name}"))
}

impl<'a> JsonObject<'a> {
    /// The object that a body is; `null` is one without fields.
    pub(crate) fn from_value(value: &'a Value, name: &'static str) -> Result<Self, ApiError> {
        match value {
            Value::Object(fields) => Ok(Self { fields, name }),
            Value::Null => Ok(Self { fields: empty_map(), name }),
            other => Err(root_type_error(other, name)),
        }
    }

    /// The same under another name.
    pub(crate) fn with_name(self, name: &'static str) -> Self {
        Self { name, ..self }
    }

    /// Refuses fields other than these: a misspelt one would otherwise change what is done without a sign.
    pub(crate) fn allow_only(self, keys: &[&str]) -> Result<Self, ApiError> {
        let is_unknown = |found: &&String| !keys.iter().any(|key| is_same_key(found, key));
        match self.fields.keys().find(is_unknown) {
            None => Ok(self),
            Some(unknown) => Err(ApiError::Decode(format!("json: unknown field {unknown:?}"))),
        }
    }

    /// A text; empty where it is absent.
    pub(crate) fn get_str(&self, key: &str) -> Result<&'a str, ApiError> {
        match self.find_field(key) {
            None => Ok(""),
            Some(Value::String(text)) => Ok(text),
            Some(other) => Err(self.type_error(key, other, "string")),
        }
    }

    /// A truth; false where it is absent.
    pub(crate) fn get_bool(&self, key: &str) -> Result<bool, ApiError> {
        match self.find_field(key) {
            None => Ok(false),
            Some(Value::Bool(flag)) => Ok(*flag),
            Some(other) => Err(self.type_error(key, other, "bool")),
        }
    }

    pub(crate) fn get_i64(&self, key: &str) -> Result<Option<i64>, ApiError> {
        match self.find_field(key) {
            None => Ok(None),
            Some(Value::Number(number)) => {
                let out_of_range = || self.unmarshal_error(key, &format!("number {number}"), "int");
                number.as_i64().map(Some).ok_or_else(out_of_range)
            }
            Some(other) => Err(self.type_error(key, other, "int")),
        }
    }

    /// A number with or without a fraction; 0 where it is absent.
    pub(crate) fn get_f64(&self, key: &str) -> Result<f64, ApiError> {
        match self.find_field(key) {
            None => Ok(0.0),
            Some(value) => value.as_f64().ok_or_else(|| self.type_error(key, value, "float64")),
        }
    }

    /// A list of numbers; `null` in it is 0, as for Go.
    pub(crate) fn get_f64_list(&self, key: &str) -> Result<Vec<f64>, ApiError> {
        let list = match self.find_field(key) {
            None => return Ok(Vec::new()),
            Some(Value::Array(list)) => list,
            Some(other) => return Err(self.type_error(key, other, "[]float64")),
        };
        let number = |value: &Value| match value {
            Value::Null => Ok(0.0),
            other => other.as_f64().ok_or_else(|| self.type_error(key, other, "float64")),
        };
        list.iter().map(number).collect()
    }

    /// A whole number that is not negative; 0 where it is absent.
    pub(crate) fn get_u64(&self, key: &str) -> Result<u64, ApiError> {
        match self.find_field(key) {
            None => Ok(0),
            Some(value) => value.as_u64().ok_or_else(|| match value {
                Value::Number(number) => {
                    self.unmarshal_error(key, &format!("number {number}"), "uint64")
                }
                other => self.type_error(key, other, "uint64"),
            }),
        }
    }

    /// A duration in Go's spelling, or as nanoseconds; zero where it is absent.
    pub(crate) fn get_duration(&self, key: &str) -> Result<Duration, ApiError> {
        match self.find_field(key) {
            None => Ok(Duration::ZERO),
            Some(Value::String(text)) if text.is_empty() => Ok(Duration::ZERO),
            Some(Value::String(text)) => parse_duration(text)
                .map_err(|_| ApiError::Decode(format!("time: invalid duration {text:?}"))),
            Some(value) => match value.as_u64() {
                Some(nanos) => Ok(Duration::from_nanos(nanos)),
                None => Err(self.type_error(key, value, "time.Duration")),
            },
        }
    }

    /// An object in the object.
    pub(crate) fn get_object(
        &self,
        key: &str,
        name: &'static str,
    ) -> Result<Option<Self>, ApiError> {
        match self.find_field(key) {
            None => Ok(None),
            Some(Value::Object(fields)) => Ok(Some(Self { fields, name })),
            Some(other) => Err(self.type_error(key, other, name)),
        }
    }

    /// A list of objects.
    pub(crate) fn get_objects(&self, key: &str, name: &'static str) -> Result<Vec<Self>, ApiError> {
        let list = match self.find_field(key) {
            None => return Ok(Vec::new()),
            Some(Value::Array(list)) => list,
            Some(other) => return Err(self.type_error(key, other, name)),
        };
        let object = |value: &'a Value| match value {
            Value::Object(fields) => Ok(Self { fields, name }),
            Value::Null => Ok(Self { fields: empty_map(), name }),
            other => Err(self.type_error(key, other, name)),
        };
        list.iter().map(object).collect()
    }

    /// A list of texts.
    pub(crate) fn get_str_list(&self, key: &str) -> Result<Vec<&'a str>, ApiError> {
        let list = match self.find_field(key) {
            None => return Ok(Vec::new()),
            Some(Value::Array(list)) => list,
            Some(other) => return Err(self.type_error(key, other, "[]string")),
        };
        list.iter().map(|value| self.element_as_str(key, value)).collect()
    }

    /// A map of texts, with its keys as they were written.
    pub(crate) fn get_string_map(&self, key: &str) -> Result<BTreeMap<String, String>, ApiError> {
        let entries = self.get_map(key, "map[string]string")?.into_iter().flatten();
        let text = |(name, value): (&String, &'a Value)| {
            Ok((name.clone(), self.element_as_str(key, value)?.to_owned()))
        };
        entries.map(text).collect()
    }

    /// A text in the list or map that `key` holds.
    pub(crate) fn element_as_str(&self, key: &str, value: &'a Value) -> Result<&'a str, ApiError> {
        match value {
            Value::String(text) => Ok(text),
            Value::Null => Ok(""),
            other => Err(self.type_error(key, other, "string")),
        }
    }

    /// A map of anything, with its keys as they were written.
    pub(crate) fn get_map(
        &self,
        key: &str,
        go_type: &str,
    ) -> Result<Option<&'a Map<String, Value>>, ApiError> {
        match self.find_field(key) {
            None => Ok(None),
            Some(Value::Object(map)) => Ok(Some(map)),
            Some(other) => Err(self.type_error(key, other, go_type)),
        }
    }

    /// A field of any type; nothing where it is absent or `null`.
    pub(crate) fn get_value(&self, key: &str) -> Option<&'a Value> {
        self.find_field(key)
    }

    /// Whether a field is there, `null` included.
    pub(crate) fn has_field(&self, key: &str) -> bool {
        self.fields.keys().any(|found| is_same_key(found, key))
    }

    /// That a field has the wrong type.
    pub(crate) fn type_error(&self, key: &str, found: &Value, go_type: &str) -> ApiError {
        self.unmarshal_error(key, json_type_name(found), go_type)
    }

    fn unmarshal_error(&self, key: &str, found: &str, go_type: &str) -> ApiError {
        let name = self.name;
        let text = format!(
            "json: cannot unmarshal {found} into Go struct field {name}.{key} of type {go_type}"
        );
        ApiError::Decode(text)
    }

    /// A field, its key in exactly this spelling or, failing that, in another case, with underscores or
    /// without. `null` is as good as absent.
    fn find_field(&self, key: &str) -> Option<&'a Value> {
        let exact = self.fields.get(key);
        let fuzzy = || self.fields.iter().find(|(found, _)| is_same_key(found, key));
        exact.or_else(|| fuzzy().map(|(_, value)| value)).filter(|value| !value.is_null())
    }
}

fn is_same_key(found: &str, key: &str) -> bool {
    let normalized =
        found.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase());
    normalized.eq(key.bytes().map(|byte| byte.to_ascii_lowercase()))
}

/// What Go calls a JSON value.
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
