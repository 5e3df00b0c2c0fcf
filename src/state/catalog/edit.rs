//! Provides the low-level edits of nodes, services and checks that `apply` uses. Each edit also
//! updates the secondary indexes.
//!
//! A `revision` of 0 leaves the last-modified revision of the affected node or service unchanged.
//! That is used to load the catalog from stored rows, which already contain those revisions.

use std::net::IpAddr;
use std::sync::Arc;

use imbl::OrdMap;
use lictor_base::model::check::Check;
use lictor_base::model::name::{CheckId, NodeName, ServiceId, ServiceName};
use lictor_base::model::node::Node;
use lictor_base::model::number::{Priority, Revision};
use lictor_base::model::service::Service;

use crate::catalog::delta::ChangeLog;
use crate::catalog::digest::LazyDigest;
use crate::catalog::external::is_runnable;
use crate::catalog::multi_map::MultiMap;
use crate::catalog::new_output::{OutputChanges, differs_only_in_output};
use crate::catalog::state::{Catalog, Instance, NodeEntry, ServiceEntry, ServiceIndex};

impl Catalog {
    /// Inserts or replaces a node and updates its service instances.
    pub(in crate::catalog) fn put_node(&mut self, node: &Arc<Node>, revision: Revision) {
        let name = node.name.clone();
        if let Some(before) = self.nodes.get(&name).map(|entry| Arc::clone(&entry.node)) {
            self.remove_node_from_indexes(&before);
        }
        if !node.id.is_empty() {
            self.node_ids.insert(node.id.clone(), name.clone());
        }
        if let Some(ip) = node.address.dns_ip() {
            self.node_addresses.insert((ip, name.clone()));
        }
        if let Some(entry) = self.nodes.get_mut(&name) {
            let entry = Arc::make_mut(entry);
            entry.node = Arc::clone(node);
            entry.record_change(revision);
        } else {
            let services = OrdMap::new();
            let checks = OrdMap::new();
            let node_checks = Arc::default();
            let node = Arc::clone(node);
            let digest = LazyDigest::default();
            let entry = NodeEntry { revision, node, services, checks, node_checks, digest };
            self.nodes.insert(name.clone(), Arc::new(entry));
        }
        let edit = Edit { revision, is_only_output: false };
        self.edit_node_instances(&name, edit, |instance| instance.node = Arc::clone(node));
    }

    /// Removes a node. Its services and checks must already have been removed.
    pub(in crate::catalog) fn remove_empty_node(&mut self, name: &NodeName) {
        if let Some(entry) = self.nodes.remove(name) {
            self.remove_node_from_indexes(&entry.node);
        }
    }

    /// Inserts or replaces a service instance. Its node must exist.
    pub(in crate::catalog) fn put_service(
        &mut self,
        node: &NodeName,
        service: &Arc<Service>,
        revision: Revision,
    ) {
        let id = service.id.clone();
        let before = self.instance(node, &id).map(|instance| instance.service_checks.clone());
        self.remove_instance_from_indexes(node, &id, revision);
        let Some(entry) = self.nodes.get_mut(node) else { return };
        let entry = Arc::make_mut(entry);
        entry.services.insert(id.clone(), Arc::clone(service));
        entry.record_change(revision);
        let instance = Arc::new(Instance {
            node: Arc::clone(&entry.node),
            service: Arc::clone(service),
            node_checks: Arc::clone(&entry.node_checks),
            service_checks: before.unwrap_or_default(),
        });
        if let Some(ip) = service_ip(service) {
            // All instances on the node share the string of the catalog's entry.
            self.service_addresses.insert((ip, service.name.clone(), entry.node.name.clone(), id));
        }
        put_instance(&mut self.services, instance, revision);
    }

    /// Removes a service instance. Its checks must already have been removed.
    pub(in crate::catalog) fn remove_service(
        &mut self,
        node: &NodeName,
        id: &ServiceId,
        revision: Revision,
    ) {
        self.remove_instance_from_indexes(node, id, revision);
        if let Some(entry) = self.nodes.get_mut(node) {
            let entry = Arc::make_mut(entry);
            entry.services.remove(id);
            entry.record_change(revision);
        }
    }

