//! What a service states for a service mesh, in a file or in a body → Mesh.
//!
//! Its keys are written as Consul shows them, whatever their spelling was; those below `Config` are the proxy's own.

use lictor_base::model::limits::MESH_BYTES_MAX;
use lictor_base::model::mesh::MeshConfig;
use serde_json::{Map, Value as Json, json};

use crate::value::{Kind, Value};

/// Why settings are not kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MeshFault {
    /// They have this many bytes.
    #[error("the settings of its proxy have {0} bytes, {MESH_BYTES_MAX} are allowed")]
    TooLong(usize),
    /// One of them is of another type than a filter would find there.
    #[error("`{0}` is of the wrong type")]
    Type(&'static str),
}

/// Takes what is stated as `Kind`, `Proxy` and `Connect`; nothing where that is what every service has.
///
/// # Errors
/// [`MeshFault`], where it is too long, or of the wrong types.
pub fn mesh(
    kind: &str,
    proxy: Option<Json>,
    connect: Option<Json>,
) -> Result<Option<Box<MeshConfig>>, MeshFault> {
    let connect = connect.map(canonical).transpose()?;
    let native = connect.and_then(|connect| connect.get("Native")?.as_bool());
    let proxy = match proxy.map(canonical).transpose()? {
        Some(Json::Object(proxy)) if !is_empty(&proxy) => complete(proxy).to_string(),
        Some(_) | None => String::new(),
    };
    let bytes = kind.len() + proxy.len();
    if MESH_BYTES_MAX < bytes {
        return Err(MeshFault::TooLong(bytes));
    }
    let mesh = MeshConfig { kind: kind.to_owned(), proxy, is_native: native.unwrap_or(false) };
    Ok((mesh != MeshConfig::default()).then(|| Box::new(mesh)))
}

/// A part of a document as JSON; what its blocks state adds up.
pub(crate) fn to_json(value: &Value) -> Json {
    match &value.kind {
        Kind::Null => Json::Null,
        Kind::Bool(truth) => Json::Bool(*truth),
        Kind::Number(raw) => serde_json::from_str(raw).unwrap_or_default(),
        Kind::Text(text) => Json::String(text.clone()),
        Kind::List(items) => items.iter().map(to_json).collect(),
        Kind::Object(fields) => {
            fields.iter().map(|field| (field.key.clone(), to_json(&field.value))).collect()
        }
        Kind::Blocks(blocks) => match blocks.as_slice() {
            [block] => to_json(block),
            blocks => blocks.iter().map(to_json).collect(),
        },
    }
}

fn canonical(value: Json) -> Result<Json, MeshFault> {
    match value {
        Json::Object(fields) => {
            let stated = fields.into_iter().filter(|(_, value)| !value.is_null());
            stated.map(|(key, value)| field(&key, value)).collect()
        }
        Json::Array(items) => items.into_iter().map(canonical).collect(),
        other => Ok(other),
    }
}

fn field(key: &str, value: Json) -> Result<(String, Json), MeshFault> {
    let letters = |text: &str| text.replace('_', "").to_ascii_lowercase();
    let known = KEYS.iter().find(|(known, _)| letters(known) == letters(key));
    // A newer Consul's: no filter can ask for it.
    let Some(&(known, holds)) = known else { return Ok((key.to_owned(), value)) };
    let value = match holds {
        Holds::Anything => value,
        // One block of HCL.
        Holds::Objects if value.is_object() => json!([canonical(value)?]),
        Holds::Text | Holds::Number | Holds::Truth | Holds::Object | Holds::Objects => {
            canonical(value)?
        }
    };
    let fits = match holds {
        Holds::Text => value.is_string(),
        Holds::Number => value.is_i64(),
        Holds::Truth => value.is_boolean(),
        Holds::Object => value.is_object(),
        Holds::Objects => value.as_array().is_some_and(|items| items.iter().all(Json::is_object)),
        Holds::Anything => true,
    };
    if fits { Ok((known.to_owned(), value)) } else { Err(MeshFault::Type(known)) }
}

/// Whether nothing is stated: clients send back the empty objects that they read.
fn is_empty(proxy: &Map<String, Json>) -> bool {
    proxy.values().all(|value| value.as_object().is_some_and(Map::is_empty))
}

/// Adds the objects that Consul always shows.
fn complete(mut proxy: Map<String, Json>) -> Json {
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

/// What a key holds.
#[derive(Clone, Copy)]
enum Holds {
    Text,
    Number,
    Truth,
    Object,
    Objects,
    Anything,
}

/// The keys of these settings, as Consul shows them.
const KEYS: &[(&str, Holds)] = &[
    ("Native", Holds::Truth),
    ("DestinationServiceName", Holds::Text),
    ("DestinationServiceID", Holds::Text),
    ("LocalServiceAddress", Holds::Text),
    ("LocalServicePort", Holds::Number),
    ("Config", Holds::Anything),
    ("Upstreams", Holds::Objects),
    ("DestinationType", Holds::Text),
    ("DestinationNamespace", Holds::Text),
    ("DestinationName", Holds::Text),
    ("Datacenter", Holds::Text),
    ("LocalBindAddress", Holds::Text),
    ("LocalBindPort", Holds::Number),
    ("MeshGateway", Holds::Object),
    ("Mode", Holds::Text),
    ("Expose", Holds::Object),
    ("Checks", Holds::Truth),
    ("Paths", Holds::Objects),
    ("ListenerPort", Holds::Number),
    ("Path", Holds::Text),
    ("LocalPathPort", Holds::Number),
    ("Protocol", Holds::Text),
    ("ParsedFromCheck", Holds::Truth),
];

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    fn check(kind: &str, proxy: Json, connect: Json, expected: &Expect) {
        let mesh = mesh(kind, Some(proxy), Some(connect));
        let shown = match mesh {
            Ok(Some(mesh)) => format!("{:?} {} {}", mesh.kind, mesh.is_native, mesh.proxy),
            Ok(None) => "none".to_owned(),
            Err(fault) => fault.to_string(),
        };
        expected.assert_eq(&shown);
    }

    #[test]
    fn keys_are_spelled_as_consul_shows_them() {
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
    fn what_every_service_has_is_nothing() {
        let proxy = json!({"MeshGateway": {}, "Expose": {}});
        check("", proxy, json!({"SidecarService": {}}), &expect!["none"]);
        check("", json!("text"), json!(null), &expect!["none"]);
        let wrong = json!({"upstreams": [{"LocalBindPort": "80"}]});
        check("", wrong, json!({}), &expect!["`LocalBindPort` is of the wrong type"]);
        check(
            &"x".repeat(70_000),
            json!({}),
            json!({}),
            &expect!["the settings of its proxy have 70000 bytes, 65536 are allowed"],
        );
    }
}
