//! The data dir of a Consul agent → the services and checks that were registered over HTTP, and what TTL checks last heard.
//!
//! Each file becomes the body that would register the same here. Nothing is written.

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
use crate::fault::ConfigError;
use crate::probe::CHECK;
use crate::schema::Table;
use crate::service::SERVICE;
use crate::sources::{io_fault, read_bytes, whole};

/// Reads the folder. A damaged file is left out, with a line in `warnings`.
///
/// # Errors
/// [`ConfigError`], where a file or folder cannot be read: with other permissions it could be.
pub fn read_consul_dir(
    folder: &Path,
    warnings: &mut Vec<String>,
) -> Result<InheritedState, ConfigError> {
    Ok(InheritedState {
        services: read_all(&folder.join("services"), service, warnings)?,
        checks: read_all(&folder.join("checks"), check, warnings)?,
        reports: read_all(&folder.join("checks/state"), report, warnings)?,
    })
}

fn read_all<T>(
    folder: &Path,
    read: fn(&Value) -> Result<T, String>,
    warnings: &mut Vec<String>,
) -> Result<Vec<T>, ConfigError> {
    let mut paths: Vec<PathBuf> = match fs::read_dir(folder) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(fault) if fault.kind() == ErrorKind::NotFound => Vec::new(),
        Err(fault) => return Err(io_fault(folder, &fault)),
    };
    paths.retain(|path| !path.is_dir() && path.extension().is_none_or(|end| end != "tmp"));
    paths.sort();
    let mut found = Vec::new();
    for path in paths {
        let bytes = read_bytes(&path, &whole(&path).source, PERSISTED_FILE_BYTES_MAX)?;
        match serde_json::from_slice(&bytes).map_err(|it| it.to_string()).and_then(|it| read(&it)) {
            Ok(one) => found.push(one),
            Err(fault) => warnings.push(format!("`{}` is not taken over: {fault}", path.display())),
        }
    }
    Ok(found)
}

/// Reads `{Token, Service}`.
fn service(file: &Value) -> Result<ServiceDefinition, String> {
    let mut body = known_keys(at(file, "/Service"), &SERVICE);
    body.insert("Name".to_owned(), at(file, "/Service/Service").clone());
    body.insert("Token".to_owned(), at(file, "/Token").clone());
    service_from_json(Value::Object(body).to_string().as_bytes()).map_err(|fault| fault.0)
}

/// Reads `{Token, Check, ChkType}`: what the check is about, and what it does. Maintenance does nothing.
fn check(file: &Value) -> Result<CheckDefinition, String> {
    let is_maintenance = at(file, "/ChkType").is_null();
    let mut body = known_keys(at(file, "/ChkType"), &CHECK);
    for key in ["CheckID", "Name", "Notes", "ServiceID"] {
        body.insert(key.to_owned(), at(file, &format!("/Check/{key}")).clone());
    }
    body.insert("Token".to_owned(), at(file, "/Token").clone());
    // No body can state maintenance, so it is read as another kind.
    body.extend(is_maintenance.then(|| ("TTL".to_owned(), "1s".into())));
    let check = check_from_json(Value::Object(body).to_string().as_bytes()).map_err(|it| it.0)?;
    Ok(if is_maintenance { CheckDefinition { probe: Probe::Maintenance, ..check } } else { check })
}

/// Reads `{CheckID, Status, Output, Expires}`.
fn report(file: &Value) -> Result<TtlReport, String> {
    let text = |path| at(file, path).as_str().unwrap_or_default();
    Ok(TtlReport {
        check: CheckId::new(text("/CheckID")).map_err(|fault| fault.to_string())?,
        status: HealthStatus::parse(text("/Status")).ok_or("it has no status")?,
        output: text("/Output").to_owned(),
        expires_at: Now(at(file, "/Expires").as_u64().unwrap_or(0).saturating_mul(1_000)),
    })
}

/// The entries of an object that a body may have. Go also writes the numbers that nobody stated, as 0.
fn known_keys(object: &Value, table: &Table) -> Map<String, Value> {
    let mut entries = object.as_object().cloned().unwrap_or_default();
    entries.retain(|key, value| table.find(key).is_some() && *value != 0);
    entries
}

fn at<'a>(file: &'a Value, path: &str) -> &'a Value {
    file.pointer(path).unwrap_or(&Value::Null)
}
