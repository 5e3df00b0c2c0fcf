//! Logs the sync commands that the catalog accepted, using Consul's messages.

use lictor_base::model::name::{CheckId, ServiceId};
use lictor_base::model::principal::Principal;
use lictor_base::model::time::Now;
use lictor_base::supervise::repeats::RepeatSuppressor;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::{DeregistrationTarget, Registration};

use crate::LocalView;

/// The node, service or checks that a sync command registers or deregisters.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SyncedItem {
    Node,
    Service(ServiceId),
    Checks(Vec<CheckId>),
    ServiceRemoved(ServiceId),
    CheckRemoved(CheckId),
}

/// Logs successful syncs, and suppresses repeated lines.
#[derive(Debug, Default)]
pub(crate) struct SyncLog {
    /// Suppresses "Synced service" and "Deregistered service" lines for services that change
    /// frequently. `ChangeLog` logs a summary for those services instead.
    services: RepeatSuppressor<ServiceId>,
    /// The local services and checks at the previous sync, used to log why a catalog entry is
    /// deregistered. If the entry is not among them, the cause is anti-entropy and not a local
    /// deregistration.
    previous_view: LocalView,
}

impl SyncedItem {
    /// Returns the item that a command registers or deregisters, so that it can be logged after the
    /// command has been consumed.
    pub(crate) fn from_command(command: &Command) -> Option<Self> {
        if let Command::Register(registration) = command {
            let checks = || registration.checks.iter().map(|check| check.id.clone()).collect();
            return Some(match (&registration.node_info, &registration.service) {
                (_, Some(service)) => Self::Service(service.id.clone()),
                (Some(_), None) => Self::Node,
                (None, None) => Self::Checks(checks()),
            });
        }
        let Command::Deregister(deregistration) = command else { return None };
        match &deregistration.target {
            DeregistrationTarget::Service(id) => Some(Self::ServiceRemoved(id.clone())),
            DeregistrationTarget::Check(id) => Some(Self::CheckRemoved(id.clone())),
            DeregistrationTarget::Node => None,
        }
    }
}

impl SyncLog {
    /// Stores the local view as of the previous sync.
    pub(super) fn set_previous_view(&mut self, before: &LocalView) {
        self.previous_view = before.clone();
    }

    /// Logs that the catalog accepted the command for `item`.
    pub(super) fn log_synced(&mut self, item: &SyncedItem, now: Now) {
        // Discard the counts of suppressed lines, because `ChangeLog` already logs a summary for
        // frequently changing services.
        let _ = self.services.take_due_summaries(now);
        match item {
            SyncedItem::Node => tracing::info!("Synced node info"),
            SyncedItem::Service(id) if self.services.record_and_should_log(id, now) => {
                tracing::info!(service = id.as_str(), "Synced service");
            }
            SyncedItem::ServiceRemoved(id) if self.services.record_and_should_log(id, now) => {
                let by = (!self.previous_view.services.contains_key(id)).then_some(REMOVED_BY_SYNC);
                tracing::info!(service = id.as_str(), by, "Deregistered service");
            }
            SyncedItem::Service(id) => tracing::debug!(service = id.as_str(), "Synced service"),
            SyncedItem::ServiceRemoved(id) => {
                tracing::debug!(service = id.as_str(), "Deregistered service");
            }
            SyncedItem::Checks(ids) => {
                for id in ids {
                    tracing::debug!(check = id.as_str(), "Synced check");
                }
            }
            SyncedItem::CheckRemoved(id) if self.previous_view.checks.contains_key(id) => {
                tracing::debug!(check = id.as_str(), "Deregistered check");
            }
            SyncedItem::CheckRemoved(id) => {
                tracing::info!(check = id.as_str(), by = REMOVED_BY_SYNC, "Deregistered check");
            }
        }
    }
}

/// Returns the log message for an ACL denial, which names the missing permission and the relevant
/// token settings.
pub(crate) fn acl_denial_hint(principal: &Principal, command: &Command) -> &'static str {
    let is_about_service = |it: &Registration| {
        it.service.is_some() || it.checks.iter().any(|check| check.service_id.is_some())
    };
    match (principal, command) {
        (_, Command::Deregister(_)) => {
            "ACLs keep a removed service or check in the catalog: set `acl.tokens.agent` to a token with \
             `node:write` for this node"
        }
        (Principal::Token(_), _) => {
            "ACLs keep this out of the catalog: its token does not exist, or lacks `service:write` for \
             it. A node check, and the IDs `consul` and `serfHealth`, need `node:write`"
        }
        (_, Command::Register(registration)) if !is_about_service(registration) => {
            "ACLs keep this out of the catalog: the token `acl.tokens.agent` lacks `node:write` for this node"
        }
        _ => {
            "ACLs keep this out of the catalog: no token with `service:write` for it was found. \
             Set one as the service's `token`, as `acl.tokens.config_file_service_registration` \
             or as `acl.tokens.default`"
        }
    }
}

/// Value of the `by` log field when anti-entropy removes a catalog entry that is not registered
/// locally.
const REMOVED_BY_SYNC: &str = "synchronisation";
