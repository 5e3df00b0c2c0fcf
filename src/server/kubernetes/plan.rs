//! Computes the operations that bring a cluster's node in line with its inventory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use lictor_base::model::check::Check;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::marker::KUBERNETES_VERSION_PREFIX;
use lictor_base::model::name::{CheckId, ServiceId};
use lictor_base::model::service::Service;
use lictor_config::KubernetesConfig;
use lictor_state::catalog::command::{CheckRegistration, Registration};
use lictor_state::catalog::operation::{TxnOperation, TxnSubject};
use lictor_state::catalog::state::NodeEntry;

use crate::kubernetes::inventory::Inventory;
use crate::kubernetes::mapping::{ID_SEPARATOR, NameCheck, map_service, service_key_of};
use crate::kubernetes::targets::Readiness;

#[derive(Default)]
pub(super) struct SyncPlan {
    /// Those of healthy instances come first, so that a service is not empty between two batches.
    pub(super) registrations: Vec<TxnOperation>,
    /// The instances that the cluster no longer has.
    pub(super) obsolete: BTreeSet<ServiceId>,
    /// The errors of invalid Services, by key.
    pub(super) errors: BTreeMap<String, String>,
}

/// Compares the inventory's changed Services with their instances on `node`.
pub(super) fn plan_changes(
    config: &KubernetesConfig,
    inventory: &Inventory,
    node: &NodeEntry,
    authorize: NameCheck<'_>,
) -> SyncPlan {
    let mut plan = SyncPlan::default();
    let mut critical = Vec::new();
    for key in &inventory.changed {
        let mapped = map_service(config, inventory, key, authorize);
        let prefix = format!("{key}{ID_SEPARATOR}");
        let following =
            node.services.range::<_, str>((Bound::Included(prefix.as_str()), Bound::Unbounded));
        let stored = following.map(|(id, _)| id).take_while(|id| service_key_of(id) == Some(key));
        plan.obsolete.extend(stored.filter(|id| !mapped.instances.contains_key(*id)).cloned());
        plan.errors.extend(mapped.error.map(|error| (key.clone(), error)));
        for (id, (readiness, definition)) in mapped.instances {
            let is_healthy = status_of(readiness) == HealthStatus::Passing;
            let operations = if is_healthy { &mut plan.registrations } else { &mut critical };
            operations.extend(plan_instance(node, id, readiness, definition, inventory.version));
        }
    }
    plan.registrations.append(&mut critical);
    plan
}

fn plan_instance(
    node: &NodeEntry,
    id: ServiceId,
    readiness: Readiness,
    definition: Option<Service>,
    version: u64,
) -> Option<TxnOperation> {
    let service = match (node.services.get(&id), definition) {
        (None, definition) => Some(definition?),
        (Some(_), None) => None,
        (Some(stored), Some(definition)) => {
            let Service { create_revision, modify_revision, .. } = **stored;
            Some(Service { create_revision, modify_revision, ..definition })
                .filter(|it| !it.eq_case_sensitive(stored))
        }
    };
    let (status, output) = (status_of(readiness), readiness.to_output().to_owned());
    if service.is_none()
        && find_check(node, &id).is_some_and(|it| it.status == status && it.output == output)
    {
        return None;
    }
    let check = CheckRegistration {
        notes: format!("{KUBERNETES_VERSION_PREFIX}{version}"),
        service_id: Some(id.clone()),
        ..build_check(&format!("{CHECK_ID}:{id}"), status, output)?
    };
    let node = node.node.name.clone();
    let subject = TxnSubject::Service(node.clone(), id);
    Some(register(subject, Registration { node, node_info: None, service, checks: vec![check] }))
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
        name: "Kubernetes".to_owned(),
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

fn status_of(readiness: Readiness) -> HealthStatus {
    if readiness <= Readiness::Unchecked { HealthStatus::Passing } else { HealthStatus::Critical }
}

/// The ID of the node's check, and the prefix of the instances' checks.
pub(super) const CHECK_ID: &str = "kubernetes";
