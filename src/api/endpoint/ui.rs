//! Handles `/v1/internal/ui/*`, which returns the data for each of a web UI's main pages in a
//! single response.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::response::Response;
use lictor_base::model::check::SERF_HEALTH;
use lictor_base::model::dns_config::DnsSettings;
use lictor_base::model::member::MemberStatus;
use lictor_base::model::name::ServiceName;
use lictor_base::model::severity::AWAITED_AGENT_WARNING;
use lictor_base::model::severity::ClusterFacts;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::severity::HealthEvaluator;
use lictor_state::catalog::state::NodeEntry;

use crate::Api;
use crate::endpoint::catalog::respond_with_empty_mesh_list;
use crate::endpoint::dns::{is_only_passing, selection_policy};
use crate::error::ApiError;
use crate::json::overview::OverviewJson;
use crate::json::service::InstanceJson;
use crate::json::ui::{NodeDumpJson, NodeSummaryJson, ServiceSummaryJson, TopologyJson};
use crate::read::blocking::{BlockingQuery, TopicScope, read_view, read_view_with_blocking_query};
use crate::read::target::node_from_path;
use crate::request::call::ApiCall;
use crate::request::filter::FilterSchema;
use crate::request::guard::deny_unless;
use crate::response::{
    acl_filter_headers, json_response_with_headers, json_response_without_index,
    not_found_response, response_from_json_bytes,
};
use crate::router::{Routes, get};

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/internal/ui/overview", get(get_overview))
        .route("/v1/internal/ui/node-list", get(list_node_summaries))
        .route("/v1/internal/ui/nodes", get(list_node_details))
        .route("/v1/internal/ui/node/", get(get_node_details))
        .route("/v1/internal/ui/services", get(list_service_summaries))
        .route("/v1/internal/ui/service-topology/", get(get_service_topology))
        .route("/v1/internal/ui/gateway-services-nodes/", get(list_gateway_services))
}

/// Returns catalog totals and the most urgent problems. Consul has no such endpoint.
async fn get_overview(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    respond_from_catalog(&api, &call, TopicScope::Summary, |view| {
        let settings = api.services.backend.dns_settings();
        let evaluator = build_evaluator(&call, &settings);
        let mut overview = OverviewJson::default();
        for entry in view.nodes().filter(|entry| call.can_see_node(&entry.node.name)) {
            overview.add_node_health(entry);
        }
        for entry in view.services() {
            let visible = || entry.instances.values().filter(|it| call.can_see_instance(it));
            let health = evaluator.evaluate(entry, visible().map(AsRef::as_ref));
            overview.add_service_health(health, visible().map(AsRef::as_ref));
        }
        call.serialize_body(&overview.rank_and_truncate(&collect_cluster_facts(&api, &call, view)))
    })
    .await
}

/// Lists all nodes with their service and check counts. Consul has no such endpoint.
async fn list_node_summaries(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    respond_from_catalog(&api, &call, TopicScope::Summary, |view| {
        let settings = api.services.backend.dns_settings();
        let evaluator = build_evaluator(&call, &settings);
        let excluded = excluded_ids_by_node(&call, view, &evaluator);
        let nodes = view.nodes().filter(|entry| call.can_see_node(&entry.node.name));
        let summaries = nodes.map(|entry| {
            let services = entry.services.values().filter(|it| call.can_see_service(&it.name));
            let checks = entry.checks.values().filter(|check| call.can_see_check(check));
            let services: Vec<_> = services.map(|service| &**service).collect();
            let not_in_dns = excluded.get(entry.node.name.folded()).map_or(0, Vec::len);
            NodeSummaryJson::new(entry, &services, not_in_dns, checks)
        });
        call.serialize_body(&summaries.collect::<Vec<_>>())
    })
    .await
}

/// Lists all nodes with their services and checks. `?dns` adds the instances that DNS excludes.
async fn list_node_details(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let filter = call.parse_filter(FilterSchema::NODE_DUMP)?;
    let scope = if filter.can_exclude_items() { TopicScope::Summary } else { TopicScope::Full };
    respond_from_catalog(&api, &call, scope, |view| {
        let nodes = view.nodes().filter(|entry| call.can_see_node(&entry.node.name));
        let settings = api.services.backend.dns_settings();
        let evaluator = build_evaluator(&call, &settings);
        let excluded =
            call.params.has("dns").then(|| excluded_ids_by_node(&call, view, &evaluator));
        let dumps = nodes.map(|entry| {
            let mut dump = build_node_dump(&call, entry);
            let node = entry.node.name.folded();
            dump.not_in_dns =
                excluded.as_ref().map(|ids| ids.get(node).cloned().unwrap_or_default());
            dump
        });
        call.serialize_body(&filter.retain_matching(dumps)?)
    })
    .await
}

/// Returns one node with its services and checks.
async fn get_node_details(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let target = node_from_path(&call, |name| name)?;
    let options = call.parse_read_options(&api.options)?;
    let topics = target.topics.clone();
    let (view, index) =
        read_view(&api, options, topics, |view| view.node_revision(&target.folded)).await?;
    match target.find_node(&view, &call) {
        Some(entry) => {
            // Build the body before the headers, because a header reports whether ACLs filtered
            // anything out of the body.
            let dump = build_node_dump(&call, entry);
            json_response_with_headers(
                call.pretty,
                StatusCode::OK,
                index.index_and_leader_headers(&call),
                &dump,
            )
        }
        None => Ok(not_found_response(acl_filter_headers(&call))),
    }
}

