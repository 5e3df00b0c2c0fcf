//! Applies definitions and check results to a [`LocalView`].
//!
//! The functions do no I/O. Each modifies the view that the caller will publish next.

pub(crate) mod index;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use lictor_base::model::definition::{CheckDefinition, Probe, ServiceDefinition};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::AGENT_DEFINITIONS_MAX;
use lictor_base::model::name::{CheckId, ServiceId};
use lictor_base::model::service::TaggedAddress;

use crate::lifecycle::{Lifecycle, Phase, is_evaluated_by_agent};
use crate::sync::AdoptedTags;
use crate::{
    AgentError, DefinitionSource, FileDefinitions, LocalCheck, LocalService, LocalView,
    ScriptPolicy,
};

/// What to do with a service's existing checks that its new definition omits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExistingChecks {
    Keep,
    /// Removes the service's existing checks that the new definition does not list (the
    /// `?replace-existing-checks` query parameter). Maintenance stays in effect.
    Drop,
}

/// The effect of a new result on a check, from the least to the most significant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CheckChange {
    /// The result equals the previous one, or the check no longer exists.
    Unchanged,
    /// Only the output of a passing check changed.
    Output,
    /// Only the output of a warning or critical check changed, that is, the reason for its failure.
    FailureOutput,
    /// The check was awaiting this result, which confirms its status.
    Confirmed,
    Status,
}

/// A check from a configuration file that was skipped because its service is not registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OrphanedCheck {
    pub(crate) check: CheckId,
    /// The ID of the missing service.
    pub(crate) service: String,
}

/// Inserts or replaces a service and its checks. Existing checks keep their status and output.
///
/// # Errors
/// Returns an error if the script policy forbids a check, or the limit on definitions is reached.
pub(crate) fn upsert_service(
    local: &mut LocalView,
    definition: ServiceDefinition,
    origin: DefinitionSource,
    existing_checks: ExistingChecks,
    script_policy: ScriptPolicy,
) -> Result<(), AgentError> {
    let id = definition.id.clone();
    let checks = definition.checks.clone();
    for check in &checks {
        enforce_script_policy(check, origin, script_policy)?;
    }
    enforce_definition_limit(local.services.len(), local.services.contains_key(&id), "services")?;
    let mut definition = ServiceDefinition { checks: Vec::new(), ..definition };
    add_default_tagged_addresses(&mut definition);
    let before = local.services.get(&id);
    // A request resets overridden tags, but reading an unchanged file or container again does not.
    let is_reread = origin != DefinitionSource::Http
        && before
            .is_some_and(|it| it.origin == origin && it.registered.eq_case_sensitive(&definition));
    if !is_reread {
        let before = before.map(|it| &it.definition).filter(|it| it.eq_case_sensitive(&definition));
        let definition = reuse_arc_if_equal(before, definition);
        let registered = Arc::clone(&definition);
        local.put_service(LocalService { definition, origin, registered });
    }
    if existing_checks == ExistingChecks::Drop {
        let defined: BTreeSet<&CheckId> = checks.iter().map(|check| &check.id).collect();
        for check in local.checks_of(Some(&id)).cloned().collect::<Vec<_>>() {
            let CheckDefinition { id, probe, .. } = &*check.definition;
            if !defined.contains(id) && *probe != Probe::Maintenance {
                local.take_check(id);
            }
        }
    }
    for check in checks {
        upsert_check(local, check, origin, script_policy)?;
    }
    Ok(())
}

/// Copies the service's IP address into its tagged addresses `lan_ipv4` and `wan_ipv4` (or
/// `lan_ipv6` and `wan_ipv6`), unless they are already set. Consul does this, and templates rely on
/// it.
fn add_default_tagged_addresses(definition: &mut ServiceDefinition) {
    let Some(address) = definition.address.as_ref().map(ToString::to_string) else { return };
    let networks = match address.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
        Ok(IpAddr::V4(_)) => ["lan_ipv4", "wan_ipv4"],
        Ok(IpAddr::V6(_)) => ["lan_ipv6", "wan_ipv6"],
        // Hostnames and bracketed addresses get no tagged addresses.
        Err(_) => return,
    };
    for network in networks {
        let tagged = || TaggedAddress { address: address.clone(), port: definition.port };
        definition.tagged_addresses.entry(network.to_owned()).or_insert_with(tagged);
    }
}

/// Replaces the tags of local services with the tags that another client set in the catalog
/// (`enable_tag_override`). Skips a service that was re-registered on this agent after the sync
/// task read its tags from the catalog.
pub(crate) fn apply_catalog_tag_overrides(local: &mut LocalView, adopted: &[AdoptedTags]) {
    for AdoptedTags { before, after } in adopted {
        let Some(service) = local.services.get_mut(&before.id) else { continue };
        if Arc::ptr_eq(&service.definition, before) {
            service.definition = Arc::clone(after);
        }
    }
}

