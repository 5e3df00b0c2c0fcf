//! Handles `/v1/catalog/history`, which reports when the instances of services were in DNS. Consul
//! has no such endpoint.

use axum::response::Response;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::report::history::{HistoryQuery, HistoryReport, ServiceEvent};
use lictor_base::model::report::recent_changes::Attribution;
use lictor_state::acl::NamedResource;
use serde_json::json;

use crate::Api;
use crate::error::ApiError;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::request::params::parse_service_name;
use crate::response::json_response_without_index;
use crate::router::{Routes, get, put};

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/catalog/history", get(get_history).with_dns_settings())
        .route("/v1/catalog/history/dismiss", put(dismiss))
}

async fn get_history(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.require_local_datacenter(&api.options)?;
    let service = parse_service(&call)?;
    let backend = &api.services.backend;
    if let Some(name) = &service {
        call.acl.can_read_service(name).or_deny("service:read", name.as_str())?;
    }
    let now = backend.now();
    let from = call.params.parse_since()?.to_time(now).min(now);
    // Admit the request before it causes work on every server.
    api.read_pool.run_alone(call.read_caller(), || ()).await?;
    let (mut extracts, unanswered) =
        backend.collect_histories(HistoryQuery { service, from }).await;
    let respond = || {
        let settings = backend.dns_settings();
        for extract in &mut extracts {
            extract
                .apply_settings(call.is_only_passing(&settings), call.selection_policy(&settings));
            extract.steps.retain(|name, _| call.can_see_service(name));
            extract.events.retain_mut(|it| call.record_if_hidden_by_acl(redact_event(&call, it)));
        }
        let unanswered = list_visible(&call, &unanswered);
        let report = HistoryReport { unanswered, ..HistoryReport::merge(extracts, &(from..now)) };
        json_response_without_index(&call, &report)
    };
    api.read_pool.resume(call.peer, respond).await
}

/// Ends the alarm for a service that has vanished. This has no effect on DNS.
async fn dismiss(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.require_local_datacenter(&api.options)?;
    let name = parse_service(&call)?.ok_or_else(|| ApiError::invalid("Missing service name"))?;
    call.acl.can_write_service(&name).or_deny("service:write", name.as_str())?;
    let (is_dismissed, unanswered) =
        api.services.backend.dismiss_vanished_service(name, &call.principal).await;
    let unanswered = list_visible(&call, &unanswered);
    json_response_without_index(
        &call,
        &json!({ "Dismissed": is_dismissed, "Unanswered": unanswered }),
    )
}

/// Removes the parts of an event that the caller may not read. Returns whether the rest is visible.
fn redact_event(call: &ApiCall, event: &mut ServiceEvent) -> bool {
    redact_source(call, event.by.as_mut());
    let Some(node) = &event.node else { return true };
    // A problem quotes paths and errors, like the agent's log, and may name any service.
    let is_readable = event.problem_key().is_none()
        || (call.acl.can_read_agent(node)
            && (event.service.is_some() || call.acl.can_read_all(NamedResource::Service)));
    if !is_readable {
        "a component".clone_into(&mut event.id);
        "use a token with agent:read to see the details".clone_into(&mut event.action);
    }
    call.acl.can_read_node(node) && (is_readable || event.service.is_some())
}

fn parse_service(call: &ApiCall) -> Result<Option<ServiceName>, ApiError> {
    call.params.non_empty_value("service").map(parse_service_name).transpose()
}

/// A token's description needs `acl:read`.
pub(super) fn redact_source(call: &ApiCall, source: Option<&mut Attribution>) {
    if let Some(source) = source
        && !call.acl.can_read_acl()
    {
        source.description.clear();
    }
}

pub(super) fn list_visible(call: &ApiCall, servers: &[NodeName]) -> Vec<String> {
    servers.iter().filter(|name| call.can_see_node(name)).map(ToString::to_string).collect()
}
