//! Keeps the sync working while a server is too old to store a priority, a locality, named ports, a
//! socket path, check history or check settings.
//!
//! An old server ignores these fields. An upgraded server refuses a priority and named ports, so
//! the agent registers the service again without them, and drops the others. In each case the
//! catalog differs from the local state after a successful write. The agent then rewrites the
//! affected entries only once per `RETRY_INTERVAL`, until the servers store the fields. Almost
//! every check has settings, so they have the longer `SETTINGS_RETRY_INTERVAL`.

use std::time::Duration;

use lictor_base::model::check::Check;
use lictor_base::model::service::Service;
use lictor_base::model::time::Now;
use lictor_state::catalog::command::{CheckRegistration, Registration};
use lictor_state::catalog::{Command, View};

/// Tracks whether the servers dropped fields that this agent registered.
#[derive(Debug, Default)]
pub(crate) struct DroppedFields {
    /// The time of the next full sync that sends the fields again. `None` if none were dropped.
    retry_at: Option<Now>,
    /// Until this time, missing check settings alone cause no write. The first periodic full sync
    /// after it sends them again.
    settings_retry_at: Option<Now>,
    has_warned: bool,
    has_warned_of_socket_path: bool,
}

impl DroppedFields {
    pub(super) fn retry_at(&self) -> Option<Now> {
        self.retry_at
    }

    /// Returns whether the servers recently dropped the settings of a check.
    pub(super) fn should_skip_check_settings(&self, now: Now) -> bool {
        self.settings_retry_at.is_some_and(|retry_at| now < retry_at)
    }

    /// Cancels the retry, because a full sync is about to send all fields.
    pub(super) fn cancel_retry(&mut self) {
        self.retry_at = None;
    }

    /// Schedules a retry if `view` lacks fields of a registration that succeeded.
    pub(super) fn verify_write(&mut self, written: &Registration, view: &View, now: Now) {
        let Some(entry) = view.node(written.node.folded()) else { return };
        let lacks_history = |check: &CheckRegistration| {
            entry.checks.get(&check.id).is_some_and(|stored| lacks_check_history(stored, check))
        };
        if written.checks.iter().any(lacks_history) {
            self.retry_at.get_or_insert(now.after(RETRY_INTERVAL));
        }
        let lacks_settings = |check: &CheckRegistration| {
            check.settings.is_some()
                && entry.checks.get(&check.id).is_some_and(|stored| stored.settings.is_none())
        };
        if !self.should_skip_check_settings(now) && written.checks.iter().any(lacks_settings) {
            // In a new cluster, a server's version may just not be known yet.
            let is_first = self.settings_retry_at.is_none();
            let delay = if is_first { RETRY_INTERVAL } else { SETTINGS_RETRY_INTERVAL };
            self.settings_retry_at = Some(now.after(delay));
        }
        let stored = written.service.as_ref().and_then(|service| entry.services.get(&service.id));
        if written.has_socket_path() && stored.is_some_and(|it| it.socket_path.is_empty()) {
            self.retry_at.get_or_insert(now.after(RETRY_INTERVAL));
            if !std::mem::replace(&mut self.has_warned_of_socket_path, true) {
                tracing::warn!(
                    "the catalog cannot store `socket_path` until every server is known to run \
                     lictor 0.6.0 or newer; the service is registered without it"
                );
            }
        }
        let is_stored = match &written.service {
            Some(service) => {
                entry.services.get(&service.id).is_none_or(|it| it.has_selection_fields())
            }
            None => entry.node.locality.is_some(),
        };
        if is_stored || !written.has_selection_fields() {
            return;
        }
        self.retry_at.get_or_insert(now.after(RETRY_INTERVAL));
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                "the catalog cannot store `priority`, `locality` and `ports` until every server is \
                 known to run lictor 0.4.0 or newer; until then, DNS treats a standby as a primary"
            );
        }
    }
}

/// Returns a copy of the command's registration if it sets a field that an old server cannot store.
pub(super) fn registration_with_new_fields(command: &Command) -> Option<Box<Registration>> {
    let Command::Register(registration) = command else { return None };
    let has_history = registration.checks.iter().any(|check| check.has_passed.is_some());
    let has_new_fields = has_history
        || registration.has_selection_fields()
        || registration.has_socket_path()
        || registration.has_check_settings();
    has_new_fields.then(|| registration.clone())
}

/// Returns a command that registers the service without its selection fields, or `None` if the
/// registration has no service.
pub(super) fn without_selection_fields(registration: &Registration) -> Option<Command> {
    let mut registration = Box::new(registration.clone());
    registration.service.as_mut()?.clear_selection_fields();
    Some(Command::Register(registration))
}

/// Returns whether the service has a priority both in the registration and in the catalog.
pub(super) fn has_stored_priority(registration: &Registration, view: &View) -> bool {
    let Some(service) = &registration.service else { return false };
    let stored = view.node(registration.node.folded()).and_then(|it| it.services.get(&service.id));
    !service.priority.is_default() && stored.is_some_and(|stored| !stored.priority.is_default())
}

/// Returns a command that registers only the checks, or `None` if the registration has none.
pub(super) fn with_only_checks(registration: &Registration) -> Option<Command> {
    let checks = Registration { service: None, ..registration.clone() };
    (!checks.checks.is_empty()).then(|| Command::Register(Box::new(checks)))
}

/// Returns whether `stored` is the form in which an old server stores `desired`.
pub(super) fn lacks_only_dropped_fields(stored: &Service, desired: &Service) -> bool {
    let mut desired = Service { socket_path: String::new(), ..desired.clone() };
    if stored.eq_case_sensitive(&desired) {
        return true;
    }
    desired.clear_selection_fields();
    stored.eq_case_sensitive(&desired)
}

/// Returns whether the local check has passed before, but the catalog has no record of that.
pub(super) fn lacks_check_history(stored: &Check, desired: &CheckRegistration) -> bool {
    desired.has_passed == Some(true) && !stored.has_passed()
}

const RETRY_INTERVAL: Duration = Duration::from_secs(60);

const SETTINGS_RETRY_INTERVAL: Duration = Duration::from_secs(900);
