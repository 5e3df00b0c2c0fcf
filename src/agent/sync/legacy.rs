//! Keeps the sync working with older servers. Those up to version 0.17.0 store no grace in a check.
//!
//! Servers up to version 0.7.0 publish no command level. The agent sends such a server all fields,
//! and reads the catalog back to find those that were dropped. It then rewrites the affected entries
//! only once per `RETRY_INTERVAL`. Almost every check has settings, so they have the longer
//! `SETTINGS_RETRY_INTERVAL`.
//!
//! This also applies if a server has published a higher level than the leader enforces.

use std::collections::BTreeSet;
use std::time::Duration;

use lictor_base::model::check::is_maintenance_id;
use lictor_base::model::health::HealthStatus::Critical;
use lictor_base::model::name::ServiceId;
use lictor_base::model::time::Now;
use lictor_state::catalog::command::{CheckRegistration, Registration};
use lictor_state::catalog::fields::{VersionedField, VersionedRow as _};
use lictor_state::catalog::state::NodeEntry;
use lictor_state::catalog::{CommandLevel, Reply, View};
use lictor_state::cluster::{ProposeError, ProposeFuture};

use crate::lifecycle::find_primary_guards;
use crate::{LocalCheck, LocalView};

/// Returns whether a failed run after maintenance must stay out of the catalog, because the servers
/// would remove the standby from DNS.
pub(crate) fn must_stay_in_maintenance(
    check: &LocalCheck,
    local: &LocalView,
    level: CommandLevel,
) -> bool {
    level < CommandLevel::GRACE && find_primary_guards(local).contains(&check.definition.service_id)
}

/// Removes the graces from `checks`, and returns the primaries that need `AwaitStartup` instead.
/// That command covers only an instance that serves. A standby that begins to serve between it and
/// the check's own command is therefore held.
pub(super) fn take_graces<'a>(
    checks: impl Iterator<Item = &'a mut CheckRegistration>,
    entry: Option<&NodeEntry>,
) -> BTreeSet<ServiceId> {
    let mut starting = BTreeSet::new();
    let mut failed = BTreeSet::new();
    for check in checks.filter(|it| it.status == Critical && !is_maintenance_id(it.id.as_str())) {
        let affected = if check.grace.take().is_some() { &mut starting } else { &mut failed };
        match &check.service_id {
            Some(id) => affected.extend([id.clone()]),
            None => affected.extend(entry.iter().flat_map(|it| it.services.keys().cloned())),
        }
    }
    let is_primary =
        |id: &ServiceId| entry.and_then(|it| it.services.get(id)).is_some_and(|it| !it.failback.0);
    starting.retain(|id| is_primary(id) && !failed.contains(id));
    starting
}

/// Tracks the fields that the servers dropped from this agent's registrations.
#[derive(Debug, Default)]
pub(super) struct DroppedFields {
    /// The dropped fields other than check settings.
    fields: BTreeSet<VersionedField>,
    /// The time of the next full sync that sends `fields` again. `None` if there are none.
    retry_at: Option<Now>,
    /// The check settings, and the time after which a periodic full sync sends them again.
    settings: Option<(VersionedField, Now)>,
}

impl DroppedFields {
    pub(super) fn retry_at(&self) -> Option<Now> {
        self.retry_at
    }

    pub(super) fn cancel_retry(&mut self) {
        self.fields.clear();
        self.retry_at = None;
    }

    /// Returns the dropped fields whose retry is not due yet.
    pub(super) fn fields(&self, now: Now) -> impl Iterator<Item = VersionedField> {
        let settings = self.settings.filter(|(_, retry_at)| now < *retry_at);
        self.fields.iter().copied().chain(settings.map(|(field, _)| field))
    }

    /// Returns the fields of a successful registration that `view` lacks, and schedules a retry.
    pub(super) fn read_back(
        &mut self,
        written: &Registration,
        view: &View,
        now: Now,
    ) -> Vec<VersionedField> {
        let Some(entry) = view.node(written.node.folded()) else { return Vec::new() };
        let node = written.node_info.iter().map(|it| it.missing_fields(&entry.node));
        let service = written.service.iter();
        let service = service.filter_map(|it| Some(it.missing_fields(entry.services.get(&it.id)?)));
        let checks = written.checks.iter();
        let checks = checks.filter_map(|it| Some(it.missing_fields(entry.checks.get(&it.id)?)));
        let missing: Vec<_> = node.chain(service).chain(checks).flatten().collect();
        for &field in &missing {
            if field.name != "settings" {
                self.fields.insert(field);
                self.retry_at.get_or_insert(now.after(RETRY_INTERVAL));
            } else if self.settings.is_none_or(|(_, retry_at)| retry_at <= now) {
                // In a new cluster, a server's version may just not be known yet.
                let is_first = self.settings.is_none();
                let delay = if is_first { RETRY_INTERVAL } else { SETTINGS_RETRY_INTERVAL };
                self.settings = Some((field, now.after(delay)));
            }
        }
        missing
    }
}

/// Proposes a registration. If a server is too old for the service's priority or named ports,
/// registers the service without them, so that it still resolves. With `keeps_priority`, or if that
/// server's version is merely unknown, updates only the checks instead, and returns the error.
pub(super) async fn propose<'a>(
    register: impl Fn(Registration) -> ProposeFuture<'a, Reply>,
    registration: &Registration,
    keeps_priority: bool,
) -> Result<Reply, ProposeError> {
    let result = register(registration.clone()).await;
    if !result.as_ref().is_err_and(ProposeError::is_unsupported_command) {
        return result;
    }
    let mut reduced = registration.clone();
    if keeps_priority || !result.as_ref().is_err_and(ProposeError::is_outdated_server) {
        if !reduced.checks.is_empty() {
            register(Registration { service: None, ..reduced }).await?;
        }
        return result;
    }
    let Some(service) = &mut reduced.service else { return result };
    service.clear_fields(|field| field.level == CommandLevel::SELECTION);
    register(reduced).await
}

/// Returns whether the service has a priority both in the registration and in the catalog.
pub(super) fn has_stored_priority(registration: &Registration, view: &View) -> bool {
    let Some(service) = &registration.service else { return false };
    let stored = view.node(registration.node.folded()).and_then(|it| it.services.get(&service.id));
    !service.priority.is_default() && stored.is_some_and(|stored| !stored.priority.is_default())
}

/// Returns the warning for a field that the catalog cannot store, if version 0.6.0 has the field.
pub(super) fn describe_missing_field(field: VersionedField) -> Option<&'static str> {
    match field.level {
        CommandLevel::SELECTION => Some(
            "the catalog cannot store `priority`, `locality` and `ports` until every server is \
             known to run lictor 0.4.0 or newer; until then, DNS treats a standby as a primary",
        ),
        CommandLevel::EXTENDED_FIELDS => Some(
            "the catalog cannot store `socket_path` until every server is known to run lictor \
             0.6.0 or newer; the service is registered without it",
        ),
        _ => None,
    }
}

/// The level that versions 0.8.0 to 0.10.0 publish while the version of a server is unknown.
pub(super) const UNREACHED_LEVEL: CommandLevel = CommandLevel::ZONES;

const RETRY_INTERVAL: Duration = Duration::from_secs(60);

const SETTINGS_RETRY_INTERVAL: Duration = Duration::from_secs(900);
