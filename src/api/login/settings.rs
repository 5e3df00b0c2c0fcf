//! Reads the settings of an auth method. As in Consul, keys are case-insensitive, and a string is
//! accepted in place of a one-element list.

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::time::parse_duration;
use serde_json::{Map, Value};

use crate::login::LoginError;

/// An auth method's settings. Each `take_*` method removes one, so any that remain at the end are
/// unknown.
pub(in crate::login) struct AuthMethodSettings(Map<String, Value>);

impl AuthMethodSettings {
    pub(in crate::login) fn parse(text: &str) -> Result<Self, LoginError> {
        match serde_json::from_str(text) {
            Ok(Value::Object(fields)) => Ok(Self(fields)),
            Ok(Value::Null) => Ok(Self(Map::new())),
            Ok(_) | Err(_) => Err(settings_decode_error("it is not a JSON object")),
        }
    }

    /// Fails if any setting remains after the `take_*` methods have removed all known ones.
    pub(in crate::login) fn reject_unknown_keys(self) -> Result<(), LoginError> {
        let unknown: Vec<String> = self.0.into_iter().map(|(key, _)| key).collect();
        if unknown.is_empty() {
            return Ok(());
        }
        let unknown = unknown.join(", ");
        Err(settings_decode_error(&format!(
            "1 error(s) decoding:\n\n* '' has invalid keys: {unknown}"
        )))
    }

    /// Takes a string setting; returns an empty string if it is absent.
    pub(in crate::login) fn take_string(&mut self, key: &str) -> Result<String, LoginError> {
        match self.take_value(key) {
            None => Ok(String::new()),
            Some(Value::String(text)) => Ok(text),
            Some(_) => Err(settings_decode_error(&format!("'{key}' is not a string"))),
        }
    }

    /// Removes and returns a list of strings. Blank items are rejected: an unset variable in a
    /// configuration template can produce `[""]`, which could silently disable a restriction such
    /// as `BoundAudiences`.
    pub(in crate::login) fn take_string_list(
        &mut self,
        key: &str,
    ) -> Result<Vec<String>, LoginError> {
        let values = match self.take_value(key) {
            None => Vec::new(),
            Some(Value::Array(values)) => values,
            Some(value) => vec![value],
        };
        let text = |value| match value {
            Value::String(text) if !text.trim().is_empty() => Ok(text),
            Value::String(_) => {
                Err(settings_decode_error(&format!("'{key}' contains an empty string")))
            }
            _ => Err(settings_decode_error(&format!("'{key}' is not a list of strings"))),
        };
        values.into_iter().map(text).collect()
    }

    pub(in crate::login) fn take_string_map(
        &mut self,
        key: &str,
    ) -> Result<BTreeMap<String, String>, LoginError> {
        let invalid = || settings_decode_error(&format!("'{key}' is not a map of strings"));
        let fields = match self.take_value(key) {
            None => Map::new(),
            Some(Value::Object(fields)) => fields,
            Some(_) => return Err(invalid()),
        };
        let text = |(name, value)| match value {
            Value::String(text) => Ok((name, text)),
            _ => Err(invalid()),
        };
        fields.into_iter().map(text).collect()
    }

    /// Removes and returns a tolerance for a JWT's time claims, given in nanoseconds or as a string
    /// such as `30s`. Zero selects `default`, and a negative value means no tolerance.
    pub(in crate::login) fn take_leeway_duration(
        &mut self,
        key: &str,
        default: Duration,
    ) -> Result<Duration, LoginError> {
        let invalid = || settings_decode_error(&format!("'{key}' is not a duration"));
        let nanos = match self.take_value(key) {
            None => 0,
            Some(Value::Number(number)) => number.as_i64().ok_or_else(invalid)?,
            Some(Value::String(text)) => match text.parse() {
                Ok(nanos) => nanos,
                Err(_) if text.starts_with('-') => -1,
                Err(_) => {
                    let duration = parse_duration(&text).map_err(|_| invalid())?;
                    i64::try_from(duration.as_nanos()).map_err(|_| invalid())?
                }
            },
            Some(_) => return Err(invalid()),
        };
        Ok(if nanos == 0 { default } else { Duration::from_nanos(nanos.try_into().unwrap_or(0)) })
    }

    /// Removes and returns a setting. `null` is treated as absent.
    fn take_value(&mut self, key: &str) -> Option<Value> {
        let found = self.0.keys().find(|found| found.eq_ignore_ascii_case(key)).cloned()?;
        self.0.remove(&found).filter(|value| !value.is_null())
    }
}

fn settings_decode_error(reason: &str) -> LoginError {
    LoginError::InvalidConfig(format!("error decoding config: {reason}"))
}