/// Builds a node-level check that the agent itself defines. It starts as critical.
pub(crate) fn build_agent_owned_check(
    id: CheckId,
    name: &str,
    notes: String,
    probe: Probe,
) -> CheckDefinition {
    CheckDefinition {
        id,
        name: name.to_owned(),
        notes,
        service_id: None,
        initial_status: Some(HealthStatus::Critical),
        probe,
        success_before_passing: 0,
        failures_before_warning: 0,
        failures_before_critical: 0,
        output_bytes_max: None,
        deregister_after: None,
        token: String::new(),
    }
}

/// Inserts or replaces a check.
///
/// As in Consul, an existing check keeps its status and output even if the definition sets an
/// initial status. Otherwise a client that re-registers periodically would hide failures.
///
/// # Errors
/// Returns an error if the check's service is missing, the script policy forbids the check, or the
/// limit on definitions is reached.
pub(crate) fn upsert_check(
    local: &mut LocalView,
    definition: CheckDefinition,
    origin: DefinitionSource,
    script_policy: ScriptPolicy,
) -> Result<(), AgentError> {
    enforce_script_policy(&definition, origin, script_policy)?;
    if let Some(id) = &definition.service_id
        && !local.services.contains_key(id)
    {
        return Err(AgentError::ServiceMissing(id.to_string()));
    }
    let before = local.checks.get(&definition.id);
    enforce_definition_limit(local.checks.len(), before.is_some(), "checks")?;
    // The results of a container's check do not apply to a check that takes over its ID, and no
    // earlier result may keep a maintenance check from being critical.
    let before = before.filter(|before| {
        (before.origin != DefinitionSource::Container || origin == DefinitionSource::Container)
            && (definition.probe != Probe::Maintenance
                || before.definition.probe == Probe::Maintenance)
    });
    let status = before.map(|check| check.status).or(definition.initial_status);
    let output = before.map_or_default(|check| check.output.clone());
    let definition = reuse_arc_if_equal(before.map(|check| &check.definition), definition);
    let status = status.unwrap_or(HealthStatus::Critical);
    let has_passed_before = before.is_some_and(|check| check.has_passed_before);
    let mut life = before.map_or_else(|| Lifecycle::new(&definition), |check| check.life);
    if life.is_pending() && !is_evaluated_by_agent(&definition) {
        life.phase = Phase::Starting;
    }
    let after = LocalCheck { definition, origin, status, output, has_passed_before, life };
    if before.is_none_or(|before| **before != after) {
        local.put_check(after);
    }
    Ok(())
}

/// Removes a service and its checks.
///
/// # Errors
/// Returns [`AgentError::UnknownService`] if the service is not registered.
pub(crate) fn remove_service(local: &mut LocalView, id: &ServiceId) -> Result<(), AgentError> {
    if local.take_service(id) { Ok(()) } else { Err(AgentError::UnknownService(id.to_string())) }
}

pub(crate) fn remove_matching_checks(
    local: &mut LocalView,
    should_remove: impl Fn(&CheckId, &LocalCheck) -> bool,
) {
    let removed = local.checks.iter().filter(|(id, check)| should_remove(id, check));
    for id in removed.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
        local.take_check(&id);
    }
}

/// Removes a check.
///
/// # Errors
/// Returns [`AgentError::UnknownCheck`] if the check is not registered.
pub(crate) fn remove_check(local: &mut LocalView, id: &CheckId) -> Result<(), AgentError> {
    if local.take_check(id) { Ok(()) } else { Err(AgentError::UnknownCheck(id.to_string())) }
}

/// Returns whether the state has changed.
pub(crate) fn set_lifecycle(local: &mut LocalView, id: &CheckId, life: Lifecycle) -> bool {
    let is_changed = local.checks.get(id).is_some_and(|check| check.life != life);
    if is_changed && let Some(check) = local.checks.get_mut(id) {
        Arc::make_mut(check).life = life;
    }
    is_changed
}

/// Sets a check's status and output, and returns what changed. This settles a check whose results
/// come from outside the agent.
pub(crate) fn set_check_result(
    local: &mut LocalView,
    id: &CheckId,
    status: HealthStatus,
    output: String,
) -> CheckChange {
    let Some(check) = local.checks.get_mut(id) else { return CheckChange::Unchanged };
    let is_first = check.life.phase != Phase::Settled && !is_evaluated_by_agent(&check.definition);
    if check.status == status && check.output == output && !is_first {
        return CheckChange::Unchanged;
    }
    let change = match status {
        _ if check.status != status => CheckChange::Status,
        _ if is_first => CheckChange::Confirmed,
        HealthStatus::Passing => CheckChange::Output,
        _ => CheckChange::FailureOutput,
    };
    let check = Arc::make_mut(check);
    check.set_status(status);
    check.output = output;
    if is_first {
        check.life.phase = Phase::Settled;
    }
    change
}

