//! Parses the service mesh settings of a service definition, from a file or an HTTP body.
//!
//! Keys are normalized to Consul's spelling, except those under `Config`, which belong to the
//! proxy.

use lictor_base::model::limits::MESH_BYTES_MAX;
use lictor_base::model::mesh::MeshConfig;
use serde_json::{Map, Value as Json, json};

use crate::syntax::value::{ConfigValue, ValueKind};

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MeshError {
    /// The settings exceed the size limit. Holds their size in bytes.
    #[error("its proxy settings have {0} bytes, {MESH_BYTES_MAX} are allowed")]
    TooLong(usize),
    /// The named key does not have the type that filter expressions expect.
    #[error("`{0}` is of the wrong type")]
    WrongType(&'static str),
}

/// Parses a service's `Kind`, `Proxy` and `Connect` fields. Returns `None` if all have their
/// default values.
///
/// # Errors
/// Returns an error if the settings are too large or a key has the wrong type.
pub fn parse_service_mesh_config(
    kind: &str,
    proxy: Option<Json>,
    connect: Option<Json>,
) -> Result<Option<Box<MeshConfig>>, MeshError> {
    let connect = connect.map(canonicalize_mesh_keys).transpose()?;
    let native = connect.and_then(|connect| connect.get("Native")?.as_bool());
    let proxy = match proxy.map(canonicalize_mesh_keys).transpose()? {
        Some(Json::Object(proxy)) if !is_empty_proxy(&proxy) => {
            with_default_proxy_fields(proxy).to_string()
        }
        Some(_) | None => String::new(),
    };
    let bytes = kind.len() + proxy.len();
    if MESH_BYTES_MAX < bytes {
        return Err(MeshError::TooLong(bytes));
    }
    let mesh = MeshConfig { kind: kind.to_owned(), proxy, is_native: native.unwrap_or(false) };
    Ok((mesh != MeshConfig::default()).then(|| Box::new(mesh)))
}

/// Converts a configuration value to JSON. Repeated blocks become an array.
pub(crate) fn to_json(value: &ConfigValue) -> Json {
    match &value.kind {
        ValueKind::Null => Json::Null,
        ValueKind::Bool(boolean) => Json::Bool(*boolean),
        ValueKind::Number(raw) => serde_json::from_str(raw).unwrap_or_default(),
        ValueKind::Text(text) => Json::String(text.clone()),
        ValueKind::List(items) => items.iter().map(to_json).collect(),
        ValueKind::Object(fields) => {
            fields.iter().map(|field| (field.key.clone(), to_json(&field.value))).collect()
        }
        ValueKind::Blocks(blocks) => match blocks.as_slice() {
            [block] => to_json(block),
            blocks => blocks.iter().map(to_json).collect(),
        },
    }
}

fn canonicalize_mesh_keys(value: Json) -> Result<Json, MeshError> {
    match value {
        Json::Object(fields) => {
            let non_null = fields.into_iter().filter(|(_, value)| !value.is_null());
            non_null.map(|(key, value)| canonicalize_field(&key, value)).collect()
        }
        Json::Array(items) => items.into_iter().map(canonicalize_mesh_keys).collect(),
        other => Ok(other),
    }
}

fn canonicalize_field(key: &str, value: Json) -> Result<(String, Json), MeshError> {
    let normalize = |text: &str| text.replace('_', "").to_ascii_lowercase();
    let canonical_key =
        MESH_KEYS.iter().find(|(canonical_key, _)| normalize(canonical_key) == normalize(key));
    // Keep an unknown key unchanged and unvalidated: it may come from a newer Consul, and no
    // `?filter=` expression can refer to it.
    let Some(&(canonical_key, value_type)) = canonical_key else {
        return Ok((key.to_owned(), value));
    };
    let value = match value_type {
        MeshKeyType::Any => value,
        // A single HCL block represents a list of one object.
        MeshKeyType::Objects if value.is_object() => json!([canonicalize_mesh_keys(value)?]),
        MeshKeyType::Text
        | MeshKeyType::Number
        | MeshKeyType::Bool
        | MeshKeyType::Object
        | MeshKeyType::Objects => canonicalize_mesh_keys(value)?,
    };
    let is_valid = match value_type {
        MeshKeyType::Text => value.is_string(),
        MeshKeyType::Number => value.is_i64(),
        MeshKeyType::Bool => value.is_boolean(),
        MeshKeyType::Object => value.is_object(),
        MeshKeyType::Objects => {
            value.as_array().is_some_and(|items| items.iter().all(Json::is_object))
        }
        MeshKeyType::Any => true,
    };
    if is_valid {
        Ok((canonical_key.to_owned(), value))
    } else {
        Err(MeshError::WrongType(canonical_key))
    }
}

/// Returns whether every field of `proxy` is an empty object. Clients send such a value when they
/// register a service that they read from the API earlier.
fn is_empty_proxy(proxy: &Map<String, Json>) -> bool {
    proxy.values().all(|value| value.as_object().is_some_and(Map::is_empty))
}

/// Adds empty `MeshGateway` and `Expose` objects to a proxy definition where they are missing,
/// because Consul always includes them in its responses.
fn with_default_proxy_fields(mut proxy: Map<String, Json>) -> Json {
    for upstream in proxy.get_mut("Upstreams").and_then(Json::as_array_mut).into_iter().flatten() {
        if let Some(upstream) = upstream.as_object_mut() {
            upstream.entry("MeshGateway").or_insert_with(|| json!({}));
        }
    }
    for key in ["MeshGateway", "Expose"] {
        proxy.entry(key).or_insert_with(|| json!({}));
    }
    Json::Object(proxy)
}

#[derive(Clone, Copy)]
enum MeshKeyType {
    Text,
    Number,
    Bool,
    Object,
    Objects,
    Any,
}

/// The known mesh keys, in Consul's spelling, and their types.
const MESH_KEYS: &[(&str, MeshKeyType)] = &[
    ("Native", MeshKeyType::Bool),
    ("DestinationServiceName", MeshKeyType::Text),
    ("DestinationServiceID", MeshKeyType::Text),
    ("LocalServiceAddress", MeshKeyType::Text),
    ("LocalServicePort", MeshKeyType::Number),
    ("Config", MeshKeyType::Any),
    ("Upstreams", MeshKeyType::Objects),
    ("DestinationType", MeshKeyType::Text),
    ("DestinationNamespace", MeshKeyType::Text),
    ("DestinationName", MeshKeyType::Text),
    ("Datacenter", MeshKeyType::Text),
    ("LocalBindAddress", MeshKeyType::Text),
    ("LocalBindPort", MeshKeyType::Number),
    ("MeshGateway", MeshKeyType::Object),
    ("Mode", MeshKeyType::Text),
    ("Expose", MeshKeyType::Object),
    ("Checks", MeshKeyType::Bool),
    ("Paths", MeshKeyType::Objects),
    ("ListenerPort", MeshKeyType::Number),
    ("Path", MeshKeyType::Text),
    ("LocalPathPort", MeshKeyType::Number),
    ("Protocol", MeshKeyType::Text),
    ("ParsedFromCheck", MeshKeyType::Bool),
];

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    fn check(kind: &str, proxy: Json, connect: Json, expected: &Expect) {
        let mesh = parse_service_mesh_config(kind, Some(proxy), Some(connect));
        let output = match mesh {
            Ok(Some(mesh)) => format!("{:?} {} {}", mesh.kind, mesh.is_native, mesh.proxy),
            Ok(None) => "none".to_owned(),
            Err(error) => error.to_string(),
        };
        expected.assert_eq(&output);
    }

    #[test]
    fn keys_are_canonicalized_like_consul() {
        let proxy = json!({
            "destination_service_name": "web",
            "LocalServicePort": 80,
            "config": {"a_b": 1.5, "path": null},
            "upstreams": {"destination_name": "db", "local_bind_port": 9},
            "MeshGateway": null,
        });
        check(
            "connect-proxy",
            proxy,
            json!({"native": true}),
            &expect![[
                r#""connect-proxy" true {"DestinationServiceName":"web","LocalServicePort":80,"Config":{"a_b":1.5,"path":null},"Upstreams":[{"DestinationName":"db","LocalBindPort":9,"MeshGateway":{}}],"MeshGateway":{},"Expose":{}}"#
            ]],
        );
    }

    #[test]
    fn empty_mesh_is_none_and_invalid_mesh_is_rejected() {
        let proxy = json!({"MeshGateway": {}, "Expose": {}});
        check("", proxy, json!({"SidecarService": {}}), &expect!["none"]);
        check("", json!("text"), json!(null), &expect!["none"]);
        let invalid = json!({"upstreams": [{"LocalBindPort": "80"}]});
        check("", invalid, json!({}), &expect!["`LocalBindPort` is of the wrong type"]);
        check(
            &"x".repeat(70_000),
            json!({}),
            json!({}),
            &expect!["its proxy settings have 70000 bytes, 65536 are allowed"],
        );
    }
}
