//! Sends a gossip probe to an agent as soon as an RPC connection to it breaks, so that its failure
//! is detected sooner.

use std::net::SocketAddr;
use std::sync::Arc;

use lictor_base::model::cluster::member::Member;
pub(super) use lictor_cluster::rpc::DisconnectCallback;
use lictor_state::cluster::Proposer as _;
use tokio::sync::{Mutex, mpsc};

use crate::catalog_access::CatalogBackend;
use crate::cluster::pool::PoolHandle;

/// Receives the address of each agent whose connection broke.
pub(super) type DisconnectReceiver = Mutex<mpsc::Receiver<SocketAddr>>;

/// Returns a disconnect callback for the RPC layer, and the receiver for its events.
pub(super) fn disconnect_channel() -> (DisconnectCallback, DisconnectReceiver) {
    let (sender, receiver) = mpsc::channel(QUEUED_DISCONNECTS_MAX);
    // Drop the event if the queue is full. That only skips the immediate probe; gossip still
    // detects a failed agent.
    let on_disconnect = move |address| {
        let _ = sender.try_send(address);
    };
    (Arc::new(on_disconnect), Mutex::new(receiver))
}

/// Reports each broken connection to Raft or the catalog cache, and probes the peer through the
/// gossip pool.
pub(super) async fn probe_on_disconnect(
    disconnects: Arc<DisconnectReceiver>,
    pool: PoolHandle,
    backend: CatalogBackend,
) {
    let mut disconnects = disconnects.lock().await;
    while let Some(address) = disconnects.recv().await {
        let server = match &backend {
            CatalogBackend::Raft(raft) => {
                let peer =
                    raft.cluster_status().peers.into_iter().find(|peer| peer.address == address);
                peer.inspect(|peer| raft.on_connection_lost(peer.id))
            }
            CatalogBackend::Remote(remote) => remote.fail_over_after_disconnect(address),
        };
        // If `address` is not a server's RPC address, look for a client agent that has it as its
        // gossip address.
        let has_address = |member: &&Member| member.gossip_address() == address;
        let client = || pool.members().iter().find(has_address).map(|member| member.name.clone());
        if let Some(node) = server.map(|server| server.node).or_else(client) {
            pool.probe(&node);
        }
    }
}

const QUEUED_DISCONNECTS_MAX: usize = 64;
