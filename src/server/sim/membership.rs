//! Applies a script's Raft membership changes, one at a time.

use std::time::Duration;

use lictor_base::model::principal::Principal;
use lictor_state::cluster::{PeerChange, ProposeError, Proposer as _};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::sleep;

use crate::sim::script::NodeAction;
use crate::sim::servers::SimServers;
use crate::sim::simulation::current_leader;
use crate::sim::site::Protection;

/// A request to add, promote, demote or remove a server, or to transfer leadership to it.
pub(super) struct MembershipRequest {
    pub(super) change: NodeAction,
    pub(super) number: u8,
}

/// Applies membership requests in order, with retries, until the channel is closed.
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

/// Attempts a membership change once. Returns `false` if it should be retried.
async fn try_membership_change(servers: &SimServers, change: NodeAction, number: u8) -> bool {
    let Some(leader_server) = current_leader(servers).and_then(|leader| servers.server(leader))
    else {
        return false;
    };
    let Some(peer) = servers.raft_peer(number) else { return false };
    // A server that has yet to enrol would need the quorum of which it became a part.
    let may_enrol =
        servers.process(number).is_some() || servers.site().protection == Protection::Enrolled;
    if change == NodeAction::Add && may_enrol && servers.server(number).is_none() {
        return false;
    }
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
        match leader_server
            .run_in_process(leader_server.node.change_raft_peers(&Principal::Agent, change))
            .await
        {
            Some(Ok(())) => {}
            // The change is invalid, so retrying would not help.
            Some(Err(ProposeError::Peers(_))) => return true,
            Some(Err(_)) | None => return false,
        }
    }
    true
}

const ATTEMPTS_MAX: u32 = 20;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
