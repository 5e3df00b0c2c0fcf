//! Changes of the servers that belong to the cluster, one after the other.

use std::time::Duration;

use lictor_base::model::principal::Principal;
use lictor_state::cluster::{PeerChange, ProposeError, Proposer as _};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::sleep;

use crate::sim::script::Change;
use crate::sim::servers::Servers;
use crate::sim::world::leader;

/// Something that is to become of a server.
pub(super) struct ChangeRequest {
    pub(super) change: Change,
    pub(super) number: u8,
}

/// Does what it is asked for, for as long as somebody can ask.
pub(super) async fn apply_changes(servers: Servers, mut changes: UnboundedReceiver<ChangeRequest>) {
    while let Some(ChangeRequest { change, number }) = changes.recv().await {
        for _ in 0..TRIES_MAX {
            if perform(&servers, change, number).await {
                break;
            }
            sleep(PAUSE).await;
        }
    }
}

/// Tries it once; whether nothing is left to do.
async fn perform(servers: &Servers, change: Change, number: u8) -> bool {
    let Some(through) = leader(servers).and_then(|leader| servers.server(leader)) else {
        return false;
    };
    let Some(peer) = servers.peer(number) else { return false };
    let old = through.node.cluster_status().peers.into_iter().find(|known| known.node == peer.node);
    let mut changes = Vec::new();
    match change {
        Change::Add => {
            changes
                .extend(old.filter(|old| old.id != peer.id).map(|old| PeerChange::Remove(old.id)));
            changes.push(PeerChange::Add(peer));
        }
        Change::Promote => changes.push(PeerChange::Promote(peer.id)),
        Change::Demote => changes.push(PeerChange::Demote(peer.id)),
        Change::Remove => changes.extend(old.map(|old| PeerChange::Remove(old.id))),
        Change::Lead => changes.push(PeerChange::Lead(Some(peer.id))),
        _ => {}
    }
    for change in changes {
        match through.call(through.node.change_peers(&Principal::Agent, change)).await {
            Some(Ok(())) => {}
            // It is not possible, and will not be.
            Some(Err(ProposeError::Peers(_))) => return true,
            Some(Err(_)) | None => return false,
        }
    }
    true
}

/// How often something is tried.
const TRIES_MAX: u32 = 20;

/// The time between two tries.
const PAUSE: Duration = Duration::from_millis(200);
