//! What a check says → a line of the log, wherever the check is.

use std::time::Duration;

use lictor_base::model::check::{Check, output_headline};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::ServiceId;
use lictor_base::model::time::GoDuration;

use crate::LocalCheck;

/// What a check says, for the log.
#[derive(Clone, Copy, Debug)]
pub struct CheckWord<'a> {
    id: &'a str,
    /// The service that it is about.
    service: Option<&'a str>,
    /// Its node, where that is not this machine's.
    node: Option<&'a str>,
    status: HealthStatus,
    output: &'a str,
    /// What it said before, if that is known.
    before: Option<HealthStatus>,
    /// How many changes the line stands for, and the time that they took; nothing for one.
    repeated: Option<(u32, Duration)>,
}

impl<'a> CheckWord<'a> {
    pub(crate) fn of(check: &'a LocalCheck) -> Self {
        let LocalCheck { definition, status, output, .. } = check;
        let service = definition.service_id.as_ref().map(ServiceId::as_str);
        let (id, status) = (definition.id.as_str(), *status);
        Self { id, service, node: None, status, output, before: None, repeated: None }
    }

    /// What a check of another node says.
    #[must_use]
    pub fn elsewhere(check: &'a Check) -> Self {
        let service = check.service.as_ref().map(|service| service.id.as_str());
        let (id, node) = (check.id.as_str(), Some(check.node.as_str()));
        let (status, output) = (check.status, check.output.as_str());
        Self { id, service, node, status, output, before: None, repeated: None }
    }

    /// The same with what it said before, if that is known.
    #[must_use]
    pub fn after(self, before: Option<HealthStatus>) -> Self {
        Self { before, ..self }
    }

    /// The same for several changes that are told in one line, and the time that they took.
    pub(crate) fn repeated(self, count: u32, span: Duration) -> Self {
        Self { repeated: Some((count, span)), ..self }
    }

    pub fn tell(&self) {
        let Self { id, service, node, status, .. } = *self;
        let was = self.before.filter(|before| *before != status).map(HealthStatus::as_str);
        let changes = self.repeated.map(|(count, _)| count);
        let during = self.repeated.map(|(_, span)| GoDuration(span).to_string());
        let output =
            Some(output_headline(without_url(self.output))).filter(|output| !output.is_empty());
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
fn without_url(output: &str) -> &str {
    let found = output.strip_prefix("HTTP ").and_then(|rest| rest.split_once(": "));
    found.map_or(output, |(_, found)| found)
}
