//! Handles `/v1/operator/*`: Raft membership, autopilot, the gossip keyring, enrolment and usage
//! counts.

pub(crate) mod raft;

pub(crate) mod autopilot;

mod usage;

pub(crate) mod keyring;

mod enrolment;

pub(crate) use self::usage::get_usage;

use lictor_base::model::report::audit::{AuditKind, AuditedChange};
use lictor_state::catalog::View;
use lictor_state::cluster::{ClusterStatus, RaftPeer};

use crate::Api;
use crate::json::operator::RaftServerJson;
use crate::request::audit::{AuditedAction, AuditedTarget};
use crate::request::rate::RateClass::Exempt;
use crate::router::{Routes, delete, get, post};

pub(crate) fn routes() -> Routes {
    let keyring = get(keyring::list_gossip_keys)
        .post(keyring::install_gossip_key)
        .audit(AuditedAction::direct(AuditKind::Keyring, "install a gossip key"))
        .put(keyring::use_gossip_key)
        .audit(AuditedAction::direct(AuditKind::Keyring, "use a gossip key"))
        .delete(keyring::remove_gossip_key)
        .audit(AuditedAction::direct(AuditKind::Keyring, "remove a gossip key"));
    let autopilot = get(autopilot::get_autopilot_config)
        .put(autopilot::set_autopilot_config)
        .audit(AuditedAction::proposed(AuditKind::Server, "configure autopilot"));
    let on_peer =
        |name| AuditedAction::direct(AuditKind::Server, name).with_target(AuditedTarget::RaftPeer);
    let removal = delete(raft::remove_peer).audit(on_peer(AuditedChange::REMOVE_SERVER));
    let transfer = post(raft::transfer_leader)
        .audit(on_peer(AuditedChange::TRANSFER_LEADERSHIP))
        .put(raft::transfer_leader)
        .audit(on_peer(AuditedChange::TRANSFER_LEADERSHIP));
    Routes::default()
        .route("/v1/operator/raft/configuration", get(raft::get_raft_configuration).rate(Exempt))
        .route("/v1/operator/raft/peer", removal.rate(Exempt))
        .route("/v1/operator/raft/transfer-leader", transfer.rate(Exempt))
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
