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
use crate::error::ApiError;
use crate::json::EmptyObject;
use crate::read::blocking::read_view;
use crate::request::call::ApiCall;
use crate::response::{json, json_with_headers};
use crate::router::{Routes, get, post, put};

/// The routes, with the methods that they have in Consul.
pub(crate) fn routes() -> Routes {
    let intention = get(intention_not_found).put(connect_disabled).delete(intention_not_found);
    Routes::default()
        .route("/v1/agent/connect/ca/roots", get(connect_disabled))
        .route("/v1/agent/connect/ca/leaf/", get(connect_disabled))
        .route("/v1/agent/connect/authorize", post(connect_disabled))
        .route("/v1/connect/ca/roots", get(connect_disabled))
        .route("/v1/connect/ca/configuration", get(connect_disabled).put(connect_disabled))
        .route("/v1/connect/intentions", get(empty_list).post(connect_disabled))
        .route("/v1/connect/intentions/match", get(match_intentions))
        .route("/v1/connect/intentions/check", get(connect_disabled))
        .route("/v1/connect/intentions/", intention)
        .route("/v1/config", put(connect_disabled))
        .route("/v1/config/", get(get_config_entries).delete(delete_config_entry))
        .route("/v1/discovery-chain/", get(connect_disabled).post(connect_disabled))
        .route("/v1/internal/federation-states", get(empty_list))
        .route("/v1/internal/federation-states/mesh-gateways", get(list_mesh_gateways))
}

/// What needs a mesh.
async fn connect_disabled(_: Api, _: ApiCall) -> Result<Response, ApiError> {
    Err(ApiError::Refused("Connect must be enabled in order to use this endpoint".to_owned()))
}

/// A list of what is never kept. Who waits for a change waits to the end.
async fn empty_list(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    respond_with_constant::<[u8; 0]>(&api, &call, &[]).await
}

/// The gateways by datacenter.
async fn list_mesh_gateways(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    respond_with_constant(&api, &call, &EmptyObject::default()).await
}

/// The intentions that match each of the names: none.
async fn match_intentions(_: Api, call: ApiCall) -> Result<Response, ApiError> {
    let names: BTreeMap<&str, Option<()>> =
        call.params.all("name").map(|name| (name, None)).collect();
    json(call.pretty, &names)
}

async fn intention_not_found(_: Api, _: ApiCall) -> Result<Response, ApiError> {
    Err(ApiError::NotFound("Intention not found".to_owned()))
}

/// The configuration entries of a kind, or one of them.
async fn get_config_entries(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let path = call.path_suffix()?;
    match path.split_once('/') {
        None => respond_with_constant::<[u8; 0]>(&api, &call, &[]).await,
        Some((kind, name)) => {
            let message = format!("Config entry not found for {kind:?} / {name:?}");
            Err(ApiError::NotFound(message))
        }
    }
}

/// One configuration entry is gone, as it always was.
async fn delete_config_entry(_: Api, call: ApiCall) -> Result<Response, ApiError> {
    json(call.pretty, &EmptyObject::default())
}

async fn respond_with_constant<T: Serialize>(
    api: &Api,
    call: &ApiCall,
    value: &T,
) -> Result<Response, ApiError> {
    let options = call.read_options(&api.options)?;
    let (_, index) = read_view(api, options, Vec::new(), |_| Revision(1)).await?;
    json_with_headers(call.pretty, StatusCode::OK, index.headers(call), value)
}
