//! `/v1/operator/*`: who agrees on the catalog, what the leader does with them by itself, how much there is.

pub(crate) mod raft;

pub(crate) mod autopilot;

mod usage;

pub(crate) mod keyring;

pub(crate) use self::usage::usage;

use lictor_state::catalog::View;
use lictor_state::cluster::{ClusterStatus, RaftPeer};

use crate::Api;
use crate::json::operator::ServerJson;
use crate::router::{Routes, delete, get, post};

pub(crate) fn routes() -> Routes {
    let (install, choose) = (keyring::install, keyring::choose);
    let keyring = get(keyring::list).post(install).put(choose);
    let keyring = keyring.delete(keyring::remove);
    let autopilot = get(autopilot::settings).put(autopilot::set);
    let transfer = raft::transfer_leader;
    Routes::default()
        .route("/v1/operator/raft/configuration", get(raft::configuration))
        .route("/v1/operator/raft/peer", delete(raft::remove_peer))
        .route("/v1/operator/raft/transfer-leader", post(transfer).put(transfer))
        .route("/v1/operator/autopilot/configuration", autopilot)
        .route("/v1/operator/autopilot/health", get(autopilot::health))
        .route("/v1/operator/autopilot/state", get(autopilot::state))
        .route("/v1/operator/usage", get(usage))
        .route("/v1/operator/keyring", keyring)
}

/// The servers, in the order of the cluster's own list.
pub(crate) fn servers(api: &Api, cluster: &ClusterStatus, view: &View) -> Vec<ServerJson> {
    let own = (&api.options.node, api.options.node_id.as_str());
    let server = |peer: &RaftPeer| ServerJson {
        id: peer.public_id(view, own),
        node: peer.node.as_str().to_owned(),
        address: peer.address.to_string(),
        leader: cluster.leader == Some(peer.id),
        protocol_version: RAFT_PROTOCOL,
        voter: peer.is_voter,
    };
    cluster.peers.iter().map(server).collect()
}

/// The version of Consul's protocol whose rules hold here: servers are known by ids.
const RAFT_PROTOCOL: &str = "3";
