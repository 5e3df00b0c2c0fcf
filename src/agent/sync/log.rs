//! Commands that the catalog took → lines of the log, in Consul's words.

use lictor_base::model::name::{CheckId, ServiceId};
use lictor_base::model::principal::Principal;
use lictor_base::model::repeats::RepeatSuppressor;
use lictor_base::model::time::Now;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::DeregistrationTarget;

use crate::LocalView;

/// What a synchronised Command was about, for the log.
pub(super) enum SyncedItem {
    /// What the machine is.
    Node,
    Service(ServiceId),
    Checks(Vec<CheckId>),
    /// That a service is gone.
    ServiceRemoved(ServiceId),
    /// That a check is gone.
    CheckRemoved(CheckId),
}

/// Logs what was synchronised, and sums up what repeats.
#[derive(Debug, Default)]
pub(crate) struct SyncLog {
    /// Services that change again and again; the agent itself sums them up.
    services: RepeatSuppressor<ServiceId>,
    /// What was stated before the last comparison: what the catalog had beyond that is nobody's any more.
    previous_view: LocalView,
}

impl SyncedItem {
    /// What a command is about, before it is handed over.
    pub(super) fn from_command(command: &Command) -> Option<Self> {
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
    /// Learns what was stated at the comparison before this one.
    pub(super) fn set_previous_view(&mut self, before: &LocalView) {
        self.previous_view = before.clone();
    }

    /// Tells that the catalog took it.
    pub(super) fn log_synced(&mut self, item: &SyncedItem, now: Now) {
        // What is summed up is told by the agent's own lines.
        let _ = self.services.poll(now);
        match item {
            SyncedItem::Node => tracing::info!("Synced node info"),
            SyncedItem::Service(id) if self.services.record(id, now) => {
                tracing::info!(service = id.as_str(), "Synced service");
            }
            SyncedItem::ServiceRemoved(id) if self.services.record(id, now) => {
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

/// What to say of a refusal: which permission and which setting are missing.
pub(crate) fn acl_denial_hint(principal: &Principal) -> &'static str {
    match principal {
        Principal::Agent => {
            "ACLs keep this out of the catalog: the token `acl.tokens.agent` lacks `node:write` for this node"
        }
        _ => {
            "ACLs keep this out of the catalog: no token with `service:write` for it was found. State one as `token` of the \
             service, as `acl.tokens.config_file_service_registration` or as `acl.tokens.default`"
        }
    }
}

/// Who takes away what the catalog has and this agent does not state.
const REMOVED_BY_SYNC: &str = "synchronisation";
