//! Proposes the commands of a sync with a token that allows them, and records the refusals.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};
use lictor_base::model::limits::SYNC_COMMANDS_MAX;
use lictor_base::model::name::ServiceId;
use lictor_base::model::principal::Principal;
use lictor_base::model::report::recent_changes::Author;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::{Deregistration, FailoverAction};
use lictor_state::cluster::ProposeError;

use crate::LocalView;
use crate::sync::SyncPlan;
use crate::sync::log::{SyncedItem, acl_denial_hint};
use crate::sync::principal::PrincipalSelector;
use crate::sync::task::CatalogSyncer;
use crate::sync::timer::SyncOutcome;
use crate::sync::withdrawal::{Withdrawal, removes};

impl CatalogSyncer {
    pub(super) async fn request_time_for_primaries(
        &self,
        primaries: BTreeSet<ServiceId>,
    ) -> SyncOutcome {
        for id in primaries {
            let request = FailoverAction::AwaitStartup(self.options.node.clone(), id).into();
            let principals = self.principal_selector().list_candidates(&request).await;
            let result =
                self.proposer.propose_until_allowed(Author::default(), &principals, request).await;
            // A refusal, as for an instance that is not registered yet, must not delay the sync.
            if result.is_err_and(|it| is_transient(&it)) {
                return SyncOutcome::NoLeader;
            }
        }
        SyncOutcome::InSync
    }

    /// A leave skips the remaining commands. It waits for those in flight, which could otherwise
    /// register the node again.
    pub(super) async fn propose_commands_concurrently(
        &self,
        commands: Vec<Command>,
    ) -> SyncOutcome {
        let outcomes = stream::iter(commands).map(|command| async move {
            if !self.leave.is_empty() {
                return SyncOutcome::NoLeader;
            }
            self.propose_and_log_command(command).await
        });
        outcomes
            .buffer_unordered(SYNC_COMMANDS_MAX)
            .fold(SyncOutcome::InSync, |all, one| async move { worst_outcome(all, one) })
            .await
    }

    pub(super) async fn propose_and_log_command(&self, command: Command) -> SyncOutcome {
        let item = SyncedItem::from_command(&command);
        let outcome = self.propose_and_log_errors(command).await;
        match (outcome, item) {
            (SyncOutcome::InSync, Some(item)) => {
                self.log.lock().log_synced(&item, self.clock.now());
            }
            (SyncOutcome::Refused, item) => self.refused_items.lock().extend(item),
            (SyncOutcome::InSync, None) | (SyncOutcome::NoLeader, _) => {}
        }
        outcome
    }

    async fn propose_and_log_errors(&self, mut command: Command) -> SyncOutcome {
        let subject = describe_command(&command);
        let service = find_service_name(&command, &self.local.load());
        let principals = self.principal_selector().list_candidates(&command).await;
        let hint = acl_denial_hint(principals.first().unwrap_or(&Principal::Anonymous), &command);
        let local = self.local.load_full();
        let planned_from = self.baseline.as_ref().map_or(&*local, |it| &it.local);
        let now = self.clock.now();
        planned_from.move_edited_check_first(&mut command, &self.synced_changes.lock(), now);
        let author = planned_from.find_author(&command, &self.synced_changes.lock(), now);
        let changes = planned_from.list_changes_in(&command);
        match self.proposer.propose_until_allowed(author, &principals, command).await {
            Ok(reply) => match reply.into_result() {
                Ok(true) => {
                    self.synced_changes.lock().add(changes, now);
                    SyncOutcome::InSync
                }
                // Not expected: only CAS and lock commands return `false`, and sync proposes
                // neither.
                Ok(false) => SyncOutcome::Refused,
                Err(reject) => {
                    self.refused.lock().record(&subject, service, &reject.to_string());
                    SyncOutcome::Refused
                }
            },
            // No need to log: the process is shutting down, and this task will be cancelled.
            Err(ProposeError::Stopping) => SyncOutcome::Refused,
            Err(error) if is_transient(&error) => SyncOutcome::NoLeader,
            Err(ProposeError::Denied | ProposeError::Unauthorized(_)) => {
                self.refused.lock().record(&subject, service, hint);
                SyncOutcome::Refused
            }
            Err(error) => {
                self.refused.lock().record(&subject, service, &error.to_string());
                SyncOutcome::Refused
            }
        }
    }

