//! Handles `/v1/internal/ui/*`, which returns the data for each of a web UI's main pages in a
//! single response.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::response::Response;
use lictor_base::model::config::dns::DnsSettings;
use lictor_base::model::name::ServiceName;
use lictor_base::model::report::caveat::NodeDnsState;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::selection::Verdict;
use lictor_state::catalog::severity::HealthEvaluator;
use lictor_state::catalog::state::Instance;
use lictor_state::catalog::state::{NodeEntry, ServiceEntry};
use lictor_state::diagnosis::notices::{find_unsynced_instances, list_service_notices};
use lictor_state::diagnosis::{ClusterSummary, find_lost_instances};

use crate::Api;
use crate::caveats::{CaveatFinder, find_unresolvable_hosts};
use crate::endpoint::catalog::respond_with_empty_mesh_list;
use crate::error::ApiError;
use crate::json::service::InstanceJson;
use crate::json::ui::{NodeDumpJson, NodeSummaryJson, ServiceSummaryJson, TopologyJson};
use crate::read::blocking::read_view;
use crate::read::list::{BlockingQuery, TopicScope, respond_json_without_consistency};
use crate::read::scan::{Scan, SharedCall};
use crate::read::target::node_from_path;
use crate::request::call::ApiCall;
use crate::request::filter::FilterSchema;
use crate::request::guard::deny_unless;
use crate::request::inputs::ReadInputs;
use crate::request::params::{parse_number, parse_service_name};
use crate::request::rate::RateClass::Exempt;
use crate::response::{
    acl_filter_headers, json, json_response_without_index, json_with_headers, not_found_response,
};
use crate::router::{Routes, get};
use crate::summary::summarize_cluster;

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/internal/ui/overview", get(get_overview).with_dns_settings().rate(Exempt))
        .route("/v1/internal/ui/node-list", get(list_node_summaries).with_dns_settings())
        .route("/v1/internal/ui/nodes", get(list_node_details).with_dns_settings())
        .route("/v1/internal/ui/node/", get(get_node_details).with_dns_settings())
        .route("/v1/internal/ui/notices", get(list_notices).with_dns_settings())
        .route("/v1/internal/ui/services", get(list_service_summaries).with_dns_settings())
        .route("/v1/internal/ui/service-topology/", get(get_service_topology))
        .route("/v1/internal/ui/gateway-services-nodes/", get(list_gateway_services))
}

/// Returns catalog totals and the most urgent problems. Consul has no such endpoint.
async fn get_overview(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    let per_kind = call.params.non_empty_value("per-kind").map(parse_number).transpose()?;
    let per_kind = per_kind.map(|count| usize::try_from(count).unwrap_or(usize::MAX));
    respond_from_catalog(&api, &call, TopicScope::Summary, |view| {
        let backend = &*api.services.backend;
        let cluster = api.services.proposer.cluster_status();
        let ClusterSummary { facts, lost, mut overview } =
            summarize_cluster(backend, &cluster, &api.options.node, view, &call.acl);
        let settings = backend.dns_settings();
        let evaluator = build_evaluator(&api, &call, &settings);
        if let Some(leader) = cluster.peers.iter().find(|peer| Some(peer.id) == cluster.leader) {
            overview.leader = leader.address.to_string();
            overview
                .leader_node
                .extend(call.can_see_node(&leader.node).then(|| leader.node.as_str()));
        }
        let nodes = view.nodes().filter(|entry| call.can_see_node(&entry.node.name));
        let is_visible: &dyn Fn(&Instance) -> bool = &|it| call.can_see_instance(it);
        let is_visible = (!call.acl.allows_all()).then_some(is_visible);
        let services = evaluator.evaluate_all(view, &lost, is_visible);
        overview.rank(&facts, nodes.map(|it| it.failing_node_checks(backend.now())), &services);
        overview.truncate(per_kind);
        overview.problems.iter_mut().for_each(|it| lost.mark_if_vanished(it));
        call.serialize_body(&overview)
    })
    .await
}

/// Lists the notices about `?service`. Consul has no such endpoint.
async fn list_notices(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.require_local_datacenter(&api.options)?;
    let service = call.params.non_empty_value("service").map(parse_service_name).transpose()?;
    let reports = api.services.backend.agent_reports();
    json(call.pretty, &list_service_notices(&reports, service.as_ref(), &call.acl))
}

