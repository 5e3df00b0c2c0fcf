//! Broken connections between agents → a look at whether the other agent is still there.

use std::net::SocketAddr;
use std::sync::Arc;

use lictor_base::model::member::Member;
pub(super) use lictor_cluster::rpc::DisconnectCallback;
use lictor_state::cluster::Proposer as _;
use tokio::sync::{Mutex, mpsc};
use tokio_util::sync::CancellationToken;

use crate::server::catalog_access::CatalogKeeper;
use crate::server::cluster::members::Members;

/// The addresses of agents to which a connection broke.
pub(super) type BrokenConnections = Mutex<mpsc::Receiver<SocketAddr>>;

/// Where the RPC reports broken connections, and where they arrive.
pub(super) fn broken() -> (DisconnectCallback, BrokenConnections) {
    let (sender, receiver) = mpsc::channel(BROKEN_MAX);
    // Where so many are waiting, the same agents are looked at anyway.
    let lost = move |address| {
        let _ = sender.try_send(address);
    };
    (Arc::new(lost), Mutex::new(receiver))
}

/// Has the pool and the consensus look at the agents whose connections broke.
pub(super) async fn watch(
    broken: Arc<BrokenConnections>,
    members: Members,
    keeper: CatalogKeeper,
    stop: CancellationToken,
) {
    let mut broken = broken.lock().await;
    loop {
        let address = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            address = broken.recv() => address,
        };
        let Some(address) = address else { return };
        let server = match &keeper {
            CatalogKeeper::Consensus(raft) => {
                let peer =
                    raft.cluster_status().peers.into_iter().find(|peer| peer.address == address);
                peer.inspect(|peer| raft.on_connection_lost(peer.id))
            }
            CatalogKeeper::Servers(remote) => remote.lost(address),
        };
        // Agents that are no servers are known by their address in the pool.
        let is_there = |member: &&Member| SocketAddr::new(member.address, member.port) == address;
        let client = || members.load().iter().find(is_there).map(|member| member.name.clone());
        if let Some(node) = server.map(|server| server.node).or_else(client) {
            members.probe(&node);
        }
    }
}

/// Broken connections that may wait to be looked at.
const BROKEN_MAX: usize = 64;
