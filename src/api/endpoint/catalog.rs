//! `/v1/catalog/*`: nodes and services as they were registered.

use std::collections::{BTreeMap, BTreeSet};

use axum::body::{Body, Bytes};
use axum::http::Method;
use axum::response::Response;
use lictor_base::model::name::Tag;
use lictor_base::model::node::Node;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;

use crate::Api;
use crate::error::ApiError;
use crate::json::node::{NodeJson, NodeServiceListJson, NodeServicesJson};
use crate::json::registration::{self, DatacenterCommand};
use crate::json::service::{CatalogServiceJson, ServiceJson};
use crate::read::blocking::{BlockingQuery, TopicScope, respond_json};
use crate::read::near;
use crate::read::target::{node_from_path, service_from_path};
use crate::relay::forward_to_datacenter;
use crate::request::authorize::authorize_catalog_write;
use crate::request::body::read_json;
use crate::request::call::{ApiCall, check_datacenter};
use crate::request::filter::FilterSchema;
use crate::request::selection::{InstanceSelection, NodeSelection};
use crate::response::{json, translate};
use crate::router::{Routes, get, put};
use crate::telemetry::count_lookup;

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/catalog/register", put(catalog_register))
        .route("/v1/catalog/deregister", put(catalog_deregister))
        .route("/v1/catalog/datacenters", get(list_datacenters))
        .route("/v1/catalog/nodes", get(list_nodes))
        .route("/v1/catalog/services", get(list_services))
        .route("/v1/catalog/service/", get(list_service_instances))
        .route("/v1/catalog/connect/", get(list_connect_instances))
        .route("/v1/catalog/gateway-services/", get(list_gateway_services))
        .route("/v1/catalog/node/", get(get_node))
        .route("/v1/catalog/node-services/", get(list_node_services))
}

/// Puts a node, a service and checks in place.
async fn catalog_register(api: Api, call: ApiCall, body: Body) -> Result<Response, ApiError> {
    let body = read_json(body).await?;
    propose_or_forward(&api, &call, registration::parse_registration(&body)?, body).await
}

/// Takes a node, a service or a check away.
async fn catalog_deregister(api: Api, call: ApiCall, body: Body) -> Result<Response, ApiError> {
    let body = read_json(body).await?;
    propose_or_forward(&api, &call, registration::parse_deregistration(&body)?, body).await
}

async fn propose_or_forward(
    api: &Api,
    call: &ApiCall,
    routed: DatacenterCommand,
    body: Bytes,
) -> Result<Response, ApiError> {
    // What the query string says of it, Consul leaves alone here.
    if check_datacenter(&routed.datacenter, &api.options).is_err() {
        return forward_to_datacenter(api, call, &routed.datacenter, Method::PUT, body).await;
    }
    authorize_catalog_write(&call.acl, &api.services.reader.load(), &routed.command)?;
    json(call.pretty, &api.propose(call, routed.command).await?)
}

/// The datacenters: this one, then the nearest.
async fn list_datacenters(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let areas = api.datacenters();
    json(call.pretty, &areas.iter().map(|area| area.datacenter.folded()).collect::<Vec<_>>())
}

async fn list_nodes(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let options = call.discovery_options(&api.options)?;
    let selection = NodeSelection::new(&call);
    let filter = call.parse_filter(FilterSchema::NODE)?;
    let datacenter = api.options.datacenter.folded();
    let read_topics = BlockingQuery {
        topics: vec![Topic::Nodes],
        revision_of: |view: &View| view.tables().nodes,
        scope: TopicScope::partial_if(selection.is_active() || filter.is_active()),
    };
    respond_json(&api, &call, options, read_topics, |view| {
        let selected = view.nodes().filter(|entry| selection.matches(&entry.node));
        let selected = selected.filter(|entry| call.can_see_node(&entry.node.name));
        let selected = near::sort_by_rtt(&api, &call, selected, |entry| &entry.node.name);
        let nodes = selected.iter().map(|entry| translate::translate_node(&call, &entry.node));
        let nodes: Vec<_> = nodes.collect();
        let output = nodes.iter().map(|node| NodeJson::new(node, datacenter));
        call.serialize_body(&filter.retain_matching(output)?)
    })
    .await
}

/// All service names with the tags that any of their instances carries. A filter is about the instances.
async fn list_services(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let options = call.discovery_options(&api.options)?;
    let selection = NodeSelection::new(&call);
    let filter = call.parse_filter(FilterSchema::CATALOG_SERVICE)?;
    let datacenter = api.options.datacenter.folded();
    // A filter may be about the nodes too.
    let is_filtered = selection.is_active() || filter.is_active();
    let mut topics = vec![Topic::Services];
    topics.extend(is_filtered.then_some(Topic::Nodes));
    let read_topics = BlockingQuery {
        topics,
        revision_of: |view: &View| {
            let tables = view.tables();
            if is_filtered { tables.services.max(tables.nodes) } else { tables.services }
        },
        // Names and tags are a small part of services.
        scope: TopicScope::Partial,
    };
    respond_json(&api, &call, options, read_topics, |view| {
        let mut services: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for entry in view.services().filter(|entry| call.can_see_service(&entry.name)) {
            for instance in entry.instances.values().filter(|i| selection.matches(&i.node)) {
                if filter.matches(&CatalogServiceJson::new(instance, datacenter))? {
                    let tags = services.entry(entry.name.as_str()).or_default();
                    tags.extend(instance.service.tags.iter().map(Tag::as_str));
                }
            }
        }
        call.serialize_body(&services)
    })
    .await
}