    /// Inserts or replaces a check, and returns the replaced one. Its node, and its service if it has
    /// one, must exist.
    pub(in crate::catalog) fn put_check(
        &mut self,
        check: &Arc<Check>,
        revision: Revision,
    ) -> Option<Arc<Check>> {
        let entry = Arc::make_mut(self.nodes.get_mut(&check.node)?);
        let before = entry.checks.insert(check.id.clone(), Arc::clone(check));
        entry.record_change(revision);
        self.reindex_check(before.as_deref(), Some(check));
        let is_only_output = self.tables.checks <= revision
            && before.as_ref().is_some_and(|before| differs_only_in_output(before, check));
        let edit = Edit { revision, is_only_output };
        // If the check moved to another service, remove it from the old service's list.
        let service_id_of =
            |check: &Arc<Check>| check.service.as_ref().map(|service| service.id.clone());
        if let Some(before) = &before
            && service_id_of(before) != service_id_of(check)
        {
            self.edit_list_containing_check(before, edit, |checks| {
                remove_check_by_id(checks, &before.id);
            });
        }
        self.edit_list_containing_check(check, edit, |checks| upsert_check(checks, check));
        before
    }

    pub(in crate::catalog) fn remove_check(
        &mut self,
        node: &NodeName,
        id: &CheckId,
        revision: Revision,
    ) {
        let Some(entry) = self.nodes.get_mut(node) else { return };
        let entry = Arc::make_mut(entry);
        let Some(check) = entry.checks.remove(id) else { return };
        entry.record_change(revision);
        self.reindex_check(Some(&check), None);
        let edit = Edit { revision, is_only_output: false };
        self.edit_list_containing_check(&check, edit, |checks| remove_check_by_id(checks, id));
    }

    pub(in crate::catalog) fn reindex_check(
        &mut self,
        before: Option<&Check>,
        after: Option<&Check>,
    ) {
        let Some(Check { node, id, .. }) = after.or(before) else { return };
        let update = |index: &mut MultiMap<_, _>, belongs: fn(&Check) -> bool| {
            if before.is_some_and(belongs) != after.is_some_and(belongs) {
                index.set(node.clone(), id.clone(), after.is_some_and(belongs));
            }
        };
        update(&mut self.failing_checks, Check::is_reported_as_failing);
        update(&mut self.runnable_checks, is_runnable);
        if let Some(name) = before.and_then(Check::session_name) {
            self.session_checks.remove((node.clone(), name.to_owned()), id.clone());
        }
        if let Some(name) = after.and_then(Check::session_name) {
            self.session_checks.insert((node.clone(), name.to_owned()), id.clone());
        }
    }

    /// Calls `change` on the list that holds `check`: the checks of its service instance or, for a
    /// node check, the list that all instances on the node share.
    fn edit_list_containing_check(
        &mut self,
        check: &Check,
        edit: Edit,
        change: impl FnOnce(&mut Vec<Arc<Check>>),
    ) {
        if edit.is_only_output {
            self.output_changes.extend(self.tables.checks, edit.revision);
        } else {
            self.output_changes = OutputChanges::default();
        }
        let node = &check.node;
        if let Some(service) = &check.service {
            self.edit_instance(node, &service.id, edit, |instance| {
                change(&mut instance.service_checks);
            });
            return;
        }
        let Some(entry) = self.nodes.get_mut(node) else { return };
        let entry = Arc::make_mut(entry);
        change(Arc::make_mut(&mut entry.node_checks));
        let checks = Arc::clone(&entry.node_checks);
        self.edit_node_instances(node, edit, |instance| {
            instance.node_checks = Arc::clone(&checks);
        });
    }

    /// Applies `change` to every instance on a node.
    fn edit_node_instances(&mut self, node: &NodeName, edit: Edit, change: impl Fn(&mut Instance)) {
        let Some(entry) = self.nodes.get(node).cloned() else { return };
        for id in entry.services.keys() {
            self.edit_instance(node, id, edit, &change);
        }
    }

    /// Calls `change` on one service instance, without rebuilding the other instances on its node.
    fn edit_instance(
        &mut self,
        node: &NodeName,
        id: &ServiceId,
        edit: Edit,
        change: impl FnOnce(&mut Instance),
    ) {
        let Some(service) = self.nodes.get(node).and_then(|entry| entry.services.get(id)) else {
            return;
        };
        let Some(service_entry) = self.services.get_mut(&service.name) else { return };
        let service_entry = Arc::make_mut(service_entry);
        let key = (node.clone(), id.clone());
        if let Some(instance) = service_entry.instances.get_mut(&key) {
            service_entry.digest.remove_instance(instance);
            service_entry.impaired_instances -= usize::from(instance.is_impaired());
            change(Arc::make_mut(instance));
            service_entry.impaired_instances += usize::from(instance.is_impaired());
            service_entry.digest.add_instance(instance);
        }
        if edit.is_only_output && service_entry.revision <= edit.revision {
            service_entry.output_changes.extend(service_entry.revision, edit.revision);
            service_entry.revision = edit.revision;
        } else {
            service_entry.record_change(key, edit.revision);
        }
    }

