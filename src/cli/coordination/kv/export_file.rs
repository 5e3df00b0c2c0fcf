//! Defines the file format of `lictor kv export` and `lictor kv import`.
//!
//! The format is Consul's: a JSON array of objects with `key`, `flags` and a base64 `value`. The
//! response of `GET /v1/kv/PREFIX?recurse` is also accepted. As in the API, the names of fields are
//! case-insensitive, and `null` is the default value.

use lictor_base::model::http::is_default_tenant;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

use crate::api::null_is_default;

#[derive(Deserialize, Serialize)]
pub(super) struct ExportedEntry {
    pub(super) key: String,
    /// An opaque number that clients store with the entry.
    #[serde(default, deserialize_with = "null_is_default")]
    pub(super) flags: u64,
    /// The value, encoded in base64.
    #[serde(default, deserialize_with = "null_is_default")]
    pub(super) value: String,
}

pub(super) fn parse_export_file(text: &str) -> serde_json::Result<Vec<ExportedEntry>> {
    let entries: Vec<EntryObject> = serde_json::from_str(text)?;
    Ok(entries.into_iter().map(|it| it.0).collect())
}

/// An entry that must be a JSON object. The derived code also accepts an array, in which other tools
/// store values that are not in base64.
struct EntryObject(ExportedEntry);

impl<'de> Deserialize<'de> for EntryObject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = Map::deserialize(deserializer)?.into_iter();
        let fields: Map<String, Value> =
            fields.map(|(name, value)| (name.to_ascii_lowercase(), value)).collect();
        // Another tool may have stored the value under that name.
        let unknown = fields.keys().find(|name| !KNOWN_FIELDS.contains(&name.as_str()));
        if let Some(name) = unknown.filter(|_| !fields.contains_key("value")) {
            return Err(D::Error::custom(format!(
                "an entry has the field {name:?}, but no `value`"
            )));
        }
        for name in ["namespace", "partition"] {
            if fields.get(name).and_then(Value::as_str).is_some_and(|it| !is_default_tenant(it)) {
                return Err(D::Error::custom(format!("lictor has only the default {name}")));
            }
        }
        ExportedEntry::deserialize(Value::Object(fields)).map(Self).map_err(D::Error::custom)
    }
}

const KNOWN_FIELDS: [&str; 9] = [
    "key",
    "flags",
    "value",
    "createindex",
    "modifyindex",
    "lockindex",
    "session",
    "namespace",
    "partition",
];
