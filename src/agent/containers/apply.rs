//! Applies a [`ContainerList`] to the [`LocalView`].

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use lictor_base::model::address::Address;
use lictor_base::model::definition::{Probe, ServiceDefinition};
use lictor_base::model::name::{CheckId, ServiceId};
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::report::recent_changes::requested_container_state;
use lictor_state::catalog::diff::diff_maps;

use crate::containers::{ContainerList, ContainerRegistration, SkipReason};
use crate::local::{self, ExistingChecks};
use crate::probe::truncate_output;
use crate::task::AgentAction;
use crate::{AgentError, AgentOptions, DefinitionSource, LocalCheck, LocalView, ScriptPolicy};

/// Makes the view's container services match `list`, and returns the problems of its
/// containers. The services register with `token`.
///
/// A service that is already registered keeps its ID and the results of its checks. The checks of a
/// restarted container are reset, because earlier results do not apply to the new process.
pub(crate) fn apply_containers(
    local: &mut LocalView,
    list: &ContainerList,
    token: &str,
    options: &AgentOptions,
) -> Vec<AgentProblem> {
    remove_stale_definitions(local, list);
    let mut problems = Vec::new();
    for container in &list.containers {
        let before = local.clone();
        let name = &container.name;
        let mut own = container.label_problems.clone();
        if let Err(reason) = register_container(local, container, token, options) {
            // A container is registered completely or not at all.
            *local = before;
            for service in container.services.iter().flat_map(|services| services.iter()) {
                if is_registered(local, service) {
                    let _ = local::remove_service(local, &service.id);
                }
            }
            let cause = format!("skipping container `{name}`: {}", reason.cause);
            own = vec![AgentProblem::warning(
                &format!("container {name}"),
                &cause,
                &reason.next_step,
            )];
        }
        let service = container.service_name.as_ref().map(ToString::to_string);
        problems.extend(own.into_iter().map(|it| AgentProblem { service: service.clone(), ..it }));
    }
    // An instance is not lost if another container or definition has taken over its ID.
    let is_replaced =
        |id: &String| ServiceId::new(id).is_ok_and(|id| local.services.contains_key(&id));
    let lasting =
        list.problems.iter().filter(|it| !it.lost_instance.as_ref().is_some_and(is_replaced));
    problems.extend(lasting.cloned());
    problems
}

/// Returns whether a change has replaced or removed a service or check of a container.
pub(crate) fn displaces_container(before: &LocalView, after: &LocalView) -> bool {
    let services = diff_maps(&before.services, &after.services);
    let checks = diff_maps(&before.checks, &after.checks);
    (services.filter_map(|(_, old, _)| Some(old?.origin)))
        .chain(checks.filter_map(|(_, old, _)| Some(old?.origin)))
        .any(|origin| origin == DefinitionSource::Container)
}

/// Returns a problem for each service that is published on loopback, and that other machines
/// therefore cannot reach.
pub(crate) fn build_loopback_problems(list: &ContainerList) -> Vec<AgentProblem> {
    let mut problems = Vec::new();
    for ContainerRegistration { name, services, .. } in &list.containers {
        for service in services.iter().flat_map(|services| services.iter()) {
            let ip = service.address.as_ref().and_then(Address::ip);
            let Some(ip) = ip.filter(IpAddr::is_loopback) else { continue };
            let address = SocketAddr::new(ip, service.port);
            let problem = AgentProblem::warning(
                &format!("container {name} ({})", service.id),
                &format!(
                    "container {name} is published on {address}, which other machines cannot reach"
                ),
                "publish the port on another address, or exclude it with `SERVICE_<port>_IGNORE`",
            );
            problems.push(problem.about_service(service.name.as_str()));
        }
    }
    problems
}

