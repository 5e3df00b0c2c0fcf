//! Withdraws a failed instance from DNS when the servers refuse its check's result, for example
//! because its token has been revoked.
//!
//! The agent registers a copy of that result with [`WITHDRAWAL_PREFIX`] as its ID, for which its
//! rights over its own node suffice. The copy counts as a failure, so it also causes a failover. A
//! maintenance check has the same case-folded ID and takes precedence. A primary that fails during
//! maintenance must be held all the same, so the agent deregisters it instead.
//!
//! Letting `node:write` fail the check itself would give that right to API callers, and would need
//! new servers.

use std::collections::BTreeMap;

use lictor_base::model::cause::CheckCause;
use lictor_base::model::check::Check;
use lictor_base::model::health::HealthStatus::Critical;
use lictor_base::model::marker::WITHDRAWAL_PREFIX;
use lictor_base::model::name::{CheckId, ServiceId};
use lictor_state::catalog::Command;
use lictor_state::catalog::command::{
    CheckRegistration, Deregistration, DeregistrationTarget, Registration,
};
use lictor_state::catalog::state::NodeEntry;

use crate::LocalView;
use crate::sync::log::SyncedItem;
use crate::sync::{CheckComparison, SyncPlan, SyncScope, compare_check};

/// The command to propose if the servers refuse `cause`.
pub(super) struct Withdrawal {
    pub(super) cause: SyncedItem,
    pub(super) command: Command,
    /// The ID of the withdrawal and of the instance's maintenance check.
    pub(super) id: CheckId,
}

/// Returns a withdrawal for each instance whose failure `plan` is about to write.
pub(super) fn plan_withdrawals(
    plan: &SyncPlan,
    entry: &NodeEntry,
    local: &LocalView,
    scope: &SyncScope,
) -> Vec<Withdrawal> {
    let mut withdrawals = BTreeMap::new();
    for command in &plan.commands {
        for failed in command.registrations().flat_map(|it| &it.checks) {
            let has_result = local.checks.get(&failed.id).is_some_and(|it| !it.life.is_pending());
            if let Some(id) = failed.service_id.as_ref().filter(|_| failed.status == Critical)
                && has_result
                && lacks_failure(entry, &failed.id)
                && entry.services.contains_key(id)
                && let Some(both) = SyncedItem::from_command(command).zip(copy_failure(id, failed))
            {
                withdrawals.entry(id).or_insert(both);
            }
        }
    }
    let needed = withdrawals.into_iter().filter_map(|(service, (cause, check))| {
        let node = entry.node.name.clone();
        let id = check.id.clone();
        let stored = entry.checks.get(&id);
        let is_taken = local.checks.contains_key(&id)
            || stored.is_some_and(|it| {
                !is_withdrawal(it) && !plan.final_commands.iter().any(|it| removes(it, &id))
            });
        let command = if is_taken {
            let is_primary = !entry.services.get(service)?.failback.0;
            let has_failed = check.grace.is_none() && !check.mirrors_maintenance;
            let target = DeregistrationTarget::Service(service.clone());
            (is_primary && has_failed && stored?.cause() == CheckCause::Maintenance)
                .then_some(Command::Deregister(Deregistration { node, target }))?
        } else {
            let is_new = stored.is_none_or(|stored| {
                matches!(compare_check(stored, &check, scope), CheckComparison::Different)
            });
            let registration =
                Registration { node, node_info: None, service: None, checks: vec![check] };
            is_new.then(|| Command::Register(Box::new(registration)))?
        };
        Some(Withdrawal { cause, command, id })
    });
    needed.collect()
}

pub(super) fn removes(command: &Command, id: &CheckId) -> bool {
    matches!(SyncedItem::from_command(command), Some(SyncedItem::CheckRemoved(it)) if it == *id)
}

/// Returns whether `stored` is a withdrawal without which DNS would return a failed instance, or the
/// former address of one that has moved.
pub(super) fn is_needed_withdrawal(stored: &Check, entry: &NodeEntry, local: &LocalView) -> bool {
    let Some(service) = stored.service.as_ref().filter(|_| is_withdrawal(stored)) else {
        return false;
    };
    let mut own = local.checks_of(Some(&service.id)).filter(|it| it.status == Critical);
    own.any(|it| lacks_failure(entry, &it.definition.id))
        || entry.services.get(&service.id).is_some_and(|it| local.has_moved_from(it))
}

fn is_withdrawal(check: &Check) -> bool {
    check.id.as_str().starts_with(WITHDRAWAL_PREFIX)
}

fn lacks_failure(entry: &NodeEntry, id: &CheckId) -> bool {
    entry.checks.get(id).is_none_or(|stored| stored.status != Critical)
}

fn copy_failure(service: &ServiceId, failed: &CheckRegistration) -> Option<CheckRegistration> {
    Some(CheckRegistration {
        id: CheckId::new(&format!("{WITHDRAWAL_PREFIX}{service}")).ok()?,
        name: "Withdrawn by the agent".to_owned(),
        output: format!("withdrawn, because the servers refuse `{}`: {}", failed.id, failed.output),
        settings: None,
        ..failed.clone()
    })
}
