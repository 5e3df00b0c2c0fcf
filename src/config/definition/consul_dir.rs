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

use crate::definition::body::{check_from_json, service_from_json};
use crate::definition::probe::CHECK_SCHEMA;
use crate::definition::service::SERVICE_SCHEMA;
use crate::error::ConfigError;
use crate::schema::{KeySupport, Schema};
use crate::sources::{file_location, io_error, read_file_bounded};

/// Reads a Consul data directory. `warnings` receives the corrupt files, which are skipped, and the
/// non-empty fields that are not imported.
///
/// # Errors
/// Returns an error if a file or directory cannot be read, since fixing its permissions may help.
pub fn read_consul_dir(
    dir: &Path,
    warnings: &mut Vec<String>,
) -> Result<InheritedState, ConfigError> {
    let state = InheritedState {
        services: read_json_files(&dir.join("services"), &SERVICE_FILE, warnings)?,
        checks: read_json_files(&dir.join("checks"), &CHECK_FILE, warnings)?,
        reports: read_json_files(&dir.join("checks/state"), &TTL_STATE_FILE, warnings)?,
    };
    let tokens = dir.join("acl-tokens.json");
    if tokens.is_file() {
        read_json_file(&tokens, &TOKEN_FILE, warnings)?;
    }
    Ok(state)
}

/// Returns a message for each non-empty file or subdirectory of a Consul data directory that is not
/// imported.
#[must_use]
pub fn describe_skipped_consul_files(dir: &Path) -> Vec<String> {
    let mut messages = Vec::new();
    for parent in ["", "serf", "services", "checks"] {
        for entry in fs::read_dir(dir.join(parent)).into_iter().flatten().flatten() {
            let path = entry.path();
            let name = entry.file_name();
            let hint = match (parent, name.to_str().unwrap_or_default()) {
                ("", "node-id" | "acl-tokens.json" | "serf" | "services" | "checks")
                | ("serf", "local.keyring" | "remote.keyring")
                | ("checks", "state") => continue,
                ("services" | "checks", _) if is_definition_file(&path) => continue,
                ("", "raft") => ": `lictor import` or a snapshot copies the servers' data",
                ("serf", "local.snapshot" | "remote.snapshot") => {
                    ": it lists Consul agents, which lictor cannot join"
                }
                _ => "",
            };
            let is_empty = match fs::read_dir(&path) {
                Ok(mut entries) => entries.next().is_none(),
                Err(_) => fs::metadata(&path).is_ok_and(|metadata| metadata.len() == 0),
            };
            if !is_empty {
                messages.push(format!("`{}` is not imported{hint}", path.display()));
            }
        }
    }
    messages.sort();
    messages
}

/// The format of one kind of JSON file in a Consul data directory.
struct ConsulFileFormat<T> {
    parse: fn(&Value) -> Result<T, String>,
    /// The objects in the file. Each has a key (empty for the root), the space-separated fields
    /// that are imported or derived, and optionally a schema with more imported fields.
    objects: &'static [(&'static str, &'static str, Option<&'static Schema>)],
}

impl<T> ConsulFileFormat<T> {
    /// Returns the paths of the non-empty fields that are not imported.
    fn find_skipped_fields(&self, file: &Value) -> Vec<String> {
        let mut paths = Vec::new();
        for &(parent, known, schema) in self.objects {
            let object = if parent.is_empty() { Some(file) } else { file.get(parent) };
            for (name, value) in object.and_then(Value::as_object).into_iter().flatten() {
                let key = schema.and_then(|schema| schema.find_key(name));
                let is_known = known.split(' ').any(|it| it == name)
                    || key.is_some_and(|key| key.support == KeySupport::Supported);
                let is_default_tenant =
                    matches!(name.as_str(), "Namespace" | "Partition") && value == "default";
                if !(is_known || is_default_tenant || is_empty(value)) {
                    let dot = if parent.is_empty() { "" } else { "." };
                    paths.push(format!("{parent}{dot}{}", name.escape_debug()));
                }
            }
        }
        paths
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_empty),
        _ => *value == 0 || value.as_str() == Some(""),
    }
}

fn read_json_files<T>(
    dir: &Path,
    format: &ConsulFileFormat<T>,
    warnings: &mut Vec<String>,
) -> Result<Vec<T>, ConfigError> {
    let mut paths: Vec<PathBuf> = match fs::read_dir(dir) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(io_error(dir, &error)),
    };
    paths.retain(|path| is_definition_file(path));
    paths.sort();
    let mut found = Vec::new();
    for path in paths {
        found.extend(read_json_file(&path, format, warnings)?);
    }
    Ok(found)
}

fn is_definition_file(path: &Path) -> bool {
    !path.is_dir() && path.extension().is_none_or(|end| end != "tmp")
}

/// Reads and parses one file. Returns `None` if it is corrupt.
fn read_json_file<T>(
    path: &Path,
    format: &ConsulFileFormat<T>,
    warnings: &mut Vec<String>,
) -> Result<Option<T>, ConfigError> {
    let bytes = read_file_bounded(path, &file_location(path).source, PERSISTED_FILE_BYTES_MAX)?;
    let file = serde_json::from_slice::<Value>(&bytes).map_err(|error| error.to_string());
    let path = path.display();
    match file.and_then(|file| (format.parse)(&file).map(|item| (item, file))) {
        Ok((item, file)) => {
            for field in format.find_skipped_fields(&file) {
                warnings.push(format!("`{path}`: the field `{field}` is not imported"));
            }
            Ok(Some(item))
        }
        Err(error) => {
            warnings.push(format!("`{path}` was not imported: {error}"));
            Ok(None)
        }
    }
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

static SERVICE_FILE: ConsulFileFormat<ServiceDefinition> = ConsulFileFormat {
    parse: parse_service_file,
    objects: &[
        ("", "Token Service Source", None),
        ("Service", "Service CreateIndex ModifyIndex", Some(&SERVICE_SCHEMA)),
    ],
};

/// `Check` is the check's row in the catalog, which the agent derives from the definition.
static CHECK_FILE: ConsulFileFormat<CheckDefinition> = ConsulFileFormat {
    parse: parse_check_file,
    objects: &[
        ("", "Token Check ChkType Source", None),
        (
            "Check",
            "Node CheckID Name Status Notes Output ServiceID ServiceName ServiceTags Type Interval \
             Timeout CreateIndex ModifyIndex",
            None,
        ),
        ("ChkType", "", Some(&CHECK_SCHEMA)),
    ],
};

static TTL_STATE_FILE: ConsulFileFormat<TtlReport> = ConsulFileFormat {
    parse: parse_ttl_state_file,
    objects: &[("", "CheckID Status Output Expires", None)],
};

/// The agent copies this file unchanged, so only its field names are checked here.
static TOKEN_FILE: ConsulFileFormat<()> = ConsulFileFormat {
    parse: |_| Ok(()),
    objects: &[(
        "",
        "default agent agent_master agent_recovery replication dns config_file_service_registration",
        None,
    )],
};
