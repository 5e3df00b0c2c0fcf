//! Handles `/v1/agent/health/service/*`, which reports the health of local services as an HTTP
//! status code, for load balancers.

use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use lictor_base::model::check::is_maintenance_id;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{ServiceId, ServiceName};
use lictor_state::acl::Authorizer;

use crate::error::ApiError;
use crate::json::agent::LocalHealthJson;
use crate::json::check::CheckJson;
use crate::json::service::AgentServiceJson;
use crate::request::call::ApiCall;
use crate::request::guard::deny_unless;
use crate::response::{REASON, json_response_with_headers, plain_text_response};
use crate::{Api, ApiOptions};
use lictor_agent::{LocalService, LocalView};

/// The overall status of a service, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum AggregatedStatus {
    /// The worst status among the service's and the node's checks.
    Checks(HealthStatus),
    /// The service or its node is in maintenance mode.
    Maintenance,
}

impl AggregatedStatus {
    fn as_str(self) -> &'static str {
        match self {
            Self::Checks(status) => status.as_str(),
            Self::Maintenance => "maintenance",
        }
    }

    fn status_code(self) -> StatusCode {
        match self {
            Self::Checks(HealthStatus::Passing) => StatusCode::OK,
            Self::Checks(HealthStatus::Warning) => StatusCode::TOO_MANY_REQUESTS,
            Self::Checks(HealthStatus::Critical) | Self::Maintenance => {
                StatusCode::SERVICE_UNAVAILABLE
            }
        }
    }
}

pub(crate) async fn get_health_by_id(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let id = call.path_suffix()?;
    if id.is_empty() {
        return Err(ApiError::refused("Bad request: Missing serviceID"));
    }
    let local = api.services.agent.local();
    let service = ServiceId::new(&id).ok().and_then(|id| local.services.get(&id));
    let Some(service) = service else {
        let missing =
            LocalHealthJson { aggregated_status: "critical", service: None, checks: None };
        let reason = format!("ServiceId {id} not found");
        return build_health_response(&call, StatusCode::NOT_FOUND, &reason, &missing);
    };
    deny_unless(call.acl.can_read_service(&service.definition.name))?;
    let (aggregated, health) = evaluate_service_health(&local, service, &api.options, &call.acl);
    build_health_response(&call, aggregated.status_code(), aggregated.as_str(), &health)
}

/// Returns the health of all local services with the given name. The worst of them determines the
/// status code.
pub(crate) async fn get_health_by_name(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let name = call.path_suffix()?;
    if name.is_empty() {
        return Err(ApiError::refused("Bad request: Missing service Name"));
    }
    let local = api.services.agent.local();
    let wanted = ServiceName::new(&name).ok();
    deny_unless(wanted.as_ref().is_none_or(|name| call.acl.can_read_service(name)))?;
    let matching = wanted.into_iter().flat_map(|name| local.services_named(name));
    let evaluated =
        matching.map(|service| evaluate_service_health(&local, service, &api.options, &call.acl));
    let (statuses, health): (Vec<AggregatedStatus>, Vec<_>) = evaluated.unzip();
    match statuses.into_iter().max() {
        Some(aggregated) => {
            build_health_response(&call, aggregated.status_code(), aggregated.as_str(), &health)
        }
        None => {
            let reason = format!("ServiceName {name} Not Found");
            build_health_response(&call, StatusCode::NOT_FOUND, &reason, &health)
        }
    }
}

/// Aggregates a service's status from its own checks and the node's checks, and builds the response
/// entry.
fn evaluate_service_health<'a>(
    local: &'a LocalView,
    service: &'a LocalService,
    options: &'a ApiOptions,
    acl: &Authorizer,
) -> (AggregatedStatus, LocalHealthJson<'a>) {
    let own = local.checks_of(Some(&service.definition.id));
    let mut checks: Vec<_> = local.checks_of(None).chain(own).collect();
    checks.sort_by_key(|check| &check.definition.id);
    let in_maintenance = checks.iter().any(|check| {
        let id = check.definition.id.as_str();
        is_maintenance_id(id)
    });
    let aggregated = if in_maintenance {
        AggregatedStatus::Maintenance
    } else {
        AggregatedStatus::Checks(HealthStatus::worst(
            checks.iter().map(|check| check.effective_status()),
        ))
    };
    let node = &options.node;
    let datacenter = options.datacenter.folded();
    let health = LocalHealthJson {
        aggregated_status: aggregated.as_str(),
        service: Some(AgentServiceJson::new(
            &service.definition,
            datacenter,
            options.locality.as_deref(),
        )),
        checks: Some(
            checks.into_iter().map(|c| CheckJson::from_local(c, local, node, acl)).collect(),
        ),
    };
    (aggregated, health)
}

fn build_health_response<T: serde::Serialize>(
    call: &ApiCall,
    status: StatusCode,
    reason: &str,
    health: &T,
) -> Result<Response, ApiError> {
    let mut headers = HeaderMap::new();
    if let Ok(value) = HeaderValue::from_str(reason) {
        headers.insert(REASON, value);
    }
    if call.prefers_text || call.params.first_value("format") == Some("text") {
        return Ok((headers, plain_text_response(status, reason)).into_response());
    }
    json_response_with_headers(call.pretty, status, headers, health)
}
