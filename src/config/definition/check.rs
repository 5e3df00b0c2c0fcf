//! Reads a `CheckDefinition` from a validated document.

use std::time::Duration;

use lictor_base::model::definition::CheckDefinition;
use lictor_base::model::field_size::{validate_check_field, validate_string};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::{CHECK_TEXT_BYTES_MAX, DEREGISTER_AFTER_MIN_MS};
use lictor_base::model::name::{CheckId, ServiceId, ServiceName};
use lictor_base::model::time::GoDuration;

use crate::definition::probe::read_probe;
use crate::error::ConfigError;
use crate::read::{self, Diagnostics};
use crate::schema::InputOrigin;
use crate::syntax::value::{ConfigValue, ValueKind};

/// Whether a check is nested in a service definition or defined separately.
pub(crate) enum CheckContext<'a> {
    Service {
        id: &'a ServiceId,
        name: &'a ServiceName,
        /// The ID to use if the check does not set one.
        generated_id: String,
    },
    /// A top-level check, which may refer to a service through `service_id`.
    Standalone,
}

/// Returns whether the value is an empty object, which Consul treats as "no check".
pub(crate) fn is_empty_check(value: &ConfigValue) -> bool {
    matches!(&value.kind, ValueKind::Object(entries) if entries.is_empty())
}

/// Reads a check, reporting errors to `diagnostics`. Returns `None` if the check is unusable.
pub(crate) fn read_check(
    diagnostics: &mut Diagnostics,
    value: &ConfigValue,
    context: &CheckContext<'_>,
) -> Option<CheckDefinition> {
    let (name, service_id) = read_check_name_and_service_id(diagnostics, value, context)?;
    let initial_status = read_initial_status(diagnostics, value, context);
    let id = read_check_id(diagnostics, value, context, &name);
    let probe = read_probe(diagnostics, value);
    report_oversized_fields(diagnostics, value);
    if read::get_integer(value, "output_max_size").is_some_and(|bytes| bytes < 0) {
        let text = "`output_max_size` must not be negative";
        let error = ConfigError::at(read::key_location(value, "output_max_size"), text);
        diagnostics.report(error, "Invalid check: MaxOutputMaxSize must be positive");
    }
    let output_bytes_max = read::get_integer(value, "output_max_size").filter(|bytes| 0 < *bytes);
    Some(CheckDefinition {
        id: id?,
        name,
        notes: read::get_str(value, "notes").to_owned(),
        service_id,
        initial_status,
        probe: probe?,
        success_before_passing: read_consecutive_result_threshold(value, "success_before_passing"),
        failures_before_warning: read_failures_before_warning(value),
        failures_before_critical: read_consecutive_result_threshold(
            value,
            "failures_before_critical",
        ),
        output_bytes_max: output_bytes_max.and_then(|bytes| usize::try_from(bytes).ok()),
        deregister_after: read_deregister_after(diagnostics, value),
        token: read::get_str(value, "token").to_owned(),
    })
}

fn report_oversized_fields(diagnostics: &mut Diagnostics, check: &ConfigValue) {
    let ValueKind::Object(fields) = &check.kind else { return };
    for field in fields {
        let key = field.key.as_str();
        let result = match key {
            "name" | "notes" => {
                validate_string(key, read::get_str(check, key), CHECK_TEXT_BYTES_MAX)
            }
            _ => validate_check_field(key, nested_strings(&field.value)),
        };
        if let Err(error) = result {
            let at = ConfigError::at(&field.location, error.to_string());
            diagnostics.report(at, format!("Invalid check: {error}"));
        }
    }
}

/// Returns all strings in a value, including the keys of a map.
fn nested_strings(value: &ConfigValue) -> Vec<&str> {
    match &value.kind {
        ValueKind::Null | ValueKind::Bool(_) | ValueKind::Number(_) => Vec::new(),
        ValueKind::Text(text) => vec![text],
        ValueKind::List(items) | ValueKind::Blocks(items) => {
            items.iter().flat_map(nested_strings).collect()
        }
        ValueKind::Object(fields) => {
            let keys = fields.iter().map(|field| field.key.as_str());
            keys.chain(fields.iter().flat_map(|field| nested_strings(&field.value))).collect()
        }
    }
}

