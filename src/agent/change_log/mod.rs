//! What changed in what this agent states → lines of the log: definitions by whoever changed them, and checks that say
//! something else.
//!
//! Messages are Consul's where it has one, since people search for them. What changes again and again is summed up
//! ([`RepeatSuppressor`]): the line then says how many changes there were, and how it stands now.

mod difference;

mod word;

use lictor_base::model::check::{maintenance_reason, output_headline};
use lictor_base::model::definition::{CheckDefinition, Probe, ServiceDefinition};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{CheckId, ServiceId};
use lictor_base::model::repeats::{RepeatSummary, RepeatSuppressor};
use lictor_base::model::time::{GoDuration, Now};

use crate::change_log::difference::{Changed, differences};
pub use crate::change_log::word::CheckWord;
use crate::{LocalCheck, LocalView};

/// What of it was told.
#[derive(Debug, Default)]
pub(crate) struct ChangeLog {
    definitions: RepeatSuppressor<DefinitionId>,
    /// Changes of what checks say.
    words: RepeatSuppressor<CheckId>,
}

/// The id of a service or of a check.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DefinitionId {
    Service(ServiceId),
    Check(CheckId),
}

/// Who changed the definitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeAuthor {
    File,
    /// A client of this agent.
    Api,
    /// Others, who may change a service's tags in the catalog.
    Catalog,
    /// The agent, where a check was critical for too long.
    Overdue,
}

impl ChangeLog {
    /// Tells what differs between two views.
    pub(crate) fn note_definitions(
        &mut self,
        before: &LocalView,
        after: &LocalView,
        author: ChangeAuthor,
        now: Now,
    ) {
        for (subject, changed) in differences(before, after) {
            if self.definitions.record(&subject, now) {
                tell_definition(&changed, author);
            }
        }
    }

    /// Tells that a check says something else, or something bad for the first time.
    pub(crate) fn note_word(
        &mut self,
        id: &CheckId,
        check: &LocalCheck,
        before: Option<HealthStatus>,
        now: Now,
    ) {
        if self.words.record(id, now) {
            CheckWord::of(check).after(before).tell();
        }
    }

    /// Tells that nobody spoke for a TTL check in time.
    pub(crate) fn note_expiry(&mut self, id: &CheckId, check: &LocalCheck, now: Now) {
        if self.words.record(id, now) {
            let (service, output) = (service_of(&check.definition), output_headline(&check.output));
            let check = id.as_str();
            tracing::warn!(check, service, output, "Check missed TTL, is now critical");
        }
    }

    /// When to call [`ChangeLog::catch_up`] next, if ever.
    pub(crate) fn next(&self) -> Option<Now> {
        [self.definitions.next_deadline(), self.words.next_deadline()].into_iter().flatten().min()
    }

    /// Sums up what was not told, with how it stands now.
    pub(crate) fn catch_up(&mut self, local: &LocalView, now: Now) {
        for RepeatSummary { subject, count, span } in self.words.poll(now) {
            let check = subject.as_ref().and_then(|id| local.checks.get(id));
            match (check, subject) {
                (Some(check), _) => {
                    CheckWord::of(check).repeated(count, span).tell();
                }
                // Its end was told.
                (None, Some(_)) => {}
                (None, None) => {
                    tracing::warn!(changes = count, during = %GoDuration(span), "Many checks change");
                }
            }
        }
        for RepeatSummary { subject, count, span } in self.definitions.poll(now) {
            let during = GoDuration(span);
            let (service, check) = match &subject {
                Some(DefinitionId::Service(id)) => (Some(id.as_str()), None),
                Some(DefinitionId::Check(id)) => (None, Some(id.as_str())),
                None => (None, None),
            };
            let is_there = subject.as_ref().map(|subject| match subject {
                DefinitionId::Service(id) => local.services.contains_key(id),
                DefinitionId::Check(id) => local.checks.contains_key(id),
            });
            tracing::info!(
                service, check, changes = count, %during, registered = is_there,
                "Registrations change again and again"
            );
        }
    }
}

impl ChangeAuthor {
    fn as_str(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Api => "api",
            Self::Catalog => "catalog",
            Self::Overdue => "deregister_critical_service_after",
        }
    }
}

fn tell_definition(changed: &Changed<'_>, author: ChangeAuthor) {
    let by = author.as_str();
    match changed {
        Changed::ServiceCame { service, checks } => {
            let ServiceDefinition { id, name, port, .. } = service;
            let (service, name) = (id.as_str(), name.as_str());
            tracing::info!(service, name, port, checks, by, "Registered service");
        }
        Changed::Service { service, what } => {
            let (service, what) = (service.id.as_str(), what.join(","));
            tracing::info!(service, changed = what, by, "Changed service");
        }
        Changed::ServiceWent(id) => {
            tracing::info!(service = id.as_str(), by, "Removed service");
        }
        Changed::CheckCame(check) | Changed::Check(check) if is_maintenance(check) => {
            let reason = maintenance_reason(&check.notes);
            match service_of(check) {
                Some(service) => {
                    tracing::info!(service, reason, "Service entered maintenance mode");
                }
                None => tracing::info!(reason, "Node entered maintenance mode"),
            }
        }
        Changed::CheckWent(check) if is_maintenance(check) => match service_of(check) {
            Some(service) => tracing::info!(service, "Service left maintenance mode"),
            None => tracing::info!("Node left maintenance mode"),
        },
        Changed::CheckCame(check) => {
            tracing::info!(
                check = check.id.as_str(),
                service = service_of(check),
                by,
                "Registered check"
            );
        }
        Changed::Check(check) => {
            tracing::info!(
                check = check.id.as_str(),
                service = service_of(check),
                by,
                "Changed check"
            );
        }
        Changed::CheckWent(check) => {
            tracing::info!(
                check = check.id.as_str(),
                service = service_of(check),
                by,
                "Removed check"
            );
        }
    }
}

fn is_maintenance(check: &CheckDefinition) -> bool {
    matches!(check.probe, Probe::Maintenance)
}

fn service_of(check: &CheckDefinition) -> Option<&str> {
    check.service_id.as_ref().map(ServiceId::as_str)
}

#[cfg(test)]
mod tests;
