//! Handles `/v1/operator/*`: Raft membership, autopilot, the gossip keyring, enrolment and usage
//! counts.

pub(crate) mod raft;

pub(crate) mod autopilot;

mod usage;

pub(crate) mod keyring;

mod enrolment;

pub(crate) use self::usage::get_usage;

use lictor_state::catalog::View;
use lictor_state::cluster::{ClusterStatus, RaftPeer};

use crate::Api;
use crate::json::operator::RaftServerJson;
use crate::request::rate::RateClass::Exempt;
use crate::router::{Routes, delete, get, post};

pub(crate) fn routes() -> Routes {
    let (install, use_key) = (keyring::install_gossip_key, keyring::use_gossip_key);
    let keyring = get(keyring::list_gossip_keys).post(install).put(use_key);
    let keyring = keyring.delete(keyring::remove_gossip_key);
    let autopilot = get(autopilot::get_autopilot_config).put(autopilot::set_autopilot_config);
    let transfer = raft::transfer_leader;
    Routes::default()
        .route("/v1/operator/raft/configuration", get(raft::get_raft_configuration).rate(Exempt))
        .route("/v1/operator/raft/peer", delete(raft::remove_peer).rate(Exempt))
        .route("/v1/operator/raft/transfer-leader", post(transfer).put(transfer).rate(Exempt))
        .route("/v1/operator/autopilot/configuration", autopilot.rate(Exempt))
        .route("/v1/operator/autopilot/health", get(autopilot::get_autopilot_health).rate(Exempt))
        .route("/v1/operator/autopilot/state", get(autopilot::get_autopilot_state).rate(Exempt))
        .route("/v1/operator/usage", get(get_usage))
        .route("/v1/operator/keyring", keyring)
        .merge(enrolment::routes())
}

/// Returns the Raft servers in the same order as `cluster.peers`.
pub(crate) fn raft_servers_to_json(
    api: &Api,
    cluster: &ClusterStatus,
    view: &View,
) -> Vec<RaftServerJson> {
    let local = (&api.options.node, api.options.node_id.as_str());
    let server = |peer: &RaftPeer| RaftServerJson {
        id: peer.server_id_for_api(view, local),
        node: peer.node.as_str().to_owned(),
        address: peer.address.to_string(),
        leader: cluster.leader == Some(peer.id),
        protocol_version: RAFT_PROTOCOL,
        voter: peer.is_voter,
    };
    cluster.peers.iter().map(server).collect()
}

/// The Consul Raft protocol version to report. In version 3, as in lictor, servers are identified
/// by ID.
const RAFT_PROTOCOL: &str = "3";