    /// Adds the withdrawals whose cause the servers have refused. Each replaces any removal of the
    /// maintenance check with its ID, so that the instance does not return in between.
    pub(super) fn add_withdrawals(
        &self,
        withdrawals: Vec<Withdrawal>,
        commands: &mut Vec<Command>,
    ) {
        let refused = self.refused_items.lock();
        for Withdrawal { cause, command, id } in withdrawals {
            if refused.contains(&cause) {
                commands.retain(|it| !removes(it, &id));
                commands.push(command);
            }
        }
    }

    /// Removes the catalog entries that keep the commands of `plan` from being authorized. Returns
    /// whether it removed any.
    pub(super) async fn remove_displaced_entries(&self, plan: &SyncPlan) -> bool {
        let selector = self.principal_selector();
        let mut is_removed = false;
        for command in plan.commands.iter().chain(&plan.final_commands) {
            for removal in selector.plan_displacements(command).await {
                is_removed |= self.propose_and_log_command(removal).await == SyncOutcome::InSync;
            }
        }
        is_removed
    }

    fn principal_selector(&self) -> PrincipalSelector<'_> {
        let local = self.local.load_full();
        let view = self.reader.load_full();
        PrincipalSelector { tokens: &*self.tokens, removed: &self.removed_tokens, local, view }
    }

    /// Deregisters the local node, with its services and checks, from the catalog.
    pub(super) async fn deregister_node(
        &self,
        may_return: bool,
        author: Author,
    ) -> Result<(), String> {
        if !self.may_write_node() {
            return Ok(());
        }
        let node = self.options.node.clone();
        let command = if may_return {
            FailoverAction::Leave(node).into()
        } else {
            Command::Deregister(Deregistration::of_node(node))
        };
        match self.proposer.propose_from(author, &Principal::Agent, command).await {
            Ok(reply) => match reply.into_result() {
                Ok(true) => Ok(()),
                Ok(false) => Err("the catalog rejected the deregistration".to_owned()),
                Err(reject) => Err(reject.to_string()),
            },
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Returns whether to retry soon. Sync commands are idempotent, and a full disk or a missing leader
/// may be resolved at any moment.
fn is_transient(error: &ProposeError) -> bool {
    matches!(
        error,
        ProposeError::NoLeader
            | ProposeError::Unknown
            | ProposeError::Unconfirmed(_)
            | ProposeError::Storage(_)
    )
}

pub(super) fn worst_outcome(one: SyncOutcome, other: SyncOutcome) -> SyncOutcome {
    match (one, other) {
        (SyncOutcome::Refused, _) | (_, SyncOutcome::Refused) => SyncOutcome::Refused,
        (SyncOutcome::NoLeader, _) | (_, SyncOutcome::NoLeader) => SyncOutcome::NoLeader,
        (SyncOutcome::InSync, SyncOutcome::InSync) => SyncOutcome::InSync,
    }
}

/// Returns the service, check or node that a command registers, for log messages.
fn describe_command(command: &Command) -> String {
    let (Command::Register(registration) | Command::Welcome(registration)) = command else {
        return String::new();
    };
    match (&registration.service, registration.checks.first()) {
        (Some(service), _) => format!("service {}", service.id),
        (None, Some(check)) => format!("check {}", check.id),
        (None, None) => format!("node {}", registration.node),
    }
}

/// Returns the name of the service that a command registers, or whose checks it registers.
fn find_service_name(command: &Command, local: &LocalView) -> Option<String> {
    let Command::Register(registration) = command else { return None };
    let name = match &registration.service {
        Some(service) => &service.name,
        None => {
            &local.services.get(registration.checks.first()?.service_id.as_ref()?)?.definition.name
        }
    };
    Some(name.to_string())
}
