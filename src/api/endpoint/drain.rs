//! `/v1/dns/drain`: what it takes until DNS has forgotten an instance of this agent, or all of them. Consul has no such
//! endpoint.

use std::sync::Arc;

use axum::response::Response;
use lictor_base::model::dns_config::DnsSettings;
use lictor_base::model::drain::DrainReport;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::CLIENT_BODY_BYTES_MAX;
use lictor_base::model::name::ServiceId;
use lictor_base::model::service::CONSUL_SERVICE;
use lictor_state::catalog::{Instance, View};
use lictor_state::cluster::ReadConsistency;

use crate::Api;
use crate::answer::json;
use crate::fault::Fault;
use crate::relay::ask_server;
use crate::request::call::Call;
use crate::request::guard::{Permission as _, permit};

/// The report for `?service=ID`, or for the whole node.
pub(super) async fn report(api: Api, call: Call) -> Result<Response, Fault> {
    call.check_datacenter(&api.options)?;
    let settings = api.services.program.dns_settings();
    let mut report = match &api.services.relay {
        None => of_catalog(&api, &call, &settings).await?,
        Some(servers) => {
            let response = ask_server(&api, &call, servers).await?;
            if !response.status().is_success() {
                return Ok(response);
            }
            let body = axum::body::to_bytes(response.into_body(), CLIENT_BODY_BYTES_MAX).await;
            let report = body.ok().and_then(|body| serde_json::from_slice(&body).ok());
            report.ok_or_else(|| Fault::Refused("The server's answer broke off".to_owned()))?
        }
    };
    // Each agent has TTLs of its own, and resolvers may ask the servers as well as this one.
    let ttls = report.services.iter().map(|name| settings.service_ttl.lookup(name).0);
    report.ttl = ttls.fold(report.ttl, u32::max);
    json(call.pretty, &report)
}

async fn of_catalog(api: &Api, call: &Call, settings: &DnsSettings) -> Result<DrainReport, Fault> {
    let node = call.agent_node(&api.options);
    let id = call.params.stated("service").map(ServiceId::new).transpose();
    let id = id.map_err(|fault| Fault::Invalid(format!("Invalid service: {fault}")))?;
    api.services.propose.read_barrier(ReadConsistency::Lease).await?;
    let view = api.services.reader.load();
    // The same rights as for the maintenance itself.
    match &id {
        None => call.acl.can_write_node(node).or_lack("node:write", node.as_str())?,
        Some(id) => permit(match view.instance(node, id) {
            Some(instance) => call.acl.can_write_service(&instance.service.name),
            // Only a caller that could find out by registering the id learns that it is unused.
            None => call.acl.has_any_service_write(),
        })?,
    }
    let is_drained =
        |it: &Instance| it.node.name == *node && id.as_ref().is_none_or(|id| it.service.id == *id);
    let is_in_dns = |it: &Arc<Instance>| match it.status() {
        HealthStatus::Passing => true,
        HealthStatus::Warning => !settings.only_passing,
        HealthStatus::Critical => false,
    };
    let mut report = DrainReport { is_out: true, ..DrainReport::default() };
    let ids = view.node(node.folded()).into_iter().flat_map(|entry| entry.services.keys());
    for instance in ids.filter_map(|id| view.instance(node, id)).filter(|it| is_drained(it)) {
        report.is_out &= instance.checks().any(|check| check.is_maintenance());
        report.services.insert(instance.service.name.folded().to_owned());
    }
    for name in report.services.iter().filter(|name| *name != CONSUL_SERVICE) {
        let all = view.service(name).into_iter().flat_map(|service| service.instances.values());
        let mut healthy = all.filter(|it| is_in_dns(it)).peekable();
        if healthy.peek().is_some() && healthy.all(|it| is_drained(it)) {
            report.last_of.insert(name.clone());
        }
    }
    Ok(DrainReport { ttl: ttl_of_queries(&view, &report), ..report })
}

/// The longest TTL of the prepared queries that may find one of the services.
fn ttl_of_queries(view: &View, report: &DrainReport) -> u32 {
    let queries = view.prepared_queries().filter(|query| {
        let name = query.service.service.to_lowercase();
        name.contains("${") || report.services.contains(&name)
    });
    queries.filter_map(|query| query.ttl()).max().unwrap_or_default().0
}
