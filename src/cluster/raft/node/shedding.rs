//! Moves client agents and the leadership to other servers while this server's disk is stalled or
//! has failed.

use std::sync::{Arc, Weak};
use std::time::Duration;

use lictor_state::cluster::{ClusterStatus, ProposeError};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::raft::health::DiskHealth;
use crate::raft::node::{RaftNode, RaftNodeInner};

/// Tracks whether client agents should switch to another server, because this server's disk is
/// stalled or has failed. See `RaftNode::subscribe_should_redirect_clients`.
pub(super) struct LoadShedding {
    is_active: watch::Sender<bool>,
}

impl LoadShedding {
    pub(super) fn new() -> Self {
        Self { is_active: watch::Sender::new(false) }
    }

    pub(super) fn is_active(&self) -> bool {
        *self.is_active.borrow()
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<bool> {
        self.is_active.subscribe()
    }

    pub(super) fn set_redirecting_clients(&self, is_active: bool) {
        self.is_active.send_if_modified(|old| std::mem::replace(old, is_active) != is_active);
    }

    /// Waits until a request should be aborted because openraft may be blocked on the disk, and
    /// returns the error for that request.
    ///
    /// That is the case if a disk operation has been pending for `HANG_THRESHOLD`, or if one is
    /// overdue and the client can use another server. The first check happens after
    /// `REQUEST_POLL_INTERVAL`, so a request that needs no disk has time to finish.
    pub(super) async fn wait_for_disk_stall_error(&self, health: &DiskHealth) -> ProposeError {
        loop {
            sleep(REQUEST_POLL_INTERVAL).await;
            if health.stalls.longest_current_stall().is_none() {
                continue;
            }
            if let Some(error) = health.write_rejection_error() {
                return error;
            }
            if self.is_active() {
                let reason = "its disk is not responding; use another server";
                return ProposeError::Storage(reason.to_owned());
            }
        }
    }
}

/// Signals client agents to switch to another server, and transfers the leadership, whenever the
/// disk is stalled or has failed. Runs until the node is dropped.
pub(super) async fn shed_load_while_disk_unhealthy(inner: Weak<RaftNodeInner>) {
    loop {
        let Some(health) = inner.upgrade().map(|inner| Arc::clone(&inner.health)) else { return };
        health.wait_for_failure_or_stall().await;
        let mut transfer_at = Instant::now() + TRANSFER_DELAY;
        loop {
            let Some(node) = inner.upgrade().map(|inner| RaftNode { inner }) else { return };
            let is_impaired = health.is_failed_or_stalled();
            let is_shedding =
                is_impaired && node.collect_cluster_status().sound_voters().next().is_some();
            let is_superseded = node.inner.lineage().is_superseded();
            node.inner.shedding.set_redirecting_clients(is_shedding || is_superseded);
            if !is_impaired {
                break;
            }
            if transfer_at <= Instant::now()
                && node.transfer_leadership_to_healthy_voter(TRANSFER_DELAY).await
            {
                transfer_at = Instant::now() + TRANSFER_DELAY;
            }
            drop(node);
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Returns the healthy voter with the longest log, if this server is the leader and the others form
/// a quorum without it.
pub(super) fn choose_next_leader(cluster: &ClusterStatus) -> Option<u64> {
    let voters = cluster.peers.iter().filter(|peer| peer.is_voter).count();
    let has_quorum = voters / 2 < cluster.sound_voters().count();
    let best = cluster.sound_voters().max_by_key(|report| report.last_log)?;
    (cluster.is_leader && has_quorum).then_some(best.id)
}

/// How long a leader with a stalled disk waits before transferring the leadership. If all servers
/// use the same stalled storage system, the others report their stalls within this time, and the
/// leader avoids a useless transfer.
const TRANSFER_DELAY: Duration = Duration::from_secs(3);

/// How often a waiting request checks for a disk stall.
const REQUEST_POLL_INTERVAL: Duration = Duration::from_secs(5);

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
