//! Handles `/v1/catalog/*`, which registers, deregisters and lists nodes and services.

use std::collections::{BTreeMap, BTreeSet};

use axum::body::{Body, Bytes};
use axum::http::Method;
use axum::response::Response;
use lictor_base::model::name::Tag;
use lictor_base::model::node::Node;
use lictor_base::model::report::audit::AuditKind;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Catalog, Instance, View};

use crate::Api;
use crate::error::ApiError;
use crate::json::node::{NodeJson, NodeServiceListJson, NodeServicesJson};
use crate::json::registration::{self, DatacenterCommand};
use crate::json::service::{CatalogServiceJson, ServiceJson};
use crate::read::list::{BlockingQuery, ListRead, TopicScope, fingerprint, respond_json};
use crate::read::near;
use crate::read::scan::SharedCall;
use crate::read::target::{node_from_path, service_from_path};
use crate::relay::forward_to_datacenter;
use crate::request::audit::AuditedAction;
use crate::request::body::read_json_body_bytes;
use crate::request::call::{ApiCall, require_local_datacenter};
use crate::request::filter::FilterSchema;
use crate::request::selection::{InstanceSelection, NodeSelection};
use crate::response::{json, translate};
use crate::router::{Routes, get, put};
use crate::telemetry::count_service_lookup;

pub(crate) fn routes() -> Routes {
    let register = AuditedAction::proposed(AuditKind::Registration, "register");
    let deregister = AuditedAction::proposed(AuditKind::Registration, "deregister");
    Routes::default()
        .route("/v1/catalog/register", put(catalog_register).audit(register))
        .route("/v1/catalog/deregister", put(catalog_deregister).audit(deregister))
        .route("/v1/catalog/datacenters", get(list_datacenters))
        .route("/v1/catalog/nodes", get(list_nodes))
        .route("/v1/catalog/services", get(list_services))
        .route("/v1/catalog/service/", get(list_service_instances))
        .route("/v1/catalog/connect/", get(list_connect_instances))
        .route("/v1/catalog/gateway-services/", get(list_gateway_services))
        .route("/v1/catalog/node/", get(get_node))
        .route("/v1/catalog/node-services/", get(list_node_services))
}

/// Registers a node, and optionally a service and checks.
async fn catalog_register(api: Api, call: ApiCall, body: Body) -> Result<Response, ApiError> {
    let body = read_json_body_bytes(body).await?;
    let routed = registration::parse_registration(&body, &api.services.reader.load())?;
    propose_or_forward_catalog_write(&api, &call, routed, body).await
}

/// Deregisters a node, a service or a check.
async fn catalog_deregister(api: Api, call: ApiCall, body: Body) -> Result<Response, ApiError> {
    let body = read_json_body_bytes(body).await?;
    propose_or_forward_catalog_write(&api, &call, registration::parse_deregistration(&body)?, body)
        .await
}

async fn propose_or_forward_catalog_write(
    api: &Api,
    call: &ApiCall,
    routed: DatacenterCommand,
    body: Bytes,
) -> Result<Response, ApiError> {
    // Like Consul, use the datacenter from the body and ignore the one in the query string.
    if require_local_datacenter(&routed.datacenter, &api.options).is_err() {
        return forward_to_datacenter(api, call, &routed.datacenter, Method::PUT, body).await;
    }
    json(call.pretty, &api.propose(call, routed.command).await?)
}

/// Lists the datacenters: the local one first, then the others from nearest to farthest.
async fn list_datacenters(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let areas = api.datacenters();
    json(call.pretty, &areas.iter().map(|area| area.datacenter.folded()).collect::<Vec<_>>())
}

