//! Recognizes a primary with `failback = false` that fails only because its machine is booting, or
//! because it gets a new ID.
//!
//! After a power cut, the catalog still has the health from before it. A standby that starts sooner
//! than its primary would therefore take over, unless the agent first asks the cluster to wait.

use std::collections::BTreeSet;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::PRIMARY_RETURN_TIME;
use lictor_base::model::name::ServiceId;
use lictor_base::model::time::Now;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::{Deregistration, DeregistrationTarget, FailoverAction};
use lictor_state::catalog::state::NodeEntry;

use crate::LocalView;

/// The primaries that this agent had when it first reached a leader.
pub(crate) struct StartingPrimaries {
    services: BTreeSet<ServiceId>,
    until: Now,
    /// Until a sync has reached the leader, any failure may date from before the start.
    pub(super) has_synced: bool,
}

impl StartingPrimaries {
    /// Uses both sources, because a server's catalog may still be loading, and a container that has
    /// not started has no local definition.
    pub(super) fn new(entry: Option<&NodeEntry>, local: &LocalView, now: Now) -> Self {
        let stored =
            entry.into_iter().flat_map(|it| &it.services).map(|(id, it)| (id, it.failback));
        let defined = local.services.iter().map(|(id, it)| (id, it.definition.failback));
        let services = stored
            .chain(defined)
            .filter(|(_, failback)| !failback.0)
            .map(|(id, _)| id.clone())
            .collect();
        Self { services, until: now.after(PRIMARY_RETURN_TIME), has_synced: false }
    }

    /// Returns the requests that must precede the `commands` of a sync.
    pub(super) fn plan_requests(
        &self,
        commands: &[Command],
        local: &LocalView,
        now: Now,
    ) -> Vec<Command> {
        let services = self.services.iter().filter(|_| now < self.until || !self.has_synced);
        let requests = services.filter_map(|id| {
            let node = commands.iter().find_map(|command| match command {
                Command::Deregister(Deregistration {
                    node,
                    target: DeregistrationTarget::Service(removed),
                }) => (removed == id && !self.has_synced).then_some(node),
                Command::Register(registration) => {
                    let is_starting = registration.checks.iter().any(|check| {
                        check.status == HealthStatus::Critical
                            && check.service_id.as_ref().is_none_or(|owner| owner == id)
                            && (!self.has_synced || local.starting_checks.contains(&check.id))
                    });
                    is_starting.then_some(&registration.node)
                }
                _ => None,
            })?;
            Some(FailoverAction::AwaitStartup(node.clone(), id.clone()).into())
        });
        requests.collect()
    }
}

/// Returns the requests for the primaries that `commands` remove only because their ID has changed.
pub(super) fn plan_requests_for_new_ids(
    commands: &[Command],
    entry: Option<&NodeEntry>,
    local: &LocalView,
) -> Vec<Command> {
    let requests =
        commands.iter().filter_map(|command| {
            let Command::Deregister(Deregistration {
                node,
                target: DeregistrationTarget::Service(id),
            }) = command
            else {
                return None;
            };
            let stored = &entry?.services;
            let old = stored.get(id).filter(|it| !it.failback.0)?;
            let has_new_id = local.services.values().map(|it| &it.definition).any(|new| {
                new.name == old.name
                    && new.priority == old.priority
                    && !stored.contains_key(&new.id)
            });
            has_new_id.then(|| FailoverAction::AwaitStartup(node.clone(), id.clone()).into())
        });
    requests.collect()
}
