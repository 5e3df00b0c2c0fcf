//! Handles `/v1/agent/checks` and `/v1/agent/check/*`, which manage this agent's checks and update
//! the status of TTL checks.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::CheckId;

use crate::Api;
use crate::error::ApiError;
use crate::json::check::CheckJson;
use crate::json::object::{JsonObject, parse_json};
use crate::request::body::read_json_body_bytes;
use crate::request::call::ApiCall;
use crate::request::filter::FilterSchema;
use crate::response::{self, empty_ok_response};
use lictor_agent::{AgentError, LocalCheck};

/// Returns the local checks that the caller may read, keyed by ID.
pub(crate) async fn list_local_checks(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let filter = call.parse_filter(FilterSchema::CHECK)?;
    let local = api.services.agent.local();
    let node = &api.options.node;
    let is_visible = |check: &&Arc<LocalCheck>| {
        let service = check.definition.service_id.as_ref().and_then(|id| local.services.get(id));
        match service {
            Some(service) => call.can_see_service(&service.definition.name),
            None => call.can_see_node(&api.options.node),
        }
    };
    let checks = local.checks.values().filter(is_visible);
    let filtered = filter.retain_matching(
        checks.map(|check| CheckJson::from_local(check, &local, node, &call.acl)),
    )?;
    let by_id: BTreeMap<&str, &CheckJson<'_>> =
        filtered.iter().map(|check| (check.check_id, check)).collect();
    response::json_response_without_index(&call, &by_id)
}

pub(crate) async fn register_check(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read_json_body_bytes(body).await?;
    let decoded = lictor_config::check_from_json(&body);
    let mut definition = decoded.map_err(|error| ApiError::Invalid(error.to_string()))?;
    if definition.token.is_empty() {
        definition.token = call.secret_for_definition(&api);
    }
    api.services.agent.on_behalf_of(&call.principal, &call.acl).register_check(definition).await?;
    Ok(empty_ok_response())
}

/// Deregisters a check. An unknown check is not an error, as in Consul up to 1.10.
pub(crate) async fn deregister_check(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let text = call.path_suffix()?;
    if text.is_empty() {
        return Err(ApiError::refused("CheckID missing"));
    }
    let Ok(id) = CheckId::new(&text) else { return Ok(empty_ok_response()) };
    match api.services.agent.on_behalf_of(&call.principal, &call.acl).deregister_check(&id).await {
        Ok(()) | Err(AgentError::UnknownCheck(_)) => Ok(empty_ok_response()),
        Err(error) => Err(ApiError::Agent(error)),
    }
}

pub(crate) async fn pass_ttl_check(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    set_ttl_status_with_note(&api, &call, HealthStatus::Passing).await
}

pub(crate) async fn warn_ttl_check(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    set_ttl_status_with_note(&api, &call, HealthStatus::Warning).await
}

pub(crate) async fn fail_ttl_check(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    set_ttl_status_with_note(&api, &call, HealthStatus::Critical).await
}

/// Sets a TTL check's status and output from the request body, which allows longer output than the
/// `note` parameter.
pub(crate) async fn update_ttl_check(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    let id = call.path_suffix()?;
    let body = read_json_body_bytes(body).await?;
    let value = parse_json(&body)?;
    let root = JsonObject::from_value(&value, "checkUpdate")?
        .reject_unknown_fields(&["Status", "Output"])?;
    let status_name = root.get_str("Status")?;
    let invalid = || ApiError::Invalid(format!("Invalid check status: '{status_name}'"));
    let status = HealthStatus::parse(status_name).ok_or_else(invalid)?;
    set_ttl_status(&api, &call, &id, status, root.get_str("Output")?).await
}

async fn set_ttl_status_with_note(
    api: &Api,
    call: &ApiCall,
    status: HealthStatus,
) -> Result<Response, ApiError> {
    let note = call.params.first_value("note").unwrap_or_default();
    set_ttl_status(api, call, &call.path_suffix()?, status, note).await
}

async fn set_ttl_status(
    api: &Api,
    call: &ApiCall,
    id: &str,
    status: HealthStatus,
    output: &str,
) -> Result<Response, ApiError> {
    // Like Consul, report an unknown check ID with the same error as a check that is not a TTL
    // check.
    let no_ttl = || ApiError::Agent(AgentError::NotTtl(id.to_owned()));
    let parsed = CheckId::new(id).map_err(|_| no_ttl())?;
    match api
        .services
        .agent
        .on_behalf_of(&call.principal, &call.acl)
        .update_ttl(&parsed, status, output.to_owned())
        .await
    {
        Ok(()) => Ok(empty_ok_response()),
        Err(AgentError::UnknownCheck(_)) => Err(no_ttl()),
        Err(error) => Err(ApiError::Agent(error)),
    }
}
