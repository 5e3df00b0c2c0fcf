//! Entries of the log → forgotten, once the saved state contains them and no other server is likely to need them.
//!
//! A server that lacks forgotten entries has to be sent the whole state. While that takes its time others go on
//! writing, so the log keeps what follows that state; otherwise the next state would be due before the first has
//! arrived.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lictor_base::model::lock::lock;
use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver as _;

use crate::raft::state_machine::mirror_writer::MirrorWriter;
use crate::raft::types::{Raft, TypeConfig};

/// By server, the last entry in the state that it is sent.
pub(in crate::raft) type SnapshotTransfers = Mutex<BTreeMap<u64, u64>>;

/// Up to where the log could be forgotten, for each reason to do so or not.
#[derive(Clone, Copy, Debug, Default)]
struct PurgeBounds {
    /// The saved state contains everything up to here.
    snapshot: u64,
    /// Behind this are so many bytes that a server which restarts finds what it missed.
    tail: Option<u64>,
    /// Every other server has everything up to here, or is being sent it.
    followers: Option<u64>,
    /// Behind this are more bytes than are kept for anybody.
    limit: Option<u64>,
}

impl PurgeBounds {
    fn purge_index(self) -> u64 {
        let wanted = self.followers.unwrap_or(u64::MAX).min(self.tail.unwrap_or(0));
        wanted.max(self.limit.unwrap_or(0)).min(self.snapshot)
    }
}

/// Has openraft forget entries, for as long as it is polled.
pub(super) async fn run_log_purger(
    raft: Raft,
    mirror_writer: Arc<MirrorWriter>,
    transfers: Arc<SnapshotTransfers>,
) {
    loop {
        mirror_writer.snapshot_built.notified().await;
        let mut is_done = false;
        while !is_done {
            // openraft learns a moment later that the state is saved, and followers catch up.
            tokio::time::sleep(PURGE_POLL_INTERVAL).await;
            let metrics = raft.metrics().borrow_watched().clone();
            let Some(snapshot) = metrics.snapshot.map(|id| id.index) else { continue };
            let end =
                compute_purge_bounds(&metrics, snapshot, &mirror_writer, &transfers).purge_index();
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
    let (tail, limit) = mirror_writer.purge_bounds();
    // Only the leader knows how far the others are.
    let matched = metrics.replication.as_ref();
    let followers = matched.and_then(|matched| {
        let others = matched.iter().filter(|(id, _)| **id != metrics.id);
        let others = others
            .map(|(id, match_index)| (*id, match_index.map_or(0, |match_index| match_index.index)));
        min_follower_index(&others.collect(), &mut lock(transfers))
    });
    PurgeBounds { snapshot, tail, followers, limit }
}

/// Up to where every other server has everything, or is being sent it. Forgets the transfers that have arrived.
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

/// How often to look whether followers have caught up.
const PURGE_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_is_retained_for_followers_up_to_limit() {
        let bounds =
            |snapshot, tail, followers, limit| PurgeBounds { snapshot, tail, followers, limit };
        for (bounds, end) in [
            // Nobody else is there.
            (bounds(100, None, None, Some(100)), 100),
            // Little was written so far.
            (bounds(100, None, Some(100), None), 0),
            (bounds(100, Some(40), None, None), 40),
            (bounds(100, Some(40), Some(90), None), 40),
            // A follower is behind, for as long as the limit allows.
            (bounds(100, Some(40), Some(10), None), 10),
            (bounds(100, Some(40), Some(10), Some(20)), 20),
            // What is not saved stays.
            (bounds(30, Some(40), Some(90), Some(35)), 30),
        ] {
            assert_eq!(bounds.purge_index(), end, "{bounds:?}");
        }
    }

    #[test]
    fn snapshot_in_transfer_counts_as_replicated() {
        let mut transfers = BTreeMap::from([(2, 80), (3, 40), (9, 70)]);
        assert_eq!(
            min_follower_index(&[(2, 10), (3, 50), (4, 90)].into(), &mut transfers),
            Some(50)
        );
        assert_eq!(transfers, [(2, 80)].into(), "one has arrived, and one server is gone");
        assert_eq!(min_follower_index(&BTreeMap::new(), &mut transfers), None);
    }
}