fn read_check_name_and_service_id(
    diagnostics: &mut Diagnostics,
    value: &ConfigValue,
    context: &CheckContext<'_>,
) -> Option<(String, Option<ServiceId>)> {
    let configured = read::get_str(value, "name");
    match context {
        CheckContext::Service { id, name, .. } => {
            let generated = || format!("Service '{name}' check");
            let name = if configured.is_empty() { generated() } else { configured.to_owned() };
            Some((name, Some((*id).clone())))
        }
        CheckContext::Standalone => {
            // In a configuration file, the name defaults to the ID.
            let name = match diagnostics.origin {
                InputOrigin::Operator if configured.is_empty() => configured_check_id(value),
                InputOrigin::Operator | InputOrigin::ApiClient => configured,
            };
            if name.is_empty() {
                let error =
                    ConfigError::at(read::key_location(value, "name"), "a check without a name");
                let hint = if read::get_str(value, "service_id").is_empty() {
                    "move it into its service, or set `name` and `service_id`; with only a `name`, it \
                     checks the node, and its failure removes all services from DNS"
                } else {
                    "set `name`"
                };
                diagnostics.report(error.with_hint(hint), "Missing check name");
                return None;
            }
            match read::get_str(value, "service_id") {
                "" => Some((name.to_owned(), None)),
                text => match ServiceId::new(text) {
                    Ok(id) => Some((name.to_owned(), Some(id))),
                    Err(error) => {
                        let location = read::key_location(value, "service_id");
                        let consul_message = format!("Invalid service ID: {error}");
                        diagnostics
                            .report(ConfigError::at(location, error.to_string()), consul_message);
                        None
                    }
                },
            }
        }
    }
}

/// Returns the value of `check_id` or `id`, or an empty string if neither is set.
fn configured_check_id(value: &ConfigValue) -> &str {
    let ids = ["check_id", "id"].map(|key| read::get_str(value, key));
    ids.into_iter().find(|id| !id.is_empty()).unwrap_or_default()
}

fn read_initial_status(
    diagnostics: &mut Diagnostics,
    value: &ConfigValue,
    context: &CheckContext<'_>,
) -> Option<HealthStatus> {
    let status_name = read::get_str(value, "status");
    let consul_message = match (diagnostics.origin, context) {
        // Consul accepts any status in a file, so an invalid one is only a warning.
        (InputOrigin::Operator, _) => {
            let status = HealthStatus::parse(&status_name.to_ascii_lowercase());
            if status.is_none() && !status_name.is_empty() {
                let text = format!(
                    "`{status_name}` is not a valid status, so the check starts as critical; write `passing`, `warning` or `critical`"
                );
                diagnostics.warn(read::key_location(value, "status"), text);
            }
            return status;
        }
        (InputOrigin::ApiClient, CheckContext::Service { .. }) => {
            "Status for checks must 'passing', 'warning', 'critical'"
        }
        (InputOrigin::ApiClient, CheckContext::Standalone) => "Bad check status",
    };
    let status = HealthStatus::parse(status_name);
    if status.is_none() && !status_name.is_empty() {
        let text = format!("`{status_name}` is not a valid status");
        diagnostics
            .report(ConfigError::at(read::key_location(value, "status"), text), consul_message);
    }
    status
}

fn read_check_id(
    diagnostics: &mut Diagnostics,
    value: &ConfigValue,
    context: &CheckContext<'_>,
    name: &str,
) -> Option<CheckId> {
    let generated = match context {
        CheckContext::Service { generated_id, .. } => generated_id,
        CheckContext::Standalone => name,
    };
    let configured = configured_check_id(value);
    let id = if configured.is_empty() { generated } else { configured };
    match CheckId::new(id) {
        Ok(id) => Some(id),
        Err(error) => {
            let text = format!("the id of check `{name}` is invalid: {error}");
            let consul_message = format!("Invalid check: {error}");
            diagnostics.report(ConfigError::at(&value.location, text), consul_message);
            None
        }
    }
}

/// Reads a count of consecutive check results, such as `failures_before_critical`. As in Consul, a
/// negative value behaves like 0.
fn read_consecutive_result_threshold(value: &ConfigValue, key: &str) -> u32 {
    let configured = read::get_integer(value, key).unwrap_or(0).clamp(0, i64::from(u32::MAX));
    u32::try_from(configured).unwrap_or(0)
}

/// Reads `failures_before_warning`, which defaults to `failures_before_critical`.
fn read_failures_before_warning(value: &ConfigValue) -> u32 {
    let keys = ["failures_before_warning", "failures_before_critical"];
    let configured = keys.into_iter().find(|key| value.get(key).is_some());
    configured.map_or(0, |key| read_consecutive_result_threshold(value, key))
}

fn read_deregister_after(diagnostics: &mut Diagnostics, value: &ConfigValue) -> Option<Duration> {
    let configured = read::get_duration(value, "deregister_critical_service_after")?;
    let minimum = Duration::from_millis(DEREGISTER_AFTER_MIN_MS);
    if configured.is_zero() {
        return None;
    }
    if configured < minimum {
        let text = format!(
            "`deregister_critical_service_after` of {} is too short, 1m is used",
            GoDuration(configured)
        );
        diagnostics.warn(read::key_location(value, "deregister_critical_service_after"), text);
    }
    Some(configured.max(minimum))
}
