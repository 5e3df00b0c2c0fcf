//! Builds the health check that the `-check-*` flags of `lictor services register` define.

use std::time::Duration;

use clap::Args;
use lictor_base::model::time::{GoDuration, parse_duration};
use serde_json::{Map, Value, json};

use crate::error::CliError;

/// Flags that define one health check.
#[derive(Args, Default, PartialEq, Eq)]
pub(super) struct CheckFlags {
    /// Adds a check that requests this URL
    #[arg(long = "check-http", value_name = "URL", value_parser = parse_url)]
    http: Option<String>,
    /// Adds a check that connects to this address
    #[arg(long = "check-tcp", value_name = "HOST:PORT", value_parser = parse_host_and_port)]
    tcp: Option<String>,
    /// Adds a check that the service must update within this time
    #[arg(long = "check-ttl", value_name = "DURATION", value_parser = parse_positive_duration)]
    ttl: Option<Duration>,
    /// Time between HTTP or TCP checks; 10s by default
    #[arg(long = "check-interval", value_name = "DURATION", value_parser = parse_interval)]
    interval: Option<Duration>,
    /// Time limit of an HTTP or TCP check; 10s by default
    #[arg(long = "check-timeout", value_name = "DURATION", value_parser = parse_positive_duration)]
    timeout: Option<Duration>,
}

impl CheckFlags {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the registration's `Check` field, or `None` if no check flag is set.
    pub(super) fn to_json(&self) -> Result<Option<Value>, CliError> {
        let has_timing = self.interval.is_some() || self.timeout.is_some();
        let (key, target) = match (&self.http, &self.tcp, self.ttl) {
            (Some(url), None, None) => ("HTTP", url),
            (None, Some(address), None) => ("TCP", address),
            (None, None, _) if has_timing => {
                return Err(CliError::message(
                    "-check-interval and -check-timeout require -check-http or -check-tcp",
                ));
            }
            (None, None, ttl) => return Ok(ttl.map(|ttl| json!({ "TTL": duration_to_json(ttl) }))),
            _ => {
                return Err(CliError::with_hint(
                    "only one of -check-http, -check-tcp and -check-ttl can be used",
                    "define a service with several checks in a file: `lictor help checks`",
                ));
            }
        };
        let interval = self.interval.unwrap_or(INTERVAL_DEFAULT);
        let mut check = Map::new();
        check.insert(key.to_owned(), json!(target));
        check.insert("Interval".to_owned(), duration_to_json(interval));
        if let Some(timeout) = self.timeout {
            check.insert("Timeout".to_owned(), duration_to_json(timeout));
        }
        Ok(Some(Value::Object(check)))
    }
}

fn duration_to_json(duration: Duration) -> Value {
    Value::String(GoDuration(duration).to_string())
}

fn parse_url(text: &str) -> Result<String, &'static str> {
    let is_valid = text.split_once("://").is_some_and(|(scheme, rest)| {
        matches!(scheme.to_ascii_lowercase().as_str(), "http" | "https") && !rest.is_empty()
    });
    is_valid.then(|| text.to_owned()).ok_or("expected a URL such as http://localhost:8080/health")
}

fn parse_host_and_port(text: &str) -> Result<String, &'static str> {
    let is_valid = text.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    is_valid.then(|| text.to_owned()).ok_or("expected host:port")
}

fn parse_positive_duration(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text).map_err(|error| error.to_string())?;
    if duration.is_zero() { Err("the duration must not be zero".to_owned()) } else { Ok(duration) }
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = parse_duration(text).map_err(|error| error.to_string())?;
    if interval < INTERVAL_MIN {
        return Err(format!("the interval must be at least {}", GoDuration(INTERVAL_MIN)));
    }
    Ok(interval)
}

const INTERVAL_DEFAULT: Duration = Duration::from_secs(10);

/// The shortest interval at which an agent runs a check.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
