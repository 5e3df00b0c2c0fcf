//! Schedules full syncs with the catalog: every minute plus jitter, or with exponential backoff
//! after a failure.

use std::time::Duration;

use lictor_base::model::time::Now;
use lictor_base::util::backoff::Backoff;

/// Tracks when the next full sync is due.
#[derive(Debug)]
pub(super) struct SyncTimer {
    due: Now,
    /// The delay before the next retry if there is still no leader.
    no_leader_backoff: Backoff,
    /// The minimum delay before the next retry if a write is refused.
    refusal_backoff: Backoff,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SyncOutcome {
    InSync,
    /// The cluster has no leader. The sync is retried soon, because elections are quick.
    NoLeader,
    /// A write was refused or failed.
    Refused,
}

impl SyncTimer {
    pub(super) fn new(now: Now) -> Self {
        Self {
            due: now,
            no_leader_backoff: Backoff::new(NO_LEADER_BACKOFF_MIN, NO_LEADER_BACKOFF_MAX),
            refusal_backoff: Backoff::new(REFUSAL_BACKOFF_MIN, REFUSAL_BACKOFF_MAX),
        }
    }

    /// Returns when the next full sync is due.
    pub(super) fn next_deadline(&self) -> Now {
        self.due
    }

    /// Schedules the next full sync: after the regular interval if this sync succeeded, and after a
    /// backoff otherwise. The random jitter grows with `node_count`, the size of the cluster.
    pub(super) fn schedule_next_full_sync(
        &mut self,
        outcome: SyncOutcome,
        node_count: usize,
        now: Now,
        rng: &mut fastrand::Rng,
    ) {
        let wait = match outcome {
            SyncOutcome::InSync => {
                FULL_SYNC_INTERVAL
                    + FULL_SYNC_INTERVAL.mul_f64(rng.f64())
                        * jitter_factor_for_cluster_size(node_count)
            }
            SyncOutcome::Refused => self.refusal_backoff.next_delay().mul_f64(1.0 + rng.f64()),
            SyncOutcome::NoLeader => self.no_leader_backoff.next_delay(),
        };
        if outcome != SyncOutcome::NoLeader {
            self.no_leader_backoff.reset();
        }
        if outcome != SyncOutcome::Refused {
            self.refusal_backoff.reset();
        }
        self.due = now.after(wait);
    }
}

/// Returns the factor by which jitter grows in a large cluster, to spread the load on the leader.
/// As in Consul, it is 1 for up to 128 nodes, plus 1 for each doubling beyond that.
fn jitter_factor_for_cluster_size(node_count: usize) -> u32 {
    if node_count <= 128 {
        return 1;
    }
    // ceil(log2(n)) is the number of bits of n − 1.
    let bits = (node_count - 1).bit_width();
    bits - 7 + 1
}

/// Minimum interval between two periodic full syncs.
const FULL_SYNC_INTERVAL: Duration = Duration::from_secs(60);

/// Initial delay before a sync is retried after the servers refused a write. It is short because in
/// a new cluster the agent's ACL token may be created moments later.
const REFUSAL_BACKOFF_MIN: Duration = Duration::from_millis(250);

/// Maximum backoff after repeatedly refused writes, before jitter.
const REFUSAL_BACKOFF_MAX: Duration = Duration::from_secs(15);

/// Initial backoff while there is no leader. It is short so that an agent that starts together with
/// its server appears in DNS quickly.
const NO_LEADER_BACKOFF_MIN: Duration = Duration::from_millis(10);

const NO_LEADER_BACKOFF_MAX: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests;
