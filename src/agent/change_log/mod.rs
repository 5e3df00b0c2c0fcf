//! Logs changes to the local service and check definitions, and changes of check status.
//!
//! A message has the same text as Consul's equivalent, if there is one, because operators search
//! logs for it. If a service or check changes frequently, `RepeatSuppressor` replaces its log lines
//! with one summary of the number of changes and the current state.

pub(crate) mod authors;
mod diff;

mod status;

use lictor_base::model::check::{maintenance_reason, redacted_first_line};
use lictor_base::model::definition::{CheckDefinition, Probe, ServiceDefinition};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{CheckId, ServiceId};
use lictor_base::model::report::recent_changes::ChangeSource;
use lictor_base::model::time::{GoDuration, Now};
use lictor_base::supervise::repeats::{RepeatSummary, RepeatSuppressor};

use crate::change_log::diff::{DefinitionChange, changed_fields, diff_definitions};
pub use crate::change_log::status::CheckStatusChange;
use crate::{LocalCheck, LocalView};

/// Logs definition and status changes, and rate-limits those that repeat.
#[derive(Debug, Default)]
pub(crate) struct ChangeLog {
    definitions: RepeatSuppressor<DefinitionId>,
    statuses: RepeatSuppressor<CheckId>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DefinitionId {
    Service(ServiceId),
    Check(CheckId),
}

impl ChangeLog {
    /// Logs the definitions that differ between two views.
    pub(crate) fn log_definition_changes(
        &mut self,
        before: &LocalView,
        after: &LocalView,
        source: ChangeSource,
        now: Now,
    ) {
        for (subject, change) in diff_definitions(before, after) {
            if self.definitions.record_and_should_log(&subject, now) {
                log_definition_change(change, source);
                if let DefinitionChange::Check([Some(_), Some(check)]) = change {
                    warn_if_check_id_was_taken(check, before, after);
                }
            }
        }
    }

    /// Logs a check's change of status, or its first failure.
    pub(crate) fn log_status_change(
        &mut self,
        id: &CheckId,
        check: &LocalCheck,
        before: Option<HealthStatus>,
        now: Now,
    ) {
        if self.statuses.record_and_should_log(id, now) {
            CheckStatusChange::from_local(check, before).log();
        }
    }

    /// Logs that a TTL check was not updated in time.
    pub(crate) fn log_ttl_expiry(&mut self, id: &CheckId, check: &LocalCheck, now: Now) {
        if self.statuses.record_and_should_log(id, now) {
            let service = service_id_of(&check.definition);
            let output = redacted_first_line(&check.output);
            let check = id.as_str();
            tracing::warn!(check, service, output, "Check missed TTL, is now critical");
        }
    }

    /// Returns when `log_suppressed_change_counts` must next be called to report suppressed log lines, or
    /// `None` if no summary is pending.
    pub(crate) fn next_deadline(&self) -> Option<Now> {
        [self.definitions.next_deadline(), self.statuses.next_deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Logs one summary line for each service or check whose repeated changes were suppressed and
    /// are now due to be reported. The line includes the current state.
    pub(crate) fn log_suppressed_change_counts(&mut self, local: &LocalView, now: Now) {
        for RepeatSummary { subject, count, span } in self.statuses.take_due_summaries(now) {
            let check = subject.as_ref().and_then(|id| local.checks.get(id));
            match (check, subject) {
                (Some(check), _) => {
                    let mut change = CheckStatusChange::from_local(check, None);
                    change.repeats = Some((count, span));
                    change.log();
                }
                // The check no longer exists, and its removal was logged separately.
                (None, Some(_)) => {}
                (None, None) => {
                    tracing::warn!(changes = count, during = %GoDuration(span), "Many checks are changing status");
                }
            }
        }
        for RepeatSummary { subject, count, span } in self.definitions.take_due_summaries(now) {
            let during = GoDuration(span);
            let (service, check) = match &subject {
                Some(DefinitionId::Service(id)) => (Some(id.as_str()), None),
                Some(DefinitionId::Check(id)) => (None, Some(id.as_str())),
                None => (None, None),
            };
            let is_registered = subject.as_ref().map(|subject| match subject {
                DefinitionId::Service(id) => local.services.contains_key(id),
                DefinitionId::Check(id) => local.checks.contains_key(id),
            });
            tracing::info!(
                service, check, changes = count, %during, registered = is_registered,
                "Registrations change repeatedly"
            );
        }
    }
}

/// The previous owner silently loses the check, and may then resolve although it is down.
fn warn_if_check_id_was_taken(check: &CheckDefinition, before: &LocalView, after: &LocalView) {
    let owner = before.checks.get(&check.id).and_then(|it| it.definition.service_id.as_ref());
    if let Some(owner) =
        owner.filter(|id| check.service_id.as_ref() != Some(id) && after.services.contains_key(*id))
    {
        tracing::warn!(
            check = check.id.as_str(),
            from = owner.as_str(),
            to = service_id_of(check),
            "A registration took the ID of another service's check; give each check its own ID"
        );
    }
}

fn log_definition_change(change: DefinitionChange<'_>, source: ChangeSource) {
    let by = source.as_str();
    match change {
        DefinitionChange::Service([old, Some(new)], checks) => {
            let service = new.id.as_str();
            let name = new.name.as_str();
            if source != ChangeSource::File && old.is_none_or(|old| old.name != new.name) {
                warn_about_service_name(new);
            }
            if let Some(old) = old {
                tracing::info!(service, changed = changed_fields(old, new), by, "Changed service");
            } else {
                tracing::info!(service, name, port = new.port, checks, by, "Registered service");
            }
        }
        DefinitionChange::Service([old, None], _) => {
            tracing::info!(service = old.map(|it| it.id.as_str()), by, "Removed service");
        }
        DefinitionChange::Check([old, new]) => {
            let Some(latest) = new.or(old) else { return };
            let check = latest.id.as_str();
            let service = service_id_of(latest);
            let reason = maintenance_reason(&latest.notes);
            let owner = if service.is_some() { "Service" } else { "Node" };
            match (latest.probe == Probe::Maintenance, old, new) {
                (true, _, None) => tracing::info!(service, "{owner} left maintenance mode"),
                (true, ..) => tracing::info!(service, reason, "{owner} entered maintenance mode"),
                (_, None, _) => tracing::info!(check, service, by, "Registered check"),
                (_, _, None) => tracing::info!(check, service, by, "Removed check"),
                _ => tracing::info!(check, service, by, "Changed check"),
            }
        }
    }
}

/// Logs a warning if DNS clients cannot look up `service`. It is not needed for services from
/// files, because loading the configuration warns with the file's name and line.
pub(crate) fn warn_about_service_name(service: &ServiceDefinition) {
    if let Some(warning) = service.name.dns_warning() {
        tracing::warn!(service = service.id.as_str(), "{warning}");
    }
}

fn service_id_of(check: &CheckDefinition) -> Option<&str> {
    check.service_id.as_ref().map(ServiceId::as_str)
}

#[cfg(test)]
mod tests;
