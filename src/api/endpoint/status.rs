//! `/v1/status/*`: who leads, and who votes.

use axum::response::Response;

use crate::Api;
use crate::answer::json;
use crate::fault::Fault;
use crate::request::call::Call;
use crate::router::{Routes, get};

pub(crate) fn routes() -> Routes {
    Routes::default().route("/v1/status/leader", get(leader)).route("/v1/status/peers", get(peers))
}

/// The leader's RPC address; empty without a leader.
async fn leader(api: Api, call: Call) -> Result<Response, Fault> {
    call.read_options(&api.options)?;
    let leader = api.services.propose.cluster_status().leader_address();
    json(call.pretty, &leader.map(|address| address.to_string()).unwrap_or_default())
}

/// The RPC addresses of all peers.
async fn peers(api: Api, call: Call) -> Result<Response, Fault> {
    call.read_options(&api.options)?;
    let peers = api.services.propose.cluster_status().peers;
    json(call.pretty, &peers.iter().map(|peer| peer.address.to_string()).collect::<Vec<_>>())
}
