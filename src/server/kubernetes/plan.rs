//! Computes the operations that bring a cluster's node in line with its inventory.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use lictor_base::model::check::Check;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::marker::{KUBERNETES_CHECK_NAME, KUBERNETES_VERSION_PREFIX};
use lictor_base::model::name::{CheckId, NodeName, ServiceId};
use lictor_base::model::service::Service;
use lictor_state::catalog::command::{CheckRegistration, Registration};
use lictor_state::catalog::operation::{TxnOperation, TxnSubject};
use lictor_state::catalog::state::NodeEntry;

use crate::kubernetes::mapping::{ID_SEPARATOR, MappedService, service_key_of};

/// The fields are in the order of their writes, so that a service is not empty between two batches.
#[derive(Default)]
pub(super) struct SyncPlan {
    /// New and changed definitions, which need the cluster's token.
    pub(super) definitions: Vec<TxnOperation>,
    pub(super) recoveries: Vec<TxnOperation>,
    pub(super) failures: Vec<TxnOperation>,
    /// The instances to deregister.
    pub(super) obsolete: BTreeSet<ServiceId>,
}

impl SyncPlan {
    /// Compares the instances that the Service `key` should have with those on `node`.
    pub(super) fn add_service(
        &mut self,
        node: &NodeEntry,
        key: &str,
        mapped: &MappedService,
        version: u64,
    ) {
        let stored = stored_instances(node, key).map(|it| &it.id);
        self.obsolete.extend(stored.filter(|id| !mapped.instances.contains_key(*id)).cloned());
        for (id, (readiness, definition)) in &mapped.instances {
            let operation = |service: Option<&Service>, check: Option<CheckRegistration>| {
                let node = node.node.name.clone();
                let checks = Vec::from_iter(check);
                let subject = TxnSubject::Service(node.clone(), id.clone());
                register(
                    subject,
                    Registration { node, node_info: None, service: service.cloned(), checks },
                )
            };
            let status = readiness.to_status();
            let output = readiness.to_output();
            let check = || {
                Some(CheckRegistration {
                    notes: format!("{KUBERNETES_VERSION_PREFIX}{version}"),
                    service_id: Some(id.clone()),
                    ..build_check(&format!("{CHECK_ID}:{id}"), status, output.to_owned())?
                })
            };
            let Some(stored) = node.services.get(id) else {
                self.definitions.extend(definition.as_ref().map(|it| operation(Some(it), check())));
                continue;
            };
            let Service { create_revision, modify_revision, .. } = **stored;
            if let Some(definition) = definition
                && !(Service { create_revision, modify_revision, ..definition.clone() })
                    .eq_case_sensitive(stored)
            {
                self.definitions.push(operation(Some(definition), None));
            }
            if find_check(node, id).is_none_or(|it| it.status != status || it.output != output) {
                let is_healthy = status == HealthStatus::Passing;
                let operations = if is_healthy { &mut self.recoveries } else { &mut self.failures };
                operations.push(operation(None, check()));
            }
        }
    }

    pub(super) fn write_count(&self) -> usize {
        self.definitions.len() + self.recoveries.len() + self.failures.len() + self.obsolete.len()
    }

    /// Returns the definitions, and then the operations that must succeed without the token.
    pub(super) fn into_operations(self, node: &NodeName) -> [Vec<TxnOperation>; 2] {
        let subjects = self.obsolete.into_iter().map(|id| TxnSubject::Service(node.clone(), id));
        let removals = subjects.map(|subject| TxnOperation::Deregister { subject, cas: None });
        [
            self.definitions,
            self.recoveries.into_iter().chain(self.failures).chain(removals).collect(),
        ]
    }
}

pub(super) fn stored_instances<'a>(
    node: &'a NodeEntry,
    key: &'a str,
) -> impl Iterator<Item = &'a Arc<Service>> {
    let prefix = format!("{key}{ID_SEPARATOR}");
    let following =
        node.services.range::<_, str>((Bound::Included(prefix.as_str()), Bound::Unbounded));
    following.map(|(_, service)| service).take_while(move |it| service_key_of(&it.id) == Some(key))
}

pub(super) fn register(subject: TxnSubject, registration: Registration) -> TxnOperation {
    TxnOperation::Register { subject, registration: Box::new(registration), cas: None }
}

pub(super) fn build_check(
    id: &str,
    status: HealthStatus,
    output: String,
) -> Option<CheckRegistration> {
    Some(CheckRegistration {
        name: KUBERNETES_CHECK_NAME.to_owned(),
        output,
        ..CheckRegistration::new(CheckId::new(id).ok()?, status)
    })
}

/// Returns the cluster's resource version at the last write of an instance. It allows a new leader
/// to detect that etcd was restored.
pub(super) fn find_recorded_version(node: &NodeEntry, id: &ServiceId) -> Option<u64> {
    find_check(node, id)?.notes.strip_prefix(KUBERNETES_VERSION_PREFIX)?.parse().ok()
}

fn find_check<'a>(node: &'a NodeEntry, id: &ServiceId) -> Option<&'a Check> {
    node.checks.get(format!("{CHECK_ID}:{}", id.folded()).as_str()).map(AsRef::as_ref)
}

/// The ID of the node's check, and the prefix of the instances' checks.
pub(super) const CHECK_ID: &str = "kubernetes";
