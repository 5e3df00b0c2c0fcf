//! Marks the checks whose status is unknown until their next result.
//!
//! An unknown status must change no DNS answer, end no session and cause no failover, so
//! `sync::withhold` keeps it out of the catalog. A pending check runs at once, and its timeout
//! limits the wait.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::ordmap::DiffItem;
use lictor_base::model::definition::CheckDefinition;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{CheckId, ServiceId};

use crate::{DefinitionSource, LocalCheck, LocalView};

/// The reason why a check awaits a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PendingResult {
    /// The check was added to a healthy instance or node, which stays healthy meanwhile.
    Added,
    /// The instance or node is not known to be healthy: its maintenance has ended, another check
    /// was failing, or the agent has just started.
    Required,
    /// The persisted result is too old, or is from before a reboot.
    Expired,
}

/// The owners of checks: service IDs, and `None` for the node.
pub(crate) type CheckOwners = BTreeSet<Option<ServiceId>>;

pub(crate) fn set_pending(local: &mut LocalView, id: &CheckId, pending: Option<PendingResult>) {
    if let Some(check) = local.checks.get_mut(id) {
        Arc::make_mut(check).pending = pending;
    }
}

/// Marks the checks that `after` adds to the node, or to an instance that `before` already has.
pub(crate) fn mark_added_checks(before: &LocalView, after: &mut LocalView) {
    let added = before.checks.diff(&after.checks).filter_map(|difference| {
        let DiffItem::Add(_, check) = difference else { return None };
        let service = check.definition.service_id.as_ref();
        let is_existing = service.is_none_or(|id| before.services.contains_key(id));
        (is_existing && is_initially_unknown(check)).then(|| Arc::clone(&check.definition))
    });
    let added: Vec<_> = added.collect();
    if added.is_empty() {
        return;
    }
    let failing =
        before.checks.values().filter(|it| it.effective_status() == HealthStatus::Critical);
    let failing: CheckOwners = failing.map(|it| it.definition.service_id.clone()).collect();
    for check in added {
        let is_failing = failing.contains(&check.service_id);
        let pending = if is_failing { PendingResult::Required } else { PendingResult::Added };
        set_pending(after, &check.id, Some(pending));
    }
}

/// Returns whether a check without a result is unknown, instead of having its initial status. A
/// container's labels cannot change, so its new check always belongs to a new process.
pub(crate) fn is_initially_unknown(check: &LocalCheck) -> bool {
    is_evaluated_by_agent(&check.definition)
        && check.definition.initial_status.is_none()
        && check.origin != DefinitionSource::Container
}

pub(crate) fn is_evaluated_by_agent(definition: &CheckDefinition) -> bool {
    definition.probe.timing().is_some() || definition.probe.alias_target().is_some()
}

/// Returns the owners whose checks can fail an instance with `failback = false`.
pub(crate) fn find_failover_triggers(local: &LocalView) -> CheckOwners {
    let primaries = local.services.iter().filter(|(_, it)| !it.definition.failback.0);
    let mut owners: CheckOwners = primaries.flat_map(|(id, _)| [Some(id.clone()), None]).collect();
    let mut count = 0;
    // Each round follows one more level of aliases.
    while count < owners.len() {
        count = owners.len();
        for check in local.checks.values() {
            if let Some((_, service)) = check.definition.probe.alias_target()
                && owners.contains(&check.definition.service_id)
            {
                owners.insert(service.cloned());
            }
        }
    }
    owners
}
