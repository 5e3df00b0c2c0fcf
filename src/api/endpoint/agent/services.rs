//! Handles `/v1/agent/services` and `/v1/agent/service/*`, which manage the services registered
//! with this agent.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use lictor_base::model::name::ServiceId;

use crate::endpoint::agent::maintenance_reason_if_enabling;
use crate::endpoint::maintenance::parse_rerun_wait;
use crate::error::ApiError;
use crate::json::service::AgentServiceJson;
use crate::read::blocking::wait_for_change;
use crate::request::body::read_json_body_bytes;
use crate::request::call::ApiCall;
use crate::request::filter::FilterSchema;
use crate::request::guard::deny_unless;
use crate::response::{self, CONTENT_HASH, empty_ok_response, json_with_headers, to_json_bytes};
use crate::{Api, ApiOptions};
use lictor_agent::{AgentError, LocalService, LocalView};

/// Returns the local services that the caller may read, keyed by ID.
pub(crate) async fn list_local_services(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let filter = call.parse_filter(FilterSchema::SERVICE)?;
    let local = api.services.agent.local();
    let services = local.services.values();
    let visible = services.filter(|local| call.can_see_service(&local.definition.name));
    let visible = visible.map(|local| service_json(local, &api.options));
    let filtered = filter.retain_matching(visible)?;
    let by_id: BTreeMap<&str, &AgentServiceJson<'_>> =
        filtered.iter().map(|service| (service.id, service)).collect();
    response::json_response_without_index(&call, &by_id)
}

/// Returns a local service and its content hash. With `?hash`, blocks until the hash differs from
/// the given one.
pub(crate) async fn get_local_service(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let text = call.path_suffix()?;
    let block = call.parse_hash_blocking_options(&api.options)?;
    let unknown = || ApiError::NotFound(format!("unknown service ID: {text}"));
    let id = ServiceId::new(&text).map_err(|_| unknown())?;
    let agent = &api.services.agent;
    let options = &api.options;
    let service_name =
        agent.local().services.get(&id).map(|service| service.definition.name.clone());
    deny_unless(service_name.is_none_or(|name| call.acl.can_read_service(&name)))?;
    // Subscribe before comparing the hash, so that no change is missed in between.
    let mut watcher = agent.watch_local_view();
    if let Some((client_hash, wait)) = block {
        let changed = async {
            while hash_local_service(&agent.local(), &id, options)?
                .is_some_and(|hash| hash == client_hash)
            {
                watcher.changed().await;
            }
            Ok(())
        };
        wait_for_change(&api, wait, changed).await?;
    }
    let local = agent.local();
    let service = local.services.get(&id).ok_or_else(unknown)?;
    deny_unless(call.acl.can_read_service(&service.definition.name))?;
    let hash = hash_local_service(&local, &id, options)?.unwrap_or_default();
    let mut headers = HeaderMap::new();
    if let Ok(value) = HeaderValue::from_str(&hash) {
        headers.insert(CONTENT_HASH, value);
    }
    let visible = service_json(service, options).with_content_hash(hash);
    json_with_headers(call.pretty, headers, &visible)
}

fn service_json<'a>(service: &'a LocalService, options: &'a ApiOptions) -> AgentServiceJson<'a> {
    let datacenter = options.datacenter.folded();
    AgentServiceJson::new(&service.definition, datacenter, options.locality.as_deref())
}

/// Returns the content hash of a local service, or `None` if it is not registered.
fn hash_local_service(
    local: &LocalView,
    id: &ServiceId,
    options: &ApiOptions,
) -> Result<Option<String>, ApiError> {
    let Some(service) = local.services.get(id) else { return Ok(None) };
    let bytes = to_json_bytes(false, &service_json(service, options))?;
    Ok(Some(format!("{:016x}", fnv1a(&bytes))))
}

pub(crate) async fn register_service(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read_json_body_bytes(body).await?;
    let decoded = lictor_config::service_from_json(&body);
    let mut definition = decoded.map_err(|error| ApiError::Invalid(error.to_string()))?;
    let replace_checks = call.bool_param("replace-existing-checks")?;
    if definition.token.is_empty() {
        // The definition has no token, so the agent will use the caller's token to sync this
        // service to the catalog. The same permission is needed for both registrations.
        definition.token = call.secret_for_definition(&api);
    }
    for check in &mut definition.checks {
        check.set_default_alias_token(&definition.token);
    }
    api.services
        .agent
        .on_behalf_of(&call.principal, &call.acl)
        .register_service(definition, replace_checks)
        .await?;
    Ok(empty_ok_response())
}

/// Deregisters a service. An unknown service is not an error, as in Consul up to 1.10.
pub(crate) async fn deregister_service(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let text = call.path_suffix()?;
    if text.is_empty() {
        return Err(ApiError::refused("ServiceID missing"));
    }
    let Ok(id) = ServiceId::new(&text) else { return Ok(empty_ok_response()) };
    match api.services.agent.on_behalf_of(&call.principal, &call.acl).deregister_service(&id).await
    {
        Ok(()) | Err(AgentError::UnknownService(_)) => Ok(empty_ok_response()),
        Err(error) => Err(ApiError::Agent(error)),
    }
}

/// Enables or disables maintenance mode, which excludes the service from discovery.
pub(crate) async fn set_service_maintenance(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let text = call.required_path_suffix("Missing service ID")?;
    let reason = maintenance_reason_if_enabling(&call)?;
    let unknown = |_| ApiError::Agent(AgentError::UnknownService(text.clone()));
    let id = ServiceId::new(&text).map_err(unknown)?;
    api.services
        .agent
        .on_behalf_of(&call.principal, &call.acl)
        .with_rerun_wait(parse_rerun_wait(&call)?)
        .set_service_maintenance(&id, reason)
        .await?;
    Ok(empty_ok_response())
}

/// Computes the 64-bit FNV-1a hash, which is stable across lictor versions.
fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}
