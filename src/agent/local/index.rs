//! Adds and removes the entries of a [`LocalView`], and finds them by their owner or their name.

use std::sync::Arc;

use imbl::OrdSet;
use lictor_base::model::name::{CheckId, ServiceId, ServiceName};
use lictor_state::catalog::multi_map::MultiMap;

use crate::{LocalCheck, LocalService, LocalView};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LocalIndex {
    /// The key `None` has the checks of the node.
    checks_by_service: MultiMap<Option<ServiceId>, CheckId>,
    services_by_name: MultiMap<ServiceName, ServiceId>,
    /// The instances with `failback = false`.
    pub(crate) primaries: OrdSet<ServiceId>,
}

impl LocalView {
    /// Returns the checks of a service, or else those of the node, ordered by ID.
    pub fn checks_of<'a>(
        &'a self,
        service: Option<&ServiceId>,
    ) -> impl Iterator<Item = &'a Arc<LocalCheck>> + use<'a> {
        self.index.checks_by_service.get(service.cloned()).filter_map(|id| self.checks.get(id))
    }

    /// Returns the instances of a service, ordered by ID.
    pub fn services_named(&self, name: ServiceName) -> impl Iterator<Item = &LocalService> {
        self.index.services_by_name.get(name).filter_map(|id| self.services.get(id))
    }

    pub(crate) fn put_service(&mut self, service: LocalService) {
        let definition = Arc::clone(&service.definition);
        let names = &mut self.index.services_by_name;
        if let Some(before) = self.services.insert(definition.id.clone(), service) {
            names.remove(before.definition.name.clone(), definition.id.clone());
        }
        names.insert(definition.name.clone(), definition.id.clone());
        if definition.failback.0 {
            self.index.primaries.remove(&definition.id);
        } else {
            self.index.primaries.insert(definition.id.clone());
        }
    }

    /// Removes a service and its checks, and returns whether it existed.
    pub(crate) fn take_service(&mut self, id: &ServiceId) -> bool {
        let Some(service) = self.services.remove(id) else { return false };
        self.index.services_by_name.remove(service.definition.name.clone(), id.clone());
        self.index.primaries.remove(id);
        for check in self.checks_of(Some(id)).cloned().collect::<Vec<_>>() {
            self.take_check(&check.definition.id);
        }
        true
    }

    pub(crate) fn put_check(&mut self, check: LocalCheck) {
        let definition = Arc::clone(&check.definition);
        let owners = &mut self.index.checks_by_service;
        if let Some(before) = self.checks.insert(definition.id.clone(), Arc::new(check)) {
            owners.remove(before.definition.service_id.clone(), definition.id.clone());
        }
        owners.insert(definition.service_id.clone(), definition.id.clone());
    }

    /// Removes a check, and returns whether it existed.
    pub(crate) fn take_check(&mut self, id: &CheckId) -> bool {
        let Some(check) = self.checks.remove(id) else { return false };
        self.index.checks_by_service.remove(check.definition.service_id.clone(), id.clone());
        true
    }
}
