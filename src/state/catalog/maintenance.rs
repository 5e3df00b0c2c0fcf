//! Looks up the maintenance that the cluster stores, and the instances that it applies to.

use std::sync::Arc;

use lictor_base::model::check::{
    NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX, maintenance_check_ids,
};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::maintenance::{Maintenance, MaintenanceTarget};
use lictor_base::model::name::{CheckId, NodeName, ServiceId, ServiceName};

use crate::catalog::command::CheckRegistration;
use crate::catalog::state::{Catalog, Instance};

impl Catalog {
    #[must_use]
    pub fn maintenance(&self, target: &MaintenanceTarget) -> Option<&Arc<Maintenance>> {
        self.maintenance.get(target)
    }

    pub fn maintenance_records(&self) -> impl ExactSizeIterator<Item = &Arc<Maintenance>> {
        self.maintenance.values()
    }

    pub(in crate::catalog) fn put_maintenance(&mut self, record: Arc<Maintenance>) {
        self.maintenance.insert(record.target.clone(), record);
    }

    #[must_use]
    pub fn is_registered(&self, target: &MaintenanceTarget) -> bool {
        match target {
            MaintenanceTarget::Node(node) => self.nodes.contains_key(node),
            MaintenanceTarget::Instance(node, id) => self.instance(node, id).is_some(),
            MaintenanceTarget::Service(name) => self.services.contains_key(name),
        }
    }

    /// Returns `None` unless `target` is a registered instance.
    #[must_use]
    pub fn registered_service_of(&self, target: &MaintenanceTarget) -> Option<&ServiceName> {
        let MaintenanceTarget::Instance(node, id) = target else { return None };
        Some(&self.nodes.get(node)?.services.get(id)?.name)
    }

    #[must_use]
    pub fn instances_of(&self, target: &MaintenanceTarget) -> Vec<&Arc<Instance>> {
        match target {
            MaintenanceTarget::Node(node) => {
                let ids = self.nodes.get(node).into_iter().flat_map(|entry| entry.services.keys());
                ids.filter_map(|id| self.instance(node, id)).collect()
            }
            MaintenanceTarget::Instance(node, id) => self.instance(node, id).into_iter().collect(),
            MaintenanceTarget::Service(name) => {
                self.services.get(name).into_iter().flat_map(|it| it.instances.values()).collect()
            }
        }
    }

    /// Returns the instances of `target` that have a periodic check and a live agent to rerun it.
    #[must_use]
    pub fn instances_to_recheck(&self, target: &MaintenanceTarget) -> Vec<&Arc<Instance>> {
        let mut instances = self.instances_of(target);
        instances.retain(|instance| {
            let has_agent = instance.checks().any(|check| check.is_live_agent());
            let is_checked =
                instance.checks().any(|it| it.settings.is_some() && it.definition.is_none());
            has_agent && is_checked && !instance.service.is_leader_managed()
        });
        instances
    }

    /// Returns whether a check has been critical for longer than its instance or node has been in
    /// maintenance.
    #[must_use]
    pub fn has_failed_before_maintenance(&self, node: &NodeName, id: &CheckId) -> bool {
        let find = |id: &str| self.nodes.get(node)?.checks.get(id);
        find(id.folded()).filter(|it| it.status == HealthStatus::Critical).is_some_and(|check| {
            let owner = check.service.as_ref().map(|it| &it.id);
            let starts =
                maintenance_check_ids(owner).filter_map(|id| Some(find(&id)?.status_since));
            // A failure causes its hold in the same command, and maintenance reuses the hold's check.
            let may_have_caused_hold = !check.is_maintenance()
                && owner.is_some_and(|id| self.describe_failover_exclusion(node, id).is_some());
            starts.min().is_some_and(|start| {
                check.status_since < start || (check.status_since == start && may_have_caused_hold)
            })
        })
    }

    /// Returns the service of the target's maintenance record, or else that of its hold.
    #[must_use]
    pub fn stored_service_of(&self, target: &MaintenanceTarget) -> Option<&ServiceName> {
        self.maintenance(target).map_or_else(|| self.service_holding(target), |it| it.service())
    }

    /// Returns the notes of the maintenance check that a node, or its instance `id`, must have.
    pub(in crate::catalog) fn required_maintenance_notes(
        &self,
        node: &NodeName,
        id: Option<&ServiceId>,
    ) -> Option<String> {
        let maintenance = self.maintenance_applying_to(node, id).map(|record| {
            let reason = if record.reason.is_empty() { "no reason given" } else { &record.reason };
            record
                .until
                .map_or_else(|| reason.to_owned(), |until| format!("{reason} (until {until})"))
        });
        let failover = match id {
            Some(id) if !self.failovers.is_empty() => self.describe_failover_exclusion(node, id),
            _ => None,
        };
        failover.into_iter().chain(maintenance).reduce(|first, second| format!("{first}; {second}"))
    }

    /// Returns the record of a node, or that of its instance `id` or of that instance's service.
    pub(in crate::catalog) fn maintenance_applying_to(
        &self,
        node: &NodeName,
        id: Option<&ServiceId>,
    ) -> Option<&Arc<Maintenance>> {
        let Some(id) = id else { return self.maintenance(&MaintenanceTarget::Node(node.clone())) };
        let target = MaintenanceTarget::Instance(node.clone(), id.clone());
        let name = self.registered_service_of(&target)?;
        let own = self.maintenance(&target).filter(|it| it.service() == Some(name));
        own.or_else(|| self.maintenance(&MaintenanceTarget::Service(name.clone())))
    }

    pub(in crate::catalog) fn is_required_maintenance_check(
        &self,
        node: &NodeName,
        id: &CheckId,
    ) -> bool {
        self.nodes.get(node).and_then(|entry| entry.checks.get(id)).is_some_and(|check| {
            let service = check.service.as_ref().map(|it| &it.id);
            check.is_cluster_maintenance()
                && self.required_maintenance_notes(node, service).is_some()
        })
    }
}

impl CheckRegistration {
    /// Builds the maintenance check of an instance, or of the node. The result is never `None`,
    /// because the limit of a check ID leaves room for the prefix.
    #[must_use]
    pub fn for_maintenance(service: Option<&ServiceId>, name: &str, notes: String) -> Option<Self> {
        let id = service.map(|id| format!("{SERVICE_MAINTENANCE_PREFIX}{id}"));
        Some(Self {
            name: name.to_owned(),
            notes,
            service_id: service.cloned(),
            kind: "maintenance".to_owned(),
            ..Self::new(
                CheckId::new(id.as_deref().unwrap_or(NODE_MAINTENANCE)).ok()?,
                HealthStatus::Critical,
            )
        })
    }
}