/// Applies the definitions from the configuration files, and removes those that the files no longer
/// contain. Returns the checks that were skipped because their service is not registered.
///
/// A file definition overrides an API registration with the same ID, as in Consul at startup and on
/// every reload.
///
/// # Errors
/// Returns the error of the first rejected definition. The view is then partially modified and must
/// be discarded.
pub(crate) fn apply_file_definitions(
    local: &mut LocalView,
    files: FileDefinitions,
    script_policy: ScriptPolicy,
) -> Result<Vec<OrphanedCheck>, AgentError> {
    let services: BTreeSet<ServiceId> = files.services.iter().map(|s| s.id.clone()).collect();
    let service_checks = files.services.iter().flat_map(|service| &service.checks);
    let checks: BTreeSet<CheckId> =
        service_checks.chain(&files.checks).map(|check| check.id.clone()).collect();
    let removed = local.services.iter().filter(|(id, service)| {
        service.origin == DefinitionSource::File && !services.contains(*id)
    });
    for id in removed.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
        remove_service(local, &id)?;
    }
    remove_matching_checks(local, |id, check| {
        check.origin == DefinitionSource::File && !checks.contains(id)
    });
    local.node_meta = Arc::new(files.node_meta);
    local.discard_check_output = files.discard_check_output;
    local.service_token = files.service_token;
    upsert_configured_services(local, files.services, script_policy)?;
    upsert_configured_checks(local, files.checks, script_policy)
}

/// Inserts the services from the configuration files, with their embedded checks.
///
/// # Errors
/// Returns the error of the first rejected service.
pub(crate) fn upsert_configured_services(
    local: &mut LocalView,
    services: Vec<ServiceDefinition>,
    script_policy: ScriptPolicy,
) -> Result<(), AgentError> {
    for service in services {
        upsert_service(
            local,
            service,
            DefinitionSource::File,
            ExistingChecks::Keep,
            script_policy,
        )?;
    }
    Ok(())
}

/// Inserts the standalone checks from the configuration files, and returns those skipped because
/// their service is missing.
///
/// A missing service is not an error: it may have been registered through the API, and
/// deregistering it must not prevent the agent from starting or reloading.
///
/// # Errors
/// Returns the error of the first check that is rejected for another reason.
pub(crate) fn upsert_configured_checks(
    local: &mut LocalView,
    checks: Vec<CheckDefinition>,
    script_policy: ScriptPolicy,
) -> Result<Vec<OrphanedCheck>, AgentError> {
    let mut orphans = Vec::new();
    for check in checks {
        let id = check.id.clone();
        match upsert_check(local, check, DefinitionSource::File, script_policy) {
            Ok(()) => {}
            Err(AgentError::ServiceMissing(service)) => {
                // Remove the version of this check that an earlier configuration defined. It may
                // belong to a service that still exists.
                if local
                    .checks
                    .get(&id)
                    .is_some_and(|before| before.origin == DefinitionSource::File)
                {
                    local.take_check(&id);
                }
                orphans.push(OrphanedCheck { check: id, service });
            }
            Err(error) => return Err(error),
        }
    }
    Ok(orphans)
}

/// Returns the existing `Arc` if the value is unchanged, so that later comparisons can use pointer
/// equality.
fn reuse_arc_if_equal<T: PartialEq>(before: Option<&Arc<T>>, after: T) -> Arc<T> {
    match before {
        Some(before) if **before == after => Arc::clone(before),
        Some(_) | None => Arc::new(after),
    }
}

pub(crate) fn enforce_script_policy(
    definition: &CheckDefinition,
    origin: DefinitionSource,
    script_policy: ScriptPolicy,
) -> Result<(), AgentError> {
    if !definition.probe.runs_user_program() {
        return Ok(());
    }
    match (script_policy, origin) {
        (_, DefinitionSource::Container) | (ScriptPolicy::Never, DefinitionSource::File) => {
            Err(AgentError::ScriptsDisabled)
        }
        (ScriptPolicy::Everywhere, _) | (ScriptPolicy::LocalFiles, DefinitionSource::File) => {
            Ok(())
        }
        (ScriptPolicy::Never | ScriptPolicy::LocalFiles, DefinitionSource::Http) => {
            Err(AgentError::RemoteScriptsDisabled)
        }
    }
}

fn enforce_definition_limit(count: usize, exists: bool, kind: &str) -> Result<(), AgentError> {
    if exists || count < AGENT_DEFINITIONS_MAX {
        return Ok(());
    }
    Err(AgentError::Storage(format!(
        "this agent has reached its limit of {count} {kind}; deregister some first"
    )))
}

#[cfg(test)]
mod tests;
