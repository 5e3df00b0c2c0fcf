//! Detects that this server is cut off from a quorum, so that its blocking queries fail instead of
//! missing changes. One task checks on behalf of all queries.

use std::sync::Weak;
use std::time::Duration;

use tokio::time::sleep;

use crate::raft::node::{RaftNode, RaftNodeInner};

/// Wakes the callers of `wait_for_leader_loss` while the catalog is older than `LEADER_LOST_AFTER`.
/// Runs until the node is dropped.
pub(super) async fn report_leader_loss(inner: Weak<RaftNodeInner>) {
    loop {
        let Some(node) = inner.upgrade().map(|inner| RaftNode { inner }) else { return };
        let age = node.inner.leader_contact_status().last_contact;
        // Followers campaign after the lease and an election timeout, which a high multiplier stretches.
        let election = node.consensus().timing.election_timeout_max() * 2 + VOTE_ALLOWANCE;
        let remaining = LEADER_LOST_AFTER.max(election).saturating_sub(age);
        // A sole voter's catalog is current even after its disk has failed.
        if remaining.is_zero() && !node.is_sole_voter_with_unwritable_disk() {
            node.inner.cut_off.notify_waiters();
        }
        drop(node);
        sleep(remaining.clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX)).await;
    }
}

/// Longer than an ordinary election, and short enough for a blocking query to fail within 10 seconds.
const LEADER_LOST_AFTER: Duration = Duration::from_secs(8);

/// The time that a candidate needs to win and to contact its followers.
const VOTE_ALLOWANCE: Duration = Duration::from_secs(1);

/// Also the longest time for which a caller waits if the leader is already lost.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(250);

/// The age can jump, for example when the leader reports that it has lost its quorum.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);
