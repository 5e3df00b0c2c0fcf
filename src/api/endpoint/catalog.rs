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
use crate::answer::{json, translate};
use crate::fault::Fault;
use crate::json::node::{NodeJson, NodeServiceListJson, NodeServicesJson};
use crate::json::registration::{self, Addressed};
use crate::json::service::{CatalogServiceJson, ServiceJson};
use crate::meter::count_lookup;
use crate::read::blocking::{ReadTopics, TopicScope, respond};
use crate::read::find::{named_node, named_service};
use crate::read::near;
use crate::relay::send_on;
use crate::request::body::read_json;
use crate::request::call::{Call, check_datacenter};
use crate::request::filter::Shape;
use crate::request::select::{InstanceSelection, NodeSelection};
use crate::request::vet::vet_catalog;
use crate::router::{Routes, get, put};

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/catalog/register", put(register))
        .route("/v1/catalog/deregister", put(deregister))
        .route("/v1/catalog/datacenters", get(datacenters))
        .route("/v1/catalog/nodes", get(nodes))
        .route("/v1/catalog/services", get(services))
        .route("/v1/catalog/service/", get(service))
        .route("/v1/catalog/connect/", get(connect))
        .route("/v1/catalog/gateway-services/", get(gateway_services))
        .route("/v1/catalog/node/", get(node))
        .route("/v1/catalog/node-services/", get(node_services))
}

/// Puts a node, a service and checks in place.
async fn register(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    let body = read_json(body).await?;
    propose(&api, &call, registration::register(&body)?, body).await
}

/// Takes a node, a service or a check away.
async fn deregister(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    let body = read_json(body).await?;
    propose(&api, &call, registration::deregister(&body)?, body).await
}

async fn propose(
    api: &Api,
    call: &Call,
    addressed: Addressed,
    body: Bytes,
) -> Result<Response, Fault> {
    // What the query string says of it, Consul leaves alone here.
    if check_datacenter(&addressed.datacenter, &api.options).is_err() {
        return send_on(api, call, &addressed.datacenter, Method::PUT, body).await;
    }
    vet_catalog(&call.acl, &api.services.reader.load(), &addressed.command)?;
    json(call.pretty, &api.propose(call, addressed.command).await?)
}

/// The datacenters: this one, then the nearest.
async fn datacenters(api: Api, call: Call) -> Result<Response, Fault> {
    let areas = api.datacenters();
    json(call.pretty, &areas.iter().map(|area| area.datacenter.folded()).collect::<Vec<_>>())
}

async fn nodes(api: Api, call: Call) -> Result<Response, Fault> {
    let options = call.discovery_options(&api.options)?;
    let selection = NodeSelection::new(&call);
    let filter = call.filter(Shape::NODE)?;
    let datacenter = api.options.datacenter.folded();
    let subject = ReadTopics {
        topics: vec![Topic::Nodes],
        revision_of: |view: &View| view.tables().nodes,
        scope: TopicScope::part_if(selection.is_stated() || filter.is_stated()),
    };
    respond(&api, &call, options, subject, |view| {
        let selected = view.nodes().filter(|entry| selection.admits(&entry.node));
        let selected = selected.filter(|entry| call.shows_node(&entry.node.name));
        let selected = near::in_order(&api, &call, selected, |entry| &entry.node.name);
        let nodes = selected.iter().map(|entry| translate::node(&call, &entry.node));
        let nodes: Vec<_> = nodes.collect();
        let shown = nodes.iter().map(|node| NodeJson::new(node, datacenter));
        call.body(&filter.keep(shown)?)
    })
    .await
}

/// All service names with the tags that any of their instances carries. A filter is about the instances.
async fn services(api: Api, call: Call) -> Result<Response, Fault> {
    let options = call.discovery_options(&api.options)?;
    let selection = NodeSelection::new(&call);
    let filter = call.filter(Shape::CATALOG_SERVICE)?;
    let datacenter = api.options.datacenter.folded();
    // A filter may be about the nodes too.
    let is_narrow = selection.is_stated() || filter.is_stated();
    let mut topics = vec![Topic::Services];
    topics.extend(is_narrow.then_some(Topic::Nodes));
    let subject = ReadTopics {
        topics,
        revision_of: |view: &View| {
            let tables = view.tables();
            if is_narrow { tables.services.max(tables.nodes) } else { tables.services }
        },
        // Names and tags are a small part of services.
        scope: TopicScope::Part,
    };
    respond(&api, &call, options, subject, |view| {
        let mut services: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for entry in view.services().filter(|entry| call.shows_service(&entry.name)) {
            for instance in entry.instances.values().filter(|i| selection.admits(&i.node)) {
                if filter.admits(&CatalogServiceJson::new(instance, datacenter))? {
                    let tags = services.entry(entry.name.as_str()).or_default();
                    tags.extend(instance.service.tags.iter().map(Tag::as_str));
                }
            }
        }
        call.body(&services)
    })
    .await
}

