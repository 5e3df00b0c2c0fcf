//! Joins the routes of all families of endpoints.

use std::sync::Arc;

use axum::response::{IntoResponse as _, Response};

use crate::api::endpoint::acl::Verifiers;
use crate::api::endpoint::{
    acl, agent, catalog, coordinate, dns, event, health, kv, mesh, metrics, operator, query,
    session, snapshot, status, txn, ui,
};
use crate::api::fault::Fault;
use crate::api::request::call::Call;
use crate::api::router::{Router, Routes, get};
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
        .merge(status::routes())
        .merge(dns::routes())
        .merge(catalog::routes())
        .merge(health::routes())
        .merge(coordinate::routes())
        .merge(event::routes())
        .merge(kv::routes())
        .merge(session::routes())
        .merge(txn::routes())
        .merge(query::routes())
        .merge(agent::routes())
        .merge(metrics::routes())
        .merge(acl::routes())
        .merge(ui::routes())
        .merge(mesh::routes())
        .merge(snapshot::routes())
        .merge(operator::routes());
    Router::new(api, routes)
}

/// Says who answers, to people who look with a browser.
async fn front(_: Api, _: Call) -> Result<Response, Fault> {
    let version = env!("CARGO_PKG_VERSION");
    let text = format!("lictor {version}: the HTTP API is below /v1/; there is no web interface\n");
    Ok(text.into_response())
}
