//! Converts the records of `state.bin` to JSON, for `lictor snapshot decode`.

use std::io::{self, BufRead};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lictor_base::model::time::Now;
use rmpv::Value;
use serde_json::Value as Json;

use crate::catalog::archive::records::packed::{ConsulCodec as _, is_go_zero_time};
use crate::catalog::archive::records::parse::{read_header, read_record};
use crate::catalog::archive::records::record_type;

/// Calls `emit` with the type name and the content of each record, including those that lictor does
/// not restore.
pub(in crate::catalog::archive) fn decode_records(
    source: &mut dyn BufRead,
    emit: &mut impl FnMut(&str, Json) -> io::Result<()>,
) -> io::Result<()> {
    read_header(source).map_err(io::Error::other)?;
    for number in 1_u64.. {
        let Some((kind, record)) = read_record(source, number).map_err(io::Error::other)? else {
            break;
        };
        let binary_fields: &[&str] =
            if kind == record_type::KEY { &["Value"] } else { &["Hash", "LictorKey", "LictorRow"] };
        emit(&type_name(kind), to_json(&record, binary_fields))?;
    }
    Ok(())
}

/// Converts a value to JSON. Consul's MessagePack does not distinguish strings from binary data, so
/// `binary_fields` names the top-level fields that are always encoded in base64.
fn to_json(value: &Value, binary_fields: &[&str]) -> Json {
    match value {
        Value::Map(entries) => {
            let entries = entries.iter().map(|(key, value)| {
                let name = String::unpack(key).unwrap_or_else(|_| key.to_string());
                match value.as_slice() {
                    Some(bytes) if binary_fields.contains(&name.as_str()) => {
                        (name, to_base64(bytes))
                    }
                    _ => (name, to_json(value, &[])),
                }
            });
            Json::Object(entries.collect())
        }
        Value::Array(items) => Json::Array(items.iter().map(|item| to_json(item, &[])).collect()),
        Value::Ext(_, bytes) => to_base64(bytes),
        _ if is_go_zero_time(value) => "0001-01-01T00:00:00Z".into(),
        _ => match value.as_slice() {
            // The format of Go's `Time.MarshalBinary`.
            Some([1 | 2, 0, 0, 0, rest @ ..]) if matches!(rest.len(), 11 | 12) => {
                Now::unpack(value).unwrap_or_default().to_string().into()
            }
            Some(bytes) => str::from_utf8(bytes).map_or_else(|_| to_base64(bytes), Json::from),
            None => Json::unpack(value).unwrap_or_default(),
        },
    }
}

fn to_base64(bytes: &[u8]) -> Json {
    STANDARD.encode(bytes).into()
}

/// Returns Consul's name for a record type.
fn type_name(kind: u8) -> String {
    let name = match kind {
        record_type::REGISTRATION => "Register",
        record_type::KEY => "KVS",
        record_type::SESSION => "Session",
        record_type::LEGACY_TOKEN => "ACL",
        record_type::TOMBSTONE => "Tombstone",
        record_type::COORDINATES => "CoordinateBatchUpdate",
        record_type::PREPARED_QUERY => "PreparedQuery",
        record_type::AUTOPILOT => "Autopilot",
        record_type::LEGACY_BOOTSTRAP => "ACLBootstrap",
        12 => "Intention",
        13 => "ConnectCA",
        14 => "ConnectCAProviderState",
        15 => "ConnectCAConfig",
        record_type::INDEX => "Index",
        record_type::TOKEN => "ACLToken",
        record_type::POLICY => "ACLPolicy",
        22 => "ConfigEntry",
        record_type::ROLE => "ACLRole",
        record_type::BINDING_RULE => "ACLBindingRule",
        record_type::AUTH_METHOD => "ACLAuthMethod",
        record_type::CHUNKS => "ChunkingState",
        30 => "FederationState",
        31 => "SystemMetadata",
        32 => "ServiceVirtualIP",
        33 => "FreeVirtualIP",
        35 => "Peering",
        38 => "PeeringTrustBundle",
        40 => "PeeringSecret",
        42 => "Resource",
        45 | 173 => "FeatureGate",
        65 => "Namespace",
        69 => "Partition",
        _ => return format!("Unknown({kind})"),
    };
    name.to_owned()
}
