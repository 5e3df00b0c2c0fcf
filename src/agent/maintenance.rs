//! Builds the checks that implement maintenance mode. They are critical for as long as they exist.

use lictor_base::model::check::{
    NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX, maintenance_check_ids,
};
use lictor_base::model::definition::{CheckDefinition, Probe};
use lictor_base::model::name::{CheckId, NameError, ServiceId};

use crate::LocalView;
use crate::local::build_agent_owned_check;

/// Builds the maintenance check that marks a service as unavailable.
///
/// # Errors
/// Returns [`NameError`] if the service ID is too long to be embedded in a check ID.
pub(crate) fn build_service_maintenance_check(
    id: &ServiceId,
    reason: &str,
) -> Result<CheckDefinition, NameError> {
    Ok(CheckDefinition {
        service_id: Some(id.clone()),
        ..build_check(
            service_maintenance_check_id(id)?,
            "Service Maintenance Mode",
            reason,
            DEFAULT_SERVICE_REASON,
        )
    })
}

/// Builds the maintenance check that marks the whole node as unavailable.
pub(crate) fn build_node_maintenance_check(reason: &str) -> Result<CheckDefinition, NameError> {
    Ok(build_check(
        node_maintenance_check_id()?,
        "Node Maintenance Mode",
        reason,
        DEFAULT_NODE_REASON,
    ))
}

/// Returns whether the local check `id` is the maintenance check of a service.
pub(crate) fn is_service_maintenance_check(local: &LocalView, id: &CheckId) -> bool {
    let definition = local.checks.get(id).map(|check| &check.definition);
    definition.is_some_and(|it| it.probe == Probe::Maintenance && it.service_id.is_some())
}

pub(crate) fn is_in_local_maintenance(local: &LocalView, service: Option<&ServiceId>) -> bool {
    maintenance_check_ids(service).any(|id| local.checks.contains_key(&*id))
}

pub(crate) fn service_maintenance_check_id(id: &ServiceId) -> Result<CheckId, NameError> {
    CheckId::new(&format!("{SERVICE_MAINTENANCE_PREFIX}{id}"))
}

pub(crate) fn node_maintenance_check_id() -> Result<CheckId, NameError> {
    CheckId::new(NODE_MAINTENANCE)
}

fn build_check(id: CheckId, name: &str, reason: &str, reason_default: &str) -> CheckDefinition {
    let notes = if reason.is_empty() { reason_default } else { reason };
    build_agent_owned_check(id, name, notes.to_owned(), Probe::Maintenance)
}

/// Consul's default reason for service maintenance, which dashboards display.
const DEFAULT_SERVICE_REASON: &str = "Maintenance mode is enabled for this service, but no reason was \
    provided. This is a default message.";

/// Consul's default reason for node maintenance.
const DEFAULT_NODE_REASON: &str = "Maintenance mode is enabled for this node, but no reason was provided. \
    This is a default message.";
