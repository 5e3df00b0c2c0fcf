//! Purges log entries once they are in the on-disk catalog and no other server is likely to need
//! them.
//!
//! A server that needs purged entries must be sent a snapshot. Writes continue during the transfer,
//! so the log retains the entries after that snapshot. Otherwise the server would need another
//! snapshot before the first had arrived.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;

use crate::raft::state_machine::mirror_writer::MirrorWriter;
use crate::raft::types::{Raft, TypeConfig};

/// Maps the Raft ID of each server that is receiving a snapshot to the last log index in that
/// snapshot.
pub(in crate::raft) type SnapshotTransfers = Mutex<BTreeMap<u64, u64>>;

/// The log indexes that determine how far the log is purged.
#[derive(Clone, Copy, Debug, Default)]
struct PurgeBounds {
    /// The last entry in the on-disk catalog. Later entries are never purged.
    snapshot: u64,
    /// Entries after this index are retained, so that a restarting server can catch up from the
    /// log.
    tail: Option<u64>,
    /// The last entry that every other server has, or is receiving in a snapshot.
    followers: Option<u64>,
    /// Entries up to this index exceed the retention size limit, and are purged even if a follower
    /// needs them.
    limit: Option<u64>,
}

impl PurgeBounds {
    fn last_index_to_purge(self) -> u64 {
        let wanted = self.followers.unwrap_or(u64::MAX).min(self.tail.unwrap_or(0));
        wanted.max(self.limit.unwrap_or(0)).min(self.snapshot)
    }
}

/// Purges the log after each snapshot. Runs until it is dropped or openraft stops.
pub(super) async fn run_log_purger(
    raft: Raft,
    mirror_writer: Arc<MirrorWriter>,
    transfers: Arc<SnapshotTransfers>,
) {
    loop {
        mirror_writer.snapshot_built.notified().await;
        let mut is_done = false;
        while !is_done {
            // Give openraft time to report the new snapshot in its metrics, and followers time to
            // catch up.
            tokio::time::sleep(PURGE_POLL_INTERVAL).await;
            let metrics = raft.metrics().borrow_watched().clone();
            let Some(snapshot) = metrics.snapshot.map(|id| id.index) else { continue };
            let end = compute_purge_bounds(&metrics, snapshot, &mirror_writer, &transfers)
                .last_index_to_purge();
            if metrics.purged.map(|id| id.index) < Some(end)
                && raft.trigger().purge_log(end).await.is_err()
            {
                return;
            }
            is_done = end == snapshot
                || !metrics.membership_config.nodes().any(|(id, _)| *id != metrics.id);
        }
    }
}

fn compute_purge_bounds(
    metrics: &RaftMetrics<TypeConfig>,
    snapshot: u64,
    mirror_writer: &MirrorWriter,
    transfers: &SnapshotTransfers,
) -> PurgeBounds {
    if metrics.membership_config.nodes().all(|(id, _)| *id == metrics.id) {
        return PurgeBounds { snapshot, limit: Some(snapshot), ..PurgeBounds::default() };
    }
    let (tail, limit) = mirror_writer.soft_and_hard_purge_indexes();
    // Only the leader knows the replication progress of the other servers.
    let matched = metrics.replication.as_ref();
    let followers = matched.and_then(|matched| {
        let others = matched.iter().filter(|(id, _)| **id != metrics.id);
        let others = others
            .map(|(id, match_index)| (*id, match_index.map_or(0, |match_index| match_index.index)));
        min_follower_index(&others.collect(), &mut transfers.lock())
    });
    PurgeBounds { snapshot, tail, followers, limit }
}

/// Returns the log index that the slowest of the other servers has reached. A server that is
/// receiving a snapshot counts as having reached the snapshot's last index. Also removes completed
/// snapshots from `transfers`.
fn min_follower_index(
    others: &BTreeMap<u64, u64>,
    transfers: &mut BTreeMap<u64, u64>,
) -> Option<u64> {
    transfers.retain(|id, sent| others.get(id).is_some_and(|match_index| match_index < sent));
    others
        .iter()
        .map(|(id, match_index)| transfers.get(id).map_or(*match_index, |sent| *sent))
        .min()
}

/// How often the log purger checks whether followers have caught up.
const PURGE_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_is_retained_for_followers_up_to_limit() {
        let bounds =
            |snapshot, tail, followers, limit| PurgeBounds { snapshot, tail, followers, limit };
        for (bounds, end) in [
            // There are no other servers.
            (bounds(100, None, None, Some(100)), 100),
            // Nothing is purged while the log is smaller than the size retained for restarting
            // servers.
            (bounds(100, None, Some(100), None), 0),
            (bounds(100, Some(40), None, None), 40),
            (bounds(100, Some(40), Some(90), None), 40),
            // Entries are retained for a lagging follower, up to the size limit.
            (bounds(100, Some(40), Some(10), None), 10),
            (bounds(100, Some(40), Some(10), Some(20)), 20),
            // Entries after the snapshot are never purged.
            (bounds(30, Some(40), Some(90), Some(35)), 30),
        ] {
            assert_eq!(bounds.last_index_to_purge(), end, "{bounds:?}");
        }
    }

    #[test]
    fn snapshot_in_transfer_counts_as_replicated() {
        let mut transfers = BTreeMap::from([(2, 80), (3, 40), (9, 70)]);
        assert_eq!(
            min_follower_index(&[(2, 10), (3, 50), (4, 90)].into(), &mut transfers),
            Some(50)
        );
        assert_eq!(
            transfers,
            [(2, 80)].into(),
            "one transfer completed, and one server was removed"
        );
        assert_eq!(min_follower_index(&BTreeMap::new(), &mut transfers), None);
    }
}
