//! Canonical Value → what `telemetry` says, and its keys.

use std::time::Duration;

use lictor_base::model::metric_names::MetricNames;
use lictor_base::model::time::parse_duration;

use crate::build::{note, set};
use crate::keys::{idle, ignored, works};
use crate::read::{self, Notes};
use crate::schema::{Naming, Table, Type};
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
pub(crate) fn metric_names(notes: &mut Notes, root: &Value) -> MetricNames {
    let mut names = MetricNames::default();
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

/// Which metrics are told, by the beginnings of their names.
const FILTER: &str = "prefix_filter";

/// Whether and for how long Prometheus is answered.
const RETENTION: &str = "prometheus_retention_time";

/// The keys of `telemetry`.
pub(crate) static TELEMETRY: Table = Table {
    naming: Naming::AnyCase,
    keys: &[
        // A text, since a negative duration means something here.
        works(RETENTION, Type::Text),
        idle("circonus_api_app", Type::Text),
        idle("circonus_api_token", Type::Text),
        idle("circonus_api_url", Type::Text),
        idle("circonus_broker_id", Type::Text),
        idle("circonus_broker_select_tag", Type::Text),
        idle("circonus_check_display_name", Type::Text),
        idle("circonus_check_force_metric_activation", Type::Text),
        idle("circonus_check_id", Type::Text),
        idle("circonus_check_instance_id", Type::Text),
        idle("circonus_check_search_tag", Type::Text),
        idle("circonus_check_tags", Type::Text),
        idle("circonus_submission_interval", Type::Text),
        idle("circonus_submission_url", Type::Text),
        idle("certificate", Type::Any),
        idle("disable_compat_1.9", Type::Bool),
        works("disable_hostname", Type::Bool),
        ignored("disable_per_tenancy_usage_metrics"),
        idle("dogstatsd_addr", Type::Text),
        idle("dogstatsd_tags", Type::Texts),
        idle("enable_host_metrics", Type::Bool),
        works("filter_default", Type::Bool),
        works("metrics_prefix", Type::Text),
        works(FILTER, Type::Texts),
        idle("retry_failed_connection", Type::Bool),
        idle("statsd_address", Type::Text),
        idle("statsite_address", Type::Text),
        idle("statsite_prefix", Type::Text),
    ],
};
