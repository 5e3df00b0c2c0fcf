//! Handles `/v1/status/*`, which reports the Raft leader and peers.

use axum::response::Response;

use crate::Api;
use crate::error::ApiError;
use crate::request::call::ApiCall;
use crate::request::rate::RateClass::Exempt;
use crate::response::json;
use crate::router::{Routes, get};

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/status/leader", get(get_leader).rate(Exempt))
        .route("/v1/status/peers", get(list_peers).rate(Exempt))
}

/// Returns the leader's RPC address, or an empty string if there is no leader.
async fn get_leader(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.parse_read_options(&api.options)?;
    let leader = api.services.proposer.cluster_status().leader_address();
    json(call.pretty, &leader.map_or_default(|address| address.to_string()))
}

/// Returns the RPC addresses of all Raft peers.
async fn list_peers(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.parse_read_options(&api.options)?;
    let peers = api.services.proposer.cluster_status().peers;
    json(call.pretty, &peers.iter().map(|peer| peer.address.to_string()).collect::<Vec<_>>())
}
