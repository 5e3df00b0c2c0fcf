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

use crate::raft::machine::keeper::Keeper;
use crate::raft::types::{Raft, TypeConfig};

/// By server, the last entry in the state that it is sent.
pub(in crate::raft) type Transfers = Mutex<BTreeMap<u64, u64>>;

/// Up to where the log could be forgotten, for each reason to do so or not.
#[derive(Clone, Copy, Debug, Default)]
struct Reasons {
    /// The saved state contains everything up to here.
    saved: u64,
    /// Behind this are so many bytes that a server which restarts finds what it missed.
    tail: Option<u64>,
    /// Every other server has everything up to here, or is being sent it.
    followers: Option<u64>,
    /// Behind this are more bytes than are kept for anybody.
    limit: Option<u64>,
}

impl Reasons {
    fn end(self) -> u64 {
        let wanted = self.followers.unwrap_or(u64::MAX).min(self.tail.unwrap_or(0));
        wanted.max(self.limit.unwrap_or(0)).min(self.saved)
    }
}

/// Has openraft forget entries, for as long as it is polled.
pub(super) async fn forget_entries(raft: Raft, keeper: Arc<Keeper>, transfers: Arc<Transfers>) {
    loop {
        keeper.saved.notified().await;
        let mut is_done = false;
        while !is_done {
            // openraft learns a moment later that the state is saved, and followers catch up.
            tokio::time::sleep(FORGET_INTERVAL).await;
            let metrics = raft.metrics().borrow_watched().clone();
            let Some(saved) = metrics.snapshot.map(|id| id.index) else { continue };
            let end = examine(&metrics, saved, &keeper, &transfers).end();
            if metrics.purged.map(|id| id.index) < Some(end)
                && raft.trigger().purge_log(end).await.is_err()
            {
                return;
            }
            is_done =
                end == saved || !metrics.membership_config.nodes().any(|(id, _)| *id != metrics.id);
        }
    }
}

fn examine(
    metrics: &RaftMetrics<TypeConfig>,
    saved: u64,
    keeper: &Keeper,
    transfers: &Transfers,
) -> Reasons {
    if metrics.membership_config.nodes().all(|(id, _)| *id == metrics.id) {
        return Reasons { saved, limit: Some(saved), ..Reasons::default() };
    }
    let (tail, limit) = keeper.kept();
    // Only the leader knows how far the others are.
    let matched = metrics.replication.as_ref();
    let followers = matched.and_then(|matched| {
        let others = matched.iter().filter(|(id, _)| **id != metrics.id);
        let others = others.map(|(id, known)| (*id, known.map_or(0, |known| known.index)));
        reached(&others.collect(), &mut lock(transfers))
    });
    Reasons { saved, tail, followers, limit }
}

/// Up to where every other server has everything, or is being sent it. Forgets the transfers that have arrived.
fn reached(others: &BTreeMap<u64, u64>, transfers: &mut BTreeMap<u64, u64>) -> Option<u64> {
    transfers.retain(|id, sent| others.get(id).is_some_and(|known| known < sent));
    others.iter().map(|(id, known)| transfers.get(id).map_or(*known, |sent| *sent)).min()
}

/// How often to look whether followers have caught up.
const FORGET_INTERVAL: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_keeps_what_others_need_within_a_limit() {
        let reasons = |saved, tail, followers, limit| Reasons { saved, tail, followers, limit };
        for (reasons, end) in [
            // Nobody else is there.
            (reasons(100, None, None, Some(100)), 100),
            // Little was written so far.
            (reasons(100, None, Some(100), None), 0),
            (reasons(100, Some(40), None, None), 40),
            (reasons(100, Some(40), Some(90), None), 40),
            // A follower is behind, for as long as the limit allows.
            (reasons(100, Some(40), Some(10), None), 10),
            (reasons(100, Some(40), Some(10), Some(20)), 20),
            // What is not saved stays.
            (reasons(30, Some(40), Some(90), Some(35)), 30),
        ] {
            assert_eq!(reasons.end(), end, "{reasons:?}");
        }
    }

    #[test]
    fn what_a_server_is_being_sent_counts_as_its_own() {
        let mut transfers = BTreeMap::from([(2, 80), (3, 40), (9, 70)]);
        assert_eq!(reached(&[(2, 10), (3, 50), (4, 90)].into(), &mut transfers), Some(50));
        assert_eq!(transfers, [(2, 80)].into(), "one has arrived, and one server is gone");
        assert_eq!(reached(&BTreeMap::new(), &mut transfers), None);
    }
}
