//! Every path of the API, and who answers there.

use std::sync::Arc;

use axum::response::{IntoResponse as _, Response};

use crate::api::endpoint::acl::Verifiers;
use crate::api::endpoint::{
    acl, agent, catalog, coordinate, dns, event, health, kv, mesh, metrics, operator, query,
    session, snapshot, status, txn, ui,
};
use crate::api::fault::Fault;
use crate::api::request::call::Call;
use crate::api::router::{Router, Routes, delete, get, post, put};
use crate::api::{Api, ApiOptions, ApiParts, Services};

pub fn router(options: ApiOptions, services: Services) -> Router {
    let api = Api(Arc::new(ApiParts {
        options,
        services,
        gate: snapshot::Gate::default(),
        verifiers: Verifiers::default(),
    }));
    let routes = Routes::default()
        .route("/", get(front).head(front))
        .route("/v1/status/leader", get(status::leader))
        .route("/v1/status/peers", get(status::peers))
        .route("/v1/dns/explain", get(dns::explain))
        .merge(catalog_routes())
        .merge(health_routes())
        .merge(coordinate::routes())
        .merge(event::routes())
        .route("/v1/kv/", get(kv::get).put(kv::put).delete(kv::delete))
        .merge(session::routes())
        .route("/v1/txn", put(txn::transact))
        .merge(query::routes())
        .merge(agent_routes())
        .merge(acl::routes())
        .merge(ui::routes())
        .merge(mesh::routes())
        .merge(operator_routes());
    Router::new(api, routes)
}

fn catalog_routes() -> Routes {
    Routes::default()
        .route("/v1/catalog/register", put(catalog::register))
        .route("/v1/catalog/deregister", put(catalog::deregister))
        .route("/v1/catalog/datacenters", get(catalog::datacenters))
        .route("/v1/catalog/nodes", get(catalog::nodes))
        .route("/v1/catalog/services", get(catalog::services))
        .route("/v1/catalog/service/", get(catalog::service))
        .route("/v1/catalog/connect/", get(catalog::connect))
        .route("/v1/catalog/gateway-services/", get(catalog::gateway_services))
        .route("/v1/catalog/node/", get(catalog::node))
        .route("/v1/catalog/node-services/", get(catalog::node_services))
}

fn health_routes() -> Routes {
    Routes::default()
        .route("/v1/health/node/", get(health::node))
        .route("/v1/health/checks/", get(health::checks))
        .route("/v1/health/service/", get(health::service))
        .route("/v1/health/state/", get(health::state))
        .route("/v1/health/connect/", get(health::connect))
        .route("/v1/health/ingress/", get(health::ingress))
}

fn agent_routes() -> Routes {
    Routes::default()
        .route("/v1/agent/self", get(agent::own))
        .route("/v1/agent/members", get(agent::members))
        .route("/v1/agent/maintenance", put(agent::maintenance))
        .route("/v1/agent/reload", put(agent::reload))
        .route("/v1/agent/leave", put(agent::leave))
        .route("/v1/agent/host", get(agent::host))
        .route("/v1/agent/version", get(agent::version))
        .route("/v1/agent/monitor", get(agent::monitor::monitor))
        .route("/v1/agent/metrics", get(metrics::metrics))
        .route("/v1/agent/join/", put(agent::join))
        .route("/v1/agent/force-leave/", put(agent::force_leave))
        .route("/v1/agent/services", get(agent::services::list))
        .route("/v1/agent/service/register", put(agent::services::register))
        .route("/v1/agent/service/deregister/", put(agent::services::deregister))
        .route("/v1/agent/service/maintenance/", put(agent::services::maintenance))
        .route("/v1/agent/service/", get(agent::services::one))
        .route("/v1/agent/checks", get(agent::checks::list))
        .route("/v1/agent/check/register", put(agent::checks::register))
        .route("/v1/agent/check/deregister/", put(agent::checks::deregister))
        .route("/v1/agent/check/pass/", put(agent::checks::pass))
        .route("/v1/agent/check/warn/", put(agent::checks::warn))
        .route("/v1/agent/check/fail/", put(agent::checks::fail))
        .route("/v1/agent/check/update/", put(agent::checks::update))
        .route("/v1/agent/health/service/name/", get(agent::health::by_name))
        .route("/v1/agent/health/service/id/", get(agent::health::by_id))
}

fn operator_routes() -> Routes {
    let (install, choose) = (operator::keyring::install, operator::keyring::choose);
    let keyring = get(operator::keyring::list).post(install).put(choose);
    let keyring = keyring.delete(operator::keyring::remove);
    let autopilot = get(operator::autopilot::settings).put(operator::autopilot::set);
    let transfer = operator::raft::transfer_leader;
    Routes::default()
        .route("/v1/snapshot", get(snapshot::save).put(snapshot::restore))
        .route("/v1/operator/raft/configuration", get(operator::raft::configuration))
        .route("/v1/operator/raft/peer", delete(operator::raft::remove_peer))
        .route("/v1/operator/raft/transfer-leader", post(transfer).put(transfer))
        .route("/v1/operator/autopilot/configuration", autopilot)
        .route("/v1/operator/autopilot/health", get(operator::autopilot::health))
        .route("/v1/operator/autopilot/state", get(operator::autopilot::state))
        .route("/v1/operator/usage", get(operator::usage))
        .route("/v1/operator/keyring", keyring)
}

/// Says who answers, to people who look with a browser.
async fn front(_: Api, _: Call) -> Result<Response, Fault> {
    let version = env!("CARGO_PKG_VERSION");
    let text = format!("lictor {version}: the HTTP API is below /v1/; there is no web interface\n");
    Ok(text.into_response())
}
