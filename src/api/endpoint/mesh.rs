//! Provides stubs for the service mesh endpoints, since lictor has no service mesh.
//!
//! The stubs cover `/v1/connect/*`, `/v1/agent/connect/*`, `/v1/config*`, `/v1/discovery-chain/*`
//! and federation states. Lists are empty, so that tools that only browse keep working, and lookups
//! by name return 404. All other requests get the response of a Consul with Connect disabled.
//! Writes are rejected rather than silently discarded. Only the list of CA roots is real, if the
//! cluster has a CA: programs use it to verify the HTTPS ports of agents.
//!
//! Of the features that Consul 1.8.7 lacks, only the lists of peerings, of exported and imported
//! services and of feature gates have endpoints. They are empty too.

use std::collections::BTreeMap;

use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use lictor_base::model::number::Revision;
use lictor_base::tls::authority::roots_trusted_at;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use serde::Serialize;

use crate::Api;
use crate::error::ApiError;
use crate::json::EmptyObject;
use crate::json::ca_roots::CaRootsJson;
use crate::read::blocking::read_view;
use crate::request::call::ApiCall;
use crate::request::guard::deny_unless;
use crate::response::{json, json_with_headers};
use crate::router::{Routes, get, post, put};

/// Returns the mesh routes, with the same HTTP methods as in Consul.
pub(crate) fn routes() -> Routes {
    let intention = get(respond_intention_not_found)
        .put(reject_connect_request)
        .delete(respond_intention_not_found);
    Routes::default()
        .route("/v1/agent/connect/ca/roots", get(list_ca_roots))
        .route("/v1/agent/connect/ca/leaf/", get(reject_connect_request))
        .route("/v1/agent/connect/authorize", post(reject_connect_request))
        .route("/v1/connect/ca/roots", get(list_ca_roots))
        .route(
            "/v1/connect/ca/configuration",
            get(reject_connect_request).put(reject_connect_request),
        )
        .route("/v1/connect/intentions", get(respond_with_empty_list).post(reject_connect_request))
        .route("/v1/connect/intentions/match", get(match_intentions))
        .route("/v1/connect/intentions/check", get(reject_connect_request))
        .route("/v1/connect/intentions/", intention)
        .route("/v1/config", put(reject_connect_request))
        .route("/v1/config/", get(get_config_entries).delete(delete_config_entry))
        .route("/v1/discovery-chain/", get(reject_connect_request).post(reject_connect_request))
        .route("/v1/internal/federation-states", get(respond_with_empty_list))
        .route("/v1/internal/federation-states/mesh-gateways", get(list_mesh_gateways))
        .route("/v1/peerings", get(respond_with_empty_list))
        .route("/v1/exported-services", get(respond_with_empty_list))
        .route("/v1/imported-services", get(respond_with_empty_list))
        .route("/v1/operator/features", get(list_feature_gates))
}

/// Lists the trusted roots of the cluster CA. As in Consul, this needs no permission.
async fn list_ca_roots(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    if api.services.reader.load().pki().authority().is_none() {
        return reject_connect_request(api, call).await;
    }
    let is_pem = call.bool_param("pem")?;
    let options = call.parse_cacheable_read_options(&api.options)?;
    let trusted_roots = |view: &View| {
        let now = api.services.backend.now();
        view.pki().authority().map_or_default(|ca| roots_trusted_at(ca, now))
    };
    // The catalog stores no revision for the CA. This substitute rises with a rotation, which adds
    // at most one root, with the end of trust in a root, and with a restore.
    let revision_of = |view: &View| {
        let generation = view.pki().authority().map_or(0, |ca| ca.generation);
        let changes = (2 * generation).saturating_sub(trusted_roots(view).len() as u64);
        Revision(view.table_revisions().restored.0 + changes)
    };
    let (view, meta) = read_view(&api, options, vec![Topic::Pki], revision_of).await?;
    let roots = trusted_roots(&view);
    if is_pem {
        let content_type = [(header::CONTENT_TYPE, "application/pem-certificate-chain")];
        return Ok(
            (meta.headers_with_consistency(&call), content_type, roots.concat()).into_response()
        );
    }
    let roots = CaRootsJson::new(&roots, meta.revision)
        .ok_or_else(|| ApiError::Internal("cannot read the cluster CA".to_owned()))?;
    meta.json_response(&call, &roots)
}

async fn list_feature_gates(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    deny_unless(call.acl.can_read_operator())?;
    respond_with_empty_list(api, call).await
}

/// Rejects a request that needs the service mesh.
async fn reject_connect_request(_: Api, _: ApiCall) -> Result<Response, ApiError> {
    Err(ApiError::refused("Connect must be enabled in order to use this endpoint"))
}

/// Responds with a list that is always empty. A blocking query waits until its timeout.
async fn respond_with_empty_list(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    respond_json_with_constant_index::<[u8; 0]>(&api, &call, &[]).await
}

/// Responds with an empty map from datacenters to gateways.
async fn list_mesh_gateways(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    respond_json_with_constant_index(&api, &call, &EmptyObject::default()).await
}

/// Responds with `null` (no matching intentions) for each requested name.
async fn match_intentions(_: Api, call: ApiCall) -> Result<Response, ApiError> {
    let names: BTreeMap<&str, Option<()>> =
        call.params.all_values("name").map(|name| (name, None)).collect();
    json(call.pretty, &names)
}

async fn respond_intention_not_found(_: Api, _: ApiCall) -> Result<Response, ApiError> {
    Err(ApiError::NotFound("Intention not found".to_owned()))
}

/// Responds with an empty list for a kind of configuration entry, and with 404 for a single entry.
async fn get_config_entries(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let path = call.path_suffix()?;
    match path.split_once('/') {
        None => respond_json_with_constant_index::<[u8; 0]>(&api, &call, &[]).await,
        Some((kind, name)) => {
            let message = format!("Config entry not found for {kind:?} / {name:?}");
            Err(ApiError::NotFound(message))
        }
    }
}

/// Always succeeds, because no configuration entries exist.
async fn delete_config_entry(_: Api, call: ApiCall) -> Result<Response, ApiError> {
    json(call.pretty, &EmptyObject::default())
}

async fn respond_json_with_constant_index<T: Serialize>(
    api: &Api,
    call: &ApiCall,
    value: &T,
) -> Result<Response, ApiError> {
    let options = call.parse_read_options(&api.options)?;
    let (_, index) = read_view(api, options, Vec::new(), |_| Revision(1)).await?;
    json_with_headers(call.pretty, index.index_and_leader_headers(call), value)
}
