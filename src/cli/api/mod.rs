//! Defines the response types of the HTTP API, one per API object, for all commands.
//!
//! The types also decode responses of Consul and of the previous release: unknown fields are ignored, and
//! Consul writes `null` for an empty list or map. `-format json` prints most types that implement
//! `Serialize`, so their fields and the order of those fields are part of the CLI's output.

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

pub(super) mod acl;
pub(super) mod agent;
pub(super) mod catalog;
pub(super) mod coordinate;
pub(super) mod enrolment;
pub(super) mod kv;
pub(super) mod operator;

/// The response to creating a session or firing an event.
#[derive(Deserialize)]
pub(super) struct IdResponse {
    #[serde(rename = "ID")]
    pub(super) id: String,
}

/// A decoded response that serializes as the original JSON, so that `-format json` prints all of
/// its fields in the agent's order.
pub(super) struct Verbatim<T> {
    json: Value,
    pub(super) decoded: T,
}

impl<T> Serialize for Verbatim<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

impl<'de, T: DeserializeOwned + Default> Deserialize<'de> for Verbatim<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        let decoded = null_is_default(&json).map_err(D::Error::custom)?;
        Ok(Self { json, decoded })
    }
}

/// Decodes `null` as the default value, as Consul does.
pub(super) fn null_is_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}
