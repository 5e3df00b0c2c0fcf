//! Handles `/v1/health/*`, which lists checks, and service instances together with their checks.

use axum::response::Response;
use lictor_base::model::check::Check;
use lictor_base::model::node::Node;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Catalog, View};

use crate::Api;
use crate::endpoint::catalog::respond_with_empty_mesh_list;
use crate::error::ApiError;
use crate::json::check::CheckJson;
use crate::json::service::InstanceJson;
use crate::read::list::{BlockingQuery, ListRead, TopicScope, fingerprint, respond_json};
use crate::read::near;
use crate::read::scan::SharedCall;
use crate::read::target::{node_from_path, service_from_path};
use crate::request::filter::FilterSchema;
use crate::request::selection::{InstanceSelection, NodeSelection};
use crate::response::translate;
use crate::router::{Routes, get};
use crate::telemetry::count_service_lookup;

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/health/node/", get(list_node_checks))
        .route("/v1/health/checks/", get(list_service_checks))
        .route("/v1/health/service/", get(list_service_health))
        .route("/v1/health/state/", get(list_checks_in_state))
        .route("/v1/health/connect/", get(list_connect_health))
        .route("/v1/health/ingress/", get(list_ingress_health))
}

/// Lists a node's checks, including those of its services.
async fn list_node_checks(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    let options = call.parse_catalog_read_options(&api.options)?;
    let target = node_from_path(&call, |name| name)?;
    let filter = call.parse_filter(FilterSchema::CHECK)?;
    // A service update also advances the node's index, but this response has only checks, so a
    // blocking query must keep waiting.
    let read_topics =
        target.to_query(Catalog::node_checks_blocking_query_index, TopicScope::Partial);
    respond_json(&api, &call, options, read_topics, |view| {
        let entry = target.find_node(view, &call);
        let checks = entry.into_iter().flat_map(|entry| entry.checks.values());
        let checks = checks.filter(|check| call.can_see_check(check));
        call.serialize_body(
            &filter.retain_matching(checks.map(|check| CheckJson::new(check, &call.acl)))?,
        )
    })
    .await
}

/// Lists the checks of a service's instances, excluding node checks.
async fn list_service_checks(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    let options = call.parse_catalog_read_options(&api.options)?;
    let selection = NodeSelection::new(&call);
    let target = service_from_path(&call)?;
    let _read = call.begin_service_read(&api, &target.folded, &options);
    let filter = call.parse_filter(FilterSchema::CHECK)?;
    // Changes to nodes and node checks also advance the service's index, but this response has
    // neither, so a blocking query must keep waiting.
    let read_topics = target.to_query(Catalog::service_blocking_query_index, TopicScope::Partial);
    respond_json(&api, &call, options, read_topics, |view| {
        let entry = target.find_service(view, &call);
        let instances = entry.into_iter().flat_map(|entry| entry.instances.values());
        let checks = instances.flat_map(|instance| {
            let is_selected = selection.matches(&instance.node);
            let visible = instance.service_checks.iter().filter(|check| call.can_see_check(check));
            visible.filter(move |_| is_selected)
        });
        let checks = near::sort_by_rtt(&api, &call, checks, |check| &check.node);
        call.serialize_body(
            &filter.retain_matching(
                checks.into_iter().map(|check| CheckJson::new(check, &call.acl)),
            )?,
        )
    })
    .await
}

/// Lists a service's instances, each with its node and checks.
async fn list_service_health(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    let options = call.parse_catalog_read_options(&api.options)?;
    let selection = InstanceSelection::from_health_params(&call)?;
    let target = service_from_path(&call)?;
    let _read = call.begin_service_read(&api, &target.folded, &options);
    let filter = call.parse_filter(FilterSchema::INSTANCE)?;
    let datacenter = api.options.datacenter.folded();
    let found = api.services.reader.load().service(&target.folded).cloned();
    count_service_lookup("health", &target.folded, found.as_ref(), &call);
    let read_topics = target.to_query(
        Catalog::service_blocking_query_index,
        TopicScope::partial_if(selection.can_exclude_instances() || filter.can_exclude_items()),
    );
    let source = |view: &View| (read_topics.revision_of)(view).0;
    let render = |view: &View| {
        let selected = selection.select_instances(&call, target.find_service(view, &call));
        let selected = near::sort_by_rtt(&api, &call, selected, |instance| &instance.node.name);
        let mut buffer = Vec::new();
        let translated = translate::translate_instance_addresses(&call, selected, &mut buffer);
        let items =
            translated.iter().map(|instance| InstanceJson::new(instance, datacenter, &call.acl));
        call.serialize_body(&filter.retain_matching(items)?)
    };
    let read = ListRead::new(&api, &call, &read_topics, &render);
    let read = if read_topics.scope == TopicScope::Full { read } else { read.with_source(&source) };
    read.respond(options).await
}

/// Lists all checks that have the status given in the path.
async fn list_checks_in_state(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    let options = call.parse_catalog_read_options(&api.options)?;
    let state = call.required_path_suffix("Missing check state")?;
    let selection = NodeSelection::new(&call);
    let filter = call.parse_filter(FilterSchema::CHECK)?;
    let status = Some(&*state).filter(|it| *it != ANY_STATE);
    let topics = match Topic::for_check_status(status) {
        Topic::Checks => [selection.topics_to_watch(Topic::Checks), vec![Topic::Services]].concat(),
        narrower => selection.topics_to_watch(narrower),
    };
    let read_topics = BlockingQuery {
        topics,
        revision_of: |view: &View| {
            let tables = view.table_revisions();
            selection.revision_with_node_meta_filter(tables.checks.max(tables.services), view)
        },
        scope: TopicScope::partial_if(
            status.is_some() || selection.can_exclude_nodes() || filter.can_exclude_items(),
        ),
    };
    let is_selected =
        |check: &Check, node: &Node| call.can_see_check(check) && selection.matches(node);
    // A gateway reads the instances of these checks, so it must also learn that one has moved.
    let source = |view: &View| {
        let checks = view.checks_with_status(status);
        let selected = checks.filter(|(entry, check)| is_selected(check, &entry.node));
        let versions = selected.map(|(entry, check)| {
            let service = check.service.as_ref().and_then(|it| entry.services.get(&it.id));
            (check.modify_revision, service.map(|it| it.modify_revision))
        });
        let tables = view.table_revisions();
        let is_full = read_topics.scope == TopicScope::Full;
        fingerprint(versions.chain(is_full.then_some((tables.checks.max(tables.restored), None))))
    };
    let render = |view: &View| {
        let checks = view.checks_with_status(status);
        let selected =
            checks.filter_map(|(entry, check)| is_selected(check, &entry.node).then_some(check));
        let items = near::sort_by_rtt(&api, &call, selected, |check| &check.node);
        call.serialize_body(
            &filter
                .retain_matching(items.into_iter().map(|check| CheckJson::new(check, &call.acl)))?,
        )
    };
    ListRead::new(&api, &call, &read_topics, &render).with_source(&source).respond(options).await
}

/// Returns an empty list, because lictor has no service mesh.
async fn list_connect_health(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    respond_with_empty_mesh_list(&api, &call, FilterSchema::INSTANCE).await
}

/// Returns an empty list, because lictor has no ingress gateways.
async fn list_ingress_health(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    respond_with_empty_mesh_list(&api, &call, FilterSchema::INSTANCE).await
}

/// The wildcard that matches checks of every status.
const ANY_STATE: &str = "any";
