//! Retains the tokens of removed definitions while the catalog still has their entries, because the
//! agent may have no other token that can deregister them.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::ordmap::DiffItem;
use lictor_base::model::name::{CheckId, ServiceId};
use lictor_base::model::principal::Principal;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::DeregistrationTarget;
use lictor_state::catalog::state::NodeEntry;

use crate::LocalView;
use crate::sync::principal::to_principal;

#[derive(Default)]
pub(crate) struct RemovedTokens {
    previous: Arc<LocalView>,
    services: BTreeMap<ServiceId, Principal>,
    checks: BTreeMap<CheckId, Principal>,
}

impl RemovedTokens {
    pub(super) fn update(&mut self, local: Arc<LocalView>, entry: Option<&NodeEntry>) {
        if let Some(entry) = entry {
            self.services.retain(|id, _| entry.services.contains_key(id));
            self.checks.retain(|id, _| entry.checks.contains_key(id));
        }
        let service_token =
            |id: &ServiceId| to_principal(self.previous.token_of(self.previous.services.get(id)?));
        for difference in self.previous.services.diff(&local.services) {
            if let DiffItem::Remove(id, _) = difference {
                self.services.extend(service_token(id).map(|token| (id.clone(), token)));
            }
        }
        for difference in self.previous.checks.diff(&local.checks) {
            if let DiffItem::Remove(id, check) = difference {
                let check = &check.definition;
                let token = to_principal(&check.token);
                let token = token.or_else(|| service_token(check.service_id.as_ref()?));
                self.checks.extend(token.map(|token| (id.clone(), token)));
            }
        }
        self.previous = local;
    }

    /// Returns the token of the definition that `command` deregisters.
    pub(super) fn find(&self, command: &Command) -> Option<Principal> {
        let Command::Deregister(deregistration) = command else { return None };
        match &deregistration.target {
            DeregistrationTarget::Service(id) => self.services.get(id).cloned(),
            DeregistrationTarget::Check(id) => self.checks.get(id).cloned(),
            DeregistrationTarget::Node => None,
        }
    }
}
