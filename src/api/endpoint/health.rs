//! `/v1/health/*`: checks, and instances with what decides about them.

use axum::response::Response;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;

use crate::Api;
use crate::answer::translate;
use crate::endpoint::catalog::no_mesh;
use crate::fault::Fault;
use crate::json::check::CheckJson;
use crate::json::service::InstanceJson;
use crate::meter::count_lookup;
use crate::read::blocking::{ReadTopics, TopicScope, respond};
use crate::read::find::{named_node, named_service};
use crate::read::near;
use crate::request::call::Call;
use crate::request::filter::Shape;
use crate::request::select::{InstanceSelection, NodeSelection};
use crate::router::{Routes, get};

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/health/node/", get(node))
        .route("/v1/health/checks/", get(checks))
        .route("/v1/health/service/", get(service))
        .route("/v1/health/state/", get(state))
        .route("/v1/health/connect/", get(connect))
        .route("/v1/health/ingress/", get(ingress))
}

/// The checks of a node, those of its services included.
async fn node(api: Api, call: Call) -> Result<Response, Fault> {
    let options = call.discovery_options(&api.options)?;
    let named = named_node(&call, |name| name)?;
    let filter = call.filter(Shape::CHECK)?;
    let subject = ReadTopics {
        topics: named.topics.clone(),
        revision_of: |view: &View| view.node_checks_index(&named.folded),
        // Services change a node, and are not shown.
        scope: TopicScope::Part,
    };
    respond(&api, &call, options, subject, |view| {
        let entry = named.node(view, &call);
        let checks = entry.into_iter().flat_map(|entry| entry.checks.values());
        let checks = checks.filter(|check| call.shows_check(check));
        call.body(&filter.keep(checks.map(|check| CheckJson::new(check)))?)
    })
    .await
}

/// The checks of a service's instances, without those of their nodes.
async fn checks(api: Api, call: Call) -> Result<Response, Fault> {
    let options = call.discovery_options(&api.options)?;
    let selection = NodeSelection::new(&call);
    let named = named_service(&call)?;
    let filter = call.filter(Shape::CHECK)?;
    let subject = ReadTopics {
        topics: named.topics.clone(),
        revision_of: |view: &View| view.service_index(&named.folded),
        // Nodes and their checks change a service, and are not shown.
        scope: TopicScope::Part,
    };
    respond(&api, &call, options, subject, |view| {
        let entry = named.service(view, &call);
        let instances = entry.into_iter().flat_map(|entry| entry.instances.values());
        let selected = instances.filter(|instance| selection.admits(&instance.node));
        let checks = selected.flat_map(|instance| &instance.service_checks);
        let checks = checks.filter(|check| call.shows_check(check));
        let checks = near::in_order(&api, &call, checks, |check| &check.node);
        call.body(&filter.keep(checks.into_iter().map(|check| CheckJson::new(check)))?)
    })
    .await
}

/// The instances of a service with their node and checks.
async fn service(api: Api, call: Call) -> Result<Response, Fault> {
    let options = call.discovery_options(&api.options)?;
    let selection = InstanceSelection::with_health(&call)?;
    let named = named_service(&call)?;
    let filter = call.filter(Shape::INSTANCE)?;
    let datacenter = api.options.datacenter.folded();
    let found = api.services.reader.load().service(&named.folded).cloned();
    count_lookup("health", &named.folded, found.as_ref(), &call);
    let subject = ReadTopics {
        topics: named.topics.clone(),
        revision_of: |view: &View| view.service_index(&named.folded),
        scope: TopicScope::part_if(selection.is_stated() || filter.is_stated()),
    };
    respond(&api, &call, options, subject, |view| {
        let selected = selection.of(&call, named.service(view, &call));
        let selected = near::in_order(&api, &call, selected, |instance| &instance.node.name);
        let mut room = Vec::new();
        let told = translate::instances(&call, selected, &mut room);
        let shown = told.iter().map(|instance| InstanceJson::new(instance, datacenter));
        call.body(&filter.keep(shown)?)
    })
    .await
}

/// All checks that say a word.
async fn state(api: Api, call: Call) -> Result<Response, Fault> {
    let options = call.discovery_options(&api.options)?;
    let word = call.named("Missing check state")?;
    let selection = NodeSelection::new(&call);
    let filter = call.filter(Shape::CHECK)?;
    let subject = ReadTopics {
        topics: selection.topics(Topic::Checks),
        revision_of: |view: &View| selection.revision(view.tables().checks, view),
        scope: TopicScope::part_if(word != ANY || selection.is_stated() || filter.is_stated()),
    };
    respond(&api, &call, options, subject, |view| {
        let nodes = view.nodes().filter(|entry| selection.admits(&entry.node));
        let checks = nodes.flat_map(|entry| entry.checks.values());
        let selected = checks.filter(|check| word == ANY || word == check.status_str());
        let selected = selected.filter(|check| call.shows_check(check));
        let shown = near::in_order(&api, &call, selected, |check| &check.node);
        call.body(&filter.keep(shown.into_iter().map(|check| CheckJson::new(check)))?)
    })
    .await
}

/// The mesh's instances of a service: none.
async fn connect(api: Api, call: Call) -> Result<Response, Fault> {
    no_mesh(&api, &call, Shape::INSTANCE).await
}

/// The instances behind an ingress gateway: none.
async fn ingress(api: Api, call: Call) -> Result<Response, Fault> {
    no_mesh(&api, &call, Shape::INSTANCE).await
}

/// The state that every check has.
const ANY: &str = "any";
