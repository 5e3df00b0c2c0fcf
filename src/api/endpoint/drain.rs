//! Handles `/v1/dns/drain`, which reports the effect of taking an instance, a node or a service
//! out of DNS: which services would have no instance left, and how long resolvers may cache the old
//! answers.
//!
//! Consul has no such endpoint.

use std::sync::Arc;

use axum::response::Response;
use lictor_base::model::config::dns::DnsSettings;
use lictor_base::model::limits::CLIENT_BODY_BYTES_MAX;
use lictor_base::model::maintenance::MaintenanceTarget;
use lictor_base::model::name::NodeName;
use lictor_base::model::report::drain::DrainReport;
use lictor_base::model::service::{CONSUL_SERVICE, Service};
use lictor_state::acl::Authorizer;
use lictor_state::catalog::selection::{InstanceCriteria, Selection};
use lictor_state::catalog::state::ServiceEntry;
use lictor_state::catalog::{Instance, View};
use lictor_state::cluster::ReadConsistency;

use crate::Api;
use crate::endpoint::maintenance::parse_target;
use crate::error::ApiError;
use crate::relay::forward_dns_api_request;
use crate::request::call::ApiCall;
use crate::response::json;

/// Reports the effect of taking the request's target out of DNS, by default this agent's node.
pub(super) async fn get_drain_report(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.require_local_datacenter(&api.options)?;
    let settings = api.services.backend.dns_settings();
    // This precedes the report, which must include any move that the agent regards as stored.
    let has_unstored_move = has_unstored_move(&api, &call)?;
    let mut report = match &api.services.relay {
        None => build_drain_report(&api, &call, &settings).await?,
        Some(servers) => {
            let response = forward_dns_api_request(&api, &call, servers).await?;
            if !response.status().is_success() {
                return Ok(response);
            }
            let body = axum::body::to_bytes(response.into_body(), CLIENT_BODY_BYTES_MAX).await;
            let report = body.ok().and_then(|body| serde_json::from_slice(&body).ok());
            report.ok_or_else(|| ApiError::refused("The server's response was incomplete"))?
        }
    };
    // Report the longest DNS TTL that a resolver may have cached. This agent and the servers can be
    // configured with different TTLs, and resolvers may query any of them.
    let ttls = report.services.iter().map(|name| settings.service_ttl.lookup(name).0);
    report.ttl = ttls.fold(report.ttl, u32::max);
    report.is_healthy &= !has_unstored_move;
    json(call.pretty, &report)
}

/// Returns whether an instance of the target has moved on this agent, but not in the catalog. No
/// server knows that if it has refused the write, or has been unreachable.
fn has_unstored_move(api: &Api, call: &ApiCall) -> Result<bool, ApiError> {
    let target = parse_target(call, call.origin_agent_node(&api.options))?;
    let local = api.services.agent.local();
    let view = api.services.reader.load();
    let node = &api.options.node;
    let mut stored = view.node(node.folded()).into_iter().flat_map(|it| it.services.values());
    Ok(stored.any(|it| is_in_target(&target, node, it) && local.has_moved_from(it)))
}

fn is_in_target(target: &MaintenanceTarget, node: &NodeName, service: &Service) -> bool {
    match target {
        MaintenanceTarget::Node(name) => node == name,
        MaintenanceTarget::Instance(name, id) => node == name && service.id == *id,
        MaintenanceTarget::Service(name) => service.name == *name,
    }
}

async fn build_drain_report(
    api: &Api,
    call: &ApiCall,
    settings: &DnsSettings,
) -> Result<DrainReport, ApiError> {
    let target = parse_target(call, call.origin_agent_node(&api.options))?;
    api.services.proposer.read_barrier(ReadConsistency::Lease).await?;
    let view = api.services.reader.load();
    // Require the same permissions as for enabling maintenance mode.
    // The report reveals that a service ID is unknown. A caller with some `service:write` permission
    // could also find that out by trying to register the ID.
    let service = view.registered_service_of(&target);
    let is_unknown_id = matches!(target, MaintenanceTarget::Instance(..)) && service.is_none();
    if !(is_unknown_id && call.acl.has_any_service_write()) {
        call.acl.require_maintenance(&target, service)?;
    }
    let is_drained = |it: &Instance| is_in_target(&target, &it.node.name, &it.service);
    let acl = &Authorizer::allow_all();
    let only_passing = call.is_only_passing(settings);
    let policy = call.selection_policy(settings);
    let criteria = InstanceCriteria { acl, tag: None, port_name: None, only_passing, policy };
    let mut report = DrainReport { is_out: true, ..DrainReport::default() };
    let mut is_healthy = view.is_registered(&target);
    for instance in view.instances_of(&target) {
        is_healthy &= criteria.exclusion(instance).is_none() && !instance.is_moving();
        report.is_out &= instance.checks().any(|check| check.is_maintenance());
        let name = instance.service.name.folded();
        report.services.insert(name.to_owned());
        if is_serving(instance, criteria) {
            report.serving.insert(name.to_owned());
        }
    }
    for name in report.services.iter().filter(|name| *name != CONSUL_SERVICE) {
        let Some(service) = view.service(name) else { continue };
        if is_last_drained(service, criteria, is_drained) {
            report.last_of.insert(name.clone());
        }
        if !service.instances.values().any(|it| is_serving(it, criteria)) {
            report.unavailable.insert(name.clone());
        }
    }
    Ok(DrainReport { ttl: prepared_query_ttl_max(&view, &report), is_healthy, ..report })
}

fn is_serving(instance: &Instance, criteria: InstanceCriteria<'_>) -> bool {
    criteria.exclusion(instance).is_none() && instance.has_usable_address()
}

/// Returns whether draining takes a service's last healthy instance out of DNS or, if the service
/// already fails open, its last instance.
fn is_last_drained(
    service: &ServiceEntry,
    criteria: InstanceCriteria<'_>,
    is_drained: impl Fn(&Instance) -> bool,
) -> bool {
    let all = || service.instances.values();
    let remaining = || all().filter(|it| !is_drained(it));
    let is_healthy = |it: &Arc<Instance>| is_serving(it, criteria);
    if all().any(is_healthy) {
        return !remaining().any(is_healthy);
    }
    let before = Selection::new(service, criteria);
    let after = Selection::among(&service.name, remaining(), criteria);
    before.failing_open.is_some() && after.failing_open.is_none()
}

/// Returns the longest DNS TTL, in seconds, among the prepared queries that may return one of the
/// services in `report`.
fn prepared_query_ttl_max(view: &View, report: &DrainReport) -> u32 {
    let queries = view.prepared_queries().filter(|query| {
        let name = query.service.service.to_lowercase();
        name.contains("${") || report.services.contains(&name)
    });
    queries.filter_map(|query| query.ttl()).max().unwrap_or_default().0
}