/// The instances of a service, whatever their health.
async fn list_service_instances(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let options = call.discovery_options(&api.options)?;
    let selection = InstanceSelection::new(&call);
    let target = service_from_path(&call)?;
    let filter = call.parse_filter(FilterSchema::CATALOG_SERVICE)?;
    let datacenter = api.options.datacenter.folded();
    let found = api.services.reader.load().service(&target.folded).cloned();
    count_lookup("catalog", &target.folded, found.as_ref(), &call);
    let read_topics = BlockingQuery {
        topics: target.topics.clone(),
        revision_of: |view: &View| view.service_index(&target.folded),
        // Checks change a service, and are not shown.
        scope: TopicScope::Partial,
    };
    respond_json(&api, &call, options, read_topics, |view| {
        let selected = selection.select_instances(&call, target.find_service(view, &call));
        let selected = near::sort_by_rtt(&api, &call, selected, |instance| &instance.node.name);
        let mut buffer = Vec::new();
        let translated = translate::translate_instances(&call, selected, &mut buffer);
        let output =
            translated.iter().map(|instance| CatalogServiceJson::new(instance, datacenter));
        call.serialize_body(&filter.retain_matching(output)?)
    })
    .await
}

/// The mesh's instances of a service: none.
async fn list_connect_instances(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    empty_mesh_response(&api, &call, FilterSchema::CATALOG_SERVICE).await
}

/// The services behind a gateway of the mesh: none.
async fn list_gateway_services(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    empty_mesh_response(&api, &call, FilterSchema::CATALOG_SERVICE).await
}

/// The empty list that stands where the mesh's instances of a service would.
pub(crate) async fn empty_mesh_response(
    api: &Api,
    call: &ApiCall,
    shape: FilterSchema,
) -> Result<Response, ApiError> {
    let options = call.discovery_options(&api.options)?;
    let target = service_from_path(call)?;
    call.parse_filter(shape)?;
    let read_topics = BlockingQuery {
        topics: target.topics.clone(),
        revision_of: |view: &View| view.service_index(&target.folded),
        scope: TopicScope::Partial,
    };
    respond_json(api, call, options, read_topics, |_| call.serialize_body::<[u8; 0]>(&[])).await
}

/// A node and its services by id; `null` for an unknown one.
async fn get_node(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let datacenter = api.options.datacenter.folded();
    respond_with_node(&api, &call, |node| {
        let output = node.map(|(node, services)| NodeServicesJson::new(node, services, datacenter));
        call.serialize_body(&output)
    })
    .await
}

/// A node and its services in a list.
async fn list_node_services(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let datacenter = api.options.datacenter.folded();
    respond_with_node(&api, &call, |node| {
        call.serialize_body(&NodeServiceListJson::new(node, datacenter))
    })
    .await
}

/// Answers with a node and those of its services that stay.
async fn respond_with_node(
    api: &Api,
    call: &ApiCall,
    build_body: impl Fn(Option<(&Node, Vec<ServiceJson<'_>>)>) -> Result<Vec<u8>, ApiError>,
) -> Result<Response, ApiError> {
    let options = call.discovery_options(&api.options)?;
    let target = node_from_path(call, |text| resolve_node_name(api, text))?;
    let filter = call.parse_filter(FilterSchema::SERVICE)?;
    let read_topics = BlockingQuery {
        topics: target.topics.clone(),
        revision_of: |view: &View| view.node_revision(&target.folded),
        // Checks change a node, and are not shown.
        scope: TopicScope::Partial,
    };
    respond_json(api, call, options, read_topics, |view| {
        let Some(entry) = target.find_node(view, call) else { return build_body(None) };
        let services = entry.services.values();
        let visible = services.filter(|service| call.can_see_service(&service.name));
        let output = visible.map(|service| ServiceJson::new(service));
        build_body(Some((
            &translate::translate_node(call, &entry.node),
            filter.retain_matching(output)?,
        )))
    })
    .await
}

/// The name of a node that may be called by its UUID: an answer is looked up and waited for by name.
fn resolve_node_name(api: &Api, text: String) -> String {
    let view = api.services.reader.load();
    let target = view.node_by_id(&text).map(|entry| entry.node.name.as_str().to_owned());
    target.unwrap_or(text)
}
