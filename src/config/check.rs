//! Canonical Value → CheckDefinition.

use std::time::Duration;

use lictor_base::model::definition::CheckDefinition;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::{CHECK_TEXT_BYTES_MAX, DEREGISTER_AFTER_MIN_MS};
use lictor_base::model::name::{CheckId, ServiceId, ServiceName};
use lictor_base::model::time::GoDuration;

use crate::fault::ConfigError;
use crate::probe::probe;
use crate::read::{self, Notes};
use crate::schema::Author;
use crate::value::{Kind, Value};

/// What a check stands beside.
pub(crate) enum CheckContext<'a> {
    /// It is part of a service.
    Service {
        id: &'a ServiceId,
        name: &'a ServiceName,
        /// The check's id where none is stated.
        generated_id: String,
    },
    /// It stands alone, and says itself whether it is about a service.
    Stated,
}

/// Whether nothing is stated at all, which Consul takes for "no check".
pub(crate) fn is_empty(value: &Value) -> bool {
    matches!(&value.kind, Kind::Object(entries) if entries.is_empty())
}

/// Reads a check. What is wrong is noted; `None` where no definition can be made of it.
pub(crate) fn check(
    notes: &mut Notes,
    value: &Value,
    subject: &CheckContext<'_>,
) -> Option<CheckDefinition> {
    let (name, service_id) = name_and_service(notes, value, subject)?;
    let initial_status = status(notes, value, subject);
    let id = id(notes, value, subject, &name);
    let probe = probe(notes, value);
    for key in ["name", "notes"] {
        let bytes = read::text(value, key).len();
        if CHECK_TEXT_BYTES_MAX < bytes {
            let text = format!("`{key}` has {bytes} bytes, {CHECK_TEXT_BYTES_MAX} are allowed");
            let consul = format!("Invalid check: {text}");
            notes.problem(ConfigError::at(read::place(value, key), text), consul);
        }
    }
    if read::integer(value, "output_max_size").is_some_and(|bytes| bytes < 0) {
        let text = "`output_max_size` must not be negative";
        let fault = ConfigError::at(read::place(value, "output_max_size"), text);
        notes.problem(fault, "Invalid check: MaxOutputMaxSize must be positive");
    }
    let output_bytes_max = read::integer(value, "output_max_size").filter(|bytes| 0 < *bytes);
    Some(CheckDefinition {
        id: id?,
        name,
        notes: read::text(value, "notes").to_owned(),
        service_id,
        initial_status,
        probe: probe?,
        success_before_passing: threshold(value, "success_before_passing"),
        failures_before_warning: failures_before_warning(value),
        failures_before_critical: threshold(value, "failures_before_critical"),
        output_bytes_max: output_bytes_max.and_then(|bytes| usize::try_from(bytes).ok()),
        deregister_after: deregister_after(notes, value),
        token: read::text(value, "token").to_owned(),
    })
}

fn name_and_service(
    notes: &mut Notes,
    value: &Value,
    subject: &CheckContext<'_>,
) -> Option<(String, Option<ServiceId>)> {
    let stated = read::text(value, "name");
    match subject {
        CheckContext::Service { id, name, .. } => {
            let generated = || format!("Service '{name}' check");
            let name = if stated.is_empty() { generated() } else { stated.to_owned() };
            Some((name, Some((*id).clone())))
        }
        CheckContext::Stated => {
            // In a file, an id is name enough.
            let name = match notes.author {
                Author::Operator if stated.is_empty() => stated_id(value),
                Author::Operator | Author::Client => stated,
            };
            if name.is_empty() {
                let fault = ConfigError::at(read::place(value, "name"), "a check without a name");
                notes.problem(fault.with_hint("set `name`"), "Missing check name");
                return None;
            }
            match read::text(value, "service_id") {
                "" => Some((name.to_owned(), None)),
                text => match ServiceId::new(text) {
                    Ok(id) => Some((name.to_owned(), Some(id))),
                    Err(fault) => {
                        let place = read::place(value, "service_id");
                        let consul = format!("Invalid service ID: {fault}");
                        notes.problem(ConfigError::at(place, fault.to_string()), consul);
                        None
                    }
                },
            }
        }
    }
}

/// The id that the check states under either key; empty where it states none.
fn stated_id(value: &Value) -> &str {
    let ids = ["check_id", "id"].map(|key| read::text(value, key));
    ids.into_iter().find(|id| !id.is_empty()).unwrap_or_default()
}

fn status(notes: &mut Notes, value: &Value, subject: &CheckContext<'_>) -> Option<HealthStatus> {
    let word = read::text(value, "status");
    let consul = match (notes.author, subject) {
        // Consul starts with any word in a file.
        (Author::Operator, _) => {
            let status = HealthStatus::parse(&word.to_ascii_lowercase());
            if status.is_none() && !word.is_empty() {
                let text = format!(
                    "`{word}` is no status, so the check begins as critical; write `passing`, `warning` or `critical`"
                );
                notes.warn(read::place(value, "status"), text);
            }
            return status;
        }
        (Author::Client, CheckContext::Service { .. }) => {
            "Status for checks must 'passing', 'warning', 'critical'"
        }
        (Author::Client, CheckContext::Stated) => "Bad check status",
    };
    let status = HealthStatus::parse(word);
    if status.is_none() && !word.is_empty() {
        let text = format!("`{word}` is no status");
        notes.problem(ConfigError::at(read::place(value, "status"), text), consul);
    }
    status
}

fn id(notes: &mut Notes, value: &Value, subject: &CheckContext<'_>, name: &str) -> Option<CheckId> {
    let generated = match subject {
        CheckContext::Service { generated_id, .. } => generated_id,
        CheckContext::Stated => name,
    };
    let stated = stated_id(value);
    let id = if stated.is_empty() { generated } else { stated };
    match CheckId::new(id) {
        Ok(id) => Some(id),
        Err(fault) => {
            let text = format!("the id of check `{name}` is unusable: {fault}");
            let consul = format!("Invalid check: {fault}");
            notes.problem(ConfigError::at(&value.place, text), consul);
            None
        }
    }
}

/// A number of results; Consul takes a negative one, and counts up to it at once.
fn threshold(value: &Value, key: &str) -> u32 {
    let stated = read::integer(value, key).unwrap_or(0).clamp(0, i64::from(u32::MAX));
    u32::try_from(stated).unwrap_or(0)
}

/// The same number as for `critical`, where only that is stated.
fn failures_before_warning(value: &Value) -> u32 {
    let keys = ["failures_before_warning", "failures_before_critical"];
    let stated = keys.into_iter().find(|key| value.entry(key).is_some());
    stated.map_or(0, |key| threshold(value, key))
}

fn deregister_after(notes: &mut Notes, value: &Value) -> Option<Duration> {
    let stated = read::duration(value, "deregister_critical_service_after")?;
    let shortest = Duration::from_millis(DEREGISTER_AFTER_MIN_MS);
    if stated.is_zero() {
        return None;
    }
    if stated < shortest {
        let text = format!(
            "`deregister_critical_service_after` of {} is too short, 1m is used",
            GoDuration(stated)
        );
        notes.warn(read::place(value, "deregister_critical_service_after"), text);
    }
    Some(stated.max(shortest))
}