/// Rejects the deregistration of a container's service or check, which the next comparison would
/// undo.
pub(crate) fn reject_if_container_owns(
    local: &LocalView,
    action: &AgentAction,
) -> Result<(), AgentError> {
    let (id, origin) = match action {
        AgentAction::DeregisterService(id) => {
            (id.as_str(), local.services.get(id).map(|service| service.origin))
        }
        AgentAction::DeregisterCheck(id) => {
            (id.as_str(), local.checks.get(id).map(|check| check.origin))
        }
        _ => return Ok(()),
    };
    match origin {
        Some(DefinitionSource::Container) => Err(AgentError::OwnedByContainer(id.to_owned())),
        _ => Ok(()),
    }
}

/// Removes the services of containers that have exited or restarted, and the checks whose service a
/// file or the API has taken over.
fn remove_stale_definitions(local: &mut LocalView, list: &ContainerList) {
    let defined = list.containers.iter().flat_map(|it| it.services.iter().flat_map(|it| it.iter()));
    let current: BTreeSet<&ServiceId> =
        defined.filter(|service| is_registered(local, service)).map(|it| &it.id).collect();
    let stale: BTreeSet<ServiceId> = (local.services.iter())
        .filter(|(id, it)| it.origin == DefinitionSource::Container && !current.contains(id))
        .map(|(id, _)| id.clone())
        .collect();
    for id in &stale {
        local.take_service(id);
    }
    local::remove_matching_checks(local, |_, check| {
        let Some(id) = &check.definition.service_id else { return false };
        check.origin == DefinitionSource::Container && !current.contains(id)
    });
}

/// Returns whether the view has this service from the same run of the same container.
fn is_registered(local: &LocalView, service: &ServiceDefinition) -> bool {
    let origin = local.services.get(&service.id).map(|service| service.origin);
    let has_state_check = service.checks.first().is_some_and(|defined| {
        local.checks.get(&defined.id).is_some_and(|check| *check.definition == *defined)
    });
    origin == Some(DefinitionSource::Container) && has_state_check
}

fn register_container(
    local: &mut LocalView,
    container: &ContainerRegistration,
    token: &str,
    options: &AgentOptions,
) -> Result<(), SkipReason> {
    let output = container.state.output.as_str();
    // The history needs the output to distinguish a requested stop from a failure.
    let is_discarded = local.discard_check_output && requested_container_state(output).is_none();
    let output = if is_discarded { "" } else { output };
    let output = truncate_output(output.to_owned(), options.check_output_bytes_max);
    for service in container.services.clone()?.iter() {
        reject_taken_ids(local, service)?;
        let definition = ServiceDefinition { token: token.to_owned(), ..service.clone() };
        let origin = DefinitionSource::Container;
        let scripts = ScriptPolicy::Never;
        local::upsert_service(local, definition, origin, ExistingChecks::Keep, scripts)
            .map_err(|error| error.to_string())?;
        for check in service.checks.iter().filter(|check| check.probe == Probe::Container) {
            local::set_check_result(local, &check.id, container.state.status, output.clone());
        }
    }
    Ok(())
}

fn reject_taken_ids(local: &LocalView, service: &ServiceDefinition) -> Result<(), SkipReason> {
    let describe = |origin| match origin {
        DefinitionSource::File => "a configuration file",
        DefinitionSource::Http => "an API registration",
        DefinitionSource::Container => "another container",
    };
    let taken = |cause: String| SkipReason::new(&cause, "give it another `SERVICE_ID`");
    if let Some(holder) = local.services.get(&service.id)
        && !is_registered(local, service)
    {
        return Err(taken(format!(
            "{} has the service ID `{}`",
            describe(holder.origin),
            service.id
        )));
    }
    let is_own = |check: &LocalCheck| {
        check.origin == DefinitionSource::Container
            && check.definition.service_id.as_ref() == Some(&service.id)
    };
    let holder = |id: &CheckId| local.checks.get(id).filter(|check| !is_own(check));
    match service.checks.iter().find_map(|check| holder(&check.id)) {
        Some(it) => {
            Err(taken(format!("{} has the check ID `{}`", describe(it.origin), it.definition.id)))
        }
        None => Ok(()),
    }
}
