//! Stops a server whose data directory is a copy of that of a running server.
//!
//! Both have one Raft ID. The copy would never receive the log, but could vote a second time.

use std::time::Duration;

use lictor_base::model::cluster::member::Member;
use lictor_cluster::raft::RaftNode;
use lictor_state::cluster::Proposer as _;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::api_backend::MainLoopRequest;
use crate::cluster::pool::PoolHandle;

/// Never returns.
pub(super) async fn refuse_copied_server(
    raft: RaftNode,
    mut pool: PoolHandle,
    requests: mpsc::Sender<MainLoopRequest>,
) {
    loop {
        let Some(original) = find_original(&raft, &pool.members()) else {
            pool.changed().await;
            continue;
        };
        // A server that was renamed and moved is still listed under its former name.
        let has_responded = pool.join_member(&original).await;
        sleep(RETRY_DELAY).await;
        if has_responded && find_original(&raft, &pool.members()).is_some() {
            let reason = format!(
                "this server's data dir is a copy of that of `{}`, which is running with the same Raft ID. \
                 Start this server with an empty data dir",
                original.name
            );
            // This fails only if the agent is stopping anyway.
            drop(requests.send(MainLoopRequest::Fail(reason)).await);
            return std::future::pending().await;
        }
    }
}

/// Returns the live server that has this server's Raft ID, if the Raft configuration has its name.
fn find_original(raft: &RaftNode, members: &[Member]) -> Option<Member> {
    let twin = find_raft_id_twin(members)?;
    let peers = raft.cluster_status().peers;
    peers.iter().any(|it| it.id == raft.id() && it.node == twin.name).then(|| twin.clone())
}

/// Returns another live server that has the Raft ID of this one, which is the first of `members`.
pub(super) fn find_raft_id_twin(members: &[Member]) -> Option<&Member> {
    let (own, others) = members.split_first()?;
    others.iter().find(|other| own.shares_raft_id_with(other))
}

const RETRY_DELAY: Duration = Duration::from_millis(500);