async fn list_nodes(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    let options = call.parse_catalog_read_options(&api.options)?;
    let selection = NodeSelection::new(&call);
    let filter = call.parse_filter(FilterSchema::NODE)?;
    let datacenter = api.options.datacenter.folded();
    let read_topics = BlockingQuery {
        topics: vec![Topic::Nodes],
        revision_of: |view: &View| view.table_revisions().nodes,
        scope: TopicScope::partial_if(selection.can_exclude_nodes() || filter.can_exclude_items()),
    };
    respond_json(&api, &call, options, read_topics, |view| {
        let visible = view.nodes().filter(|entry| call.can_see_node(&entry.node.name));
        let selected = visible.filter(|entry| selection.matches(&entry.node));
        let selected = near::sort_by_rtt(&api, &call, selected, |entry| &entry.node.name);
        let nodes =
            selected.iter().map(|entry| translate::translate_node_address(&call, &entry.node));
        let nodes: Vec<_> = nodes.collect();
        let output = nodes.iter().map(|node| NodeJson::new(node, datacenter));
        call.serialize_body(&filter.retain_matching(output)?)
    })
    .await
}

/// Lists all service names, each with the union of its instances' tags. `?filter` is evaluated
/// against the instances.
async fn list_services(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    let options = call.parse_catalog_read_options(&api.options)?;
    let selection = NodeSelection::new(&call);
    let filter = call.parse_filter(FilterSchema::CATALOG_SERVICE)?;
    let datacenter = api.options.datacenter.folded();
    // A filter can match on node fields, so a filtered blocking query must also wake up when a node
    // changes.
    let is_filtered = selection.can_exclude_nodes() || filter.can_exclude_items();
    let mut topics = vec![Topic::Services];
    topics.extend(is_filtered.then_some(Topic::Nodes));
    let read_topics = BlockingQuery {
        topics,
        revision_of: |view: &View| {
            let tables = view.table_revisions();
            if is_filtered { tables.services.max(tables.nodes) } else { tables.services }
        },
        scope: TopicScope::Partial,
    };
    // The response shows names and tags without `node:read`. Every other field of an instance needs
    // that permission, even in a filter.
    let needs_node_access =
        selection.can_exclude_nodes() || !filter.reads_only(&["ServiceName", "ServiceTags"]);
    let is_selected = |instance: &Instance| {
        (!needs_node_access || call.can_see_node(&instance.node.name))
            && selection.matches(&instance.node)
    };
    let source = |view: &View| {
        let visible = view.services().filter(|entry| call.can_see_service(&entry.name));
        let instances = visible.flat_map(|entry| entry.instances.values());
        fingerprint(instances.filter(|it| is_selected(it)).map(|it| it.service.modify_revision))
    };
    let render = |view: &View| {
        let mut services: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for entry in view.services().filter(|entry| call.can_see_service(&entry.name)) {
            for instance in entry.instances.values().filter(|it| is_selected(it)) {
                if filter.matches(&CatalogServiceJson::new(instance, datacenter))? {
                    let tags = services.entry(entry.name.as_str()).or_default();
                    tags.extend(instance.service.tags.iter().map(Tag::as_str));
                }
            }
        }
        call.serialize_body(&services)
    };
    ListRead::new(&api, &call, &read_topics, &render).with_source(&source).respond(options).await
}

/// Lists the instances of a service, regardless of their health.
async fn list_service_instances(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    let options = call.parse_catalog_read_options(&api.options)?;
    let selection = InstanceSelection::new(&call);
    let target = service_from_path(&call)?;
    let _read = call.begin_service_read(&api, &target.folded, &options);
    let filter = call.parse_filter(FilterSchema::CATALOG_SERVICE)?;
    let datacenter = api.options.datacenter.folded();
    let found = api.services.reader.load().service(&target.folded).cloned();
    count_service_lookup("catalog", &target.folded, found.as_ref(), &call);
    // A check update also advances the service's index, but this response has no checks, so a
    // blocking query must keep waiting.
    let read_topics = target.to_query(Catalog::service_blocking_query_index, TopicScope::Partial);
    let source = |view: &View| {
        let instances =
            target.find_service(view, &call).into_iter().flat_map(|entry| entry.instances.values());
        fingerprint(instances.map(|it| it.service.modify_revision))
    };
    let render = |view: &View| {
        let selected = selection.select_instances(&call, target.find_service(view, &call));
        let selected = near::sort_by_rtt(&api, &call, selected, |instance| &instance.node.name);
        let mut buffer = Vec::new();
        let translated = translate::translate_instance_addresses(&call, selected, &mut buffer);
        let output =
            translated.iter().map(|instance| CatalogServiceJson::new(instance, datacenter));
        call.serialize_body(&filter.retain_matching(output)?)
    };
    ListRead::new(&api, &call, &read_topics, &render).with_source(&source).respond(options).await
}

