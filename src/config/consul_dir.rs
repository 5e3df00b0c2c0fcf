//! Imports HTTP-registered services and checks, and TTL check state, from a Consul agent's data
//! directory.
//!
//! Each definition is converted to the equivalent registration request body. The directory is never
//! modified.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use fs_err as fs;
use lictor_base::model::definition::{
    CheckDefinition, InheritedState, Probe, ServiceDefinition, TtlReport,
};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::PERSISTED_FILE_BYTES_MAX;
use lictor_base::model::name::CheckId;
use lictor_base::model::time::Now;
use serde_json::{Map, Value};

use crate::body::{check_from_json, service_from_json};
use crate::error::ConfigError;
use crate::probe::CHECK_SCHEMA;
use crate::schema::Schema;
use crate::service::SERVICE_SCHEMA;
use crate::sources::{file_location, io_error, read_file_bounded};

/// Reads a Consul data directory. Corrupt files are skipped and reported in `warnings`.
///
/// # Errors
/// Returns an error if a file or directory cannot be read, since fixing its permissions may help.
pub fn read_consul_dir(
    dir: &Path,
    warnings: &mut Vec<String>,
) -> Result<InheritedState, ConfigError> {
    Ok(InheritedState {
        services: read_json_files(&dir.join("services"), parse_service_file, warnings)?,
        checks: read_json_files(&dir.join("checks"), parse_check_file, warnings)?,
        reports: read_json_files(&dir.join("checks/state"), parse_ttl_state_file, warnings)?,
    })
}

fn read_json_files<T>(
    dir: &Path,
    parse: fn(&Value) -> Result<T, String>,
    warnings: &mut Vec<String>,
) -> Result<Vec<T>, ConfigError> {
    let mut paths: Vec<PathBuf> = match fs::read_dir(dir) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(io_error(dir, &error)),
    };
    paths.retain(|path| !path.is_dir() && path.extension().is_none_or(|end| end != "tmp"));
    paths.sort();
    let mut found = Vec::new();
    for path in paths {
        let bytes =
            read_file_bounded(&path, &file_location(&path).source, PERSISTED_FILE_BYTES_MAX)?;
        match serde_json::from_slice(&bytes).map_err(|it| it.to_string()).and_then(|it| parse(&it))
        {
            Ok(item) => found.push(item),
            Err(error) => warnings.push(format!("`{}` was not imported: {error}", path.display())),
        }
    }
    Ok(found)
}

/// Parses a persisted service of the form `{Token, Service}`.
fn parse_service_file(file: &Value) -> Result<ServiceDefinition, String> {
    let mut body = retain_known_keys(json_at_pointer(file, "/Service"), &SERVICE_SCHEMA);
    body.insert("Name".to_owned(), json_at_pointer(file, "/Service/Service").clone());
    body.insert("Token".to_owned(), json_at_pointer(file, "/Token").clone());
    service_from_json(Value::Object(body).to_string().as_bytes()).map_err(|error| error.0)
}

/// Parses a persisted check of the form `{Token, Check, ChkType}`. `ChkType` describes the probe,
/// and is null for maintenance checks.
fn parse_check_file(file: &Value) -> Result<CheckDefinition, String> {
    let is_maintenance = json_at_pointer(file, "/ChkType").is_null();
    let mut body = retain_known_keys(json_at_pointer(file, "/ChkType"), &CHECK_SCHEMA);
    for key in ["CheckID", "Name", "Notes", "ServiceID"] {
        body.insert(key.to_owned(), json_at_pointer(file, &format!("/Check/{key}")).clone());
    }
    body.insert("Token".to_owned(), json_at_pointer(file, "/Token").clone());
    // A request body cannot define a maintenance check, so parse it as a TTL check and replace the
    // probe.
    body.extend(is_maintenance.then(|| ("TTL".to_owned(), "1s".into())));
    let check = check_from_json(Value::Object(body).to_string().as_bytes()).map_err(|it| it.0)?;
    Ok(if is_maintenance { CheckDefinition { probe: Probe::Maintenance, ..check } } else { check })
}

/// Parses persisted TTL state of the form `{CheckID, Status, Output, Expires}`.
fn parse_ttl_state_file(file: &Value) -> Result<TtlReport, String> {
    let text = |path| json_at_pointer(file, path).as_str().unwrap_or_default();
    Ok(TtlReport {
        check: CheckId::new(text("/CheckID")).map_err(|error| error.to_string())?,
        status: HealthStatus::parse(text("/Status")).ok_or("it has no status")?,
        output: text("/Output").to_owned(),
        expires_at: Now(json_at_pointer(file, "/Expires")
            .as_u64()
            .unwrap_or(0)
            .saturating_mul(1_000)),
    })
}

/// Returns the fields of a JSON object that `schema` defines. Fields with the value 0 are dropped
/// too, because Consul persists an unset number as 0.
fn retain_known_keys(object: &Value, schema: &Schema) -> Map<String, Value> {
    let mut entries = object.as_object().cloned().unwrap_or_default();
    entries.retain(|key, value| schema.find_key(key).is_some() && *value != 0);
    entries
}

fn json_at_pointer<'a>(file: &'a Value, path: &str) -> &'a Value {
    file.pointer(path).unwrap_or(&Value::Null)
}
