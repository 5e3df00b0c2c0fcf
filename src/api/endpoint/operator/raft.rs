//! Handles `/v1/operator/raft/*`, which lists the Raft servers, removes a server or transfers
//! leadership.

use axum::response::Response;
use lictor_state::cluster::PeerChange;
use serde::Serialize;

use crate::Api;
use crate::endpoint::operator::raft_servers_to_json;
use crate::error::ApiError;
use crate::json::operator::{RaftConfigurationJson, RaftServerJson};
use crate::read::blocking::wait_for_read_consistency;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::response::json;

pub(crate) async fn get_raft_configuration(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_read_operator().or_deny("operator:read", "")?;
    let options = call.parse_read_options(&api.options)?;
    wait_for_read_consistency(&api, options.freshness).await?;
    let cluster = api.services.proposer.cluster_status();
    let servers = raft_servers_to_json(&api, &cluster, &api.services.reader.load());
    json(call.pretty, &RaftConfigurationJson { servers, index: cluster.membership_index })
}

/// Removes the server given by `?id` or `?address` from the Raft configuration.
pub(crate) async fn remove_peer(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_write_operator().or_deny("operator:write", "")?;
    let bad_request = |message: &str| Err(ApiError::Invalid(format!("Bad request: {message}")));
    let id = call.params.non_empty_value("id");
    let address = call.params.non_empty_value("address");
    call.require_local_datacenter(&api.options)?;
    let (kind, value) = match (id, address) {
        (None, None) => {
            return bad_request(
                "Must specify either ?id with the server's ID or ?address with IP:port of peer to remove",
            );
        }
        (Some(_), Some(_)) => return bad_request("Must specify only one of ?id or ?address"),
        (Some(id), None) => ("id", id),
        (None, Some(address)) => ("address", address),
    };
    let missing =
        || ApiError::Refused(format!("{kind} {value:?} was not found in the Raft configuration"));
    let peer_id = find_peer_id(&api, |server| match kind {
        "id" => server.id == value,
        _ => server.address == value,
    });
    let change = PeerChange::Remove(peer_id.ok_or_else(missing)?);
    api.services.proposer.change_raft_peers(&call.principal, change).await?;
    Ok(crate::response::empty_ok_response())
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct LeaderTransferJson {
    /// Whether the transfer was initiated.
    success: bool,
}

/// Transfers leadership to another server, optionally selected by `?id`.
pub(crate) async fn transfer_leader(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_write_operator().or_deny("operator:write", "")?;
    call.require_local_datacenter(&api.options)?;
    let to = match call.params.non_empty_value("id") {
        None => None,
        Some(id) => {
            let missing =
                || ApiError::Refused(format!("id {id:?} was not found in the Raft configuration"));
            Some(find_peer_id(&api, |server| server.id == id).ok_or_else(missing)?)
        }
    };
    api.services.proposer.change_raft_peers(&call.principal, PeerChange::Lead(to)).await?;
    json(call.pretty, &LeaderTransferJson { success: true })
}

/// Returns the numeric Raft ID of the first server that matches `predicate`.
fn find_peer_id(api: &Api, predicate: impl Fn(&RaftServerJson) -> bool) -> Option<u64> {
    let cluster = api.services.proposer.cluster_status();
    let servers = raft_servers_to_json(api, &cluster, &api.services.reader.load());
    let position = servers.iter().position(predicate)?;
    cluster.peers.get(position).map(|peer| peer.id)
}
