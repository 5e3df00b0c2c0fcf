//! Canonical Value → what `telemetry` says.

use std::time::Duration;

use lictor_base::model::telemetry_config::TelemetryConfig;
use lictor_base::model::time::parse_duration;

use crate::build::{note, set};
use crate::read::{self, Notes};
use crate::value::Value;

/// For how long Prometheus is to find what is not counted any more; zero where it is to find nothing, and nothing
/// where nobody said.
pub(crate) fn prometheus_retention_time(notes: &mut Notes, root: &Value) -> Option<Duration> {
    let stated = root.entry("telemetry")?;
    let text = stated.entry(RETENTION).and_then(read::own_str)?;
    let parsed = match text.strip_prefix('-') {
        None => parse_duration(text),
        // To Consul, less than none is none.
        Some(rest) => parse_duration(rest).map(|_| Duration::ZERO),
    };
    match parsed {
        Ok(time) => Some(time),
        Err(fault) => {
            note(notes, stated, RETENTION, &format!("`telemetry.{RETENTION}`: {fault}"));
            None
        }
    }
}

/// What metrics are called, and which are told.
pub(crate) fn metric_names(notes: &mut Notes, root: &Value) -> TelemetryConfig {
    let mut names = TelemetryConfig::default();
    let Some(stated) = root.entry("telemetry") else { return names };
    let prefix = Some(read::text(stated, "metrics_prefix")).filter(|text| !text.is_empty());
    set(&mut names.prefix, prefix.map(str::to_owned));
    set(&mut names.disable_hostname, read::flag(stated, "disable_hostname"));
    set(&mut names.filter_default, read::flag(stated, "filter_default"));
    for rule in read::texts(stated, FILTER) {
        match (rule.strip_prefix('+'), rule.strip_prefix('-')) {
            (Some(beginning), _) => names.filters.push((beginning.to_owned(), true)),
            (None, Some(beginning)) => names.filters.push((beginning.to_owned(), false)),
            (None, None) => {
                let text = format!("`{rule}` begins with neither `+` nor `-`, and is left out");
                notes.warn(read::place(stated, FILTER), text);
            }
        }
    }
    names
}

/// Where metrics are sent; an empty address is none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatsdSettings {
    pub address: String,
    pub dog_address: String,
    pub dog_tags: Vec<String>,
}

/// Reads the old keys, and then those of `telemetry`, which count where both are stated.
pub(crate) fn statsd(root: &Value) -> StatsdSettings {
    let mut statsd = StatsdSettings::default();
    for (stated, key) in [(Some(root), "statsd_addr"), (root.entry("telemetry"), "statsd_address")]
    {
        let Some(stated) = stated else { continue };
        set(&mut statsd.address, stated.entry(key).and_then(read::own_text));
        set(&mut statsd.dog_address, stated.entry("dogstatsd_addr").and_then(read::own_text));
        statsd.dog_tags.extend(read::texts(stated, "dogstatsd_tags"));
    }
    statsd
}

/// Which metrics are told, by the beginnings of their names.
const FILTER: &str = "prefix_filter";

/// Whether and for how long Prometheus is answered.
const RETENTION: &str = "prometheus_retention_time";