    /// Removes an instance from the service and address indexes.
    fn remove_instance_from_indexes(
        &mut self,
        node: &NodeName,
        id: &ServiceId,
        revision: Revision,
    ) {
        let Some(service) = self.nodes.get(node).and_then(|entry| entry.services.get(id)).cloned()
        else {
            return;
        };
        if let Some(ip) = service_ip(&service) {
            let key = (ip, service.name.clone(), node.clone(), id.clone());
            self.service_addresses.remove(&key);
        }
        remove_instance(&mut self.services, &service.name, (node.clone(), id.clone()), revision);
    }

    /// Removes a node from the ID and address indexes.
    fn remove_node_from_indexes(&mut self, node: &Node) {
        if self.node_ids.get(&node.id) == Some(&node.name) {
            self.node_ids.remove(&node.id);
        }
        if let Some(ip) = node.address.dns_ip() {
            self.node_addresses.remove(&(ip, node.name.clone()));
        }
    }
}

/// Inserts or replaces an instance in the index of services.
pub(in crate::catalog) fn put_instance(
    services: &mut ServiceIndex,
    instance: Arc<Instance>,
    revision: Revision,
) {
    let name = instance.service.name.clone();
    let key = (instance.node.name.clone(), instance.service.id.clone());
    let Some(entry) = services.get_mut(&name).map(Arc::make_mut) else {
        let entry = ServiceEntry {
            name: name.clone(),
            prioritized_instances: usize::from(has_priority(&instance)),
            impaired_instances: usize::from(instance.is_impaired()),
            instances: OrdMap::unit(key, instance),
            revision,
            changes: ChangeLog::default(),
            output_changes: OutputChanges::default(),
            digest: LazyDigest::default(),
        };
        services.insert(name, Arc::new(entry));
        return;
    };
    entry.take_instance(&key);
    entry.digest.add_instance(&instance);
    entry.prioritized_instances += usize::from(has_priority(&instance));
    entry.impaired_instances += usize::from(instance.is_impaired());
    entry.instances.insert(key.clone(), instance);
    // The service name takes the letter case of the most recently registered instance.
    entry.name = name;
    entry.record_change(key, revision);
}

/// Removes an instance from the index of services, and its service with the last one.
pub(in crate::catalog) fn remove_instance(
    services: &mut ServiceIndex,
    name: &ServiceName,
    key: (NodeName, ServiceId),
    revision: Revision,
) {
    let Some(entry) = services.get_mut(name).map(Arc::make_mut) else { return };
    entry.take_instance(&key);
    entry.record_change(key, revision);
    if entry.instances.is_empty() {
        services.remove(name);
    }
}

impl ServiceEntry {
    fn take_instance(&mut self, key: &(NodeName, ServiceId)) {
        if let Some(removed) = self.instances.remove(key) {
            self.digest.remove_instance(&removed);
            self.prioritized_instances -= usize::from(has_priority(&removed));
            self.impaired_instances -= usize::from(removed.is_impaired());
        }
    }
}

fn has_priority(instance: &Instance) -> bool {
    instance.service.priority != Priority::default()
}

/// Describes a change of existing instances.
#[derive(Clone, Copy)]
struct Edit {
    revision: Revision,
    /// Whether client agents' copies of the instances stay the same.
    is_only_output: bool,
}

impl NodeEntry {
    fn record_change(&mut self, revision: Revision) {
        self.revision = self.revision.max(revision);
        // Subscribers receive a changed node in full, so hashing it again adds little.
        self.digest = LazyDigest::default();
    }
}

/// Inserts or replaces a check in a list that is sorted by ID.
fn upsert_check(checks: &mut Vec<Arc<Check>>, check: &Arc<Check>) {
    match checks.binary_search_by(|other| other.id.cmp(&check.id)) {
        Ok(index) => {
            if let Some(slot) = checks.get_mut(index) {
                *slot = Arc::clone(check);
            }
        }
        Err(index) => checks.insert(index, Arc::clone(check)),
    }
}

fn remove_check_by_id(checks: &mut Vec<Arc<Check>>, id: &CheckId) {
    checks.retain(|check| check.id != *id);
}

fn service_ip(service: &Service) -> Option<IpAddr> {
    service.address.as_ref().and_then(lictor_base::model::address::Address::dns_ip)
}
