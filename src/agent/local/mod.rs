//! Definitions and words → [`LocalView`]. Pure: every function takes the view that is to be published next.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::AGENT_DEFINITIONS_MAX;
use lictor_base::model::name::{CheckId, ServiceId};
use lictor_base::model::service::TaggedAddress;

use crate::sync::AdoptedTags;
use crate::{
    AgentError, DefinitionSource, FileDefinitions, LocalCheck, LocalService, LocalView,
    ScriptPolicy,
};

/// What becomes of checks that a service had and its new definition does not state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExistingChecks {
    Keep,
    /// They go (`?replace-existing-checks`).
    Drop,
}

/// What a new word changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckChange {
    /// Nothing, or the check is gone.
    Unchanged,
    /// Only the output.
    Output,
    /// Only the output, of a check that does not pass: why that is.
    FailureOutput,
    Status,
}

/// A check of a file that was left out, since its service is not there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OrphanedCheck {
    pub(crate) check: CheckId,
    /// The id of the service.
    pub(crate) service: String,
}

/// Puts a service in place. Checks that stay keep what they say.
///
/// # Errors
/// [`AgentError::ScriptsDisabled`] and [`AgentError::Storage`], where there is no room for more.
pub(crate) fn put_service(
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
    ensure_capacity(local.services.len(), local.services.contains_key(&id), "services")?;
    let mut definition = ServiceDefinition { checks: Vec::new(), ..definition };
    add_tagged_addresses(&mut definition);
    let before = local.services.get(&id).map(|service| &service.definition);
    let before = before.filter(|before| before.is_identical(&definition));
    let definition = reuse_if_equal(before, definition);
    local.services.insert(id.clone(), LocalService { definition, origin });
    if existing_checks == ExistingChecks::Drop {
        let defined: BTreeSet<&CheckId> = checks.iter().map(|check| &check.id).collect();
        remove_checks(local, |check_id, check| {
            check.definition.service_id.as_ref() == Some(&id) && !defined.contains(check_id)
        });
    }
    for check in checks {
        put_check(local, check, origin, script_policy)?;
    }
    Ok(())
}

/// Tells a service's address once more, as that for each network in its family, unless another is stated: Consul's
/// agents do, and templates read it there.
fn add_tagged_addresses(definition: &mut ServiceDefinition) {
    let Some(address) = definition.address.as_ref().map(ToString::to_string) else { return };
    let networks = match address.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
        Ok(IpAddr::V4(_)) => ["lan_ipv4", "wan_ipv4"],
        Ok(IpAddr::V6(_)) => ["lan_ipv6", "wan_ipv6"],
        // A host name, or what stands in brackets.
        Err(_) => return,
    };
    for network in networks {
        let tagged = || TaggedAddress { address: address.clone(), port: definition.port };
        definition.tagged_addresses.entry(network.to_owned()).or_insert_with(tagged);
    }
}

/// Gives services the tags that others gave them, but not where they were stated anew since.
pub(crate) fn adopt_tags(local: &mut LocalView, adopted: &[AdoptedTags]) {
    for AdoptedTags { before, after } in adopted {
        let Some(service) = local.services.get_mut(&before.id) else { continue };
        if Arc::ptr_eq(&service.definition, before) {
            service.definition = Arc::clone(after);
        }
    }
}

/// Puts a check in place. One that is there already keeps what it says, even where the definition states
/// a status: clients register again and again, and must not hide a failure each time. So does Consul.
///
/// # Errors
/// [`AgentError`], where its service is missing, it may not run programs, or there is no room.
pub(crate) fn put_check(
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
    let id = definition.id.clone();
    let before = local.checks.get(&id);
    ensure_capacity(local.checks.len(), before.is_some(), "checks")?;
    let status = before.map(|check| check.status).or(definition.initial_status);
    let output = before.map(|check| check.output.clone()).unwrap_or_default();
    let definition = reuse_if_equal(before.map(|check| &check.definition), definition);
    let after =
        LocalCheck { definition, origin, status: status.unwrap_or(HealthStatus::Critical), output };
    if before.is_none_or(|before| **before != after) {
        local.checks.insert(id, Arc::new(after));
    }
    Ok(())
}

/// Takes a service away, with its checks.
///
/// # Errors
/// [`AgentError::UnknownService`].
pub(crate) fn remove_service(local: &mut LocalView, id: &ServiceId) -> Result<(), AgentError> {
    if local.services.remove(id).is_none() {
        return Err(AgentError::UnknownService(id.to_string()));
    }
    remove_checks(local, |_, check| check.definition.service_id.as_ref() == Some(id));
    Ok(())
}