/// Lists all nodes with their service and check counts. Consul has no such endpoint.
async fn list_node_summaries(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    respond_from_catalog(&api, &call, TopicScope::Summary, |view| {
        let settings = api.services.backend.dns_settings();
        let evaluator = build_evaluator(&api, &call, &settings);
        let states = dns_states_by_node(&call, view.services(), &evaluator);
        let nodes = view.nodes().filter(|entry| call.can_see_node(&entry.node.name));
        let summaries = nodes.map(|entry| {
            let services = entry.services.values().filter(|it| call.can_see_service(&it.name));
            let checks = entry.checks.values().filter(|check| call.can_see_check(check));
            let services: Vec<_> = services.map(|service| &**service).collect();
            let state = states.get(entry.node.name.folded());
            let not_in_dns = state.and_then(|it| it.not_in_dns.as_ref()).map_or(0, Vec::len);
            NodeSummaryJson::new(entry, &services, not_in_dns, checks)
        });
        call.serialize_body(&summaries.collect::<Vec<_>>())
    })
    .await
}

/// Lists all nodes with their services and checks. `?dns` adds the state of the instances in DNS,
/// and `?service=NAME` omits the other services and the nodes that have no instance.
async fn list_node_details(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    let filter = call.parse_filter(FilterSchema::NODE_DUMP)?;
    let scope = if filter.can_exclude_items() { TopicScope::Summary } else { TopicScope::Full };
    let only = call.params.non_empty_value("service").and_then(|name| ServiceName::new(name).ok());
    let is_selected =
        |name: &ServiceName| only.as_ref().is_none_or(|only| only.folded() == name.folded());
    let unresolvable =
        match only.as_ref().filter(|it| call.params.has("dns") && call.acl.can_read_service(it)) {
            Some(service) => find_unresolvable_hosts(&api, service).await,
            None => Vec::new(),
        };
    respond_from_catalog(&api, &call, scope, |view| {
        let settings = api.services.backend.dns_settings();
        let evaluator = build_evaluator(&api, &call, &settings);
        let has_dns = call.params.has("dns");
        let services: Vec<_> = match &only {
            Some(name) => view.service(name.folded()).into_iter().collect(),
            None if has_dns => view.services().collect(),
            None => Vec::new(),
        };
        let mut states = dns_states_by_node(&call, services.iter().copied(), &evaluator);
        let reports = api.services.backend.agent_reports();
        let mut finder = CaveatFinder::new(view, &settings, &reports, &*api.services.backend);
        finder.unresolvable = &unresolvable;
        for service in services {
            let visible = evaluator.verdicts(service).filter(|it| call.can_see_instance(it.0));
            for (instance, caveat) in finder.find(&visible.collect::<Vec<_>>()) {
                let state = states.entry(instance.node.name.folded()).or_default();
                state.caveats.insert(instance.service.id.to_string(), caveat);
            }
        }
        let lost = find_lost_instances(&reports, &call.acl);
        for (node, it) in lost.iter().filter(|it| has_dns && is_selected(&it.1.service)) {
            states.entry(node.folded()).or_default().lost.push(it.clone());
        }
        for (node, it) in find_unsynced_instances(&reports) {
            if only.as_ref() == Some(&it.service) && call.acl.can_read_service(&it.service) {
                states.entry(node.folded()).or_default().unsynced = true;
            }
        }
        let nodes: Vec<_> = if only.is_some() {
            states.keys().filter_map(|name| view.node(name)).collect()
        } else {
            view.nodes().collect()
        };
        let dumps = nodes.into_iter().filter_map(|entry| {
            let state = states.remove(entry.node.name.folded());
            if !call.can_see_node(&entry.node.name) {
                return None;
            }
            let mut dump = build_node_dump(&call, entry, is_selected);
            if has_dns {
                dump.dns = state.unwrap_or_default();
                dump.dns.not_in_dns.get_or_insert_default();
                let now = api.services.backend.now();
                let starting = entry.node_checks.iter().filter(|it| it.is_in_first_run(now));
                dump.dns.starting_checks = starting.map(|it| it.id.to_string()).collect();
            }
            Some(dump)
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
    let respond = || match target.find_node(&view, &call) {
        Some(entry) => {
            // Build the body before the headers, because a header reports whether ACLs filtered
            // anything out of the body.
            let dump = build_node_dump(&call, entry, |_| true);
            json_with_headers(call.pretty, index.index_and_leader_headers(&call), &dump)
        }
        None => Ok(not_found_response(acl_filter_headers(&call))),
    };
    Scan::new(&api, &call, &target.topics).run_alone(respond).await
}

/// Lists all services, each with a summary of its instances and their checks. `?lost` also counts
/// the instances that were deregistered because they crashed.
async fn list_service_summaries(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    let filter = call.parse_filter(FilterSchema::INSTANCE)?;
    let datacenter = api.options.datacenter.folded();
    // Check output is not in the response, so a change in output alone does not wake a blocking
    // query.
    respond_from_catalog(&api, &call, TopicScope::Summary, |view| {
        let settings = api.services.backend.dns_settings();
        let evaluator = build_evaluator(&api, &call, &settings);
        let reports = call.params.has("lost").then(|| api.services.backend.agent_reports());
        let lost = find_lost_instances(&reports.unwrap_or_default(), &call.acl);
        let vanished = lost.vanished_services(view);
        let mut summaries: Vec<_> = vanished
            .filter_map(|health| ServiceSummaryJson::new(&health, std::iter::empty()))
            .collect();
        for entry in view.services().filter(|entry| call.can_see_service(&entry.name)) {
            let visible =
                entry.instances.values().filter(|instance| call.can_see_instance(instance));
            let mut matching = Vec::with_capacity(entry.instances.len());
            for instance in visible {
                if filter.matches(&InstanceJson::new(instance, datacenter, &call.acl))? {
                    matching.push(&**instance);
                }
            }
            let mut health = evaluator.evaluate(entry, matching.iter().copied());
            lost.add_to(entry.name.folded(), &mut health);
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
async fn list_gateway_services(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    call.required_path_suffix("Missing gateway name")?;
    respond_with_empty_mesh_list(&api, &call, FilterSchema::CATALOG_SERVICE).await
}

/// Performs a read of nodes, services and checks, which may be a blocking query, and responds with
/// the JSON from `build_body`.
async fn respond_from_catalog(
    api: &Api,
    call: &SharedCall,
    scope: TopicScope,
    build_body: impl Fn(&View) -> Result<Vec<u8>, ApiError> + Sync,
) -> Result<Response, ApiError> {
    let revision_of = |view: &View| {
        let tables = view.table_revisions();
        tables.nodes.max(tables.services).max(tables.checks)
    };
    let topics = vec![Topic::Nodes, Topic::Services, Topic::Checks];
    let read_topics = BlockingQuery { topics, revision_of, scope };
    respond_json_without_consistency(api, call, read_topics, build_body).await
}

/// Evaluates services under the selection policy of the agent that was asked.
fn build_evaluator<'a>(
    api: &'a Api,
    call: &'a ReadInputs,
    settings: &'a DnsSettings,
) -> HealthEvaluator<'a> {
    let backend = &*api.services.backend;
    let policy = call.selection_policy(settings);
    HealthEvaluator::new(policy, call.is_only_passing(settings), backend, backend.now())
}

/// Returns an entry for each node with a readable instance of `services`, by case-folded name.
fn dns_states_by_node<'a>(
    call: &ReadInputs,
    services: impl Iterator<Item = &'a Arc<ServiceEntry>>,
    evaluator: &'a HealthEvaluator<'a>,
) -> BTreeMap<&'a str, NodeDnsState> {
    let mut states: BTreeMap<_, NodeDnsState> = BTreeMap::new();
    for (instance, verdict) in services.flat_map(|entry| evaluator.verdicts(entry)) {
        if call.can_see_instance(instance) {
            let state = states.entry(instance.node.name.folded()).or_default();
            let id = || instance.service.id.to_string();
            state.not_in_dns.get_or_insert_default().extend((!verdict.is_available()).then(id));
            state.standby.extend((verdict == Verdict::Standby).then(id));
        }
    }
    states
}

/// Builds the JSON for a node with the selected services, and the checks, that the caller may read.
fn build_node_dump<'a>(
    call: &ReadInputs,
    entry: &'a NodeEntry,
    is_selected: impl Fn(&ServiceName) -> bool,
) -> NodeDumpJson<'a> {
    let services = entry
        .services
        .values()
        .filter(|it| is_selected(&it.name) && call.can_see_service(&it.name));
    let checks = entry.checks.values().filter(|check| {
        check.service.as_ref().is_none_or(|it| is_selected(&it.name)) && call.can_see_check(check)
    });
    NodeDumpJson::new(&entry.node, services.map(|s| &**s), checks.map(|c| &**c), &call.acl)
}