/// Returns an empty list, because lictor has no service mesh.
async fn list_connect_instances(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    respond_with_empty_mesh_list(&api, &call, FilterSchema::CATALOG_SERVICE).await
}

/// Returns an empty list, because lictor has no mesh gateways.
async fn list_gateway_services(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    respond_with_empty_mesh_list(&api, &call, FilterSchema::CATALOG_SERVICE).await
}

/// Validates a request for the service mesh (Connect) instances of a service, and responds with an
/// empty list.
pub(crate) async fn respond_with_empty_mesh_list(
    api: &Api,
    call: &SharedCall,
    schema: FilterSchema,
) -> Result<Response, ApiError> {
    let options = call.parse_catalog_read_options(&api.options)?;
    let target = service_from_path(call)?;
    call.parse_filter(schema)?;
    let read_topics = target.to_query(Catalog::service_blocking_query_index, TopicScope::Partial);
    respond_json(api, call, options, read_topics, |_| call.serialize_body::<[u8; 0]>(&[])).await
}

/// Returns a node and its services keyed by ID, or `null` if the node is unknown.
async fn get_node(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    let datacenter = api.options.datacenter.folded();
    respond_with_node(&api, &call, |node| {
        let output = node.map(|(node, services)| NodeServicesJson::new(node, services, datacenter));
        call.serialize_body(&output)
    })
    .await
}

/// Returns a node and a list of its services.
async fn list_node_services(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    let datacenter = api.options.datacenter.folded();
    respond_with_node(&api, &call, |node| {
        call.serialize_body(&NodeServiceListJson::new(node, datacenter))
    })
    .await
}

/// Responds with a node and those of its services that pass the ACL check and `?filter`.
async fn respond_with_node(
    api: &Api,
    call: &SharedCall,
    build_body: impl Fn(Option<(&Node, Vec<ServiceJson<'_>>)>) -> Result<Vec<u8>, ApiError> + Sync,
) -> Result<Response, ApiError> {
    let options = call.parse_catalog_read_options(&api.options)?;
    let target = node_from_path(call, |text| resolve_node_name(api, text))?;
    let filter = call.parse_filter(FilterSchema::SERVICE)?;
    // A check update also advances the node's index, but this response has no checks, so a
    // blocking query must keep waiting.
    let read_topics = target.to_query(Catalog::node_revision, TopicScope::Partial);
    respond_json(api, call, options, read_topics, |view| {
        let Some(entry) = target.find_node(view, call) else { return build_body(None) };
        let services = entry.services.values();
        let visible = services.filter(|service| call.can_see_service(&service.name));
        let output = visible.map(|service| ServiceJson::new(service));
        build_body(Some((
            &translate::translate_node_address(call, &entry.node),
            filter.retain_matching(output)?,
        )))
    })
    .await
}

/// Resolves a node UUID to the node's name, because lookups and blocking queries use names. Any
/// other string is returned unchanged.
fn resolve_node_name(api: &Api, text: String) -> String {
    let view = api.services.reader.load();
    let target = view.node_by_id(&text).map(|entry| entry.node.name.as_str().to_owned());
    target.unwrap_or(text)
}