fn remove_checks(local: &mut LocalView, should_remove: impl Fn(&CheckId, &LocalCheck) -> bool) {
    let removed = local.checks.iter().filter(|(id, check)| should_remove(id, check));
    for id in removed.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
        local.checks.remove(&id);
    }
}

/// Takes a check away.
///
/// # Errors
/// [`AgentError::UnknownCheck`].
pub(crate) fn remove_check(local: &mut LocalView, id: &CheckId) -> Result<(), AgentError> {
    match local.checks.remove(id) {
        Some(_) => Ok(()),
        None => Err(AgentError::UnknownCheck(id.to_string())),
    }
}

/// Notes what a check says.
pub(crate) fn set_check_result(
    local: &mut LocalView,
    id: &CheckId,
    status: HealthStatus,
    output: String,
) -> CheckChange {
    let Some(check) = local.checks.get_mut(id) else { return CheckChange::Unchanged };
    if check.status == status && check.output == output {
        return CheckChange::Unchanged;
    }
    let change = match status {
        _ if check.status != status => CheckChange::Status,
        HealthStatus::Passing => CheckChange::Output,
        _ => CheckChange::FailureOutput,
    };
    let check = Arc::make_mut(check);
    check.status = status;
    check.output = output;
    change
}

/// Makes what files state so, and takes away what they state no longer. Where the API stated the same id,
/// the file wins: Consul does the same at its start and at every reload. What could not be stated is
/// returned, as of [`put_file_checks`].
///
/// # Errors
/// The first definition that is refused; the view is then half-changed and must be dropped.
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
    remove_checks(local, |id, check| {
        check.origin == DefinitionSource::File && !checks.contains(id)
    });
    put_file_services(local, files.services, script_policy)?;
    put_file_checks(local, files.checks, script_policy)
}

/// Puts the services of files in place, with the checks that are part of them.
///
/// # Errors
/// The first that is refused.
pub(crate) fn put_file_services(
    local: &mut LocalView,
    services: Vec<ServiceDefinition>,
    script_policy: ScriptPolicy,
) -> Result<(), AgentError> {
    for service in services {
        put_service(local, service, DefinitionSource::File, ExistingChecks::Keep, script_policy)?;
    }
    Ok(())
}

/// Puts checks of files in place that stand on their own. One about a service that is not there is left
/// out: the service may have come over the API, so that whoever takes it away again, with no word of the
/// files, must not keep the agent from starting or reloading.
///
/// # Errors
/// The first that is refused for another reason.
pub(crate) fn put_file_checks(
    local: &mut LocalView,
    checks: Vec<CheckDefinition>,
    script_policy: ScriptPolicy,
) -> Result<Vec<OrphanedCheck>, AgentError> {
    let mut orphans = Vec::new();
    for check in checks {
        let id = check.id.clone();
        match put_check(local, check, DefinitionSource::File, script_policy) {
            Ok(()) => {}
            Err(AgentError::ServiceMissing(service)) => {
                // An older definition of it may have been about another service.
                if local
                    .checks
                    .get(&id)
                    .is_some_and(|before| before.origin == DefinitionSource::File)
                {
                    local.checks.remove(&id);
                }
                orphans.push(OrphanedCheck { check: id, service });
            }
            Err(error) => return Err(error),
        }
    }
    Ok(orphans)
}

/// The same Arc where nothing differs, so that later comparisons are of pointers.
fn reuse_if_equal<T: PartialEq>(before: Option<&Arc<T>>, after: T) -> Arc<T> {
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
        (ScriptPolicy::Everywhere, _) | (ScriptPolicy::LocalFiles, DefinitionSource::File) => {
            Ok(())
        }
        (ScriptPolicy::Never, DefinitionSource::File) => Err(AgentError::ScriptsDisabled),
        (ScriptPolicy::Never | ScriptPolicy::LocalFiles, DefinitionSource::Http) => {
            Err(AgentError::RemoteScriptsDisabled)
        }
    }
}

fn ensure_capacity(count: usize, exists: bool, kind: &str) -> Result<(), AgentError> {
    if exists || count < AGENT_DEFINITIONS_MAX {
        return Ok(());
    }
    Err(AgentError::Storage(format!(
        "this agent has {count} {kind} already, as many as one agent may have; deregister some first"
    )))
}

#[cfg(test)]
mod tests;
