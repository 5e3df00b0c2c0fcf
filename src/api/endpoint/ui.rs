//! `/v1/internal/ui/*`: what a web interface shows on its first pages, each in one answer.

use axum::http::StatusCode;
use axum::response::Response;
use lictor_base::model::name::ServiceName;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::state::NodeEntry;

use crate::Api;
use crate::answer::{filter_headers, json_bytes, json_with, list, not_found};
use crate::endpoint::catalog::no_mesh;
use crate::fault::Fault;
use crate::json::overview::OverviewJson;
use crate::json::service::InstanceJson;
use crate::json::ui::{NodeDumpJson, NodeSummaryJson, ServiceSummaryJson, TopologyJson};
use crate::read::blocking::{ReadTopics, TopicScope, read, read_part};
use crate::read::find::named_node;
use crate::request::call::Call;
use crate::request::filter::Shape;
use crate::request::guard::permit;
use crate::router::{Routes, get};

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/internal/ui/overview", get(overview))
        .route("/v1/internal/ui/node-list", get(node_list))
        .route("/v1/internal/ui/nodes", get(nodes))
        .route("/v1/internal/ui/node/", get(node))
        .route("/v1/internal/ui/services", get(services))
        .route("/v1/internal/ui/service-topology/", get(topology))
        .route("/v1/internal/ui/gateway-services-nodes/", get(gateway_services))
}

/// How much there is, and what needs attention most. Consul has no such endpoint.
async fn overview(api: Api, call: Call) -> Result<Response, Fault> {
    respond_of_all(&api, &call, TopicScope::Summary, |view| {
        let mut overview = OverviewJson::default();
        for entry in view.nodes().filter(|entry| call.shows_node(&entry.node.name)) {
            overview.add_node(entry);
        }
        for entry in view.services() {
            let shown = entry.instances.values().filter(|instance| call.shows_instance(instance));
            overview.add_service(&entry.name, shown.map(AsRef::as_ref));
        }
        call.body(&overview.finish())
    })
    .await
}

/// All nodes, each with the numbers of its services and checks. Consul has no such endpoint.
async fn node_list(api: Api, call: Call) -> Result<Response, Fault> {
    respond_of_all(&api, &call, TopicScope::Summary, |view| {
        let nodes = view.nodes().filter(|entry| call.shows_node(&entry.node.name));
        let summaries = nodes.map(|entry| {
            let services = entry.services.values().filter(|it| call.shows_service(&it.name));
            let checks = entry.checks.values().filter(|check| call.shows_check(check));
            NodeSummaryJson::new(&entry.node, services.count(), checks)
        });
        call.body(&summaries.collect::<Vec<_>>())
    })
    .await
}

/// All nodes, with their services and checks.
async fn nodes(api: Api, call: Call) -> Result<Response, Fault> {
    let filter = call.filter(Shape::NODE_DUMP)?;
    let scope = if filter.is_stated() { TopicScope::Summary } else { TopicScope::Whole };
    respond_of_all(&api, &call, scope, |view| {
        let nodes = view.nodes().filter(|entry| call.shows_node(&entry.node.name));
        call.body(&filter.keep(nodes.map(|entry| dump(&call, entry)))?)
    })
    .await
}

/// One node, with its services and checks.
async fn node(api: Api, call: Call) -> Result<Response, Fault> {
    let named = named_node(&call, |name| name)?;
    let options = call.read_options(&api.options)?;
    let topics = named.topics.clone();
    let (view, index) =
        read(&api, options, topics, |view| view.node_revision(&named.folded)).await?;
    match named.node(&view, &call) {
        Some(entry) => {
            // What was left out is known only now.
            let dump = dump(&call, entry);
            json_with(call.pretty, StatusCode::OK, index.headers(&call), &dump)
        }
        None => Ok(not_found(filter_headers(&call))),
    }
}

/// All services, each with what its instances and their checks add up to.
async fn services(api: Api, call: Call) -> Result<Response, Fault> {
    let filter = call.filter(Shape::INSTANCE)?;
    let datacenter = api.options.datacenter.folded();
    // What a check says in detail is not shown.
    respond_of_all(&api, &call, TopicScope::Summary, |view| {
        let mut summaries = Vec::new();
        for entry in view.services().filter(|entry| call.shows_service(&entry.name)) {
            let shown = entry.instances.values().filter(|instance| call.shows_instance(instance));
            let mut kept = Vec::with_capacity(entry.instances.len());
            for instance in shown {
                if filter.admits(&InstanceJson::new(instance, datacenter))? {
                    kept.push(&**instance);
                }
            }
            summaries.extend(ServiceSummaryJson::new(&entry.name, kept.into_iter()));
        }
        call.body(&summaries)
    })
    .await
}

/// What a service is connected with: nothing, without a mesh.
async fn topology(_: Api, call: Call) -> Result<Response, Fault> {
    let name = call.named("Missing service name")?;
    permit(ServiceName::new(&name).is_ok_and(|name| call.acl.can_read_service(&name)))?;
    list(&call, &TopologyJson::default())
}

/// The services behind a gateway of the mesh: none.
async fn gateway_services(api: Api, call: Call) -> Result<Response, Fault> {
    call.named("Missing gateway name")?;
    no_mesh(&api, &call, Shape::CATALOG_SERVICE).await
}

/// Answers with JSON that is made of nodes, services and checks. Consul does not say here how fresh it is.
async fn respond_of_all(
    api: &Api,
    call: &Call,
    scope: TopicScope,
    body_of: impl Fn(&View) -> Result<Vec<u8>, Fault>,
) -> Result<Response, Fault> {
    let options = call.read_options(&api.options)?;
    let revision_of = |view: &View| {
        let tables = view.tables();
        tables.nodes.max(tables.services).max(tables.checks)
    };
    let topics = vec![Topic::Nodes, Topic::Services, Topic::Checks];
    let subject = ReadTopics { topics, revision_of, scope };
    let (view, index) = read_part(api, options, subject, &body_of).await?;
    let body = body_of(&view)?;
    Ok(json_bytes(index.headers(call), body))
}

/// What the caller may see of a node.
fn dump<'a>(call: &Call, entry: &'a NodeEntry) -> NodeDumpJson<'a> {
    let services = entry.services.values().filter(|service| call.shows_service(&service.name));
    let checks = entry.checks.values().filter(|check| call.shows_check(check));
    NodeDumpJson::new(&entry.node, services.map(|s| &**s), checks.map(|c| &**c))
}
