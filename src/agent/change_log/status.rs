//! What a check says → a line of the log, wherever the check is.

use std::time::Duration;

use lictor_base::model::check::{Check, output_headline};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::ServiceId;
use lictor_base::model::time::GoDuration;

use crate::LocalCheck;

/// What a check says, for the log.
#[derive(Clone, Copy, Debug)]
pub struct CheckStatusChange<'a> {
    id: &'a str,
    /// The service that it is about.
    service: Option<&'a str>,
    /// Its node, where that is not this machine's.
    node: Option<&'a str>,
    status: HealthStatus,
    output: &'a str,
    /// What it said before, if that is known.
    previous: Option<HealthStatus>,
    /// How many changes the line stands for, and the time that they took; nothing for one.
    with_repeats: Option<(u32, Duration)>,
}

impl<'a> CheckStatusChange<'a> {
    pub(crate) fn from_local(check: &'a LocalCheck) -> Self {
        let LocalCheck { definition, status, output, .. } = check;
        let service = definition.service_id.as_ref().map(ServiceId::as_str);
        let (id, status) = (definition.id.as_str(), *status);
        Self { id, service, node: None, status, output, previous: None, with_repeats: None }
    }

    /// What a check of another node says.
    #[must_use]
    pub fn from_remote(check: &'a Check) -> Self {
        let service = check.service.as_ref().map(|service| service.id.as_str());
        let (id, node) = (check.id.as_str(), Some(check.node.as_str()));
        let (status, output) = (check.status, check.output.as_str());
        Self { id, service, node, status, output, previous: None, with_repeats: None }
    }

    /// The same with what it said before, if that is known.
    #[must_use]
    pub fn with_previous(self, previous: Option<HealthStatus>) -> Self {
        Self { previous, ..self }
    }

    /// The same for several changes that are told in one line, and the time that they took.
    pub(crate) fn with_repeats(self, count: u32, span: Duration) -> Self {
        Self { with_repeats: Some((count, span)), ..self }
    }

    pub fn log(&self) {
        let Self { id, service, node, status, .. } = *self;
        let was = self.previous.filter(|previous| *previous != status).map(HealthStatus::as_str);
        let changes = self.with_repeats.map(|(count, _)| count);
        let during = self.with_repeats.map(|(_, span)| GoDuration(span).to_string());
        let output =
            Some(output_headline(strip_url(self.output))).filter(|output| !output.is_empty());
        // The macros need a message and a level that are known when the program is built.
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

/// What an HTTP check found, without its URL, which may hold a secret.
fn strip_url(output: &str) -> &str {
    let response = output.strip_prefix("HTTP ").and_then(|rest| rest.split_once(": "));
    response.map_or(output, |(_, response)| response)
}
