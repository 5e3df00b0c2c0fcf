//! Reads the `telemetry` block.

use std::time::Duration;

use lictor_base::model::config::telemetry::TelemetryConfig;
use lictor_base::model::time::parse_duration;

use crate::build::{report_error_at_key, set_if_some};
use crate::read::{self, Diagnostics};
use crate::syntax::value::ConfigValue;

/// Reads `prometheus_retention_time`. Returns zero if Prometheus output is disabled, and `None` if
/// the key is unset.
pub(crate) fn read_prometheus_retention(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
) -> Option<Duration> {
    let section = root.get("telemetry")?;
    let text = section.get(RETENTION_KEY).and_then(read::as_str)?;
    let parsed = match text.strip_prefix('-') {
        None => parse_duration(text),
        // Consul treats a negative duration as zero.
        Some(rest) => parse_duration(rest).map(|_| Duration::ZERO),
    };
    match parsed {
        Ok(time) => Some(time),
        Err(error) => {
            report_error_at_key(
                diagnostics,
                section,
                RETENTION_KEY,
                &format!("`telemetry.{RETENTION_KEY}`: {error}"),
            );
            None
        }
    }
}

/// Reads the metric name prefix and filters.
pub(crate) fn read_metric_prefix_and_filters(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
) -> TelemetryConfig {
    let mut names = TelemetryConfig::default();
    let Some(section) = root.get("telemetry") else { return names };
    let prefix = Some(read::get_str(section, "metrics_prefix")).filter(|text| !text.is_empty());
    set_if_some(&mut names.prefix, prefix.map(str::to_owned));
    set_if_some(&mut names.disable_hostname, read::get_bool(section, "disable_hostname"));
    set_if_some(&mut names.filter_default, read::get_bool(section, "filter_default"));
    for rule in read::get_strings(section, FILTER_KEY) {
        match (rule.strip_prefix('+'), rule.strip_prefix('-')) {
            (Some(filter_prefix), _) => names.filters.push((filter_prefix.to_owned(), true)),
            (None, Some(filter_prefix)) => names.filters.push((filter_prefix.to_owned(), false)),
            (None, None) => {
                let text = format!("`{rule}` does not start with `+` or `-` and is ignored");
                diagnostics.warn(read::key_location(section, FILTER_KEY), text);
            }
        }
    }
    names
}

/// The statsd and DogStatsD destinations. An empty address disables that sink.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatsdSettings {
    pub address: String,
    pub dogstatsd_address: String,
    pub dogstatsd_tags: Vec<String>,
}

/// Reads the statsd settings. Addresses in `telemetry` override the legacy top-level keys.
pub(crate) fn read_statsd(root: &ConfigValue) -> StatsdSettings {
    let mut statsd = StatsdSettings::default();
    for (section, key) in [(Some(root), "statsd_addr"), (root.get("telemetry"), "statsd_address")] {
        let Some(section) = section else { continue };
        set_if_some(&mut statsd.address, section.get(key).and_then(read::to_owned_string));
        set_if_some(
            &mut statsd.dogstatsd_address,
            section.get("dogstatsd_addr").and_then(read::to_owned_string),
        );
        statsd.dogstatsd_tags.extend(read::get_strings(section, "dogstatsd_tags"));
    }
    statsd
}

const FILTER_KEY: &str = "prefix_filter";

const RETENTION_KEY: &str = "prometheus_retention_time";
