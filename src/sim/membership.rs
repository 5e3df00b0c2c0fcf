//! Changes of the servers that belong to the cluster, one after the other.

use std::time::Duration;

use lictor_base::model::principal::Principal;
use lictor_state::cluster::{PeerChange, ProposeError, Proposer as _};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::sleep;

use crate::sim::script::NodeAction;
use crate::sim::servers::SimServers;
use crate::sim::simulation::current_leader;

/// Something that is to become of a server.
pub(super) struct MembershipRequest {
    pub(super) change: NodeAction,
    pub(super) number: u8,
}

/// Does what it is asked for, for as long as somebody can ask.
pub(super) async fn apply_membership_changes(
    servers: SimServers,
    mut changes: UnboundedReceiver<MembershipRequest>,
) {
    while let Some(MembershipRequest { change, number }) = changes.recv().await {
        for _ in 0..ATTEMPTS_MAX {
            if try_membership_change(&servers, change, number).await {
                break;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Tries it once; whether nothing is left to do.
async fn try_membership_change(servers: &SimServers, change: NodeAction, number: u8) -> bool {
    let Some(leader_server) = current_leader(servers).and_then(|leader| servers.server(leader))
    else {
        return false;
    };
    let Some(peer) = servers.peer(number) else { return false };
    let old = leader_server
        .node
        .cluster_status()
        .peers
        .into_iter()
        .find(|existing| existing.node == peer.node);
    let mut changes = Vec::new();
    match change {
        NodeAction::Add => {
            changes
                .extend(old.filter(|old| old.id != peer.id).map(|old| PeerChange::Remove(old.id)));
            changes.push(PeerChange::Add(peer));
        }
        NodeAction::Promote => changes.push(PeerChange::Promote(peer.id)),
        NodeAction::Demote => changes.push(PeerChange::Demote(peer.id)),
        NodeAction::Remove => changes.extend(old.map(|old| PeerChange::Remove(old.id))),
        NodeAction::TransferLeadership => changes.push(PeerChange::Lead(Some(peer.id))),
        _ => {}
    }
    for change in changes {
        match leader_server.call(leader_server.node.change_peers(&Principal::Agent, change)).await {
            Some(Ok(())) => {}
            // It is not possible, and will not be.
            Some(Err(ProposeError::Peers(_))) => return true,
            Some(Err(_)) | None => return false,
        }
    }
    true
}

/// How often something is tried.
const ATTEMPTS_MAX: u32 = 20;

/// The time between two tries.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
