//! Finds the writes of a sync that concern a process or a machine that may still be starting.

use std::collections::BTreeSet;
use std::time::Duration;

use lictor_base::model::check::is_maintenance_id;
use lictor_base::model::health::HealthStatus::Critical;
use lictor_base::model::limits::PRIMARY_RETURN_TIME;
use lictor_base::model::name::{CheckId, ServiceId};
use lictor_state::catalog::Command;
use lictor_state::catalog::command::{CheckRegistration, Deregistration, DeregistrationTarget};
use lictor_state::catalog::state::NodeEntry;

use crate::LocalView;

/// Returns the primaries with `failback = false` that `commands` would fail only because they are
/// starting or get a new ID. Unless the agent first asks the cluster to wait, a standby takes over.
/// That request is a separate command, and covers only an instance that serves. A standby that begins
/// to serve between the two commands is therefore held.
///
/// `synced_for` is the time since the first sync. Before that, any failure may date from before the
/// agent started.
pub(super) fn find_starting_primaries<'a>(
    commands: &'a [Command],
    entry: &'a NodeEntry,
    local: &LocalView,
    synced_for: Option<Duration>,
) -> BTreeSet<&'a ServiceId> {
    let is_starting = |check: &CheckRegistration| {
        let is_booting = local.checks.get(&check.id).is_some_and(|it| it.life.is_booting);
        let is_new = check.has_result == Some(false)
            && entry.checks.get(&check.id).is_none_or(|it| it.status != Critical);
        is_new || synced_for.is_none_or(|time| is_booting && time < PRIMARY_RETURN_TIME)
    };
    let primary = |id: &ServiceId| entry.services.get(id).filter(|it| !it.failback.0);
    let (mut services, mut failed) = (BTreeSet::new(), BTreeSet::new());
    for command in commands {
        let checks = command.registrations().flat_map(|it| &it.checks);
        for check in checks.filter(|it| it.status == Critical) {
            let affected = match () {
                () if is_starting(check) => &mut services,
                () if is_maintenance_id(check.id.as_str()) => continue,
                () => &mut failed,
            };
            match &check.service_id {
                Some(id) => affected.extend([id]),
                None => affected.extend(entry.services.keys()),
            }
        }
        if let Command::Deregister(Deregistration { target, .. }) = command
            && let DeregistrationTarget::Service(id) = target
            && let Some(old) = primary(id)
        {
            let has_new_id = local.services.values().map(|it| &it.definition).any(|new| {
                (&new.name, new.priority) == (&old.name, old.priority)
                    && !entry.services.contains_key(&new.id)
            });
            services.extend((has_new_id || synced_for.is_none()).then_some(id));
        }
    }
    services.retain(|id| primary(id).is_some() && !failed.contains(id));
    services
}

/// Returns the checks that have not run since the agent started, although `commands` must
/// register them or their instance, as after a leave.
pub(super) fn find_unverified_checks(commands: &[Command], local: &LocalView) -> Vec<CheckId> {
    let written = super::SyncScope::from_commands(commands);
    let checks = local.checks.iter().filter(|(id, check)| {
        let owner = check.definition.service_id.as_ref();
        check.life.is_booting
            && !check.life.has_run
            && (written.checks.contains(*id)
                || owner.is_some_and(|id| written.services.contains(id)))
    });
    checks.map(|(id, _)| id.clone()).collect()
}