/// Lists all services, each with a summary of its instances and their checks.
async fn list_service_summaries(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let filter = call.parse_filter(FilterSchema::INSTANCE)?;
    let datacenter = api.options.datacenter.folded();
    // Check output is not in the response, so a change in output alone does not wake a blocking
    // query.
    respond_from_catalog(&api, &call, TopicScope::Summary, |view| {
        let settings = api.services.backend.dns_settings();
        let evaluator = build_evaluator(&call, &settings);
        let mut summaries = Vec::new();
        for entry in view.services().filter(|entry| call.can_see_service(&entry.name)) {
            let visible =
                entry.instances.values().filter(|instance| call.can_see_instance(instance));
            let mut matching = Vec::with_capacity(entry.instances.len());
            for instance in visible {
                if filter.matches(&InstanceJson::new(instance, datacenter))? {
                    matching.push(&**instance);
                }
            }
            let health = evaluator.evaluate(entry, matching.iter().copied());
            summaries.extend(ServiceSummaryJson::new(&health, matching.into_iter()));
        }
        call.serialize_body(&summaries)
    })
    .await
}

/// Returns an empty topology, because lictor has no service mesh.
async fn get_service_topology(_: Api, call: ApiCall) -> Result<Response, ApiError> {
    let name = call.required_path_suffix("Missing service name")?;
    deny_unless(ServiceName::new(&name).is_ok_and(|name| call.acl.can_read_service(&name)))?;
    json_response_without_index(&call, &TopologyJson::default())
}

/// Returns an empty list, because lictor has no mesh gateways.
async fn list_gateway_services(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.required_path_suffix("Missing gateway name")?;
    respond_with_empty_mesh_list(&api, &call, FilterSchema::CATALOG_SERVICE).await
}

/// Performs a read of nodes, services and checks, which may be a blocking query, and responds with
/// the JSON from `build_body`. As in Consul, the response has no `X-Consul-Effective-Consistency`
/// or `X-Cache` header.
async fn respond_from_catalog(
    api: &Api,
    call: &ApiCall,
    scope: TopicScope,
    build_body: impl Fn(&View) -> Result<Vec<u8>, ApiError>,
) -> Result<Response, ApiError> {
    let options = call.parse_read_options(&api.options)?;
    let revision_of = |view: &View| {
        let tables = view.table_revisions();
        tables.nodes.max(tables.services).max(tables.checks)
    };
    let topics = vec![Topic::Nodes, Topic::Services, Topic::Checks];
    let read_topics = BlockingQuery { topics, revision_of, scope };
    let (view, index) =
        read_view_with_blocking_query(api, options, read_topics, &build_body).await?;
    let body = build_body(&view)?;
    Ok(response_from_json_bytes(index.index_and_leader_headers(call), body))
}

/// Evaluates services under the selection policy of the agent that was asked.
fn build_evaluator<'a>(call: &'a ApiCall, settings: &'a DnsSettings) -> HealthEvaluator<'a> {
    HealthEvaluator::new(selection_policy(call, settings), is_only_passing(call, settings))
}

/// Returns the IDs of the readable instances that SRV answers exclude, by case-folded node name.
fn excluded_ids_by_node<'a>(
    call: &ApiCall,
    view: &'a View,
    evaluator: &'a HealthEvaluator<'a>,
) -> BTreeMap<&'a str, Vec<&'a str>> {
    let mut ids: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for instance in view.services().flat_map(|entry| evaluator.excluded_instances(entry)) {
        if call.acl.can_read_instance(&instance.node.name, &instance.service.name) {
            ids.entry(instance.node.name.folded()).or_default().push(instance.service.id.as_str());
        }
    }
    ids
}

/// Returns the state of the Raft cluster. The health of the servers requires `operator:read`.
fn collect_cluster_facts(api: &Api, call: &ApiCall, view: &View) -> ClusterFacts {
    let cluster = api.services.proposer.cluster_status();
    let mut facts = ClusterFacts {
        has_leader: cluster.leader.is_some(),
        is_duplicate: api.services.backend.duplicate_cluster_warning().is_some(),
        ..Default::default()
    };
    let members = api.services.backend.members();
    for member in members.iter().filter(|it| it.status == MemberStatus::Alive) {
        if let Some(expiry) = member.tags.overdue_certificate_expiry()
            && call.can_see_node(&member.name)
        {
            facts.overdue_renewals.insert(member.name.to_string(), expiry.to_owned());
        }
    }
    for entry in view.nodes().filter(|entry| call.can_see_node(&entry.node.name)) {
        if entry.checks.get(SERF_HEALTH).is_some_and(|it| it.is_restored_node_awaiting_agent()) {
            facts
                .node_warnings
                .push((entry.node.name.to_string(), AWAITED_AGENT_WARNING.to_owned()));
        }
    }
    if 1 < cluster.peers.len() && call.acl.can_read_operator() {
        let settings = view.autopilot_settings();
        let health = cluster.compute_server_health(&api.options.node, &members, &settings);
        for (_, is_healthy) in cluster.peers.iter().zip(health.peers).filter(|(it, _)| it.is_voter)
        {
            facts.voters += 1;
            facts.healthy_voters += usize::from(is_healthy);
        }
    }
    facts
}

/// Builds the JSON for a node with those of its services and checks that the caller may read.
fn build_node_dump<'a>(call: &ApiCall, entry: &'a NodeEntry) -> NodeDumpJson<'a> {
    let services = entry.services.values().filter(|service| call.can_see_service(&service.name));
    let checks = entry.checks.values().filter(|check| call.can_see_check(check));
    NodeDumpJson::new(&entry.node, services.map(|s| &**s), checks.map(|c| &**c))
}