/// The instances of a service, whatever their health.
async fn service(api: Api, call: Call) -> Result<Response, Fault> {
    let options = call.discovery_options(&api.options)?;
    let selection = InstanceSelection::new(&call);
    let named = named_service(&call)?;
    let filter = call.filter(Shape::CATALOG_SERVICE)?;
    let datacenter = api.options.datacenter.folded();
    let found = api.services.reader.load().service(&named.folded).cloned();
    count_lookup("catalog", &named.folded, found.as_ref(), &call);
    let subject = ReadTopics {
        topics: named.topics.clone(),
        revision_of: |view: &View| view.service_index(&named.folded),
        // Checks change a service, and are not shown.
        scope: TopicScope::Part,
    };
    respond(&api, &call, options, subject, |view| {
        let selected = selection.of(&call, named.service(view, &call));
        let selected = near::in_order(&api, &call, selected, |instance| &instance.node.name);
        let mut room = Vec::new();
        let told = translate::instances(&call, selected, &mut room);
        let shown = told.iter().map(|instance| CatalogServiceJson::new(instance, datacenter));
        call.body(&filter.keep(shown)?)
    })
    .await
}

/// The mesh's instances of a service: none.
async fn connect(api: Api, call: Call) -> Result<Response, Fault> {
    no_mesh(&api, &call, Shape::CATALOG_SERVICE).await
}

/// The services behind a gateway of the mesh: none.
async fn gateway_services(api: Api, call: Call) -> Result<Response, Fault> {
    no_mesh(&api, &call, Shape::CATALOG_SERVICE).await
}

/// The empty list that stands where the mesh's instances of a service would.
pub(crate) async fn no_mesh(api: &Api, call: &Call, shape: Shape) -> Result<Response, Fault> {
    let options = call.discovery_options(&api.options)?;
    let named = named_service(call)?;
    call.filter(shape)?;
    let subject = ReadTopics {
        topics: named.topics.clone(),
        revision_of: |view: &View| view.service_index(&named.folded),
        scope: TopicScope::Part,
    };
    respond(api, call, options, subject, |_| call.body::<[u8; 0]>(&[])).await
}

/// A node and its services by id; `null` for an unknown one.
async fn node(api: Api, call: Call) -> Result<Response, Fault> {
    let datacenter = api.options.datacenter.folded();
    node_with_services(&api, &call, |node| {
        let shown = node.map(|(node, services)| NodeServicesJson::new(node, services, datacenter));
        call.body(&shown)
    })
    .await
}

/// A node and its services in a list.
async fn node_services(api: Api, call: Call) -> Result<Response, Fault> {
    let datacenter = api.options.datacenter.folded();
    node_with_services(&api, &call, |node| call.body(&NodeServiceListJson::new(node, datacenter)))
        .await
}

/// Answers with a node and those of its services that stay.
async fn node_with_services(
    api: &Api,
    call: &Call,
    body_of: impl Fn(Option<(&Node, Vec<ServiceJson<'_>>)>) -> Result<Vec<u8>, Fault>,
) -> Result<Response, Fault> {
    let options = call.discovery_options(&api.options)?;
    let named = named_node(call, |text| node_name(api, text))?;
    let filter = call.filter(Shape::SERVICE)?;
    let subject = ReadTopics {
        topics: named.topics.clone(),
        revision_of: |view: &View| view.node_revision(&named.folded),
        // Checks change a node, and are not shown.
        scope: TopicScope::Part,
    };
    respond(api, call, options, subject, |view| {
        let Some(entry) = named.node(view, call) else { return body_of(None) };
        let services = entry.services.values();
        let seen = services.filter(|service| call.shows_service(&service.name));
        let shown = seen.map(|service| ServiceJson::new(service));
        body_of(Some((&translate::node(call, &entry.node), filter.keep(shown)?)))
    })
    .await
}

/// The name of a node that may be called by its UUID: an answer is looked up and waited for by name.
fn node_name(api: &Api, text: String) -> String {
    let view = api.services.reader.load();
    let named = view.node_by_id(&text).map(|entry| entry.node.name.as_str().to_owned());
    named.unwrap_or(text)
}
