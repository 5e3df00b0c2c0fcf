//! Tests loading of valid and invalid files, directories, flags and HTTP bodies against expected
//! output.

#![allow(
    clippy::needless_raw_string_hashes,
    reason = "expect-test generates expectations with hashes"
)]

use std::path::Path;

use serde_json::Value;

use crate::network::template::tests::parse_interfaces;
use crate::read::Diagnostics;
use crate::schema::InputOrigin;
use crate::{Config, ConfigSources, LoadedConfig, load_with_diagnostics};

mod files;

mod enrolment;

mod keys;

mod manual;

mod verdicts;

mod hcl;

mod bodies;

mod zones;

mod zone_files;

/// Loads the sources and renders either the errors, or the warnings, non-default settings and
/// definitions.
pub(super) fn render_load_result(sources: &ConfigSources, base_dir: &Path) -> String {
    let diagnostics =
        Diagnostics::with_interfaces(InputOrigin::Operator, parse_interfaces(INTERFACES));
    let output = match load_with_diagnostics(diagnostics, sources) {
        Ok(loaded) => render_loaded(&loaded, sources.dev),
        Err(error) => error.to_string(),
    };
    if output.is_empty() {
        return "all as by default\n".to_owned();
    }
    let base_dir = format!("{}/", base_dir.display());
    output.replace(&base_dir, "") + "\n"
}

fn render_loaded(loaded: &LoadedConfig, dev: bool) -> String {
    let mut lines: Vec<String> =
        loaded.warnings.iter().map(|warning| format!("warning: {warning}")).collect();
    lines.extend(loaded.disabled_checks.iter().map(|error| format!("not for an agent: {error}")));
    let before = Config::new(dev).debug_json();
    let after = loaded.config.debug_json();
    for (key, value) in after.as_object().unwrap() {
        if before.get(key) != Some(value) {
            lines.push(format!("{key} = {value}"));
        }
    }
    for service in &loaded.config.services {
        lines.push(format!("service {}", compact_json(service)));
    }
    for check in &loaded.config.checks {
        lines.push(format!("check {}", compact_json(check)));
    }
    lines.join("\n")
}

/// Serializes a definition without its default-valued fields.
fn compact_json(definition: &impl serde::Serialize) -> String {
    let mut value = serde_json::to_value(definition).unwrap();
    prune_defaults(&mut value);
    value.to_string()
}

fn prune_defaults(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.values_mut().for_each(prune_defaults);
            map.retain(|key, value| match value {
                Value::Null => false,
                Value::Bool(flag) => *flag,
                Value::Number(number) => number.as_u64() != Some(0),
                Value::String(text) => !text.is_empty(),
                Value::Array(items) => !items.is_empty(),
                Value::Object(map) if key == "weights" => *map != default_weights(),
                Value::Object(map) => !map.is_empty(),
            });
        }
        Value::Array(items) => items.iter_mut().for_each(prune_defaults),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn default_weights() -> serde_json::Map<String, Value> {
    [("passing", 1), ("warning", 1)]
        .map(|(key, n)| (key.to_owned(), Value::from(n)))
        .into_iter()
        .collect()
}

/// The network interfaces that templates see in these tests.
const INTERFACES: &str = "interface lo up|loopback 127.0.0.1/8 ::1/128
interface eth0 up|broadcast|multicast 10.0.0.5/24 10.0.0.6/24 fe80::5/64
interface eth1 up|broadcast|multicast 52.10.20.30/20
default eth0";
