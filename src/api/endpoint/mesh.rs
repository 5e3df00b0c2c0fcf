//! `/v1/connect/*`, `/v1/agent/connect/*`, `/v1/config*`, `/v1/discovery-chain/*`, federation: the service mesh,
//! which is not here.
//!
//! A list is empty, so that programs which only look around go on; one thing by its name is not found; all else
//! is answered as by a Consul without Connect. Nothing is taken that would not be kept. What Consul 1.8.7 has no
//! path for (peering, namespaces, partitions, exported services) has none here either.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::response::Response;
use lictor_base::model::number::Revision;
use serde::Serialize;

use crate::Api;
use crate::answer::{json, json_with};
use crate::fault::Fault;
use crate::json::Empty;
use crate::read::blocking::read;
use crate::request::call::Call;
use crate::router::{Routes, get, post, put};

/// The routes, with the methods that they have in Consul.
pub(crate) fn routes() -> Routes {
    let intention = get(no_intention).put(disabled).delete(no_intention);
    Routes::default()
        .route("/v1/agent/connect/ca/roots", get(disabled))
        .route("/v1/agent/connect/ca/leaf/", get(disabled))
        .route("/v1/agent/connect/authorize", post(disabled))
        .route("/v1/connect/ca/roots", get(disabled))
        .route("/v1/connect/ca/configuration", get(disabled).put(disabled))
        .route("/v1/connect/intentions", get(nothing).post(disabled))
        .route("/v1/connect/intentions/match", get(no_matches))
        .route("/v1/connect/intentions/check", get(disabled))
        .route("/v1/connect/intentions/", intention)
        .route("/v1/config", put(disabled))
        .route("/v1/config/", get(entries).delete(no_entry))
        .route("/v1/discovery-chain/", get(disabled).post(disabled))
        .route("/v1/internal/federation-states", get(nothing))
        .route("/v1/internal/federation-states/mesh-gateways", get(no_gateways))
}

/// What needs a mesh.
async fn disabled(_: Api, _: Call) -> Result<Response, Fault> {
    Err(Fault::Refused("Connect must be enabled in order to use this endpoint".to_owned()))
}

/// A list of what is never kept. Who waits for a change waits to the end.
async fn nothing(api: Api, call: Call) -> Result<Response, Fault> {
    answer_unchanging::<[u8; 0]>(&api, &call, &[]).await
}

/// The gateways by datacenter.
async fn no_gateways(api: Api, call: Call) -> Result<Response, Fault> {
    answer_unchanging(&api, &call, &Empty::default()).await
}

/// The intentions that match each of the names: none.
async fn no_matches(_: Api, call: Call) -> Result<Response, Fault> {
    let names: BTreeMap<&str, Option<()>> =
        call.params.all("name").map(|name| (name, None)).collect();
    json(call.pretty, &names)
}

async fn no_intention(_: Api, _: Call) -> Result<Response, Fault> {
    Err(Fault::NotFound("Intention not found".to_owned()))
}

/// The configuration entries of a kind, or one of them.
async fn entries(api: Api, call: Call) -> Result<Response, Fault> {
    let path = call.rest()?;
    match path.split_once('/') {
        None => answer_unchanging::<[u8; 0]>(&api, &call, &[]).await,
        Some((kind, name)) => {
            let text = format!("Config entry not found for {kind:?} / {name:?}");
            Err(Fault::NotFound(text))
        }
    }
}

/// One configuration entry is gone, as it always was.
async fn no_entry(_: Api, call: Call) -> Result<Response, Fault> {
    json(call.pretty, &Empty::default())
}

async fn answer_unchanging<T: Serialize>(
    api: &Api,
    call: &Call,
    value: &T,
) -> Result<Response, Fault> {
    let options = call.read_options(&api.options)?;
    let (_, index) = read(api, options, Vec::new(), |_| Revision(1)).await?;
    json_with(call.pretty, StatusCode::OK, index.headers(call), value)
}
