//! Logs the status change of a local or remote check.

use std::time::Duration;

use lictor_base::model::check::{Check, redacted_first_line};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::ServiceId;
use lictor_base::model::time::GoDuration;

use crate::LocalCheck;

/// The fields of the log line for a check's change of status.
#[derive(Clone, Copy, Debug)]
pub struct CheckStatusChange<'a> {
    id: &'a str,
    /// The service ID, or `None` for a node-level check.
    service: Option<&'a str>,
    /// The node name, or `None` for a local check.
    node: Option<&'a str>,
    status: HealthStatus,
    output: &'a str,
    /// The previous status, if known.
    previous: Option<HealthStatus>,
    /// The number of changes that the line summarizes and the period they span. `None` for a single
    /// change.
    pub(super) repeats: Option<(u32, Duration)>,
}

impl<'a> CheckStatusChange<'a> {
    pub(crate) fn from_local(check: &'a LocalCheck, previous: Option<HealthStatus>) -> Self {
        let LocalCheck { definition, status, output, .. } = check;
        let service = definition.service_id.as_ref().map(ServiceId::as_str);
        let id = definition.id.as_str();
        let status = *status;
        Self { id, service, node: None, status, output, previous, repeats: None }
    }

    /// Creates the log entry for a check on another node.
    #[must_use]
    pub fn from_remote(check: &'a Check, previous: Option<HealthStatus>) -> Self {
        let service = check.service.as_ref().map(|service| service.id.as_str());
        let id = check.id.as_str();
        let node = Some(check.node.as_str());
        let status = check.status;
        let output = check.output.as_str();
        Self { id, service, node, status, output, previous, repeats: None }
    }

    pub fn log(&self) {
        let Self { id, service, node, status, .. } = *self;
        let was = self.previous.filter(|previous| *previous != status).map(HealthStatus::as_str);
        let changes = self.repeats.map(|(count, _)| count);
        let during = self.repeats.map(|(_, span)| GoDuration(span).to_string());
        let output =
            Some(redacted_first_line(strip_url(self.output))).filter(|output| !output.is_empty());
        // The `tracing` macros require the level and the message to be compile-time constants.
        macro_rules! line {
            ($level:ident, $message:literal) => {
                tracing::$level!(
                    check = id,
                    service,
                    node,
                    status = status.as_str(),
                    was,
                    changes,
                    during,
                    output,
                    $message
                )
            };
        }
        match status {
            HealthStatus::Critical => line!(warn, "Check is now critical"),
            HealthStatus::Warning => line!(warn, "Check is now warning"),
            HealthStatus::Passing => line!(info, "Check is now passing"),
        }
    }
}

/// Strips the URL from the output of an HTTP check, because it may contain a secret.
fn strip_url(output: &str) -> &str {
    let response = output.strip_prefix("HTTP ").and_then(|rest| rest.split_once(": "));
    response.map_or(output, |(_, response)| response)
}
