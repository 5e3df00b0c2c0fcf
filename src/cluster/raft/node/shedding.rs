//! Moves client agents and the leadership to other servers while the disk of this one is stalled or has failed.

use std::sync::{Arc, Weak};
use std::time::Duration;

use lictor_state::cluster::{ClusterStatus, PeerReport, ProposeError};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::raft::health::DiskHealth;
use crate::raft::node::{RaftNode, RaftNodeInner};

/// Whether client agents should use another server; see [`RaftNode::shedding`].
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

    fn set_active(&self, is_active: bool) {
        self.is_active.send_if_modified(|old| std::mem::replace(old, is_active) != is_active);
    }

    /// Waits until a request should stop waiting for openraft, which may be blocked on the disk: the disk hangs, or it is
    /// stalled and the client can use another server. A request that needs no disk has [`REQUEST_POLL_INTERVAL`] to finish first.
    pub(super) async fn wait_for_disk_timeout(&self, health: &DiskHealth) -> ProposeError {
        loop {
            sleep(REQUEST_POLL_INTERVAL).await;
            if health.stalls.longest_stall().is_none() {
                continue;
            }
            if let Some(error) = health.write_error() {
                return error;
            }
            if self.is_active() {
                let reason = "its disk is not responding; use another server";
                return ProposeError::Storage(reason.to_owned());
            }
        }
    }
}

/// Updates [`RaftNode::shedding`] and transfers the leadership, for as long as the server runs.
pub(super) async fn shed_while_impaired(inner: Weak<RaftNodeInner>) {
    loop {
        let Some(health) = inner.upgrade().map(|inner| Arc::clone(&inner.health)) else { return };
        tokio::select! {
            biased;
            () = health.wait_for_failure() => {}
            () = health.stalls.wait_for_stall() => {}
        }
        let mut transfer_at = Instant::now() + TRANSFER_DELAY;
        loop {
            let Some(node) = inner.upgrade().map(|inner| RaftNode { inner }) else { return };
            let is_impaired = health.is_impaired();
            let is_shedding =
                is_impaired && healthy_voters(&node.collect_status()).next().is_some();
            node.inner.shedding.set_active(is_shedding);
            if !is_impaired {
                break;
            }
            if transfer_at <= Instant::now() && node.shed_leadership(TRANSFER_DELAY).await {
                transfer_at = Instant::now() + TRANSFER_DELAY;
            }
            drop(node);
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// The reports of the other voters that work.
fn healthy_voters(cluster: &ClusterStatus) -> impl Iterator<Item = &PeerReport> {
    let is_voter = |id| cluster.peers.iter().any(|peer| peer.id == id && peer.is_voter);
    cluster.reports.iter().filter(move |report| report.is_sound && is_voter(report.id))
}

/// The voter that should take over, if this server leads and the others can elect a leader without it.
pub(super) fn choose_successor(cluster: &ClusterStatus) -> Option<u64> {
    let voters = cluster.peers.iter().filter(|peer| peer.is_voter).count();
    let has_quorum = voters / 2 < healthy_voters(cluster).count();
    let best = healthy_voters(cluster).max_by_key(|report| report.last_log)?;
    (cluster.is_leader && has_quorum).then_some(best.id)
}

/// How long a leader stays after its stall was detected. If all servers share the stalled storage, their reports show it
/// by then.
const TRANSFER_DELAY: Duration = Duration::from_secs(3);

/// How often a waiting request checks the disk.
const REQUEST_POLL_INTERVAL: Duration = Duration::from_secs(5);

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
