//! Keeps Raft's addresses of the other servers current.

use lictor_base::model::cluster::member::ClusterTag;
use lictor_cluster::leader::{admitted_members, alive_servers};
use lictor_cluster::raft::RaftNode;
use lictor_state::publish::ViewReader;

use crate::cluster::pool::PoolHandle;

/// Passes the servers' addresses from the gossip pool to Raft whenever the members change.
///
/// Every server does this, because no leader can be elected until they reach each other.
pub(super) async fn sync_peer_addresses(
    raft: RaftNode,
    reader: ViewReader,
    mut members: PoolHandle,
) {
    loop {
        let mut announced: Vec<_> =
            members.members().iter().filter(|it| it.is_server()).cloned().collect();
        // A server that was recovered from a copied data dir has the Raft ID of its original.
        announced.retain(|server| match (server.tags.cluster(), raft.cluster_id()) {
            (ClusterTag::Id(other), Some(own)) => other == own,
            _ => true,
        });
        let servers = alive_servers(&admitted_members(&reader.load(), &announced));
        raft.update_peer_addresses(&servers);
        members.changed().await;
    }
}
