//! Stops a server whose data directory is a copy of that of a running server.
//!
//! Both have one Raft ID. The copy would never receive the log, but could vote a second time.

use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::cluster::member::Member;
use lictor_base::model::cluster::name_claim::NameClaim;
use lictor_base::model::name::NodeName;
use lictor_cluster::gossip::NameStatus;
use lictor_cluster::raft::RaftNode;
use lictor_state::cluster::{Proposer as _, RaftPeer};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use crate::api_backend::MainLoopRequest;
use crate::cluster::pool::PoolHandle;

/// Never returns.
pub(super) async fn refuse_copied_server(
    raft: RaftNode,
    mut pool: PoolHandle,
    requests: mpsc::Sender<MainLoopRequest>,
) {
    let name_status = pool.watch_name_status();
    let own = pool.members();
    let original = tokio::select! {
        biased;
        name = wait_for_original_in_pool(&raft, &mut pool) => name,
        name = wait_for_original_as_rival(&raft, name_status, own.first()) => name,
    };
    let reason = format!(
        "this server's data dir is a copy of that of `{original}`, which is running with the same Raft ID. \
         Start this server with an empty data dir"
    );
    // This fails only if the agent is stopping anyway.
    drop(requests.send(MainLoopRequest::Fail(reason)).await);
    std::future::pending::<()>().await;
}

/// Returns whether another live server has this server's Raft ID, or may have it. A server that
/// yields its name or node ID knows no members.
pub(super) fn may_share_raft_id(pool: &PoolHandle) -> bool {
    pool.watch_name_status().borrow().claim == NameClaim::Yielded
        || find_raft_id_twin(&pool.members()).is_some()
}

/// Finds the original of a copy that has its own name and node ID, and has therefore joined the pool.
async fn wait_for_original_in_pool(raft: &RaftNode, pool: &mut PoolHandle) -> NodeName {
    loop {
        let Some(original) = find_original(raft, &pool.members()) else {
            pool.changed().await;
            continue;
        };
        // A server that was renamed and moved is still listed under its former name.
        let has_responded = pool.join_member(&original).await;
        sleep(RETRY_DELAY).await;
        if has_responded && find_original(raft, &pool.members()).is_some() {
            return original.name;
        }
    }
}

/// Finds the original of a copy that has kept its name or node ID, and therefore yields to it.
async fn wait_for_original_as_rival(
    raft: &RaftNode,
    mut status: watch::Receiver<NameStatus>,
    own: Option<&Member>,
) -> NodeName {
    let own_address = own.and_then(|it| Some(SocketAddr::new(it.address, it.tags.rpc_port()?)));
    loop {
        let rival = status.borrow_and_update().rival.clone();
        if let Some((name, _)) = rival
            && let Some(peer) = find_own_peer(raft)
            && peer.node == name
            && Some(peer.address) != own_address
        {
            return name;
        }
        if status.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Returns the live server that has this server's Raft ID, if the Raft configuration has its name.
fn find_original(raft: &RaftNode, members: &[Member]) -> Option<Member> {
    let twin = find_raft_id_twin(members)?;
    (find_own_peer(raft)?.node == twin.name).then(|| twin.clone())
}

fn find_own_peer(raft: &RaftNode) -> Option<RaftPeer> {
    raft.cluster_status().peers.into_iter().find(|it| it.id == raft.id())
}

/// Returns another live server that has the Raft ID of this one, which is the first of `members`.
fn find_raft_id_twin(members: &[Member]) -> Option<&Member> {
    let (own, others) = members.split_first()?;
    others.iter().find(|other| own.shares_raft_id_with(other))
}

const RETRY_DELAY: Duration = Duration::from_millis(500);
